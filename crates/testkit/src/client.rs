//! Raw requests, without version negotiation or retries.

use std::time::Duration;

use klamm_net::{Connection, ConnectionOptions, NetError, ServerAddress, TcpConnector};
use klamm_protocol::messages::describe_quorum::{
    DescribeQuorumRequest, RequestPartitionData, RequestTopicData,
};
use klamm_protocol::{ErrorCode, Request};
use tokio::time::Instant;

use crate::TIMEOUT;

/// Large enough for a response about 100,000 partitions.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// A failure of a scripted broker or of a request.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A connection failed or timed out.
    #[error(transparent)]
    Net(#[from] NetError),
    /// A response to the named request has an error code.
    #[error("{0} failed: {1}")]
    Code(&'static str, ErrorCode),
}

impl Error {
    /// Converts the error code of a response to `R` into a result.
    pub fn check<R: Request>(code: i16) -> Result<(), Self> {
        match ErrorCode(code) {
            ErrorCode::NONE => Ok(()),
            code => Err(Self::Code(R::NAME, code)),
        }
    }
}

/// A connection on which each request times out after [`TIMEOUT`]. Clones share the connection.
#[derive(Clone, Debug)]
pub struct Client(Connection);

impl From<Connection> for Client {
    fn from(connection: Connection) -> Self {
        Self(connection)
    }
}

impl Client {
    /// Opens a plaintext connection.
    pub async fn try_connect(server: &ServerAddress) -> Result<Self, NetError> {
        let connector = TcpConnector { timeout: TIMEOUT };
        let options = ConnectionOptions {
            max_frame_bytes: MAX_RESPONSE_BYTES,
            ..ConnectionOptions::default()
        };
        let connection = Connection::open(&connector, server, options, Instant::now() + TIMEOUT);
        connection.await.map(Self)
    }

    /// Opens a plaintext connection.
    pub async fn connect(server: &ServerAddress) -> Self {
        let client = Self::try_connect(server).await;
        client.unwrap_or_else(|error| panic!("{error}"))
    }

    /// Sends a request in the given version and waits for the response.
    pub async fn try_call_version<R: Request>(
        &self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, NetError> {
        let deadline = Instant::now() + TIMEOUT;
        let no_throttle = |_: &R::Response| Duration::ZERO;
        self.0.call(version, request, deadline, no_throttle).await
    }

    /// Sends a request in its latest stable version and waits for the response.
    pub async fn try_call<R: Request>(&self, request: &R) -> Result<R::Response, NetError> {
        self.try_call_version(R::STABLE.max, request).await
    }

    /// Sends a request in the given version and waits for the response.
    pub async fn call_version<R: Request>(&self, version: i16, request: &R) -> R::Response {
        let response = self.try_call_version(version, request).await;
        response.unwrap_or_else(|error| panic!("{} v{version} failed: {error}", R::NAME))
    }

    /// Sends a request in its latest stable version and waits for the response.
    pub async fn call<R: Request>(&self, request: &R) -> R::Response {
        self.call_version(R::STABLE.max, request).await
    }
}

/// Sends one request in its latest stable version on a new connection.
pub async fn call<R: Request>(server: &ServerAddress, request: &R) -> R::Response {
    Client::connect(server).await.call(request).await
}

/// A DescribeQuorum request for the metadata log.
pub fn describe_quorum_request() -> DescribeQuorumRequest {
    DescribeQuorumRequest {
        topics: vec![RequestTopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![RequestPartitionData::default()],
            ..Default::default()
        }],
        ..Default::default()
    }
}
