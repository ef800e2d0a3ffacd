use std::str::FromStr;
use std::time::Duration;

use klamm_config::Values;
use klamm_net::{DEFAULT_MAX_FRAME_BYTES, ParseAddressError, ServerAddress, TcpConnector};

/// The time for which a broker can forward a request: 60 s in its queue, and a last attempt with its
/// default request timeout.
pub(crate) const MAX_FORWARDING_TIME: Duration = Duration::from_secs(90);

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
    /// How long to wait for the response to a change that the toolkit never repeats: a new replica
    /// list, or the unclean election of a recovery. The default is `default.api.timeout.ms` if the
    /// properties set it, and otherwise 90 s: for so long, Apache Kafka's broker can repeat the
    /// request.
    pub reorder_timeout: Duration,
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
            reorder_timeout: MAX_FORWARDING_TIME,
        }
    }

    /// Takes the settings from [validated properties](klamm_config::read_client).
    pub(crate) fn from_values(bootstrap: Bootstrap, values: &Values) -> Self {
        let duration = |key| {
            values
                .duration(key)
                .expect("every client duration key has a default")
        };
        let request_timeout = duration("request.timeout.ms");
        let api_timeout = duration("default.api.timeout.ms");
        let given_api_timeout = values
            .is_given("default.api.timeout.ms")
            .then_some(api_timeout);
        let client_id = values.string("client.id").filter(|id| !id.is_empty());

        Self {
            client_id: client_id.map(str::to_owned),
            request_timeout,
            default_api_timeout: given_api_timeout.unwrap_or(api_timeout.max(request_timeout)),
            retries: values.int("retries").map_or(0, i32::unsigned_abs),
            retry_backoff: duration("retry.backoff.ms"),
            retry_backoff_max: duration("retry.backoff.max.ms"),
            reconnect_backoff: duration("reconnect.backoff.ms"),
            reconnect_backoff_max: duration("reconnect.backoff.max.ms"),
            connect_timeout: duration("socket.connection.setup.timeout.ms"),
            reorder_timeout: given_api_timeout.unwrap_or(MAX_FORWARDING_TIME),
            ..Self::new(bootstrap)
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

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use klamm_config::Properties;

    use super::*;
    use crate::ClientBuilder;

    fn read(text: &str) -> ClientConfig {
        let properties = Properties::parse("client.properties", text).unwrap();
        let bootstrap = Bootstrap::Brokers(Vec::new());
        let builder = ClientBuilder::from_properties(&properties, Some(bootstrap)).unwrap();
        assert_eq!(builder.warnings, []);
        builder.config
    }

    #[test]
    fn client_config_defaults_match_apache_kafka() {
        let defaults = expect![[r#"
            ClientConfig {
                bootstrap: Brokers(
                    [],
                ),
                client_id: None,
                request_timeout: 30s,
                default_api_timeout: 60s,
                retries: 2147483647,
                retry_backoff: 100ms,
                retry_backoff_max: 1s,
                reconnect_backoff: 50ms,
                reconnect_backoff_max: 1s,
                connect_timeout: 10s,
                max_frame_bytes: 104857600,
                reorder_timeout: 90s,
            }
        "#]];
        defaults.assert_debug_eq(&read(""));
        defaults.assert_debug_eq(&ClientConfig::new(Bootstrap::Brokers(Vec::new())));
    }

    #[test]
    fn explicit_client_configs_override_the_defaults() {
        let config = read(
            "client.id=ops\nrequest.timeout.ms=1000\ndefault.api.timeout.ms=2000 \nretries=3\n\
             retry.backoff.ms=1\nretry.backoff.max.ms=2\nreconnect.backoff.ms=3\n\
             reconnect.backoff.max.ms=4\nsecurity.protocol=plaintext",
        );
        assert_eq!(config.client_id.as_deref(), Some("ops"));
        assert_eq!(config.retries, 3);

        let durations = [
            config.request_timeout,
            config.default_api_timeout,
            config.reorder_timeout,
            config.retry_backoff,
            config.retry_backoff_max,
            config.reconnect_backoff,
            config.reconnect_backoff_max,
        ];
        assert_eq!(
            durations.map(|duration| duration.as_millis()),
            [1000, 2000, 2000, 1, 2, 3, 4]
        );
    }

    #[test]
    fn only_an_unset_api_timeout_is_raised_to_the_request_timeout() {
        for (line, seconds) in [
            ("request.timeout.ms=90000", 90),
            ("default.api.timeout.ms=20000", 20),
        ] {
            assert_eq!(read(line).default_api_timeout, Duration::from_secs(seconds));
        }
    }
}
