//! A periodic background task.

use std::panic::resume_unwind;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{Scope, ScopedJoinHandle};
use std::time::Duration;

/// The thread also stops on drop, so that a failed test can leave its scope.
pub(crate) struct Ticker<'scope, T> {
    stop: Sender<()>,
    thread: ScopedJoinHandle<'scope, T>,
}

impl<'scope, T: Send + 'scope> Ticker<'scope, T> {
    pub(crate) fn start(
        scope: &'scope Scope<'scope, '_>,
        pause: Duration,
        mut state: T,
        mut tick: impl FnMut(&mut T) + Send + 'scope,
    ) -> Self {
        let (stop, stopped) = mpsc::channel();
        let thread = scope.spawn(move || {
            while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                tick(&mut state);
            }
            state
        });
        Self { stop, thread }
    }

    /// Waits for the current tick, and returns the state.
    pub(crate) fn stop(self) -> T {
        drop(self.stop);
        let state = self.thread.join();
        state.unwrap_or_else(|panic| resume_unwind(panic))
    }
}
