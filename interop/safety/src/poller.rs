//! Polls each broker for partition leaders and offsets.

use std::fmt;
use std::time::Duration;

use klamm_client::{ErrorCode, ServerAddress, TcpConnector};
use klamm_net::{Connection, ConnectionOptions, ServerVersions, VersionsError};
use klamm_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use klamm_protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use klamm_protocol::{Request, VersionRange};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::load::TOPIC;

const PAUSE: Duration = Duration::from_millis(30);
/// A paused broker does not respond.
const TIMEOUT: Duration = Duration::from_millis(500);
/// The versions that check the leader epoch and support OFFSET_NOT_AVAILABLE.
const LIST_OFFSETS: VersionRange = VersionRange::new(5, i16::MAX);
/// The versions that return the leader epoch.
const METADATA: VersionRange = VersionRange::new(7, i16::MAX);
const LATEST: i64 = -1;
const CONSUMER: i32 = -1;

/// A partition's leader and epoch in a broker's Metadata response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReportedLeader {
    pub(crate) broker: u32,
    pub(crate) partition: usize,
    pub(crate) epoch: i32,
    pub(crate) leader: i32,
}

/// The kind of offset that is requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OffsetKind {
    /// The high watermark, as returned to a consumer.
    HighWatermark,
    /// The log end offset, as returned to a follower.
    Log,
}

/// An offset that a leader returned. Times are relative to the start of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReportedOffset {
    pub(crate) broker: u32,
    pub(crate) partition: usize,
    pub(crate) epoch: i32,
    pub(crate) end: OffsetKind,
    pub(crate) offset: i64,
    pub(crate) sent_at: Duration,
    pub(crate) received_at: Duration,
}

impl fmt::Display for ReportedOffset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (from, to) = (self.sent_at.as_secs_f64(), self.received_at.as_secs_f64());
        write!(
            f,
            "broker {} returned {} for partition {} in epoch {} ({from:.3} s to {to:.3} s)",
            self.broker, self.offset, self.partition, self.epoch
        )
    }
}

/// All observations of one broker.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reports {
    /// Only the entries that differ from the partition's previous one.
    pub(crate) leaders: Vec<ReportedLeader>,
    pub(crate) offsets: Vec<ReportedOffset>,
}

/// The poller of one broker.
pub(crate) struct Poller {
    broker: u32,
    server: ServerAddress,
    began: Instant,
    reports: Reports,
    /// The latest leader and epoch, by partition.
    last: Vec<Option<ReportedLeader>>,
}

impl Poller {
    /// Times are measured from `began`.
    pub(crate) fn new(
        broker: u32,
        server: ServerAddress,
        partitions: usize,
        began: Instant,
    ) -> Self {
        Self {
            broker,
            server,
            began,
            reports: Reports::default(),
            last: vec![None; partitions],
        }
    }

    /// Polls until `stopped` is set.
    pub(crate) async fn run(mut self, stopped: watch::Receiver<bool>) -> Reports {
        while !*stopped.borrow() {
            // Retry if the broker is killed or paused.
            let _ = self.poll_until_failure(&stopped).await;
            sleep(PAUSE).await;
        }
        self.reports
    }

    async fn poll_until_failure(
        &mut self,
        stopped: &watch::Receiver<bool>,
    ) -> Result<(), VersionsError> {
        let (connection, versions) = connect(&self.server).await?;
        while !*stopped.borrow() {
            self.round(&connection, &versions).await?;
            sleep(PAUSE).await;
        }
        Ok(())
    }

    async fn round(
        &mut self,
        connection: &Connection,
        versions: &ServerVersions,
    ) -> Result<(), VersionsError> {
        let led = self.metadata(connection, versions).await?;
        if led.is_empty() {
            return Ok(());
        }
        // Any other broker's id makes it a follower's request.
        let follower = self.broker as i32 % 3 + 1;
        for (end, replica_id) in [
            (OffsetKind::HighWatermark, CONSUMER),
            (OffsetKind::Log, follower),
        ] {
            self.offsets(connection, versions, end, replica_id, &led)
                .await?;
        }
        Ok(())
    }

