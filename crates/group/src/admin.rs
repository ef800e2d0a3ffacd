//! Handles ListGroups, DescribeGroups and ConsumerGroupDescribe requests.

use std::collections::BTreeMap;

use klamm_metadata::Operation;
use klamm_protocol::messages::consumer_group_describe as consumer;
use klamm_protocol::messages::describe_groups::{DescribedGroup, DescribedGroupMember};
use klamm_protocol::messages::list_groups::{ListGroupsRequest, ListGroupsResponse, ListedGroup};
use klamm_protocol::{ErrorCode, SmallString};

use crate::assignor::{Partition, by_topic};
use crate::call::Rejection;
use crate::classic::State;
use crate::group::Group;
use crate::membership::Membership;
use crate::scope::Scope;
use crate::{GroupCall, consumer_protocol};

pub(crate) fn list(
    groups: &BTreeMap<SmallString, Group>,
    request: &ListGroupsRequest,
) -> ListGroupsResponse {
    let passes = |filter: &[SmallString], value: &str| {
        filter.is_empty()
            || filter
                .iter()
                .any(|it| it.trim().eq_ignore_ascii_case(value))
    };
    let groups = groups.iter().filter_map(|(id, group)| {
        let (kind, state, protocol_type) = match &group.membership {
            Membership::Classic(group) => ("classic", group.state_name(), &*group.protocol_type),
            Membership::Consumer(group) => {
                ("consumer", group.state_name(), consumer_protocol::TYPE)
            }
            Membership::None | Membership::Unsupported => return None,
        };
        let is_listed =
            passes(&request.states_filter, state) && passes(&request.types_filter, kind);
        is_listed.then(|| ListedGroup {
            group_id: id.clone(),
            protocol_type: protocol_type.into(),
            group_state: state.into(),
            group_type: kind.into(),
            ..Default::default()
        })
    });
    ListGroupsResponse {
        groups: groups.collect(),
        ..Default::default()
    }
}

impl Membership {
    pub(crate) fn describe_classic(&self, version: i16, scope: &Scope<'_>) -> DescribedGroup {
        let mut described = DescribedGroup {
            group_id: scope.group_id.clone(),
            ..Default::default()
        };
        let Self::Classic(group) = self else {
            described.group_state = "Dead".into();
            if version >= 6 {
                described.error_code = ErrorCode::GROUP_ID_NOT_FOUND.0;
                described.error_message = Some(self.mismatch(scope).into());
            }
            return described;
        };
        // The protocol and assignments are reported only between rebalances.
        let protocol = group
            .protocol
            .as_ref()
            .filter(|_| group.state == State::Stable);
        described.group_state = group.state_name().into();
        described.protocol_type = group.protocol_type.clone();
        described.protocol_data = protocol.cloned().unwrap_or_default();
        for (id, member) in group.members.iter() {
            let embedded = protocol.map(|_| (member.metadata(protocol), member.assignment.clone()));
            let (member_metadata, member_assignment) = embedded.unwrap_or_default();
            described.members.push(DescribedGroupMember {
                member_id: id.clone(),
                group_instance_id: member.instance_id.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                member_metadata,
                member_assignment,
                ..Default::default()
            });
        }
        described
    }

    pub(crate) fn describe_consumer(
        &self,
        call: &GroupCall,
        scope: &Scope<'_>,
    ) -> Result<consumer::DescribedGroup, Rejection> {
        let Self::Consumer(group) = self else {
            return Err(self.not_found(scope));
        };
        let mut members = Vec::new();
        for (id, member) in group.members.iter() {
            let metadata = member.metadata.clone();
            members.push(consumer::Member {
                member_id: id.clone(),
                instance_id: metadata.instance_id,
                rack_id: metadata.rack_id,
                member_epoch: member.current.epoch,
                client_id: metadata.client_id,
                client_host: metadata.client_host,
                subscribed_topic_names: metadata.subscribed_topic_names,
                subscribed_topic_regex: metadata.subscribed_topic_regex,
                assignment: describe_assignment(member.current.assigned.keys(), call, scope)?,
                target_assignment: describe_assignment(member.target.iter(), call, scope)?,
                member_type: i8::from(!member.is_classic()),
                ..Default::default()
            });
        }
        Ok(consumer::DescribedGroup {
            group_id: scope.group_id.clone(),
            group_state: group.state_name().into(),
            group_epoch: group.epoch,
            assignment_epoch: group.assignment_epoch,
            assignor_name: group.assignor(scope.settings).name().into(),
            members,
            ..Default::default()
        })
    }
}

fn describe_assignment<'a>(
    partitions: impl Iterator<Item = &'a Partition>,
    call: &GroupCall,
    scope: &Scope<'_>,
) -> Result<consumer::Assignment, Rejection> {
    const DENIED: &str = "describing a group requires permission to describe its assigned topics";
    let mut assignment = consumer::Assignment::default();
    for (topic_id, partitions) in by_topic(partitions) {
        if let Some(topic) = scope.image.topics().by_id(topic_id) {
            call.authorize(Operation::Describe, topic.name())
                .map_err(|code| Rejection::new(code, DENIED))?;
            assignment.topic_partitions.push(consumer::TopicPartitions {
                topic_id,
                topic_name: topic.name().into(),
                partitions,
                ..Default::default()
            });
        }
    }
    Ok(assignment)
}
