//! A cluster to test: a controller and brokers on free ports of 127.0.0.1.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use klamm_client::{
    Admin, Bootstrap, ClientConfig, Consumer, ConsumerOptions, CreateTopicsOptions,
    DescribeTopicsOptions, NewTopic, PartitionDescription, Placement, Producer, ProducerOptions,
    SeekTo, ServerAddress, TopicPartition, TopicSelection,
};
use klamm_config::Properties;
use klamm_protocol::BrokerId;
use klamm_server::format::{InitialQuorum, Plan, Request as FormatRequest};
use klamm_server::settings::{BrokerSettings, ControllerSettings, NodeSettings, ServerSettings};
use klamm_server::{BrokerNode, ControllerNode, ServerNode, StartError};
use tempfile::TempDir;
use tokio::net::TcpSocket;
use tokio::time::Instant;

/// The timeout for conditions, which normally hold within milliseconds.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

/// The id of the controller.
const CONTROLLER: i32 = 100;

/// The ID of the combined node, if there is one.
pub(crate) const COMBINED: i32 = 1;

/// The cluster's id.
const CLUSTER: &str = "AAAAAAAAAAAAAAAAAAAAAQ";

/// Features that klamm's brokers do not support.
pub(crate) const WITHOUT: [&str; 2] = ["share.version=0", "streams.version=0"];

/// A cluster in temporary directories.
pub(crate) struct Cluster {
    dir: TempDir,
    port: u16,
    _reservation: TcpSocket,
    controller: Option<ControllerNode>,
    brokers: Vec<(i32, Node)>,
    more: String,
}

/// A broker or a combined node.
enum Node {
    Broker(Box<BrokerNode>),
    Combined(Box<ServerNode>),
}

impl Node {
    fn addresses(&self) -> &[SocketAddr] {
        match self {
            Self::Broker(node) => node.addresses(),
            Self::Combined(node) => node.broker_addresses(),
        }
    }
}

impl Cluster {
    /// Creates a cluster with no running nodes.
    pub(crate) fn new() -> Self {
        let (port, _reservation) = reserve_port();
        Self {
            dir: tempfile::tempdir().expect("a temporary directory"),
            port,
            _reservation,
            controller: None,
            brokers: Vec::new(),
            more: String::new(),
        }
    }

    /// A controller without brokers, of a cluster whose features are at these levels.
    pub(crate) async fn with_features(features: &[&str]) -> Self {
        let mut cluster = Self::new();
        let text = cluster.controller_file(1);
        cluster.format(&text, InitialQuorum::Standalone, features);
        cluster.start_controller().await;
        cluster
    }

    /// Starts a controller and `brokers` brokers, and waits until they are ready.
    pub(crate) async fn of(brokers: i32) -> Self {
        let mut cluster = Self::with_features(&WITHOUT).await;
        for id in 1..=brokers {
            cluster.add(id).await;
        }
        cluster
    }

    /// Starts a cluster in which broker 1 is a combined node.
    pub(crate) async fn combined(brokers: i32) -> Self {
        let mut cluster = Self::new();
        cluster.prepare_combined();
        cluster.start_combined().await;
        for id in COMBINED + 1..=brokers {
            cluster.add(id).await;
        }
        cluster
    }

    /// Formats the combined node's directories.
    pub(crate) fn prepare_combined(&self) {
        self.format(&self.combined_file(1), InitialQuorum::Standalone, &WITHOUT);
    }

    /// Starts the combined node.
    pub(crate) async fn begin_combined(&self) -> Result<ServerNode, StartError> {
        let text = self.combined_file(self.port);
        let (settings, warnings) = ServerSettings::read(&file(&text)).expect("settings");
        assert_eq!(warnings, []);
        ServerNode::start(settings).await
    }

    /// Starts the combined node and waits until it is ready.
    pub(crate) async fn start_combined(&mut self) {
        let mut node = self.begin_combined().await.expect("a node");
        node.ready().await.expect("it serves");
        self.brokers
            .push((COMBINED, Node::Combined(Box::new(node))));
    }

    /// The running combined node.
    pub(crate) fn combined_node(&mut self) -> &mut ServerNode {
        let nodes = self.brokers.iter_mut();
        let node = nodes.filter_map(|(_, node)| match node {
            Node::Combined(node) => Some(&mut **node),
            Node::Broker(_) => None,
        });
        node.last().expect("it runs")
    }

    /// Formats the directories of another broker, and starts it.
    pub(crate) async fn add(&mut self, id: i32) {
        self.prepare(id);
        self.start(id).await;
    }

    /// Formats the directories of another broker.
    pub(crate) fn prepare(&self, id: i32) {
        self.format(&self.broker_file(id), InitialQuorum::Unsaid, &[]);
    }

    /// Sets a property of the nodes that are started from now on.
    pub(crate) fn set(&mut self, key: &str, value: &str) {
        self.more.push_str(&format!("{key}={value}\n"));
    }

