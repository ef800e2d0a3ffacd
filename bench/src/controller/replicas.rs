//! The responses of scripted brokers to replica probes.
//!
//! Every partition with a leader has constant writes, which causes the most probe traffic. The last
//! known leader of an offline partition has lost half of its log.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Instant;

use bytes::Bytes;
use klamm_metadata::{Image, Partition};
use klamm_protocol::messages::api_versions::{ApiVersion, ApiVersionsRequest, ApiVersionsResponse};
use klamm_protocol::messages::fetch::{
    EpochEndOffset, FetchPartition, FetchRequest, FetchResponse, FetchTopic,
    FetchableTopicResponse, PartitionData,
};
use klamm_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic, ListOffsetsTopicResponse,
};
use klamm_protocol::messages::metadata::MetadataRequest;
use klamm_protocol::{BrokerId, EpochEnd, ErrorCode, PartitionIndex, Request, frame};
use klamm_testkit::MetadataFollower;

use crate::Result;

/// The replica id with which the shared copy of the metadata is fetched.
const OBSERVER: i32 = 1;
/// The ListOffsets timestamp of the log start offset.
const EARLIEST: i64 = -2;
/// The end offset of a complete log of an offline partition.
const OFFLINE_END: i64 = 1 << 40;

/// One copy of the metadata for all brokers. A thread keeps it current until it is dropped.
pub(super) struct SharedMetadata {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    latest: Mutex<(Image, Option<EpochEnd>)>,
    is_stopping: AtomicBool,
    started: Instant,
}

/// The replicas of one broker.
#[derive(Clone)]
pub(super) struct Replicas {
    broker: BrokerId,
    shared: Arc<Shared>,
    traffic: Arc<Mutex<Traffic>>,
}

/// The ListOffsets and Fetch requests that a broker has served.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Traffic {
    pub(super) requests: usize,
    pub(super) partitions: usize,
    /// The size of the requests and their responses.
    pub(super) bytes: usize,
}

impl SharedMetadata {
    pub(super) fn follow(controller: &str) -> Result<Self> {
        let (controller, runtime) = (controller.parse()?, crate::runtime()?);
        let shared = Arc::new(Shared {
            latest: Mutex::new((Image::new(), None)),
            is_stopping: AtomicBool::new(false),
            started: Instant::now(),
        });
        let published = Arc::clone(&shared);
        let follow = async move {
            let mut follower = MetadataFollower::connect(&controller, OBSERVER).await;
            while !published.is_stopping.load(Ordering::Relaxed) {
                follower.fetch(500).await;
                *lock(&published.latest) = (follower.image().clone(), Some(follower.log_end()));
            }
        };
        let thread = Some(std::thread::spawn(move || runtime.block_on(follow)));
        Ok(Self { shared, thread })
    }

    /// The image, and the end of the log from which it was built.
    pub(super) fn latest(&self) -> (Image, Option<EpochEnd>) {
        lock(&self.shared.latest).clone()
    }

    pub(super) fn replicas(&self, broker: i32) -> Replicas {
        Replicas {
            broker: BrokerId(broker),
            shared: Arc::clone(&self.shared),
            traffic: Arc::default(),
        }
    }
}

