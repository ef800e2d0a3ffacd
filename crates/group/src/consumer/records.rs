//! Reads and writes the records of a consumer group.
//!
//! Apache Kafka validates the order of tombstones while loading: a member's assignments must be
//! deleted before its metadata, and the members and the assignment epoch before the group epoch.

use std::collections::BTreeMap;

use klamm_coordinator::{Record, ReplayError};
use klamm_protocol::SmallString;
use klamm_protocol::data::group_coordinator::{
    ConsumerGroupCurrentMemberAssignmentValue as CurrentValue,
    ConsumerGroupMetadataValue as EpochValue,
    ConsumerGroupTargetAssignmentMemberValue as TargetValue,
    ConsumerGroupTargetAssignmentMetadataValue as AssignmentEpochValue,
    consumer_group_current_member_assignment_value::TopicPartitions as CurrentTopic,
    consumer_group_target_assignment_member_value::TopicPartition as TargetTopic,
};

use super::{Assignment, ConsumerGroup, Member, MemberMetadata, MemberState};
use crate::assignor::{Partition, by_topic, flatten};
use crate::record::{
    ASSIGNMENT_EPOCH, CURRENT_ASSIGNMENT, GROUP_EPOCH, Key, MEMBER_METADATA, PARTITION_METADATA,
    RESOLVED_REGEX, TARGET_ASSIGNMENT,
};
use crate::scope::Scope;

impl ConsumerGroup {
    /// Replays a `__consumer_offsets` record. Tombstones for member assignments and for the
    /// assignment epoch are ignored, because the same batch also deletes the whole member or group.
    pub(crate) fn replay(&mut self, key: Key, record: &Record) -> Result<(), ReplayError> {
        match key {
            Key::Group(GROUP_EPOCH) => {
                if let Some(value) = record.decode_value::<EpochValue>()? {
                    self.epoch = value.epoch;
                    self.metadata_hash = value.metadata_hash;
                }
            }
            Key::Group(ASSIGNMENT_EPOCH) => {
                if let Some(value) = record.decode_value::<AssignmentEpochValue>()? {
                    self.assignment_epoch = value.assignment_epoch;
                }
            }
            Key::Named(MEMBER_METADATA, id) => match record.decode_value::<MemberMetadata>()? {
                Some(mut metadata) => {
                    metadata.subscribed_topic_names.sort();
                    self.members.entry(id).or_default().metadata = metadata;
                }
                None => drop(self.members.remove(&id)),
            },
            Key::Named(TARGET_ASSIGNMENT, id) => {
                if let Some(value) = record.decode_value::<TargetValue>()? {
                    let topics = value.topic_partitions.iter();
                    let target = flatten(topics.map(|it| (it.topic_id, &it.partitions[..])));
                    self.members.entry(id).or_default().target = target;
                }
            }
            Key::Named(CURRENT_ASSIGNMENT, id) => {
                if let Some(value) = record.decode_value()? {
                    self.members.entry(id).or_default().current = decode_assignment(&value);
                }
            }
            Key::Named(RESOLVED_REGEX, regex) => match record.decode_value()? {
                Some(value) => drop(self.regexes.insert(regex, value)),
                None => drop(self.regexes.remove(&regex)),
            },
            _ => {}
        }
        Ok(())
    }

    /// Writes the member and epoch records of a group that is new or was just upgraded from a
    /// classic group.
    pub(crate) fn store(&self, scope: &mut Scope<'_>) {
        for (id, member) in self.members.iter() {
            member.store(id, scope);
        }
        self.store_epoch(scope);
        self.store_assignment_epoch(scope);
    }

    pub(super) fn store_epoch(&self, scope: &mut Scope<'_>) {
        let value = EpochValue {
            epoch: self.epoch,
            metadata_hash: self.metadata_hash,
            ..Default::default()
        };
        scope.write(Key::Group(GROUP_EPOCH), 0, &value);
    }

