//! The record types of `__consumer_offsets`.

use klamm_coordinator::{Record, ReplayError};
use klamm_protocol::data::group_coordinator::{
    ConsumerGroupMemberMetadataKey, GroupMetadataKey, OffsetCommitKey,
};
use klamm_protocol::{Message, SmallString};

/// The `expect` message for encoding a record. No string can be too long to encode: each was
/// decoded from a request or another record, or is a generated member id of bounded length.
const ENCODABLE: &str = "the strings of a record are within the protocol's limit";

pub(crate) const LEGACY_OFFSET_COMMIT: i16 = 0;
pub(crate) const OFFSET_COMMIT: i16 = 1;
pub(crate) const CLASSIC_GROUP: i16 = 2;
pub(crate) const GROUP_EPOCH: i16 = 3;
/// The record type of ConsumerGroupPartitionMetadata. Only Kafka 4.0 and earlier write such
/// records, but klamm still writes the tombstone when it deletes a group.
pub(crate) const PARTITION_METADATA: i16 = 4;
pub(crate) const MEMBER_METADATA: i16 = 5;
pub(crate) const ASSIGNMENT_EPOCH: i16 = 6;
pub(crate) const TARGET_ASSIGNMENT: i16 = 7;
pub(crate) const CURRENT_ASSIGNMENT: i16 = 8;
pub(crate) const SHARE_GROUP: i16 = 11;
pub(crate) const RESOLVED_REGEX: i16 = 16;
pub(crate) const STREAMS_GROUP: i16 = 17;

/// The part of a record key that follows the group id. Kafka has a schema for each record type, but
/// they share these three layouts.
#[derive(Clone, Debug)]
pub(crate) enum Key {
    /// The key of a record that occurs once per group. Holds the record type.
    Group(i16),
    /// The key of a per-member or per-regex record. Holds the record type, then the member id or
    /// the regular expression.
    Named(i16, SmallString),
    /// The topic and partition of a committed offset.
    Offset(SmallString, i32),
}

impl Key {
    /// Returns the group id and key of a record, or `None` if the coordinator ignores its type.
    pub(crate) fn decode(record: &Record) -> Result<Option<(SmallString, Self)>, ReplayError> {
        let kind = record.record_type()?;
        Ok(Some(match kind {
            LEGACY_OFFSET_COMMIT | OFFSET_COMMIT => {
                let key: OffsetCommitKey = record.decode_key()?;
                (key.group, Self::Offset(key.topic, key.partition))
            }
            CLASSIC_GROUP | GROUP_EPOCH | ASSIGNMENT_EPOCH | SHARE_GROUP | STREAMS_GROUP => {
                let key: GroupMetadataKey = record.decode_key()?;
                (key.group, Self::Group(kind))
            }
            MEMBER_METADATA | TARGET_ASSIGNMENT | CURRENT_ASSIGNMENT | RESOLVED_REGEX => {
                let key: ConsumerGroupMemberMetadataKey = record.decode_key()?;
                (key.group_id, Self::Named(kind, key.member_id))
            }
            _ => return Ok(None),
        }))
    }

    pub(crate) fn tombstone(self, group_id: &SmallString) -> Record {
        let group = group_id.clone();
        let record = match self {
            Self::Group(kind) => Record::tombstone(kind, &GroupMetadataKey { group }),
            Self::Named(kind, member_id) => {
                let key = ConsumerGroupMemberMetadataKey {
                    group_id: group,
                    member_id,
                };
                Record::tombstone(kind, &key)
            }
            Self::Offset(topic, partition) => {
                let key = OffsetCommitKey {
                    group,
                    topic,
                    partition,
                };
                Record::tombstone(OFFSET_COMMIT, &key)
            }
        };
        record.expect(ENCODABLE)
    }

    pub(crate) fn record(
        self,
        group_id: &SmallString,
        version: i16,
        value: &impl Message,
    ) -> Record {
        Record {
            value: Some(encode_versioned(version, value)),
            ..self.tombstone(group_id)
        }
    }
}

/// Encodes a message after its 16-bit version.
pub(crate) fn encode_versioned(version: i16, message: &impl Message) -> klamm_protocol::Bytes {
    let body = klamm_protocol::encode(message, version).expect(ENCODABLE);
    [&version.to_be_bytes(), &body[..]].concat().into()
}

/// An upper bound on the bytes that a record adds to a batch.
pub(crate) fn size_in_batch(record: &Record) -> usize {
    const FRAMING_BYTES: usize = 16;
    record.key.len() + record.value.as_ref().map_or(0, |value| value.len()) + FRAMING_BYTES
}
