//! Brings a cluster into a state, and heals it for the next one.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_client::{ApiKey, Bytes, TopicPartition};
use klamm_harness::{Proxy, new_topic, reassign};
use klamm_testkit::{Client, Poll};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::control_plane::ControlPlane;
use super::plan::{Kind, Plan, State};
use crate::plan::CONTROLLERS;
use crate::testbed::Attempt;
use crate::toolkit::cluster::{Cluster, INTERVAL, POLL, spec};
use crate::toolkit::metadata::Metadata;
use crate::toolkit::requests::{Acks, PRODUCE_VERSION, batch, produce_request};
use crate::toolkit::{BROKERS, Implementation};

/// Long enough for a command to see a dead broker that is still unfenced.
const SESSION_MS: &str = "6000";
const MAX_LAG_MS: &str = "4000";
/// A leader shrinks the ISR within 1.5 times the maximum lag, unless it has a fault of its own.
const ISR_SHRINK: Poll = Poll::within(Duration::from_secs(8)).every(INTERVAL);

pub(super) struct Testbed {
    pub(super) cluster: Cluster,
    control_plane: ControlPlane,
    elr: bool,
    /// The number of writes to the quorum, which makes each one a change.
    quorum_writes: u32,
}

impl Testbed {
    pub(super) fn start(plan: &Plan, nodes: Implementation, runtime: &Runtime) -> Self {
        let mut spec = spec(nodes, CONTROLLERS.len() as u32)
            .linked()
            .stallable_disks()
            .property("broker.session.timeout.ms", SESSION_MS)
            .property("replica.lag.time.max.ms", MAX_LAG_MS)
            .property("request.timeout.ms", "5000");
        if !plan.early_fencing {
            spec = spec
                .property("klamm.broker.connection.loss.grace.ms", "0")
                .property("klamm.broker.stall.timeout.ms", "0");
        }
        if !plan.elr {
            spec = spec.format_args(&["--feature", "eligible.leader.replicas.version=0"]);
        }
        if plan.separate_metadata_dir {
            spec = spec.separate_metadata_dir();
        }
        let cluster = Cluster::start(spec, runtime);
        let control_plane = ControlPlane::new(nodes);
        if !control_plane.is_zookeeper() {
            runtime.block_on(cluster.authorize_limited_user());
        }
        Self {
            cluster,
            control_plane,
            elr: plan.elr,
            quorum_writes: 0,
        }
    }

    /// Returns the active controller's state.
    pub(super) async fn metadata(&mut self) -> Metadata {
        self.control_plane.metadata(&self.cluster).await
    }

    /// Creates the state's topics, and waits until the cluster is healthy.
    pub(super) async fn prepare(&mut self, state: &State) {
        let topics = state.topics.iter().map(|it| {
            let min_isr = it.min_isr.map(|min_isr| min_isr.to_string());
            let config = min_isr.as_deref().map(|it| ("min.insync.replicas", it));
            new_topic(&it.name, &it.assignment, config.as_slice())
        });
        self.cluster.create_topics(&Vec::from_iter(topics)).await;
        let metadata = self
            .cluster
            .wait_for("full ISRs", Metadata::is_in_sync)
            .await;
        let mut pending = metadata.partitions.into_keys().collect();
        POLL.eventually("a write to every partition", async || {
            self.write(&mut pending, Acks::All).await;
            pending.is_empty()
        })
        .await;
        self.control_plane
            .wait_until_replicated(&self.cluster)
            .await;
    }

    /// Writes to every partition in the background until the result is dropped.
    pub(super) async fn start_load(&mut self, pause: Duration) -> JoinSet<Option<()>> {
        let partitions = Vec::from_iter(self.metadata().await.partitions.into_keys());
        let mut writers = JoinSet::new();
        for broker in BROKERS {
            let address = self.cluster.nodes.broker(broker).parse();
            let client = Client::connect(&address.expect("the address is valid")).await;
            // Each broker accepts the batches for the partitions that it leads at the time.
            let request = produce_request(&partitions, &record(), Acks::Leader);
            writers.spawn(async move {
                loop {
                    client
                        .try_call_version(PRODUCE_VERSION, &request)
                        .await
                        .ok()?;
                    sleep(pause).await;
                }
            });
        }
        writers
    }

