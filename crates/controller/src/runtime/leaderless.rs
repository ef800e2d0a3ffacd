//! Retries the elections of leaderless partitions in bounded steps.
//!
//! Apache Kafka retries all of them in one event. After a large outage that takes seconds, and
//! this controller would lose its quorum leadership, because Raft shares its thread.

use klamm_metadata::Place;

use crate::failover::retry_elections;
use crate::{Decision, Reason, View};

/// The most partitions that one step examines.
pub(super) const MAX_RETRIED: usize = 10_000;

/// Passes over the leaderless partitions. Those that are requested during a pass share the next.
#[derive(Debug, Default)]
pub(super) struct LeaderlessScan {
    requested: Option<Reason>,
    /// The reason for the unfinished pass, and its last partition.
    cursor: Option<(Reason, Place)>,
}

impl LeaderlessScan {
    pub(super) fn request(&mut self, why: Reason) {
        self.requested.get_or_insert(why);
    }

    pub(super) fn is_due(&self) -> bool {
        self.requested.is_some() || self.cursor.is_some()
    }

    pub(super) fn step(&mut self, view: &View<'_>) -> Option<Decision<()>> {
        let (why, after) = match self.cursor.take() {
            Some((why, place)) => (why, Some(place)),
            None => (self.requested.take()?, None),
        };
        let leaderless = view.image().topics().leaderless_after(after);
        let places: Vec<_> = leaderless.take(MAX_RETRIED).collect();
        self.cursor = places.get(MAX_RETRIED - 1).map(|(place, _)| (why, *place));
        Some(retry_elections(view, why, places.into_iter()))
    }
}
