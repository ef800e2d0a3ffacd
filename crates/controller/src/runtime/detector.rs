//! Decides when to fence a broker.
//!
//! A broker is fenced when its session expires, or earlier on [`Evidence`] that it has failed. A
//! broker that is disconnected or silent is only a suspect, and probes supply the evidence. These
//! rules keep the controller from blaming brokers for its own problems:
//!
//! - Time during which the controller was stalled counts against no broker.
//! - A timeout expires only after every input that arrived before it has been handled.
//! - If more than half of the unfenced brokers are suspect, the controller's own network is the
//!   likely cause, and early fencing is suspended.
//! - Brokers that share an ISR are fenced in the order of their last heartbeats, as in Kafka.
//! - Evidence is used immediately or discarded, so that it cannot outlive a network problem.
//!
//! The registration of a restarted broker can also wait while another member of its ISRs seems to
//! be down.

mod suspicion;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_metadata::{Broker, BrokerEpoch, Cluster, Image};
use klamm_protocol::{BrokerId, Offset};

use super::connections::Connections;
use super::output::Outbox;
use super::probes::Probes;
use super::{Config, ConnectionId, Output, Probe, ProbeOutcome};
use crate::{EarlierRun, Lost, Now, Sessions};
pub use suspicion::Evidence;
use suspicion::{CONFIRMATION_DELAY, Suspicion};

/// How often the failure detector runs while any broker is registered. A late run reveals that the
/// controller itself was stalled.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The longest normal interval between two runs of the failure detector.
///
/// If an interval is longer, the controller is considered stalled, and broker timeouts are extended
/// by the excess. Only the excess is added, so even an overloaded controller eventually fences a
/// dead broker.
const MAX_CHECK_GAP: Duration = Duration::from_millis(150);
/// The longest reconnect backoff of Apache Kafka's Raft client: 500 ms plus 20% jitter.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(600);

/// The lower bound on [`Policy::contact_window`] without a silence timeout. It is four times the
/// interval between a broker's metadata fetches.
const MIN_CONTACT_WINDOW: Duration = Duration::from_secs(2);
/// How recent a request must be to show that its broker is running now. It is twice the interval
/// between a broker's metadata fetches.
const RECENT_REQUEST: Duration = Duration::from_secs(1);

/// The active controller's view of broker liveness.
#[derive(Debug)]
pub(super) struct FailureDetector {
    pub(super) sessions: Sessions,
    /// Brokers that were fenced before their sessions expired.
    pub(super) early_fenced: Lost,
    connections: Connections,
    /// The liveness state of each registered broker that may be fenced before its session expires.
    /// Empty if such early fencing is disabled.
    monitored: BTreeMap<BrokerId, Liveness>,
    /// The time of each registered broker's last request, from any of its incarnations.
    last_requests: BTreeMap<BrokerId, Now>,
    session_timeout: Duration,
    expiry_delay: Duration,
    policy: Policy,
    last_check: Now,
    is_majority_suspect: bool,
    /// The time until which brokers are fenced only on session expiry. It is set when most brokers
    /// seem to have failed at once, which suggests a problem with the controller's own network.
    suspended_until: Now,
}

/// The settings for fencing a failed broker early, before its session expires.
#[derive(Clone, Copy, Debug)]
struct Policy {
    is_enabled: bool,
    grace: Option<Duration>,
    silence: Option<Duration>,
    /// How long a broker counts as reachable after a request. Even where silence fences no broker,
    /// a silent one must not be trusted to take over another broker's partitions.
    contact_window: Duration,
    /// The broker that runs in the controller's own process, if any. It is known to be alive, so
    /// its connections are not monitored.
    local_broker: Option<BrokerId>,
}

#[derive(Debug, Default)]
struct Liveness {
    /// The time of the broker's last fetch, heartbeat or registration. `None` if it has sent none
    /// since this controller became active.
    last_contact: Option<Now>,
    /// The time since which the broker has had no connection to this controller, or `None` if it is
    /// connected.
    disconnected_at: Option<Now>,
    /// When the broker's last connection closed. A new incarnation's requests do not reset it.
    last_disconnect: Option<Now>,
    suspicion: Suspicion,
}

