//! Definitions of the `server.properties` keys common to all nodes: names, types and defaults.

use klamm_config::{Key, KeyTable, Kind};

use super::other_keys::{SILENT, UNUSED};

/// The `server.properties` keys that klamm reads. Names, defaults and meaningful bounds match
/// Apache Kafka 4.4.0.
pub(super) static KEYS: KeyTable = KeyTable {
    keys: &[
        without_default("node.id", int(0), "The node's id, unique in the cluster."),
        without_default("broker.id", int(0), "Older name of node.id."),
        without_default(
            "process.roles",
            Kind::List,
            "The node's roles: controller, broker, or both.",
        ),
        // Listeners.
        key(
            "listeners",
            Kind::List,
            "PLAINTEXT://:9092",
            "Listeners, as NAME://host:port; an empty host binds all interfaces.",
        ),
        without_default(
            "advertised.listeners",
            Kind::List,
            "Addresses to advertise, if they differ from listeners.",
        ),
        without_default(
            "controller.listener.names",
            Kind::List,
            "Controller listener names; the first is used between controllers.",
        ),
        key(
            "listener.security.protocol.map",
            Kind::List,
            "SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT",
            "Security protocol of each listener, as NAME:PROTOCOL.",
        ),
        key(
            "connections.max.idle.ms",
            long(-1),
            "600000",
            "Idle timeout for connections.",
        ),
        key(
            "max.connections",
            int(0),
            "2147483647",
            "Maximum connections per listener.",
        ),
        key(
            "max.connections.per.ip",
            int(0),
            "2147483647",
            "Maximum connections per client address.",
        ),
        key(
            "max.connections.per.ip.overrides",
            Kind::List,
            "",
            "Per-host connection limits, as host:count.",
        ),
        key(
            "socket.request.max.bytes",
            int(1),
            "104857600",
            "Maximum request size.",
        ),
        without_default(
            "queued.max.request.bytes",
            long(i64::MIN),
            "Memory for large requests: 256 MiB if unset, unlimited if 0 or negative.",
        ),
        key(
            "socket.listen.backlog.size",
            int(1),
            "50",
            "Size of the listen backlog.",
        ),
        key(
            "klamm.http.listener",
            Kind::String,
            "",
            "HTTP address for health and metrics, as host:port; empty disables it.",
        ),
        without_default(
            super::dynamic::IGNORED,
            Kind::List,
            "Stored dynamic TLS and SASL configs of this node to ignore, by key.",
        ),
        // Directories.
        key(
            "log.dir",
            Kind::List,
            "/tmp/kafka-logs",
            "Log directories, if log.dirs is unset.",
        ),
        without_default("log.dirs", Kind::List, "Log directories."),
        without_default(
            "metadata.log.dir",
            Kind::String,
            "The directory of the metadata log.",
        ),
        // The quorum.
        key(
            "controller.quorum.voters",
            Kind::List,
            "",
            "Static voters, as id@host:port.",
        ),
        key(
            "controller.quorum.bootstrap.servers",
            Kind::List,
            "",
            "Controllers to contact to discover the quorum leader.",
        ),
        key(
            "controller.quorum.auto.join.enable",
            Kind::Bool,
            "false",
            "Whether the controller adds itself as a voter.",
        ),
        key(
            "controller.quorum.election.timeout.ms",
            millis(0),
            "1000",
            "How long a candidate waits for votes.",
        ),
        key(
            "controller.quorum.election.backoff.max.ms",
            millis(0),
            "1000",
            "Maximum backoff after a lost election.",
        ),
        key(
            "controller.quorum.fetch.timeout.ms",
            millis(0),
            "2000",
            "Time without a successful fetch before an election starts.",
        ),
        key(
            "controller.quorum.request.timeout.ms",
            millis(0),
            "2000",
            "Timeout for quorum requests.",
        ),
        key(
            "controller.quorum.retry.backoff.ms",
            millis(0),
            "20",
            "Backoff before retrying a quorum request.",
        ),
        key(
            "controller.quorum.fetch.max.bytes",
            int(1),
            "1048576",
            "Maximum bytes per metadata Fetch.",
        ),
        key(
            "controller.quorum.fetch.snapshot.max.bytes",
            int(1),
            "1048576",
            "Maximum bytes per FetchSnapshot.",
        ),
        // The metadata log.
        key(
            "metadata.log.segment.bytes",
            int(8 << 20),
            "1073741824",
            "Maximum size of a metadata log segment.",
        ),
        without_default(
            "internal.metadata.log.segment.bytes",
            int(1024),
            "Overrides the metadata segment size, for tests.",
        ),
        key(
            "metadata.log.segment.ms",
            long(1),
            "604800000",
            "Age at which a metadata log segment rolls.",
        ),
        key(
            "metadata.max.retention.bytes",
            long(-1),
            "104857600",
            "Retention size of the metadata log and snapshots.",
        ),
        key(
            "metadata.max.retention.ms",
            long(-1),
            "604800000",
            "Retention time of the metadata log and snapshots.",
        ),
        key(
            "metadata.max.idle.interval.ms",
            millis(0),
            "500",
            "How often NoOpRecords are written.",
        ),
        key(
            "metadata.log.max.record.bytes.between.snapshots",
            long(1),
            "20971520",
            "Bytes of new records that trigger a snapshot.",
        ),
        key(
            "metadata.log.max.snapshot.interval.ms",
            long(0),
            "3600000",
            "Maximum time before a change is snapshotted; 0 disables it.",
        ),
        key(
            "internal.metadata.max.batch.size.in.bytes",
            int(1),
            "8388608",
            "Maximum size of a metadata batch.",
        ),
        // Brokers.
        key(
            "broker.session.timeout.ms",
            millis(1),
            "9000",
            "Time without a heartbeat after which a broker is fenced.",
        ),
        key(
            "broker.heartbeat.interval.ms",
            millis(1),
            "2000",
            "Interval between broker heartbeats.",
        ),
        without_default(
            "klamm.broker.connection.loss.grace.ms",
            millis(0),
            "How long a broker without a connection stays unfenced; 0 disables early fencing.",
        ),
        without_default(
            "klamm.broker.silence.timeout.ms",
            millis(0),
            "Time without a fetch or heartbeat after which a broker is probed; 0 disables it.",
        ),
        // Elections and topics.
        key(
            "auto.leader.rebalance.enable",
            Kind::Bool,
            "true",
            "Whether to elect preferred leaders periodically.",
        ),
        key(
            "leader.imbalance.check.interval.seconds",
            long(1),
            "300",
            "Interval between preferred leader elections.",
        ),
        key(
            "unclean.leader.election.enable",
            Kind::Bool,
            "false",
            "Whether out-of-sync replicas may be elected, at the risk of data loss.",
        ),
        key(
            "unclean.leader.election.interval.ms",
            long(1),
            "300000",
            "Interval between unclean election attempts.",
        ),
        key(
            "min.insync.replicas",
            int(1),
            "1",
            "Minimum ISR size for writes with acks=all.",
        ),
        key(
            "num.partitions",
            int(1),
            "1",
            "Default partition count of new topics.",
        ),
        key(
            "default.replication.factor",
            Kind::Int {
                min: 1,
                max: i16::MAX as i32,
            },
            "1",
            "Default replication factor of new topics.",
        ),
        key(
            "delete.topic.enable",
            Kind::Bool,
            "true",
            "Whether topics can be deleted.",
        ),
        key(
            "controller.quota.window.num",
            int(1),
            "11",
            "Number of windows in a burst of controller_mutation_rate.",
        ),
        key(
            "controller.quota.window.size.seconds",
            int(1),
            "1",
            "Length of each window of controller_mutation_rate.",
        ),
        // Authorization.
        key(
            "authorizer.class.name",
            Kind::String,
            "",
            "Authorizer class; empty disables authorization.",
        ),
        key(
            "super.users",
            Kind::String,
            "",
            "Principals that may do everything.",
        ),
        key(
            "allow.everyone.if.no.acl.found",
            Kind::Bool,
            "false",
            "Whether to allow access to resources without ACLs.",
        ),
        without_default(
            "delegation.token.secret.key",
            Kind::Password,
            "Secret key for signing delegation tokens.",
        ),
        key(
            "delegation.token.max.lifetime.ms",
            long(1),
            "604800000",
            "Maximum lifetime of a delegation token.",
        ),
        key(
            "delegation.token.expiry.time.ms",
            long(1),
            "86400000",
            "How long a delegation token is valid without renewal.",
        ),
        key(
            "delegation.token.expiry.check.interval.ms",
            long(1),
            "3600000",
            "Interval between removals of expired delegation tokens.",
        ),
        // Keys that are rejected if they enable an unsupported feature.
        key(
            "create.topic.policy.class.name",
            Kind::String,
            "",
            "Policy class for topic creation; not supported.",
        ),
        key(
            "alter.config.policy.class.name",
            Kind::String,
            "",
            "Policy class for config changes; not supported.",
        ),
        key(
            "config.providers",
            Kind::List,
            "",
            "Providers that resolve placeholders in values.",
        ),
        key(
            "unstable.feature.versions.enable",
            Kind::Bool,
            "false",
            "Whether to allow unstable feature levels.",
        ),
    ],
    unused: UNUSED,
    silent: SILENT,
};

/// The authorizer class that klamm implements.
pub(super) const STANDARD_AUTHORIZER: &str =
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

pub(super) const fn key(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    doc: &'static str,
) -> Key {
    let default = Some(default);
    Key {
        name,
        kind,
        default,
        doc,
    }
}

pub(super) const fn without_default(name: &'static str, kind: Kind, doc: &'static str) -> Key {
    Key {
        name,
        kind,
        default: None,
        doc,
    }
}

pub(super) const fn int(min: i32) -> Kind {
    let max = i32::MAX;
    Kind::Int { min, max }
}

pub(super) const fn long(min: i64) -> Kind {
    let max = i64::MAX;
    Kind::Long { min, max }
}

pub(super) const fn millis(min: u32) -> Kind {
    let max = i32::MAX as u32;
    Kind::Millis { min, max }
}
