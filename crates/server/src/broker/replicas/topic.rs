//! Resolves topic configuration from topic, dynamic broker and static settings.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_log::{CompactionPolicy, LogOptions, Retention};
use klamm_metadata::config_keys::{ConfigValue, Explicit, NodeConfig, config_key, topic_config};
use klamm_metadata::{ConfigResource, Image};
use klamm_protocol::BrokerId;
use klamm_protocol::records::{Codec, Compression, DecompressLimit};

/// The topic configs that control retention.
const RETENTION_KEYS: [&str; 3] = ["cleanup.policy", "retention.ms", "retention.bytes"];

/// The topic configs that set how long records and tombstones are safe from compaction.
const COMPACTION_KEYS: [&str; 2] = ["min.compaction.lag.ms", "delete.retention.ms"];

/// The default limit on a batch's decompressed size. A limit is needed because batches are
/// decompressed in memory. The value equals the default `socket.request.max.bytes`, which limits
/// uncompressed batches.
const DECOMPRESSED_BATCH_BYTES: usize = 100 << 20;

/// The longest encoding of a record's length prefix.
const MAX_LENGTH_PREFIX: usize = 5;

/// The effective configuration of a topic on this broker.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct TopicSettings {
    pub(super) replication: klamm_replica::Settings,
    pub(super) log: LogOptions,
    /// `retention.ms` and `retention.bytes`.
    pub(super) retention: Retention,
    /// The name of a retention config that is set but has no valid value, if any. Retention then
    /// deletes nothing.
    pub(super) retention_suspended_by: Option<&'static str>,
    /// `flush.messages`: the number of unflushed records that forces an fsync.
    pub(super) flush_messages: i64,
    /// `flush.ms`: how long a record may stay unflushed; `None` is unlimited.
    pub(super) flush_interval: Option<Duration>,
    /// Whether `cleanup.policy` includes `delete`.
    pub(super) deletes: bool,
    /// Whether `cleanup.policy` includes `compact`, which requires record keys.
    pub(super) compacts: bool,
    /// The compaction settings. `None` if a compaction config is set but has no valid value, in
    /// which case the topic is not compacted.
    pub(super) compaction: Option<CompactionPolicy>,
    /// `max.message.bytes`: the largest batch.
    pub(super) max_batch_bytes: usize,
    /// `max.decompressed.message.bytes`: the largest record in a compressed batch.
    pub(super) max_record_bytes: usize,
    /// The maximum size of a batch after decompression. Setting `max.decompressed.message.bytes`
    /// explicitly can raise this limit.
    pub(super) decompress_limit: DecompressLimit,
    /// Whether `message.timestamp.type` is `LogAppendTime`.
    pub(super) append_time: bool,
    /// `message.timestamp.before.max.ms` and `message.timestamp.after.max.ms`.
    pub(super) timestamps: Timestamps,
    /// `compression.type`; `None` keeps the producer's codec.
    pub(super) codec: Option<Codec>,
}

/// How far record timestamps may be before or after the broker's clock, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Timestamps {
    pub(super) before_max_ms: i64,
    pub(super) after_max_ms: i64,
}

/// The static broker settings that topics inherit.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeConfigs<'a> {
    pub(super) broker: BrokerId,
    /// The entries of the node's `server.properties`.
    pub(super) file: &'a BTreeMap<String, String>,
    /// `replica.lag.time.max.ms`.
    pub(super) lag_time_max: Duration,
}

