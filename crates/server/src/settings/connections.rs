//! Connection settings.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_config::Reading;

use super::{bounded_millis, int};

/// A node's connection limits and timeouts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionSettings {
    /// `connections.max.idle.ms`: the idle timeout; `None` disables it.
    pub max_idle: Option<Duration>,
    /// `max.connections`: the connection limit per listener.
    pub max: usize,
    /// `max.connections.per.ip`: the connection limit per client address.
    pub max_per_ip: usize,
    /// `max.connections.per.ip.overrides`: limits for specific host names or addresses.
    pub max_per_ip_overrides: BTreeMap<String, usize>,
    /// `socket.request.max.bytes`: the maximum size of a request.
    pub max_request_bytes: usize,
    /// `socket.listen.backlog.size`: how many connections may wait to be accepted.
    pub listen_backlog: u32,
}

impl ConnectionSettings {
    pub(super) fn parse(reading: &mut Reading<'_>) -> Self {
        let overrides = overrides(reading);
        let values = reading.values();
        let size = |key| int(values, key).unsigned_abs() as usize;
        let settings = Self {
            max_idle: bounded_millis(values, "connections.max.idle.ms"),
            max: size("max.connections"),
            max_per_ip: size("max.connections.per.ip"),
            max_per_ip_overrides: overrides,
            max_request_bytes: size("socket.request.max.bytes"),
            listen_backlog: int(values, "socket.listen.backlog.size").unsigned_abs(),
        };
        let forbids_all = settings.max_per_ip == 0 && settings.max_per_ip_overrides.is_empty();
        if forbids_all && !reading.has("max.connections.per.ip.overrides") {
            let what = "0 allows no connection at all; it needs max.connections.per.ip.overrides";
            reading.wrong("max.connections.per.ip", what);
        }
        settings
    }
}

/// Returns `queued.max.request.bytes` from a node's validated properties. Unlike in Apache Kafka,
/// the default is bounded.
pub(crate) fn max_request_memory(properties: &BTreeMap<String, String>) -> usize {
    let value = properties.get("queued.max.request.bytes");
    match value.and_then(|value| value.parse::<i64>().ok()) {
        None => 256 << 20,
        Some(..=0) => usize::MAX,
        Some(bytes) => usize::try_from(bytes).unwrap_or(usize::MAX),
    }
}

fn overrides(reading: &mut Reading<'_>) -> BTreeMap<String, usize> {
    const KEY: &str = "max.connections.per.ip.overrides";
    let mut overrides = BTreeMap::new();
    for item in reading.values().list(KEY).to_vec() {
        // Split at the last colon, because IPv6 addresses contain colons.
        let parsed = item
            .rsplit_once(':')
            .and_then(|(host, most)| Some((host.trim(), most.trim().parse::<u32>().ok()?)));
        match parsed {
            Some((host, most)) if !host.is_empty() => {
                overrides.insert(host.to_owned(), most as usize);
            }
            _ => reading.wrong(KEY, format!("{item:?} must be HOST:NUMBER")),
        }
    }
    overrides
}