    pub(super) async fn inject(&mut self, state: &State) {
        let outdated = state.nodes_with(&[Kind::StaleBroker, Kind::HungDisk]);
        self.control_plane.set_outdated(outdated);
        let mut stale_at = Instant::now();
        for &(kind, node) in &state.faults {
            if kind >= Kind::HungDisk {
                sleep_until(stale_at).await;
            }
            self.inject_one(state, kind, node).await;
            if matches!(kind, Kind::StaleBroker | Kind::IsolatedBroker) {
                stale_at = Instant::now() + state.staleness;
            }
        }
        sleep_until(stale_at).await;
    }

    async fn inject_one(&mut self, state: &State, kind: Kind, node: u32) {
        match kind {
            Kind::Healthy | Kind::SingleReplica | Kind::HiddenTopic => {}
            Kind::MinIsr => self.set_min_isr(node, 3).await,
            Kind::Reassignment => {
                self.block_fetches(node, &BROKERS, Proxy::close);
                self.reassign_to(state, node).await;
            }
            Kind::StaleBroker if self.control_plane.is_zookeeper() => {
                for controller in BROKERS {
                    let link = self.cluster.nodes.link(controller, node);
                    link.stall_api(ApiKey::UPDATE_METADATA);
                }
                // Unlike a metadata log, this controller sends nothing until something changes.
                self.reverse_replicas(state).await;
            }
            Kind::StaleBroker => {
                let links = self.links(node, &CONTROLLERS);
                links.for_each(|link| link.stall_api(ApiKey::FETCH));
            }
            Kind::IsolatedBroker => self.links(node, &CONTROLLERS).for_each(Proxy::close),
            Kind::StartingBroker => {
                let links = self.links(node, &CONTROLLERS);
                links.for_each(|link| link.stall_api(ApiKey::BROKER_HEARTBEAT));
                self.wait_until_fenced(&[node]).await;
            }
            Kind::UnreachableLeader => {
                for follower in BROKERS {
                    self.block_fetches(follower, &[node], Proxy::stall);
                }
                self.advance_leaders().await;
            }
            Kind::ShrunkIsr => {
                self.block_fetches(node, &BROKERS, Proxy::close);
                self.advance_leaders().await;
                let has_left = async || {
                    let mut states = self.metadata().await.partitions.into_values();
                    states.all(|it| it.leader == Some(node) || !it.isr.contains(&node))
                };
                let _ = ISR_SHRINK.until("shrunk ISRs", has_left).await;
            }
            Kind::StoppedBroker => {
                self.cluster.stop(node);
                self.wait_until_fenced(&[node]).await;
            }
            Kind::HungDisk => {
                self.cluster.nodes.stall_disk(node);
                self.advance_leaders().await;
            }
            Kind::LaggingFollower => {
                self.block_fetches(node, &BROKERS, Proxy::stall);
                self.advance_leaders().await;
            }
            Kind::FrozenBroker | Kind::FrozenVoter => self.cluster.pause(node),
            Kind::DeadBroker => self.cluster.kill(node),
            Kind::StoppedVoter => self.cluster.stop(node),
        }
    }

    /// Removes the state's faults and topics, and restarts the stopped nodes.
    pub(super) async fn heal(&mut self, state: &State) {
        if self.control_plane.is_zookeeper() {
            // A broker exits if it starts before its previous session has expired.
            self.wait_until_fenced(&state.nodes_with(&[Kind::DeadBroker]))
                .await;
        }
        self.control_plane.set_outdated(Vec::new());
        let voters = self.control_plane.voters();
        for node in state.nodes_with(&[Kind::HungDisk]) {
            self.cluster.nodes.resume_disk(node);
        }
        for broker in BROKERS {
            self.links(broker, &BROKERS).for_each(Proxy::open);
            self.links(broker, voters).for_each(Proxy::open);
        }
        for &node in voters.iter().chain(&BROKERS) {
            self.cluster.revive(node);
        }
        self.cluster.wait_for("all brokers", |_| true).await;
        for node in state.nodes_with(&[Kind::MinIsr]) {
            self.set_min_isr(node, 1).await;
        }
        let names = Vec::from_iter(state.topics.iter().map(|it| it.name.as_str().into()));
        POLL.eventually("deleting the topics", async || -> Attempt {
            let admin = self.cluster.admin().await?;
            admin.delete_topics(&names, Default::default()).await?;
            let partitions = self.cluster.metadata().await?.partitions;
            Ok(partitions
                .is_empty()
                .then_some(())
                .ok_or("a topic remains")?)
        })
        .await;
    }

