//! Builds and encodes Fetch responses.

use std::collections::{BTreeSet, HashMap};

use klamm_metadata::Place;
use klamm_protocol::messages::fetch::{
    AbortedTransaction, EpochEndOffset, FetchRequest, FetchResponse, FetchableTopicResponse,
    LeaderIdAndEpoch, NodeEndpoint, PartitionData,
};
use klamm_protocol::messages::request_header::RequestHeader;
use klamm_protocol::{BrokerId, ErrorCode, PartitionIndex, SmallString, Uuid};
use klamm_replica::Readable;

use super::super::Shared;
use super::super::records::leader_hint;
use super::is_error;
use super::region::SegmentRegion;
use super::scan::{PartitionScan, Scanned};
use super::session::{Session, TopicKey};
use crate::rpc::{FileRegion, RequestError, Response, encode, encode_around};

/// The first Fetch version whose clients know KAFKA_STORAGE_ERROR.
const WITH_STORAGE_ERROR: i16 = 6;
/// The first Fetch version whose response has the diverging epoch and current leader fields.
const WITH_DIVERGING: i16 = 12;
/// The first Fetch version whose response includes leader endpoints (KIP-951).
const WITH_ENDPOINTS: i16 = 16;

/// The partitions of a response.
pub(super) struct Partitions(Vec<PartitionResponse>);

/// One partition's response.
struct PartitionResponse {
    topic: TopicKey,
    data: PartitionData,
    /// The records, if they are sent from a file instead of `data`.
    region: Option<Box<SegmentRegion>>,
}

/// A Fetch response whose records may still be in segment files.
#[derive(Debug)]
pub(crate) struct Fetched {
    response: FetchResponse,
    /// For each partition in response order, the segment file range to send by zero-copy, if any.
    regions: Vec<Option<Box<SegmentRegion>>>,
}

impl Fetched {
    /// A response with a top-level error and no partitions.
    pub(super) fn refused(error: ErrorCode) -> Self {
        Self {
            response: FetchResponse {
                error_code: error.0,
                ..FetchResponse::default()
            },
            regions: Vec::new(),
        }
    }

    /// Encodes the response to the request with this header.
    pub(crate) fn encode(self, header: &RequestHeader) -> Result<Response, RequestError> {
        if self.regions.iter().all(Option::is_none) {
            return Ok(encode::<FetchRequest>(header, &self.response)?.into());
        }
        let lens = self
            .regions
            .iter()
            .map(|region| Some(region.as_ref()?.len()));
        let lens: Vec<Option<usize>> = lens.collect();
        let gapped = encode_around::<FetchRequest>(header, &self.response, &lens)?;
        let regions = self.regions.into_iter().flatten();
        let regions = regions
            .map(|region| region as Box<dyn FileRegion>)
            .collect();
        Ok(Response::with_regions(gapped, regions))
    }

    /// The Fetch response, without the records that are still in segment files.
    #[cfg(test)]
    pub(crate) fn response(&self) -> &FetchResponse {
        &self.response
    }

    /// The response with its file regions read into memory.
    #[cfg(test)]
    pub(crate) fn read(mut self) -> FetchResponse {
        let topics = self.response.responses.iter_mut();
        let partitions = topics.flat_map(|topic| &mut topic.partitions);
        for (partition, region) in partitions.zip(&self.regions) {
            if let Some(region) = region {
                let records = region.slice().bytes();
                partition.records =
                    Some(records.expect("failed to read the fetched range from its segment file"));
            }
        }
        self.response
    }
}

impl Scanned {
    /// Builds the partition responses. An incremental fetch omits unchanged partitions.
    pub(super) fn into_partitions(
        self,
        session: &mut Session,
        version: i16,
        is_incremental: bool,
    ) -> Partitions {
        let mut answered = Vec::new();
        for found in self.partitions {
            let (slot, reported) = (found.slot, found.reported());
            let has_records = !found.records.is_empty() || found.region.is_some();
            let Some(wanted) = session.at(slot) else {
                continue;
            };
            let (data, region) = data(wanted.asked.partition, found, version);
            let is_bad = is_error(ErrorCode(data.error_code));
            let has_changed = has_records
                || is_bad
                || data.diverging_epoch.epoch >= 0
                || data.preferred_read_replica >= 0
                || wanted.reported != reported;
            // After an error, always include the partition in the next response.
            wanted.reported = reported.filter(|_| !is_bad);
            if has_changed || !is_incremental {
                answered.push(PartitionResponse {
                    topic: wanted.topic.clone(),
                    data,
                    region,
                });
            }
            if has_records {
                session.put_last(slot);
            }
        }
        Partitions(answered)
    }
}

