//! Configures, formats and starts an embedded cluster.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use klamm_config::Properties;
use klamm_log::{Fsync, MetaProperties, OsDir};
use klamm_protocol::BrokerId;

use super::hosts::Hosts;
use super::links::Links;
use super::metadata::MetadataView;
use super::security::Credentials;
use super::warnings::Warnings;
use super::{Broker, CONTROLLER, Controller, DataDir, EmbeddedCluster, EmbeddedError, dir_name};
use crate::format::{FormatError, InitialQuorum, Plan, Request};
use crate::os::{Clock, raise_limit, random_uuid};
use crate::settings::NodeSettings;

const DEFAULT_BROKERS: u16 = 3;
/// The maximum number of brokers, which keeps broker IDs below the controller's ID.
const MAX_BROKERS: u16 = 99;
const MAX_CONTROLLERS: u16 = 9;
/// Configuration keys that the embedded cluster sets itself and callers must not set.
pub(super) const RESERVED_KEYS: [&str; 9] = [
    "advertised.listeners",
    "controller.listener.names",
    "controller.quorum.bootstrap.servers",
    "controller.quorum.voters",
    "listeners",
    "log.dir",
    "log.dirs",
    "node.id",
    "process.roles",
];
pub(super) const RACK: &str = "broker.rack";
/// Features that klamm's brokers do not support.
const DISABLED_FEATURES: [&str; 2] = ["share.version=0", "streams.version=0"];

/// Configures an [`EmbeddedCluster`].
#[derive(Clone, Debug)]
pub struct EmbeddedClusterBuilder {
    brokers: Option<u16>,
    controllers: Option<u16>,
    hosts: Hosts,
    first_port: u16,
    is_secure: bool,
    dir: Option<PathBuf>,
    fsync: Fsync,
    has_kafka_failover: bool,
    has_startup_errors: bool,
    seed: u64,
    racks: Vec<String>,
    properties: Vec<(String, String)>,
}

impl Default for EmbeddedClusterBuilder {
    fn default() -> Self {
        Self {
            brokers: None,
            controllers: None,
            hosts: Hosts::default(),
            first_port: 0,
            is_secure: false,
            dir: None,
            fsync: Fsync::Enabled,
            has_kafka_failover: false,
            has_startup_errors: false,
            seed: 0,
            racks: Vec::new(),
            properties: Vec::new(),
        }
    }
}

impl EmbeddedClusterBuilder {
    /// Sets the number of brokers, whose IDs start at 1. By default, a new cluster has three, and an
    /// existing cluster keeps its number.
    #[must_use]
    pub fn brokers(mut self, count: u16) -> Self {
        self.brokers = Some(count);
        self
    }

    /// Sets the number of controllers, 1 to 9. Their IDs start at [`EmbeddedCluster::CONTROLLER`].
    /// A new cluster has one by default, and an existing cluster must keep its number.
    #[must_use]
    pub fn controllers(mut self, count: u16) -> Self {
        self.controllers = Some(count);
        self
    }

    /// Sets the address that the brokers listen on (default 127.0.0.1). Controllers always listen
    /// on 127.0.0.1.
    #[must_use]
    pub fn bind(mut self, address: IpAddr) -> Self {
        self.hosts.bind = address;
        self
    }

    /// Sets the host name or IP address that the brokers advertise to clients. The default is the
    /// bind address, or the loopback address if that is a wildcard.
    #[must_use]
    pub fn advertised_host(mut self, host: impl Into<String>) -> Self {
        self.hosts.advertised = Some(host.into());
        self
    }

    /// Sets the port of broker 1; the others use consecutive ports. By default each uses a free
    /// port.
    #[must_use]
    pub fn first_port(mut self, port: u16) -> Self {
        self.first_port = port;
        self
    }

    /// Makes every listener SASL_SSL and enforces ACLs, with generated certificates and the super
    /// user `admin`. Clients connect with [`EmbeddedCluster::client_config`]. A data directory
    /// stays secured when it is reused. Requires the cargo feature `tls` or `tls-vendored`.
    #[must_use]
    pub fn secure(mut self) -> Self {
        self.is_secure = true;
        self
    }

