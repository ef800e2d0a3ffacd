use std::str::FromStr;
use std::time::Duration;

use klamm_net::{DEFAULT_MAX_FRAME_BYTES, ParseAddressError, ServerAddress, TcpConnector};

/// The initial servers, from which the client discovers the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Bootstrap {
    /// Brokers, Kafka's `bootstrap.servers`.
    Brokers(Vec<ServerAddress>),
    /// Controllers, Kafka's `bootstrap.controllers` (KIP-919). Calls bypass the brokers.
    /// Controllers do not serve Metadata, so the client cannot describe topics, produce or consume.
    Controllers(Vec<ServerAddress>),
}

impl Bootstrap {
    /// The servers' addresses.
    pub fn servers(&self) -> &[ServerAddress] {
        match self {
            Self::Brokers(servers) | Self::Controllers(servers) => servers,
        }
    }
}

/// Client settings, with Kafka's names and defaults. For TLS and SASL, see
/// [`ClientBuilder`](crate::ClientBuilder).
///
/// A list of brokers parses to the default settings:
///
/// ```
/// let config: klamm_client::ClientConfig = "kafka-1:9092,kafka-2:9092".parse()?;
/// assert_eq!(config.bootstrap.servers().len(), 2);
/// # Ok::<(), klamm_client::ParseAddressError>(())
/// ```
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// The initial servers.
    pub bootstrap: Bootstrap,
    /// `client.id`: identifies the client in server logs, metrics and quotas. `None` sends `klamm`.
    pub client_id: Option<String>,
    /// `request.timeout.ms`: how long to wait for a response before abandoning the connection.
    pub request_timeout: Duration,
    /// `default.api.timeout.ms`: the timeout of a call including retries, unless its options set
    /// one.
    pub default_api_timeout: Duration,
    /// `retries`: the maximum number of retries within the call's deadline.
    pub retries: u32,
    /// `retry.backoff.ms`: the initial retry backoff, which doubles with each attempt.
    pub retry_backoff: Duration,
    /// `retry.backoff.max.ms`: the maximum retry backoff.
    pub retry_backoff_max: Duration,
    /// `reconnect.backoff.ms`: the initial reconnect backoff, which doubles with each attempt.
    pub reconnect_backoff: Duration,
    /// `reconnect.backoff.max.ms`: the maximum reconnect backoff.
    pub reconnect_backoff_max: Duration,
    /// `socket.connection.setup.timeout.ms`: the connect timeout for each address of a host.
    pub connect_timeout: Duration,
    /// The maximum response size, in bytes.
    pub max_frame_bytes: usize,
}

impl ClientConfig {
    /// Kafka's defaults, with a maximum response size of 100 MiB.
    pub fn new(bootstrap: Bootstrap) -> Self {
        Self {
            bootstrap,
            client_id: None,
            request_timeout: Duration::from_secs(30),
            default_api_timeout: Duration::from_secs(60),
            retries: i32::MAX as u32,
            retry_backoff: Duration::from_millis(100),
            retry_backoff_max: Duration::from_secs(1),
            reconnect_backoff: Duration::from_millis(50),
            reconnect_backoff_max: Duration::from_secs(1),
            connect_timeout: TcpConnector::DEFAULT_TIMEOUT,
            max_frame_bytes: DEFAULT_MAX_FRAME_BYTES,
        }
    }
}

impl FromStr for ClientConfig {
    type Err = ParseAddressError;

    /// Parses a value of `bootstrap.servers`. All other settings have their defaults.
    fn from_str(servers: &str) -> Result<Self, Self::Err> {
        let brokers = ServerAddress::parse_list(servers)?;
        Ok(Self::new(Bootstrap::Brokers(brokers)))
    }
}