fn data(
    index: i32,
    found: PartitionScan,
    version: i16,
) -> (PartitionData, Option<Box<SegmentRegion>>) {
    let mut data = PartitionData {
        partition_index: index,
        high_watermark: -1,
        last_stable_offset: -1,
        log_start_offset: -1,
        preferred_read_replica: found.preferred_read_replica.map_or(-1, |id| id.0),
        records: Some(found.records),
        ..PartitionData::default()
    };
    match found.reply {
        Err(ErrorCode::KAFKA_STORAGE_ERROR) if version < WITH_STORAGE_ERROR => {
            data.error_code = ErrorCode::NOT_LEADER_OR_FOLLOWER.0;
        }
        Err(error) => data.error_code = error.0,
        Ok(reply) => {
            data.high_watermark = reply.high_watermark.0;
            data.last_stable_offset = reply.last_stable.0;
            data.log_start_offset = reply.log_start.0;
            data.aborted_transactions = found.aborted.map(|aborted| {
                aborted
                    .iter()
                    .map(|transaction| AbortedTransaction {
                        producer_id: transaction.producer_id,
                        first_offset: transaction.first_offset,
                        ..AbortedTransaction::default()
                    })
                    .collect()
            });
            if let Readable::Diverging(end) = reply.found
                && version >= WITH_DIVERGING
            {
                data.diverging_epoch = EpochEndOffset {
                    epoch: end.epoch.0,
                    end_offset: end.end.0,
                    ..EpochEndOffset::default()
                };
            }
        }
    }
    (data, found.region)
}

impl Shared {
    /// Builds the full response, with leader hints if the version supports them.
    pub(super) fn fetch_response(
        &self,
        Partitions(partitions): Partitions,
        session_id: i32,
        version: i16,
        listener: &str,
    ) -> Fetched {
        let image = self.image();
        let mut leaders: BTreeSet<BrokerId> = BTreeSet::new();
        let mut topics: Vec<FetchableTopicResponse> = Vec::new();
        let mut regions: Vec<Vec<Option<Box<SegmentRegion>>>> = Vec::new();
        let mut places: HashMap<TopicKey, usize> = HashMap::new();
        for answered in partitions {
            let PartitionResponse {
                topic: key,
                mut data,
                region,
            } = answered;
            let id = match &key {
                TopicKey::Id(id) => Some(*id),
                TopicKey::Name(name) => image.topics().by_name(name).map(|topic| topic.id()),
            };
            if version >= WITH_DIVERGING
                && let Some(topic) = id
                && let Some((leader, epoch)) = leader_hint(
                    &image,
                    Place {
                        topic,
                        index: PartitionIndex(data.partition_index),
                    },
                    ErrorCode(data.error_code),
                )
            {
                leaders.extend(leader.known());
                data.current_leader = LeaderIdAndEpoch {
                    leader_id: leader.0,
                    leader_epoch: epoch.0,
                    ..LeaderIdAndEpoch::default()
                };
            }
            let at = *places.entry(key.clone()).or_insert_with(|| {
                let (topic, topic_id) = match key {
                    TopicKey::Id(id) => (SmallString::new(), id),
                    TopicKey::Name(name) => (name, Uuid::ZERO),
                };
                topics.push(FetchableTopicResponse {
                    topic,
                    topic_id,
                    ..FetchableTopicResponse::default()
                });
                regions.push(Vec::new());
                topics.len() - 1
            });
            topics[at].partitions.push(data);
            regions[at].push(region);
        }
        let endpoint = |id: &BrokerId| {
            let broker = image.cluster().broker(*id)?;
            let at = broker.listeners.get(listener)?;
            Some(NodeEndpoint {
                node_id: id.0,
                host: (&*at.host).into(),
                port: at.port.into(),
                rack: broker.rack.as_deref().map(Into::into),
                ..NodeEndpoint::default()
            })
        };
        let node_endpoints = match version >= WITH_ENDPOINTS {
            true => leaders.iter().filter_map(endpoint).collect(),
            false => Vec::new(),
        };
        let response = FetchResponse {
            session_id,
            responses: topics,
            node_endpoints,
            ..FetchResponse::default()
        };
        let regions = regions.into_iter().flatten().collect();
        Fetched { response, regions }
    }
}
