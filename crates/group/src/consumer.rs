//! Consumer groups (KIP-848), in which the coordinator assigns partitions.
//!
//! A change of members, subscriptions or topics bumps the group epoch, and the next heartbeat
//! computes a target assignment for it. Each member then converges independently: it revokes the
//! partitions that it loses, moves to the new epoch, and receives partitions as their previous
//! owners release them. Every step is stored before it is acknowledged.

mod classic_members;
mod heartbeat;
mod member;
mod records;
mod target;

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::data::group_coordinator::ConsumerGroupRegularExpressionValue;
use klamm_protocol::{ErrorCode, SmallString};

use crate::GroupCall;
use crate::assignor::Partitions;
use crate::call::Rejection;
use crate::members::Members;
use crate::scope::Scope;
pub(crate) use classic_members::classic_metadata;
pub(crate) use heartbeat::validate_heartbeat;
pub(crate) use member::{Assignment, Member, MemberMetadata, MemberState};

/// The member epoch with which a consumer joins or rejoins.
pub(crate) const JOIN_EPOCH: i32 = 0;
/// The member epoch with which a consumer leaves.
pub(crate) const LEAVE_EPOCH: i32 = -1;
/// The member epoch of a static member that has stopped and keeps its partitions for a restart.
const STATIC_LEAVE_EPOCH: i32 = -2;

#[derive(Debug)]
pub(crate) struct ConsumerGroup {
    pub(crate) epoch: i32,
    /// The group epoch for which the members' target assignments were computed.
    pub(crate) assignment_epoch: i32,
    pub(crate) members: Members<Member>,
    /// The hash of the subscribed topics when the group epoch was last bumped.
    metadata_hash: i64,
    /// The topics that match each subscribed regular expression.
    regexes: BTreeMap<SmallString, ConsumerGroupRegularExpressionValue>,
    /// The partitions that currently have an owner. A member owns the partitions assigned to it and
    /// those it has yet to revoke.
    owned: Partitions,
    /// The value of [`Scope::cluster_hash`] when the subscriptions were last resolved.
    resolved_for: Option<i64>,
}

impl ConsumerGroup {
    pub(crate) fn new() -> Self {
        Self {
            epoch: 1,
            assignment_epoch: 1,
            members: Members::default(),
            metadata_hash: 0,
            regexes: BTreeMap::new(),
            owned: Partitions::new(),
            resolved_for: None,
        }
    }

    /// Prepares the group to serve requests: collects the partitions that its members own into
    /// `owned`, and starts their session and rebalance timers.
    pub(crate) fn activate(&mut self, scope: &mut Scope<'_>) {
        for member in self.members.values_mut() {
            self.owned.extend(member.current.owned());
            member.renew_session(scope);
            if member.current.state == MemberState::Unrevoked {
                member.start_rebalance_timer(scope);
            }
        }
    }

    pub(crate) fn is_stable(&self) -> bool {
        (self.members.values()).all(|member| member.current.is_reconciled(self.epoch))
    }

    pub(crate) fn state_name(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
        } else if self.epoch > self.assignment_epoch {
            "Assigning"
        } else if self.is_stable() {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    pub(crate) fn remove_members(&mut self, ids: &BTreeSet<SmallString>, scope: &mut Scope<'_>) {
        for id in ids {
            if let Some(member) = self.members.remove(id) {
                for partition in member.current.owned() {
                    self.owned.remove(partition);
                }
            }
        }
        self.delete_unused_regexes(scope);
        // The tombstones of many members may not fit in one batch. The epoch is written first, so
        // that their partitions are reassigned even if a failover loses the later batches.
        self.bump_epoch(scope);
        for (index, id) in ids.iter().enumerate() {
            if index > 0 {
                scope.flush();
            }
            records::delete_member(id, scope);
        }
        // An empty group receives no heartbeat that would compute its assignment.
        if self.members.is_empty() {
            self.assignment_epoch = self.epoch;
            self.store_assignment_epoch(scope);
        }
    }

    /// Marks a static member as temporarily gone (member epoch -2). Until its session expires, a
    /// member that joins with the same instance id takes over its partitions.
    pub(crate) fn release_instance_id(&mut self, member_id: &SmallString, scope: &mut Scope<'_>) {
        let member = self.members.existing(member_id);
        member.rebalance_deadline = None;
        let released = Assignment {
            epoch: STATIC_LEAVE_EPOCH,
            assigned: member.current.assigned.keys().map(|it| (*it, 0)).collect(),
            revoking: BTreeMap::new(),
            ..member.current
        };
        self.set_assignment(member_id, released, scope);
    }

    /// Checks that `group.consumer.max.size` allows one more member.
    pub(crate) fn check_capacity(&self, scope: &Scope<'_>) -> Result<(), Rejection> {
        let max = scope.settings.consumer_max_size;
        if self.members.len() >= max {
            let message = format!("the group has reached group.consumer.max.size ({max})");
            return Err(Rejection::new(ErrorCode::GROUP_MAX_SIZE_REACHED, message));
        }
        Ok(())
    }

    /// Adds a joining member unless it is already present. A static member takes over the state of
    /// its previous incarnation.
    fn admit(
        &mut self,
        member_id: &SmallString,
        instance_id: Option<&SmallString>,
        scope: &mut Scope<'_>,
    ) -> Result<(), Rejection> {
        let replaced = instance_id.and_then(|it| self.members.id_of(it)).cloned();
        match (self.members.get(member_id), replaced) {
            (Some(_), Some(other)) if other != *member_id => {
                return Err(ErrorCode::FENCED_INSTANCE_ID.into());
            }
            (_, Some(replaced)) => {
                let mut member = self.members.remove(&replaced).unwrap_or_default();
                member.current.epoch = JOIN_EPOCH;
                member.current.previous_epoch = JOIN_EPOCH;
                records::delete_member(&replaced, scope);
                member.store(member_id, scope);
                self.members.insert(member_id.clone(), member);
            }
            (Some(_), None) => {}
            (None, None) => {
                self.check_capacity(scope)?;
                let member = Member::default();
                member.store_target(member_id, scope);
                self.members.insert(member_id.clone(), member);
            }
        }
        Ok(())
    }

    /// Stores a member's metadata, updates the target assignment and moves the member towards it.
    /// `reported` is the partitions that the member owns, if its request lists them.
    ///
    /// Returns whether the member's assigned partitions changed.
    fn update_member(
        &mut self,
        member_id: &SmallString,
        metadata: MemberMetadata,
        reported: Option<&Partitions>,
        call: &GroupCall,
        scope: &mut Scope<'_>,
    ) -> bool {
        let member = self.members.existing(member_id);
        let has_resubscribed = member.set_metadata(member_id, metadata, scope);
        member.renew_session(scope);
        self.update_target(has_resubscribed, call, scope);

        let member = self.members.existing(member_id);
        let Some(next) = member.reconcile(self.assignment_epoch, reported, &self.owned) else {
            return false;
        };
        member.rebalance_deadline = None;
        if next.state == MemberState::Unrevoked {
            member.start_rebalance_timer(scope);
        }
        let has_changed = next.assigned != member.current.assigned;
        self.set_assignment(member_id, next, scope);
        has_changed
    }

    fn set_assignment(&mut self, member_id: &SmallString, next: Assignment, scope: &mut Scope<'_>) {
        let member = self.members.existing(member_id);
        member.assert_transition(&next, &self.owned);
        for partition in member.current.owned() {
            self.owned.remove(partition);
        }
        self.owned.extend(next.owned());
        member.current = next;
        member.store_current(member_id, scope);
    }
}
