//! Tracks each broker's heartbeats and whether the controller can read its replicas, and allows one
//! probe at a time.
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
/// How often a broker is probed while an election may choose its replica. It counts as
/// unresponsive after twice that time.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct ProbedBrokers {
    last_id: (LeaderEpoch, u64),
    session_timeout: Duration,
    brokers: BTreeMap<BrokerId, ProbedBroker>,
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
pub(super) struct ProbedBroker {
    access: Access,
    epoch: BrokerEpoch,
    is_fenced: bool,
    /// When the broker last registered, or was fenced or unfenced.
    pub(super) changed_at: Now,
    /// One query of each kind for each topic of the last denied probe. ACLs can differ by topic and
    /// request, so only these queries show that access has returned.
    pub(super) denied: Vec<(Place, ReplicaQuery)>,
    /// Whether the broker has registered, and is not ready to be unfenced yet.
    is_starting: bool,
    /// `None` until the broker has registered or sent a heartbeat to this controller.
    session: Option<Session>,
    in_flight: Option<(LeaderEpoch, u64)>,
    /// When the first of the probes was sent that are outstanding or have timed out.
    unanswered_since: Option<Now>,
    failing_since: Option<Now>,
    failures: u32,
    retry_at: Now,
    /// When a probe last succeeded, unless one has failed since.
    responded_at: Option<Now>,
}

/// A series of heartbeats without a long gap. A registration counts as a heartbeat.
#[derive(Clone, Copy, Debug)]
struct Session {
    first_heartbeat: Now,
    previous_heartbeat: Now,
    last_heartbeat: Now,
    expires: Now,
}

impl ProbedBroker {
    fn new(broker: &Broker, access: Access, now: Now) -> Self {
        Self {
            access,
            epoch: broker.epoch,
            is_fenced: broker.fenced,
            changed_at: now,
            denied: Vec::new(),
            is_starting: false,
            session: None,
            in_flight: None,
            unanswered_since: None,
            failing_since: None,
            failures: 0,
            retry_at: now,
            responded_at: None,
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
        self.session.is_some_and(|session| now <= session.expires)
    }

    /// Whether the broker has sent heartbeats for at least `time` since `start`, without a long gap.
    /// It takes two, because a single one may be the first after a pause.
    pub(super) fn has_sent_heartbeats_for(&self, time: Duration, start: Now) -> bool {
        self.session.is_some_and(|it| {
            start <= it.previous_heartbeat
                && it.first_heartbeat.max(start).after(time) <= it.last_heartbeat
        })
    }

    /// Whether the broker is alive, but still loading or recovering its logs.
    pub(super) fn is_recovering(&self, now: Now) -> bool {
        self.is_starting && self.is_fenced && self.is_in_session(now)
    }

    pub(super) fn is_ready(&self, now: Now) -> bool {
        self.in_flight.is_none() && self.retry_at <= now
    }

    /// Whether to probe the broker although there is nothing to read.
    pub(super) fn is_check_due(&self, has_pending_elections: bool, now: Now) -> bool {
        let interval = match has_pending_elections {
            true => KEEPALIVE_INTERVAL,
            false => CHECK_INTERVAL,
        };
        self.responded_at.is_none_or(|at| at.after(interval) <= now)
    }

    /// Whether the broker's latest probes show that it is still running.
    pub(super) fn is_responsive(&self, now: Now) -> bool {
        self.responded_at.is_some() && !self.is_unanswered_for(2 * KEEPALIVE_INTERVAL, now)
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
        (self.access, self.denied) = (Access::Granted, Vec::new());
        (self.unanswered_since, self.failing_since, self.failures) = (None, None, 0);
        self.responded_at = Some(now);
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
        let is_alive = self.session.is_some_and(|it| limit <= it.last_heartbeat);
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
        self.responded_at = None;
    }
}

impl ProbedBrokers {
    pub(super) fn new(
        cluster: &Cluster,
        term: LeaderEpoch,
        session_timeout: Duration,
        now: Now,
    ) -> Self {
        let probed =
            |broker: &Broker| (broker.id, ProbedBroker::new(broker, Access::Presumed, now));
        Self {
            last_id: (term, 0),
            session_timeout,
            brokers: cluster.brokers().map(probed).collect(),
        }
    }

