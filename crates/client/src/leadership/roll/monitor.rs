//! Keeps the restarted nodes under watch until the run ends.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{BrokerStatus, RollNode, RollState, StalledLink, Subject, Unverified, View};
use klamm_protocol::BrokerId;
use tokio::sync::watch::{Receiver, Sender};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::exit_proof::Watch;
use super::{Roll, StopCause};
use crate::leadership::read::listeners::LISTENER_TIMEOUT;

/// The result of a run must not wait for a broker that has just hung, and become outdated.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// The nodes whose new processes have failed, each with the evidence.
pub(super) type Failures = BTreeMap<BrokerId, (StopCause, String)>;

/// A sign that the fetch session cache of a node was full.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FullCache {
    /// The first response after the restart granted no session.
    NoSession,
    /// A connection closed later, and no session could rule out a crash.
    PossibleCrash,
}

/// The signs of full caches, in the order in which the watches have reported them.
type FullCaches = Vec<(BrokerId, FullCache)>;

/// Collects the failures of new processes. A [`Watch`] shows a crash even if a service manager
/// restarts the node between two views. The views show the other failures.
#[derive(Default)]
pub(super) struct Monitor {
    failures: Sender<Failures>,
    full_caches: Sender<FullCaches>,
    tasks: JoinSet<()>,
    /// Ends the `tasks`.
    closing: Sender<()>,
    /// The nodes that have one of the `tasks`.
    connected: BTreeSet<BrokerId>,
    /// The nodes whose new processes have been in sync, so that no view can show the old one.
    running: BTreeSet<BrokerId>,
    /// Since when each broker [has been hidden](is_hidden).
    hidden_since: BTreeMap<BrokerId, Instant>,
}

impl Monitor {
    pub(super) fn failures(&self) -> Receiver<Failures> {
        self.failures.subscribe()
    }

    /// Watches the next process of `node` that responds.
    pub(super) fn connect(&mut self, roll: &Roll<'_>, node: &RollNode) {
        let id = node.id;
        if !node.is_reachable || self.connected.contains(&id) {
            return;
        }
        self.connected.insert(id);

        let attach = Watch::attach(roll.admin, node, roll.addresses.get(&id), &roll.view);
        let failures = self.failures.clone();
        let full_caches = self.full_caches.clone();
        let mut closing = self.closing.subscribe();

        self.tasks.spawn(async move {
            let mut watch = tokio::select! {
                biased;
                _ = closing.changed() => return,
                watch = attach => watch,
            };
            if watch.session().is_none() {
                full_caches.send_modify(|signs| signs.push((id, FullCache::NoSession)));
            }

            tokio::select! {
                biased;
                _ = closing.changed() => {
                    if watch.may_have_missed_exit() {
                        full_caches.send_modify(|signs| signs.push((id, FullCache::PossibleCrash)));
                    }
                    watch.close().await;
                }
                () = watch.ended() => {
                    let detail = format!("node {id} crashed or was stopped after its restart");
                    record(&failures, id, StopCause::NodeCrashed, detail);
                }
            }
        });
    }

    /// Closes the fetch sessions, and returns the crashes that could not be ruled out.
    pub(super) async fn close(self) -> Vec<Unverified> {
        self.closing.send_replace(());
        let _ = timeout(CLOSE_TIMEOUT, self.tasks.join_all()).await;

        let signs = self.full_caches.borrow();
        signs
            .iter()
            .filter(|&&(_, sign)| sign == FullCache::PossibleCrash)
            .map(|&(id, _)| possible_crash(id))
            .collect()
    }

    /// Whether the first response of broker `id` after its restart granted no fetch session.
    pub(super) fn has_found_full_cache(&self, id: BrokerId) -> bool {
        self.full_caches
            .borrow()
            .contains(&(id, FullCache::NoSession))
    }

    pub(super) fn mark_running(&mut self, node: BrokerId) {
        self.running.insert(node);
    }

    /// Records the failure of an unverified broker that stays hidden from this client. It must be
    /// drained long before the wait for its start expires, because Kafka's rebalancer would elect
    /// it.
    pub(super) fn inspect_listener(&mut self, node: &RollNode, view: &View) {
        let id = node.id;
        if node.state != RollState::Restarted || !is_hidden(node, view) {
            self.hidden_since.remove(&id);
            return;
        }

        let since = self.hidden_since.entry(id).or_insert_with(Instant::now);
        if since.elapsed() >= LISTENER_TIMEOUT
            && let Some(reason) = node.lag(view)
        {
            let waited = klamm_net::seconds(LISTENER_TIMEOUT);
            let detail = format!("{waited} after it rejoined the cluster, {reason}");
            record(&self.failures, id, StopCause::NodeFailed, detail);
        }
    }

