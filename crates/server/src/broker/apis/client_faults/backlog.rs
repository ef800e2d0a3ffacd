//! Tracks the requests that a fault has held up, until the broker has served them.
//!
//! Ending a fault only wakes the connections. A test that read its topic at once would miss the
//! late writes, which are the duplicates that it is looking for.

use std::sync::{Arc, Weak};

/// The connections that were busy when a fault ended, and have not been idle since.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    current: Arc<()>,
    released: Vec<Weak<()>>,
}

impl Backlog {
    /// A token for a connection to hold until it is idle or closed.
    pub(super) fn token(&self) -> Arc<()> {
        Arc::clone(&self.current)
    }

    /// Adds the connections that hold a token now.
    pub(super) fn add_busy_connections(&mut self) {
        let token = std::mem::take(&mut self.current);
        self.released.retain(|it| it.strong_count() > 0);
        self.released.push(Arc::downgrade(&token));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.released.iter().all(|it| it.strong_count() == 0)
    }
}