impl Liveness {
    /// Whether the broker is connected and has sent a request within the last `window`.
    fn is_in_contact(&self, window: Duration, now: Now) -> bool {
        let is_recent = |at: Now| now < at.after(window);
        self.disconnected_at.is_none() && self.last_contact.is_some_and(is_recent)
    }

    /// Whether the broker responded to a liveness probe, but has sent no request to this controller
    /// since the controller became active. Such a broker is alive and is expected to connect.
    fn is_expected(&self) -> bool {
        let answered_at = self.suspicion.finished_with(ProbeOutcome::Answered);
        self.last_contact.is_none() && answered_at.is_some()
    }

    /// The time at which to send the broker its next liveness probe, if no request from the broker
    /// arrives before then.
    fn next_probe(&self, policy: Policy) -> Option<Now> {
        let suspect_at = match (self.disconnected_at, policy.grace) {
            (Some(at), Some(grace)) => at.after(grace.max(CONFIRMATION_DELAY)),
            (Some(at), None) => at,
            (None, _) => self.last_contact?.after(policy.silence?),
        };
        Some(suspect_at.max(self.suspicion.next_probe()?))
    }

    /// Returns the evidence that the broker has failed, if any. The returned time is the earliest
    /// at which the broker may be fenced on that evidence.
    fn evidence(&self, policy: Policy) -> Option<(Evidence, Now)> {
        let is_disconnected = self.disconnected_at.is_some();
        if is_disconnected && let Some(at) = self.suspicion.refused_at() {
            return Some((Evidence::ProbesRefused, at));
        }
        // Otherwise, a broker that has not found this controller yet gets a full session.
        let last_contact = self.last_contact?;
        if is_disconnected
            && policy.grace.is_some()
            && let Some(at) = self.suspicion.finished_with(ProbeOutcome::Inconclusive)
        {
            return Some((Evidence::GraceExpired, at));
        }
        let at = self
            .suspicion
            .unresponsive_at(last_contact, policy.silence?)?;
        Some((Evidence::Unresponsive, at))
    }
}

impl Policy {
    fn monitors(self, broker: BrokerId) -> bool {
        self.is_enabled && self.local_broker != Some(broker)
    }
}

impl FailureDetector {
    /// Creates the failure detector of a newly active controller. Each broker's session timeout
    /// starts again at `now`.
    pub(super) fn new(config: &Config, cluster: &Cluster, last_offset: Offset, now: Now) -> Self {
        let session_timeout = config.session_timeout;
        let policy = Policy {
            is_enabled: config.monitors_connections(),
            grace: config.connection_loss_grace,
            silence: config.silence_timeout,
            contact_window: (config.silence_timeout)
                .unwrap_or(MIN_CONTACT_WINDOW.max(session_timeout / 4)),
            local_broker: config.local_broker,
        };
        let unconnected = || Liveness {
            disconnected_at: Some(now),
            ..Liveness::default()
        };
        let monitored = unfenced(cluster).filter(|broker| policy.monitors(broker.id));
        Self {
            sessions: Sessions::new(session_timeout, cluster, last_offset, now),
            // The previous controller may have fenced any of the fenced brokers early.
            early_fenced: match config.fences_early() {
                true => Lost::new(cluster, now.after(session_timeout)),
                false => Lost::default(),
            },
            connections: Connections::default(),
            monitored: monitored.map(|broker| (broker.id, unconnected())).collect(),
            last_requests: BTreeMap::new(),
            session_timeout,
            expiry_delay: config.session_expiry_delay,
            policy,
            last_check: now,
            is_majority_suspect: false,
            suspended_until: now,
        }
    }

    /// Detects whether the controller was stalled (did not run) since the previous call. Extends
    /// every broker timeout by the length of the stall, and returns that length. The caller must
    /// call this method before passing a new `now` to any other method.
    pub(super) fn discount_stall(&mut self, cluster: &Cluster, now: Now) -> Duration {
        let stall = now.0.saturating_sub(self.last_check.after(MAX_CHECK_GAP).0);
        self.last_check = now;
        // Without brokers no check was scheduled, so the gap was idle time.
        if stall.is_zero() || cluster.brokers().next().is_none() {
            return Duration::ZERO;
        }
        self.sessions.extend(stall);
        self.early_fenced.extend(stall);
        for liveness in self.monitored.values_mut() {
            liveness.last_contact = liveness.last_contact.map(|at| at.after(stall));
            liveness.disconnected_at = liveness.disconnected_at.map(|at| at.after(stall));
            liveness.last_disconnect = liveness.last_disconnect.map(|at| at.after(stall));
            liveness.suspicion.extend(stall);
        }
        self.suspended_until = self.suspended_until.after(stall);
        stall
    }

