use std::time::Duration;

use crate::error::ConfigError;
use crate::properties::Properties;
use crate::reading::Reading;
use crate::table::{Key, KeyTable, Kind};
use crate::values::Values;

const MAX_MILLIS: u32 = i32::MAX as u32;

const fn millis(name: &'static str, default: &'static str, doc: &'static str) -> Key {
    Key {
        name,
        kind: Kind::Millis {
            min: 0,
            max: MAX_MILLIS,
        },
        default: Some(default),
        doc,
    }
}

/// The values that Kafka defines for `security.protocol`. [`ClientSettings`] can represent only
/// `PLAINTEXT`.
const SECURITY_PROTOCOLS: &[&str] = &["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];

static CLIENT_KEYS: KeyTable = KeyTable {
    keys: &[
        Key {
            name: "bootstrap.servers",
            kind: Kind::List,
            default: None,
            doc: "Brokers used to discover the cluster, as host:port,host:port.",
        },
        Key {
            name: "bootstrap.controllers",
            kind: Kind::List,
            default: None,
            doc: "Controllers to talk to instead of brokers, as host:port,host:port.",
        },
        Key {
            name: "client.id",
            kind: Kind::String,
            default: Some(""),
            doc: "The client ID sent in requests, for server logs, metrics and quotas.",
        },
        millis(
            "request.timeout.ms",
            "30000",
            "The timeout of a single request, after which it may be retried.",
        ),
        millis(
            "default.api.timeout.ms",
            "60000",
            "The default timeout of a call, including all its requests and retries.",
        ),
        Key {
            name: "retries",
            kind: Kind::Int {
                min: 0,
                max: i32::MAX,
            },
            default: Some("2147483647"),
            doc: "The maximum number of retries after transient errors, within the call's timeout.",
        },
        millis(
            "retry.backoff.ms",
            "100",
            "The initial retry backoff; doubles up to retry.backoff.max.ms.",
        ),
        millis("retry.backoff.max.ms", "1000", "The maximum retry backoff."),
        millis(
            "reconnect.backoff.ms",
            "50",
            "The initial reconnect backoff; doubles up to reconnect.backoff.max.ms.",
        ),
        millis(
            "reconnect.backoff.max.ms",
            "1000",
            "The maximum reconnect backoff.",
        ),
        millis(
            "socket.connection.setup.timeout.ms",
            "10000",
            "The connection timeout for each address of a host.",
        ),
        Key {
            name: "security.protocol",
            kind: Kind::Enum(SECURITY_PROTOCOLS),
            default: Some("PLAINTEXT"),
            doc: "Whether connections use TLS, SASL, both or neither.",
        },
    ],
    unused: &[
        "auto.include.jmx.reporter",
        "bootstrap.resolve.timeout.ms",
        "client.dns.lookup",
        "config.providers",
        "config.providers.",
        "connections.max.idle.ms",
        "enable.metrics.push",
        "metadata.max.age.ms",
        "metadata.recovery.rebootstrap.trigger.ms",
        "metadata.recovery.strategy",
        "metric.reporters",
        "metrics.",
        "receive.buffer.bytes",
        "send.buffer.bytes",
        "security.providers",
        "socket.connection.setup.timeout.max.ms",
    ],
    silent: &[],
};

/// The keys of a client's properties file that klamm reads.
pub fn client_keys() -> &'static KeyTable {
    &CLIENT_KEYS
}

/// How a client's connections are secured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SecurityProtocol {
    /// Neither encrypted nor authenticated.
    #[default]
    Plaintext,
}

/// Parsed client properties, including defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientSettings {
    /// Bootstrap brokers as unvalidated `host:port` strings; may be empty.
    pub bootstrap_servers: Vec<String>,
    /// Bootstrap controllers as unvalidated `host:port` strings; may be empty.
    pub bootstrap_controllers: Vec<String>,
    /// `client.id`, if set.
    pub client_id: Option<String>,
    /// How long one request may take.
    pub request_timeout: Duration,
    /// `default.api.timeout.ms`: the default timeout of a call, including its retries.
    /// [`ClientSettings::api_timeout_is_given`] says whether the file sets it.
    pub default_api_timeout: Duration,
    /// Whether the file sets `default.api.timeout.ms`, which overrides a tool's own default.
    pub api_timeout_is_given: bool,
    /// Whether the file sets `request.timeout.ms`.
    pub request_timeout_is_given: bool,
    /// The maximum number of retries.
    pub retries: u32,
    /// The initial retry backoff.
    pub retry_backoff: Duration,
    /// The maximum retry backoff.
    pub retry_backoff_max: Duration,
    /// The initial reconnect backoff.
    pub reconnect_backoff: Duration,
    /// The maximum reconnect backoff.
    pub reconnect_backoff_max: Duration,
    /// The connection timeout for each address of a host.
    pub connection_setup_timeout: Duration,
    /// How connections are secured.
    pub security_protocol: SecurityProtocol,
}

