//! A simulated hang of the data disk, which only an embedded cluster turns on.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::sync::Notify;

/// Holds back appends to partition logs. Writers wait before they lock a replica, and without
/// blocking a thread, so that reads continue and the broker can be stopped at once.
#[derive(Debug, Default)]
pub(crate) struct DiskStall {
    is_active: AtomicBool,
    changed: Notify,
    /// How many times a writer has waited.
    pub(crate) held: AtomicU64,
}

impl DiskStall {
    pub(crate) fn set(&self, is_active: bool) {
        self.is_active.store(is_active, Ordering::Release);
        self.changed.notify_waiters();
    }

    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Acquire)
    }

    /// Waits until the disk is not stalled. Normally that is one atomic load.
    pub(crate) async fn wait(&self) {
        while self.is_active() {
            // Boxed, to keep the future of an ordinary Produce request small.
            let changed = Box::pin(self.changed.notified());
            if self.is_active() {
                self.held.fetch_add(1, Ordering::Relaxed);
                changed.await;
            }
        }
    }
}
