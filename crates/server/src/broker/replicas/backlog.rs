//! The replicas that are waiting to be created.
//!
//! Creating a log takes several fsyncs, so a large topic takes seconds. Its replicas are created in
//! small batches, between which the broker applies metadata updates or shuts down.

use std::collections::BTreeSet;
use std::time::Instant;

use klamm_metadata::Place;

/// How many replicas the broker creates at a time, before it checks for new metadata again.
const BATCH: usize = 16;

/// The partitions that are assigned to this broker but have no local replica yet.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    places: BTreeSet<Place>,
    /// When the backlog became non-empty.
    since: Option<Instant>,
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    pub(super) fn contains(&self, place: Place) -> bool {
        self.places.contains(&place)
    }

    pub(super) fn extend(&mut self, places: Vec<Place>) {
        self.places.extend(places);
        if !self.is_empty() && self.since.is_none() {
            tracing::info!(replicas = self.places.len(), "starting replicas");
            self.since = Some(Instant::now());
        }
    }

    /// Removes and returns the partitions whose replicas are to be created next.
    pub(super) fn take_batch(&mut self) -> Vec<Place> {
        std::iter::from_fn(|| self.places.pop_first())
            .take(BATCH)
            .collect()
    }

    pub(super) fn log_if_finished(&mut self) {
        if let Some(since) = self.since.take_if(|_| self.places.is_empty()) {
            tracing::info!(elapsed = ?since.elapsed(), "started all replicas");
        }
    }
}