    /// Sets the data directory. An existing cluster in it is reused.
    #[must_use]
    pub fn dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.dir = Some(dir.into());
        self
    }

    /// Disables fsync, which takes much of a short test's time. Killed nodes keep their data, but
    /// a crash of the machine can corrupt it.
    #[must_use]
    pub fn skip_fsync(mut self) -> Self {
        self.fsync = Fsync::Disabled;
        self
    }

    /// Gives the controllers Apache Kafka's rules and timing: a broker is fenced only when its
    /// session expires, and a killed one restarts only then. A hung broker is not fenced, and
    /// unclean elections compare no logs. A [`property`](Self::property) overrides this for its key.
    #[must_use]
    pub fn kafka_failover(mut self) -> Self {
        self.has_kafka_failover = true;
        self
    }

    /// Makes the brokers return Apache Kafka's first errors instead of waiting:
    /// `UNKNOWN_TOPIC_OR_PARTITION` for the Metadata request that auto-creates a topic, and
    /// `COORDINATOR_NOT_AVAILABLE` until a coordinator's internal topic exists.
    #[must_use]
    pub fn startup_errors(mut self) -> Self {
        self.has_startup_errors = true;
        self
    }

    /// Sets the seed of replica placement (default 0). With the same seed and brokers, a topic gets
    /// the same replicas in every run, in whichever order the topics are created.
    #[must_use]
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    /// Sets `broker.rack` of each broker, in the order of their IDs.
    #[must_use]
    pub fn racks(mut self, racks: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.racks = racks.into_iter().map(Into::into).collect();
        self
    }

    /// Sets a Kafka configuration property on all nodes. Starting fails if the key configures node
    /// IDs, roles, listeners, quorum addresses or log directories, which the cluster sets itself.
    /// `klamm.http.listener` applies only to the first controller.
    #[must_use]
    pub fn property(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.properties.push((key.into(), value.into()));
        self
    }

    /// Starts the cluster and waits until every broker is ready and has discovered the others. Must
    /// be called within a tokio runtime.
    ///
    /// An existing cluster then gets up to 10 seconds to fill its ISRs, and elects its preferred
    /// leaders. A partition that misses this time causes only a warning.
    pub async fn start(self) -> Result<EmbeddedCluster, EmbeddedError> {
        // Parallel tests can exhaust the limit before any of their nodes has started.
        raise_limit();

        let broker_count = self.broker_count()?;
        if self.first_port.checked_add(broker_count - 1).is_none() {
            return Err(EmbeddedError::Ports {
                first: self.first_port,
                brokers: broker_count,
            });
        }
        self.hosts.validate()?;
        self.check_racks(broker_count)?;
        let mut racks = self.racks.iter().cloned();
        let ids = || (1..=broker_count).map(|id| BrokerId(id.into()));
        let brokers: BTreeMap<BrokerId, Broker> = ids()
            .zip(self.ports(broker_count))
            .map(|(id, port)| (id, Broker::new(port, racks.next())))
            .collect();
        let controllers = self.controller_ids()?;
        let mut cluster = EmbeddedCluster {
            data_dir: DataDir::new(self.dir.as_deref(), self.fsync)?,
            fsync: self.fsync,
            properties: lines(&self.properties_with_defaults(broker_count))?,
            warnings: Warnings::default(),
            has_kafka_failover: self.has_kafka_failover,
            has_startup_errors: self.has_startup_errors,
            seed: self.seed,
            controllers: BTreeMap::new(),
            brokers,
            hosts: self.hosts.clone(),
            links: Links::with_brokers_at(self.hosts.local()),
            metadata: MetadataView::default(),
            credentials: None,
        };
        let dir = cluster.dir().to_owned();
        let known = existing_cluster_id(&dir.join("controller"))?;
        let is_reopened = known.is_some();
        cluster.credentials =
            Credentials::open(&dir, &self.hosts.advertised_host(), self.is_secure)?;
        let cluster_id = match known {
            Some(id) => id,
            None => random_uuid().map_err(FormatError::Chance)?.to_string(),
        };
        for &id in &controllers {
            cluster.controllers.insert(id, Controller::new(id)?);
        }
        for &id in &controllers {
            let quorum = match controllers.len() {
                1 => InitialQuorum::Standalone,
                _ => InitialQuorum::Unsaid,
            };
            let controller = cluster.controller_properties(id)?;
            format(id, &controller, &cluster_id, quorum, self.fsync)?;
        }
        for id in controllers {
            cluster.start_controller_node(id).await?;
        }
        let format_broker = |cluster: &EmbeddedCluster, id| {
            let broker = cluster.broker_properties(id)?;
            format(id, &broker, &cluster_id, InitialQuorum::Unsaid, self.fsync)
        };
        // The next start counts the directories. If this one fails, a new cluster should have all
        // of them, and an existing one none for the brokers that it has not tried to add.
        if !is_reopened {
            ids().try_for_each(|id| format_broker(&cluster, id))?;
        }
        for id in ids() {
            if is_reopened {
                format_broker(&cluster, id)?;
            }
            cluster.spawn_broker(id).await?;
        }
        for warning in cluster.property_warnings() {
            // There is no file or line to report.
            tracing::warn!("{} {}", warning.key, warning.what);
        }
        for id in ids() {
            cluster.ready(id).await?;
        }
        let all: Vec<_> = ids().collect();
        for id in ids() {
            cluster.wait_for_brokers(id, &all).await?;
        }
        if is_reopened {
            cluster.restore_preferred_leaders().await;
        }
        if let Some(credentials) = &cluster.credentials {
            credentials.write_client_files(&cluster.bootstrap_servers())?;
        }
        Ok(cluster)
    }

    /// An existing cluster must not shrink, because partitions would lose replicas.
    fn broker_count(&self) -> Result<u16, EmbeddedError> {
        let existing = self.dir.as_ref().and_then(|dir| {
            (1..=MAX_BROKERS).rfind(|&id| dir.join(dir_name(BrokerId(id.into()))).exists())
        });
        let count = self.brokers.or(existing).unwrap_or(DEFAULT_BROKERS);
        if !(1..=MAX_BROKERS).contains(&count) {
            return Err(EmbeddedError::Count(count));
        }

        match (&self.dir, existing) {
            (Some(dir), Some(found)) if found > count => Err(EmbeddedError::OtherCount {
                path: dir.clone(),
                found,
                wanted: count,
            }),
            _ => Ok(count),
        }
    }

    /// The IDs of the controllers. Changing the size of an existing quorum is an error, because a
    /// new majority could lack committed metadata.
    fn controller_ids(&self) -> Result<Vec<BrokerId>, EmbeddedError> {
        let id = |nth: u16| BrokerId(CONTROLLER.0 + i32::from(nth) - 1);
        let existing = self.dir.as_ref().and_then(|dir| {
            (1..=MAX_CONTROLLERS).rfind(|nth| dir.join(dir_name(id(*nth))).exists())
        });
        let count = self.controllers.or(existing).unwrap_or(1);
        let what = match existing {
            _ if !(1..=MAX_CONTROLLERS).contains(&count) => {
                format!("must be 1 to {MAX_CONTROLLERS}")
            }
            Some(found) if found != count => format!(
                "the existing cluster has {found}; use the same number or another directory"
            ),
            _ => return Ok((1..=count).map(id).collect()),
        };
        Err(EmbeddedError::invalid_option(
            CONTROLLER,
            "controllers",
            count.to_string(),
            what,
        ))
    }

    fn check_racks(&self, broker_count: u16) -> Result<(), EmbeddedError> {
        let what = if self.racks.is_empty() {
            return Ok(());
        } else if self.racks.len() != usize::from(broker_count) {
            format!("must name one rack for each broker, {broker_count} in all")
        } else if self.racks.iter().any(|rack| rack.trim().is_empty()) {
            "a rack must not be empty".to_owned()
        } else if self.properties.iter().any(|(key, _)| key == RACK) {
            format!("cannot be combined with the property {RACK}")
        } else {
            return Ok(());
        };
        Err(EmbeddedError::invalid_option(
            BrokerId(1),
            "racks",
            self.racks.join(","),
            what,
        ))
    }

    /// Returns the caller's properties, plus defaults for a small cluster. Internal topics get few
    /// partitions, so that they are created quickly. Their replication factor does not exceed the
    /// broker count.
    fn properties_with_defaults(&self, broker_count: u16) -> Vec<(String, String)> {
        let replicas = broker_count.min(3);
        let defaults = [
            ("group.initial.rebalance.delay.ms", 0),
            ("offsets.topic.num.partitions", 3),
            ("offsets.topic.replication.factor", replicas),
            ("transaction.state.log.num.partitions", 3),
            ("transaction.state.log.replication.factor", replicas),
            ("transaction.state.log.min.isr", replicas.div_ceil(2)),
        ];
        let unset = defaults
            .into_iter()
            .filter(|(key, _)| self.properties.iter().all(|(given, _)| given != key))
            .map(|(key, value)| (key.to_owned(), value.to_string()));
        self.properties.iter().cloned().chain(unset).collect()
    }

    fn ports(&self, broker_count: u16) -> impl Iterator<Item = u16> {
        let first = self.first_port;
        (0..broker_count).map(move |index| if first == 0 { 0 } else { first + index })
    }
}

