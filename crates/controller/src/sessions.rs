//! Broker session tracking.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata::{Broker, BrokerEpoch, Cluster};
use klamm_protocol::{BrokerId, Offset};

use crate::Now;

#[cfg(test)]
mod tests;

/// Broker heartbeat sessions. They exist only in the active controller's memory.
///
/// A session belongs to one broker epoch and does not carry over to the next registration.
#[derive(Clone, Debug)]
pub struct Sessions {
    timeout: Duration,
    /// The last offset of the log when the controller became active.
    begun_at: Offset,
    brokers: BTreeMap<BrokerId, Session>,
}

#[derive(Clone, Copy, Debug)]
struct Session {
    epoch: BrokerEpoch,
    /// The metadata log offset of the broker's registration record. This offset can be much greater
    /// than the broker epoch, because any partition changes that the registration causes are
    /// written before that record.
    registered_at: Offset,
    last_contact: Now,
    expires_at: Now,
    /// The metadata offset in the broker's latest heartbeat; `None` before the first one.
    metadata_offset: Option<Offset>,
    /// The metadata log offset at which controlled shutdown finished moving partition leadership
    /// off this broker. This broker may stop only after every active broker has reached that
    /// offset.
    shutdown_offset: Option<Offset>,
}

impl Sessions {
    /// Creates the broker sessions for a newly active controller. `begun_at` is the last offset in
    /// its metadata log. Each unfenced broker gets a session that starts at `now`. A fenced broker
    /// has no session until it contacts the controller.
    pub fn new(timeout: Duration, cluster: &Cluster, begun_at: Offset, now: Now) -> Self {
        let mut sessions = Self {
            timeout,
            begun_at,
            brokers: BTreeMap::new(),
        };
        for broker in cluster.brokers().filter(|broker| !broker.fenced) {
            sessions.touch(broker.id, broker.epoch, now);
        }
        sessions
    }

    /// Starts or renews a session for the registration record at offset `at`.
    pub fn registered(&mut self, id: BrokerId, epoch: BrokerEpoch, at: Offset, now: Now) {
        self.touch(id, epoch, now).registered_at = at;
    }

    /// Renews the session of a registered broker after a heartbeat.
    pub fn heard(&mut self, broker: &Broker, metadata_offset: Offset, now: Now) {
        self.touch(broker.id, broker.epoch, now).metadata_offset = Some(metadata_offset);
    }

    fn touch(&mut self, id: BrokerId, epoch: BrokerEpoch, now: Now) -> &mut Session {
        let session = Session {
            epoch,
            // The exact offset is unknown, but the record was in the log at activation.
            registered_at: self.begun_at,
            last_contact: now,
            expires_at: now,
            metadata_offset: None,
            shutdown_offset: None,
        };
        let known = self.brokers.entry(id).or_insert(session);
        if known.epoch != epoch {
            *known = session;
        }
        known.last_contact = now;
        known.expires_at = now.after(self.timeout);
        known
    }

    /// Extends every broker session by the time for which the controller was stalled.
    pub(crate) fn extend(&mut self, stall: Duration) {
        for session in self.brokers.values_mut() {
            session.expires_at = session.expires_at.after(stall);
        }
    }

    /// Records that controlled shutdown has moved all partition leadership off broker `id`, as of
    /// metadata log offset `offset`. The broker may stop only after every active broker has reached
    /// that offset. Only the first call for a session has an effect.
    pub fn handed_over(&mut self, id: BrokerId, offset: Offset) {
        if let Some(session) = self.brokers.get_mut(&id) {
            session.shutdown_offset.get_or_insert(offset);
        }
    }

    /// Removes the session of an unregistered broker.
    pub fn unregistered(&mut self, id: BrokerId) {
        self.brokers.remove(&id);
    }

    /// Whether the broker, which may be fenced, has an unexpired session.
    pub fn is_valid(&self, broker: &Broker, now: Now) -> bool {
        self.valid_until(broker, now).is_some()
    }

    /// Whether a broker at `metadata_offset` has replayed its own registration.
    pub(crate) fn is_caught_up(&self, broker: &Broker, metadata_offset: Offset) -> bool {
        let session = self.brokers.get(&broker.id);
        let its = session.filter(|session| session.epoch == broker.epoch);
        metadata_offset >= its.map_or(self.begun_at, |session| session.registered_at)
    }

    /// The expiry time of the broker's session; `None` if the broker has no unexpired session.
    pub(crate) fn valid_until(&self, broker: &Broker, now: Now) -> Option<Now> {
        self.end(broker).filter(|end| now <= *end)
    }

    /// Returns the time since the broker last started or renewed its session. Returns `None` if
    /// there is no session for its current broker epoch.
    pub(crate) fn unheard_for(&self, broker: &Broker, now: Now) -> Option<Duration> {
        let session = self.brokers.get(&broker.id)?;
        let is_its = session.epoch == broker.epoch;
        is_its.then(|| now.0.saturating_sub(session.last_contact.0))
    }

    /// Returns the unfenced broker whose session expired first, if any. Brokers are fenced one at a
    /// time, so that the leader elections for each broker take earlier fencings into account.
    pub fn stale<'a>(&self, cluster: &'a Cluster, now: Now) -> Option<&'a Broker> {
        let unfenced = cluster
            .brokers()
            .filter(|broker| !self.is_valid(broker, now) && !broker.fenced);
        unfenced.min_by_key(|broker| (self.end(broker), broker.id))
    }

    /// When to call [`Sessions::stale`] next; `None` while no broker is unfenced.
    pub fn next_deadline(&self, cluster: &Cluster) -> Option<Now> {
        let unfenced = cluster.brokers().filter(|broker| !broker.fenced);
        let ends = unfenced.map(|broker| self.end(broker).unwrap_or_default());
        ends.min().map(|end| end.after(Duration::from_nanos(1)))
    }

    /// Whether a broker in controlled shutdown may stop. It may once every active broker has
    /// replayed the records that moved its partition leadership away.
    pub(crate) fn may_stop(&self, broker: &Broker, cluster: &Cluster) -> bool {
        let session = self.brokers.get(&broker.id);
        let Some(offset) = session.and_then(|session| session.shutdown_offset) else {
            return false;
        };
        let active = cluster.brokers().filter(|broker| broker.is_active());
        active.into_iter().all(|active| {
            let session = self.brokers.get(&active.id);
            session
                .and_then(|session| session.metadata_offset)
                .is_some_and(|at| at >= offset)
        })
    }

    fn end(&self, broker: &Broker) -> Option<Now> {
        let session = self.brokers.get(&broker.id)?;
        let is_its = session.epoch == broker.epoch;
        is_its.then_some(session.expires_at)
    }
}
