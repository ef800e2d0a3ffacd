use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use klamm_client::{
    Admin, AlterReassignmentsOptions, Bootstrap, BrokerId, ClientConfig, DescribeTopicsOptions,
    ElectLeadersOptions, ElectionScope, ElectionType, NewTopic, PartitionDescription, Placement,
    ServerAddress, TopicPartition, TopicSelection,
};
use klamm_harness::{Cluster, create_topics};
use tokio::runtime::Runtime;

use crate::Result;

/// The timeout for the cluster to apply a change.
const DEADLINE: Duration = Duration::from_secs(120);

/// A topic whose partitions each have two of the three brokers as replicas.
pub(crate) struct Topic {
    name: &'static str,
    partitions: i32,
    brokers: Vec<Admin>,
    runtime: Runtime,
    /// The number of times that the preferred leaders were moved.
    moves: Cell<i32>,
}

/// The cost of an election without starting a process and connecting.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times {
    /// From the request to the response.
    pub(crate) responded: Duration,
    /// From the response until the same broker reports the new leaders.
    pub(crate) visible: Duration,
}

impl Topic {
    pub(crate) fn create(cluster: &Cluster, name: &'static str, partitions: i32) -> Result<Self> {
        let runtime = crate::runtime()?;
        let mut brokers = Vec::new();
        for id in cluster.broker_ids() {
            let servers = ServerAddress::parse_list(&cluster.broker(id))?;
            let mut config = ClientConfig::new(Bootstrap::Brokers(servers));
            config.default_api_timeout = DEADLINE;
            config.request_timeout = DEADLINE;
            let connected = runtime.block_on(Admin::connect(config));
            brokers.push(connected?);
        }
        let topic = Self {
            name,
            partitions,
            brokers,
            runtime,
            moves: Cell::new(0),
        };
        topic.fill()?;
        let ready = format!("{name} to have its leaders");
        cluster.wait_for_topic(name, &ready, |all| {
            all.len() == partitions as usize
                && all
                    .iter()
                    .all(|p| p.is_preferred() && p.isr.len() == p.replicas.len())
        });
        Ok(topic)
    }

    pub(crate) fn partitions(&self) -> i32 {
        self.partitions
    }

    /// Makes each partition's other replica the preferred leader, so that every partition needs an
    /// election. No data is copied, since the replica set is unchanged. Returns once every broker
    /// reports the change.
    pub(crate) fn move_preferred_leaders(&self) -> Result<()> {
        self.moves.set(self.moves.get() + 1);
        let mut changes = BTreeMap::new();
        for (partition, replicas) in self.replicas() {
            changes.insert(TopicPartition::new(self.name, partition), Some(replicas));
        }
        let options = AlterReassignmentsOptions::default();
        let altered = self
            .runtime
            .block_on(self.brokers[0].alter_partition_reassignments(&changes, options))?;
        if let Some((partition, Err(error))) = altered.iter().find(|(_, result)| result.is_err()) {
            return Err(format!("{partition:?}: {error}").into());
        }
        let wanted: Vec<_> = self.replicas().map(|(_, replicas)| replicas).collect();
        for broker in &self.brokers {
            self.wait(broker, |known| {
                known.len() == wanted.len()
                    && known.iter().zip(&wanted).all(|(p, w)| p.replicas == *w)
            })?;
        }
        Ok(())
    }

    /// Elects every partition's preferred leader on an open connection.
    pub(crate) fn elect(&self) -> Result<Times> {
        let partitions = (0..self.partitions).map(|p| TopicPartition::new(self.name, p));
        let partitions = ElectionScope::Partitions(partitions.collect());
        let broker = &self.brokers[0];
        let start = Instant::now();
        let elected = self.runtime.block_on(async {
            let options = ElectLeadersOptions::default();
            let result = broker.elect_leaders(ElectionType::Preferred, partitions, options);
            result.partitions().await
        });
        let responded = start.elapsed();
        let failed = elected?
            .into_iter()
            .find_map(|(_, result)| result.err().filter(|e| !e.is_election_not_needed()));
        if let Some(error) = failed {
            return Err(error.into());
        }
        self.wait(broker, |known| {
            known.iter().all(PartitionDescription::is_led_by_preferred)
        })?;
        let visible = start.elapsed() - responded;
        Ok(Times { responded, visible })
    }

    /// Polls a broker until its metadata for the topic satisfies the condition.
    fn wait(
        &self,
        broker: &Admin,
        is_done: impl Fn(&[PartitionDescription]) -> bool,
    ) -> Result<()> {
        let start = Instant::now();
        let mut pause = Duration::from_micros(500);
        while start.elapsed() < DEADLINE {
            let options = DescribeTopicsOptions::default();
            let topics = TopicSelection::named([self.name]);
            let known = self
                .runtime
                .block_on(broker.describe_topics(&topics, options))?;
            if let Some(Ok(topic)) = known.get(self.name)
                && is_done(&topic.partitions)
            {
                return Ok(());
            }
            std::thread::sleep(pause);
            pause = (pause * 2).min(Duration::from_millis(20));
        }
        Err(format!("a broker does not learn of changes to {}", self.name).into())
    }

    fn fill(&self) -> Result<()> {
        let replicas = self.replicas().map(|(_, replicas)| replicas).collect();
        let topics = [NewTopic {
            placement: Placement::Assigned(replicas),
            ..NewTopic::new(self.name, self.partitions, 2)
        }];
        let creation = create_topics(&self.brokers[0], &topics);
        Ok(self.runtime.block_on(creation)?)
    }

    /// The replicas of each partition, the preferred leader first.
    fn replicas(&self) -> impl Iterator<Item = (i32, Vec<BrokerId>)> {
        let swap = self.moves.get() % 2 == 1;
        (0..self.partitions).map(move |partition| {
            let mut replicas = vec![
                BrokerId(partition % 3 + 1),
                BrokerId((partition + 1) % 3 + 1),
            ];
            if swap {
                replicas.reverse();
            }
            (partition, replicas)
        })
    }
}
