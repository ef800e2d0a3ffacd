//! Handles JoinGroup requests for a classic group.

use std::time::Duration;

use klamm_coordinator::RequestId;
use klamm_protocol::messages::join_group::{
    JoinGroupRequest, JoinGroupResponse, JoinGroupResponseMember,
};
use klamm_protocol::{ErrorCode, SmallString};

use super::{
    ClassicGroup, Member, Protocol, State, common_protocols, protocols_of, rebalance_timeout_ms,
};
use crate::GroupCall;
use crate::scope::{Scope, millis};

/// Kafka's fixed limit on how long a new member waits for its first rebalance.
const FIRST_JOIN_TIMEOUT: Duration = Duration::from_secs(5 * 60);

impl ClassicGroup {
    pub(crate) fn join(
        &mut self,
        id: RequestId,
        request: &JoinGroupRequest,
        call: &GroupCall,
        scope: &mut Scope<'_>,
    ) -> Result<(), ErrorCode> {
        let instance_id = request.group_instance_id.as_ref();
        let mut member_id = request.member_id.clone();
        let holder = instance_id.and_then(|it| self.members.id_of(it));
        let replaced = holder.filter(|_| member_id.is_empty()).cloned();
        if !self.has_room_for(holder.unwrap_or(&member_id), scope) {
            self.remove_members(&[member_id].into(), scope);
            let error = ErrorCode::GROUP_MAX_SIZE_REACHED;
            scope.respond(id, join_error(SmallString::new(), error));
            return Ok(());
        }
        let protocols = protocols_of(request);
        if !self.supports(&request.protocol_type, &protocols) {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }

        let previous_leader = self.leader.clone();
        if member_id.is_empty() {
            member_id = scope.new_member_id(instance_id.unwrap_or(&call.client_id));
            if requires_member_id(request, call.version) {
                let deadline = scope.start_timer(millis(request.session_timeout_ms));
                self.pending.insert(member_id.clone(), deadline);
                scope.respond(id, join_error(member_id, ErrorCode::MEMBER_ID_REQUIRED));
                return Ok(());
            }
            match &replaced {
                Some(old_id) => self.replace_member(old_id, &member_id, scope),
                None => self.add_member(&member_id, request, scope),
            }
        } else if instance_id.is_none() && self.pending.remove(&member_id).is_some() {
            self.add_member(&member_id, request, scope);
        } else if self.members.find(&member_id, instance_id)?.protocols == protocols {
            // The member missed the response for this generation. The leader of a stable group,
            // however, rejoins in order to change the assignment.
            let is_stable_follower = self.state == State::Stable && member_id != self.leader;
            if self.state == State::CompletingRebalance || is_stable_follower {
                scope.respond(id, self.join_response(&member_id));
                return Ok(());
            }
        }

        let member = self.members.existing(&member_id);
        member.fail_requests(&member_id, ErrorCode::REBALANCE_IN_PROGRESS, scope);
        member.client_id = call.client_id.clone();
        member.client_host = call.client_host.clone();
        member.session_timeout_ms = request.session_timeout_ms;
        member.rebalance_timeout_ms = rebalance_timeout_ms(request, call.version);
        member.protocols = protocols;
        member.renew_session(scope);
        if replaced.is_some()
            && self.state == State::Stable
            && self.select_protocol() == self.protocol
            && scope.write_if_fits(|scope| self.store(scope))
        {
            scope.respond(
                id,
                self.static_rejoin_response(&member_id, previous_leader, call.version),
            );
        } else {
            self.members.existing(&member_id).awaiting_join = Some(id);
            self.rebalance(scope);
        }
        Ok(())
    }

    /// Whether `group.max.size` allows this member to join. During the join phase of a rebalance,
    /// only the members that have already sent JoinGroup count towards the limit.
    fn has_room_for(&self, member_id: &SmallString, scope: &Scope<'_>) -> bool {
        let is_rebalancing = matches!(self.state, State::PreparingRebalance { .. });
        let has_place = |member: &&Member| !is_rebalancing || member.awaiting_join.is_some();
        self.members.get(member_id).filter(has_place).is_some()
            || self.members.values().filter(has_place).count() < scope.settings.classic_max_size
    }

    fn supports(&self, protocol_type: &SmallString, protocols: &[Protocol]) -> bool {
        let lists = self.members.values().map(|member| &member.protocols[..]);
        !protocol_type.is_empty()
            && (self.state == State::Empty || *protocol_type == self.protocol_type)
            && !common_protocols(lists.chain([protocols])).is_empty()
    }

    fn add_member(&mut self, id: &SmallString, request: &JoinGroupRequest, scope: &mut Scope<'_>) {
        if self.members.is_empty() {
            self.protocol_type = request.protocol_type.clone();
            self.leader = id.clone();
        }
        if let State::PreparingRebalance {
            initial_delay: Some(delay),
            ..
        } = &mut self.state
        {
            delay.has_new_member = true;
        }
        let member = Member {
            instance_id: request.group_instance_id.clone(),
            first_join_deadline: Some(scope.start_timer(FIRST_JOIN_TIMEOUT)),
            ..Default::default()
        };
        self.members.insert(id.clone(), member);
    }

    /// Gives a restarted static member a new id, which fences its previous incarnation.
    fn replace_member(&mut self, old_id: &SmallString, id: &SmallString, scope: &mut Scope<'_>) {
        if let Some(mut member) = self.members.remove(old_id) {
            member.fail_requests(old_id, ErrorCode::FENCED_INSTANCE_ID, scope);
            self.members.insert(id.clone(), member);
        }
        if self.leader == *old_id {
            self.leader = id.clone();
        }
    }

    pub(super) fn join_response(&self, member_id: &SmallString) -> JoinGroupResponse {
        let members = self
            .members
            .iter()
            .map(|(id, member)| JoinGroupResponseMember {
                member_id: id.clone(),
                group_instance_id: member.instance_id.clone(),
                metadata: member.metadata(self.protocol.as_ref()),
                ..Default::default()
            });
        JoinGroupResponse {
            generation_id: self.generation,
            protocol_type: Some(self.protocol_type.clone()),
            protocol_name: Some(self.protocol.clone().unwrap_or_default()),
            leader: self.leader.clone(),
            member_id: member_id.clone(),
            members: if *member_id == self.leader {
                members.collect()
            } else {
                Vec::new()
            },
            ..Default::default()
        }
    }

    /// Builds the JoinGroup response for a static member that rejoins without a rebalance.
    ///
    /// If the member is the group leader, it must not compute a new assignment. Version 9 and later
    /// set `SkipAssignment`. Older versions report `previous_leader` as the leader, so that the
    /// member acts as a follower.
    fn static_rejoin_response(
        &self,
        member_id: &SmallString,
        previous_leader: SmallString,
        version: i16,
    ) -> JoinGroupResponse {
        let mut response = self.join_response(member_id);
        if version >= 9 {
            response.skip_assignment = *member_id == self.leader;
        } else {
            response.leader = previous_leader;
            response.members.clear();
        }
        response
    }
}

/// Whether a new dynamic member must repeat its request with a generated member id (KIP-394).
pub(crate) fn requires_member_id(request: &JoinGroupRequest, version: i16) -> bool {
    version >= 4 && request.member_id.is_empty() && request.group_instance_id.is_none()
}

pub(crate) fn join_error(member_id: SmallString, error: ErrorCode) -> JoinGroupResponse {
    JoinGroupResponse {
        error_code: error.0,
        member_id,
        ..Default::default()
    }
}
