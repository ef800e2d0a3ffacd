//! Handles OffsetDelete requests.

use std::collections::BTreeSet;

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
};

use super::{existing_partition, writable_topic};
use crate::GroupCall;
use crate::group::Group;
use crate::membership::Membership;
use crate::scope::Scope;

impl Group {
    /// Deletes the requested offsets, except in topics that the group is consuming.
    pub(crate) fn delete_offsets(
        &mut self,
        request: &OffsetDeleteRequest,
        call: &GroupCall,
        scope: &mut Scope<'_>,
    ) -> Result<OffsetDeleteResponse, ErrorCode> {
        let subscribed = match &self.membership {
            Membership::None | Membership::Unsupported => {
                return Err(ErrorCode::GROUP_ID_NOT_FOUND);
            }
            Membership::Classic(group) if !group.has_consumers() && !self.membership.is_empty() => {
                return Err(ErrorCode::NON_EMPTY_GROUP);
            }
            membership => membership.subscribed_topics(),
        };
        let mut accepted = BTreeSet::new();
        let mut response = OffsetDeleteResponse::default();
        for requested in &request.topics {
            let topic = writable_topic(&requested.name, None, call, scope.image);
            let is_subscribed = subscribed
                .as_ref()
                .is_none_or(|it| it.contains(&requested.name));
            let partitions = requested.partitions.iter().map(|partition| {
                let partition_index = partition.partition_index;
                let error = match topic.and_then(|it| existing_partition(it, partition_index)) {
                    Err(error) => error,
                    Ok(_) if is_subscribed => ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC,
                    Ok(partition) => {
                        accepted.insert(partition);
                        ErrorCode::NONE
                    }
                };
                OffsetDeleteResponsePartition {
                    partition_index,
                    error_code: error.0,
                }
            });
            response.topics.push(OffsetDeleteResponseTopic {
                name: requested.name.clone(),
                partitions: partitions.collect(),
            });
        }
        let stored = self
            .offsets
            .select(|partition, _| accepted.contains(partition));
        self.offsets.delete(stored, scope);
        Ok(response)
    }
}