impl ClientSettings {
    /// Parses a client's properties file. The warnings are in the [`Values`].
    pub fn read(properties: &Properties) -> Result<(Self, Values), ConfigError> {
        let known = without_security_keys(properties);
        let mut reading = CLIENT_KEYS.begin(&known);
        check(&mut reading);
        for entry in properties.effective() {
            if is_security_key(&entry.key) {
                reading.warn(entry, "is ignored: connections are PLAINTEXT");
            }
        }
        let values = reading.finish()?;
        let duration = |name| {
            values
                .duration(name)
                .expect("every client duration key has a default")
        };
        let client_id = values.string("client.id").filter(|id| !id.is_empty());
        let api_timeout_is_given = values.is_given("default.api.timeout.ms");
        let request_timeout = duration("request.timeout.ms");
        let settings = Self {
            bootstrap_servers: values.list("bootstrap.servers").to_vec(),
            bootstrap_controllers: values.list("bootstrap.controllers").to_vec(),
            client_id: client_id.map(str::to_owned),
            request_timeout,
            default_api_timeout: if api_timeout_is_given {
                duration("default.api.timeout.ms")
            } else {
                duration("default.api.timeout.ms").max(request_timeout)
            },
            api_timeout_is_given,
            request_timeout_is_given: values.is_given("request.timeout.ms"),
            retries: values
                .int("retries")
                .map_or(0, |retries| retries.unsigned_abs()),
            retry_backoff: duration("retry.backoff.ms"),
            retry_backoff_max: duration("retry.backoff.max.ms"),
            reconnect_backoff: duration("reconnect.backoff.ms"),
            reconnect_backoff_max: duration("reconnect.backoff.max.ms"),
            connection_setup_timeout: duration("socket.connection.setup.timeout.ms"),
            security_protocol: SecurityProtocol::Plaintext,
        };
        Ok((settings, values))
    }
}

fn is_security_key(key: &str) -> bool {
    key.starts_with("ssl.") || key.starts_with("sasl.")
}

/// Returns the properties without the `ssl.*` and `sasl.*` keys, so that those are not reported as
/// unknown.
fn without_security_keys(properties: &Properties) -> Properties {
    properties.filtered(|entry| !is_security_key(&entry.key))
}

/// Validates constraints that involve several keys.
fn check(reading: &mut Reading<'_>) {
    let values = reading.values();
    let is_less = |key, than| {
        let both = values.is_given(key) && values.is_given(than);
        both && values.duration(key) < values.duration(than)
    };
    // Ignore defaults: the calling tool may have its own, and lowers them as needed.
    let is_timeout_too_short = is_less("default.api.timeout.ms", "request.timeout.ms");
    let static_backoffs: Vec<_> = [
        ("retry.backoff.max.ms", "retry.backoff.ms"),
        ("reconnect.backoff.max.ms", "reconnect.backoff.ms"),
    ]
    .into_iter()
    .filter(|(max, initial)| is_less(max, initial))
    .collect();
    let has_both = ["bootstrap.servers", "bootstrap.controllers"]
        .iter()
        .all(|key| !values.list(key).is_empty());
    if values.word("security.protocol") != Some("PLAINTEXT") {
        reading.wrong(
            "security.protocol",
            "ClientSettings supports only PLAINTEXT; use klamm_client::ClientBuilder",
        );
    }
    if is_timeout_too_short {
        let what = "the value must be at least request.timeout.ms";
        reading.wrong("default.api.timeout.ms", what);
    }
    for (max, initial) in static_backoffs {
        if let Some(entry) = reading.properties().get(max) {
            reading.warn(entry, &format!("is less than {initial}, and replaces it"));
        }
    }
    if has_both {
        reading.wrong(
            "bootstrap.controllers",
            "bootstrap.servers is given too: keep one of them",
        );
    }
}

#[cfg(test)]
mod tests;
