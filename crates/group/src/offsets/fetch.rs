//! Handles OffsetFetch requests.
//!
//! Unlike in Apache Kafka, a group or partition that a request repeats is reported once.

use std::collections::BTreeSet;

use klamm_metadata::{Image, Operation, Topic};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::offset_fetch::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponseGroup,
    OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};

use super::{Offsets, TopicPartition, topic_name};
use crate::GroupCall;
use crate::group::Group;
use crate::membership::Membership;
use crate::scope::Scope;

/// The first version that identifies topics by id.
const TOPIC_ID_VERSION: i16 = 10;

impl Group {
    pub(crate) fn fetch(
        &self,
        request: &OffsetFetchRequestGroup,
        require_stable: bool,
        call: &GroupCall,
        scope: &Scope<'_>,
    ) -> Result<OffsetFetchResponseGroup, ErrorCode> {
        if let Membership::Consumer(group) = &self.membership
            && (request.member_id.is_some() || request.member_epoch >= 0)
        {
            let member_id = request.member_id.clone().unwrap_or_default();
            let member = group.members.find(&member_id, None)?;
            if member.current.epoch != request.member_epoch {
                return Err(member.stale_epoch_error());
            }
        }
        let requested = match &request.topics {
            Some(topics) => topics,
            None => &self.offsets.visible_topics(call, scope.image),
        };
        // Repeating a partition with large metadata must not multiply the size of the response.
        let mut seen = BTreeSet::new();
        let topics = requested.iter().map(|topic| {
            let id = (call.version >= TOPIC_ID_VERSION).then_some(topic.topic_id);
            let name = topic_name(&topic.name, id, scope.image);
            let name =
                name.and_then(|name| call.authorize(Operation::Describe, name).and(Ok(name)));
            topic_response(topic, |index| match name {
                Ok(name) if !seen.insert((name, index)) => None,
                Ok(name) => Some(self.offsets.fetch(&(name.into(), index), require_stable)),
                Err(error) => Some(no_offset(index, error)),
            })
        });
        Ok(OffsetFetchResponseGroup {
            group_id: request.group_id.clone(),
            topics: topics.collect(),
            ..Default::default()
        })
    }
}

impl Offsets {
    fn fetch(
        &self,
        partition: &TopicPartition,
        require_stable: bool,
    ) -> OffsetFetchResponsePartitions {
        if require_stable && self.is_pending(partition) {
            return no_offset(partition.1, ErrorCode::UNSTABLE_OFFSET_COMMIT);
        }
        let mut response = no_offset(partition.1, ErrorCode::NONE);
        if let Some(commit) = self.committed.get(partition) {
            response.committed_offset = commit.value.offset;
            response.committed_leader_epoch = commit.value.leader_epoch;
            response.metadata = Some(commit.value.metadata.clone());
        }
        response
    }

    /// Lists the partitions with a committed offset, in the topics that the client may describe.
    fn visible_topics(&self, call: &GroupCall, image: &Image) -> Vec<OffsetFetchRequestTopics> {
        let partitions: Vec<_> = self.committed.keys().collect();
        let topics = partitions
            .chunk_by(|a, b| a.0 == b.0)
            .filter_map(|partitions| {
                let (name, _) = partitions[0];
                let id = image.topics().by_name(name).map(Topic::id);
                let is_identifiable = id.is_some() || call.version < TOPIC_ID_VERSION;
                (is_identifiable && call.is_visible(name)).then(|| OffsetFetchRequestTopics {
                    name: name.clone(),
                    topic_id: id.unwrap_or_default(),
                    partition_indexes: partitions.iter().map(|(_, index)| *index).collect(),
                    ..Default::default()
                })
            });
        topics.collect()
    }
}

/// Builds the response for a group-level error, which version 1 reports on every partition.
pub(crate) fn failed(
    request: &OffsetFetchRequestGroup,
    version: i16,
    error: ErrorCode,
) -> OffsetFetchResponseGroup {
    let topics = request.topics.iter().flatten().filter(|_| version < 2);
    let topics = topics.map(|topic| topic_response(topic, |index| Some(no_offset(index, error))));
    OffsetFetchResponseGroup {
        group_id: request.group_id.clone(),
        topics: topics.collect(),
        error_code: error.0,
        ..Default::default()
    }
}

fn topic_response(
    topic: &OffsetFetchRequestTopics,
    partition: impl FnMut(i32) -> Option<OffsetFetchResponsePartitions>,
) -> OffsetFetchResponseTopics {
    let indexes = topic.partition_indexes.iter().copied();
    OffsetFetchResponseTopics {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: indexes.filter_map(partition).collect(),
        ..Default::default()
    }
}

fn no_offset(partition_index: i32, error: ErrorCode) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: -1,
        error_code: error.0,
        ..Default::default()
    }
}
