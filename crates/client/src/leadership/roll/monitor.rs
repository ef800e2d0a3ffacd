//! Keeps the restarted nodes under watch until the run ends.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{BrokerStatus, RollNode, RollState, Unverified, View};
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

/// Collects the failures of new processes. A [`Watch`] shows a crash even if a service manager
/// restarts the node between two views. The views show the other failures.
#[derive(Default)]
pub(super) struct Monitor {
    failures: Sender<Failures>,
    /// The nodes that are watched without a fetch session.
    sessionless: Sender<BTreeSet<BrokerId>>,
    /// The crashes that the closed watches could not rule out.
    doubts: Sender<Vec<Unverified>>,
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
        if !node.is_reachable || !self.connected.insert(id) {
            return;
        }
        let attach = Watch::attach(roll.admin, node, roll.addresses.get(&id), &roll.view);
        let (failures, mut closing) = (self.failures.clone(), self.closing.subscribe());
        let (sessionless, doubts) = (self.sessionless.clone(), self.doubts.clone());
        self.tasks.spawn(async move {
            let mut watch = tokio::select! {
                biased;
                _ = closing.changed() => return,
                watch = attach => watch,
            };
            sessionless.send_if_modified(|it| watch.session().is_none() && it.insert(id));
            tokio::select! {
                biased;
                _ = closing.changed() => {
                    doubts.send_modify(|it| it.extend(doubt(&watch)));
                    return watch.close().await;
                }
                () = watch.ended() => {}
            }
            let detail = format!("node {id} crashed or was stopped after its restart");
            record(&failures, id, StopCause::NodeFailed, detail);
        });
    }

    /// Closes the fetch sessions, and returns the crashes that could not be ruled out.
    pub(super) async fn close(self) -> Vec<Unverified> {
        self.closing.send_replace(());
        let _ = timeout(CLOSE_TIMEOUT, self.tasks.join_all()).await;
        self.doubts.send_replace(Vec::new())
    }

    /// Whether the first response of broker `id` after its restart granted no fetch session.
    pub(super) fn has_found_full_cache(&self, id: BrokerId) -> bool {
        self.sessionless.borrow().contains(&id)
    }

    pub(super) fn mark_running(&mut self, node: BrokerId) {
        self.running.insert(node);
    }

    /// Records the failure of an unverified broker that stays hidden from this client. It must be
    /// drained long before the wait for its start expires, because Kafka's rebalancer would elect it.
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
        let isolation = isolation(node.id, view);
        let is_stuck = isolation.is_some()
            || (view.brokers.get(&node.id))
                .is_some_and(|it| it.status == BrokerStatus::Hung && !it.is_unconfirmed);
        // An interrupted run or the automatic rebalancer may have elected the broker already.
        let has_followers = || {
            view.cluster
                .partitions()
                .any(|(_, _, it)| it.leader == Some(node.id) && it.isr.len() > 1)
        };
        let was_in_sync = self.running.contains(&node.id) || is_stuck && has_followers();
        let fault = node.fault(view, was_in_sync);
        let Some(fault) = fault.or(isolation.filter(|_| was_in_sync)) else {
            return;
        };
        let cause = if is_stuck {
            StopCause::NotReplicating
        } else {
            StopCause::NodeFailed
        };
        let detail = format!("after its restart, {fault}");
        record(&self.failures, node.id, cause, detail);
    }
}

/// Describes a leader that several followers cannot reach, and that serves no other. The view calls
/// it hung only if it is on every stalled link, but all brokers of a step can have the same fault.
fn isolation(id: BrokerId, view: &View) -> Option<String> {
    let links = view.stalled_links.iter();
    let mut cut = links.filter(|it| it.leader == id && it.follower.is_some() && !it.is_partial);
    let first = cut.next()?;
    let is_isolated = cut.next().is_some() && !view.proven_leaders(|_, _| true).contains(&id);
    is_isolated.then(|| format!("broker {id} serves no follower; {first}"))
}

/// Whether this client no longer reaches a broker that leads or has caught up. Until then, a load
/// balancer may rightly withhold it.
fn is_hidden(node: &RollNode, view: &View) -> bool {
    let id = node.id;
    let is_unreachable = match view.status(id) {
        Some(status) => status == BrokerStatus::Unreachable,
        None => view.cluster.unlisted_brokers().contains(&id),
    };
    let hosted = || {
        let partitions = view.cluster.partitions().map(|(.., it)| it);
        partitions.filter(|it| it.replicas.contains(&id))
    };
    node.is_reachable
        && is_unreachable
        && (hosted().any(|it| it.leader == Some(id))
            || hosted().all(|it| it.reported_isr.contains(&id)))
}

fn doubt(watch: &Watch) -> Option<Unverified> {
    let subject = format!("that the process of node {} has kept running", watch.node);
    let reason = "a connection to it closed while its fetch session cache was full";
    (watch.may_have_missed_exit()).then(|| Unverified::new(Some(watch.node), subject, reason))
}

fn record(failures: &Sender<Failures>, node: BrokerId, cause: StopCause, detail: String) {
    failures.send_modify(|failures| {
        failures.entry(node).or_insert((cause, detail));
    });
}
