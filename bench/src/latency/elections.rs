//! Preferred leader elections for every partition of one topic, timed as a client sees them.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use klamm_protocol::Uuid;
use klamm_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use klamm_protocol::messages::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use klamm_protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponsePartition as Partition,
};
use klamm_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord};
use klamm_testkit::Poll;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::topics::{self, REPLICAS};
use crate::{Client, Result, check};

const TOPIC: &str = "elected";
const PARTITIONS: usize = 1_000;
const TIMEOUT: Duration = Duration::from_secs(60);
const TIMEOUT_MS: i32 = TIMEOUT.as_millis() as i32;
const INTERVAL: Duration = Duration::from_millis(1);
const POLL: Poll = Poll::within(TIMEOUT).every(INTERVAL);

/// A topic with three replicas per partition, and a connection to each broker.
pub(crate) struct Elections {
    topic_id: Uuid,
    admin: Client,
    brokers: BTreeMap<i32, Client>,
}

/// The durations since the ElectLeaders request was sent.
pub(crate) struct Times {
    /// Until every broker's Metadata response shows every new leader.
    pub(crate) visible: Duration,
    /// Until one new leader has acknowledged an `acks=all` write.
    pub(crate) first_write: Duration,
    /// Until every partition has acknowledged an `acks=all` write.
    pub(crate) all_writes: Duration,
}

impl Elections {
    pub(crate) async fn prepare(cluster: &Cluster) -> Result<Self> {
        let admin = cluster.connect().await?;
        topics::create(&admin, TOPIC, PARTITIONS).await?;
        let metadata = admin.try_call(&metadata_request()).await?;
        let mut brokers = BTreeMap::new();
        for broker in &metadata.brokers {
            let address = format!("{}:{}", broker.host, broker.port);
            brokers.insert(broker.node_id, crate::connect(&address).await?);
        }
        Ok(Self {
            topic_id: metadata.topics[0].topic_id,
            admin,
            brokers,
        })
    }

    /// Moves the leadership of every partition to its next replica.
    pub(crate) async fn run(&self) -> Result<Times> {
        self.rotate_replicas().await?;
        sleep(Duration::from_secs(1)).await;
        let request = ElectLeadersRequest {
            topic_partitions: Some(vec![TopicPartitions {
                topic: TOPIC.into(),
                partitions: (0..).take(PARTITIONS).collect(),
                ..Default::default()
            }]),
            timeout_ms: TIMEOUT_MS,
            ..Default::default()
        };
        let start = Instant::now();
        check(
            "ElectLeaders",
            self.admin.try_call(&request).await?.error_code,
            None,
        )?;
        let elected = self
            .wait_for(|it| it.leader_id == it.replica_nodes[0])
            .await?;
        let visible = start.elapsed();
        self.write(&elected[..1]).await?;
        let first_write = start.elapsed();
        self.write(&elected[1..]).await?;
        Ok(Times {
            visible,
            first_write,
            all_writes: start.elapsed(),
        })
    }

    async fn rotate_replicas(&self) -> Result<()> {
        let partitions = self.wait_for(|it| it.isr_nodes.len() == REPLICAS).await?;
        let rotated = partitions.into_iter().map(|mut partition| {
            partition.replica_nodes.rotate_left(1);
            ReassignablePartition {
                partition_index: partition.partition_index,
                replicas: Some(partition.replica_nodes),
                ..Default::default()
            }
        });
        let request = AlterPartitionReassignmentsRequest {
            topics: vec![ReassignableTopic {
                name: TOPIC.into(),
                partitions: rotated.collect(),
                ..Default::default()
            }],
            timeout_ms: TIMEOUT_MS,
            ..Default::default()
        };
        check(
            "reassignment",
            self.admin.try_call(&request).await?.error_code,
            None,
        )?;
        self.wait_for(|it| it.leader_id != it.replica_nodes[0])
            .await?;
        Ok(())
    }

    /// Polls Metadata until `condition` holds for every partition on every broker.
    async fn wait_for(&self, condition: fn(&Partition) -> bool) -> Result<Vec<Partition>> {
        let (request, mut partitions) = (metadata_request(), Vec::new());
        for broker in self.brokers.values() {
            let response = crate::call_until(broker, &request, POLL, "Metadata", |response| {
                let partitions = &response.topics[0].partitions;
                partitions.len() == PARTITIONS && partitions.iter().all(condition)
            });
            partitions = response.await?.topics.swap_remove(0).partitions;
        }
        Ok(partitions)
    }

    /// Writes one record to each partition, on all leaders at once, and retries failed writes.
    async fn write(&self, partitions: &[Partition]) -> Result<()> {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        let timestamp = SystemTime::UNIX_EPOCH.elapsed()?.as_millis().try_into()?;
        batch.append(&NewRecord {
            timestamp,
            ..Default::default()
        })?;
        let records = batch.finish()?.into_bytes();
        let mut writes = JoinSet::new();
        for (id, leader) in &self.brokers {
            let led = partitions.iter().filter(|it| it.leader_id == *id);
            let data = led.map(|partition| PartitionProduceData {
                index: partition.partition_index,
                records: Some(records.clone()),
                ..Default::default()
            });
            let topic = TopicProduceData {
                topic_id: self.topic_id,
                partition_data: data.collect(),
                ..Default::default()
            };
            writes.spawn(produce(leader.clone(), topic));
        }
        writes.join_all().await.into_iter().collect()
    }
}

/// Produces to each partition, and retries those that return an error.
async fn produce(leader: Client, mut topic: TopicProduceData) -> Result<()> {
    if topic.partition_data.is_empty() {
        return Ok(());
    }
    let attempt = async move || {
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: TIMEOUT_MS,
            topic_data: vec![topic.clone()],
            ..Default::default()
        };
        let mut failed = match leader.try_call(&request).await {
            Ok(mut response) => response.responses.swap_remove(0).partition_responses,
            Err(error) => return Ok(Err(error)),
        };
        failed.retain(|partition| partition.error_code != 0);
        topic
            .partition_data
            .retain(|data| failed.iter().any(|it| it.index == data.index));
        failed.is_empty().then_some(Ok(())).ok_or(failed)
    };
    let poll = Poll::within(TIMEOUT).every(INTERVAL);
    Ok(poll.until("Produce to succeed", attempt).await??)
}

fn metadata_request() -> MetadataRequest {
    let topic = MetadataRequestTopic {
        name: Some(TOPIC.into()),
        ..Default::default()
    };
    MetadataRequest {
        topics: Some(vec![topic]),
        allow_auto_topic_creation: false,
        ..Default::default()
    }
}
