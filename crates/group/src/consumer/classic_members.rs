//! Serves the classic protocol in a consumer group, so that consumers can migrate one at a time.
//!
//! JoinGroup performs one reconciliation step and SyncGroup returns the result. Heartbeat responds
//! with REBALANCE_IN_PROGRESS whenever another step is possible. The generation is the member
//! epoch, and no member is the leader.

use klamm_protocol::data::clients::ConsumerProtocolSubscription;
use klamm_protocol::data::group_coordinator::consumer_group_member_metadata_value as stored;
use klamm_protocol::messages::heartbeat::HeartbeatRequest;
use klamm_protocol::messages::join_group::{JoinGroupRequest, JoinGroupResponse};
use klamm_protocol::messages::sync_group::{SyncGroupRequest, SyncGroupResponse};
use klamm_protocol::{ErrorCode, SmallString};

use super::{ConsumerGroup, Member, MemberMetadata, MemberState};
use crate::classic::{self, Protocol};
use crate::scope::Scope;
use crate::{GroupCall, consumer_protocol};

impl ConsumerGroup {
    pub(crate) fn classic_join(
        &mut self,
        request: &JoinGroupRequest,
        call: &GroupCall,
        scope: &mut Scope<'_>,
    ) -> Result<JoinGroupResponse, ErrorCode> {
        if !scope.settings.allows_upgrade && !scope.settings.allows_downgrade {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        let joining = classic::Member {
            instance_id: request.group_instance_id.clone(),
            client_id: call.client_id.clone(),
            client_host: call.client_host.clone(),
            session_timeout_ms: request.session_timeout_ms,
            rebalance_timeout_ms: classic::rebalance_timeout_ms(request, call.version),
            protocols: classic::protocols_of(request),
            ..Default::default()
        };
        // A downgrade will need a protocol that all classic members support.
        let others = self.members.values().filter_map(Member::classic_protocols);
        if request.protocol_type != consumer_protocol::TYPE
            || classic::common_protocols(others.chain([&joining.protocols[..]])).is_empty()
        {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        let subscription: ConsumerProtocolSubscription =
            consumer_protocol::decode(&joining.metadata(None))
                .ok_or(ErrorCode::INCONSISTENT_GROUP_PROTOCOL)?;

        let instance_id = request.group_instance_id.as_ref();
        let mut member_id = request.member_id.clone();
        if member_id.is_empty() {
            member_id = scope.new_member_id(instance_id.unwrap_or(&call.client_id));
        }
        if classic::requires_member_id(request, call.version) {
            return Ok(classic::join_error(
                member_id,
                ErrorCode::MEMBER_ID_REQUIRED,
            ));
        }
        if instance_id.is_some() && !request.member_id.is_empty() {
            self.members.find(&member_id, instance_id)?;
        } else {
            self.admit(&member_id, instance_id, scope)
                .map_err(|it| it.code)?;
        }

        let reported = subscription
            .owned_partitions
            .iter()
            .map(|it| (&it.topic, &it.partitions[..]));
        let reported = consumer_protocol::resolve(reported, scope.image);
        let metadata = classic_metadata(&joining, subscription);
        self.update_member(&member_id, metadata, Some(&reported), call, scope);
        let member = self.members.existing(&member_id);
        member.rebalance_deadline = None;
        member.start_rebalance_timer(scope);
        Ok(JoinGroupResponse {
            generation_id: member.current.epoch,
            protocol_type: Some(request.protocol_type.clone()),
            protocol_name: request.protocols.first().map(|it| it.name.clone()),
            member_id,
            ..Default::default()
        })
    }

    pub(crate) fn classic_sync(
        &mut self,
        request: &SyncGroupRequest,
        scope: &mut Scope<'_>,
    ) -> Result<SyncGroupResponse, ErrorCode> {
        let instance_id = request.group_instance_id.as_ref();
        let protocol = self
            .validate(&request.member_id, instance_id, request.generation_id)?
            .clone();
        let member = self.members.existing(&request.member_id);
        if self.assignment_epoch > member.current.epoch
            && member.current.state != MemberState::Unrevoked
        {
            member.start_rebalance_timer(scope);
            return Err(ErrorCode::REBALANCE_IN_PROGRESS);
        }
        if (request.protocol_type.as_ref()).is_some_and(|it| it != consumer_protocol::TYPE)
            || (request.protocol_name.as_ref()).is_some_and(|it| *it != protocol.name)
        {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        member.rebalance_deadline = None;
        member.renew_session(scope);
        let assigned = member.current.assigned.keys();
        Ok(SyncGroupResponse {
            protocol_type: request.protocol_type.clone(),
            protocol_name: request.protocol_name.clone(),
            assignment: consumer_protocol::encode_assignment(
                assigned,
                &protocol.metadata,
                scope.image,
            ),
            ..Default::default()
        })
    }

    pub(crate) fn classic_heartbeat(
        &mut self,
        request: &HeartbeatRequest,
        call: &GroupCall,
        scope: &mut Scope<'_>,
    ) -> Result<(), ErrorCode> {
        let instance_id = request.group_instance_id.as_ref();
        self.validate(&request.member_id, instance_id, request.generation_id)?;
        // Only a group leader rejoins for new partitions, and this group has none.
        self.update_target(false, call, scope);
        let member = self.members.existing(&request.member_id);
        member.renew_session(scope);
        let is_available =
            |it| member.current.assigned.contains_key(it) || !self.owned.contains(it);
        let can_progress = match member.current.state {
            MemberState::Stable => false,
            MemberState::Unrevoked => true,
            MemberState::Unreleased => member.target.iter().all(is_available),
        };
        if can_progress || member.current.epoch < self.assignment_epoch {
            member.start_rebalance_timer(scope);
            return Err(ErrorCode::REBALANCE_IN_PROGRESS);
        }
        Ok(())
    }

    /// Checks a classic member's identity and generation, and returns its preferred protocol.
    fn validate(
        &self,
        member_id: &SmallString,
        instance_id: Option<&SmallString>,
        generation: i32,
    ) -> Result<&Protocol, ErrorCode> {
        let member = self.members.find(member_id, instance_id)?;
        match member.classic_protocols() {
            Some([protocol, ..]) if generation == member.current.epoch => Ok(protocol),
            Some(_) => Err(ErrorCode::ILLEGAL_GENERATION),
            None => Err(ErrorCode::UNKNOWN_MEMBER_ID),
        }
    }
}

/// Builds the consumer group member metadata for a member that uses the classic protocol.
pub(crate) fn classic_metadata(
    member: &classic::Member,
    mut subscription: ConsumerProtocolSubscription,
) -> MemberMetadata {
    subscription.topics.sort();
    subscription.topics.dedup();
    MemberMetadata {
        instance_id: member.instance_id.clone(),
        rack_id: subscription.rack_id.filter(|rack| !rack.is_empty()),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        subscribed_topic_names: subscription.topics,
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        classic_member_metadata: Some(stored::ClassicMemberMetadata {
            session_timeout_ms: member.session_timeout_ms,
            supported_protocols: member.protocols.clone(),
            ..Default::default()
        }),
        ..Member::default().metadata
    }
}
