//! Handles OffsetCommit and TxnOffsetCommit requests.

use klamm_coordinator::Producer;
use klamm_metadata::Topic;
use klamm_protocol::data::group_coordinator::OffsetCommitValue;
use klamm_protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
};
use klamm_protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
};
use klamm_protocol::{ErrorCode, SmallString};

use super::{TopicPartition, existing_partition, writable_topic};
use crate::GroupCall;
use crate::group::Group;
use crate::membership::Membership;
use crate::record::{Key, size_in_batch};
use crate::scope::Scope;

/// The sender of an offset commit.
pub(crate) struct Committer<'a> {
    pub(crate) member_id: &'a SmallString,
    pub(crate) instance_id: Option<&'a SmallString>,
    /// The generation or member epoch. Negative if the sender is not a member.
    pub(crate) epoch: i32,
    /// The producer of a transactional commit.
    pub(crate) producer: Option<Producer>,
    /// Whether the API version defines STALE_MEMBER_EPOCH and GROUP_ID_NOT_FOUND.
    knows_member_epochs: bool,
}

/// One partition of a commit request.
struct Entry<'a> {
    topic: Result<&'a Topic, ErrorCode>,
    index: i32,
    offset: i64,
    leader_epoch: i32,
    metadata: Option<&'a str>,
    /// The retention that OffsetCommit versions 2 to 4 may request, or -1.
    retention_ms: i64,
}

impl Group {
    pub(crate) fn commit(
        &mut self,
        request: &OffsetCommitRequest,
        call: &GroupCall,
        scope: &mut Scope<'_>,
    ) -> OffsetCommitResponse {
        let committer = Committer {
            member_id: &request.member_id,
            instance_id: request.group_instance_id.as_ref(),
            epoch: request.generation_id_or_member_epoch,
            producer: None,
            knows_member_epochs: call.version >= 9,
        };
        let image = scope.image;
        let entries = request.topics.iter().flat_map(|requested| {
            let id = (call.version >= 10).then_some(requested.topic_id);
            let topic = writable_topic(&requested.name, id, call, image);
            requested.partitions.iter().map(move |partition| Entry {
                topic,
                index: partition.partition_index,
                offset: partition.committed_offset,
                leader_epoch: partition.committed_leader_epoch,
                metadata: partition.committed_metadata.as_deref(),
                retention_ms: request.retention_time_ms,
            })
        });
        let mut errors = self.commit_entries(&committer, entries, scope).into_iter();
        response(request, || errors.next().unwrap_or_default())
    }

    pub(crate) fn txn_commit(
        &mut self,
        request: &TxnOffsetCommitRequest,
        call: &GroupCall,
        scope: &mut Scope<'_>,
    ) -> TxnOffsetCommitResponse {
        let committer = Committer {
            member_id: &request.member_id,
            instance_id: request.group_instance_id.as_ref(),
            epoch: request.generation_id_or_member_epoch,
            producer: Some(Producer {
                id: request.producer_id,
                epoch: request.producer_epoch,
            }),
            knows_member_epochs: call.version >= 6,
        };
        let image = scope.image;
        let entries = request.topics.iter().flat_map(|requested| {
            let id = (call.version >= 6).then_some(requested.topic_id);
            let topic = writable_topic(&requested.name, id, call, image);
            requested.partitions.iter().map(move |partition| Entry {
                topic,
                index: partition.partition_index,
                offset: partition.committed_offset,
                leader_epoch: partition.committed_leader_epoch,
                metadata: partition.committed_metadata.as_deref(),
                retention_ms: -1,
            })
        });
        let mut errors = self.commit_entries(&committer, entries, scope).into_iter();
        txn_response(request, || errors.next().unwrap_or_default())
    }

