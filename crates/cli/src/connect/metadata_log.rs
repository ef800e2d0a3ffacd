//! Reads the metadata log from a controller.
//!
//! Requests use the default replica id, -1, so that the controller does not track this client as a
//! quorum observer.

mod snapshot;

use std::time::Duration;

use klamm_client::{ServerAddress, ServerVersions};
use klamm_explain::log::Cutter;
use klamm_metadata::{ApplyError, Image, RecordError};
use klamm_net::{Connection, ConnectionOptions, Connector, NetError, VersionsError};
use klamm_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use klamm_protocol::messages::fetch_snapshot::{
    FetchSnapshotRequest, RequestPartitionSnapshot, RequestSnapshotId, RequestTopicSnapshot,
};
use klamm_protocol::records::{RecordBatch, RecordsError};
use klamm_protocol::{ErrorCode, Request, SmallString};
use klamm_raft::{ControlError, METADATA_TOPIC, METADATA_TOPIC_ID};
use tokio::time::Instant;

pub(crate) use snapshot::SnapshotLoader;

const FETCH_BYTES: i32 = 1 << 20;

#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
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

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplayError {
    #[error(transparent)]
    Batch(#[from] RecordsError),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error("invalid record timestamp {0}")]
    Timestamp(i64),
    #[error("expected a batch at offset {expected}, found offset {found}")]
    Gap { expected: i64, found: i64 },
    #[error("the snapshot is incomplete: it does not end with a footer")]
    IncompleteSnapshot,
}

/// A connection to one controller.
pub(crate) struct Session {
    connection: Connection,
    versions: ServerVersions,
    timeout: Duration,
    /// The quorum's leader epoch, as of the latest response.
    epoch: i32,
    /// If set, a controller of another cluster rejects each fetch.
    pub(crate) cluster_id: Option<SmallString>,
}

impl FetchError {
    pub(crate) fn is_retriable(&self) -> bool {
        match self {
            Self::Net(error) => error.cause.is_retriable(),
            Self::Server(code) => code.is_retriable() || *code == ErrorCode::SNAPSHOT_NOT_FOUND,
            Self::NotLeader(_) | Self::NoData => true,
            Self::Replay(_) | Self::NotController => false,
        }
    }
}

impl From<VersionsError> for FetchError {
    fn from(error: VersionsError) -> Self {
        match error {
            VersionsError::Net(error) => Self::Net(error),
            VersionsError::Refused { code, .. } => Self::Server(code),
        }
    }
}

impl Session {
    /// Connects to a controller. `timeout` applies to this, and to each later request.
    pub(crate) async fn open(
        connector: &dyn Connector,
        server: &ServerAddress,
        options: &ConnectionOptions,
        timeout: Duration,
    ) -> Result<Self, FetchError> {
        let deadline = Instant::now() + timeout;
        let (connection, versions) =
            Connection::open_negotiated(connector, server, options, deadline).await?;
        if versions.offered(FetchSnapshotRequest::KEY).is_empty() {
            return Err(FetchError::NotController);
        }
        Ok(Self {
            connection,
            versions,
            timeout,
            epoch: 0,
            cluster_id: None,
        })
    }

    /// The quorum's leader epoch, as of the latest response.
    pub(crate) fn epoch(&self) -> i32 {
        self.epoch
    }

    pub(crate) async fn check_sasl_is_not_required(&self) -> Result<(), NetError> {
        let deadline = Instant::now() + self.timeout;
        let connection = &self.connection;
        connection
            .check_sasl_is_not_required(&self.versions, deadline)
            .await
    }

    /// Fetches the log from `fetch_offset`, without waiting for new records.
    pub(crate) async fn fetch(
        &mut self,
        fetch_offset: i64,
        last_fetched_epoch: i32,
    ) -> Result<PartitionData, FetchError> {
        match self.fetch_once(fetch_offset, last_fetched_epoch).await {
            // The rejection carried the current epoch.
            Err(FetchError::Server(ErrorCode::FENCED_LEADER_EPOCH)) => {
                self.fetch_once(fetch_offset, last_fetched_epoch).await
            }
            result => result,
        }
    }

    /// Fetches and loads a snapshot.
    pub(crate) async fn snapshot(&self, end_offset: i64, epoch: i32) -> Result<Image, FetchError> {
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

    async fn fetch_once(
        &mut self,
        fetch_offset: i64,
        last_fetched_epoch: i32,
    ) -> Result<PartitionData, FetchError> {
        let request = FetchRequest {
            cluster_id: self.cluster_id.clone(),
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

    /// Sends a request in the latest version that the controller supports.
    pub(crate) async fn call<R: Request>(&self, request: &R) -> Result<R::Response, FetchError> {
        let version = self.versions.latest::<R>(R::STABLE);
        let version = version.ok_or(FetchError::NotController)?;
        let deadline = Instant::now() + self.timeout;
        let response = self
            .connection
            .call(version, request, deadline, |_| Duration::ZERO);
        Ok(response.await?)
    }
}

/// Passes the complete batches below `high_watermark` to `apply`. A Raft fetch also returns
/// uncommitted batches, and may end with a partial one.
///
/// Returns the offset after the last complete batch, committed or not.
pub(crate) fn read_committed(
    records: &[u8],
    high_watermark: i64,
    mut apply: impl FnMut(&RecordBatch) -> Result<(), ReplayError>,
) -> Result<Option<i64>, ReplayError> {
    let mut cutter = Cutter::default();
    cutter.feed(records);
    let mut end = None;
    while let Some(piece) = cutter.next_batch() {
        let batch = RecordBatch::parse(piece.bytes)?;
        let last_offset = batch.header().last_offset().0;
        if last_offset < high_watermark {
            apply(&batch)?;
        }
        end = Some(last_offset.saturating_add(1));
    }
    Ok(end)
}

fn check(error_code: i16) -> Result<(), FetchError> {
    ErrorCode(error_code).ok().map_err(FetchError::Server)
}