    pub(super) fn store_assignment_epoch(&self, scope: &mut Scope<'_>) {
        let value = AssignmentEpochValue {
            assignment_epoch: self.assignment_epoch,
            assignment_timestamp: scope.now_ms,
            ..Default::default()
        };
        scope.write(Key::Group(ASSIGNMENT_EPOCH), 0, &value);
    }

    pub(crate) fn delete(&self, scope: &mut Scope<'_>) {
        for id in self.members.keys() {
            delete_member(id, scope);
        }
        for regex in self.regexes.keys() {
            scope.delete(Key::Named(RESOLVED_REGEX, regex.clone()));
        }
        for kind in [ASSIGNMENT_EPOCH, PARTITION_METADATA, GROUP_EPOCH] {
            scope.delete(Key::Group(kind));
        }
    }
}

pub(super) fn delete_member(id: &SmallString, scope: &mut Scope<'_>) {
    for kind in [CURRENT_ASSIGNMENT, TARGET_ASSIGNMENT, MEMBER_METADATA] {
        scope.delete(Key::Named(kind, id.clone()));
    }
}

impl Member {
    pub(super) fn store(&self, id: &SmallString, scope: &mut Scope<'_>) {
        self.store_metadata(id, scope);
        self.store_target(id, scope);
        self.store_current(id, scope);
    }

    pub(super) fn store_metadata(&self, id: &SmallString, scope: &mut Scope<'_>) {
        scope.write(Key::Named(MEMBER_METADATA, id.clone()), 0, &self.metadata);
    }

    pub(super) fn store_target(&self, id: &SmallString, scope: &mut Scope<'_>) {
        let topics = by_topic(self.target.iter()).map(|(topic_id, partitions)| TargetTopic {
            topic_id,
            partitions,
            ..Default::default()
        });
        let value = TargetValue {
            topic_partitions: topics.collect(),
            ..Default::default()
        };
        scope.write(Key::Named(TARGET_ASSIGNMENT, id.clone()), 0, &value);
    }

    pub(super) fn store_current(&self, id: &SmallString, scope: &mut Scope<'_>) {
        let value = CurrentValue {
            member_epoch: self.current.epoch,
            previous_member_epoch: self.current.previous_epoch,
            state: self.current.state as i8,
            assigned_partitions: encode_epochs(&self.current.assigned),
            partitions_pending_revocation: encode_epochs(&self.current.revoking),
            ..Default::default()
        };
        scope.write(Key::Named(CURRENT_ASSIGNMENT, id.clone()), 0, &value);
    }
}

fn encode_epochs(epochs: &BTreeMap<Partition, i32>) -> Vec<CurrentTopic> {
    let topics = by_topic(epochs.keys()).map(|(topic_id, partitions)| CurrentTopic {
        topic_id,
        assignment_epochs: Some(
            partitions
                .iter()
                .map(|&it| epochs[&(topic_id, it)])
                .collect(),
        ),
        partitions,
        ..Default::default()
    });
    topics.collect()
}

fn decode_assignment(value: &CurrentValue) -> Assignment {
    let decode_epochs = |topics: &[CurrentTopic]| {
        let partitions = topics.iter().flat_map(|topic| {
            // Older releases of Kafka store no epoch per partition.
            let stored = topic.assignment_epochs.iter().flatten().copied();
            let epochs = stored.chain(std::iter::repeat(value.member_epoch.max(0)));
            (topic.partitions.iter().map(|&it| (topic.topic_id, it))).zip(epochs)
        });
        partitions.collect()
    };
    Assignment {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state: match value.state {
            0 => MemberState::Stable,
            2 => MemberState::Unreleased,
            // This also reconciles a member whose state was added in a later release.
            _ => MemberState::Unrevoked,
        },
        assigned: decode_epochs(&value.assigned_partitions),
        revoking: decode_epochs(&value.partitions_pending_revocation),
    }
}
