//! Defers unclean elections for brokers that were fenced on connection loss, before session expiry.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata::{Cluster, Partition};
use klamm_protocol::BrokerId;

use crate::Now;

#[cfg(test)]
mod tests;

/// Brokers that were fenced early, on connection loss instead of session expiry. Such a broker may
/// be alive and hold the only complete copy of a partition, so unclean elections are deferred until
/// its session would have expired or it is unfenced.
#[derive(Clone, Debug, Default)]
pub struct Lost {
    /// The session expiry time of each early-fenced broker.
    brokers: BTreeMap<BrokerId, Now>,
}

impl Lost {
    /// Creates the state of a newly active controller with early fencing enabled. The controller
    /// cannot know why brokers were fenced, so it treats every fenced broker as early-fenced until
    /// `session_end`.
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

    /// Extends the wait for each early-fenced broker by the duration of a controller stall.
    pub(crate) fn extend(&mut self, stall: Duration) {
        for session_end in self.brokers.values_mut() {
            *session_end = session_end.after(stall);
        }
    }

    /// Removes brokers that were unfenced or unregistered, or whose sessions expired. Returns
    /// whether there were any, in which case the caller should run the deferred elections with
    /// [`elect_leaderless`](crate::elect_leaderless).
    pub fn end_sessions(&mut self, cluster: &Cluster, now: Now) -> bool {
        let before = self.brokers.len();
        self.brokers
            .retain(|id, end| is_fenced(cluster, *id) && *end > now);
        self.brokers.len() < before
    }

    /// When to call [`Lost::end_sessions`] next.
    pub fn next_deadline(&self) -> Option<Now> {
        self.brokers.values().min().copied()
    }

    /// Whether an early-fenced broker may hold the partition's only complete copy, because it is in
    /// the ISR, ELR or last known ELR. `coming` is a broker that is being unfenced, and is ignored.
    pub(crate) fn may_have(
        &self,
        cluster: &Cluster,
        partition: &Partition,
        coming: Option<BrokerId>,
    ) -> bool {
        let [isr, elr, last] = [partition.isr(), partition.elr(), partition.last_known_elr()];
        let mut members = isr.iter().chain(elr.iter()).chain(last.iter());
        members.any(|id| {
            self.brokers.contains_key(id) && is_fenced(cluster, *id) && coming != Some(*id)
        })
    }
}

/// Whether a broker is registered and fenced.
fn is_fenced(cluster: &Cluster, id: BrokerId) -> bool {
    cluster.broker(id).is_some_and(|broker| broker.fenced)
}