/// Reads the cluster ID from the controller's directory, if that is formatted.
fn existing_cluster_id(controller: &Path) -> Result<Option<String>, EmbeddedError> {
    match OsDir::open(controller) {
        Ok(dir) => Ok(MetaProperties::read(&*dir)?.map(|meta| meta.cluster_id)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(EmbeddedError::Dir {
            path: controller.to_owned(),
            source,
        }),
    }
}

/// Formats a node's directories unless they are already formatted.
fn format(
    id: BrokerId,
    properties: &Properties,
    cluster_id: &str,
    quorum: InitialQuorum,
    fsync: Fsync,
) -> Result<(), EmbeddedError> {
    // The node reports the same warnings when it starts.
    let (node, _) =
        NodeSettings::read(properties).map_err(|source| EmbeddedError::Config { id, source })?;
    let features = DISABLED_FEATURES.iter().map(|level| {
        let level = level.parse();
        level.expect("a disabled feature's setting has the form FEATURE=LEVEL")
    });
    let request = Request {
        cluster_id: cluster_id.to_owned(),
        release: None,
        features: match node.is_controller() {
            true => features.collect(),
            false => Vec::new(),
        },
        quorum,
        scram: Vec::new(),
        ignore_formatted: true,
    };
    let now = Clock::start().now();
    Plan::new(&node, &request)?.write(now.timestamp_ms, fsync)?;
    Ok(())
}

/// Renders properties as a file, rejecting reserved keys.
fn lines(properties: &[(String, String)]) -> Result<String, EmbeddedError> {
    let mut text = String::new();
    for (key, value) in properties {
        if RESERVED_KEYS.contains(&key.as_str()) {
            return Err(EmbeddedError::OwnProperty(key.clone()));
        }
        text.push_str(&format!("{}={}\n", escaped(key), escaped(value)));
    }
    Ok(text)
}

/// Escapes text for a properties file.
pub(super) fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            '\t' => escaped.push_str("\\t"),
            '\\' | '=' | ':' | '#' | '!' | ' ' => escaped.extend(['\\', c]),
            c => escaped.push(c),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_property_values_round_trip_through_the_parser() {
        for text in ["", " a b ", "#=:!\\", "C:\\data", "a\nb\tc\r", "über"] {
            let line = format!("{}={}\n", escaped("a key"), escaped(text));
            let properties = Properties::parse("test", &line).unwrap();
            let value = properties.get("a key").map(|entry| &*entry.value);
            assert_eq!(
                value,
                Some(text),
                "the escaped value must survive parsing: {line}"
            );
        }
    }

    #[test]
    fn embedded_cluster_rejects_an_override_of_the_listeners_config() {
        let wrong = lines(&[("listeners".into(), "PLAINTEXT://:1".into())]);
        assert!(matches!(wrong, Err(EmbeddedError::OwnProperty(key)) if key == "listeners"));
        let fine = lines(&[("min.insync.replicas".into(), "2".into())]).unwrap();
        assert_eq!(fine, "min.insync.replicas=2\n");
    }
}
