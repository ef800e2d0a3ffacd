//! Three brokers, and the replica orders that decide which partitions need an election.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_client::{Admin, Bootstrap, ClientConfig, ServerAddress, TopicPartition};
use klamm_harness::{Nodes, Spec, create_topics, new_topic, reassign};
use klamm_protocol::messages::metadata::{
    MetadataResponse, MetadataResponsePartition as Partition,
};
use klamm_testkit::{Poll, TIMEOUT};
use tokio::runtime::Runtime;

use crate::Result;
use crate::client::wait_for_metadata;

pub(super) const BROKERS: [u32; 3] = [1, 2, 3];
/// The broker that leaders leave and return to.
const DRAINED: u32 = 3;
/// Replica orders that spread leaders and second replicas evenly.
pub(super) const BALANCED: [[u32; 3]; 6] = [
    [3, 1, 2],
    [1, 2, 3],
    [2, 3, 1],
    [3, 2, 1],
    [1, 3, 2],
    [2, 1, 3],
];
/// The replica orders whose leaders move.
pub(super) const MOVING: [[u32; 3]; 2] = [[DRAINED, 1, 2], [DRAINED, 2, 1]];
const POLL: Poll = Poll::within(Duration::from_secs(600)).every(Duration::from_millis(250));

/// The initial replicas of each topic's partitions.
type Assignment = BTreeMap<&'static str, Vec<[u32; 3]>>;

/// Whether leaders leave the drained broker or return to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Away,
    Back,
}

pub(super) struct Cluster {
    pub(super) nodes: Nodes,
    assignment: Assignment,
    runtime: Runtime,
}

impl Direction {
    pub(super) const BOTH: [Self; 2] = [Self::Away, Self::Back];

    fn order(self, initial: [u32; 3]) -> [u32; 3] {
        match (self, initial) {
            (Self::Away, [DRAINED, second, third]) => [second, third, DRAINED],
            _ => initial,
        }
    }
}

impl Cluster {
    /// Creates topics of the given sizes, whose partitions cycle through `orders`.
    pub(super) fn start(
        spec: Spec,
        topics: &[(&'static str, u16)],
        orders: &[[u32; 3]],
    ) -> Result<Self> {
        let replicas = |count: u16| orders.iter().copied().cycle().take(count.into()).collect();
        let cluster = Self {
            nodes: spec.start_nodes(|_| true),
            assignment: topics
                .iter()
                .map(|&(name, count)| (name, replicas(count)))
                .collect(),
            runtime: crate::runtime()?,
        };
        cluster.wait_for("all brokers", |it| it.brokers.len() == BROKERS.len())?;
        let topics = cluster.assignment.iter();
        let topics = Vec::from_iter(topics.map(|(name, replicas)| new_topic(name, replicas, &[])));
        let (runtime, admin) = (&cluster.runtime, cluster.admin()?);
        runtime.block_on(create_topics(&admin, &topics))?;
        cluster.wait_for_preferred_leaders()?;
        // A broker reports a topic before it creates the logs, but a later topic only afterwards.
        runtime.block_on(create_topics(
            &admin,
            &[new_topic("marker", &[BROKERS], &[])],
        ))?;
        cluster.wait_for("the logs", |it| it.topics.len() > topics.len())?;
        Ok(cluster)
    }

    /// Changes the preferred leaders, which copies no data and elects no leader.
    pub(super) fn reorder(&self, direction: Direction) -> Result<()> {
        let mut targets = Vec::new();
        for (&topic, partitions) in &self.assignment {
            for (index, &initial) in (0..).zip(partitions).filter(|(_, it)| it[0] == DRAINED) {
                targets.push((TopicPartition::new(topic, index), direction.order(initial)));
            }
        }
        self.runtime.block_on(reassign(&self.admin()?, &targets))?;
        self.wait_for_partitions("the new replica order", |topic, it| {
            let initial = self.assignment[topic][it.partition_index as usize];
            it.replica_nodes[..] == direction.order(initial).map(|id| id as i32)
        })
    }

    pub(super) fn wait_for_preferred_leaders(&self) -> Result<()> {
        self.wait_for_partitions("preferred leaders and full ISRs", |_, it| {
            it.isr_nodes.len() == BROKERS.len() && it.leader_id == it.replica_nodes[0]
        })
    }

    fn admin(&self) -> Result<Admin> {
        let brokers = ServerAddress::parse_list(&self.nodes.bootstrap())?;
        let mut config = ClientConfig::new(Bootstrap::Brokers(brokers));
        config.default_api_timeout = TIMEOUT;
        config.request_timeout = TIMEOUT;
        Ok(self.runtime.block_on(Admin::connect(config))?)
    }

    fn wait_for_partitions(
        &self,
        what: &str,
        holds: impl Fn(&str, &Partition) -> bool,
    ) -> Result<()> {
        self.wait_for(what, |metadata| {
            self.assignment.iter().all(|(&name, expected)| {
                let topics = metadata.topics.iter();
                let topic = topics.filter(|it| it.name.as_deref() == Some(name));
                let partitions = topic.flat_map(|it| &it.partitions);
                partitions.filter(|it| holds(name, it)).count() == expected.len()
            })
        })
    }

    /// Waits until the metadata of every broker satisfies a condition.
    fn wait_for(&self, what: &str, holds: impl Fn(&MetadataResponse) -> bool) -> Result<()> {
        self.runtime
            .block_on(wait_for_metadata(&self.nodes, POLL, what, holds))
            .map_err(|error| format!("{error}\n{}", self.nodes.tails()).into())
    }
}
