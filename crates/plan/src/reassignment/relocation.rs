//! One partition's way from its original replicas to its target.

use std::collections::BTreeSet;

use klamm_protocol::{BrokerId, Uuid};

use crate::cluster::id_list;
use crate::{Assignment, Partition, PartitionId, ReassignmentState, View};

#[derive(Clone, Debug)]
pub(super) struct Relocation {
    pub(super) id: PartitionId,
    pub(super) topic_id: Option<Uuid>,
    pub(super) original: Vec<BrokerId>,
    pub(super) target: Vec<BrokerId>,
    /// Whether this reverts an unfinished relocation, so that `target` has the old replicas.
    pub(super) is_undo: bool,
    /// Whether the controller has accepted a list with all target replicas.
    pub(super) is_requested: bool,
    /// Whether that list has only the target replicas, but in another order.
    pub(super) lacks_order: bool,
    pub(super) stage: Stage,
    /// Why the next step has to wait.
    pub(super) obstacle: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Nothing has been requested.
    Waiting,
    /// The copy is running, or is about to be requested.
    Copying,
    /// The partition has the target replicas, and others that have to be removed.
    Copied,
    /// The partition has the target replicas in another order.
    Misordered,
    /// The running copy has to be cancelled.
    Cancelling,
    /// The partition has the target replicas. A drain may have reordered them since.
    Finished,
    /// Another command has cancelled or replaced the reassignment. The brokers' metadata can trail
    /// the controller's list of reassignments, so this is certain only if it lasts.
    Overruled,
    /// The run has given the partition up, for this reason.
    Failed(String),
}

impl Relocation {
    pub(super) fn new(
        view: &View,
        id: &PartitionId,
        original: &[BrokerId],
        target: &[BrokerId],
    ) -> Self {
        Self {
            id: id.clone(),
            topic_id: view.cluster.topics.get(&id.0).and_then(|it| it.id),
            original: original.to_vec(),
            target: target.to_vec(),
            is_undo: false,
            is_requested: false,
            lacks_order: false,
            stage: Stage::Waiting,
            obstacle: None,
        }
    }

    /// Makes the original replicas the target.
    pub(super) fn reverse(&mut self) {
        std::mem::swap(&mut self.original, &mut self.target);
        (self.is_undo, self.is_requested, self.lacks_order) = (true, false, false);
    }

