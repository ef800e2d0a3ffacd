//! Handles ConsumerGroupHeartbeat requests.

use klamm_metadata::Operation;
use klamm_protocol::messages::consumer_group_heartbeat::{
    Assignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
    ResponseTopicPartitions,
};
use klamm_protocol::{ErrorCode, SmallString};

use super::target::compile_regex;
use super::{ConsumerGroup, JOIN_EPOCH, Member, MemberMetadata, STATIC_LEAVE_EPOCH};
use crate::assignor::{Partitions, by_topic, flatten};
use crate::call::Rejection;
use crate::scope::Scope;
use crate::{GroupCall, GroupSettings};

impl ConsumerGroup {
    /// Handles a ConsumerGroupHeartbeat request, other than one that leaves the group.
    pub(crate) fn heartbeat(
        &mut self,
        request: &ConsumerGroupHeartbeatRequest,
        call: &GroupCall,
        scope: &mut Scope<'_>,
    ) -> Result<ConsumerGroupHeartbeatResponse, Rejection> {
        let instance_id = request.instance_id.as_ref();
        let reported = (request.topic_partitions.as_ref())
            .map(|topics| flatten(topics.iter().map(|it| (it.topic_id, &it.partitions[..]))));
        let mut member_id = request.member_id.clone();
        if member_id.is_empty() {
            member_id = scope.new_member_id(&call.client_id);
        }
        if request.member_epoch == JOIN_EPOCH {
            self.check_instance_id_is_free(&member_id, instance_id)?;
            self.admit(&member_id, instance_id, scope)?;
        } else {
            let member = self.members.find(&member_id, instance_id)?;
            check_epoch(member, request.member_epoch, reported.as_ref())?;
        }
        let metadata = merge(self.members[&member_id].metadata.clone(), request, call);
        let has_changed = self.update_member(&member_id, metadata, reported.as_ref(), call, scope);

        // A client sends every field when it joins and after an error or a lost response.
        let is_full =
            request.rebalance_timeout_ms != -1 && has_subscription(request) && reported.is_some();
        let current = &self.members[&member_id].current;
        let assignment = (is_full || has_changed).then(|| {
            let topics = by_topic(current.assigned.keys());
            let topics = topics.map(|(topic_id, partitions)| ResponseTopicPartitions {
                topic_id,
                partitions,
                ..Default::default()
            });
            Assignment {
                topic_partitions: topics.collect(),
                ..Default::default()
            }
        });
        Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(member_id),
            member_epoch: current.epoch,
            heartbeat_interval_ms: scope.consumer_heartbeat_interval().as_millis() as i32,
            assignment,
            ..Default::default()
        })
    }

    /// Rejects a join if another live member holds the instance id. A holder that uses the classic
    /// protocol can always be replaced, because it sends no leave request when it shuts down.
    fn check_instance_id_is_free(
        &self,
        member_id: &SmallString,
        instance_id: Option<&SmallString>,
    ) -> Result<(), Rejection> {
        if let Some(holder) = instance_id.and_then(|it| self.members.id_of(it))
            && holder != member_id
            && self.members[holder].current.epoch != STATIC_LEAVE_EPOCH
            && !self.members[holder].is_classic()
        {
            let message = format!("member {holder} is still using this group.instance.id");
            return Err(Rejection::new(ErrorCode::UNRELEASED_INSTANCE_ID, message));
        }
        Ok(())
    }
}

/// Checks that a heartbeat carries the member's current epoch. The response that bumped the epoch
/// may have been lost, so the previous epoch is also accepted if all the `reported` partitions are
/// still assigned to the member.
fn check_epoch(
    member: &Member,
    epoch: i32,
    reported: Option<&Partitions>,
) -> Result<(), Rejection> {
    let current = &member.current;
    let is_subset = |owned: &Partitions| owned.iter().all(|it| current.assigned.contains_key(it));
    let is_previous = epoch < current.epoch && epoch == current.previous_epoch;
    if epoch == current.epoch || is_previous && reported.is_some_and(is_subset) {
        return Ok(());
    }
    let message = format!(
        "member epoch is {epoch} instead of {}; revoke all partitions and rejoin",
        current.epoch
    );
    Err(Rejection::new(ErrorCode::FENCED_MEMBER_EPOCH, message))
}

