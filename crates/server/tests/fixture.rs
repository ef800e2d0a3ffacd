//! Nodes that a test formats, starts and stops one by one, on loopback ports and in temporary
//! directories. Tests that need no such control use [`klamm_server::EmbeddedCluster`].

pub(crate) mod clients;
pub(crate) mod http;
mod quorum;
pub(crate) mod requests;
mod scripted;

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use klamm_config::Properties;
use klamm_net::ServerAddress;
use klamm_server::format::{self, InitialQuorum, Plan};
use klamm_server::settings::ServerSettings;
use klamm_server::{ServerNode, StartError};
use klamm_testkit::{Client, TIMEOUT, UnusedPort};
use tempfile::TempDir;

pub(crate) const CLUSTER_ID: &str = "AAAAAAAAAAAAAAAAAAAAAQ";
/// The node ID of a single dedicated controller.
pub(crate) const CONTROLLER: i32 = 100;
/// The node ID of a single combined node.
pub(crate) const COMBINED: i32 = 1;

/// Whether a controller is dedicated, or shares its process with a broker.
#[derive(Clone, Copy)]
pub(crate) enum Role {
    Controller,
    Combined,
}

/// Dropping the cluster stops its nodes like a crash.
pub(crate) struct Cluster {
    /// The running nodes.
    pub(crate) nodes: BTreeMap<i32, ServerNode>,
    /// The ID with which directories are formatted.
    pub(crate) id: &'static str,
    /// The release version with which directories are formatted.
    pub(crate) release: Option<&'static str>,
    /// A node without an entry is a broker.
    pub(crate) roles: BTreeMap<i32, Role>,
    /// The controllers' ports.
    ports: BTreeMap<i32, UnusedPort>,
    properties: String,
    /// All nodes share their properties, so each may warn about the keys of the other role.
    allows_role_warnings: bool,
    writes: usize,
    dir: TempDir,
}

impl Cluster {
    /// Creates an unformatted cluster with these controllers as its bootstrap servers.
    pub(crate) fn new(role: Role, controllers: impl IntoIterator<Item = i32>) -> Self {
        // Parallel tests can exhaust the limit before any of their nodes has started.
        klamm_server::raise_limit();

        let roles = BTreeMap::from_iter(controllers.into_iter().map(|id| (id, role)));
        let mut cluster = Self {
            nodes: BTreeMap::new(),
            id: CLUSTER_ID,
            release: None,
            ports: roles
                .keys()
                .map(|id| (*id, UnusedPort::reserve()))
                .collect(),
            roles,
            properties: String::new(),
            allows_role_warnings: true,
            writes: 0,
            dir: tempfile::tempdir().unwrap(),
        };
        let servers = cluster.ports.keys();
        let servers = Vec::from_iter(servers.map(|id| cluster.controller_address(*id).to_string()));
        cluster.set("controller.quorum.bootstrap.servers", &servers.join(","));
        cluster.set("auto.leader.rebalance.enable", "false");
        cluster
    }

    /// Creates an unformatted cluster for [`CONTROLLER`] and real brokers.
    pub(crate) fn dedicated() -> Self {
        let mut cluster = Self::new(Role::Controller, [CONTROLLER]);
        cluster.set("replica.lag.time.max.ms", "2000");
        cluster
    }

    /// Creates an unformatted cluster for [`COMBINED`] and further brokers.
    pub(crate) fn combined() -> Self {
        let mut cluster = Self::new(Role::Combined, [COMBINED]);
        cluster.set("replica.lag.time.max.ms", "2000");
        cluster
    }

    /// Starts [`CONTROLLER`] and the brokers 1 to `brokers`.
    pub(crate) async fn start_dedicated(brokers: i32) -> Self {
        let mut cluster = Self::dedicated();
        for id in [CONTROLLER].into_iter().chain(1..=brokers) {
            cluster.add(id).await;
        }
        cluster
    }

    /// Starts [`COMBINED`] and the brokers 2 to `brokers`.
    pub(crate) async fn start_combined(brokers: i32) -> Self {
        let mut cluster = Self::combined();
        for id in COMBINED..=brokers {
            cluster.add(id).await;
        }
        cluster
    }

    /// Sets a property of the nodes that start from now on.
    pub(crate) fn set(&mut self, key: &str, value: &str) {
        self.properties += &format!("{key}={value}\n");
    }

    /// Enables ACLs on the nodes that start from now on.
    pub(crate) fn enable_authorizer(&mut self) {
        let class = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        self.set("authorizer.class.name", class);
    }

    /// Keeps slow brokers from losing leadership or leaving ISRs before their sessions expire.
    /// Applies to the nodes that start from now on.
    pub(crate) fn tolerate_slow_brokers(&mut self) {
        self.set("klamm.broker.silence.timeout.ms", "0");
        self.set("klamm.broker.stall.timeout.ms", "0");
        self.set("replica.lag.time.max.ms", "3600000");
    }

    /// A node's `server.properties`.
    pub(crate) fn properties(&self, id: i32) -> Properties {
        let broker = "PLAINTEXT://127.0.0.1:0";
        let controller = || format!("CONTROLLER://{}", self.controller_address(id));
        let (roles, listeners) = match self.roles.get(&id) {
            Some(Role::Controller) => ("controller", controller()),
            None => ("broker", broker.to_owned()),
            Some(Role::Combined) => ("broker,controller", format!("{broker},{}", controller())),
        };
        let text = format!(
            "node.id={id}\nprocess.roles={roles}\nlisteners={listeners}\nlog.dirs={}\n\
             controller.listener.names=CONTROLLER\n{}",
            self.path(id).display(),
            self.properties
        );
        Properties::parse("server.properties", &text).unwrap()
    }

