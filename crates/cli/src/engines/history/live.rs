//! Fetches the committed metadata log from the active controller.
//!
//! Requests use the default replica id, -1, so that the controller does not track this client as a
//! quorum observer.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_client::{ClientBuilder, ServerAddress, ServerVersions};
use klamm_explain::log::Cutter;
use klamm_metadata::Image;
use klamm_net::{Cause, Connection, ConnectionOptions, NetError, VersionsError};
use klamm_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use klamm_protocol::messages::fetch_snapshot::{
    FetchSnapshotRequest, RequestPartitionSnapshot, RequestSnapshotId, RequestTopicSnapshot,
};
use klamm_protocol::records::RecordBatch;
use klamm_protocol::{ErrorCode, Request};
use klamm_raft::{METADATA_TOPIC, METADATA_TOPIC_ID};
use tokio::time::{Instant, sleep};

use super::filter::Filter;
use super::replay::{History, Replay, ReplayError};
use super::snapshot::SnapshotLoader;
use crate::connect::Target;
use crate::ui::errors::Problem;

const FETCH_BYTES: i32 = 1 << 20;
const LISTENER_HINT: &str = "use --bootstrap-controller with the controller listener, or --dir";

#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error("{}", .0.cause)]
    Net(#[from] NetError),
    #[error(transparent)]
    Replay(#[from] ReplayError),
    #[error("the controller returned {0}")]
    Server(ErrorCode),
    #[error("not the active controller")]
    NotLeader(Option<ServerAddress>),
    #[error("not a KRaft controller listener")]
    NotController,
    #[error("the response lacks the requested data")]
    NoData,
}

impl FetchError {
    fn is_retriable(&self) -> bool {
        match self {
            Self::Net(error) => error.cause.is_retriable(),
            Self::Server(code) => code.is_retriable() || *code == ErrorCode::SNAPSHOT_NOT_FOUND,
            Self::NotLeader(_) | Self::NoData => true,
            Self::Replay(_) | Self::NotController => false,
        }
    }

    fn next_step(&self) -> &'static str {
        match self {
            Self::Server(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
                "grant this principal CLUSTER_ACTION on the cluster, or use --dir"
            }
            Self::Net(error) if error.to_string().contains("set security.protocol") => {
                "pass a client properties file with these settings to --command-config"
            }
            Self::NotController => LISTENER_HINT,
            Self::Replay(_) => "use --dir to see the history up to this record",
            _ => "check the controllers' addresses, security settings and quorum, or use --dir",
        }
    }
}

/// Fetches and replays the metadata log, trying each controller until it finds the active one.
/// Starts over if a failover or log retention interrupts the read.
pub(crate) async fn read(target: &Target, filter: &Filter) -> Result<History, Problem> {
    if !target.is_controllers() {
        return Err(Problem::misuse("brokers do not serve the metadata log").next(LISTENER_HINT));
    }
    let client = target.client();
    let deadline = Instant::now() + target.timeout();
    let mut servers = client.config.bootstrap.servers().to_vec();
    let mut failures = BTreeMap::new();
    loop {
        for server in servers.clone() {
            let error = match read_from(client, &server, filter).await {
                Ok(history) => return Ok(history),
                Err(error) => error,
            };
            failures.insert(server.to_string(), format!("{server}: {error}"));
            if !error.is_retriable() || Instant::now() >= deadline {
                return Err(Problem::failure("failed to fetch the metadata log")
                    .because(Vec::from_iter(failures.into_values()).join("\n"))
                    .next(error.next_step()));
            }
            if let FetchError::NotLeader(Some(leader)) = error
                && !servers.contains(&leader)
            {
                servers.insert(0, leader);
                break;
            }
        }
        sleep(client.config.retry_backoff).await;
    }
}

async fn read_from(
    client: &ClientBuilder,
    server: &ServerAddress,
    filter: &Filter,
) -> Result<History, FetchError> {
    let result = Session::open(client, server).await?.read(filter).await;
    // A listener that requires SASL closes the connection without an error.
    if matches!(result, Err(FetchError::Net(_)))
        && client.security.sasl().is_none()
        && let Ok(Session {
            connection,
            versions,
            timeout,
            ..
        }) = Session::open(client, server).await
        && let Err(error) = connection
            .check_sasl_is_not_required(&versions, Instant::now() + timeout)
            .await
        && matches!(error.cause, Cause::Security(_))
    {
        return Err(error.into());
    }
    result
}

/// A connection to one controller.
struct Session {
    connection: Connection,
    versions: ServerVersions,
    timeout: Duration,
    /// The quorum's leader epoch, as of the latest response.
    epoch: i32,
}

impl Session {
    async fn open(client: &ClientBuilder, server: &ServerAddress) -> Result<Self, FetchError> {
        let config = &client.config;
        let options = ConnectionOptions {
            client_id: Some(config.client_id.as_deref().unwrap_or("klamm").into()),
            max_frame_bytes: config.max_frame_bytes,
        };
        let timeout = config.request_timeout.min(config.default_api_timeout);
        let (connector, deadline) = (client.connector(), Instant::now() + timeout);
        let opened = Connection::open_negotiated(&*connector, server, &options, deadline).await;
        let (connection, versions) = opened.map_err(|error| match error {
            VersionsError::Net(error) => FetchError::Net(error),
            VersionsError::Refused { code, .. } => FetchError::Server(code),
        })?;
        if versions.offered(FetchSnapshotRequest::KEY).is_empty() {
            return Err(FetchError::NotController);
        }
        Ok(Self {
            connection,
            versions,
            timeout,
            epoch: 0,
        })
    }

