//! Parses and validates `server.properties`.
//!
//! [`ControllerSettings`] configures a controller, [`BrokerSettings`] a broker and
//! [`ServerSettings`] a node with any roles. [`NodeSettings`] is the common part, which is enough
//! to format storage. Each parser reports all of a file's errors at once, except for TLS and SASL:
//! these are checked last, and only their first error is reported.

mod authorization;
mod auto_creation;
mod broker;
mod connections;
mod coordinators;
mod dynamic;
pub(crate) mod effects;
mod failure_detection;
mod features;
mod groups;
mod guarded;
mod keys;
mod listeners;
pub(crate) mod logs;
mod metadata_log;
mod node;
mod quorum;
mod replicas;
mod review;
mod security;
mod server;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_config::{ConfigError, Properties, Reading, Values, Warning, is_secret};
use klamm_controller::ControllerConfig;
use klamm_metadata::AuthorizerConfig;
use klamm_metadata::config_keys::{Support, broker_key, node_keys};
use klamm_net::ServerAddress;

pub use authorization::TokenSettings;
pub(crate) use auto_creation::AutoCreationSettings;
pub use broker::BrokerSettings;
pub(crate) use connections::ConnectionLimits;
pub use connections::ConnectionSettings;
pub(crate) use coordinators::{CoordinatorSettings, HostConfig, OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
pub use dynamic::DynamicConfigError;
pub(crate) use dynamic::{DynamicConfigs, StoreValidator, prefixed};
pub(crate) use failure_detection::FailureDetection;
pub(crate) use features::{KRAFT_VERSIONS, latest_metadata_version, supported_features};
pub use guarded::GuardedBroker;
pub use listeners::{Listener, SecurityProtocol};
pub use metadata_log::MetadataLogSettings;
pub use node::{NodeSettings, Role};
pub use quorum::{QuorumSettings, Voter};
pub use replicas::{ReplicaFetchSettings, ReplicaSettings};
pub(crate) use review::{Review, is_plugin_key};
pub(crate) use security::NodeSecurity;
pub use server::ServerSettings;

/// A controller's configuration, with defaults applied. `Debug` output contains no secrets.
#[derive(Clone, Debug)]
pub struct ControllerSettings {
    /// The node's identity, listeners and directories.
    pub node: NodeSettings,
    /// Connection limits and timeouts.
    pub connections: ConnectionSettings,
    /// Metadata log and snapshot settings.
    pub metadata_log: MetadataLogSettings,
    /// The static defaults that dynamic configs override.
    pub controller: ControllerConfig,
    /// `broker.session.timeout.ms`: a broker is fenced after this long without a heartbeat.
    pub broker_session_timeout: Duration,
    /// The settings for fencing a broker before its session expires.
    pub(crate) failure_detection: FailureDetection,
    /// Interval between preferred leader elections; `None` unless `auto.leader.rebalance.enable`.
    pub leader_rebalance_interval: Option<Duration>,
    /// `unclean.leader.election.interval.ms`: interval between unclean election attempts for
    /// leaderless partitions that allow them.
    pub unclean_election_interval: Duration,
    /// `klamm.http.listener`: the address of the health and metrics endpoint.
    pub http_listener: Option<ServerAddress>,
    /// `delete.topic.enable`.
    pub delete_topics: bool,
    /// The ACL authorizer's settings, if `authorizer.class.name` is set.
    pub authorizer: Option<AuthorizerConfig>,
    /// Delegation token settings.
    pub tokens: TokenSettings,
    /// `controller.quorum.auto.join.enable`.
    pub(crate) auto_join: bool,
    /// How much unused `controller_mutation_rate` a client can save up for a burst.
    pub(crate) mutation_quota_window: Duration,
    /// How long a broker heartbeat may wait in Apache Kafka's controller before it times out.
    pub(crate) heartbeat_deadline: Duration,
    /// The node's certificates and credentials.
    pub(crate) security: NodeSecurity,
}

impl ControllerSettings {
    /// Parses the configuration of a controller-only node, and loads its key stores and JAAS file.
    pub fn read_secured(properties: &Properties) -> Result<(Self, Vec<Warning>), ConfigError> {
        let (mut settings, mut warnings) = Self::parse(properties)?;
        settings.security = NodeSecurity::load(properties, &settings.node, None, &mut warnings)?;
        Ok((settings, warnings))
    }

    /// Parses everything but the TLS and SASL settings.
    fn parse(properties: &Properties) -> Result<(Self, Vec<Warning>), ConfigError> {
        let mut reading = keys::KEYS.begin(properties);
        let checked = Checked::parse(&mut reading);
        let values = reading.finish()?;
        let config = controller_config(&checked.node, &values, properties);
        let settings = Self::new(checked, config, &values);
        Ok((settings, values.warnings().to_vec()))
    }

    fn new(checked: Checked, controller: ControllerConfig, values: &Values) -> Self {
        let Checked {
            node,
            connections,
            authorizer,
            http_listener,
        } = checked;
        let count = |key| u64::from(int(values, key).unsigned_abs());
        let quota_seconds =
            count("controller.quota.window.num") * count("controller.quota.window.size.seconds");
        let heartbeat_ms = millis(values, "broker.heartbeat.interval.ms").as_millis() as u64;

        Self {
            node,
            connections,
            metadata_log: MetadataLogSettings::new(values),
            controller,
            broker_session_timeout: millis(values, "broker.session.timeout.ms"),
            failure_detection: FailureDetection::new(values),
            leader_rebalance_interval: flag(values, "auto.leader.rebalance.enable").then(|| {
                let seconds = long(values, "leader.imbalance.check.interval.seconds");
                Duration::from_secs(seconds.unsigned_abs())
            }),
            unclean_election_interval: long_millis(values, "unclean.leader.election.interval.ms"),
            http_listener,
            delete_topics: flag(values, "delete.topic.enable"),
            authorizer,
            tokens: TokenSettings::new(values),
            auto_join: flag(values, "controller.quorum.auto.join.enable"),
            mutation_quota_window: Duration::from_secs(quota_seconds),
            heartbeat_deadline: Duration::from_millis(heartbeat_ms / 2),
            security: NodeSecurity::default(),
        }
    }
}

/// The settings of every role that need more validation than per-key type and range checks.
#[derive(Clone)]
struct Checked {
    node: NodeSettings,
    connections: ConnectionSettings,
    authorizer: Option<AuthorizerConfig>,
    http_listener: Option<ServerAddress>,
}

impl Checked {
    /// Validates the file of a controller-only node. Errors are recorded in `reading`.
    fn parse(reading: &mut Reading<'_>) -> Self {
        let node = NodeSettings::parse(reading);
        node.check_only_role(Role::Controller, reading);
        let connections = ConnectionSettings::parse(reading);
        let authorizer = authorization::authorizer(reading);
        refuse_plugins(reading);
        check_heartbeats(reading);
        let http_listener = checked_http_listener(&node, reading);
        effects::check_file(&node, &keys::KEYS, reading);
        Self {
            node,
            connections,
            authorizer,
            http_listener,
        }
    }
}

fn controller_config(
    node: &NodeSettings,
    values: &Values,
    properties: &Properties,
) -> ControllerConfig {
    let replicas = int(values, "default.replication.factor");
    ControllerConfig {
        min_insync_replicas: int(values, "min.insync.replicas").unsigned_abs() as usize,
        unclean_leader_election: flag(values, "unclean.leader.election.enable"),
        num_partitions: int(values, "num.partitions"),
        default_replication_factor: i16::try_from(replicas)
            .expect("default.replication.factor was validated to fit an i16"),
        properties: configured(properties),
        voters: node
            .quorum
            .static_voters
            .iter()
            .map(|voter| voter.id)
            .collect(),
        ..ControllerConfig::new(node.id)
    }
}

/// Rejects a configuration that names a Java policy class or has unresolved config providers.
/// Silently ignoring these settings would be unsafe.
fn refuse_plugins(reading: &mut Reading<'_>) {
    for key in node_keys()
        .iter()
        .filter(|it| it.support == Support::Refused)
    {
        let value = reading.values().string(key.name);
        if value.is_some_and(|value| !value.is_empty()) {
            reading.wrong(key.name, key.description);
        }
    }
    if !reading.values().list("config.providers").is_empty() {
        reading.wrong(
            "config.providers",
            "config providers are not resolved; load the file with klamm_client::properties::load",
        );
    }
}

const HTTP_LISTENER: &str = "klamm.http.listener";

/// Parses `klamm.http.listener`, and rejects an address that a Kafka listener binds.
fn checked_http_listener(node: &NodeSettings, reading: &mut Reading<'_>) -> Option<ServerAddress> {
    let address = http_listener(reading)?;
    let mut listeners = node
        .controller_listeners
        .iter()
        .chain(&node.broker_listeners);
    if let Some(listener) = listeners.find(|listener| listener.overlaps(&address)) {
        let what = format!("listener {} has this port; choose another", listener.name);
        reading.wrong(HTTP_LISTENER, what);
    }
    Some(address)
}

fn http_listener(reading: &mut Reading<'_>) -> Option<ServerAddress> {
    let address = reading.values().string(HTTP_LISTENER).unwrap_or_default();
    if address.is_empty() {
        return None;
    }
    // Port 0 selects a free port.
    let parsed = match address.strip_suffix(":0") {
        Some(host) => format!("{host}:1")
            .parse::<ServerAddress>()
            .map(|address| ServerAddress::new(address.host(), 0)),
        None => address.parse(),
    };
    match parsed {
        Ok(address) => Some(address),
        Err(error) => {
            let what = format!("{error}; give HOST:PORT, such as 127.0.0.1:9101");
            reading.wrong(HTTP_LISTENER, what);
            None
        }
    }
}

/// Warns if the heartbeat interval is so long that healthy brokers may be fenced.
fn check_heartbeats(reading: &mut Reading<'_>) {
    let values = reading.values();
    let session = millis(values, "broker.session.timeout.ms");
    let interval = millis(values, "broker.heartbeat.interval.ms");
    if session < interval * 2
        && let Some(entry) = ["broker.session.timeout.ms", "broker.heartbeat.interval.ms"]
            .iter()
            .find_map(|key| reading.properties().get(key))
    {
        let what = "may fence healthy brokers: broker.session.timeout.ms should be at least twice \
         broker.heartbeat.interval.ms";
        reading.warn(entry, what);
    }
}

/// The non-secret entries of `server.properties`, for DescribeConfigs and topic defaults.
fn configured(properties: &Properties) -> BTreeMap<String, String> {
    // The name is only a guess: `delegation.token.max.lifetime.ms` is no secret.
    let is_hidden = |key| broker_key(key).map_or_else(|| is_secret(key), |it| it.kind.is_secret());
    properties
        .effective()
        .filter(|entry| !is_hidden(&entry.key))
        .map(|entry| (entry.key.clone(), entry.value.trim().to_owned()))
        .collect()
}

fn int(values: &Values, key: &str) -> i32 {
    values
        .int(key)
        .expect("the config key is an int with a default")
}

fn long(values: &Values, key: &str) -> i64 {
    values
        .long(key)
        .expect("the config key is a long with a default")
}

fn flag(values: &Values, key: &str) -> bool {
    values
        .bool(key)
        .expect("the config key is a boolean with a default")
}

fn millis(values: &Values, key: &str) -> Duration {
    let duration = values.duration(key);
    duration.expect("the config key is a duration with a default")
}

/// Reads a 64-bit duration; negative values become zero.
fn long_millis(values: &Values, key: &str) -> Duration {
    Duration::from_millis(u64::try_from(long(values, key)).unwrap_or(0))
}

/// Reads a duration for which -1 means unlimited.
fn bounded_millis(values: &Values, key: &str) -> Option<Duration> {
    let millis = u64::try_from(long(values, key)).ok()?;
    Some(Duration::from_millis(millis))
}
