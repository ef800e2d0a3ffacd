//! Four brokers and their controllers, and the operations that both scenarios need.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_client::{Admin, Bytes, NewTopic, ServerAddress, TopicPartition};
use klamm_harness::{
    KLAMM_LEVELS, Nodes, Program, Spec, ensure_topics, full_metadata_request, poll,
};
use klamm_protocol::messages::create_acls::{AclCreation, CreateAclsRequest};
use klamm_testkit::{Error, Poll};
use tokio::runtime::Runtime;

use super::metadata::Metadata;
use super::requests::{Acks, PRODUCE_VERSION, acknowledged, call, produce_request};
use super::{BROKERS, Implementation};
use crate::testbed::{Attempt, config};
use crate::timeouts::TIMEOUT;

/// Many clusters run at once, so they are polled less often than in the other scenarios.
pub(super) const INTERVAL: Duration = Duration::from_millis(250);
pub(super) const POLL: Poll = Poll::within(TIMEOUT).every(INTERVAL);
/// The limited user has ACLs only for the topics with this prefix.
pub(super) const VISIBLE_PREFIX: &str = "app-";
/// How long a node may take to shut down before it is killed, as by a service manager.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

const SCRAM_USER: &str = "SCRAM-SHA-256=[name=operator,password=secret]";
const CLIENT_PROPERTIES: &str = "\
security.protocol=SASL_PLAINTEXT
sasl.mechanism=SCRAM-SHA-256
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
username=operator password=secret;
";

pub(super) struct Cluster {
    pub(super) nodes: Nodes,
    stopped: BTreeSet<u32>,
    paused: BTreeSet<u32>,
}

/// Describes a cluster. Except in ZooKeeper mode, it has a SASL listener and an authorizer.
pub(super) fn spec(nodes: Implementation, controllers: u32) -> Spec {
    let brokers = BROKERS.len() as u32;
    if nodes == Implementation::ZooKeeper {
        return Spec::zookeeper(brokers)
            .property("zookeeper.session.timeout.ms", "6000")
            .property("replica.fetch.backoff.ms", "200");
    }
    let spec = Spec::separate(controllers, brokers)
        .sasl_listener()
        .format_args(&["--add-scram", SCRAM_USER])
        .authorizer()
        .property("allow.everyone.if.no.acl.found", "false")
        .property("super.users", "User:ANONYMOUS")
        .property("broker.heartbeat.interval.ms", "500")
        .property("initial.broker.registration.timeout.ms", "300000")
        .property("replica.fetch.backoff.ms", "200");
    if nodes == Implementation::Apache {
        return spec;
    }
    let klamm = || Program::Klamm(klamm_harness::binary().to_owned());
    let spec = spec.controllers(klamm()).format_args(KLAMM_LEVELS);
    BROKERS.iter().fold(spec, |it, id| it.broker(*id, klamm()))
}

impl Cluster {
    /// Starts the nodes, which exit with the calling thread.
    pub(super) fn start(spec: Spec, runtime: &Runtime) -> Self {
        let is_ready = |nodes: &Nodes| {
            let metadata = runtime.block_on(agreed_metadata(nodes, BROKERS));
            metadata.is_ok_and(|it| it.brokers == BROKERS.into())
        };
        Self {
            nodes: spec.start_nodes(is_ready),
            stopped: BTreeSet::new(),
            paused: BTreeSet::new(),
        }
    }

    /// Grants the limited user the operations that the commands document, and writes its file.
    pub(super) async fn authorize_limited_user(&self) {
        const TOPIC: i8 = 2;
        const CLUSTER: i8 = 4;
        const LITERAL: i8 = 3;
        const PREFIXED: i8 = 4;
        const READ: i8 = 3;
        const ALTER: i8 = 7;
        const DESCRIBE_CONFIGS: i8 = 10;
        const ALLOW: i8 = 3;
        let acls = [
            (CLUSTER, LITERAL, "kafka-cluster", ALTER),
            (CLUSTER, LITERAL, "kafka-cluster", DESCRIBE_CONFIGS),
            (TOPIC, PREFIXED, VISIBLE_PREFIX, READ),
            (TOPIC, PREFIXED, VISIBLE_PREFIX, DESCRIBE_CONFIGS),
        ];
        let acls = acls.map(|(resource_type, pattern, name, operation)| AclCreation {
            resource_type,
            resource_name: name.into(),
            resource_pattern_type: pattern,
            principal: "User:operator".into(),
            host: "*".into(),
            operation,
            permission_type: ALLOW,
            ..Default::default()
        });
        let request = CreateAclsRequest {
            creations: acls.into(),
            ..Default::default()
        };
        POLL.eventually("creating ACLs", async || -> Attempt {
            for result in call(&self.nodes.broker(BROKERS[0]), 2, &request)
                .await?
                .results
            {
                Error::check::<CreateAclsRequest>(result.error_code)?;
            }
            Ok(())
        })
        .await;
        let path = self.nodes.dir().join("client.properties");
        std::fs::write(path, CLIENT_PROPERTIES).expect("the directory is writable");
    }

