//! The keys of a client's properties file.

use crate::error::ConfigError;
use crate::properties::Properties;
use crate::reading::Reading;
use crate::table::{Key, KeyTable, Kind};
use crate::values::Values;

/// The value of `client.dns.lookup` that replaces bootstrap servers with their canonical names.
pub const CANONICAL_LOOKUP: &str = "resolve_canonical_bootstrap_servers_only";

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
            name: "client.dns.lookup",
            kind: Kind::Enum(&["use_all_dns_ips", CANONICAL_LOOKUP]),
            default: Some("use_all_dns_ips"),
            doc: "Whether bootstrap servers are replaced with their canonical names.",
        },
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

/// Validates a client's properties, from which the caller has removed the TLS and SASL keys.
pub fn read_client(properties: &Properties) -> Result<Values, ConfigError> {
    let mut reading = CLIENT_KEYS.begin(properties);
    check(&mut reading);
    reading.finish()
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
