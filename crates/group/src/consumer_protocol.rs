//! The subscriptions and assignments that consumers embed in JoinGroup and SyncGroup.

use klamm_metadata::Image;
use klamm_protocol::data::clients::consumer_protocol_assignment::TopicPartition;
use klamm_protocol::data::clients::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use klamm_protocol::{Bytes, Message, SmallString};

use crate::assignor::{Partition, Partitions, by_topic, flatten};
use crate::record::encode_versioned;

/// The protocol type of consumers.
pub(crate) const TYPE: &str = "consumer";

/// Decodes a consumer protocol subscription or assignment. An unknown newer version is decoded as
/// the latest known one, which is safe because new versions only append fields.
pub(crate) fn decode<M: Message>(bytes: &Bytes) -> Option<M> {
    decode_up_to(bytes, M::VERSIONS.max)
}

/// Decodes only the topic list of a subscription. The other fields are skipped because some clients
/// omit fields that their declared version requires.
pub(crate) fn decode_topics(bytes: &Bytes) -> Option<Vec<SmallString>> {
    Some(decode_up_to::<ConsumerProtocolSubscription>(bytes, 0)?.topics)
}

fn decode_up_to<M: Message>(bytes: &Bytes, max_version: i16) -> Option<M> {
    let version = version(bytes)?.min(max_version);
    Some(
        klamm_protocol::decode(&bytes.slice(2..), version)
            .ok()?
            .value,
    )
}

fn version(bytes: &[u8]) -> Option<i16> {
    bytes.first_chunk().copied().map(i16::from_be_bytes)
}

/// Encodes an assignment in the version of the member's subscription.
pub(crate) fn encode_assignment<'a>(
    partitions: impl Iterator<Item = &'a Partition>,
    subscription: &[u8],
    image: &Image,
) -> Bytes {
    let topics = by_topic(partitions).filter_map(|(topic_id, partitions)| {
        let topic = image.topics().by_id(topic_id)?.name().into();
        Some(TopicPartition { topic, partitions })
    });
    let assignment = ConsumerProtocolAssignment {
        assigned_partitions: topics.collect(),
        user_data: None,
    };
    let latest = ConsumerProtocolAssignment::VERSIONS.max;
    encode_versioned(
        version(subscription).unwrap_or(0).clamp(0, latest),
        &assignment,
    )
}

/// Replaces topic names with ids, and drops the topics that do not exist.
pub(crate) fn resolve<'a>(
    topics: impl Iterator<Item = (&'a SmallString, &'a [i32])>,
    image: &Image,
) -> Partitions {
    let id_of = |name: &str| Some(image.topics().by_name(name)?.id());
    flatten(topics.filter_map(|(name, partitions)| Some((id_of(name)?, partitions))))
}