    /// Records that a broker sent a request on an open connection, which shows that the broker is
    /// alive. `epoch` is `None` for a Fetch request.
    pub(super) fn contact(
        &mut self,
        connection: ConnectionId,
        broker: BrokerId,
        epoch: Option<BrokerEpoch>,
        now: Now,
    ) {
        self.connections.identify(connection, broker, epoch);
        self.record_request(broker, now);
        if self.policy.monitors(broker) {
            let liveness = self.monitored.entry(broker).or_default();
            (liveness.last_contact, liveness.disconnected_at) = (Some(now), None);
            liveness.suspicion.clear();
        }
    }

    /// Records that some incarnation of a broker is running.
    pub(super) fn record_request(&mut self, broker: BrokerId, now: Now) {
        self.last_requests.insert(broker, now);
    }

    /// Returns the broker that is now a suspect, if this was its last connection.
    pub(super) fn connection_closed(
        &mut self,
        connection: ConnectionId,
        now: Now,
    ) -> Option<BrokerId> {
        let broker = self.connections.close(connection)?;
        let liveness = self.monitored.get_mut(&broker)?;
        (liveness.disconnected_at, liveness.last_disconnect) = (Some(now), Some(now));
        liveness.suspicion.clear();
        Some(broker)
    }

    pub(super) fn probe_finished(&mut self, probe: &Probe, outcome: ProbeOutcome, now: Now) {
        if let Some(liveness) = self.monitored.get_mut(&probe.broker) {
            // A connection limit closes probes too, but does not explain why the broker's own
            // connections closed. A broker that has not found this controller yet has had none.
            let outcome = match outcome {
                ProbeOutcome::Closed if liveness.last_contact.is_some() => ProbeOutcome::Refused,
                outcome => outcome,
            };
            liveness.suspicion.probe_finished(probe, outcome, now);
        }
    }

    /// Whether the registered incarnation of a broker is known to be connected.
    pub(super) fn is_connected(&self, broker: &Broker) -> bool {
        self.connections.is_connected(broker.id, broker.epoch)
    }

    /// Returns the connection state of the broker's registered incarnation. The state is used to
    /// decide whether a new incarnation may register with the same broker id.
    pub(super) fn incarnation(&self, broker: &Broker) -> EarlierRun {
        match (self.is_connected(broker), broker.fenced) {
            (true, _) => EarlierRun::Connected,
            (false, true) => EarlierRun::Gone,
            // A lost connection does not prove that the process has exited.
            (false, false) => EarlierRun::Unknown,
        }
    }

    /// Whether a new incarnation of `broker` must wait until the old one is fenced, as in Kafka.
    ///
    /// Its registration removes the broker from its ISRs. Another member that is paused or down
    /// could then become the only eligible leader, although it has fewer records or never returns.
    /// A silence timeout opts out of Kafka's order, and fences a paused member soon.
    pub(super) fn defers_registration(&self, image: &Image, broker: &Broker, now: Now) -> bool {
        if broker.fenced || self.policy.is_enabled && self.policy.silence.is_some() {
            return false;
        }
        shares_isr(image, broker, |other| {
            self.is_silent(other, now) || self.failed_before(other, broker, now)
        })
    }

    /// Unlike [`Liveness::is_in_contact`], this also works with early fencing disabled, and counts
    /// the requests of any incarnation.
    fn is_silent(&self, broker: &Broker, now: Now) -> bool {
        let last_request = self.last_requests.get(&broker.id);
        self.policy.local_broker != Some(broker.id)
            && last_request.is_none_or(|at| at.after(RECENT_REQUEST) <= now)
    }

