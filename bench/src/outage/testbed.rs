//! One controller, three Apache Kafka brokers and their clients.

use std::fmt;
use std::time::{Duration, Instant};

use klamm_client::{Admin, Bootstrap, ClientConfig, ServerAddress, TopicPartition};
use klamm_harness::{Nodes, Program, Spec, create_topics, new_topic, reassign};
use klamm_protocol::messages::elect_leaders::ElectLeadersRequest;
use klamm_protocol::messages::metadata::{
    MetadataResponse, MetadataResponsePartition as Partition,
};
use klamm_testkit::Poll;

use super::clients::{CONSUMED, Clients, Load, UNREAD};
use crate::client::{metadata, wait_for_metadata};
use crate::events::now_ms;
use crate::{Result, check, connect};

pub(super) const BROKERS: [u32; 3] = [1, 2, 3];
pub(super) const SURVIVORS: [u32; 2] = [1, 2];
/// The broker that fails.
pub(super) const VICTIM: u32 = 3;
const TOPICS: [&str; 2] = [CONSUMED, UNREAD];
/// The replicas of each topic's partitions.
pub(super) const ASSIGNMENT: [[u32; 3]; 6] = [
    [3, 1, 2],
    [3, 2, 1],
    [1, 2, 3],
    [1, 3, 2],
    [2, 1, 3],
    [2, 3, 1],
];
const POLL: Poll = Poll::within(Duration::from_secs(300)).every(Duration::from_millis(200));

/// How long all clients must have kept up before a fault. franz-go refreshes its metadata at most
/// this often, so it would otherwise still be affected by the previous sample.
const CALM: Duration = Duration::from_secs(5);

/// Apache Kafka's defaults where [`Spec`] lowers them, and the usual min ISR.
const COMMON: [(&str, &str); 5] = [
    ("num.io.threads", "8"),
    ("num.network.threads", "3"),
    ("min.insync.replicas", "2"),
    ("offsets.topic.num.partitions", "1"),
    ("offsets.topic.replication.factor", "3"),
];
/// The settings that `klamm controller --check` recommends.
const TUNED: [(&str, &str); 2] = [
    ("replica.fetch.backoff.ms", "50"),
    ("replica.fetch.wait.max.ms", "100"),
];

/// The server settings, which are the same on both sides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Settings {
    /// The documented replica fetch settings
    Tuned,
    /// Apache Kafka's defaults
    Default,
}

pub(super) struct Testbed {
    pub(super) clients: Clients,
    pub(super) nodes: Nodes,
    pub(super) settings: Settings,
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tuned => "tuned brokers",
            Self::Default => "default brokers",
        })
    }
}

impl Testbed {
    /// Starts the nodes. [`Testbed::populate`] waits for them.
    pub(super) fn start(controller: &Program, settings: Settings) -> Self {
        let properties = match settings {
            Settings::Default => COMMON.to_vec(),
            Settings::Tuned => [&COMMON[..], &TUNED].concat(),
        };
        let mut spec = Spec::separate(1, 3).controllers(controller.clone());
        for (key, value) in properties {
            spec = spec.property(key, value);
        }
        let spec = spec.stallable_disks().separate_metadata_dir();
        Self {
            clients: Clients::default(),
            nodes: spec.metrics().start_nodes(|_| true),
            settings,
        }
    }

    /// Creates the topics. The victim coordinates all groups, which is the consumers' worst case.
    pub(super) async fn populate(&self) -> Result<()> {
        self.wait_for("all brokers", |it| it.brokers.len() == 3)
            .await?;
        let topics = [
            new_topic(CONSUMED, &ASSIGNMENT, &[]),
            new_topic(UNREAD, &ASSIGNMENT, &[]),
            new_topic("__consumer_offsets", &ASSIGNMENT[..1], &[]),
        ];
        let admin = Admin::connect(self.client_config()?).await?;
        create_topics(&admin, &topics).await?;
        self.wait_for("the topics", |it| it.topics.len() == topics.len())
            .await
    }

    /// Replaces the load, unless this one is running.
    pub(super) async fn run_load(&mut self, load: Load) -> Result<()> {
        if self.clients.load == Some(load) {
            return Ok(());
        }
        self.clients = Clients::start(&self.nodes, load)?;
        self.wait_for_steady_state().await
    }

    /// Waits until the cluster has been balanced, and all clients have kept up, for a while.
    pub(super) async fn wait_for_steady_state(&mut self) -> Result<()> {
        let mut calm_since = Instant::now();
        let is_calm = async || {
            if let Err(error) = self.clients.require_running() {
                return Ok(Err(error));
            }
            let is_balanced = self.balance().await.unwrap_or(false);
            let lagging = self.clients.lagging(now_ms() - 1_500, now_ms());
            if !is_balanced || !lagging.is_empty() {
                calm_since = Instant::now();
            }
            let state = format!("balanced: {is_balanced}, lagging: {}", lagging.join(", "));
            (calm_since.elapsed() >= CALM)
                .then_some(Ok(()))
                .ok_or(state)
        };
        POLL.until("a steady state", is_calm).await?
    }

    /// Sets the order of every partition's replicas, which changes no leader.
    pub(super) async fn reorder(&self, order: fn([u32; 3]) -> [u32; 3]) -> Result<()> {
        let mut targets = Vec::new();
        for topic in TOPICS {
            for (index, replicas) in (0..).zip(ASSIGNMENT) {
                targets.push((TopicPartition::new(topic, index), order(replicas)));
            }
        }
        let admin = Admin::connect(self.client_config()?).await?;
        reassign(&admin, &targets).await?;
        self.wait_for("the new replica order", |metadata| {
            partitions(metadata).all(|it| {
                let replicas = order(ASSIGNMENT[it.partition_index as usize]);
                it.replica_nodes[..] == replicas.map(|id| id as i32)
            })
        })
        .await
    }

    pub(super) async fn elect_preferred_leaders(&self) -> Result<()> {
        let request = ElectLeadersRequest {
            topic_partitions: None,
            ..Default::default()
        };
        let controller = connect(&self.nodes.controllers()).await?;
        let response = controller.try_call(&request).await?;
        check("ElectLeaders", response.error_code, None)
    }

    pub(super) fn client_config(&self) -> Result<ClientConfig> {
        let brokers = ServerAddress::parse_list(&self.nodes.bootstrap())?;
        Ok(ClientConfig::new(Bootstrap::Brokers(brokers)))
    }

    /// Returns whether all ISRs are full and the preferred replicas lead. Elects them if needed.
    async fn balance(&self) -> Result<bool> {
        let metadata = metadata(&connect(&self.nodes.broker(VICTIM)).await?).await?;
        let mut all = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        if metadata.topics.is_empty() || all.clone().any(|it| it.isr_nodes.len() < BROKERS.len()) {
            return Ok(false);
        }
        let is_preferred = all.all(|it| it.leader_id == it.replica_nodes[0]);
        if !is_preferred {
            self.elect_preferred_leaders().await?;
        }
        Ok(is_preferred)
    }

    /// Waits until all brokers listen, and their metadata satisfies a condition.
    async fn wait_for(
        &self,
        what: &str,
        condition: impl Fn(&MetadataResponse) -> bool,
    ) -> Result<()> {
        wait_for_metadata(&self.nodes, POLL, what, condition).await
    }
}

/// Returns the partitions of [`TOPICS`].
pub(super) fn partitions(metadata: &MetadataResponse) -> impl Iterator<Item = &Partition> {
    let topics = metadata.topics.iter().filter(|topic| !topic.is_internal);
    topics.flat_map(|topic| &topic.partitions)
}
