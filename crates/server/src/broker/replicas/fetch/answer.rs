//! The answer to a Fetch.

use std::collections::{BTreeSet, HashMap};

use klamm_metadata::Place;
use klamm_protocol::messages::fetch::{
    EpochEndOffset, FetchRequest, FetchResponse, FetchableTopicResponse, LeaderIdAndEpoch,
    NodeEndpoint, PartitionData,
};
use klamm_protocol::messages::request_header::RequestHeader;
use klamm_protocol::{BrokerId, ErrorCode, PartitionIndex, SmallString, Uuid};
use klamm_replica::Readable;

use super::super::Shared;
use super::super::records::leader_hint;
use super::is_error;
use super::look::{Found, Looked};
use super::run::FileRun;
use super::session::{Session, TopicKey};
use crate::rpc::{FileRegion, RequestError, Response, encode, encode_around};

/// The first version that tells where logs part, and who leads where another is asked.
const WITH_DIVERGING: i16 = 12;
/// The first version that tells where the leader listens (KIP-951).
const WITH_ENDPOINTS: i16 = 16;

/// The partitions of an answer.
pub(super) struct Partitions(Vec<Answered>);

/// What is said of a partition.
struct Answered {
    topic: TopicKey,
    data: PartitionData,
    /// Its records, where they are not in `data`.
    run: Option<Box<FileRun>>,
}

/// The answer to a Fetch, with records that are in files still.
#[derive(Debug)]
pub(crate) struct Fetched {
    response: FetchResponse,
    /// One for each partition of the response, in its order: the records that `response` does not have.
    runs: Vec<Option<Box<FileRun>>>,
}

impl Fetched {
    /// The answer where it has no partitions, but an error.
    pub(super) fn refused(error: ErrorCode) -> Self {
        Self {
            response: FetchResponse {
                error_code: error.0,
                ..FetchResponse::default()
            },
            runs: Vec::new(),
        }
    }

    /// Encodes it as the answer to the request with this header.
    pub(crate) fn encode(self, header: &RequestHeader) -> Result<Response, RequestError> {
        if self.runs.iter().all(Option::is_none) {
            return Ok(encode::<FetchRequest>(header, &self.response)?.into());
        }
        let lens = self.runs.iter().map(|run| Some(run.as_ref()?.len()));
        let lens: Vec<Option<usize>> = lens.collect();
        let gapped = encode_around::<FetchRequest>(header, &self.response, &lens)?;
        let runs = self.runs.into_iter().flatten();
        let runs = runs.map(|run| run as Box<dyn FileRegion>).collect();
        Ok(Response::with_regions(gapped, runs))
    }

    /// The response without what is in files.
    #[cfg(test)]
    pub(crate) fn response(&self) -> &FetchResponse {
        &self.response
    }

    /// The response with all records in it.
    #[cfg(test)]
    pub(crate) fn read(mut self) -> FetchResponse {
        let topics = self.response.responses.iter_mut();
        let partitions = topics.flat_map(|topic| &mut topic.partitions);
        for (partition, run) in partitions.zip(&self.runs) {
            if let Some(run) = run {
                let records = run.read(0, run.len());
                partition.records = Some(records.expect("the disk of a test gives it"));
            }
        }
        self.response
    }
}

impl Looked {
    /// What is said of the partitions. A session leaves out what has not changed.
    pub(super) fn answer(
        self,
        session: &mut Session,
        version: i16,
        is_incremental: bool,
    ) -> Partitions {
        let mut answered = Vec::new();
        for found in self.partitions {
            let (slot, told) = (found.slot, found.told());
            let has_records = !found.records.is_empty() || found.run.is_some();
            let Some(wanted) = session.at(slot) else {
                continue;
            };
            let (data, run) = data(wanted.asked.partition, found, version);
            let is_bad = is_error(ErrorCode(data.error_code));
            let is_news =
                has_records || is_bad || data.diverging_epoch.epoch >= 0 || wanted.told != told;
            // What follows an error is told in any case.
            wanted.told = told.filter(|_| !is_bad);
            if is_news || !is_incremental {
                answered.push(Answered {
                    topic: wanted.topic.clone(),
                    data,
                    run,
                });
            }
            if has_records {
                session.put_last(slot);
            }
        }
        Partitions(answered)
    }
}

fn data(index: i32, found: Found, version: i16) -> (PartitionData, Option<Box<FileRun>>) {
    let mut data = PartitionData {
        partition_index: index,
        high_watermark: -1,
        last_stable_offset: -1,
        log_start_offset: -1,
        preferred_read_replica: -1,
        records: Some(found.records),
        ..PartitionData::default()
    };
    match found.reply {
        Err(error) => data.error_code = error.0,
        Ok(reply) => {
            data.high_watermark = reply.high_watermark.0;
            data.last_stable_offset = reply.last_stable.0;
            data.log_start_offset = reply.log_start.0;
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
    (data, found.run)
}

impl Shared {
    /// The whole answer. Where another leads it says who, as far as the version can.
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
        let mut runs: Vec<Vec<Option<Box<FileRun>>>> = Vec::new();
        let mut places: HashMap<TopicKey, usize> = HashMap::new();
        for answered in partitions {
            let Answered {
                topic: key,
                mut data,
                run,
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
                runs.push(Vec::new());
                topics.len() - 1
            });
            topics[at].partitions.push(data);
            runs[at].push(run);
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
        let runs = runs.into_iter().flatten().collect();
        Fetched { response, runs }
    }
}
