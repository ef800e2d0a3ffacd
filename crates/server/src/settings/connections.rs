//! Connection settings.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_config::Reading;
use klamm_metadata::config_keys::Scope;

use super::{bounded_millis, int};

const MAX: &str = "max.connections";
const MAX_PER_IP: &str = "max.connections.per.ip";
const OVERRIDES: &str = "max.connections.per.ip.overrides";
const MAX_RATE: &str = "max.connection.creation.rate";
const DEFAULT_REQUEST_MEMORY: usize = 256 << 20;

/// A node's connection limits and timeouts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionSettings {
    /// `connections.max.idle.ms`: the idle timeout; `None` disables it.
    pub max_idle: Option<Duration>,
    /// The limits in the node's file.
    pub(crate) limits: ConnectionLimits,
    /// `queued.max.request.bytes`. Unlike in Apache Kafka, the default is bounded.
    pub(crate) max_request_memory: usize,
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
        let limits = ConnectionLimits {
            max: size(MAX),
            max_per_ip: size(MAX_PER_IP),
            max_per_ip_overrides: overrides,
            max_rate: values
                .is_given(MAX_RATE)
                .then(|| int(values, MAX_RATE).unsigned_abs()),
        };
        let forbids_all = limits.max_per_ip == 0 && limits.max_per_ip_overrides.is_empty();
        let settings = Self {
            max_idle: bounded_millis(values, "connections.max.idle.ms"),
            limits,
            max_request_memory: match values.long("queued.max.request.bytes") {
                None => DEFAULT_REQUEST_MEMORY,
                Some(..=0) => usize::MAX,
                Some(bytes) => usize::try_from(bytes).unwrap_or(usize::MAX),
            },
            max_request_bytes: size("socket.request.max.bytes"),
            listen_backlog: int(values, "socket.listen.backlog.size").unsigned_abs(),
        };

        if forbids_all && !reading.has(OVERRIDES) {
            let what = "0 allows no connection at all; it needs max.connections.per.ip.overrides";
            reading.wrong(MAX_PER_IP, what);
        }
        settings
    }
}

/// The connection limits that dynamic configs can change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConnectionLimits {
    /// `max.connections`: the connection limit per listener.
    pub(crate) max: usize,
    /// `max.connections.per.ip`: the connection limit per client address.
    pub(crate) max_per_ip: usize,
    /// `max.connections.per.ip.overrides`: limits for specific host names or addresses.
    pub(crate) max_per_ip_overrides: BTreeMap<String, usize>,
    /// `max.connection.creation.rate`: new connections per second and listener.
    pub(crate) max_rate: Option<u32>,
}

impl ConnectionLimits {
    /// Checks a dynamic config. Returns `None` if it is not a connection limit.
    pub(super) fn validate(key: &str, value: &str) -> Option<Result<(), String>> {
        match key {
            MAX | MAX_PER_IP | MAX_RATE => Some(
                Scope::Node
                    .validate(key, value)
                    .map_err(|it| it.to_string()),
            ),
            OVERRIDES => Some(match parse_overrides(value) {
                Some(_) => Ok(()),
                None => Err(format!("{key} must be a list of HOST:NUMBER")),
            }),
            _ => None,
        }
    }

    /// Applies dynamic configs in ascending order of precedence, and skips invalid ones.
    pub(super) fn with_dynamic<'a>(
        &self,
        configs: impl Iterator<Item = (&'a str, &'a str)>,
    ) -> Self {
        let mut limits = self.clone();
        for (key, value) in
            configs.filter(|(key, value)| Self::validate(key, value) == Some(Ok(())))
        {
            match (key, value.trim().parse::<u32>()) {
                (MAX, Ok(max)) => limits.max = max as usize,
                (MAX_PER_IP, Ok(max)) => limits.max_per_ip = max as usize,
                (MAX_RATE, Ok(rate)) => limits.max_rate = Some(rate),
                _ => limits.max_per_ip_overrides = parse_overrides(value).unwrap_or_default(),
            }
        }
        if limits.max_per_ip == 0 && limits.max_per_ip_overrides.is_empty() {
            tracing::warn!("dynamic config has no effect: {MAX_PER_IP}=0 requires {OVERRIDES}");
            limits.max_per_ip = self.max_per_ip;
            limits
                .max_per_ip_overrides
                .clone_from(&self.max_per_ip_overrides);
        }
        limits
    }
}

fn overrides(reading: &mut Reading<'_>) -> BTreeMap<String, usize> {
    let mut overrides = BTreeMap::new();
    for item in reading.values().list(OVERRIDES).to_vec() {
        match parse_override(&item) {
            Some((host, max)) => drop(overrides.insert(host, max)),
            None => reading.wrong(OVERRIDES, format!("{item:?} must be HOST:NUMBER")),
        }
    }
    overrides
}

fn parse_overrides(list: &str) -> Option<BTreeMap<String, usize>> {
    let items = list.split(',').filter(|item| !item.trim().is_empty());
    items.map(parse_override).collect()
}

fn parse_override(item: &str) -> Option<(String, usize)> {
    // Split at the last colon, because IPv6 addresses contain colons.
    let (host, max) = item.rsplit_once(':')?;
    let (host, max) = (host.trim(), max.trim().parse::<u32>().ok()?);
    (!host.is_empty()).then(|| (host.to_owned(), max as usize))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dynamic_connection_limits_override_static_ones_unless_they_are_invalid() {
        let file = ConnectionLimits {
            max: 9,
            max_per_ip: 8,
            max_per_ip_overrides: BTreeMap::new(),
            max_rate: None,
        };
        let valid = [
            (MAX, "1"),
            (MAX, " 2"),
            (MAX_PER_IP, "0"),
            (OVERRIDES, "::1:3"),
            (MAX_RATE, "4"),
        ];
        let invalid = [
            (MAX, "-1"),
            (MAX_RATE, "x"),
            (OVERRIDES, "a"),
            (MAX_PER_IP, "4000000000"),
        ];
        let expected = ConnectionLimits {
            max: 2,
            max_per_ip: 0,
            max_per_ip_overrides: [("::1".into(), 3)].into(),
            max_rate: Some(4),
        };
        assert_eq!(
            file.with_dynamic(valid.into_iter().chain(invalid)),
            expected
        );
        assert_eq!(file.with_dynamic([(MAX_PER_IP, "0")].into_iter()), file);
    }
}