/// Updates a member's metadata from a heartbeat request. Fields that the request omits keep their
/// old values.
fn merge(
    old: MemberMetadata,
    request: &ConsumerGroupHeartbeatRequest,
    call: &GroupCall,
) -> MemberMetadata {
    MemberMetadata {
        instance_id: request.instance_id.clone().or(old.instance_id),
        rack_id: request.rack_id.clone().or(old.rack_id),
        client_id: call.client_id.clone(),
        client_host: call.client_host.clone(),
        subscribed_topic_names: (request.subscribed_topic_names.clone())
            .unwrap_or(old.subscribed_topic_names),
        subscribed_topic_regex: (request.subscribed_topic_regex.clone())
            .or(old.subscribed_topic_regex),
        rebalance_timeout_ms: match request.rebalance_timeout_ms {
            -1 => old.rebalance_timeout_ms,
            timeout => timeout,
        },
        server_assignor: request.server_assignor.clone().or(old.server_assignor),
        classic_member_metadata: None,
        ..old
    }
}

fn has_subscription(request: &ConsumerGroupHeartbeatRequest) -> bool {
    request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some()
}

/// Checks the parts of a heartbeat that do not depend on the group.
pub(crate) fn validate_heartbeat(
    request: &ConsumerGroupHeartbeatRequest,
    call: &GroupCall,
    settings: &GroupSettings,
) -> Result<(), Rejection> {
    for topic in request.subscribed_topic_names.iter().flatten() {
        call.authorize(Operation::Describe, topic)?;
    }
    if let Some(message) = invalid_field(request, call.version) {
        return Err(Rejection::new(ErrorCode::INVALID_REQUEST, message));
    }
    if let Some(name) = &request.server_assignor
        && settings.assignor(name).is_none()
    {
        let enabled = Vec::from_iter(settings.assignors.iter().map(|it| it.name())).join(", ");
        let message = format!("assignor {name} is not in group.consumer.assignors ({enabled})");
        return Err(Rejection::new(ErrorCode::UNSUPPORTED_ASSIGNOR, message));
    }
    if let Some(regex) = &request.subscribed_topic_regex
        && let Err(error) = compile_regex(regex)
    {
        let message = format!("invalid regular expression '{regex}': {error}");
        return Err(Rejection::new(
            ErrorCode::INVALID_REGULAR_EXPRESSION,
            message,
        ));
    }
    Ok(())
}

fn invalid_field(request: &ConsumerGroupHeartbeatRequest, version: i16) -> Option<&'static str> {
    let is_blank = |text: &SmallString| text.trim().is_empty();
    let epoch = request.member_epoch;
    Some(match epoch {
        // In version 0 the coordinator generates the member id.
        _ if is_blank(&request.member_id) && (version, epoch) != (0, JOIN_EPOCH) => {
            "MemberId must not be empty"
        }
        _ if request.instance_id.as_ref().is_some_and(is_blank) => "InstanceId must not be empty",
        _ if request.rack_id.as_ref().is_some_and(is_blank) => "RackId must not be empty",
        JOIN_EPOCH if request.rebalance_timeout_ms == -1 => {
            "a joining member must set RebalanceTimeoutMs"
        }
        JOIN_EPOCH if !request.topic_partitions.as_ref().is_some_and(Vec::is_empty) => {
            "a joining member must set TopicPartitions to an empty list"
        }
        JOIN_EPOCH if !has_subscription(request) => {
            "a joining member must set SubscribedTopicNames or SubscribedTopicRegex"
        }
        STATIC_LEAVE_EPOCH if request.instance_id.is_none() => "MemberEpoch -2 requires InstanceId",
        ..STATIC_LEAVE_EPOCH => "MemberEpoch must be at least -2",
        _ => return None,
    })
}
