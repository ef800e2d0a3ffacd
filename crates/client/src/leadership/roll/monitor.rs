//! Keeps the restarted nodes under watch until the run ends.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{RollNode, View};
use klamm_protocol::BrokerId;
use tokio::sync::watch::{Receiver, Sender};
use tokio::task::JoinSet;

use super::exit_proof::Watch;
use crate::leadership::read::view::forwarder;
use crate::{Admin, ServerAddress};

/// The nodes whose new processes have failed, each with the evidence.
pub(super) type Failures = BTreeMap<BrokerId, String>;

/// Collects the failures of new processes. A connection shows a crash at once, even if a service
/// manager restarts the node between two views. The views show the other failures.
#[derive(Default)]
pub(super) struct Monitor {
    failures: Sender<Failures>,
    tasks: JoinSet<()>,
    /// The nodes that have one of the `tasks`.
    connected: BTreeSet<BrokerId>,
    /// The nodes whose new processes have been in sync, so that no view can show the old one.
    running: BTreeSet<BrokerId>,
}

impl Monitor {
    pub(super) fn failures(&self) -> Receiver<Failures> {
        self.failures.subscribe()
    }

    /// Watches the next process of `node` that responds. `address` is needed for a controller.
    pub(super) fn connect(
        &mut self,
        admin: &Admin,
        node: &RollNode,
        address: Option<&ServerAddress>,
    ) {
        if !node.is_reachable || !self.connected.insert(node.id) {
            return;
        }
        let (admin, failures) = (forwarder(admin), self.failures.clone());
        let (node, address) = (node.clone(), address.cloned());
        self.tasks.spawn(async move {
            Watch::next_exit(&admin, &node, address).await;
            let cause = format!("node {} crashed or was stopped after its restart", node.id);
            record(&failures, node.id, cause);
        });
    }

    pub(super) fn mark_running(&mut self, node: BrokerId) {
        self.running.insert(node);
    }

    /// Records the failure of a restarted node, if `view` shows one.
    pub(super) fn inspect(&self, node: &RollNode, view: &View) {
        if let Some(cause) = node.fault(view, self.running.contains(&node.id)) {
            record(
                &self.failures,
                node.id,
                format!("after its restart, {cause}"),
            );
        }
    }
}

fn record(failures: &Sender<Failures>, node: BrokerId, cause: String) {
    failures.send_modify(|failures| {
        failures.entry(node).or_insert(cause);
    });
}