    pub(super) fn get(&self, id: BrokerId) -> Option<&ProbedBroker> {
        self.brokers.get(&id)
    }

    pub(super) fn is_accessible(&self, id: BrokerId) -> bool {
        self.get(id).is_some_and(ProbedBroker::is_accessible)
    }

    pub(super) fn accessible(&self) -> impl Iterator<Item = BrokerId> {
        let ids = self.brokers.keys().copied();
        ids.filter(|id| self.is_accessible(*id))
    }

    /// Whether no probe is outstanding.
    pub(super) fn is_idle(&self) -> bool {
        self.brokers
            .values()
            .all(|probed| probed.in_flight.is_none())
    }

    /// Follows the brokers' registrations, and returns whether any has changed.
    pub(super) fn update(&mut self, cluster: &Cluster, now: Now) -> bool {
        let count = self.brokers.len();
        self.brokers.retain(|id, _| cluster.broker(*id).is_some());
        let mut has_changed = self.brokers.len() < count;
        for broker in cluster.brokers() {
            let probed = self.brokers.entry(broker.id);
            let probed = probed.or_insert_with(|| ProbedBroker::new(broker, Access::Untested, now));
            if probed.epoch != broker.epoch {
                *probed = ProbedBroker {
                    denied: std::mem::take(&mut probed.denied),
                    ..ProbedBroker::new(broker, probed.access, now)
                };
            } else if probed.is_fenced != broker.fenced {
                (probed.is_fenced, probed.changed_at) = (broker.fenced, now);
                (probed.failing_since, probed.failures) = (None, 0);
                (probed.retry_at, probed.responded_at) = (now, None);
                // An earlier probe may be stuck in a connection that a network partition broke.
                if !broker.fenced {
                    (probed.in_flight, probed.unanswered_since) = (None, None);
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
        if let Some(probed) = self.brokers.get_mut(&id) {
            // Kafka requires two heartbeats per session, so a longer gap is a pause.
            let max_gap = self.session_timeout / 2;
            let series = (probed.session).filter(|it| now <= it.last_heartbeat.after(max_gap));
            probed.session = Some(Session {
                first_heartbeat: series.map_or(now, |it| it.first_heartbeat),
                previous_heartbeat: series.map_or(now, |it| it.last_heartbeat),
                last_heartbeat: now,
                expires: now.after(self.session_timeout),
            });
            probed.is_starting = is_starting;
        }
    }

    pub(super) fn start(
        &mut self,
        broker: &Broker,
        replicas: Vec<ProbedReplica>,
        now: Now,
    ) -> Option<ReplicaProbe> {
        let probed = self.brokers.get_mut(&broker.id)?;
        self.last_id.1 += 1;
        probed.in_flight = Some(self.last_id);
        probed.unanswered_since.get_or_insert(now);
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
        let probed = self.get(probe.broker.id);
        probed.is_some_and(|probed| probed.in_flight == Some(probe.id))
    }

    /// Records the result of the broker's outstanding probe, and reports a change of access.
    pub(super) fn finish(
        &mut self,
        probe: &ReplicaProbe,
        failure: Option<&ProbeFailure>,
        now: Now,
    ) -> Option<ReplicaEvent> {
        let id = probe.broker.id;
        let probed = self.brokers.get_mut(&id)?;
        let before = probed.access;
        probed.in_flight = None;
        if let Some(ProbeFailure::Denied(_)) = failure {
            probed.remember_denied(&probe.replicas);
        }
        match failure {
            Some(failure) => probed.failed(failure, self.session_timeout, now),
            None => probed.succeeded(now),
        }
        (probed.access != before).then(|| match failure {
            Some(failure) => ReplicaEvent::AccessLost(id, failure.clone()),
            None => ReplicaEvent::AccessGained(id),
        })
    }
}