impl TopicSettings {
    /// Resolves a topic's configuration, skipping invalid values.
    pub(super) fn new(image: &Image, topic: &str, node: NodeConfigs<'_>) -> Self {
        let configs = image.configs();
        let resource = ConfigResource::topic(topic);
        let node_config = NodeConfig::new(configs, node.broker, node.file);
        let explicit = |name: &str| {
            let key = config_key(resource.kind, name)
                .expect("only known topic config keys are looked up");
            node_config.resolve(key, configs.value(&resource, name))
        };
        let value = |key: &str| match explicit(key) {
            Explicit::Value(value) => Some(value),
            _ => topic_config(key, None, &|_| None),
        };
        let number = |key: &str| match value(key) {
            Some(ConfigValue::Number(number)) => number,
            _ => unreachable!("{key} is a numeric key with a default"),
        };
        let text = |key: &str| match value(key) {
            Some(ConfigValue::Text(text)) => text,
            _ => String::new(),
        };
        let policies = match value("cleanup.policy") {
            Some(ConfigValue::List(policies)) => policies,
            _ => Vec::new(),
        };
        let has = |policy: &str| policies.iter().any(|one| one == policy);
        let bounded = |key: &str| u32::try_from(number(key)).unwrap_or(u32::MAX);
        let max_record_bytes = bounded("max.decompressed.message.bytes") as usize;
        let decompress_limit = match explicit("max.decompressed.message.bytes") {
            Explicit::Value(_) => {
                DECOMPRESSED_BATCH_BYTES.max(max_record_bytes + MAX_LENGTH_PREFIX)
            }
            _ => DECOMPRESSED_BATCH_BYTES,
        };
        let mut compaction = CompactionPolicy::default();
        compaction.min_lag_ms = number("min.compaction.lag.ms");
        compaction.max_lag_ms = number("max.compaction.lag.ms");
        compaction.delete_retention_ms = number("delete.retention.ms");
        if let Some(ConfigValue::Double(ratio)) = value("min.cleanable.dirty.ratio") {
            compaction.min_dirty_ratio = ratio;
        }
        let mut segment_ms = number("segment.ms");
        if has("compact") {
            // Only closed segments are compacted.
            segment_ms = segment_ms.min(compaction.max_lag_ms);
        }
        Self {
            replication: klamm_replica::Settings {
                min_insync_replicas: bounded("min.insync.replicas") as usize,
                lag_time_max: node.lag_time_max,
            },
            log: LogOptions {
                segment_bytes: bounded("segment.bytes"),
                segment_ms: Some(segment_ms),
                index_interval_bytes: bounded("index.interval.bytes"),
                index_bytes: bounded("segment.index.bytes"),
                // Compacted logs have offset gaps.
                contiguous: false,
                refuse_emptied: false,
            },
            retention: Retention {
                ms: Some(number("retention.ms")).filter(|ms| *ms >= 0),
                bytes: u64::try_from(number("retention.bytes")).ok(),
            },
            retention_suspended_by: RETENTION_KEYS
                .into_iter()
                .find(|key| explicit(key) == Explicit::Invalid),
            flush_messages: number("flush.messages"),
            flush_interval: match number("flush.ms") {
                i64::MAX => None,
                millis => Some(Duration::from_millis(millis.unsigned_abs())),
            },
            deletes: has("delete"),
            compacts: has("compact"),
            compaction: COMPACTION_KEYS
                .iter()
                .all(|key| explicit(key) != Explicit::Invalid)
                .then_some(compaction),
            max_batch_bytes: bounded("max.message.bytes") as usize,
            max_record_bytes,
            decompress_limit: DecompressLimit(decompress_limit),
            append_time: text("message.timestamp.type") == "LogAppendTime",
            timestamps: Timestamps {
                before_max_ms: number("message.timestamp.before.max.ms"),
                after_max_ms: number("message.timestamp.after.max.ms"),
            },
            codec: codec(&text("compression.type"), number),
        }
    }
}

fn codec(name: &str, number: impl Fn(&str) -> i64) -> Option<Codec> {
    let (compression, level) = match name {
        "uncompressed" => (Compression::None, None),
        "gzip" => (Compression::Gzip, Some("compression.gzip.level")),
        "snappy" => (Compression::Snappy, None),
        // The LZ4 encoder has no levels.
        "lz4" => (Compression::Lz4, None),
        "zstd" => (Compression::Zstd, Some("compression.zstd.level")),
        _ => return None,
    };
    // -1 selects the codec's default level.
    let level = level.map(number).filter(|level| *level != -1);
    Some(match level.and_then(|level| i32::try_from(level).ok()) {
        Some(level) => Codec::with_level(compression, level),
        None => Codec::new(compression),
    })
}

#[cfg(test)]
mod tests;
