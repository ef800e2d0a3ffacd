//! The stages of one partition's reassignment, from its original replicas to its target.

use std::collections::BTreeSet;

use klamm_protocol::{BrokerId, Uuid};

use crate::view::cluster::id_list;
use crate::{Assignment, Partition, PartitionId, ReassignmentState, View, WaitCause};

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
    /// Whether the run has requested the target replicas with a survivor in front, so that only the
    /// hand-over remains. A drain leaves the same list, so the journal records this.
    pub(super) awaits_hand_over: bool,
    /// Whether the partition keeps its replica list, and only moves between log directories.
    pub(super) is_in_place: bool,
    pub(super) stage: Stage,
    /// Why the next step has to wait.
    pub(super) obstacle: Option<WaitCause>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Nothing has been requested.
    Waiting,
    /// The copy is running, or is about to be requested.
    Copying,
    /// The partition has the target replicas, and awaits its hand-over or the removal of others.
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
    /// The topic has been deleted, and possibly recreated.
    Deleted,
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
            topic_id: view.cluster.topics.get(&id.0).and_then(|topic| topic.id),
            original: original.to_vec(),
            target: target.to_vec(),
            is_undo: false,
            is_requested: false,
            awaits_hand_over: false,
            is_in_place: false,
            stage: Stage::Waiting,
            obstacle: None,
        }
    }

    /// Adopts the order of a `target` that has the same replicas. A running copy may have been
    /// requested with another order.
    pub(super) fn continue_to(&mut self, view: &View, target: Vec<BrokerId>) {
        self.target = target;
        if self.stage == Stage::Copying {
            self.record_request(&view.target_replicas(&self.id).unwrap_or_default());
        }
    }

    /// Makes the original replicas the target.
    pub(super) fn reverse(&mut self) {
        std::mem::swap(&mut self.original, &mut self.target);
        self.is_undo = true;
        self.is_requested = false;
        self.awaits_hand_over = false;
    }

    /// Returns the replicas from before the reassignment, even if it is being undone.
    pub(super) fn old_replicas(&self) -> &[BrokerId] {
        if self.is_undo {
            &self.target
        } else {
            &self.original
        }
    }

    /// Looks up the partition, unless its topic has been deleted or recreated.
    pub(super) fn partition<'v>(&self, view: &'v View) -> Option<&'v Partition> {
        let topic = view.cluster.topics.get(&self.id.0)?;
        let is_recreated = self
            .topic_id
            .zip(topic.id)
            .is_some_and(|(old, new)| old != new);
        if is_recreated {
            return None;
        }
        topic.partition(self.id.1)
    }

    /// Returns the partition's replicas in `view`, or none if it does not exist.
    pub(super) fn present_replicas<'v>(&self, view: &'v View) -> &'v [BrokerId] {
        self.partition(view).map_or(&[], |now| &now.replicas)
    }

    /// Derives the stage from `view`.
    pub(super) fn update(&mut self, view: &View) {
        if self.partition(view).is_none() && !view.hides(&self.id) {
            self.stage = Stage::Deleted;
        } else if !matches!(self.stage, Stage::Failed(_)) {
            self.stage = self.stage_in(view);
            self.is_requested |= matches!(self.stage, Stage::Copying | Stage::Finished);
        }
    }

    /// Records that the partition is about to have the replicas in `list`.
    pub(super) fn record_request(&mut self, list: &[BrokerId]) {
        self.awaits_hand_over = is_same_set(list, &self.target) && list != self.target;
    }

    fn stage_in(&self, view: &View) -> Stage {
        // The replicas that the partition has once any running reassignment completes.
        let Some(goal) = self.partition(view).and(view.target_replicas(&self.id)) else {
            return Stage::Failed("the topic can no longer be described".to_owned());
        };

        // This run requests only original and target replicas.
        let is_known = |id| self.original.contains(id) || self.target.contains(id);
        if !goal.iter().all(is_known) {
            return Stage::Overruled;
        }

        let includes_target = self.target.iter().all(|id| goal.contains(id));
        let has_only_target = includes_target && goal.len() == self.target.len();

        if view.reassignments.contains_key(&self.id) {
            let is_reassignment_to_undo = self.is_undo && !self.is_requested && !has_only_target;
            return if is_reassignment_to_undo {
                Stage::Cancelling
            } else if includes_target {
                Stage::Copying
            } else {
                Stage::Overruled
            };
        }

        if has_only_target {
            return if self.awaits_hand_over {
                Stage::Copied
            } else if self.is_requested || goal == self.target {
                Stage::Finished
            } else {
                Stage::Misordered
            };
        }

        // A target that only removes replicas is included from the start.
        let has_started = self.is_requested || goal != self.original;
        if includes_target && has_started {
            Stage::Copied
        } else if self.is_requested {
            Stage::Overruled
        } else {
            Stage::Waiting
        }
    }

    /// Whether the partition has yet to take its first step.
    pub(super) fn is_pending(&self) -> bool {
        matches!(self.stage, Stage::Waiting | Stage::Misordered)
    }

    /// Whether the partition has taken its first step, but not its last.
    pub(super) fn is_underway(&self) -> bool {
        matches!(
            self.stage,
            Stage::Copying | Stage::Copied | Stage::Cancelling
        )
    }

    /// Whether the copy has finished, and has already removed the old replicas.
    pub(super) fn lacks_only_hand_over(&self) -> bool {
        let loses_replica = self.original.iter().any(|id| !self.target.contains(id));
        self.stage == Stage::Copied && self.awaits_hand_over && loses_replica
    }

    /// Whether the partition's last step, or its cancellation, can still remove replicas.
    pub(super) fn may_remove_replicas(&self) -> bool {
        self.is_underway() && !self.lacks_only_hand_over()
    }

    /// Returns the replicas that the running copy adds, or that a new one would add.
    pub(super) fn adding(&self, view: &View) -> Vec<BrokerId> {
        if let Some(running) = view.reassignments.get(&self.id) {
            return running.adding.clone();
        }
        without(&self.target, self.present_replicas(view))
    }

    /// Returns the list that has the new replicas after the old ones, so that neither the
    /// controller nor its rebalancing elects a new broker. Of the replicas that leave, it omits
    /// those that are out of sync, and those that are cordoned, because Kafka would reject the
    /// list.
    ///
    /// Returns `None` if no old replica could lead.
    pub(super) fn copy_list(&self, view: &View, now: &Partition) -> Option<Vec<BrokerId>> {
        let may_lead = |id: &BrokerId| now.reported_isr.contains(id) && !view.is_cordoned(*id);
        let mut list = now.replicas.clone();
        list.retain(|id| self.original.contains(id) && (may_lead(id) || self.target.contains(id)));
        if !list.iter().any(may_lead) {
            return None;
        }

        list.extend(without(&self.target, &list));
        view.first_cordoned(&list).is_none().then_some(list)
    }

    /// Returns a replica that can lead in place of a cordoned one once it has caught up, if no
    /// other can do so now.
    pub(super) fn awaited_stand_in(&self, view: &View, now: &Partition) -> Option<BrokerId> {
        let is_needed =
            view.first_cordoned(&now.reported_isr).is_some() && self.copy_list(view, now).is_none();
        if !is_needed {
            return None;
        }

        let out_of_sync = without(&self.original, &now.reported_isr);
        out_of_sync.into_iter().find(|id| self.target.contains(id))
    }

    /// Returns the replicas that may lead in place of a cordoned one until the hand-over.
    pub(super) fn stand_ins(&self, view: &View, now: &Partition) -> Vec<BrokerId> {
        if view.first_cordoned(&now.replicas).is_none() {
            return Vec::new();
        }
        self.copy_list(view, now).unwrap_or_default()
    }

    /// Whether leadership must move before the target is requested. Otherwise the controller would
    /// elect a successor, or its rebalancing a new broker, without a trial.
    pub(super) fn needs_hand_over(&self, now: &Partition) -> bool {
        let first = self.target[0];
        let Some(leader) = now.leader else {
            return false;
        };
        if !self.target.contains(&leader) {
            return true;
        }

        let is_first_new =
            self.awaits_hand_over || (!self.is_undo && !self.original.contains(&first));
        leader != first && is_first_new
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
            (Stage::Deleted, _) => ReassignmentState::Deleted,
            // A move needs only its own broker, and its `Mover` has the result.
            (Stage::Finished, _) if self.is_in_place => ReassignmentState::Completed,
            (Stage::Finished, _) => self.assignment(view).state(view),
            (Stage::Overruled, _) => {
                ReassignmentState::Failed(overruled(self.present_replicas(view)))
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
    let a: BTreeSet<_> = a.iter().collect();
    let b: BTreeSet<_> = b.iter().collect();
    a == b
}