    /// Whether a node is neither stopped nor paused.
    pub(super) fn is_running(&self, node: u32) -> bool {
        !self.stopped.contains(&node) && !self.paused.contains(&node)
    }

    pub(super) fn running_brokers(&self) -> BTreeSet<u32> {
        let brokers = BROKERS.into_iter();
        brokers.filter(|id| self.is_running(*id)).collect()
    }

    pub(super) fn pause(&mut self, node: u32) {
        self.nodes.pause(node);
        self.paused.insert(node);
    }

    pub(super) fn kill(&mut self, node: u32) {
        self.nodes.kill(node);
        self.paused.remove(&node);
        self.stopped.insert(node);
    }

    /// Requests a controlled shutdown, and kills the node if that takes too long.
    pub(super) fn stop(&mut self, node: u32) {
        self.nodes.signal(node, "TERM");
        let _ = poll(SHUTDOWN_TIMEOUT).until_blocking("an exit", || self.nodes.unexpected_exit());
        self.kill(node);
    }

    /// Resumes a paused node, or restarts a stopped one.
    pub(super) fn revive(&mut self, node: u32) {
        if self.paused.remove(&node) {
            self.nodes.resume(node);
        } else if self.stopped.remove(&node) {
            self.nodes.restart(node);
        }
    }

    pub(super) async fn admin(&self) -> Attempt<Admin> {
        let servers = self.running_brokers().into_iter();
        let servers = servers.map(|id| self.nodes.broker(id).parse());
        let mut config = config(&servers.collect::<Result<Vec<ServerAddress>, _>>()?);
        config.default_api_timeout = config.request_timeout;
        Ok(Admin::connect(config).await?)
    }

    /// Creates topics, and waits until every running broker has them.
    pub(super) async fn create_topics(&self, topics: &[NewTopic]) {
        POLL.eventually("creating topics", async || -> Attempt {
            Ok(ensure_topics(&self.admin().await?, topics).await?)
        })
        .await;
        self.wait_for("the new topics", |metadata| {
            let mut first = topics.iter().map(|it| TopicPartition::new(&*it.name, 0));
            first.all(|partition| metadata.partitions.contains_key(&partition))
        })
        .await;
    }

    /// Returns the metadata if all running brokers agree on it, and list only each other.
    pub(super) async fn metadata(&self) -> Attempt<Metadata> {
        let metadata = agreed_metadata(&self.nodes, self.running_brokers()).await?;
        match metadata.brokers == self.running_brokers() {
            true => Ok(metadata),
            false => Err(format!("the unfenced brokers are {:?}", metadata.brokers).into()),
        }
    }

    /// Waits until [`Self::metadata`] satisfies a condition.
    pub(super) async fn wait_for(&self, what: &str, holds: impl Fn(&Metadata) -> bool) -> Metadata {
        POLL.eventually(what, async || -> Attempt<Metadata> {
            assert_eq!(self.nodes.unexpected_exit(), None, "waiting for {what}");
            let metadata = self.metadata().await?;
            match holds(&metadata) {
                true => Ok(metadata),
                false => Err(metadata.to_string().into()),
            }
        })
        .await
    }

    /// Sends a batch once to each partition's leader, and removes the acknowledged partitions.
    pub(super) async fn write(
        &self,
        metadata: &Metadata,
        partitions: &mut BTreeSet<TopicPartition>,
        batch: &Bytes,
        acks: Acks,
    ) {
        for broker in self.running_brokers() {
            let led = partitions
                .iter()
                .filter(|it| metadata.leader(it) == Some(broker));
            let led = Vec::from_iter(led.cloned());
            if led.is_empty() {
                continue;
            }
            let request = produce_request(&led, batch, acks);
            let response = call(&self.nodes.broker(broker), PRODUCE_VERSION, &request).await;
            for partition in response.iter().flat_map(acknowledged) {
                partitions.remove(&partition);
            }
        }
    }
}

pub(super) async fn agreed_metadata(
    nodes: &Nodes,
    brokers: impl IntoIterator<Item = u32>,
) -> Attempt<Metadata> {
    let request = full_metadata_request();
    let mut agreed = None;
    for broker in brokers {
        let metadata = Metadata::from(call(&nodes.broker(broker), 12, &request).await?);
        if let Some(other) = agreed.filter(|other| *other != metadata) {
            return Err(format!("broker {broker} has {metadata}, not {other}").into());
        }
        agreed = Some(metadata);
    }
    Ok(agreed.ok_or("no broker is running")?)
}
