use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::Write;
use std::net::Ipv4Addr;
use std::path::Path;

use crate::java::Release;

use crate::kinds::{Program, Role};
use crate::links::Links;
use crate::{Cluster, Launch, Node, Nodes, stall, zookeeper};

/// The cluster to start.
#[derive(Clone, Debug)]
pub struct Spec {
    pub(crate) nodes: Vec<(u32, Role)>,
    /// Brokers that do not start with the others.
    pub(crate) spares: Vec<u32>,
    /// Each property with the role that it applies to; `None` means all nodes.
    properties: Vec<(Option<Role>, String, String)>,
    /// The `broker.rack` of the brokers that have one.
    racks: BTreeMap<u32, String>,
    format_args: Vec<String>,
    pub(crate) cluster_id: Option<String>,
    controllers: Program,
    /// Broker nodes that do not run Apache Kafka.
    programs: Vec<(u32, Program)>,
    /// The Apache Kafka release that brokers run.
    pub(crate) release: Release,
    classpath: Option<String>,
    dynamic: bool,
    /// Whether brokers reach the controller through a proxy.
    pub(crate) proxied: bool,
    /// Whether each directed link between nodes has its own proxy.
    pub(crate) linked: bool,
    /// Whether brokers have a SASL listener.
    sasl: bool,
    /// Whether the broker and controller listeners use TLS.
    pub(crate) tls: bool,
    /// Whether brokers have an additional TLS listener.
    pub(crate) tls_listener: bool,
    /// Additional properties of the Admin client, and of the producers of `produce_start`.
    pub(crate) client_properties: Vec<(&'static str, String)>,
    /// The network namespace and address of each node that is not on loopback.
    namespaces: BTreeMap<u32, (String, Ipv4Addr)>,
    /// Whether the nodes expose metrics.
    pub(crate) metrics: bool,
    /// Brokers with a second log directory.
    pub(crate) second_dirs: Vec<u32>,
    /// Whether brokers keep the metadata log outside their log directories.
    pub(crate) separate_metadata_dir: bool,
    pub(crate) stallable_disks: bool,
    /// The node whose log directory is on a small volume.
    pub(crate) small_volume: Option<u32>,
    pub(crate) heap_mib: u32,
    /// Whether the JVMs have the options of Kafka's own start script.
    pub(crate) script_options: bool,
    jvm_options: Vec<String>,
    /// Additional environment variables of the nodes.
    pub(crate) environment: Vec<(&'static str, OsString)>,
}

/// A node's id, role, host and ports.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Address {
    pub(crate) id: u32,
    pub(crate) role: Role,
    pub(crate) host: Ipv4Addr,
    pub(crate) broker_port: u16,
    pub(crate) controller_port: u16,
    pub(crate) sasl_port: u16,
    pub(crate) tls_port: u16,
    /// The metrics port: HTTP for klamm, JMX for Apache Kafka.
    pub(crate) metrics_port: u16,
    /// The port at which other nodes reach the controller: its own, or that of a proxy in front of
    /// it.
    pub(crate) advertised_port: u16,
}

impl Address {
    /// Returns `host:port`.
    pub(crate) fn at(&self, port: u16) -> String {
        format!("{}:{port}", self.host)
    }
}

/// Defaults for every node: little memory, few threads, and no automatic leader rebalancing.
const DEFAULTS: &[(&str, &str)] = &[
    ("controller.listener.names", "CONTROLLER"),
    ("inter.broker.listener.name", "PLAINTEXT"),
    ("auto.create.topics.enable", "false"),
    ("auto.leader.rebalance.enable", "false"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("log.cleaner.dedupe.buffer.size", "2097152"),
    ("num.io.threads", "2"),
    ("num.network.threads", "2"),
    ("background.threads", "2"),
    ("offsets.topic.num.partitions", "3"),
    ("offsets.topic.replication.factor", "1"),
    ("transaction.state.log.num.partitions", "3"),
    ("transaction.state.log.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
];

const MECHANISM: &str = "SCRAM-SHA-256";
const JAAS_KEY: &str = "listener.name.clients.scram-sha-256.sasl.jaas.config";
const JAAS: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required;";

impl Spec {
    /// `count` nodes, ids from 1, each a controller and a broker.
    pub fn combined(count: u32) -> Self {
        Self::of((1..=count).map(|id| (id, Role::Combined)).collect())
    }

    /// Node 1 as a combined controller and broker, plus `brokers` brokers with ids from 2.
    pub fn combined_with(brokers: u32) -> Self {
        let brokers = (2..=1 + brokers).map(|id| (id, Role::Broker));
        Self::of(
            std::iter::once((1, Role::Combined))
                .chain(brokers)
                .collect(),
        )
    }

    /// `controllers` with ids from 101, and `brokers` with ids from 1.
    pub fn separate(controllers: u32, brokers: u32) -> Self {
        let controllers = (101..=100 + controllers).map(|id| (id, Role::Controller));
        Self::of(
            controllers
                .chain((1..=brokers).map(|id| (id, Role::Broker)))
                .collect(),
        )
    }

    /// ZooKeeper as node 101, and `brokers` of Apache Kafka 3.6 with ids from 1.
    pub fn zookeeper(brokers: u32) -> Self {
        Self::separate(1, brokers).brokers(Release::ZooKeeper)
    }

    fn of(nodes: Vec<(u32, Role)>) -> Self {
        Self {
            nodes,
            spares: Vec::new(),
            properties: Vec::new(),
            racks: BTreeMap::new(),
            format_args: Vec::new(),
            cluster_id: None,
            controllers: Program::Apache,
            programs: Vec::new(),
            release: Release::Latest,
            classpath: None,
            dynamic: false,
            proxied: false,
            linked: false,
            sasl: false,
            tls: false,
            tls_listener: false,
            client_properties: Vec::new(),
            namespaces: BTreeMap::new(),
            metrics: false,
            second_dirs: Vec::new(),
            separate_metadata_dir: false,
            stallable_disks: false,
            small_volume: None,
            heap_mib: 256,
            script_options: false,
            jvm_options: Vec::new(),
            environment: Vec::new(),
        }
    }

    /// Sets a server property on every node, over the defaults.
    #[must_use]
    pub fn property(self, key: &str, value: &str) -> Self {
        self.property_of(None, key, value)
    }

    /// Sets a server property on the nodes with this role.
    #[must_use]
    pub fn role_property(self, role: Role, key: &str, value: &str) -> Self {
        self.property_of(Some(role), key, value)
    }

    fn property_of(mut self, role: Option<Role>, key: &str, value: &str) -> Self {
        self.properties
            .push((role, key.to_owned(), value.to_owned()));
        self
    }

    /// Sets a broker's `broker.rack`.
    #[must_use]
    pub fn rack(mut self, id: u32, rack: &str) -> Self {
        self.racks.insert(id, rack.to_owned());
        self
    }

    /// Adds a broker with the next id, which starts only on [`Nodes::join`].
    #[must_use]
    pub fn spare_broker(mut self) -> Self {
        let brokers = self.nodes.iter().filter(|(_, role)| *role == Role::Broker);
        let id = brokers.map(|(id, _)| *id).max().map_or(1, |id| id + 1);
        self.nodes.push((id, Role::Broker));
        self.spares.push(id);
        self
    }

    /// Brokers and clients reach the only controller through [`Nodes::proxy`].
    #[must_use]
    pub fn proxied_controller(mut self) -> Self {
        self.proxied = true;
        self
    }

    /// Nodes connect to each other through one proxy per directed link, [`Nodes::link`]. Clients
    /// connect directly.
    #[must_use]
    pub fn linked(mut self) -> Self {
        self.linked = true;
        self
    }

    /// Runs a node in an existing network namespace, in which it has the address `host`. Proxies and
    /// JMX need loopback, and do not work for such a node.
    #[must_use]
    pub fn namespace(mut self, id: u32, name: &str, host: Ipv4Addr) -> Self {
        self.namespaces.insert(id, (name.to_owned(), host));
        self
    }

    pub(crate) fn namespace_of(&self, id: u32) -> Option<&(String, Ipv4Addr)> {
        self.namespaces.get(&id)
    }

    /// Adds a SASL listener with SCRAM-SHA-256 to the brokers.
    #[must_use]
    pub fn sasl_listener(mut self) -> Self {
        self.sasl = true;
        self
    }

    /// Enables [`Cluster::metrics`].
    #[must_use]
    pub fn metrics(mut self) -> Self {
        self.metrics = true;
        self
    }

    /// Sets the Apache Kafka release that brokers run. The default is the latest.
    #[must_use]
    pub fn brokers(mut self, release: Release) -> Self {
        self.release = release;
        self
    }

    /// Runs Apache Kafka's nodes on this class path, in place of a [`Release`].
    #[must_use]
    pub fn classpath(mut self, classpath: &str) -> Self {
        self.classpath = Some(classpath.to_owned());
        self
    }

    /// Passes more arguments to `StorageTool format`, such as `--feature` and `NAME=LEVEL`.
    #[must_use]
    pub fn format_args(mut self, args: &[&str]) -> Self {
        self.format_args
            .extend(args.iter().map(|&arg| arg.to_owned()));
        self
    }

    /// Sets the cluster id. The default is random.
    #[must_use]
    pub fn cluster_id(mut self, id: &str) -> Self {
        self.cluster_id = Some(id.to_owned());
        self
    }

    /// Enables the authorizer, which allows everything until an ACL restricts it.
    #[must_use]
    pub fn authorizer(self) -> Self {
        self.property(
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        )
        .property("allow.everyone.if.no.acl.found", "true")
    }

    /// Sets the implementation of the controller-only nodes. The default is Apache Kafka.
    #[must_use]
    pub fn controllers(mut self, program: Program) -> Self {
        self.controllers = program;
        self
    }

    /// Sets the implementation of a broker or combined node. The default is Apache Kafka.
    #[must_use]
    pub fn broker(mut self, id: u32, program: Program) -> Self {
        self.programs.push((id, program));
        self
    }

    /// Formats a dynamic quorum (KIP-853) with all controllers as its initial voters.
    #[must_use]
    pub fn dynamic_quorum(mut self) -> Self {
        self.dynamic = true;
        self
    }

    /// Sets each node's heap size in MiB. The default is 256.
    #[must_use]
    pub fn heap_mib(mut self, heap_mib: u32) -> Self {
        self.heap_mib = heap_mib;
        self
    }

    /// Uses the JVM options of Apache Kafka's start script, for benchmarks. The nodes start more
    /// slowly but run faster once warm.
    #[must_use]
    pub fn script_options(mut self) -> Self {
        self.script_options = true;
        self
    }

    /// Adds options to the nodes' JVMs, over the defaults.
    #[must_use]
    pub fn jvm_options(mut self, options: &[&str]) -> Self {
        self.jvm_options
            .extend(options.iter().map(|&it| it.to_owned()));
        self
    }

    /// Starts the cluster and waits until every broker is unfenced.
    ///
    /// # Panics
    /// On a timeout.
    pub fn start(self) -> Cluster {
        Cluster::start(&self)
    }

    /// Starts the nodes and waits until `ready` returns true. No Admin client is started, so only
    /// Apache Kafka's nodes need Java.
    ///
    /// # Panics
    /// On a timeout.
    pub fn start_nodes(self, ready: impl FnMut(&Nodes) -> bool) -> Nodes {
        Nodes::start(&self, ready)
    }

    /// Prepares a node in its own subdirectory of the cluster's.
    pub(crate) fn node(&self, node: &Address, all: &[Address], links: &Links, dir: &Path) -> Node {
        let mut launch = Launch {
            release: self.release,
            classpath: self.classpath.clone(),
            heap_mib: self.heap_mib,
            script_options: self.script_options,
            jvm_options: vec!["-Dklamm.log.level=INFO".to_owned()],
            namespace: self.namespace_of(node.id).map(|it| it.0.clone()),
            ..Launch::default()
        };
        if !self.script_options {
            launch.jvm_options.push("-Xms64m".to_owned());
        }
        if self.metrics {
            launch.jvm_options.extend(jmx_options(node.metrics_port));
        }
        if self.stallable_disks {
            launch.environment = stall::environment(dir, node.id);
        }
        launch.jvm_options.extend_from_slice(&self.jvm_options);
        launch.environment.extend_from_slice(&self.environment);
        let dir = dir.join(format!("node-{}", node.id));
        let mut properties = self.server_properties(node, all, links, &dir);
        if self.release == Release::ZooKeeper {
            properties = zookeeper::properties(&properties, node, all, &dir);
        }
        let program = self.program(node);
        Node::new(node.id, node.role, program, &dir, &properties, launch)
    }

    fn program(&self, node: &Address) -> Program {
        match node.role {
            Role::Controller => self.controllers.clone(),
            Role::Broker | Role::Combined => {
                let mut programs = self.programs.iter();
                let own = programs.find(|(id, _)| *id == node.id);
                own.map_or(Program::Apache, |(_, program)| program.clone())
            }
        }
    }

    /// The extra `format` arguments of a node that starts with the cluster.
    pub(crate) fn format(&self, node: &Address, all: &[Address], links: &Links) -> Vec<String> {
        let mut args = self.format_args.clone();
        if self.dynamic && node.role != Role::Broker {
            let voter = |voter: &Address| {
                let (id, address) = (voter.id, links.controller_address(node.id, voter));
                // A directory id is 22 base64 characters, of which the last carries two bits.
                format!("{id}@{address}:controller{id:011}A")
            };
            let voters: Vec<_> = all
                .iter()
                .filter(|node| node.role != Role::Broker)
                .map(voter)
                .collect();
            match voters.len() {
                1 => args.push("--standalone".to_owned()),
                _ => args.extend(["--initial-controllers".to_owned(), voters.join(",")]),
            }
        }
        args
    }

    /// The extra `format` arguments of a node that joins the running cluster.
    pub(crate) fn format_to_join(&self, role: Role) -> Vec<String> {
        let mut args = self.format_args.clone();
        if self.dynamic && role != Role::Broker {
            args.push("--no-initial-controllers".to_owned());
        }
        args
    }

    /// The node's properties file. If a key appears twice, Kafka uses the last value.
    fn server_properties(
        &self,
        node: &Address,
        all: &[Address],
        links: &Links,
        dir: &Path,
    ) -> String {
        let mut text = String::new();
        let mut line = |key: &str, value: &str| {
            writeln!(text, "{key}={value}").expect("writing to a String succeeds");
        };
        line("node.id", &node.id.to_string());
        line("log.dirs", &self.log_dirs(node.id, dir));
        if self.separate_metadata_dir && node.role == Role::Broker {
            line("metadata.log.dir", &dir.join("metadata").to_string_lossy());
        }
        if let Some(rack) = self.racks.get(&node.id) {
            line("broker.rack", rack);
        }
        for (key, value) in DEFAULTS {
            let is_of_brokers = key.starts_with("inter.broker");
            if !(is_of_brokers && node.role == Role::Controller) {
                line(key, value);
            }
        }
        for (key, value) in self
            .quorum(node, all, links)
            .into_iter()
            .chain(self.listeners(node, links))
        {
            line(key, &value);
        }
        for (role, key, value) in &self.properties {
            if role.is_none_or(|role| role == node.role) {
                line(key, value);
            }
        }
        text
    }

    fn quorum(
        &self,
        node: &Address,
        all: &[Address],
        links: &Links,
    ) -> Vec<(&'static str, String)> {
        let roles = match node.role {
            Role::Combined => "broker,controller",
            Role::Broker => "broker",
            Role::Controller => "controller",
        };
        let controllers = all.iter().filter(|node| node.role != Role::Broker);
        let server = |to: &Address| links.controller_address(node.id, to);
        let voter = |node: &Address| format!("{}@{}", node.id, server(node));
        let (key, list): (_, Vec<String>) = if self.dynamic {
            let key = "controller.quorum.bootstrap.servers";
            (key, controllers.map(server).collect())
        } else {
            ("controller.quorum.voters", controllers.map(voter).collect())
        };
        vec![("process.roles", roles.to_owned()), (key, list.join(","))]
    }

    fn listeners(&self, node: &Address, links: &Links) -> Vec<(&'static str, String)> {
        // Each listener with its bound port and its advertised port.
        let mut listeners = Vec::new();
        let mut lines = Vec::new();
        let protocol = if self.tls { "SSL" } else { "PLAINTEXT" };
        if node.role != Role::Controller {
            listeners.push((protocol, node.broker_port, node.broker_port));
            if self.sasl {
                listeners.push(("CLIENTS", node.sasl_port, node.sasl_port));
                let of_clients = |key, value: &str| (key, value.to_owned());
                lines.extend([
                    of_clients("listener.name.clients.sasl.enabled.mechanisms", MECHANISM),
                    of_clients(JAAS_KEY, JAAS),
                ]);
            }
            if self.tls_listener {
                listeners.push(("TLS", node.tls_port, node.tls_port));
            }
        }
        if node.role != Role::Broker {
            listeners.push(("CONTROLLER", node.controller_port, node.advertised_port));
        }
        if self.metrics {
            let metrics = node.at(node.metrics_port);
            lines.push(("klamm.http.listener", metrics));
        }
        let linked = links.to(node.id);
        listeners.extend(linked.map(|link| (&*link.name, link.port, link.proxy().port())));
        let list = |port: fn(&(&str, u16, u16)) -> u16| {
            let listeners = listeners.iter();
            let list = listeners.map(|it| format!("{}://{}", it.0, node.at(port(it))));
            list.collect::<Vec<_>>().join(",")
        };
        let (own, advertised) = (list(|it| it.1), list(|it| it.2));
        if own != advertised {
            lines.push(("advertised.listeners", advertised));
        }
        lines.push(("listeners", own));
        lines.extend(links.names(node));
        let mut protocols = vec![format!("{protocol}:{protocol}")];
        if self.sasl {
            protocols.push("CLIENTS:SASL_PLAINTEXT".to_owned());
        }
        if self.tls_listener {
            protocols.push("TLS:SSL".to_owned());
        }
        let names = std::iter::once("CONTROLLER").chain(links.all_names());
        protocols.extend(names.map(|name| format!("{name}:{protocol}")));
        lines.push(("listener.security.protocol.map", protocols.join(",")));
        lines
    }
}

/// Returns the JVM options that expose its MBeans on a port.
fn jmx_options(port: u16) -> Vec<String> {
    let option = |key: &str, value: &str| format!("-Dcom.sun.management.jmxremote.{key}={value}");
    let port = port.to_string();
    vec![
        option("host", "127.0.0.1"),
        option("port", &port),
        option("rmi.port", &port),
        option("authenticate", "false"),
        option("ssl", "false"),
        "-Djava.rmi.server.hostname=127.0.0.1".to_owned(),
    ]
}
