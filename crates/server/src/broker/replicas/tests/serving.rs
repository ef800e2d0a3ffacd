//! A minimal server for inter-broker requests.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use klamm_protocol::messages::api_versions::{ApiVersion, ApiVersionsRequest, ApiVersionsResponse};
use klamm_protocol::messages::fetch::FetchRequest;
use klamm_protocol::messages::list_offsets::ListOffsetsRequest;
use klamm_protocol::{ApiKey, Request, frame};
use klamm_testkit::eventually;

use super::cluster::{LISTENER, place};
use crate::broker::replicas::Replicas;
use crate::broker::replicas::fetch::Fetched;
use crate::rpc::{Origin, RequestError, RequestResult, Service, decode, respond};

/// Serves only the APIs that followers use.
#[derive(Clone)]
pub(super) struct Serving {
    pub(super) id: i32,
    pub(super) replicas: Replicas,
    pub(super) leaders: Leaders,
}

/// The leaders' behaviour and request log. Clones share state.
#[derive(Clone)]
pub(super) struct Leaders {
    /// Whether the leaders mimic Apache Kafka.
    pub(super) is_apache: bool,
    /// The receiving broker and partition count of each Fetch.
    pub(super) fetches: Arc<Mutex<Vec<(i32, usize)>>>,
    /// Each partition index and leader epoch that a Fetch has named.
    pub(super) fetched_epochs: Arc<Mutex<HashSet<(i32, i32)>>>,
    /// The number of ListOffsets requests to fail by disconnecting.
    pub(super) breaks: Arc<Mutex<usize>>,
    /// The number of fetches repeated internally, per session.
    asked: Arc<Mutex<HashMap<i32, i32>>>,
}

impl Leaders {
    pub(super) fn new(is_apache: bool) -> Self {
        Self {
            is_apache,
            fetches: Arc::default(),
            fetched_epochs: Arc::default(),
            breaks: Arc::default(),
            asked: Arc::default(),
        }
    }

    /// Whether the connection breaks now.
    fn break_one(&self) -> bool {
        let mut left = self.breaks.lock().unwrap();
        let breaks = *left > 0;
        *left = left.saturating_sub(1);
        breaks
    }
}

impl Serving {
    /// Records the leader epochs in a request. A repeated request is delayed until the broker knows
    /// the epoch, so that a slow machine does not exhaust the follower's fast retries.
    async fn record_epochs(&self, request: &FetchRequest) {
        for partition in request.topics.iter().flat_map(|topic| &topic.partitions) {
            let (index, epoch) = (partition.partition, partition.current_leader_epoch);
            let is_new = self
                .leaders
                .fetched_epochs
                .lock()
                .unwrap()
                .insert((index, epoch));
            if self.leaders.is_apache && !is_new {
                let shared = Arc::clone(&self.replicas.0);
                let is_known = async move || {
                    let hosted = shared.hosted(place(index))?;
                    let known =
                        hosted.with(&shared.context(), |state| Ok(state.replica.leader_epoch()));
                    (known.ok()?.0 >= epoch).then_some(())
                };
                eventually("the leader to apply the epoch", is_known).await;
            }
        }
    }

    /// Handles a Fetch. To mimic Apache Kafka, a recalled fetch is repeated internally instead of
    /// being returned to the follower.
    async fn fetch(&self, mut request: FetchRequest, version: i16) -> Fetched {
        let named = request.topics.iter().map(|topic| topic.partitions.len());
        let leaders = &self.leaders;
        let fetches = (self.id, named.sum());
        leaders.fetches.lock().unwrap().push(fetches);
        self.record_epochs(&request).await;
        if !leaders.is_apache {
            return self.replicas.fetch(request, version, LISTENER).await;
        }
        let session = request.session_id;
        if request.session_epoch < 1 {
            let mut at_once = request.clone();
            (at_once.max_wait_ms, at_once.session_epoch) = (0, -1);
            let fetched = self.replicas.fetch(at_once, version, LISTENER).await;
            let topics = fetched.response().responses.iter();
            let mut partitions = topics.flat_map(|topic| &topic.partitions);
            if partitions.any(|partition| partition.error_code != 0) {
                return fetched;
            }
            return self.replicas.fetch(request, version, LISTENER).await;
        }
        let asked = leaders.asked.lock().unwrap().get(&session).copied();
        request.session_epoch += asked.unwrap_or(0);
        loop {
            let fetched = self
                .replicas
                .fetch(request.clone(), version, LISTENER)
                .await;
            let response = fetched.response();
            let is_nothing = response.responses.is_empty() && response.error_code == 0;
            if !is_nothing || response.session_id != session {
                return fetched;
            }
            *leaders.asked.lock().unwrap().entry(session).or_default() += 1;
            request.session_epoch += 1;
            request.topics.clear();
            request.forgotten_topics_data.clear();
        }
    }
}

impl Service for Serving {
    async fn serve(&self, _: Origin, frame: Bytes) -> RequestResult {
        let api = frame::peek_request(&frame).map_err(RequestError::NoHeader)?;
        let version = api.version;
        match api.key {
            ApiKey::API_VERSIONS => {
                let (header, _) = decode::<ApiVersionsRequest>(&frame)?;
                respond::<ApiVersionsRequest>(&header, &versions())
            }
            ApiKey::FETCH => {
                let (header, request) = decode::<FetchRequest>(&frame)?;
                self.fetch(request, version).await.encode(&header).map(Some)
            }
            ApiKey::LIST_OFFSETS => {
                if self.leaders.break_one() {
                    return Err(RequestError::Close);
                }
                let (header, request) = decode::<ListOffsetsRequest>(&frame)?;
                let response = self.replicas.list_offsets(request, version).await;
                respond::<ListOffsetsRequest>(&header, &response)
            }
            _ => Err(RequestError::Unsupported(api)),
        }
    }
}

fn versions() -> ApiVersionsResponse {
    let offered = |key: ApiKey, range: klamm_protocol::VersionRange| ApiVersion {
        api_key: key.0,
        min_version: range.min,
        max_version: range.max,
        ..ApiVersion::default()
    };
    ApiVersionsResponse {
        api_keys: vec![
            offered(ApiKey::FETCH, FetchRequest::STABLE),
            offered(ApiKey::LIST_OFFSETS, ListOffsetsRequest::STABLE),
            offered(ApiKey::API_VERSIONS, ApiVersionsRequest::STABLE),
        ],
        ..ApiVersionsResponse::default()
    }
}