    /// Requests liveness probes of the brokers that are disconnected or have stopped sending
    /// requests.
    ///
    /// If most brokers are in that state, the controller's own network is the likely cause. The
    /// detector then stops probing, and fences brokers only when their sessions expire.
    ///
    /// The caller must have handled all inputs that arrived before `handled_until`.
    pub(super) fn probe_suspects<T>(
        &mut self,
        cluster: &Cluster,
        probes: &mut Probes,
        outbox: &mut Outbox<T>,
        handled_until: Now,
        now: Now,
    ) {
        let is_registered = |id: &BrokerId| cluster.broker(*id).is_some();
        self.monitored.retain(|id, _| is_registered(id));
        self.last_requests.retain(|id, _| is_registered(id));
        let suspects = self.candidates(cluster).filter(|(_, it)| {
            it.last_contact.is_some()
                && !it.is_in_contact(self.policy.contact_window, handled_until)
        });
        let is_majority = 2 * suspects.count() > unfenced(cluster).count();
        let was_majority = std::mem::replace(&mut self.is_majority_suspect, is_majority);
        if is_majority || was_majority {
            self.suspended_until = now.after(RECONNECT_BACKOFF);
        }
        if is_majority && !was_majority {
            outbox.push(Output::EarlyFencingSuspended);
        }
        for (id, liveness) in &mut self.monitored {
            let broker = cluster.broker(*id);
            let Some(broker) = broker.filter(|it| !it.fenced && self.suspended_until <= now) else {
                liveness.suspicion.discard_evidence();
                continue;
            };
            if liveness
                .next_probe(self.policy)
                .is_some_and(|at| at <= handled_until)
            {
                match probes.probe(broker) {
                    Some(probe) => {
                        liveness.suspicion.probe_started(&probe, now);
                        outbox.push(Output::Probe(probe));
                    }
                    None => liveness.suspicion.record(ProbeOutcome::Inconclusive, now),
                }
            }
        }
    }

    /// Returns the next broker to fence and the evidence of its failure. The evidence is `None` if
    /// the broker's session simply expired. Brokers are fenced one at a time, so that each leader
    /// election sees the results of the previous ones.
    pub(super) fn next_failed(
        &mut self,
        image: &Image,
        handled_until: Now,
    ) -> Option<(BrokerId, Option<Evidence>)> {
        let expired_by = Now(handled_until.0.saturating_sub(self.expiry_delay));
        if let Some(broker) = self.sessions.stale(image.cluster(), expired_by) {
            return Some((broker.id, None));
        }
        loop {
            let (id, evidence) = self
                .candidates(image.cluster())
                .find_map(|(id, liveness)| {
                    let (evidence, at) = liveness.evidence(self.policy)?;
                    (at <= handled_until).then_some((id, evidence))
                })?;
            let suspicion = &mut self.monitored.get_mut(&id)?.suspicion;
            suspicion.discard_evidence();
            suspicion.postpone_probe(self.last_check);
            if self.may_fence_early(image, id, evidence, handled_until) {
                return Some((id, Some(evidence)));
            }
        }
    }

    /// Whether `suspect` may be fenced before its session expires. At least half of the unfenced
    /// brokers must be known to be reachable. A reachable broker must also share an ISR with
    /// `suspect`. Otherwise no broker could take over its partitions, and fencing it would not
    /// help.
    fn may_fence_early(
        &self,
        image: &Image,
        suspect: BrokerId,
        evidence: Evidence,
        now: Now,
    ) -> bool {
        // If the controller is cut off, the brokers reach the silence timeout one after another.
        // Those that are about to reach it must not count as reachable.
        let window = match evidence {
            Evidence::Unresponsive => self.policy.contact_window / 2,
            _ => self.policy.contact_window,
        };
        let cluster = image.cluster();
        let reachable: BTreeSet<_> = self
            .candidates(cluster)
            .filter(|(_, it)| it.is_in_contact(window, now) || it.is_expected())
            .map(|(id, _)| id)
            .chain(self.policy.local_broker.filter(|id| cluster.is_active(*id)))
            .collect();
        let mut partitions = image.topics().with_in_isr(suspect);
        2 * reachable.len() >= unfenced(cluster).count()
            && partitions.any(|(_, it)| it.isr().iter().any(|id| reachable.contains(id)))
            && !self.is_last_to_fail(image, suspect, now)
    }

