use std::time::Duration;

use klamm_net::{Connection, ConnectionOptions, ServerAddress, TcpConnector};
use klamm_protocol::{ErrorCode, Request};
use tokio::time::Instant;

use crate::Result;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
/// A response for 100,000 partitions has several megabytes.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// A connection to a server.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    connection: Connection,
}

impl Client {
    pub(crate) async fn connect(address: &str) -> Result<Self> {
        let server: ServerAddress = address.parse()?;
        let connector = TcpConnector {
            timeout: REQUEST_TIMEOUT,
        };
        let options = ConnectionOptions {
            max_frame_bytes: MAX_RESPONSE_BYTES,
            ..ConnectionOptions::default()
        };
        let connection = Connection::open(&connector, &server, options, deadline()).await?;
        Ok(Self { connection })
    }

    /// Sends a request in its latest version, and waits for the response.
    pub(crate) async fn call<R: Request>(&self, request: &R) -> Result<R::Response> {
        let version = R::STABLE.max;
        let response = self
            .connection
            .call(version, request, deadline(), |_| Duration::ZERO);
        Ok(response
            .await
            .map_err(|error| format!("{}: {error}", R::NAME))?)
    }
}

fn deadline() -> Instant {
    Instant::now() + REQUEST_TIMEOUT
}

/// Converts an error code to an error about `what`.
pub(crate) fn check(what: &str, code: i16, text: Option<&str>) -> Result<()> {
    match ErrorCode(code) {
        ErrorCode::NONE => Ok(()),
        code => Err(format!("{what}: {code:?} {}", text.unwrap_or_default()).into()),
    }
}
