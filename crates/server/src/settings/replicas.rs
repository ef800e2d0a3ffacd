//! Replica manager settings.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use klamm_config::{Properties, Values};

use super::{NodeSettings, configured, int, long_millis, millis};

/// A broker's replication and log settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaSettings {
    /// `log.dirs`, or else `log.dir`, without duplicates.
    pub dirs: Vec<PathBuf>,
    /// The non-secret entries of `server.properties`, from which topics inherit defaults.
    pub properties: BTreeMap<String, String>,
    /// `replica.lag.time.max.ms`: how long a follower may lag before it is removed from the ISR.
    pub lag_time_max: Duration,
    /// Replica fetcher settings.
    pub fetch: ReplicaFetchSettings,
    /// `fetch.max.bytes`: the broker's limit on the size of a Fetch response.
    pub fetch_max_bytes: usize,
    /// `max.incremental.fetch.session.cache.slots`: the maximum number of fetch sessions.
    pub max_fetch_sessions: usize,
    /// `log.retention.check.interval.ms`: the interval between retention checks.
    pub retention_check_interval: Duration,
    /// `log.flush.offset.checkpoint.interval.ms`: how often recovery points are written.
    pub recovery_point_interval: Duration,
    /// `log.flush.start.offset.checkpoint.interval.ms`: how often log start offsets are written.
    pub log_start_interval: Duration,
    /// `replica.high.watermark.checkpoint.interval.ms`: how often high watermarks are written.
    pub high_watermark_interval: Duration,
    /// `log.segment.delete.delay.ms`: the delay before removed log files are deleted.
    pub delete_delay: Duration,
    /// `num.recovery.threads.per.data.dir`. Parsed, but not applied.
    pub recovery_threads: usize,
    /// `producer.id.expiration.ms`: the idle time after which a producer's state expires.
    pub producer_expiration: Duration,
    /// `log.dir.failure.timeout.ms`. Parsed, but not applied.
    pub dir_failure_timeout: Duration,
}

/// Replica fetcher settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaFetchSettings {
    /// `num.replica.fetchers`: the number of fetchers per leader.
    pub fetchers: usize,
    /// `replica.fetch.max.bytes`: the maximum bytes per partition.
    pub max_bytes: i32,
    /// `replica.fetch.min.bytes`: the minimum bytes that the leader waits for.
    pub min_bytes: i32,
    /// `replica.fetch.response.max.bytes`: the maximum bytes per response.
    pub response_max_bytes: i32,
    /// `replica.fetch.wait.max.ms`: the maximum time that the leader waits for records.
    pub wait_max: Duration,
    /// `replica.fetch.backoff.ms`: the backoff after a failed fetch.
    pub backoff: Duration,
    /// `replica.socket.timeout.ms`: the response timeout.
    pub timeout: Duration,
}

impl ReplicaSettings {
    pub(super) fn new(node: &NodeSettings, values: &Values, properties: &Properties) -> Self {
        let count = |key| int(values, key).unsigned_abs() as usize;
        let expiration = u64::from(int(values, "producer.id.expiration.ms").unsigned_abs());
        let checkpoint = |key| millis(values, key);
        Self {
            dirs: node.log_dirs.clone(),
            properties: configured(properties),
            lag_time_max: long_millis(values, "replica.lag.time.max.ms"),
            fetch: ReplicaFetchSettings {
                fetchers: count("num.replica.fetchers"),
                max_bytes: int(values, "replica.fetch.max.bytes"),
                min_bytes: int(values, "replica.fetch.min.bytes"),
                response_max_bytes: int(values, "replica.fetch.response.max.bytes"),
                wait_max: millis(values, "replica.fetch.wait.max.ms"),
                backoff: millis(values, "replica.fetch.backoff.ms"),
                timeout: millis(values, "replica.socket.timeout.ms"),
            },
            fetch_max_bytes: count("fetch.max.bytes"),
            max_fetch_sessions: count("max.incremental.fetch.session.cache.slots"),
            retention_check_interval: long_millis(values, "log.retention.check.interval.ms"),
            recovery_point_interval: checkpoint("log.flush.offset.checkpoint.interval.ms"),
            log_start_interval: checkpoint("log.flush.start.offset.checkpoint.interval.ms"),
            high_watermark_interval: long_millis(
                values,
                "replica.high.watermark.checkpoint.interval.ms",
            ),
            delete_delay: long_millis(values, "log.segment.delete.delay.ms"),
            recovery_threads: count("num.recovery.threads.per.data.dir"),
            producer_expiration: Duration::from_millis(expiration),
            dir_failure_timeout: long_millis(values, "log.dir.failure.timeout.ms"),
        }
    }
}
