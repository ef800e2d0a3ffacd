//! A member of a consumer group, and the reconciliation of its assignment.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_protocol::data::group_coordinator::ConsumerGroupMemberMetadataValue;
use klamm_protocol::{ErrorCode, SmallString};

use crate::assignor::{Partition, Partitions};
use crate::classic::Protocol;
use crate::members::InstanceId;
use crate::scope::{Scope, millis};

/// A member's identity, subscription and timeouts. The topic names are sorted and distinct.
pub(crate) type MemberMetadata = ConsumerGroupMemberMetadataValue;

#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) metadata: MemberMetadata,
    pub(crate) target: Partitions,
    pub(crate) current: Assignment,
    pub(crate) session_deadline: Duration,
    /// The deadline for revoking partitions or, for a classic member, for its next JoinGroup or
    /// SyncGroup request.
    pub(crate) rebalance_deadline: Option<Duration>,
}

/// A member's progress towards its target assignment.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Assignment {
    pub(crate) epoch: i32,
    pub(crate) previous_epoch: i32,
    pub(crate) state: MemberState,
    /// The partitions that the member may consume, with the epoch in which it received each.
    pub(crate) assigned: BTreeMap<Partition, i32>,
    /// The partitions that the member must revoke, with the epoch in which it received each.
    pub(crate) revoking: BTreeMap<Partition, i32>,
}

/// A member's reconciliation state. The discriminants are stored in `__consumer_offsets`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum MemberState {
    /// The member owns every partition of its target assignment for its current epoch.
    #[default]
    Stable = 0,
    /// The member must revoke partitions before it moves to the next epoch.
    Unrevoked = 1,
    /// The member waits for other members to revoke partitions.
    Unreleased = 2,
}

impl Assignment {
    pub(crate) fn owned(&self) -> impl Iterator<Item = &Partition> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    pub(super) fn is_reconciled(&self, epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == epoch
    }
}

impl Default for Member {
    fn default() -> Self {
        Self {
            // The schema defaults these nullable fields to empty values.
            metadata: MemberMetadata {
                instance_id: None,
                rack_id: None,
                server_assignor: None,
                classic_member_metadata: None,
                ..Default::default()
            },
            target: Partitions::new(),
            current: Assignment::default(),
            session_deadline: Duration::ZERO,
            rebalance_deadline: None,
        }
    }
}

impl InstanceId for Member {
    fn instance_id(&self) -> Option<&SmallString> {
        self.metadata.instance_id.as_ref()
    }
}

impl Member {
    /// The JoinGroup protocols of a member that uses the classic protocol.
    pub(crate) fn classic_protocols(&self) -> Option<&[Protocol]> {
        Some(
            &self
                .metadata
                .classic_member_metadata
                .as_ref()?
                .supported_protocols,
        )
    }

    pub(crate) fn is_classic(&self) -> bool {
        self.classic_protocols().is_some()
    }

    pub(super) fn regex(&self) -> Option<&SmallString> {
        (self.metadata.subscribed_topic_regex.as_ref()).filter(|regex| !regex.is_empty())
    }

    pub(super) fn renew_session(&mut self, scope: &mut Scope<'_>) {
        self.session_deadline = scope.start_timer(match &self.metadata.classic_member_metadata {
            Some(classic) => millis(classic.session_timeout_ms),
            None => scope.consumer_session_timeout(),
        });
    }

    /// Starts the rebalance timeout unless it is already running.
    pub(super) fn start_rebalance_timer(&mut self, scope: &mut Scope<'_>) {
        let timeout = millis(self.metadata.rebalance_timeout_ms);
        (self.rebalance_deadline).get_or_insert_with(|| scope.start_timer(timeout));
    }

    pub(crate) fn is_expired(&self, scope: &mut Scope<'_>) -> bool {
        scope.is_due(self.session_deadline)
            || self.rebalance_deadline.is_some_and(|at| scope.is_due(at))
    }

    /// Stores new metadata. Returns whether the change affects the target assignment.
    pub(super) fn set_metadata(
        &mut self,
        id: &SmallString,
        mut metadata: MemberMetadata,
        scope: &mut Scope<'_>,
    ) -> bool {
        metadata.subscribed_topic_names.sort();
        metadata.subscribed_topic_names.dedup();
        if metadata == self.metadata {
            return false;
        }
        let previous_regex = self.regex().cloned();
        let previous = std::mem::replace(&mut self.metadata, metadata);
        self.store_metadata(id, scope);
        previous.subscribed_topic_names != self.metadata.subscribed_topic_names
            || previous_regex.as_ref() != self.regex()
            || previous.server_assignor != self.metadata.server_assignor
    }

    /// Computes the member's next assignment on the way to its target assignment. Returns `None` if
    /// the member is already reconciled or cannot advance yet.
    ///
    /// `reported` holds the partitions that the member's request lists as owned. `owned` holds the
    /// partitions owned by any member of the group.
    pub(super) fn reconcile(
        &self,
        target_epoch: i32,
        reported: Option<&Partitions>,
        owned: &Partitions,
    ) -> Option<Assignment> {
        let current = &self.current;
        let may_own = |partition| reported.is_none_or(|it| it.contains(&partition));
        if current.is_reconciled(target_epoch) || current.revoking.keys().copied().any(may_own) {
            return None;
        }
        let (assigned, revoking) =
            (current.assigned.iter()).partition(|(it, _)| self.target.contains(it));
        let mut next = Assignment {
            epoch: current.epoch,
            previous_epoch: current.epoch,
            state: MemberState::Unrevoked,
            assigned,
            revoking,
        };
        if next.revoking.keys().copied().any(may_own) {
            return Some(next);
        }
        next.revoking.clear();
        next.epoch = target_epoch;
        for partition in &self.target {
            if !owned.contains(partition) || current.revoking.contains_key(partition) {
                next.assigned.insert(*partition, target_epoch);
            }
        }
        next.state = if next.assigned.len() == self.target.len() {
            MemberState::Stable
        } else {
            MemberState::Unreleased
        };
        (next != *current).then_some(next)
    }

    /// Whether the member may commit an offset for `partition` with the member epoch `epoch`. An
    /// older epoch is accepted if the member has owned the partition since that epoch (KIP-1251).
    pub(crate) fn may_commit(&self, partition: Partition, epoch: i32) -> bool {
        let Assignment {
            assigned, revoking, ..
        } = &self.current;
        let since = assigned.get(&partition).or(revoking.get(&partition));
        epoch == self.current.epoch
            || since.is_some_and(|&it| (it..self.current.epoch).contains(&epoch))
    }

    /// The error for an offset request with the wrong member epoch.
    pub(crate) fn stale_epoch_error(&self) -> ErrorCode {
        if self.is_classic() {
            ErrorCode::ILLEGAL_GENERATION
        } else {
            ErrorCode::STALE_MEMBER_EPOCH
        }
    }
}