    /// Whether all other members of one of the broker's ISRs may have failed before it. Fencing
    /// it first would leave the partition to a broker that has fewer records, and may never return.
    fn is_last_to_fail(&self, image: &Image, broker: BrokerId, now: Now) -> bool {
        let Some(own) = image.cluster().broker(broker) else {
            return false;
        };
        let earlier = unfenced(image.cluster()).filter(|it| self.failed_before(it, own, now));
        let earlier: BTreeSet<_> = earlier.map(|it| it.id).collect();
        let is_left_to_them = |isr: &[BrokerId]| {
            isr.len() > 1 && isr.iter().all(|id| *id == broker || earlier.contains(id))
        };
        let mut partitions = image.topics().with_in_isr(broker);
        !earlier.is_empty() && partitions.any(|(_, it)| is_left_to_them(it.isr()))
    }

    /// Whether `other` may have failed, and Kafka would fence it before `broker`. Only the
    /// heartbeats show that order: a broker may have been paused long before it exits.
    ///
    /// Only a request since `broker` disconnected proves that `other` has outlived it.
    fn failed_before(&self, other: &Broker, broker: &Broker, now: Now) -> bool {
        let last_disconnect = (self.monitored.get(&broker.id)).and_then(|it| it.last_disconnect);
        let is_silent = |it: &Liveness| {
            !it.is_in_contact(self.policy.contact_window, now) || it.last_contact < last_disconnect
        };
        let has_failed =
            !self.is_connected(other) || self.monitored.get(&other.id).is_some_and(is_silent);
        self.policy.local_broker != Some(other.id)
            && has_failed
            && self.sessions.unheard_for(other, now) > self.sessions.unheard_for(broker, now)
    }

    /// Whether so many brokers are suspect that none is fenced before its session expires.
    pub(super) fn is_suspended(&self, now: Now) -> bool {
        now < self.suspended_until
    }

    /// Records that a broker was fenced before its session expired. Unclean elections that would
    /// discard the broker's data are then deferred for one session timeout.
    pub(super) fn fenced_early(&mut self, broker: BrokerId, now: Now) {
        self.early_fenced
            .add(broker, now.after(self.session_timeout));
        // After a power loss the connections stay open, and would keep a new incarnation out.
        self.connections.forget(broker);
    }

    /// When the detector must run next.
    pub(super) fn deadline(&self, cluster: &Cluster) -> Option<Now> {
        let has_brokers = cluster.brokers().next().is_some();
        let suspicions = self.candidates(cluster).flat_map(|(_, liveness)| {
            let conclusive_at = liveness.evidence(self.policy).map(|(_, at)| at);
            [liveness.next_probe(self.policy), conclusive_at]
        });
        let deadlines = [
            has_brokers.then(|| self.last_check.after(CHECK_INTERVAL)),
            (self.sessions.next_deadline(cluster)).map(|at| at.after(self.expiry_delay)),
            self.early_fenced.next_deadline(),
            suspicions
                .flatten()
                .min()
                .map(|at| at.max(self.suspended_until)),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// The unfenced brokers that may be fenced before their sessions expire, each with its liveness
    /// state.
    fn candidates(&self, cluster: &Cluster) -> impl Iterator<Item = (BrokerId, &Liveness)> {
        unfenced(cluster).filter_map(|broker| Some((broker.id, self.monitored.get(&broker.id)?)))
    }
}

fn unfenced(cluster: &Cluster) -> impl Iterator<Item = &Broker> {
    cluster.brokers().filter(|broker| !broker.fenced)
}

/// Whether `broker` is in an ISR with another unfenced broker that meets a condition.
fn shares_isr(image: &Image, broker: &Broker, condition: impl Fn(&Broker) -> bool) -> bool {
    let others = unfenced(image.cluster()).filter(|it| it.id != broker.id && condition(it));
    let others: BTreeSet<_> = others.map(|it| it.id).collect();
    let mut partitions = image.topics().with_in_isr(broker.id);
    !others.is_empty() && partitions.any(|(_, it)| it.isr().iter().any(|id| others.contains(id)))
}
