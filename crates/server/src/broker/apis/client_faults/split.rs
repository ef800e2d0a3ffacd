//! Splits a request, so that a fault fails only the selected topic, partition or group. Clients
//! batch unrelated partitions into one request, and the broker must still serve the others.

use klamm_protocol::messages::*;
use klamm_protocol::{PartitionIndex, Request, Uuid};

use super::failure::Injection;

/// A request whose parts can fail separately. By default, it has a single part.
pub(super) trait Split: Request {
    /// Keeps the selected parts, and returns a request with the others, if there are any.
    fn split_off(&mut self, _: &Injection<'_>) -> Option<Self> {
        None
    }

    /// Adds the response to other parts of the same request.
    fn merge(_response: &mut Self::Response, _other: Self::Response) {}
}

impl Split for consumer_group_heartbeat::ConsumerGroupHeartbeatRequest {}
impl Split for end_txn::EndTxnRequest {}
impl Split for heartbeat::HeartbeatRequest {}
impl Split for init_producer_id::InitProducerIdRequest {}
impl Split for join_group::JoinGroupRequest {}
impl Split for sync_group::SyncGroupRequest {}

/// Implements [`Split`] for requests that list topics and their partitions. A row has the fields
/// that identify a topic, the path to a request's partition index, and the path to a response's
/// partitions. Fields in braces are overridden in the remaining request.
macro_rules! split_by_partition {
    ($(
        $request:ty: ($name:ident $(, $id:ident)?)
        $topics:ident.$partitions:ident.$index:ident => $results:ident.$partition_results:ident
        $({ $field:ident: $value:expr })?;
    )*) => {$(
        impl Split for $request {
            fn split_off(&mut self, injection: &Injection<'_>) -> Option<Self> {
                injection.selector.topic.as_ref()?;
                let mut rest = self.clone();
                $(rest.$field = $value;)?
                for (request, keeps_selected) in [(self, true), (&mut rest, false)] {
                    request.$topics.retain_mut(|topic| {
                        let [id, ..] = [$(topic.$id,)? Uuid::ZERO];
                        let has_topic = injection.selects_topic(&topic.$name, id);
                        topic.$partitions.retain(|it| {
                            let index = Some(PartitionIndex(it.$index));
                            let has_partition = injection.selector.matches_partition(index);
                            (has_topic && has_partition) == keeps_selected
                        });
                        !topic.$partitions.is_empty()
                    });
                }
                (!rest.$topics.is_empty()).then_some(rest)
            }

            fn merge(response: &mut Self::Response, other: Self::Response) {
                for topic in other.$results {
                    let mut topics = response.$results.iter_mut();
                    match topics.find(|it| it.$name == topic.$name $(&& it.$id == topic.$id)?) {
                        Some(same) => same.$partition_results.extend(topic.$partition_results),
                        None => response.$results.push(topic),
                    }
                }
            }
        }
    )*};
}

split_by_partition! {
    produce::ProduceRequest: (name, topic_id)
        topic_data.partition_data.index => responses.partition_responses;
    // Apache Kafka responds at once if any partition has an error.
    fetch::FetchRequest: (topic, topic_id)
        topics.partitions.partition => responses.partitions { max_wait_ms: 0 };
    list_offsets::ListOffsetsRequest: (name)
        topics.partitions.partition_index => topics.partitions;
    offset_commit::OffsetCommitRequest: (name, topic_id)
        topics.partitions.partition_index => topics.partitions;
    txn_offset_commit::TxnOffsetCommitRequest: (name, topic_id)
        topics.partitions.partition_index => topics.partitions;
}

impl Split for metadata::MetadataRequest {
    fn split_off(&mut self, injection: &Injection<'_>) -> Option<Self> {
        let others = take_others(self.topics.as_mut()?, |topic| {
            injection.selects_topic(topic.name.as_deref().unwrap_or_default(), topic.topic_id)
        })?;
        Some(Self {
            topics: Some(others),
            ..self.clone()
        })
    }

    fn merge(response: &mut Self::Response, other: Self::Response) {
        response.topics.extend(other.topics);
    }
}

impl Split for find_coordinator::FindCoordinatorRequest {
    fn split_off(&mut self, injection: &Injection<'_>) -> Option<Self> {
        let coordinator_keys = take_others(&mut self.coordinator_keys, |key| {
            injection.selector.matches_group(Some(key))
        })?;
        Some(Self {
            coordinator_keys,
            ..self.clone()
        })
    }

    fn merge(response: &mut Self::Response, other: Self::Response) {
        response.coordinators.extend(other.coordinators);
    }
}

impl Split for offset_fetch::OffsetFetchRequest {
    fn split_off(&mut self, injection: &Injection<'_>) -> Option<Self> {
        let groups = take_others(&mut self.groups, |group| {
            injection.selector.matches_group(Some(&group.group_id))
        })?;
        Some(Self {
            groups,
            ..self.clone()
        })
    }

    fn merge(response: &mut Self::Response, other: Self::Response) {
        response.groups.extend(other.groups);
    }
}

/// Removes and returns the items that are not selected, if the list has both kinds.
fn take_others<T>(items: &mut Vec<T>, is_selected: impl Fn(&T) -> bool) -> Option<Vec<T>> {
    let is_mixed = items.iter().any(&is_selected) && !items.iter().all(&is_selected);
    is_mixed.then(|| items.extract_if(.., |it| !is_selected(it)).collect())
}
