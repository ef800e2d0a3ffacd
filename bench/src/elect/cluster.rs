//! Three brokers, and the replica orders that decide which partitions need an election.

use std::time::Duration;

use klamm_client::{Admin, Bootstrap, ClientConfig, ElectionType, ServerAddress, TopicPartition};
use klamm_harness::{Nodes, Spec, create_topics, elect_all, new_topic, reassign};
use klamm_protocol::messages::metadata::{
    MetadataResponse, MetadataResponsePartition as Partition,
};
use klamm_testkit::{Poll, TIMEOUT};
use tokio::runtime::Runtime;

use crate::client::{metadata, wait_for_metadata};
use crate::{Result, connect};

pub(super) const BROKERS: [u32; 3] = [1, 2, 3];
/// The broker that leaders leave and return to.
pub(super) const PREFERRED: u32 = 3;
/// The topic whose leaders move.
pub(super) const TOPIC: &str = "load";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const POLL: Poll = Poll::within(Duration::from_secs(600)).every(POLL_INTERVAL);
/// A partition was skipped if its new leader is not in the metadata this long after the command.
const SKIP_TIMEOUT: Duration = Duration::from_secs(20);

/// Whether leaders leave the preferred broker, return to it, or spread over all brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Away,
    Back,
    Spread,
}

pub(super) struct Cluster {
    pub(super) nodes: Nodes,
    pub(super) partitions: u16,
    pub(super) runtime: Runtime,
}

impl Direction {
    pub(super) fn order(self, partition: i32) -> [u32; 3] {
        let [first, second] = if partition % 2 == 0 { [1, 2] } else { [2, 1] };
        match self {
            Self::Away => [first, second, PREFERRED],
            Self::Back => [PREFERRED, first, second],
            Self::Spread => {
                let mut order = [PREFERRED, first, second];
                order.rotate_left(partition as usize % BROKERS.len());
                order
            }
        }
    }
}

impl Cluster {
    /// Creates [`TOPIC`], and the fixed topics with their numbers of partitions. Those have their
    /// leaders in turn, beginning with [`PREFERRED`].
    pub(super) fn start(
        spec: Spec,
        partitions: u16,
        layout: Direction,
        fixed_topics: &[(&str, u16)],
    ) -> Result<Self> {
        let cluster = Self {
            nodes: spec.start_nodes(|_| true),
            partitions,
            runtime: crate::runtime()?,
        };
        cluster.wait_for("all brokers", |it| it.brokers.len() == BROKERS.len())?;
        let replicas = Vec::from_iter((0..partitions).map(|it| layout.order(it.into())));
        let mut topics = vec![new_topic(TOPIC, &replicas, &[])];
        for &(name, count) in fixed_topics {
            let lists = Vec::from_iter((0..count).map(|it| Direction::Spread.order(it.into())));
            topics.push(new_topic(name, &lists, &[]));
        }
        let (runtime, admin) = (&cluster.runtime, cluster.admin()?);
        runtime.block_on(create_topics(&admin, &topics))?;
        cluster.wait_for_preferred_leaders()?;
        // A broker reports a topic before it creates the logs, but a later topic only afterwards.
        runtime.block_on(create_topics(
            &admin,
            &[new_topic("marker", &replicas[..1], &[])],
        ))?;
        cluster.wait_for("the logs", |it| it.topics.len() > topics.len())?;
        Ok(cluster)
    }

    /// Changes the preferred leaders, which copies no data and elects no leader.
    pub(super) fn reorder(&self, direction: Direction) -> Result<()> {
        let target = |index| (TopicPartition::new(TOPIC, index), direction.order(index));
        let targets = Vec::from_iter((0..self.partitions.into()).map(target));
        self.runtime.block_on(reassign(&self.admin()?, &targets))?;
        self.wait_for_partitions("the new replica order", |it| {
            it.replica_nodes[..] == direction.order(it.partition_index).map(|id| id as i32)
        })
    }

    /// Sends the raw election of all preferred leaders.
    pub(super) fn elect_all(&self) -> Result<()> {
        let admin = self.admin()?;
        self.runtime
            .block_on(elect_all(&admin, ElectionType::Preferred))?;
        Ok(())
    }

    /// Leaves every partition in need of an election.
    pub(super) fn move_leaders_away(&self) -> Result<()> {
        self.reorder(Direction::Away)?;
        self.elect_all()?;
        self.wait_for_preferred_leaders()?;
        self.reorder(Direction::Back)
    }

    pub(super) fn wait_for_preferred_leaders(&self) -> Result<()> {
        self.wait_for_partitions("preferred leaders and full ISRs", |it| {
            it.isr_nodes.len() == BROKERS.len() && it.leader_id == it.replica_nodes[0]
        })
    }

    pub(super) fn wait_for_full_isrs(&self) -> Result<()> {
        self.wait_for_partitions("full ISRs", |it| it.isr_nodes.len() == BROKERS.len())
    }

    /// Counts the partitions that [`PREFERRED`] leads, in the metadata of one broker.
    pub(super) fn leader_count(&self, observer: u32) -> Result<usize> {
        self.count_on(observer, |it| it.leader_id == PREFERRED as i32)
    }

    fn count_on(&self, observer: u32, holds: impl Fn(&Partition) -> bool) -> Result<usize> {
        let read = async { metadata(&connect(&self.nodes.broker(observer)).await?).await };
        Ok(count(&self.runtime.block_on(read)?, holds))
    }

    pub(super) fn wait_for_leader_count(&self, holds: impl Fn(usize) -> bool) -> Result<()> {
        let check = || self.leader_count(BROKERS[0]).is_ok_and(&holds);
        Ok(POLL.until_blocking("leaders to move", check)?)
    }

    /// Waits for the leaders to return, and counts those that do not.
    pub(super) fn count_skipped(&self) -> Result<usize> {
        let skipped = || self.count_on(PREFERRED, |it| it.leader_id != it.replica_nodes[0]);
        let poll = Poll::within(SKIP_TIMEOUT).every(POLL_INTERVAL);
        match poll.until_blocking("leaders to return", || matches!(skipped(), Ok(0))) {
            Ok(()) => Ok(0),
            Err(_) => skipped(),
        }
    }

    pub(super) fn admin(&self) -> Result<Admin> {
        let brokers = ServerAddress::parse_list(&self.nodes.bootstrap())?;
        let mut config = ClientConfig::new(Bootstrap::Brokers(brokers));
        config.default_api_timeout = TIMEOUT;
        config.request_timeout = TIMEOUT;
        Ok(self.runtime.block_on(Admin::connect(config))?)
    }

    fn wait_for_partitions(&self, what: &str, holds: impl Fn(&Partition) -> bool) -> Result<()> {
        self.wait_for(what, |it| count(it, &holds) == usize::from(self.partitions))
    }

    /// Waits until the metadata of every broker satisfies a condition.
    fn wait_for(&self, what: &str, holds: impl Fn(&MetadataResponse) -> bool) -> Result<()> {
        self.runtime
            .block_on(wait_for_metadata(&self.nodes, POLL, what, holds))
            .map_err(|error| format!("{error}\n{}", self.nodes.tails()).into())
    }
}

/// Counts the partitions of [`TOPIC`] that satisfy a condition.
fn count(metadata: &MetadataResponse, holds: impl Fn(&Partition) -> bool) -> usize {
    let topics = metadata.topics.iter();
    let topic = topics.filter(|it| it.name.as_deref() == Some(TOPIC));
    let partitions = topic.flat_map(|it| &it.partitions);
    partitions.filter(|it| holds(it)).count()
}
