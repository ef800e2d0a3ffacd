//! Definitions of a broker's `server.properties` keys: names, types and defaults.

use klamm_config::{Key, KeyTable, Kind};

use super::effects::TOPIC_DEFAULTS;
use super::keys::{KEYS, int, key, long, millis, without_default};
use super::other_keys::{SILENT, UNUSED};

/// The common and broker-specific keys of `server.properties`. Names, defaults and bounds match
/// Apache Kafka 4.4.0.
pub(super) static BROKER_KEYS: KeyTable = KeyTable {
    keys: &ALL,
    unused: &WITHOUT_EFFECT,
    // `effects::check_file` validates these.
    silent: TOPIC_DEFAULTS,
};

static ALL: [Key; KEYS.keys.len() + OF_BROKERS.len()] = joined(KEYS.keys, OF_BROKERS);

/// Apache Kafka keys that have no effect on klamm's brokers and cause a warning.
static WITHOUT_EFFECT: [&str; UNUSED.len() + SILENT.len()] = joined(UNUSED, SILENT);

const fn joined<T: Copy, const N: usize>(first: &[T], second: &[T]) -> [T; N] {
    assert!(
        N == first.len() + second.len(),
        "N must be the combined length"
    );
    let mut all = [first[0]; N];
    let mut at = 0;
    while at < N {
        all[at] = match at < first.len() {
            true => first[at],
            false => second[at - first.len()],
        };
        at += 1;
    }
    all
}

const REPLICATION_FACTOR: Kind = Kind::Int {
    min: 1,
    max: i16::MAX as i32,
};

