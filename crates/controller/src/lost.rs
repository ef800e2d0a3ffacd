//! Tracks brokers that were fenced on connection loss, before their sessions expired. Unclean
//! elections for their partitions are deferred, because these brokers may still be alive.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata::{Cluster, Partition};
use klamm_protocol::BrokerId;

use crate::Now;

#[cfg(test)]
mod tests;

/// Tracks the brokers that were fenced on connection loss, before their sessions expired.
///
/// Such a broker may still be alive and hold the only complete copy of a partition. Unclean
/// elections therefore wait until the broker is unfenced or its session would have expired.
#[derive(Clone, Debug, Default)]
pub struct Lost {
    /// The brokers that were fenced before their sessions expired, each with its session's expiry
    /// time.
    brokers: BTreeMap<BrokerId, Now>,
}

impl Lost {
    /// Creates a newly active controller's list of brokers that were fenced before their sessions
    /// expired.
    ///
    /// The new controller cannot know why its predecessor fenced a broker. It therefore lists every
    /// fenced broker, with a session that lasts until `session_end`.
    pub fn new(cluster: &Cluster, session_end: Now) -> Self {
        let mut lost = Self::default();
        for broker in cluster.brokers().filter(|broker| broker.fenced) {
            lost.add(broker.id, session_end);
        }
        lost
    }

    /// Records a broker that was fenced before its session expired, and the session's expiry time.
    pub fn add(&mut self, id: BrokerId, session_end: Now) {
        self.brokers.insert(id, session_end);
    }

    /// Postpones the session expiry of every tracked broker by `stall`, a period in which the
    /// controller did not run.
    pub(crate) fn extend(&mut self, stall: Duration) {
        for session_end in self.brokers.values_mut() {
            *session_end = session_end.after(stall);
        }
    }

    /// Stops tracking the brokers that were unfenced or unregistered, or whose sessions have
    /// expired. Returns true if any broker was removed. The caller should then run the unclean
    /// elections that were deferred for those brokers.
    pub fn end_sessions(&mut self, cluster: &Cluster, now: Now) -> bool {
        let count = self.brokers.len();
        self.brokers
            .retain(|id, end| is_fenced(cluster, *id) && *end > now);
        self.brokers.len() < count
    }

    /// When to call [`Lost::end_sessions`] next.
    pub fn next_deadline(&self) -> Option<Now> {
        self.brokers.values().min().copied()
    }

    /// Whether the partition's ISR, ELR or last known ELR contains a broker that was fenced before
    /// its session expired. Such a broker may hold the only complete copy of the partition. The
    /// check skips the broker in `coming`, which is about to be unfenced.
    pub(crate) fn may_have(
        &self,
        cluster: &Cluster,
        partition: &Partition,
        coming: Option<BrokerId>,
    ) -> bool {
        let [isr, elr, last] = [partition.isr(), partition.elr(), partition.last_known_elr()];
        // A cancelled reassignment can remove the last known leader from the replicas.
        let last = last.iter().filter(|id| partition.replicas().contains(id));
        let mut members = isr.iter().chain(elr.iter()).chain(last);
        members.any(|id| {
            self.brokers.contains_key(id) && is_fenced(cluster, *id) && coming != Some(*id)
        })
    }
}

/// Whether a broker is registered and fenced.
fn is_fenced(cluster: &Cluster, id: BrokerId) -> bool {
    cluster.broker(id).is_some_and(|broker| broker.fenced)
}
