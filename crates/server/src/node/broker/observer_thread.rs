//! The thread that follows the metadata, the node's own controller's or that of a quorum elsewhere.

use std::future::Future;
use std::thread::JoinHandle;

use tokio::sync::{oneshot, watch};

use crate::node::StartError;
use crate::quorum::StoreError;
use crate::quorum::shared::ActiveController;

/// The thread of the observer. One that is dropped is stopped and waited for: it writes files.
#[derive(Debug)]
pub(super) struct ObserverThread {
    /// Both are gone when it has ended.
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<Result<(), StoreError>>>,
}

impl ObserverThread {
    /// Stops it, and waits until it has ended.
    pub(super) fn end(mut self) -> Result<(), StoreError> {
        match self.join() {
            None => Ok(()),
            Some(Ok(outcome)) => outcome,
            Some(Err(panic)) => std::panic::resume_unwind(panic),
        }
    }

    fn join(&mut self) -> Option<std::thread::Result<Result<(), StoreError>>> {
        if let Some(stop) = self.stop.take() {
            let _ = stop.send(());
        }
        self.thread.take().map(JoinHandle::join)
    }
}

impl Drop for ObserverThread {
    fn drop(&mut self) {
        // Who wants to know how it ended calls `end`.
        let _ = self.join();
    }
}

/// What follows the metadata, and says who leads.
pub(super) struct Following {
    pub(super) active: watch::Receiver<Option<ActiveController>>,
    pub(super) observer: ObserverThread,
    pub(super) observed: oneshot::Receiver<()>,
}

impl Following {
    /// Runs it on a thread of its own: it waits for the disk now and then, which would hold up others.
    pub(super) fn start<F: Future<Output = Result<(), StoreError>>>(
        active: watch::Receiver<Option<ActiveController>>,
        run: impl FnOnce(oneshot::Receiver<()>) -> F + Send + 'static,
    ) -> Result<Self, StartError> {
        let (stop, stopped) = oneshot::channel();
        let (ended, observed) = oneshot::channel();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(StartError::Thread)?;
        let thread = std::thread::Builder::new().name("klamm-observer".into());
        let thread = thread.spawn(move || {
            let outcome = runtime.block_on(run(stopped));
            // The node may be gone already.
            let _ = ended.send(());
            outcome
        });
        let thread = thread.map_err(StartError::Thread)?;
        Ok(Self {
            active,
            observer: ObserverThread {
                stop: Some(stop),
                thread: Some(thread),
            },
            observed,
        })
    }
}
