//! The state transitions of a classic group: the join phase, SyncGroup and timeouts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_coordinator::RequestId;
use klamm_protocol::messages::sync_group::{SyncGroupRequest, SyncGroupResponse};
use klamm_protocol::{Bytes, ErrorCode, SmallString};

use super::{ClassicGroup, InitialDelay, State};
use crate::scope::{Scope, millis};

impl ClassicGroup {
    /// Starts a rebalance unless one is in progress, and completes its join phase if possible.
    pub(super) fn rebalance(&mut self, scope: &mut Scope<'_>) {
        let delay = scope.settings.initial_rebalance_delay;
        match self.state {
            State::PreparingRebalance { .. } => {}
            State::Empty if delay.is_zero() => return self.complete_join(scope),
            State::Empty => self.delay_join(delay, scope.now + self.rebalance_timeout(), scope),
            State::CompletingRebalance | State::Stable => {
                for member in self.members.values_mut() {
                    member.sync_deadline = None;
                    member.fail_sync(ErrorCode::REBALANCE_IN_PROGRESS, scope);
                }
                self.await_joins(scope);
            }
        }
        self.complete_join_if_ready(scope);
    }

    pub(crate) fn remove_members(&mut self, ids: &BTreeSet<SmallString>, scope: &mut Scope<'_>) {
        let size = self.members.len();
        for id in ids {
            self.pending.remove(id);
            if let Some(mut member) = self.members.remove(id) {
                member.fail_requests(&SmallString::new(), ErrorCode::UNKNOWN_MEMBER_ID, scope);
            }
        }
        if self.members.len() < size {
            self.rebalance(scope);
        } else {
            self.complete_join_if_ready(scope);
        }
    }

    pub(crate) fn expire_members(&mut self, scope: &mut Scope<'_>) {
        self.pending.retain(|_, deadline| !scope.is_due(*deadline));
        let expired = self.members.ids_where(|member| member.is_expired(scope));
        self.remove_members(&expired, scope);
        if let State::PreparingRebalance {
            deadline,
            initial_delay,
        } = self.state
            && scope.is_due(deadline)
        {
            match initial_delay.filter(|it| it.has_new_member && it.limit > scope.now) {
                Some(InitialDelay { limit, .. }) => {
                    let delay = scope.settings.initial_rebalance_delay;
                    self.delay_join(delay.min(limit - scope.now), limit, scope);
                }
                None => self.complete_join(scope),
            }
        }
    }

    pub(crate) fn sync(
        &mut self,
        id: RequestId,
        request: &SyncGroupRequest,
        scope: &mut Scope<'_>,
    ) -> Result<(), ErrorCode> {
        let instance_id = request.group_instance_id.as_ref();
        self.validate(&request.member_id, instance_id, request.generation_id)?;
        if (request.protocol_type.as_ref()).is_some_and(|it| *it != self.protocol_type)
            || request.protocol_name.is_some() && request.protocol_name != self.protocol
        {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        if let State::PreparingRebalance { .. } = self.state {
            return Err(ErrorCode::REBALANCE_IN_PROGRESS);
        }
        let member = self.members.existing(&request.member_id);
        member.fail_sync(ErrorCode::REBALANCE_IN_PROGRESS, scope);
        member.awaiting_sync = Some(id);
        member.sync_deadline = None;
        if self.state == State::CompletingRebalance && request.member_id == self.leader {
            self.complete_sync(request, scope);
        }
        if self.state == State::Stable {
            self.send_assignments(scope);
        }
        Ok(())
    }

    /// Stores the leader's assignment. If it is too large for the log, fails the waiting SyncGroup
    /// requests and starts another rebalance.
    fn complete_sync(&mut self, request: &SyncGroupRequest, scope: &mut Scope<'_>) {
        let assignments = request.assignments.iter();
        let assignments: BTreeMap<_, _> = assignments
            .map(|it| (&it.member_id, &it.assignment[..]))
            .collect();
        let mut previous = Vec::new();
        for (id, member) in self.members.iter_mut() {
            let next = Bytes::copy_from_slice(assignments.get(id).copied().unwrap_or_default());
            previous.push(std::mem::replace(&mut member.assignment, next));
        }
        self.transition(State::Stable, scope);
        if !scope.write_if_fits(|scope| self.store(scope)) {
            for (member, assignment) in self.members.values_mut().zip(previous) {
                member.assignment = assignment;
                member.fail_sync(ErrorCode::UNKNOWN_SERVER_ERROR, scope);
            }
            self.rebalance(scope);
        }
    }

    fn send_assignments(&mut self, scope: &mut Scope<'_>) {
        for member in self.members.values_mut() {
            if let Some(id) = member.awaiting_sync.take() {
                let response = SyncGroupResponse {
                    protocol_type: Some(self.protocol_type.clone()),
                    protocol_name: self.protocol.clone(),
                    assignment: member.assignment.clone(),
                    ..Default::default()
                };
                scope.respond(id, response);
                member.renew_session(scope);
            }
        }
    }

    fn delay_join(&mut self, delay: Duration, limit: Duration, scope: &mut Scope<'_>) {
        let state = State::PreparingRebalance {
            deadline: scope.start_timer(delay),
            initial_delay: Some(InitialDelay {
                limit,
                has_new_member: false,
            }),
        };
        self.transition(state, scope);
    }

    fn await_joins(&mut self, scope: &mut Scope<'_>) {
        let state = State::PreparingRebalance {
            deadline: scope.start_timer(self.rebalance_timeout()),
            initial_delay: None,
        };
        self.transition(state, scope);
    }

    fn complete_join_if_ready(&mut self, scope: &mut Scope<'_>) {
        if let State::PreparingRebalance {
            initial_delay: None,
            ..
        } = self.state
            && self.pending.is_empty()
            && self.members.values().all(|it| it.awaiting_join.is_some())
        {
            self.complete_join(scope);
        }
    }

    /// Starts the next generation. Static members stay in it even if they have not rejoined.
    fn complete_join(&mut self, scope: &mut Scope<'_>) {
        self.members
            .retain(|_, it| it.awaiting_join.is_some() || it.instance_id.is_some());
        let joined = self.members.ids_where(|it| it.awaiting_join.is_some());
        match joined.get(&self.leader).or(joined.first()) {
            Some(leader) => self.leader = leader.clone(),
            None if self.members.is_empty() => {}
            None => return self.await_joins(scope),
        }
        self.generation += 1;
        self.protocol = self.select_protocol();
        if self.members.is_empty() {
            self.transition(State::Empty, scope);
            return self.store(scope);
        }
        self.transition(State::CompletingRebalance, scope);
        for (member_id, member) in self.members.iter() {
            if let Some(id) = member.awaiting_join {
                scope.respond(id, self.join_response(member_id));
            }
        }
        let sync_deadline = scope.start_timer(self.rebalance_timeout());
        for member in self.members.values_mut() {
            member.awaiting_join = None;
            member.first_join_deadline = None;
            member.sync_deadline = Some(sync_deadline);
            member.renew_session(scope);
        }
    }

    /// The longest rebalance timeout of any member, and at least 1 ms. A join phase that times out
    /// may restart, so a zero timeout could cause a busy loop.
    fn rebalance_timeout(&self) -> Duration {
        let timeouts = self.members.values().map(|it| it.rebalance_timeout_ms);
        millis(timeouts.fold(1, i32::max))
    }

    fn transition(&mut self, state: State, scope: &Scope<'_>) {
        self.assert_transition(state);
        self.state = state;
        self.state_timestamp = Some(scope.now_ms);
    }
}
