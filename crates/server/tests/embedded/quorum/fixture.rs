//! Controllers and brokers that a test formats, starts and stops one by one.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use klamm_config::Properties;
use klamm_net::{Connection, ConnectionOptions, ServerAddress, TcpConnector};
use klamm_protocol::messages::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use klamm_protocol::messages::describe_quorum::{
    DescribeQuorumRequest, RequestPartitionData, RequestTopicData, ResponsePartitionData,
};
use klamm_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use klamm_protocol::{BrokerId, ErrorCode, Request, Uuid};
use klamm_server::ServerNode;
use klamm_server::format::{self, InitialController, InitialQuorum, Plan};
use klamm_server::settings::ServerSettings;
use tempfile::TempDir;
use tokio::net::TcpSocket;
use tokio::time::{Instant, sleep};

use crate::PATIENCE;

/// The resource type of broker configs.
const BROKER: i8 = 4;

pub(crate) struct Quorum {
    pub(crate) nodes: BTreeMap<i32, ServerNode>,
    pub(crate) cluster_id: String,
    /// The `process.roles` of the nodes that start next.
    pub(crate) roles: &'static str,
    /// Further properties of the nodes that start next.
    pub(crate) properties: String,
    /// Sockets that are bound but not listening, to reserve the ports of stopped controllers.
    ports: BTreeMap<i32, TcpSocket>,
    dir: TempDir,
    writes: usize,
}

impl Quorum {
    /// Reserves ports for the controllers 1 to `count`, and makes them the bootstrap servers.
    pub(crate) fn new(count: i32) -> Self {
        let reserve = |id| {
            let socket = TcpSocket::new_v4().unwrap();
            socket.set_reuseaddr(true).unwrap();
            socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
            (id, socket)
        };
        let mut quorum = Self {
            nodes: BTreeMap::new(),
            cluster_id: "AAAAAAAAAAAAAAAAAAAAAQ".into(),
            roles: "controller",
            properties: String::new(),
            ports: (1..=count).map(reserve).collect(),
            dir: tempfile::tempdir().unwrap(),
            writes: 0,
        };
        let servers: Vec<_> = (1..=count)
            .map(|id| quorum.address(id).to_string())
            .collect();
        quorum.set("controller.quorum.bootstrap.servers", &servers.join(","));
        quorum.set("controller.quorum.election.timeout.ms", "200");
        quorum
    }

    pub(crate) fn set(&mut self, key: &str, value: &str) {
        self.properties += &format!("{key}={value}\n");
    }

    pub(crate) fn address(&self, id: i32) -> ServerAddress {
        ServerAddress::new("127.0.0.1", self.ports[&id].local_addr().unwrap().port())
    }

    pub(crate) fn broker_address(&self, id: i32) -> ServerAddress {
        ServerAddress::new("127.0.0.1", self.nodes[&id].broker_addresses()[0].port())
    }

    pub(crate) fn path(&self, id: i32) -> PathBuf {
        self.dir.path().join(id.to_string())
    }

    pub(crate) fn settings(&self, id: i32) -> ServerSettings {
        let listener = |role| match role {
            "broker" => "PLAINTEXT://127.0.0.1:0".to_owned(),
            _ => format!("CONTROLLER://{}", self.address(id)),
        };
        let listeners: Vec<_> = self.roles.split(',').map(listener).collect();
        let text = format!(
            "node.id={id}\nprocess.roles={}\nlisteners={}\nlog.dirs={}\n\
             controller.listener.names=CONTROLLER\n{}",
            self.roles,
            listeners.join(","),
            self.path(id).display(),
            self.properties
        );
        let properties = Properties::parse("server.properties", &text).unwrap();
        ServerSettings::read(&properties).unwrap().0
    }

    pub(crate) fn format(&self, id: i32, quorum: InitialQuorum) {
        let node = match self.settings(id) {
            ServerSettings::Broker(broker) => broker.node,
            ServerSettings::Controller(controller)
            | ServerSettings::Combined { controller, .. } => controller.node,
        };
        let request = format::Request {
            cluster_id: self.cluster_id.clone(),
            release: None,
            features: Vec::new(),
            quorum,
            scram: Vec::new(),
            ignore_formatted: false,
        };
        Plan::new(&node, &request).unwrap().carry_out(1).unwrap();
    }

    /// Formats and starts the nodes 1 to `count` as a static quorum.
    pub(crate) async fn start_static(&mut self, count: i32) {
        let voters: Vec<_> = (1..=count)
            .map(|id| format!("{id}@{}", self.address(id)))
            .collect();
        self.set("controller.quorum.voters", &voters.join(","));
        for id in 1..=count {
            self.format(id, InitialQuorum::Unsaid);
            self.start(id).await;
        }
    }

    /// Formats and starts the nodes 1 to `count` as a dynamic quorum.
    pub(crate) async fn start_dynamic(&mut self, count: i32) {
        let voter = |id| InitialController {
            id: BrokerId(id),
            address: self.address(id),
            directory: Uuid::from_bytes([id as u8; 16]),
        };
        let voters: Vec<_> = (1..=count).map(voter).collect();
        for id in 1..=count {
            self.format(id, InitialQuorum::Controllers(voters.clone()));
            self.start(id).await;
        }
    }

