//! The time from `kill -9` of a real broker until all partitions that it led have new leaders.

use std::time::{Duration, Instant};

use klamm_harness::{Cluster, Program, Spec};
use klamm_protocol::messages::elect_leaders::ElectLeadersRequest;
use klamm_protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponsePartition,
};
use klamm_testkit::Poll;
use tokio::runtime::Runtime;

use crate::{Client, Result, check};

const TOPIC: &str = "led";
const BROKERS: [u32; 3] = [1, 2, 3];
/// The time in which klamm's controller validates the listener of a broker that has just started.
const SETTLE: Duration = Duration::from_secs(2);

/// Three Apache Kafka brokers and a controller, with Kafka's defaults for sessions and heartbeats.
pub(crate) struct Failover {
    cluster: Cluster,
    partitions: usize,
}

impl Failover {
    /// Starts the nodes, and creates a topic whose leaders are spread evenly over the three
    /// brokers.
    pub(crate) fn start(program: &Program, partitions: usize) -> Result<Self> {
        let spec = Spec::separate(1, 3).dynamic_quorum().script_options();
        let spec = spec.controllers(program.clone());
        let cluster = spec.start();
        let placed = |n: usize| match n % 3 {
            0 => &[1, 2, 3][..],
            1 => &[2, 3, 1],
            _ => &[3, 1, 2],
        };
        let replicas: Vec<&[i32]> = (0..partitions).map(placed).collect();
        cluster.create_topic(TOPIC, &replicas, &[]);
        Ok(Self {
            cluster,
            partitions,
        })
    }

    /// Kills a broker, and returns the time until both other brokers report new leaders for all
    /// partitions that it led. Then restores the broker and its leadership.
    pub(crate) fn sample(&self, runtime: &Runtime, nth: usize) -> Result<Duration> {
        let killed = BROKERS[nth % BROKERS.len()];
        let others = BROKERS.iter().filter(|id| **id != killed);
        let mut clients = Vec::new();
        for id in others {
            clients.push(runtime.block_on(crate::connect(&self.cluster.broker(*id)))?);
        }
        std::thread::sleep(SETTLE);
        let start = Instant::now();
        self.cluster.kill(killed);
        runtime.block_on(async {
            for client in &clients {
                let is_led = |partition: &MetadataResponsePartition| {
                    partition.leader_id != -1 && partition.leader_id != killed as i32
                };
                self.until(client, is_led).await?;
            }
            Result::Ok(())
        })?;
        let took = start.elapsed();
        self.restore(runtime, killed, &clients)?;
        Ok(took)
    }

    fn restore(&self, runtime: &Runtime, killed: u32, clients: &[Client]) -> Result<()> {
        self.cluster.restart(killed);
        self.cluster.wait_for_brokers(&BROKERS);
        self.cluster.wait_for_topic(TOPIC, "full ISRs", |all| {
            all.iter()
                .all(|partition| partition.isr.len() == BROKERS.len())
        });
        runtime.block_on(async {
            let controller = crate::connect(&self.cluster.controllers()).await?;
            let request = ElectLeadersRequest {
                topic_partitions: None,
                timeout_ms: 30_000,
                ..ElectLeadersRequest::default()
            };
            let response = controller.try_call(&request).await?;
            check("ElectLeaders", response.error_code, None)?;
            for client in clients {
                let is_home = |partition: &MetadataResponsePartition| {
                    partition.replica_nodes.first() == Some(&partition.leader_id)
                };
                self.until(client, is_home).await?;
            }
            Ok(())
        })
    }

    /// Polls a broker's metadata until every partition satisfies the condition.
    async fn until(
        &self,
        client: &Client,
        is_wanted: impl Fn(&MetadataResponsePartition) -> bool,
    ) -> Result<()> {
        let request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic {
                name: Some(TOPIC.into()),
                ..MetadataRequestTopic::default()
            }]),
            ..MetadataRequest::default()
        };
        let poll = Poll::default().every(Duration::from_millis(1));
        let response = crate::call_until(client, &request, poll, "new leaders", |response| {
            let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            partitions.filter(|one| is_wanted(one)).count() == self.partitions
        });
        let with_tails = |error| format!("{error}\n{}", self.cluster.tails());
        response.await.map_err(with_tails)?;
        Ok(())
    }
}