    pub(crate) fn settings(&self, id: i32) -> ServerSettings {
        let (settings, warnings) = ServerSettings::read_secured(&self.properties(id)).unwrap();
        for warning in warnings {
            let is_about_role = warning.what.starts_with("has no effect on a ");
            assert!(
                is_about_role && self.allows_role_warnings,
                "unexpected config warning: {warning}"
            );
        }
        settings
    }

    /// Formats a broker, or a controller as the only voter.
    pub(crate) fn format(&self, id: i32) {
        if self.ports.contains_key(&id) {
            self.format_with(id, InitialQuorum::Standalone);
        } else {
            self.format_with(id, InitialQuorum::Unsaid);
        }
    }

    pub(crate) fn format_with(&self, id: i32, quorum: InitialQuorum) {
        let request = format::Request {
            cluster_id: self.id.to_owned(),
            release: self.release.map(|it| it.parse().unwrap()),
            features: Vec::new(),
            quorum,
            scram: Vec::new(),
            ignore_formatted: false,
        };
        let plan = Plan::new(self.settings(id).node(), &request).unwrap();
        plan.carry_out(1).unwrap();
    }

    /// Formats and starts a node, and waits until it is ready.
    pub(crate) async fn add(&mut self, id: i32) {
        self.format(id);
        self.start(id).await;
    }

    /// Starts a node and waits until it is ready.
    pub(crate) async fn start(&mut self, id: i32) {
        self.spawn(id).await.ready().await.unwrap();
    }

    /// Starts a node without waiting until it is ready.
    pub(crate) async fn spawn(&mut self, id: i32) -> &mut ServerNode {
        let node = self.try_spawn(id).await.unwrap();
        self.nodes.insert(id, node);
        self.nodes.get_mut(&id).unwrap()
    }

    /// Starts a node that the caller owns.
    pub(crate) async fn try_spawn(&self, id: i32) -> Result<ServerNode, StartError> {
        ServerNode::start_secured(self.settings(id)).await
    }

    /// Waits until all running nodes are ready.
    pub(crate) async fn ready(&mut self) {
        for node in self.nodes.values_mut() {
            node.ready().await.unwrap();
        }
    }

    /// Shuts a node down gracefully.
    pub(crate) async fn stop(&mut self, id: i32) {
        self.take(id).stop().await.unwrap();
    }

    /// Shuts all nodes down gracefully, the brokers first.
    pub(crate) async fn stop_all(mut self) {
        let mut ids = Vec::from_iter(self.nodes.keys().copied());
        ids.sort_by_key(|id| self.ports.contains_key(id));
        for id in ids {
            self.stop(id).await;
        }
    }

    /// Simulates a crash.
    pub(crate) async fn kill(&mut self, id: i32) {
        self.take(id).kill().await;
    }

    /// Waits for a node to fail, and returns its error.
    pub(crate) async fn failure(&mut self, id: i32) -> String {
        let mut node = self.take(id);
        let failed = tokio::time::timeout(TIMEOUT, node.failed()).await;
        // This releases its ports.
        node.kill().await;
        failed
            .expect("timed out waiting for the node to exit")
            .unwrap_err()
            .to_string()
    }

    /// Hands a running node to the caller.
    pub(crate) fn take(&mut self, id: i32) -> ServerNode {
        self.nodes.remove(&id).expect("the node should be running")
    }

    /// A node's log directory.
    pub(crate) fn path(&self, id: i32) -> PathBuf {
        self.dir.path().join(id.to_string())
    }

    /// The directory of a node's metadata log.
    pub(crate) fn metadata_dir(&self, id: i32) -> PathBuf {
        self.path(id).join("__cluster_metadata-0")
    }

    pub(crate) fn controller_address(&self, id: i32) -> ServerAddress {
        ServerAddress::new("127.0.0.1", self.ports[&id].address().port())
    }

    pub(crate) fn broker_address(&self, id: i32) -> ServerAddress {
        ServerAddress::new("127.0.0.1", self.nodes[&id].broker_addresses()[0].port())
    }

    pub(crate) fn http_address(&self, id: i32) -> SocketAddr {
        let address = self.nodes[&id].http_address();
        address.expect("klamm.http.listener should be set")
    }

    /// Connects to a node's broker, or to a dedicated controller.
    pub(crate) async fn connect(&self, id: i32) -> Client {
        match self.roles.get(&id) {
            Some(Role::Controller) => Client::connect(&self.controller_address(id)).await,
            _ => Client::connect(&self.broker_address(id)).await,
        }
    }
}

/// The sorted names of a directory's entries.
pub(crate) fn file_names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap();
    let mut names =
        Vec::from_iter(entries.map(|it| it.unwrap().file_name().into_string().unwrap()));
    names.sort();
    names
}

/// Copies a directory recursively. A relative `from` is under `tests/`.
pub(crate) fn copy_dir(from: impl AsRef<Path>, to: &Path) {
    let from = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests")
        .join(from);
    fs::create_dir_all(to).unwrap();
    for name in file_names(&from) {
        let (from, to) = (from.join(&name), to.join(&name));
        if from.is_dir() {
            copy_dir(from, &to);
        } else {
            fs::copy(from, to).unwrap();
        }
    }
}