    /// Commits the valid entries atomically. Returns an error code for each entry.
    fn commit_entries<'a>(
        &mut self,
        committer: &Committer<'_>,
        entries: impl Iterator<Item = Entry<'a>>,
        scope: &mut Scope<'_>,
    ) -> Vec<ErrorCode> {
        let mut valid = Vec::new();
        let results = entries.map(|entry| entry.validate(scope).map(|it| valid.push(it)));
        let results: Vec<_> = results.collect();
        let outcome = self
            .fence(committer, &valid, scope)
            .and_then(|()| self.write_offsets(committer.producer, valid, scope));
        let errors = results.into_iter().map(|result| result.and(outcome).err());
        errors.map(Option::unwrap_or_default).collect()
    }

    /// Rejects a commit from a client that may have lost the partitions to another member.
    fn fence(
        &mut self,
        committer: &Committer<'_>,
        offsets: &[(TopicPartition, OffsetCommitValue)],
        scope: &mut Scope<'_>,
    ) -> Result<(), ErrorCode> {
        let Committer {
            member_id, epoch, ..
        } = *committer;
        let for_version = |error| {
            if committer.knows_member_epochs {
                error
            } else {
                ErrorCode::ILLEGAL_GENERATION
            }
        };
        // A producer that predates KIP-447 names no member. Only its producer epoch fences it.
        let is_anonymous_producer =
            committer.producer.is_some() && member_id.is_empty() && committer.instance_id.is_none();
        let is_exempt = epoch < 0 && (self.membership.is_empty() || is_anonymous_producer);
        match &mut self.membership {
            Membership::Unsupported => Err(for_version(ErrorCode::GROUP_ID_NOT_FOUND)),
            _ if is_exempt => Ok(()),
            Membership::None => Err(for_version(ErrorCode::GROUP_ID_NOT_FOUND)),
            Membership::Classic(group) => group.admit_commit(committer, scope),
            Membership::Consumer(group) => {
                let member = group.members.find(member_id, None)?;
                let mut partitions = offsets.iter().map(|((_, index), it)| (it.topic_id, *index));
                if committer.producer.is_none()
                    && !committer.knows_member_epochs
                    && !member.is_classic()
                {
                    Err(ErrorCode::UNSUPPORTED_VERSION)
                } else if partitions.all(|partition| member.may_commit(partition, epoch)) {
                    Ok(())
                } else {
                    Err(for_version(member.stale_epoch_error()))
                }
            }
        }
    }

    fn write_offsets(
        &mut self,
        producer: Option<Producer>,
        offsets: Vec<(TopicPartition, OffsetCommitValue)>,
        scope: &mut Scope<'_>,
    ) -> Result<(), ErrorCode> {
        // The log would reject an oversized batch too, but that reloads the whole coordinator.
        let mut room = scope.batch_capacity();
        let mut records = Vec::new();
        for ((topic, index), value) in &offsets {
            // Only version 1 has an expiry time.
            let version = if value.expire_timestamp == -1 { 4 } else { 1 };
            let record = Key::Offset(topic.clone(), *index).record(scope.group_id, version, value);
            room = (room.checked_sub(size_in_batch(&record)))
                .ok_or(ErrorCode::INVALID_COMMIT_OFFSET_SIZE)?;
            records.push(record);
            scope.offset_topics.insert(topic.clone());
        }
        if let Some(producer) = producer {
            scope.out.write_transactional(producer, records);
        } else {
            scope.out.write(records);
            for (partition, value) in offsets {
                self.offsets.insert(partition, value, None);
            }
            self.create_for_offsets();
        }
        Ok(())
    }
}

impl Entry<'_> {
    fn validate(
        &self,
        scope: &Scope<'_>,
    ) -> Result<(TopicPartition, OffsetCommitValue), ErrorCode> {
        let topic = self.topic?;
        let partition = existing_partition(topic, self.index)?;
        let metadata = self.metadata.unwrap_or_default();
        // Despite the name of the setting, Kafka limits the length of the Java string.
        if metadata.encode_utf16().count() > scope.settings.offset_metadata_max_len {
            return Err(ErrorCode::OFFSET_METADATA_TOO_LARGE);
        }
        let value = OffsetCommitValue {
            offset: self.offset,
            leader_epoch: self.leader_epoch,
            metadata: metadata.into(),
            commit_timestamp: scope.now_ms,
            expire_timestamp: match self.retention_ms {
                -1 => -1,
                retention => scope.now_ms.saturating_add(retention),
            },
            topic_id: topic.id(),
            ..Default::default()
        };
        Ok((partition, value))
    }
}

/// Builds the OffsetCommit response, calling `next_error` for each partition in request order.
pub(crate) fn response(
    request: &OffsetCommitRequest,
    mut next_error: impl FnMut() -> ErrorCode,
) -> OffsetCommitResponse {
    let mut response = OffsetCommitResponse::default();
    for topic in &request.topics {
        let partitions = topic.partitions.iter();
        let partitions = partitions.map(|partition| OffsetCommitResponsePartition {
            partition_index: partition.partition_index,
            error_code: next_error().0,
            ..Default::default()
        });
        response.topics.push(OffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
            ..Default::default()
        });
    }
    response
}

/// Builds the TxnOffsetCommit response, calling `next_error` for each partition in request order.
pub(crate) fn txn_response(
    request: &TxnOffsetCommitRequest,
    mut next_error: impl FnMut() -> ErrorCode,
) -> TxnOffsetCommitResponse {
    let mut response = TxnOffsetCommitResponse::default();
    for topic in &request.topics {
        let partitions = topic.partitions.iter();
        let partitions = partitions.map(|partition| TxnOffsetCommitResponsePartition {
            partition_index: partition.partition_index,
            error_code: next_error().0,
            ..Default::default()
        });
        response.topics.push(TxnOffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
            ..Default::default()
        });
    }
    response
}