    /// Replays the log from its start to the current high watermark.
    async fn read(mut self, filter: &Filter) -> Result<History, FetchError> {
        let first = match self.fetch(0, 0).await {
            // The rejection carried the current epoch.
            Err(FetchError::Server(ErrorCode::FENCED_LEADER_EPOCH)) => self.fetch(0, 0).await,
            result => result,
        }?;
        let (start, end) = (first.log_start_offset, first.high_watermark);
        if end < 0 {
            return Err(FetchError::NotLeader(None));
        }
        let (image, mut last_epoch) = if start > 0 {
            let epoch = self.oldest_snapshot_epoch(start).await?;
            (self.snapshot(start, epoch).await?, epoch)
        } else {
            (Image::new(), self.epoch)
        };
        let mut replay = Replay::new(image, start, filter);
        // A fetch at offset 0 is redirected to the latest snapshot, which would hide most of the
        // history. That offset holds only the quorum's first leader change.
        let mut offset = start.max(1);
        while offset < end {
            let response = self.fetch(offset, last_epoch).await?;
            replay_committed(&response.records.unwrap_or_default(), end, &mut replay)?;
            if replay.next_offset() <= offset {
                return Err(FetchError::NoData);
            }
            offset = replay.next_offset();
            // Committed records cannot diverge. Their real epoch would be redirected too, if it
            // is older than every snapshot.
            last_epoch = self.epoch;
        }
        Ok(replay.finish())
    }

    /// Finds the epoch of the KRaft snapshot at the log start offset.
    ///
    /// No API returns this epoch, so it is found by binary search. Each step fetches offset
    /// `log_start + 1` and sends a guess as `last_fetched_epoch`. The response contains a snapshot
    /// id if and only if the guess is too low.
    async fn oldest_snapshot_epoch(&mut self, log_start: i64) -> Result<i32, FetchError> {
        let (mut low, mut high) = (0, self.epoch);
        while low < high {
            let middle = low.midpoint(high);
            let response = self.fetch(log_start.saturating_add(1), middle).await?;
            if response.snapshot_id.end_offset >= 0 {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }

    async fn fetch(
        &mut self,
        fetch_offset: i64,
        last_fetched_epoch: i32,
    ) -> Result<PartitionData, FetchError> {
        let request = FetchRequest {
            max_bytes: FETCH_BYTES,
            topics: vec![FetchTopic {
                topic_id: METADATA_TOPIC_ID,
                partitions: vec![FetchPartition {
                    current_leader_epoch: self.epoch,
                    fetch_offset,
                    last_fetched_epoch,
                    partition_max_bytes: FETCH_BYTES,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = self.call(&request).await?;
        check(response.error_code)?;
        let mut partitions = response.responses.into_iter().flat_map(|t| t.partitions);
        let partition = partitions.next().ok_or(FetchError::NoData)?;
        let leader = &partition.current_leader;
        self.epoch = self.epoch.max(leader.leader_epoch);
        if ErrorCode(partition.error_code) == ErrorCode::NOT_LEADER_OR_FOLLOWER {
            let address = response
                .node_endpoints
                .iter()
                .find(|node| node.node_id == leader.leader_id)
                .and_then(|node| Some(ServerAddress::new(&*node.host, node.port.try_into().ok()?)));
            return Err(FetchError::NotLeader(address));
        }
        check(partition.error_code)?;
        Ok(partition)
    }

    async fn snapshot(&self, end_offset: i64, epoch: i32) -> Result<Image, FetchError> {
        let mut loader = SnapshotLoader::default();
        let mut position = 0;
        loop {
            let request = FetchSnapshotRequest {
                max_bytes: FETCH_BYTES,
                topics: vec![RequestTopicSnapshot {
                    name: METADATA_TOPIC.into(),
                    partitions: vec![RequestPartitionSnapshot {
                        current_leader_epoch: self.epoch,
                        snapshot_id: RequestSnapshotId {
                            end_offset,
                            epoch,
                            ..Default::default()
                        },
                        position,
                        ..Default::default()
                    }],
                    ..Default::default()
                }],
                ..Default::default()
            };
            let response = self.call(&request).await?;
            check(response.error_code)?;
            let mut chunks = response.topics.iter().flat_map(|topic| &topic.partitions);
            let chunk = chunks.next().ok_or(FetchError::NoData)?;
            check(chunk.error_code)?;
            loader.feed(&chunk.unaligned_records)?;
            position += chunk.unaligned_records.len() as i64;
            if position >= chunk.size || chunk.unaligned_records.is_empty() {
                return Ok(loader.finish()?);
            }
        }
    }

    async fn call<R: Request>(&self, request: &R) -> Result<R::Response, FetchError> {
        let version = self.versions.latest::<R>(R::STABLE);
        let version = version.ok_or(FetchError::NotController)?;
        let deadline = Instant::now() + self.timeout;
        let response = self
            .connection
            .call(version, request, deadline, |_| Duration::ZERO);
        Ok(response.await?)
    }
}

/// Replays the complete batches below `high_watermark`. A Raft fetch also returns uncommitted
/// batches, and may end with a partial one.
fn replay_committed(
    records: &[u8],
    high_watermark: i64,
    replay: &mut Replay<'_>,
) -> Result<(), ReplayError> {
    let mut cutter = Cutter::default();
    cutter.feed(records);
    while let Some(piece) = cutter.next_batch() {
        let batch = RecordBatch::parse(piece.bytes)?;
        if batch.header().last_offset().0 >= high_watermark {
            break;
        }
        replay.batch(&batch)?;
    }
    Ok(())
}

fn check(error_code: i16) -> Result<(), FetchError> {
    ErrorCode(error_code).ok().map_err(FetchError::Server)
}
