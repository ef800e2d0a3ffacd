//! Online migration: converts a non-empty classic group to a consumer group, and back.

use std::collections::BTreeSet;

use klamm_protocol::data::clients::ConsumerProtocolAssignment;
use klamm_protocol::{Bytes, ErrorCode, SmallString};

use crate::assignor::Partitions;
use crate::call::Rejection;
use crate::classic::{self, ClassicGroup, State};
use crate::consumer::{self, Assignment, ConsumerGroup, classic_metadata};
use crate::consumer_protocol;
use crate::scope::Scope;

/// The id of a dummy member that is stored when a consumer group is downgraded to a classic group.
/// The member exists only in the group's record.
///
/// The downgraded group must rebalance, but the record has no field to say so. If the coordinator
/// fails before the rebalance completes, the next coordinator loads the dummy member. Its session
/// then expires, which restarts the rebalance.
pub(crate) const PLACEHOLDER: &str = "downgrade-placeholder";

/// Builds a consumer group in which the classic members keep their generation and partitions.
pub(crate) fn upgrade(group: &ClassicGroup, scope: &Scope<'_>) -> Result<ConsumerGroup, Rejection> {
    try_upgrade(group, scope).map_err(|reason| {
        let id = scope.group_id;
        let message = format!("failed to upgrade classic group {id} to a consumer group: {reason}");
        Rejection::new(ErrorCode::GROUP_ID_NOT_FOUND, message)
    })
}

fn try_upgrade(group: &ClassicGroup, scope: &Scope<'_>) -> Result<ConsumerGroup, &'static str> {
    if !scope.settings.allows_upgrade {
        return Err("group.consumer.migration.policy does not allow it");
    }
    if !group.has_consumers() {
        return Err("its members are not consumers");
    }
    if group.members.len() > scope.settings.consumer_max_size {
        return Err("it exceeds group.consumer.max.size");
    }
    let epoch = group.generation;
    let mut upgraded = ConsumerGroup::new();
    upgraded.epoch = epoch;
    upgraded.assignment_epoch = epoch;
    let mut owned = Partitions::new();
    for (id, member) in group.members.iter() {
        let subscription = consumer_protocol::decode(&member.metadata(group.protocol.as_ref()));
        let subscription = subscription.ok_or("a member's subscription is malformed")?;
        let target = assigned_partitions(&member.assignment, scope)?;
        if !target.iter().all(|partition| owned.insert(*partition)) {
            return Err("its assignor gave a partition to several members");
        }
        let member = consumer::Member {
            metadata: classic_metadata(member, subscription),
            current: Assignment {
                epoch,
                previous_epoch: epoch,
                assigned: target.iter().map(|partition| (*partition, epoch)).collect(),
                ..Default::default()
            },
            target,
            ..Default::default()
        };
        upgraded.members.insert(id.clone(), member);
    }
    Ok(upgraded)
}

fn assigned_partitions(encoded: &Bytes, scope: &Scope<'_>) -> Result<Partitions, &'static str> {
    if encoded.is_empty() {
        return Ok(Partitions::new());
    }
    let assignment: ConsumerProtocolAssignment =
        consumer_protocol::decode(encoded).ok_or("a member's assignment is malformed")?;
    if assignment.user_data.is_some_and(|data| !data.is_empty()) {
        return Err("its assignor's user data would be lost; switch to a built-in assignor first");
    }
    let topics = assignment
        .assigned_partitions
        .iter()
        .map(|it| (&it.topic, &it.partitions[..]));
    Ok(consumer_protocol::resolve(topics, scope.image))
}

/// Converts a consumer group to a classic group when the `leaving` members leave. All remaining
/// members must use the classic protocol; otherwise this returns `None`. A dummy member,
/// [`PLACEHOLDER`], replaces the leaving members.
pub(crate) fn downgrade(
    group: &ConsumerGroup,
    leaving: &BTreeSet<SmallString>,
    scope: &Scope<'_>,
) -> Option<ClassicGroup> {
    let staying = || {
        group
            .members
            .iter()
            .filter(|(id, _)| !leaving.contains(*id))
    };
    if !scope.settings.allows_downgrade
        || staying().count() > scope.settings.classic_max_size
        || !staying().all(|(_, member)| member.is_classic())
    {
        return None;
    }
    let mut downgraded = ClassicGroup {
        state: State::Stable,
        state_timestamp: Some(scope.now_ms),
        generation: group.epoch,
        protocol_type: consumer_protocol::TYPE.into(),
        leader: staying().next()?.0.clone(),
        ..Default::default()
    };
    for (id, member) in staying() {
        downgraded
            .members
            .insert(id.clone(), to_classic(member, scope)?);
    }
    downgraded.protocol = Some(downgraded.select_protocol()?);
    if !leaving.is_empty() {
        // Its session timeout is zero.
        let placeholder = classic::Member {
            protocols: downgraded.members[&downgraded.leader].protocols.clone(),
            ..Default::default()
        };
        downgraded.members.insert(PLACEHOLDER.into(), placeholder);
    }
    Some(downgraded)
}

fn to_classic(member: &consumer::Member, scope: &Scope<'_>) -> Option<classic::Member> {
    let (metadata, owned) = (&member.metadata, member.current.owned());
    let classic = metadata.classic_member_metadata.as_ref()?;
    let subscription = &classic.supported_protocols.first()?.metadata;
    Some(classic::Member {
        instance_id: metadata.instance_id.clone(),
        client_id: metadata.client_id.clone(),
        client_host: metadata.client_host.clone(),
        session_timeout_ms: classic.session_timeout_ms,
        rebalance_timeout_ms: metadata.rebalance_timeout_ms,
        protocols: classic.supported_protocols.clone(),
        assignment: consumer_protocol::encode_assignment(owned, subscription, scope.image),
        ..Default::default()
    })
}
