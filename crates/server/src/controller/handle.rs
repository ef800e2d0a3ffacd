//! The queues that lead to the controller's task.

use std::fmt;
use std::time::Duration;

use thiserror::Error;
use tokio::sync::{mpsc, oneshot};

use super::Controller;
use crate::os::{Clock, Now};
use crate::quorum::{DiskEvent, Outcome};
use crate::rpc::{ConnectionId, Peer};

/// The capacity of the work queue. A full queue applies backpressure to connections.
const MAX_QUEUED: usize = 1_000;

/// A closure to run on the controller's task.
pub(super) struct Work {
    /// When the closure was queued, as time since the node started.
    pub(super) queued: Duration,
    pub(super) run: Box<dyn FnOnce(&mut Controller) + Send>,
}

impl fmt::Debug for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Work")
    }
}

/// Submits work to the controller.
#[derive(Clone, Debug)]
pub(crate) struct Handle {
    work: mpsc::Sender<Work>,
    closed: mpsc::UnboundedSender<ConnectionId>,
    clock: Clock,
}

/// The controller has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the controller has stopped")]
pub(crate) struct Stopped;

impl Handle {
    /// Submits work, and waits if the queue is full.
    pub(crate) async fn run(
        &self,
        work: impl FnOnce(&mut Controller) + Send + 'static,
    ) -> Result<(), Stopped> {
        let work = Work {
            queued: self.clock.elapsed(),
            run: Box::new(work),
        };
        self.work.send(work).await.map_err(|_| Stopped)
    }

    /// Runs `read` on the controller's task and returns its result.
    pub(crate) async fn query<T: Send + 'static>(
        &self,
        read: impl FnOnce(&mut Controller) -> T + Send + 'static,
    ) -> Result<T, Stopped> {
        let (respond, response) = oneshot::channel();
        // The caller may have stopped waiting.
        self.run(|controller| drop(respond.send(read(controller))))
            .await?;
        response.await.map_err(|_| Stopped)
    }

    /// Reports that a connection has closed.
    pub(crate) fn closed(&self, peer: &Peer) {
        peer.close();
        // The controller may have stopped.
        let _ = self.closed.send(peer.id);
    }

    /// The length of the work queue.
    pub(crate) fn queued(&self) -> usize {
        self.work.max_capacity() - self.work.capacity()
    }

    pub(crate) fn now(&self) -> Now {
        self.clock.now()
    }
}

/// How a controller stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shutdown {
    /// A leader resigns first, so that the other voters elect a successor at once.
    Graceful,
    /// The controller stops as if it had crashed, without notifying the other voters.
    Abrupt,
}

/// The receiving ends of the controller's channels.
#[derive(Debug)]
pub(crate) struct Inputs {
    pub(super) work: mpsc::Receiver<Work>,
    pub(super) closed: mpsc::UnboundedReceiver<ConnectionId>,
    pub(super) disk: mpsc::UnboundedReceiver<DiskEvent>,
    pub(super) responses: mpsc::UnboundedReceiver<Outcome>,
    pub(super) stop: oneshot::Receiver<Shutdown>,
}

/// Creates a controller's channels.
pub(crate) fn channels(
    clock: Clock,
    disk: mpsc::UnboundedReceiver<DiskEvent>,
    responses: mpsc::UnboundedReceiver<Outcome>,
    stop: oneshot::Receiver<Shutdown>,
) -> (Handle, Inputs) {
    let (work, queue) = mpsc::channel(MAX_QUEUED);
    let (closed, closings) = mpsc::unbounded_channel();
    let handle = Handle {
        work,
        closed,
        clock,
    };
    let inputs = Inputs {
        work: queue,
        closed: closings,
        disk,
        responses,
        stop,
    };
    (handle, inputs)
}