    /// Records the failure of a restarted node, if `view` shows one.
    pub(super) fn inspect(&self, node: &RollNode, view: &View) {
        let id = node.id;
        let isolation = isolation(id, view);
        let hung = view
            .brokers
            .get(&id)
            .filter(|broker| broker.status == BrokerStatus::Hung && !broker.is_unconfirmed);
        let is_not_replicating = isolation.is_some() || hung.is_some();

        // An interrupted run or the automatic rebalancer may have elected the broker already. If it
        // is hung as a leader, its followers may have left its ISRs since.
        let has_failed_as_leader = hung.is_some_and(|broker| broker.serves_no_follower)
            || (is_not_replicating && leads_followers(id, view));
        let was_in_sync = self.running.contains(&id) || has_failed_as_leader;

        let fault = match (node.fault(view, was_in_sync), isolation) {
            (Some(fault), _) => fault,
            (None, Some(isolation)) if was_in_sync => isolation,
            (None, _) => return,
        };

        let cause = if is_not_replicating {
            StopCause::NotReplicating
        } else {
            StopCause::NodeFailed
        };
        let detail = format!("after its restart, {fault}");
        record(&self.failures, id, cause, detail);
    }

    /// Records the failure of broker `id`, which an interrupted trial may have left as a leader. As
    /// in a trial, a single follower is evidence enough, because the ISR is about to lose it.
    pub(super) fn inspect_interrupted_trial(&self, id: BrokerId, view: &View) {
        let is_witness = |link: &&StalledLink| {
            link.is_in_sync
                && link
                    .follower
                    .is_some_and(|follower| view.is_usable(follower))
        };

        if let Some(link) = isolating_links(id, view).find(is_witness) {
            let detail = format!("after its restart, broker {id} serves no follower; {link}");
            record(&self.failures, id, StopCause::NotReplicating, detail);
        }
    }
}

/// Describes a leader that several followers cannot reach, and that serves no other. The view calls
/// it hung only if it is on every stalled link, but all brokers of a step can have the same fault.
fn isolation(id: BrokerId, view: &View) -> Option<String> {
    let mut stalled = isolating_links(id, view);
    let first = stalled.next()?;
    let has_several = stalled.next().is_some();

    has_several.then(|| format!("broker {id} serves no follower; {first}"))
}

fn isolating_links(leader: BrokerId, view: &View) -> impl Iterator<Item = &StalledLink> {
    view.stalled_links
        .iter()
        .filter(move |link| link.leader == leader && view.isolates_leader(link))
}

/// Whether broker `id` leads a partition that has an in-sync follower.
pub(super) fn leads_followers(id: BrokerId, view: &View) -> bool {
    view.cluster
        .partitions()
        .any(|(.., partition)| partition.leader == Some(id) && partition.isr.len() > 1)
}

/// Whether this client no longer reaches a broker that leads or has caught up. Until then, a load
/// balancer may rightly withhold it.
fn is_hidden(node: &RollNode, view: &View) -> bool {
    let id = node.id;
    let was_reachable = node.is_reachable;
    let is_unreachable = match view.status(id) {
        Some(status) => status == BrokerStatus::Unreachable,
        None => view.cluster.unlisted_brokers().contains(&id),
    };
    if !was_reachable || !is_unreachable {
        return false;
    }

    let hosted = || {
        view.cluster
            .partitions()
            .map(|(.., partition)| partition)
            .filter(|partition| partition.replicas.contains(&id))
    };
    hosted().any(|partition| partition.leader == Some(id))
        || hosted().all(|partition| partition.reported_isr.contains(&id))
}

fn possible_crash(id: BrokerId) -> Unverified {
    let subject = Subject::ProcessKeptRunning(id);
    let reason = "a connection to it closed while its fetch session cache was full";
    Unverified::new(Some(id), subject, reason)
}

/// Records the first failure of `node`, and wakes the run.
fn record(failures: &Sender<Failures>, node: BrokerId, cause: StopCause, detail: String) {
    failures.send_modify(|failures| {
        failures.entry(node).or_insert((cause, detail));
    });
}
