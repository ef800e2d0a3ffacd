//! Keeps the restarted nodes under watch until the run ends.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{BrokerStatus, RollNode, View};
use klamm_protocol::BrokerId;
use tokio::sync::watch::{Receiver, Sender};
use tokio::task::JoinSet;

use super::exit_proof::Watch;
use super::{Roll, StopCause};

/// The nodes whose new processes have failed, each with the evidence.
pub(super) type Failures = BTreeMap<BrokerId, (StopCause, String)>;

/// Collects the failures of new processes. A [`Watch`] shows a crash even if a service manager
/// restarts the node between two views. The views show the other failures.
#[derive(Default)]
pub(super) struct Monitor {
    failures: Sender<Failures>,
    tasks: JoinSet<()>,
    /// Ends the `tasks`.
    closing: Sender<()>,
    /// The nodes that have one of the `tasks`.
    connected: BTreeSet<BrokerId>,
    /// The nodes whose new processes have been in sync, so that no view can show the old one.
    running: BTreeSet<BrokerId>,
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
        self.tasks.spawn(async move {
            let mut watch = tokio::select! {
                biased;
                _ = closing.changed() => return,
                watch = attach => watch,
            };
            tokio::select! {
                biased;
                _ = closing.changed() => return watch.close().await,
                () = watch.ended() => {}
            }
            let detail = format!("node {id} crashed or was stopped after its restart");
            record(&failures, id, StopCause::NodeFailed, detail);
        });
    }

    /// Closes the fetch sessions.
    pub(super) async fn close(self) {
        self.closing.send_replace(());
        self.tasks.join_all().await;
    }

    pub(super) fn mark_running(&mut self, node: BrokerId) {
        self.running.insert(node);
    }

    /// Records the failure of a restarted node, if `view` shows one.
    pub(super) fn inspect(&self, node: &RollNode, view: &View) {
        let is_stuck = (view.brokers.get(&node.id))
            .is_some_and(|it| it.status == BrokerStatus::Hung && !it.is_unconfirmed);
        // An interrupted run or the automatic rebalancer may have elected the broker already.
        let has_followers = || {
            view.cluster
                .partitions()
                .any(|(_, _, it)| it.leader == Some(node.id) && it.isr.len() > 1)
        };
        let was_in_sync = self.running.contains(&node.id) || is_stuck && has_followers();
        let Some(fault) = node.fault(view, was_in_sync) else {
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

fn record(failures: &Sender<Failures>, node: BrokerId, cause: StopCause, detail: String) {
    failures.send_modify(|failures| {
        failures.entry(node).or_insert((cause, detail));
    });
}