    /// Looks up the partition, unless its topic has been deleted or recreated.
    pub(super) fn partition<'v>(&self, view: &'v View) -> Option<&'v Partition> {
        let topic = view.cluster.topics.get(&self.id.0)?;
        if self
            .topic_id
            .zip(topic.id)
            .is_some_and(|(old, new)| old != new)
        {
            return None;
        }
        topic.partition(self.id.1)
    }

    /// Derives the stage from `view`.
    pub(super) fn update(&mut self, view: &View) {
        if matches!(self.stage, Stage::Failed(_)) {
            return;
        }
        self.stage = self.stage_in(view);
        self.is_requested |= matches!(self.stage, Stage::Copying | Stage::Finished);
        match self.stage {
            Stage::Copying => self.begin_copy(&view.target_replicas(&self.id).unwrap_or_default()),
            Stage::Finished => self.lacks_order = false,
            _ => {}
        }
    }

    /// Records a copy that ends with the replicas in `list`.
    pub(super) fn begin_copy(&mut self, list: &[BrokerId]) {
        self.stage = Stage::Copying;
        self.lacks_order = is_same_set(list, &self.target) && list != self.target;
    }

    fn stage_in(&self, view: &View) -> Stage {
        let Some(goal) = self.partition(view).and(view.target_replicas(&self.id)) else {
            return Stage::Failed("the partition no longer exists".to_owned());
        };
        let is_known = |id| self.original.contains(id) || self.target.contains(id);
        if !goal.iter().all(is_known) {
            return Stage::Overruled;
        }
        let has_target = self.target.iter().all(|id| goal.contains(id));
        let is_target = has_target && goal.len() == self.target.len();
        if view.reassignments.contains_key(&self.id) {
            if self.is_undo && !self.is_requested && !is_target {
                Stage::Cancelling
            } else if has_target {
                Stage::Copying
            } else {
                Stage::Overruled
            }
        } else if is_target && (self.is_requested && !self.lacks_order || goal == self.target) {
            Stage::Finished
        } else if is_target {
            Stage::Misordered
        } else if has_target && (self.is_requested || goal != self.original) {
            Stage::Copied
        } else if self.is_requested {
            Stage::Overruled
        } else {
            Stage::Waiting
        }
    }

    /// Whether the partition has neither its original nor its target replicas.
    pub(super) fn is_underway(&self) -> bool {
        matches!(
            self.stage,
            Stage::Copying | Stage::Copied | Stage::Cancelling
        )
    }

    /// Returns the replicas that the running copy adds, or that a new one would add.
    pub(super) fn adding(&self, view: &View) -> Vec<BrokerId> {
        if let Some(running) = view.reassignments.get(&self.id) {
            return running.adding.clone();
        }
        let present = self.partition(view).map_or(&[][..], |it| &it.replicas);
        without(&self.target, present)
    }

    /// Returns the list that adds the new replicas, and changes neither the preferred leader nor a
    /// good copy. Kafka's automatic rebalancing therefore cannot elect a new broker.
    pub(super) fn copy_list(&self, now: &Partition) -> Vec<BrokerId> {
        let mut list = now.replicas.clone();
        list.retain(|id| now.reported_isr.contains(id) || self.target.contains(id));
        list.extend(without(&self.target, &now.replicas));
        list
    }

    /// Whether leadership must move before the target is requested. Otherwise the controller would
    /// elect a successor, or its rebalancing a new broker, while no old replica is left to return
    /// to.
    pub(super) fn needs_hand_over(&self, now: &Partition) -> bool {
        let (Some(leader), first) = (now.leader, self.target[0]) else {
            return false;
        };
        let promotes_new = leader != first && !self.is_undo && !self.original.contains(&first);
        // An old replica that has failed since the copy may return.
        let removes_copy =
            self.stage == Stage::Copied || self.copy_list(now).len() > self.target.len();
        !self.target.contains(&leader) || promotes_new && removes_copy
    }

    pub(super) fn assignment(&self, view: &View) -> Assignment {
        Assignment {
            partition: self.id.clone(),
            replicas: self.target.clone(),
            adding: self.adding(view),
        }
    }

    pub(super) fn state(&self, view: &View) -> ReassignmentState {
        match (&self.stage, &self.obstacle) {
            (Stage::Failed(cause), _) => ReassignmentState::Failed(cause.clone()),
            (Stage::Finished, _) => self.assignment(view).state(view),
            (Stage::Overruled, _) => {
                let replicas = self.partition(view).map_or(&[][..], |it| &it.replicas);
                ReassignmentState::Failed(overruled(replicas))
            }
            (_, Some(cause)) => ReassignmentState::Stuck(cause.clone()),
            (Stage::Waiting | Stage::Misordered, None) => ReassignmentState::Waiting,
            _ => ReassignmentState::Running,
        }
    }
}

/// Explains the failure of a reassignment that has left a partition with these `replicas`.
pub(super) fn overruled(replicas: &[BrokerId]) -> String {
    format!(
        "the reassignment was cancelled or replaced, and the replicas are {}",
        id_list(replicas)
    )
}

pub(super) fn without(list: &[BrokerId], left_out: &[BrokerId]) -> Vec<BrokerId> {
    let mut list = list.to_vec();
    list.retain(|id| !left_out.contains(id));
    list
}

pub(super) fn is_same_set(a: &[BrokerId], b: &[BrokerId]) -> bool {
    BTreeSet::from_iter(a) == BTreeSet::from_iter(b)
}