    pub(crate) async fn start(&mut self, id: i32) {
        let node = ServerNode::start(self.settings(id)).await.unwrap();
        self.nodes.insert(id, node);
    }

    /// Starts a node on an empty directory, without initial voters.
    pub(crate) async fn start_observer(&mut self, id: i32) {
        self.format(id, InitialQuorum::Elsewhere);
        self.start(id).await;
    }

    pub(crate) async fn ready(&mut self) {
        for node in self.nodes.values_mut() {
            node.ready().await.unwrap();
        }
    }

    pub(crate) async fn stop(&mut self, id: i32) {
        self.nodes.remove(&id).unwrap().stop().await.unwrap();
    }

    pub(crate) async fn kill(&mut self, id: i32) {
        self.nodes.remove(&id).unwrap().kill().await;
    }

    /// Sends a request to the running controllers in turn until a response is accepted.
    pub(crate) async fn until<R: Request>(
        &self,
        request: &R,
        accept: impl Fn(&R::Response) -> bool,
    ) -> R::Response {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let mut rejected = Vec::new();
            for id in self.nodes.keys().filter(|id| self.ports.contains_key(id)) {
                let response = call(&self.address(*id), request).await;
                if accept(&response) {
                    return response;
                }
                rejected.push(response);
            }
            assert!(Instant::now() < deadline, "{rejected:?}");
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Waits until a leader has committed a record and its quorum status is accepted.
    pub(crate) async fn status(
        &self,
        accept: impl Fn(&ResponsePartitionData) -> bool,
    ) -> ResponsePartitionData {
        let mut response = self
            .until(&describe_quorum(), |response| {
                let status = &response.topics[0].partitions[0];
                status.error_code == 0 && status.high_watermark > 0 && accept(status)
            })
            .await;
        response.topics.remove(0).partitions.remove(0)
    }

    pub(crate) async fn leader(&self) -> i32 {
        self.status(|_| true).await.leader_id
    }

    /// Waits until there are `count` voters and all have replicated a new write.
    ///
    /// DescribeQuorum reports a voter set as soon as the leader appends it. Only a later write in
    /// the same epoch proves that the set is committed and survives the leader's failure.
    pub(crate) async fn caught_up(&mut self, count: usize) -> ResponsePartitionData {
        let deadline = Instant::now() + PATIENCE;
        let is_caught_up = |status: &ResponsePartitionData| {
            let mut voters = status.current_voters.iter();
            voters.len() == count
                && voters.all(|voter| voter.log_end_offset >= status.high_watermark)
        };
        loop {
            let before = self.status(is_caught_up).await;
            self.write().await;
            let after = self.status(is_caught_up).await;
            if after.leader_epoch == before.leader_epoch {
                return after;
            }
            assert!(Instant::now() < deadline, "the leader keeps changing");
        }
    }

    /// Commits a new config entry, and asserts that none of the earlier ones is lost.
    pub(crate) async fn write(&mut self) {
        self.writes += 1;
        let name = format!("write.{}", self.writes);
        let request = set_config(&name);
        self.until(&request, |response| response.responses[0].error_code == 0)
            .await;
        let request = DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type: BROKER,
                configuration_keys: None,
                ..Default::default()
            }],
            ..Default::default()
        };
        // Standby controllers serve DescribeConfigs too, and may not have applied the write yet.
        let response = self
            .until(&request, |response| {
                let mut configs = response.results[0].configs.iter();
                configs.any(|config| *config.name == *name)
            })
            .await;
        let configs = response.results[0].configs.iter();
        let written = configs.filter(|config| config.name.starts_with("write."));
        assert_eq!(written.count(), self.writes);
    }
}

pub(crate) fn set_config(name: &str) -> IncrementalAlterConfigsRequest {
    let config = AlterableConfig {
        name: name.into(),
        value: Some("1".into()),
        ..Default::default()
    };
    IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: BROKER,
            configs: vec![config],
            ..Default::default()
        }],
        ..Default::default()
    }
}

pub(crate) fn describe_quorum() -> DescribeQuorumRequest {
    DescribeQuorumRequest {
        topics: vec![RequestTopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![RequestPartitionData::default()],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// Repeats a request until it succeeds or fails with an error that is not retriable.
pub(crate) async fn call_with_retries<R: Request>(
    address: &ServerAddress,
    request: &R,
    error_code: impl Fn(&R::Response) -> i16,
) -> ErrorCode {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let code = ErrorCode(error_code(&call(address, request).await));
        if !code.is_retriable() {
            return code;
        }
        assert!(Instant::now() < deadline, "{}: {code}", R::NAME);
        sleep(Duration::from_millis(10)).await;
    }
}

pub(crate) async fn call<R: Request>(address: &ServerAddress, request: &R) -> R::Response {
    let (connector, deadline) = (
        TcpConnector { timeout: PATIENCE },
        Instant::now() + PATIENCE,
    );
    let connection = Connection::open(&connector, address, ConnectionOptions::default(), deadline)
        .await
        .unwrap();
    connection
        .call(R::STABLE.max, request, deadline, |_| Duration::ZERO)
        .await
        .unwrap()
}
