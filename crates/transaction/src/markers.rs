//! Delivers the markers of a prepared transaction to the leaders of its partitions.
//!
//! If a partition rejects a marker with INVALID_PRODUCER_EPOCH, the other partitions still get
//! theirs. Apache Kafka stops sending that transaction's markers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_coordinator::{Context, Marker};
use klamm_protocol::{BrokerId, ErrorCode};

use crate::TopicPartition;

const INITIAL_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// The markers of one transaction for one broker.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MarkerRequest {
    /// The transactional id.
    pub transactional_id: String,
    /// The leader of the partitions.
    pub leader: BrokerId,
    /// The marker to append to each partition.
    pub marker: Marker,
    /// The partitions to write the marker to, sorted by topic and index.
    pub partitions: Vec<TopicPartition>,
}

/// The markers of a transaction that are not acknowledged yet.
#[derive(Debug)]
pub(crate) struct PendingMarkers {
    marker: Marker,
    unsent: BTreeSet<TopicPartition>,
    in_flight: BTreeSet<TopicPartition>,
    /// When to send the `unsent` markers.
    pub(crate) retry_at: Option<Duration>,
    backoff: Duration,
}

impl PendingMarkers {
    pub(crate) fn new(marker: Marker, partitions: BTreeSet<TopicPartition>) -> Self {
        Self {
            marker,
            unsent: partitions,
            in_flight: BTreeSet::new(),
            retry_at: None,
            backoff: INITIAL_BACKOFF,
        }
    }

    pub(crate) fn contains(&self, partition: &TopicPartition) -> bool {
        self.unsent.contains(partition) || self.in_flight.contains(partition)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.unsent.is_empty() && self.in_flight.is_empty()
    }

    /// Returns the requests for the unsent markers whose partitions have a leader.
    pub(crate) fn send(&mut self, id: &str, context: &Context<'_>) -> Vec<MarkerRequest> {
        self.retry_at = None;
        let mut by_leader: BTreeMap<BrokerId, Vec<TopicPartition>> = BTreeMap::new();
        for partition in std::mem::take(&mut self.unsent) {
            match partition.leader(context.image) {
                // The partition existed when it was added, so its topic has been deleted.
                None => {}
                Some(BrokerId::NONE) => self.retry(partition, context.now),
                Some(leader) => {
                    self.in_flight.insert(partition.clone());
                    by_leader.entry(leader).or_default().push(partition);
                }
            }
        }
        let request = |(leader, partitions)| MarkerRequest {
            transactional_id: id.to_owned(),
            leader,
            marker: self.marker,
            partitions,
        };
        by_leader.into_iter().map(request).collect()
    }

    /// Records a leader's response for one partition.
    pub(crate) fn finish(&mut self, partition: TopicPartition, error: ErrorCode, now: Duration) {
        // A partition that has seen a later producer epoch will never accept this marker.
        let is_final = matches!(error, ErrorCode::NONE | ErrorCode::INVALID_PRODUCER_EPOCH);
        if self.in_flight.remove(&partition) && !is_final {
            self.retry(partition, now);
        }
    }

    fn retry(&mut self, partition: TopicPartition, now: Duration) {
        self.unsent.insert(partition);
        if self.retry_at.is_none() {
            self.retry_at = Some(now + self.backoff);
            self.backoff = MAX_BACKOFF.min(self.backoff * 2);
        }
    }
}
