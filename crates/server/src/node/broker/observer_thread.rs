//! The thread on which a broker follows the metadata log, whether local or remote.

use std::future::Future;
use std::thread::JoinHandle;

use tokio::sync::{oneshot, watch};

use crate::node::StartError;
use crate::quorum::StoreError;
use crate::quorum::shared::ActiveController;

/// A handle to the thread that follows the metadata log. Dropping the handle stops and joins the
/// thread, so that no files are written afterwards.
#[derive(Debug)]
pub(super) struct ObserverThread {
    /// Signals the thread to stop. `None` once the thread has been joined.
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<Result<(), StoreError>>>,
}

impl ObserverThread {
    /// Stops and joins the thread.
    pub(super) fn shut_down(mut self) -> Result<(), StoreError> {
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
        // Only `shut_down` reports the result.
        let _ = self.join();
    }
}

/// A broker's source of metadata: the thread that follows the metadata log, and a channel on which
/// that thread reports which controller is active.
pub(super) struct MetadataSource {
    pub(super) active: watch::Receiver<Option<ActiveController>>,
    pub(super) observer: ObserverThread,
    pub(super) observer_exit: oneshot::Receiver<()>,
}

impl MetadataSource {
    /// Starts following the metadata log by calling `run` on a new thread. A separate thread is
    /// needed because this work blocks on disk I/O.
    pub(super) fn start<F: Future<Output = Result<(), StoreError>>>(
        active: watch::Receiver<Option<ActiveController>>,
        run: impl FnOnce(oneshot::Receiver<()>) -> F + Send + 'static,
    ) -> Result<Self, StartError> {
        let (stop, stopped) = oneshot::channel();
        let (exited, observer_exit) = oneshot::channel();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(StartError::Thread)?;
        let thread = std::thread::Builder::new().name("klamm-observer".into());
        let thread = thread.spawn(move || {
            let outcome = runtime.block_on(run(stopped));
            // The node may already have been dropped.
            let _ = exited.send(());
            outcome
        });
        let thread = thread.map_err(StartError::Thread)?;
        Ok(Self {
            active,
            observer: ObserverThread {
                stop: Some(stop),
                thread: Some(thread),
            },
            observer_exit,
        })
    }
}
