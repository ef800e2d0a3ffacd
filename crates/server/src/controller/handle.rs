//! The queues that lead to the controller's task.

use std::fmt;
use std::pin::Pin;
use std::time::Duration;

use thiserror::Error;
use tokio::sync::{mpsc, oneshot};

use super::Controller;
use crate::metrics::RequestMetrics;
use crate::os::{Clock, Now};
use crate::quorum::{DiskEvent, Outcome};
use crate::rpc::{ConnectionId, Peer};

/// The capacity of each queue. A full queue applies backpressure to connections.
const MAX_QUEUED: usize = 1_000;

/// A closure to run on the controller's task.
pub(super) struct Work {
    /// When the closure was queued, as time since the node started.
    pub(super) queued: Duration,
    /// Whether the event queue metrics count the closure.
    pub(super) is_event: bool,
    pub(super) run: Box<dyn FnOnce(&mut Controller) + Send>,
}

impl fmt::Debug for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Work")
    }
}

/// A queue of [`Work`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    /// Raft requests. They must not wait for a series of large broker failovers, because the other
    /// voters would elect a new leader, and the failovers would never commit.
    Raft,
    Other,
}

/// One attempt to decide a request and write its records.
pub(super) type Attempt = Pin<Box<dyn Future<Output = Result<(), Stopped>> + Send>>;

/// The requests that wait for their turn to be decided.
#[derive(Debug)]
pub(super) struct DecisionQueue(mpsc::Receiver<Attempt>);

impl DecisionQueue {
    /// Runs the attempts one at a time, until the controller stops.
    pub(super) async fn run(mut self) -> Result<(), Stopped> {
        while let Some(attempt) = self.0.recv().await {
            attempt.await?;
        }
        Ok(())
    }
}

/// Submits work to the controller.
#[derive(Clone, Debug)]
pub(crate) struct Handle {
    raft: mpsc::Sender<Work>,
    work: mpsc::Sender<Work>,
    decisions: mpsc::Sender<Attempt>,
    closed: mpsc::UnboundedSender<ConnectionId>,
    clock: Clock,
    pub(crate) requests: RequestMetrics,
}

/// The controller has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the controller has stopped")]
pub(crate) struct Stopped;

impl Handle {
    /// Submits work, and waits if the queue is full. The work must be cheap, because Raft traffic
    /// waits while it runs; see [`Handle::decide`].
    pub(crate) async fn run(
        &self,
        work: impl FnOnce(&mut Controller) + Send + 'static,
    ) -> Result<(), Stopped> {
        self.run_in(Lane::Other, work).await
    }

    pub(super) async fn run_in(
        &self,
        lane: Lane,
        work: impl FnOnce(&mut Controller) + Send + 'static,
    ) -> Result<(), Stopped> {
        self.submit(lane, true, work).await
    }

    async fn submit(
        &self,
        lane: Lane,
        is_event: bool,
        work: impl FnOnce(&mut Controller) + Send + 'static,
    ) -> Result<(), Stopped> {
        let work = Work {
            queued: self.clock.elapsed(),
            is_event,
            run: Box::new(work),
        };
        let queue = match lane {
            Lane::Raft => &self.raft,
            Lane::Other => &self.work,
        };
        queue.send(work).await.map_err(|_| Stopped)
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

    /// Like [`Handle::query`], for one step of an [`Attempt`]. The metrics count the whole attempt
    /// as one event.
    pub(super) async fn step<T: Send + 'static>(
        &self,
        step: impl FnOnce(&mut Controller) -> T + Send + 'static,
    ) -> Result<T, Stopped> {
        let (respond, response) = oneshot::channel();
        self.submit(Lane::Other, false, |controller| {
            drop(respond.send(step(controller)))
        })
        .await?;
        response.await.map_err(|_| Stopped)
    }

    pub(super) async fn enqueue_decision(&self, attempt: Attempt) -> Result<(), Stopped> {
        self.decisions.send(attempt).await.map_err(|_| Stopped)
    }

    /// Reports that a connection has closed.
    pub(crate) fn closed(&self, peer: &Peer) {
        peer.close();
        // The controller may have stopped.
        let _ = self.closed.send(peer.id);
    }

    /// The total length of the queues.
    pub(crate) fn queued(&self) -> usize {
        3 * MAX_QUEUED - self.raft.capacity() - self.work.capacity() - self.decisions.capacity()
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
    pub(super) raft: mpsc::Receiver<Work>,
    pub(super) work: mpsc::Receiver<Work>,
    pub(super) decisions: DecisionQueue,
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
    let (raft, raft_queue) = mpsc::channel(MAX_QUEUED);
    let (work, queue) = mpsc::channel(MAX_QUEUED);
    let (decisions, attempts) = mpsc::channel(MAX_QUEUED);
    let (closed, closings) = mpsc::unbounded_channel();
    let handle = Handle {
        raft,
        work,
        decisions,
        closed,
        clock,
        requests: RequestMetrics::default(),
    };
    let inputs = Inputs {
        raft: raft_queue,
        work: queue,
        decisions: DecisionQueue(attempts),
        closed: closings,
        disk,
        responses,
        stop,
    };
    (handle, inputs)
}