    /// Keeps slow brokers from losing leadership or leaving ISRs before their sessions expire.
    /// Applies to the nodes that are started from now on.
    pub(crate) fn tolerate_slow_brokers(&mut self) {
        self.set("klamm.broker.silence.timeout.ms", "0");
        self.set("replica.lag.time.max.ms", "3600000");
    }

    /// Starts a broker, and waits until it serves.
    pub(crate) async fn start(&mut self, id: i32) {
        let mut node = self.begin(id).await;
        node.ready().await.expect("it serves");
        self.brokers.push((id, Node::Broker(Box::new(node))));
    }

    /// Starts a broker whose directories are formatted.
    pub(crate) async fn begin(&self, id: i32) -> BrokerNode {
        self.begin_with(&self.broker_file(id)).await
    }

    pub(crate) async fn begin_with(&self, text: &str) -> BrokerNode {
        let (settings, warnings) = BrokerSettings::read(&file(text)).expect("settings");
        assert_only_role_warnings(&warnings);
        BrokerNode::start(settings).await.expect("a broker")
    }

    pub(crate) async fn start_controller(&mut self) {
        let text = self.controller_file(self.port);
        let (settings, warnings) = ControllerSettings::read(&file(&text)).expect("settings");
        assert_only_role_warnings(&warnings);
        let node = ControllerNode::start(settings).await.expect("a controller");
        self.controller = Some(node);
    }

    pub(crate) async fn stop_controller(&mut self) {
        let node = self.controller.take().expect("it runs");
        node.stop_and_unbind().await.expect("it stops well");
    }

    /// Simulates a broker crash.
    pub(crate) async fn kill(&mut self, id: i32) {
        match self.take(id) {
            Node::Broker(node) => node.kill().await,
            Node::Combined(node) => node.kill().await,
        }
    }

    /// Shuts a broker down gracefully.
    pub(crate) async fn stop(&mut self, id: i32) {
        match self.take(id) {
            Node::Broker(node) => node.stop().await.expect("it stops well"),
            Node::Combined(node) => node.stop().await.expect("it stops well"),
        }
    }

    /// Waits for a broker to exit and returns its error.
    pub(crate) async fn ends(&mut self, id: i32) -> String {
        let ended = tokio::time::timeout(PATIENCE, async {
            match self.take(id) {
                Node::Broker(mut node) => node.failed().await.unwrap_err().to_string(),
                Node::Combined(mut node) => node.failed().await.unwrap_err().to_string(),
            }
        });
        ended.await.expect("it cannot go on")
    }

    fn take(&mut self, id: i32) -> Node {
        let at = self.brokers.iter().position(|(known, _)| *known == id);
        self.brokers.remove(at.expect("it runs")).1
    }

    pub(crate) fn path(&self, node: i32) -> std::path::PathBuf {
        self.dir.path().join(node.to_string())
    }

    fn controller_file(&self, port: u16) -> String {
        format!(
            "node.id={CONTROLLER}\n\
             process.roles=controller\n\
             listeners=CONTROLLER://127.0.0.1:{port}\n\
             controller.listener.names=CONTROLLER\n\
             controller.quorum.bootstrap.servers=127.0.0.1:1\n\
             auto.leader.rebalance.enable=false\n\
             log.dirs={}\n{}",
            self.path(CONTROLLER).display(),
            self.more,
        )
    }

    fn combined_file(&self, port: u16) -> String {
        format!(
            "node.id={COMBINED}\n\
             process.roles=broker,controller\n\
             listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{port}\n\
             controller.listener.names=CONTROLLER\n\
             controller.quorum.bootstrap.servers=127.0.0.1:1\n\
             auto.leader.rebalance.enable=false\n\
             replica.lag.time.max.ms=2000\n\
             log.dirs={}\n{}",
            self.path(COMBINED).display(),
            self.more,
        )
    }

    pub(crate) fn broker_file(&self, id: i32) -> String {
        format!(
            "node.id={id}\n\
             process.roles=broker\n\
             listeners=PLAINTEXT://127.0.0.1:0\n\
             controller.listener.names=CONTROLLER\n\
             controller.quorum.bootstrap.servers=127.0.0.1:{}\n\
             replica.lag.time.max.ms=2000\n\
             log.dirs={}\n{}",
            self.port,
            self.path(id).display(),
            self.more,
        )
    }

    fn format(&self, text: &str, quorum: InitialQuorum, features: &[&str]) {
        let (node, _) = NodeSettings::read(&file(text)).expect("settings");
        let features = features.iter().map(|text| text.parse().expect("a level"));
        let request = FormatRequest {
            cluster_id: CLUSTER.to_owned(),
            release: None,
            features: features.collect(),
            quorum,
            scram: Vec::new(),
            ignore_formatted: false,
        };
        let plan = Plan::new(&node, &request).expect("a plan");
        plan.carry_out(1).expect("a formatted directory");
    }