const OF_BROKERS: &[Key] = &[
    without_default("broker.rack", Kind::String, "The broker's rack."),
    without_default(
        "inter.broker.listener.name",
        Kind::String,
        "Listener for inter-broker traffic.",
    ),
    key(
        "security.inter.broker.protocol",
        Kind::Enum(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]),
        "PLAINTEXT",
        "Selects the listener of this name if inter.broker.listener.name is unset.",
    ),
    key(
        "initial.broker.registration.timeout.ms",
        millis(0),
        "60000",
        "Timeout for registering with the controller at startup.",
    ),
    key(
        "controlled.shutdown.enable",
        Kind::Bool,
        "true",
        "Whether to move leaderships away before shutdown.",
    ),
    key(
        "klamm.controlled.shutdown.timeout.ms",
        millis(0),
        "30000",
        "Timeout for controlled shutdown.",
    ),
    key(
        "controller.socket.timeout.ms",
        millis(1),
        "30000",
        "Timeout for a controller response.",
    ),
    key(
        "request.timeout.ms",
        millis(1),
        "30000",
        "How long a forwarded request may take.",
    ),
    // Topic auto-creation.
    key(
        "auto.create.topics.enable",
        Kind::Bool,
        "true",
        "Whether Metadata requests create missing topics.",
    ),
    key(
        "offsets.topic.num.partitions",
        int(1),
        "50",
        "Partition count of __consumer_offsets.",
    ),
    key(
        "offsets.topic.replication.factor",
        REPLICATION_FACTOR,
        "3",
        "Replication factor of __consumer_offsets.",
    ),
    key(
        "offsets.topic.segment.bytes",
        int(1),
        "104857600",
        "Segment size of __consumer_offsets.",
    ),
    key(
        "transaction.state.log.num.partitions",
        int(1),
        "50",
        "Partition count of __transaction_state.",
    ),
    key(
        "transaction.state.log.replication.factor",
        REPLICATION_FACTOR,
        "3",
        "Replication factor of __transaction_state.",
    ),
    key(
        "transaction.state.log.min.isr",
        int(1),
        "2",
        "Minimum ISR size of __transaction_state.",
    ),
    key(
        "transaction.state.log.segment.bytes",
        int(1),
        "104857600",
        "Segment size of __transaction_state.",
    ),
    // Groups.
    key(
        "group.initial.rebalance.delay.ms",
        millis(0),
        "3000",
        "How long an empty classic group waits for more members.",
    ),
    key(
        "group.min.session.timeout.ms",
        millis(0),
        "6000",
        "Minimum session timeout in a classic group.",
    ),
    key(
        "group.max.session.timeout.ms",
        millis(0),
        "1800000",
        "Maximum session timeout in a classic group.",
    ),
    key(
        "group.max.size",
        int(1),
        "2147483647",
        "Maximum number of members in a classic group.",
    ),
    key(
        "group.consumer.max.size",
        int(1),
        "2147483647",
        "Maximum number of members in a consumer group.",
    ),
    key(
        "group.consumer.session.timeout.ms",
        millis(1),
        "45000",
        "Session timeout in a consumer group.",
    ),
    key(
        "group.consumer.min.session.timeout.ms",
        millis(1),
        "45000",
        "Minimum session timeout in a consumer group.",
    ),
    key(
        "group.consumer.max.session.timeout.ms",
        millis(1),
        "60000",
        "Maximum session timeout in a consumer group.",
    ),
    key(
        "group.consumer.heartbeat.interval.ms",
        millis(1),
        "5000",
        "Heartbeat interval in a consumer group.",
    ),
    key(
        "group.consumer.min.heartbeat.interval.ms",
        millis(1),
        "5000",
        "Minimum heartbeat interval in a consumer group.",
    ),
    key(
        "group.consumer.max.heartbeat.interval.ms",
        millis(1),
        "15000",
        "Maximum heartbeat interval in a consumer group.",
    ),
    key(
        "group.consumer.assignors",
        Kind::List,
        "uniform,range",
        "Server-side assignors; the first is the default.",
    ),
    key(
        "group.consumer.migration.policy",
        Kind::Enum(&["bidirectional", "upgrade", "downgrade", "disabled"]),
        "bidirectional",
        "Which conversions between classic and consumer groups are allowed.",
    ),
    key(
        "group.consumer.regex.refresh.interval.ms",
        millis(10_000),
        "600000",
        "How often regex subscriptions are resolved again.",
    ),
    key(
        "offset.metadata.max.bytes",
        int(0),
        "4096",
        "Maximum length of a committed offset's metadata.",
    ),
    key(
        "offsets.retention.minutes",
        int(1),
        "10080",
        "How long unused offsets are kept.",
    ),
    key(
        "offsets.retention.check.interval.ms",
        long(1),
        "600000",
        "Interval between checks for expired offsets.",
    ),
    // Replicas.
    key(
        "replica.lag.time.max.ms",
        long(1),
        "30000",
        "How long a follower may lag before it is removed from the ISR.",
    ),
    key(
        "replica.socket.timeout.ms",
        millis(1),
        "30000",
        "Timeout for a leader's response.",
    ),
    key(
        "replica.fetch.max.bytes",
        int(0),
        "1048576",
        "Maximum bytes per partition in a replica fetch.",
    ),
    key(
        "replica.fetch.min.bytes",
        int(0),
        "1",
        "Minimum bytes in a replica fetch response.",
    ),
    key(
        "replica.fetch.wait.max.ms",
        millis(0),
        "500",
        "Maximum time a replica fetch waits for records.",
    ),
    key(
        "replica.fetch.response.max.bytes",
        int(0),
        "10485760",
        "Maximum bytes in a replica fetch response.",
    ),
    key(
        "replica.fetch.backoff.ms",
        millis(0),
        "1000",
        "Backoff after a failed replica fetch.",
    ),
    key(
        "num.replica.fetchers",
        int(1),
        "1",
        "Number of fetchers per leader.",
    ),
    key(
        "fetch.max.bytes",
        int(1024),
        "57671680",
        "Maximum bytes in a Fetch response.",
    ),
    key(
        "max.incremental.fetch.session.cache.slots",
        int(0),
        "1000",
        "Maximum number of fetch sessions.",
    ),
    // Coordinators and transactions.
    key(
        "offsets.commit.timeout.ms",
        millis(1),
        "5000",
        "Timeout for replicating a group coordinator's write.",
    ),
    key(
        "offsets.load.buffer.size",
        int(1),
        "5242880",
        "Bytes read at once when loading a group coordinator.",
    ),
    key(
        "transaction.state.log.load.buffer.size",
        int(1),
        "5242880",
        "Bytes read at once when loading a transaction coordinator.",
    ),
    key(
        "transaction.max.timeout.ms",
        int(1),
        "900000",
        "Maximum transaction timeout that a producer may request.",
    ),
    key(
        "transactional.id.expiration.ms",
        int(1),
        "604800000",
        "Idle time after which a transactional id expires.",
    ),
    key(
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
        millis(1),
        "10000",
        "Interval between checks for timed-out transactions.",
    ),
    key(
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        millis(1),
        "3600000",
        "Interval between checks for expired transactional ids.",
    ),
    key(
        "add.partitions.to.txn.retry.backoff.ms",
        millis(1),
        "20",
        "Retry backoff for a write that waits for its producer's previous transaction.",
    ),
    key(
        "add.partitions.to.txn.retry.backoff.max.ms",
        millis(0),
        "100",
        "How long a write waits for its producer's previous transaction.",
    ),
    // Logs.
    key(
        "log.cleaner.enable",
        Kind::Bool,
        "true",
        "Whether logs are compacted.",
    ),
    key(
        "log.cleaner.backoff.ms",
        long(0),
        "15000",
        "Pause when no log needs compaction.",
    ),
    key(
        "log.cleaner.dedupe.buffer.size",
        long(1),
        "134217728",
        "Memory limit of the log cleaner's key map.",
    ),
    without_default(
        "log.cleaner.io.max.bytes.per.second",
        Kind::String,
        "Limit on the log cleaner's reads and writes.",
    ),
    key(
        "log.retention.check.interval.ms",
        long(1),
        "300000",
        "Interval between retention checks.",
    ),
    key(
        "log.flush.offset.checkpoint.interval.ms",
        millis(0),
        "60000",
        "How often recovery points are written.",
    ),
    key(
        "log.flush.start.offset.checkpoint.interval.ms",
        millis(0),
        "60000",
        "How often log start offsets are written.",
    ),
    key(
        "replica.high.watermark.checkpoint.interval.ms",
        long(1),
        "5000",
        "How often high watermarks are written.",
    ),
    key(
        "log.segment.delete.delay.ms",
        long(0),
        "60000",
        "Delay before removed log files are deleted.",
    ),
    key(
        "num.recovery.threads.per.data.dir",
        int(1),
        "2",
        "Threads that open logs.",
    ),
    without_default(
        "replica.selector.class",
        Kind::String,
        "Selects the replica from which a consumer fetches; the leader if unset.",
    ),
    key(
        "transaction.partition.verification.enable",
        Kind::Bool,
        "true",
        "Whether Produce below version 12 verifies transactions with their coordinator.",
    ),
    key(
        "producer.id.expiration.ms",
        int(1),
        "86400000",
        "Idle time after which a producer's state expires.",
    ),
    key(
        "log.dir.failure.timeout.ms",
        long(1),
        "30000",
        "Timeout for reporting a failed log directory to the controller.",
    ),
];
