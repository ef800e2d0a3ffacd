//! A connection to a leader.

use std::time::Duration;

use klamm_net::{Connection, ConnectionOptions, ServerAddress, ServerVersions, VersionsError};
use klamm_protocol::messages::fetch::{FetchRequest, FetchResponse, ReplicaState};
use klamm_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use klamm_protocol::{ApiKey, ErrorCode, Offset, Request, VersionRange};
use klamm_replica::LeaderOffsets;
use thiserror::Error;
use tokio::time::Instant;

use super::super::Shared;
use super::Fetcher;
use super::apply::Requested;
use super::session::{Draft, Session};

/// The Fetch versions with topic ids and the follower's broker epoch.
const FETCH_VERSIONS: VersionRange = VersionRange::new(15, i16::MAX);
/// The versions of ListOffsets that check the leader epoch.
const LIST_OFFSETS_VERSIONS: VersionRange = VersionRange::new(4, i16::MAX);
/// The special ListOffsets timestamp that requests the latest offset.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// A connection to the leader.
pub(super) struct Link {
    connection: Connection,
    fetch_version: i16,
    list_offsets_version: i16,
    pub(super) session: Session,
}

/// A fetch from the leader failed.
#[derive(Debug, Error)]
pub(super) enum FetchError {
    /// This broker has not registered.
    #[error("this broker is not registered yet")]
    NoEpoch,
    /// The metadata has no inter-broker endpoint for the leader.
    #[error("broker {leader} has no listener {listener}")]
    NoAddress { leader: i32, listener: String },
    /// The connection failed.
    #[error(transparent)]
    Net(#[from] VersionsError),
    /// The leader supports no usable API version.
    #[error("{server} supports no version of {api} that klamm's followers can use")]
    Version { server: ServerAddress, api: ApiKey },
    /// The response has a top-level error.
    #[error("Fetch from {server} failed with {code}")]
    Refused {
        server: ServerAddress,
        code: ErrorCode,
    },
}

impl Link {
    /// Connects to the leader.
    pub(super) async fn open(shared: &Shared, fetcher: &Fetcher) -> Result<Self, FetchError> {
        if shared.broker_epoch().0 < 0 {
            return Err(FetchError::NoEpoch);
        }
        let fetchers = &shared.fetchers;
        let image = shared.image();
        let leader = image.cluster().broker(fetcher.leader);
        let listener = leader.and_then(|leader| leader.listeners.get(&*fetchers.listener));
        let listener = listener.ok_or_else(|| FetchError::NoAddress {
            leader: fetcher.leader.0,
            listener: fetchers.listener.clone(),
        })?;
        let server = ServerAddress::new(&*listener.host, listener.port);
        let deadline = Instant::now() + shared.settings.fetch.timeout;
        let options = options(shared);
        let connector = &*fetchers.connector;
        let (connection, versions) =
            Connection::open_negotiated(connector, &server, &options, deadline).await?;
        Ok(Self {
            fetch_version: version::<FetchRequest>(&versions, FETCH_VERSIONS)?,
            list_offsets_version: version::<ListOffsetsRequest>(&versions, LIST_OFFSETS_VERSIONS)?,
            connection,
            session: Session::default(),
        })
    }

    /// Opens another connection to the same leader.
    pub(super) async fn another(&self, shared: &Shared) -> Result<Self, FetchError> {
        let deadline = Instant::now() + shared.settings.fetch.timeout;
        let connector = &*shared.fetchers.connector;
        let server = self.connection.server();
        let (connection, _) =
            Connection::open_negotiated(connector, server, &options(shared), deadline).await?;
        Ok(Self {
            connection,
            fetch_version: self.fetch_version,
            list_offsets_version: self.list_offsets_version,
            session: Session::default(),
        })
    }

    pub(super) fn is_closed(&self) -> bool {
        self.connection.is_closed()
    }

    /// Converts the top-level error code of a leader's response to a `FetchError`.
    pub(super) fn refused(&self, code: ErrorCode) -> FetchError {
        FetchError::Refused {
            server: self.connection.server().clone(),
            code,
        }
    }

    /// Sends a Fetch request and returns the response, which the leader may delay until it has
    /// records.
    pub(super) async fn fetch(
        &self,
        shared: &Shared,
        draft: Draft,
    ) -> Result<FetchResponse, FetchError> {
        let settings = &shared.settings.fetch;
        let request = FetchRequest {
            replica_state: ReplicaState {
                replica_id: shared.broker.0,
                replica_epoch: shared.broker_epoch().0,
                ..ReplicaState::default()
            },
            max_wait_ms: i32::try_from(settings.wait_max.as_millis()).unwrap_or(i32::MAX),
            min_bytes: settings.min_bytes,
            max_bytes: settings.response_max_bytes,
            session_id: draft.session_id,
            session_epoch: draft.session_epoch,
            topics: draft.topics,
            forgotten_topics_data: draft.forgotten,
            ..FetchRequest::default()
        };
        let deadline = Instant::now() + settings.wait_max + settings.timeout;
        let (connection, version) = (&self.connection, self.fetch_version);
        let answer = connection.call(version, &request, deadline, |_| Duration::ZERO);
        Ok(answer.await.map_err(VersionsError::from)?)
    }

    /// Requests a partition's log start and end offsets from the leader with ListOffsets. The inner
    /// error is the partition's error code.
    pub(super) async fn ends(
        &self,
        shared: &Shared,
        requested: &Requested,
    ) -> Result<Result<LeaderOffsets, ErrorCode>, FetchError> {
        let start = match self.offset(shared, requested, EARLIEST).await? {
            Ok(start) => start,
            Err(code) => return Ok(Err(code)),
        };
        let end = self.offset(shared, requested, LATEST).await?;
        Ok(end.map(|end| LeaderOffsets { start, end }))
    }

    async fn offset(
        &self,
        shared: &Shared,
        requested: &Requested,
        timestamp: i64,
    ) -> Result<Result<Offset, ErrorCode>, FetchError> {
        let partition = ListOffsetsPartition {
            partition_index: requested.hosted.place.index.0,
            current_leader_epoch: requested.fetch.leader_epoch.0,
            timestamp,
            ..ListOffsetsPartition::default()
        };
        let request = ListOffsetsRequest {
            replica_id: shared.broker.0,
            topics: vec![ListOffsetsTopic {
                name: requested.hosted.name.topic.as_str().into(),
                partitions: vec![partition],
                ..ListOffsetsTopic::default()
            }],
            ..ListOffsetsRequest::default()
        };
        let deadline = Instant::now() + shared.settings.fetch.timeout;
        let (connection, version) = (&self.connection, self.list_offsets_version);
        let answer = connection.call(version, &request, deadline, |_| Duration::ZERO);
        let response: ListOffsetsResponse = answer.await.map_err(VersionsError::from)?;
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        Ok(match partitions.next() {
            Some(answer) if answer.error_code == ErrorCode::NONE.0 => Ok(Offset(answer.offset)),
            Some(answer) => Err(ErrorCode(answer.error_code)),
            None => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
        })
    }
}

fn options(shared: &Shared) -> ConnectionOptions {
    ConnectionOptions {
        client_id: Some(format!("broker-{}-fetcher", shared.broker).into()),
        ..ConnectionOptions::default()
    }
}

fn version<R: Request>(versions: &ServerVersions, needed: VersionRange) -> Result<i16, FetchError> {
    versions
        .latest::<R>(needed)
        .ok_or_else(|| FetchError::Version {
            server: versions.server.clone(),
            api: R::KEY,
        })
}