impl Drop for SharedMetadata {
    fn drop(&mut self) {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        // A panic has already been printed.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

impl Replicas {
    /// Returns the traffic since the last call.
    pub(super) fn take_traffic(&self) -> Traffic {
        std::mem::take(&mut lock(&self.traffic))
    }

    pub(super) fn respond(&self, request: &Bytes) -> Option<Bytes> {
        let image = lock(&self.shared.latest).0.clone();
        let response = match frame::peek_request(request).ok()?.key {
            ApiVersionsRequest::KEY => return reply(request, api_versions),
            ListOffsetsRequest::KEY => reply(request, |it| self.list_offsets(&image, it))?,
            FetchRequest::KEY => reply(request, |it| self.fetch(&image, it))?,
            _ => return None,
        };
        let mut traffic = lock(&self.traffic);
        traffic.requests += 1;
        traffic.bytes += request.len() + response.len();
        Some(response)
    }

    fn list_offsets(&self, image: &Image, request: ListOffsetsRequest) -> ListOffsetsResponse {
        let topic = |topic: ListOffsetsTopic| {
            lock(&self.traffic).partitions += topic.partitions.len();
            let known = image.topics().by_name(&topic.name);
            let offset = |wanted: &ListOffsetsPartition| {
                let mut response = ListOffsetsPartitionResponse {
                    partition_index: wanted.partition_index,
                    ..Default::default()
                };
                match known.and_then(|it| it.partition(PartitionIndex(wanted.partition_index))) {
                    None => response.error_code = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0,
                    Some(_) if wanted.timestamp == EARLIEST => response.offset = 0,
                    Some(partition) => {
                        response.offset = self.end_offset(partition);
                        response.leader_epoch = partition.leader_epoch().0;
                    }
                }
                response
            };
            ListOffsetsTopicResponse {
                partitions: topic.partitions.iter().map(offset).collect(),
                name: topic.name,
                ..Default::default()
            }
        };
        ListOffsetsResponse {
            topics: request.topics.into_iter().map(topic).collect(),
            ..Default::default()
        }
    }

    /// Responds to a lookup of a leader epoch's end offset. All records are in epoch 0.
    fn fetch(&self, image: &Image, request: FetchRequest) -> FetchResponse {
        let topic = |topic: FetchTopic| {
            lock(&self.traffic).partitions += topic.partitions.len();
            let known = image.topics().by_name(&topic.topic);
            let epoch_end = |wanted: &FetchPartition| {
                let mut response = PartitionData {
                    partition_index: wanted.partition,
                    ..Default::default()
                };
                match known.and_then(|it| it.partition(PartitionIndex(wanted.partition))) {
                    None => response.error_code = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0,
                    Some(partition) => {
                        response.diverging_epoch = EpochEndOffset {
                            epoch: 0,
                            end_offset: self.end_offset(partition),
                            ..Default::default()
                        };
                    }
                }
                response
            };
            FetchableTopicResponse {
                partitions: topic.partitions.iter().map(epoch_end).collect(),
                topic: topic.topic,
                ..Default::default()
            }
        };
        FetchResponse {
            responses: request.topics.into_iter().map(topic).collect(),
            ..Default::default()
        }
    }

    fn end_offset(&self, partition: &Partition) -> i64 {
        match partition.leader().known() {
            Some(_) => OFFLINE_END + self.shared.started.elapsed().as_millis() as i64,
            None if partition.last_known_elr().contains(&self.broker) => OFFLINE_END / 2,
            None => OFFLINE_END,
        }
    }
}

fn api_versions(_: ApiVersionsRequest) -> ApiVersionsResponse {
    fn offer<R: Request>() -> ApiVersion {
        ApiVersion {
            api_key: R::KEY.0,
            min_version: R::STABLE.min,
            max_version: R::STABLE.max,
            ..Default::default()
        }
    }
    ApiVersionsResponse {
        // A client recognizes a broker by its Metadata API.
        api_keys: vec![
            offer::<ApiVersionsRequest>(),
            offer::<MetadataRequest>(),
            offer::<ListOffsetsRequest>(),
            offer::<FetchRequest>(),
        ],
        ..Default::default()
    }
}

fn reply<R: Request>(request: &Bytes, handle: impl FnOnce(R) -> R::Response) -> Option<Bytes> {
    let (header, request) = frame::decode_request::<R>(request).ok()?;
    let (id, version) = (header.correlation_id, header.request_api_version);
    let response = frame::encode_response::<R>(id, version, &handle(request.value));
    Some(response.ok()?.into_bytes())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