    pub(super) async fn wait_until_fenced(&mut self, brokers: &[u32]) {
        POLL.eventually(&format!("fencing of {brokers:?}"), async || {
            let unfenced = self.metadata().await.brokers;
            !brokers.iter().any(|id| unfenced.contains(id))
        })
        .await;
    }

    /// Commits a metadata record.
    pub(super) async fn write_to_quorum(&mut self) -> Attempt {
        self.quorum_writes += 1;
        let value = 1_000_000 + self.quorum_writes;
        self.control_plane
            .set_broker_config(&self.cluster, None, "message.max.bytes", value)
            .await
    }

    /// Writes once through the leaders that the controller names, and removes the acknowledged
    /// partitions.
    pub(super) async fn write(&mut self, partitions: &mut BTreeSet<TopicPartition>, acks: Acks) {
        let metadata = self.metadata().await;
        self.cluster
            .write(&metadata, partitions, &record(), acks)
            .await;
    }

    /// Appends a record on the leaders. Until then, a follower that cannot replicate is in sync.
    async fn advance_leaders(&mut self) {
        let mut partitions = BTreeSet::from_iter(self.metadata().await.partitions.into_keys());
        if self.control_plane.is_zookeeper() {
            // The fetches that were waiting when their links stalled still return a record.
            self.write(&mut partitions.clone(), Acks::Leader).await;
        }
        self.write(&mut partitions, Acks::Leader).await;
    }

    /// Sets the min ISR of one broker, or of all if Kafka requires that.
    async fn set_min_isr(&mut self, broker: u32, value: u32) {
        let (cluster, broker) = (&self.cluster, (!self.elr).then_some(broker));
        let set = async || {
            self.control_plane
                .set_broker_config(cluster, broker, "min.insync.replicas", value)
                .await
        };
        POLL.eventually("setting the min ISR", set).await;
        self.control_plane.wait_until_replicated(cluster).await;
    }

    /// Starts to move a replica of the first partition to a broker.
    async fn reassign_to(&self, state: &State, broker: u32) {
        let partition = TopicPartition::new(&*state.topics[0].name, 0);
        let mut replicas = state.topics[0].assignment[0].clone();
        replicas[0] = broker;
        self.reassign(&partition, &replicas).await;
        let has_started = |it: &Metadata| it.partitions[&partition].replicas.contains(&broker);
        self.cluster.wait_for("the reassignment", has_started).await;
    }

    /// Reverses the replicas of the first partition.
    async fn reverse_replicas(&mut self, state: &State) {
        let partition = TopicPartition::new(&*state.topics[0].name, 0);
        let mut replicas = state.topics[0].assignment[0].clone();
        replicas.reverse();
        self.reassign(&partition, &replicas).await;
        POLL.eventually("the reversed replicas", async || {
            self.metadata().await.partitions[&partition].replicas == replicas
        })
        .await;
    }

    async fn reassign(&self, partition: &TopicPartition, replicas: &[u32]) {
        let targets = [(partition.clone(), replicas.to_vec())];
        POLL.eventually("starting a reassignment", async || -> Attempt {
            Ok(reassign(&self.cluster.admin().await?, &targets).await?)
        })
        .await;
    }

    /// Keeps a follower from replicating. In ZooKeeper mode, the same links carry the controller's
    /// requests, so only the fetches stall.
    fn block_fetches(&self, follower: u32, leaders: &[u32], fault: fn(&Proxy)) {
        let links = self.links(follower, leaders);
        match self.control_plane.is_zookeeper() {
            true => links.for_each(|link| link.stall_api(ApiKey::FETCH)),
            false => links.for_each(fault),
        }
    }

    fn links(&self, from: u32, to: &[u32]) -> impl Iterator<Item = &Proxy> {
        to.iter().map(move |to| self.cluster.nodes.link(from, *to))
    }
}

fn record() -> Bytes {
    batch(Default::default(), [(0, 0)])
}
