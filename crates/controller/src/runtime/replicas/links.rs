//! Tracks whether the controller can read each broker's replicas, and allows one probe at a time.
//!
//! Access must outlast a broker's restart, because that is when logs are compared, and an Apache
//! Kafka broker opens its listeners only after it is unfenced. For the same reason, a new active
//! controller presumes access to the brokers that it inherits: after a power failure it has had no
//! chance to probe them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_metadata::{Broker, BrokerEpoch, Cluster, Place};
use klamm_protocol::{BrokerId, LeaderEpoch};

use super::{ProbeFailure, ProbedReplica, ReplicaEvent, ReplicaProbe, ReplicaQuery};
use crate::Now;

const MIN_BACKOFF: Duration = Duration::from_millis(100);
/// The longest backoff while a broker is expected to respond.
const MAX_RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// The longest backoff without access, and how often access is checked if nothing else is read.
/// Brokers log every denied request.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Links {
    last_id: (LeaderEpoch, u64),
    session_timeout: Duration,
    brokers: BTreeMap<BrokerId, Link>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    /// The broker first registered with this controller, and has not responded yet.
    Untested,
    /// The broker was registered when this controller became active, and has not responded yet.
    Presumed,
    Granted,
    Missing,
}

/// The state of the probes to one broker.
#[derive(Debug)]
pub(super) struct Link {
    access: Access,
    epoch: BrokerEpoch,
    is_fenced: bool,
    /// When the broker last registered, or was fenced or unfenced.
    pub(super) changed_at: Now,
    /// When a probe last succeeded, if one has since the registration.
    pub(super) responded_at: Option<Now>,
    /// One query of each kind for each topic of the last denied probe. ACLs can differ by topic and
    /// request, so only these queries show that access has returned.
    pub(super) denied: Vec<(Place, ReplicaQuery)>,
    /// Whether the broker has registered, and is not ready to be unfenced yet.
    is_starting: bool,
    /// The time of the last heartbeat or registration, and the end of the session that it began.
    session: Option<(Now, Now)>,
    in_flight: Option<(LeaderEpoch, u64)>,
    /// When the first of the probes was sent that are outstanding or have timed out.
    unanswered_since: Option<Now>,
    failing_since: Option<Now>,
    failures: u32,
    retry_at: Now,
    check_at: Now,
}

impl Link {
    fn new(broker: &Broker, access: Access, now: Now) -> Self {
        Self {
            access,
            epoch: broker.epoch,
            is_fenced: broker.fenced,
            changed_at: now,
            responded_at: None,
            denied: Vec::new(),
            is_starting: false,
            session: None,
            in_flight: None,
            unanswered_since: None,
            failing_since: None,
            failures: 0,
            retry_at: now,
            check_at: now,
        }
    }

    /// Whether the broker is expected to respond to probes whenever it runs.
    pub(super) fn is_accessible(&self) -> bool {
        matches!(self.access, Access::Presumed | Access::Granted)
    }

    /// Whether access is known to be missing, rather than untested.
    pub(super) fn lacks_access(&self) -> bool {
        self.access == Access::Missing
    }

    pub(super) fn is_in_session(&self, now: Now) -> bool {
        self.session.is_some_and(|(_, end)| now <= end)
    }

    /// Whether the broker is alive, but still loading or recovering its logs.
    pub(super) fn is_recovering(&self, now: Now) -> bool {
        self.is_starting && self.is_fenced && self.is_in_session(now)
    }

    pub(super) fn is_ready(&self, now: Now) -> bool {
        self.in_flight.is_none() && self.retry_at <= now
    }

    pub(super) fn is_check_due(&self, now: Now) -> bool {
        self.check_at <= now
    }

    pub(super) fn is_failing(&self) -> bool {
        self.failing_since.is_some()
    }

    /// Whether an accessible broker has left its probes unanswered for at least `time`.
    pub(super) fn is_unanswered_for(&self, time: Duration, now: Now) -> bool {
        let since = self.unanswered_since.filter(|_| self.is_accessible());
        since.is_some_and(|since| since.after(time) <= now)
    }

    fn succeeded(&mut self, now: Now) {
        (self.access, self.responded_at, self.denied) = (Access::Granted, Some(now), Vec::new());
        (self.unanswered_since, self.failing_since, self.failures) = (None, None, 0);
        self.check_at = now.after(CHECK_INTERVAL);
    }

    fn remember_denied(&mut self, replicas: &[ProbedReplica]) {
        let mut seen = BTreeSet::new();
        let is_new =
            |it: &&ProbedReplica| seen.insert((it.place.topic, it.query.is_for_election()));
        let queries = replicas.iter().filter(is_new);
        self.denied = queries.map(|it| (it.place, it.query)).collect();
    }