    /// The address of a broker.
    pub(crate) fn address(&self, id: i32) -> ServerAddress {
        let (_, node) = self
            .brokers
            .iter()
            .find(|(known, _)| *known == id)
            .expect("it runs");
        let address = node.addresses()[0];
        ServerAddress::new(address.ip().to_string(), address.port())
    }

    pub(crate) fn http_address(&self, id: i32) -> SocketAddr {
        let (_, node) = self.brokers.iter().find(|(it, _)| *it == id).unwrap();
        match node {
            Node::Broker(node) => node.http_address().unwrap(),
            Node::Combined(node) => node.http_address().unwrap(),
        }
    }

    fn config(&self, ids: &[i32]) -> ClientConfig {
        let servers = ids.iter().map(|id| self.address(*id)).collect();
        let mut config = ClientConfig::new(Bootstrap::Brokers(servers));
        config.default_api_timeout = PATIENCE;
        config
    }

    fn running(&self) -> Vec<i32> {
        self.brokers.iter().map(|(id, _)| *id).collect()
    }

    /// A client that knows one broker.
    pub(crate) async fn admin(&self, broker: i32) -> Admin {
        let admin = Admin::connect(self.config(&[broker])).await;
        admin.expect("the broker serves")
    }

    pub(crate) async fn producer(&self) -> Producer {
        let config = self.config(&self.running());
        let producer = Producer::connect(config, ProducerOptions::default()).await;
        producer.expect("a broker serves")
    }

    /// Consumes the given number of records from the start of a partition.
    pub(crate) async fn consume(&self, topic: &str, count: usize) -> Vec<String> {
        let config = self.config(&self.running());
        let consumer = Consumer::connect(config, ConsumerOptions::default()).await;
        let mut consumer = consumer.expect("a broker serves");
        let partition = TopicPartition::new(topic, 0);
        consumer.assign([partition.clone()]);
        consumer
            .seek(&partition, SeekTo::Beginning)
            .expect("it is assigned");
        let mut found = Vec::new();
        let deadline = Instant::now() + PATIENCE;
        while found.len() < count {
            assert!(
                Instant::now() < deadline,
                "{} of {count} records",
                found.len()
            );
            let read = consumer.poll(Duration::from_millis(500)).await;
            for records in read.expect("records") {
                for record in records.records() {
                    let record = record.expect("a record");
                    let value = record.value().expect("a value").to_vec();
                    found.push(String::from_utf8(value).expect("a text"));
                }
            }
        }
        found
    }

    /// Creates a topic of one partition with these replicas.
    pub(crate) async fn create(&self, by: i32, topic: &str, replicas: &[i32]) {
        let replicas: Vec<BrokerId> = replicas.iter().copied().map(BrokerId).collect();
        let topic = NewTopic {
            placement: Placement::Assigned(vec![replicas]),
            ..NewTopic::new(topic, 1, 1)
        };
        let admin = self.admin(by).await;
        let created = admin
            .create_topics(&[topic], CreateTopicsOptions::default())
            .await;
        for (name, result) in created.expect("an answer") {
            result.unwrap_or_else(|error| panic!("{name}: {error}"));
        }
    }

    /// A broker's metadata for a topic's only partition, if known.
    pub(crate) async fn partition(&self, at: i32, topic: &str) -> Option<PartitionDescription> {
        let admin = self.admin(at).await;
        let selection = TopicSelection::named([topic]);
        let options = DescribeTopicsOptions::default();
        let described = admin
            .describe_topics(&selection, options)
            .await
            .expect("an answer");
        let (_, described) = described.into_iter().next()?;
        described.ok()?.partitions.into_iter().next()
    }

    /// Waits until a broker's partition metadata satisfies a condition.
    pub(crate) async fn until(
        &self,
        at: i32,
        topic: &str,
        what: &str,
        is_so: impl Fn(&PartitionDescription) -> bool,
    ) {
        let deadline = Instant::now() + PATIENCE;
        let mut last = None;
        while !last.as_ref().is_some_and(&is_so) {
            assert!(Instant::now() < deadline, "{topic}: {what}: {last:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
            last = self.partition(at, topic).await;
        }
    }
}

/// Picks a free port, and keeps other tests from getting it until the socket is dropped. The socket
/// does not listen, so a node can still bind the port.
pub(crate) fn reserve_port() -> (u16, TcpSocket) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    (socket.local_addr().unwrap().port(), socket)
}

/// Whether a file is there.
pub(crate) fn exists(path: &Path) -> bool {
    path.try_exists().expect("the directory can be read")
}

fn file(text: &str) -> Properties {
    Properties::parse("server.properties", text).expect("a file")
}

/// All nodes share their properties, so each may warn about the other role's keys.
fn assert_only_role_warnings(warnings: &[klamm_config::Warning]) {
    for warning in warnings {
        assert!(warning.what.starts_with("has no effect on a "), "{warning}");
    }
}