    /// Records the leaders. Returns the partitions that the broker claims to lead, and their
    /// epochs.
    async fn metadata(
        &mut self,
        connection: &Connection,
        versions: &ServerVersions,
    ) -> Result<Vec<(usize, i32)>, VersionsError> {
        let response = fetch_metadata(connection, versions).await?;
        let mut led = Vec::new();
        for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
            let reported = ReportedLeader {
                broker: self.broker,
                partition: partition.partition_index.unsigned_abs() as usize,
                epoch: partition.leader_epoch,
                leader: partition.leader_id,
            };
            let Some(last) = self.last.get_mut(reported.partition) else {
                continue;
            };
            if last.replace(reported) != Some(reported) {
                self.reports.leaders.push(reported);
            }
            if reported.leader == self.broker as i32 {
                led.push((reported.partition, reported.epoch));
            }
        }
        Ok(led)
    }

    async fn offsets(
        &mut self,
        connection: &Connection,
        versions: &ServerVersions,
        end: OffsetKind,
        replica_id: i32,
        led: &[(usize, i32)],
    ) -> Result<(), VersionsError> {
        let partitions = led.iter().map(|(index, epoch)| ListOffsetsPartition {
            partition_index: *index as i32,
            current_leader_epoch: *epoch,
            timestamp: LATEST,
            ..ListOffsetsPartition::default()
        });
        let request = ListOffsetsRequest {
            replica_id,
            topics: vec![ListOffsetsTopic {
                name: TOPIC.into(),
                partitions: partitions.collect(),
                ..ListOffsetsTopic::default()
            }],
            ..ListOffsetsRequest::default()
        };
        let sent_at = self.began.elapsed();
        let response = call(connection, versions, LIST_OFFSETS, &request).await?;
        let received_at = self.began.elapsed();
        for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
            let index = partition.partition_index.unsigned_abs() as usize;
            let epoch = led.iter().find(|(other, _)| *other == index);
            if let (ErrorCode::NONE, Some((_, epoch))) = (ErrorCode(partition.error_code), epoch) {
                self.reports.offsets.push(ReportedOffset {
                    broker: self.broker,
                    partition: index,
                    epoch: *epoch,
                    end,
                    offset: partition.offset,
                    sent_at,
                    received_at,
                });
            }
        }
        Ok(())
    }
}

/// Fetches a broker's metadata for the cluster and the topic.
pub(crate) async fn metadata(server: &ServerAddress) -> Result<MetadataResponse, VersionsError> {
    let (connection, versions) = connect(server).await?;
    fetch_metadata(&connection, &versions).await
}

pub(crate) async fn connect(
    server: &ServerAddress,
) -> Result<(Connection, ServerVersions), VersionsError> {
    let options = ConnectionOptions::default();
    let connector = TcpConnector { timeout: TIMEOUT };
    Connection::open_negotiated(&connector, server, &options, Instant::now() + TIMEOUT).await
}

async fn fetch_metadata(
    connection: &Connection,
    versions: &ServerVersions,
) -> Result<MetadataResponse, VersionsError> {
    let request = MetadataRequest {
        topics: Some(vec![MetadataRequestTopic {
            name: Some(TOPIC.into()),
            ..MetadataRequestTopic::default()
        }]),
        allow_auto_topic_creation: false,
        ..MetadataRequest::default()
    };
    call(connection, versions, METADATA, &request).await
}

pub(crate) async fn call<R: Request>(
    connection: &Connection,
    versions: &ServerVersions,
    needed: VersionRange,
    request: &R,
) -> Result<R::Response, VersionsError> {
    let version = versions.latest::<R>(needed);
    let version = version.expect("klamm's brokers support the required version");
    let deadline = Instant::now() + TIMEOUT;
    let response = connection.call(version, request, deadline, |_| Duration::ZERO);
    Ok(response.await?)
}
