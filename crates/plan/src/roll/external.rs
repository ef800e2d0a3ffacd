//! Restarts that another tool performs between two runs of a roll, while nothing watches the node.

use std::cmp::Ordering;

use klamm_protocol::BrokerId;
use serde::{Deserialize, Serialize};

use super::{RollNode, RollPhase, RollPlan, RollState};
use crate::{Controllers, PlanError, View};

/// The number of partitions whose leader epochs are recorded.
const SAMPLE_SIZE: usize = 8;

/// The state of a node just before another tool restarts it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an external restart object")]
#[non_exhaustive]
pub struct ExternalRestart {
    /// Whether the node was down, so that any process which runs later is new.
    pub was_down: bool,
    led: Vec<LedPartition>,
    /// The quorum's epoch, if the node was its leader and a dedicated controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    quorum_epoch: Option<i32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a partition object")]
struct LedPartition {
    topic: String,
    partition: i32,
    leader_epoch: i32,
}

impl ExternalRestart {
    /// Records the state of `node` in `view`.
    pub fn new(node: &RollNode, view: &View) -> Self {
        let led = view
            .cluster
            .partitions()
            .filter(|(.., partition)| partition.leader == Some(node.id))
            .filter_map(|(name, _, partition)| {
                Some(LedPartition {
                    topic: name.to_string(),
                    partition: partition.index,
                    leader_epoch: partition.leader_epoch?.0,
                })
            })
            .take(SAMPLE_SIZE)
            .collect();

        let leadership = quorum_leader(view).filter(|&(id, _)| id == node.id && !node.is_broker);

        Self {
            was_down: node.is_down(view),
            led,
            quorum_epoch: leadership.map(|(_, epoch)| epoch),
        }
    }

    /// Whether the node led partitions, and each of them has a higher leader epoch in `view`.
    pub fn has_new_epochs(&self, view: &View) -> bool {
        self.all_epochs_are(Ordering::Greater, view)
    }

    /// Whether the node led partitions or the quorum, and none has had an election since. That
    /// disproves a restart.
    pub fn has_old_epochs(&self, view: &View) -> bool {
        let has_old_quorum_epoch =
            quorum_leader(view).is_some_and(|(_, epoch)| self.quorum_epoch == Some(epoch));
        has_old_quorum_epoch || self.all_epochs_are(Ordering::Equal, view)
    }

    fn all_epochs_are(&self, expected: Ordering, view: &View) -> bool {
        let compare = |old: &LedPartition| {
            let new = view.cluster.partition(&old.topic, old.partition)?;
            Some(new.leader_epoch?.0.cmp(&old.leader_epoch))
        };
        !self.led.is_empty() && self.led.iter().all(|old| compare(old) == Some(expected))
    }
}

impl RollPlan {
    /// Makes node `id` wait for an external restart, unless another node is unfinished. A failed
    /// node waits only for a restart in progress, so that two failures do not block each other.
    /// The other failed nodes then await their own restarts, so that no run waits for or elects
    /// them.
    pub fn begin_external_restart(&mut self, id: BrokerId) -> Result<(), PlanError> {
        let has_failed = self.node(id).is_some_and(|node| node.failure.is_some());
        let mut others = self.nodes.iter().filter(|other| other.id != id);
        if let Some(other) = others.find(|other| blocks_restart(other, has_failed)) {
            return Err(PlanError::Unfinished(other.id));
        }

        for index in 0..self.nodes.len() {
            let node = &self.nodes[index];
            if node.is_touched() && (node.id == id || node.failure.is_some()) {
                // If its stop is refused, a finished node must not block the others.
                let finished_at_ms = node.finished_at_ms;
                self.repeat(node.id)?;
                self.nodes[index].finished_at_ms = finished_at_ms;
            }
        }
        Ok(())
    }

    /// Accepts the caller's claim that it has restarted node `id`, which must then pass its checks.
    pub fn end_external_restart(&mut self, id: BrokerId) -> Result<(), PlanError> {
        let is_prepared =
            |node: &RollNode| node.external.is_some() || node.state == RollState::Restarted;
        let node = self
            .nodes
            .iter_mut()
            .find(|node| node.id == id && is_prepared(node))
            .ok_or(PlanError::NotPrepared(id))?;

        // A failure in this phase was a missed restart, which the caller has now made up for.
        if node.phase() == RollPhase::Stopping {
            node.failure = None;
        }
        node.enter(RollPhase::Starting);
        Ok(())
    }
}

fn quorum_leader(view: &View) -> Option<(BrokerId, i32)> {
    match &view.controllers {
        Controllers::Quorum(quorum) => quorum.leader,
        _ => None,
    }
}

/// Whether `other` must finish before the external restart of a node. `is_repair` says whether that
/// node has failed.
fn blocks_restart(other: &RollNode, is_repair: bool) -> bool {
    let has_failed = other.failure.is_some();
    match other.phase() {
        RollPhase::Verified => false,
        // It had finished, and has not stopped since.
        RollPhase::Waiting if other.finished_at_ms.is_some() && !has_failed => false,
        // Its restart is in progress.
        RollPhase::Stopping if !has_failed => true,
        _ => other.is_touched() && !is_repair,
    }
}
