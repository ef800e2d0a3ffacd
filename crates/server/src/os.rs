//! Operating system resources: clocks, file descriptors, the host name, randomness and tasks.

mod clock;
mod descriptors;
mod machine;

use std::future::pending;

use tokio::task::{JoinError, JoinHandle};

pub(crate) use clock::{Clock, Now};
pub(crate) use descriptors::Descriptors;
pub use descriptors::raise_limit;
pub use machine::random_uuid;
pub(crate) use machine::{host_name, random_bytes, random_id};

/// Waits for a task and propagates its panic.
///
/// Never returns if the task is cancelled: its runtime is shutting down and will drop the caller
/// too.
pub(crate) async fn joined<T>(task: JoinHandle<T>) -> T {
    match task.await.map_err(JoinError::try_into_panic) {
        Ok(output) => output,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        Err(Err(_)) => pending().await,
    }
}

/// Awaits `future`, or never completes if there is none.
pub(crate) async fn or_pending<F: Future>(future: Option<F>) -> F::Output {
    match future {
        Some(future) => future.await,
        None => pending().await,
    }
}