    fn failed(&mut self, failure: &ProbeFailure, session_timeout: Duration, now: Now) {
        if *failure == ProbeFailure::TimedOut && self.is_accessible() {
            return;
        }
        self.unanswered_since = None;
        // Only later heartbeats distinguish a firewall from a crash.
        let limit = self.failing_since.get_or_insert(now).after(session_timeout);
        let is_alive = self.session.is_some_and(|(heard, _)| limit <= heard);
        if is_alive || matches!(failure, ProbeFailure::Denied(_)) {
            self.access = Access::Missing;
        }
        let max_backoff = match self.access {
            Access::Missing => CHECK_INTERVAL,
            _ => MAX_RETRY_BACKOFF,
        };
        let backoff = MIN_BACKOFF.saturating_mul(2u32.saturating_pow(self.failures));
        self.failures = self.failures.saturating_add(1);
        self.retry_at = now.after(backoff.min(max_backoff));
        self.check_at = self.retry_at;
    }
}

impl Links {
    pub(super) fn new(
        cluster: &Cluster,
        term: LeaderEpoch,
        session_timeout: Duration,
        now: Now,
    ) -> Self {
        let link = |broker: &Broker| (broker.id, Link::new(broker, Access::Presumed, now));
        Self {
            last_id: (term, 0),
            session_timeout,
            brokers: cluster.brokers().map(link).collect(),
        }
    }

    pub(super) fn get(&self, id: BrokerId) -> Option<&Link> {
        self.brokers.get(&id)
    }

    pub(super) fn is_accessible(&self, id: BrokerId) -> bool {
        self.get(id).is_some_and(Link::is_accessible)
    }

    pub(super) fn accessible(&self) -> impl Iterator<Item = BrokerId> {
        let ids = self.brokers.keys().copied();
        ids.filter(|id| self.is_accessible(*id))
    }

    /// Whether no probe is outstanding.
    pub(super) fn is_idle(&self) -> bool {
        self.brokers.values().all(|link| link.in_flight.is_none())
    }

    /// Follows the brokers' registrations, and returns whether any has changed.
    pub(super) fn update(&mut self, cluster: &Cluster, now: Now) -> bool {
        let count = self.brokers.len();
        self.brokers.retain(|id, _| cluster.broker(*id).is_some());
        let mut has_changed = self.brokers.len() < count;
        for broker in cluster.brokers() {
            let link = self.brokers.entry(broker.id);
            let link = link.or_insert_with(|| Link::new(broker, Access::Untested, now));
            if link.epoch != broker.epoch {
                *link = Link {
                    denied: std::mem::take(&mut link.denied),
                    ..Link::new(broker, link.access, now)
                };
            } else if link.is_fenced != broker.fenced {
                (link.is_fenced, link.changed_at) = (broker.fenced, now);
                (link.failing_since, link.failures) = (None, 0);
                (link.retry_at, link.check_at) = (now, now);
                // An earlier probe may be stuck in a connection that a network partition broke.
                if !broker.fenced {
                    (link.in_flight, link.unanswered_since) = (None, None);
                }
            } else {
                continue;
            }
            has_changed = true;
        }
        has_changed
    }

    /// Records a heartbeat or a registration of the broker's current incarnation.
    pub(super) fn heard(&mut self, id: BrokerId, is_starting: bool, now: Now) {
        if let Some(link) = self.brokers.get_mut(&id) {
            link.session = Some((now, now.after(self.session_timeout)));
            link.is_starting = is_starting;
        }
    }

    pub(super) fn start(
        &mut self,
        broker: &Broker,
        replicas: Vec<ProbedReplica>,
        now: Now,
    ) -> Option<ReplicaProbe> {
        let link = self.brokers.get_mut(&broker.id)?;
        self.last_id.1 += 1;
        link.in_flight = Some(self.last_id);
        link.unanswered_since.get_or_insert(now);
        Some(ReplicaProbe {
            id: self.last_id,
            sent: now,
            broker: broker.clone(),
            replicas,
        })
    }

    /// Whether the probe was sent by this active controller, to the broker's current incarnation,
    /// and has no result yet.
    pub(super) fn is_outstanding(&self, probe: &ReplicaProbe) -> bool {
        let link = self.get(probe.broker.id);
        link.is_some_and(|link| link.in_flight == Some(probe.id))
    }

    /// Records the result of the broker's outstanding probe, and reports a change of access.
    pub(super) fn finish(
        &mut self,
        probe: &ReplicaProbe,
        failure: Option<&ProbeFailure>,
        now: Now,
    ) -> Option<ReplicaEvent> {
        let id = probe.broker.id;
        let link = self.brokers.get_mut(&id)?;
        let before = link.access;
        link.in_flight = None;
        if let Some(ProbeFailure::Denied(_)) = failure {
            link.remember_denied(&probe.replicas);
        }
        match failure {
            Some(failure) => link.failed(failure, self.session_timeout, now),
            None => link.succeeded(now),
        }
        (link.access != before).then(|| match failure {
            Some(failure) => ReplicaEvent::AccessLost(id, failure.clone()),
            None => ReplicaEvent::AccessGained(id),
        })
    }
}
