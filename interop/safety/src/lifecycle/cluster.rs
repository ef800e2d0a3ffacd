//! The nodes of a lifecycle run, and the administrative operations on them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_client::{
    Admin, Consumer, ConsumerOptions, ElectionType, ErrorCode, OffsetReset, ServerAddress,
};
use klamm_harness::{Nodes, elect_all, ensure_topics, full_metadata_request, new_topic, reassign};
use klamm_protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use klamm_protocol::messages::metadata::{MetadataResponse, MetadataResponsePartition};
use tokio::runtime::Runtime;
use tokio::time::Instant;

use super::check::Logs;
use super::plan::{Partition, Plan, RETENTION, Topic};
use crate::plan::BROKERS;
use crate::poller::connect;
use crate::testbed::{Attempt, are_ready, config, klamm_spec, rotated_replicas, servers};
use crate::timeouts::{POLL, TIMEOUT};

const CONSUMER_POLL: Duration = Duration::from_millis(100);

pub(super) struct Cluster {
    pub(super) nodes: Nodes,
    /// The addresses of all brokers.
    servers: BTreeMap<u32, ServerAddress>,
    running: BTreeSet<u32>,
}

impl Cluster {
    /// Starts the nodes and creates the topics.
    pub(super) fn start(plan: &Plan, runtime: &Runtime) -> Self {
        let nodes = klamm_spec(&plan.properties)
            .stallable_disks()
            .start_nodes(|nodes| runtime.block_on(are_ready(nodes, false)));
        let cluster = Self {
            servers: BROKERS.into_iter().zip(servers(&nodes)).collect(),
            running: BROKERS.into(),
            nodes,
        };
        for topic in Topic::ALL {
            runtime.block_on(cluster.create(topic));
        }
        cluster
    }

    pub(super) fn kill(&mut self, broker: u32) {
        self.nodes.kill(broker);
        self.running.remove(&broker);
    }

    pub(super) fn stop(&mut self, broker: u32) {
        self.nodes.stop(broker);
        self.running.remove(&broker);
    }

    pub(super) async fn start_broker(&mut self, broker: u32) {
        self.nodes.restart(broker);
        self.running.insert(broker);
        let is_listed = |metadata: &MetadataResponse| {
            let mut brokers = metadata.brokers.iter();
            brokers.any(|it| it.node_id == broker as i32)
        };
        self.until("starting a broker", is_listed).await;
    }

    /// Sends DeleteRecords to every running broker. It may fail, as the partition may be offline.
    pub(super) async fn delete_records(&self, partition: Partition, below: i64) {
        let request = DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic {
                name: partition.topic.name().into(),
                partitions: vec![DeleteRecordsPartition {
                    partition_index: partition.index as i32,
                    offset: below,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            timeout_ms: 100,
            ..Default::default()
        };
        for server in self.running_servers() {
            POLL.eventually("deleting records", async || -> Attempt {
                let (connection, _) = connect(&server).await?;
                let deadline = Instant::now() + TIMEOUT;
                let response = connection.call(2, &request, deadline, |_| Duration::ZERO);
                Ok(response.await.map(drop)?)
            })
            .await;
        }
    }

    /// Deletes and creates a topic, and waits until every running broker knows the new one.
    pub(super) async fn recreate(&self, topic: Topic) {
        POLL.eventually("deleting a topic", async || -> Attempt {
            let (admin, names) = (self.admin().await?, [topic.name().into()]);
            let results = admin.delete_topics(&names, Default::default()).await?;
            let mut errors = results.into_values().filter_map(Result::err);
            let error = errors.find(|error| error.code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
            error.map_or(Ok(()), |error| Err(error.into()))
        })
        .await;
        let is_deleted = |metadata: &MetadataResponse| !has_topic(metadata, topic);
        self.until("deleting a topic", is_deleted).await;
        self.create(topic).await;
    }

    /// Elects the only running broker for each offline partition, and returns those partitions.
    pub(super) async fn elect_unclean(&self) -> Vec<Partition> {
        let is_alone = |metadata: &MetadataResponse| metadata.brokers.len() == 1;
        let metadata = self.until("fencing the stopped brokers", is_alone).await;
        let is_offline = |it: &Partition| state(&metadata, *it).is_some_and(|it| it.leader_id < 0);
        self.elect(ElectionType::Unclean, |state| state.leader_id >= 0)
            .await;
        Partition::all().filter(is_offline).collect()
    }

    pub(super) async fn until_in_sync(&self) {
        let is_in_sync = |state: &MetadataResponsePartition| state.isr_nodes.len() == BROKERS.len();
        self.until("expanding the ISRs", |it| all_partitions(it, is_in_sync))
            .await;
    }

    pub(super) async fn move_leaders_to(&self, broker: u32) {
        let position = BROKERS.iter().position(|other| *other == broker);
        self.reorder(|_| position.expect("it is a broker")).await;
    }

    pub(super) async fn restore_leaders(&self) {
        self.reorder(|partition| partition.index).await;
    }

    /// Reads each partition from its log start offset to at least the given offset.
    pub(super) async fn read(&self, ends: impl Iterator<Item = (Partition, i64)>) -> Logs {
        let ends = Vec::from_iter(ends);
        POLL.eventually("reading the logs", async || self.try_read(&ends).await)
            .await
    }

    async fn try_read(&self, ends: &[(Partition, i64)]) -> Attempt<Logs> {
        let options = ConsumerOptions {
            offset_reset: OffsetReset::Earliest,
            ..ConsumerOptions::default()
        };
        let mut consumer = Consumer::connect(config(&self.running_servers()), options).await?;
        consumer.assign(Partition::all().map(Partition::id));
        let mut logs: Logs = Partition::all().map(|it| (it, BTreeMap::new())).collect();
        let deadline = Instant::now() + TIMEOUT;
        while let Some((partition, end)) = ends.iter().find(|(partition, end)| {
            let position = consumer.position(&partition.id());
            position.is_none_or(|position| position.0 < *end)
        }) {
            if Instant::now() > deadline {
                return Err(format!("{partition} does not reach offset {end}").into());
            }
            for fetched in consumer.poll(CONSUMER_POLL).await? {
                let log = logs
                    .iter_mut()
                    .find(|(it, _)| it.id() == *fetched.partition());
                let (_, log) = log.expect("the partition is assigned");
                for record in fetched.records() {
                    let record = record?;
                    let value = std::str::from_utf8(record.value().unwrap_or_default())?;
                    log.insert(record.offset().0, value.parse()?);
                }
            }
        }
        Ok(logs)
    }

    async fn create(&self, topic: Topic) {
        let assignment = Vec::from_iter((0..BROKERS.len()).map(rotated_replicas));
        let retention = RETENTION.as_millis().to_string();
        let config = (topic == Topic::Expiring).then_some(("retention.ms", retention.as_str()));
        let topics = [new_topic(topic.name(), &assignment, config.as_slice())];
        POLL.eventually("creating a topic", async || -> Attempt {
            Ok(ensure_topics(&self.admin().await?, &topics).await?)
        })
        .await;
        self.until("creating a topic", |it| has_topic(it, topic))
            .await;
    }

    /// Makes the broker at position `first` of [`BROKERS`] each partition's leader.
    async fn reorder(&self, first: impl Fn(Partition) -> usize) {
        let targets = Partition::all().map(|it| (it.id(), rotated_replicas(first(it))));
        let targets = Vec::from_iter(targets);
        POLL.eventually("reordering replicas", async || -> Attempt {
            Ok(reassign(&self.admin().await?, &targets).await?)
        })
        .await;
        let is_reordered = |metadata: &MetadataResponse| {
            Partition::all().all(|partition| {
                let expected = BROKERS[first(partition)] as i32;
                state(metadata, partition).is_some_and(|it| it.replica_nodes[0] == expected)
            })
        };
        self.until("reordering replicas", is_reordered).await;
        let is_preferred = |it: &MetadataResponsePartition| it.leader_id == it.replica_nodes[0];
        self.elect(ElectionType::Preferred, is_preferred).await;
    }

    /// Repeats an election until every running broker reports the goal for every partition.
    async fn elect(&self, kind: ElectionType, goal: fn(&MetadataResponsePartition) -> bool) {
        POLL.eventually("electing leaders", async || -> Attempt {
            let admin = self.admin().await?;
            elect_all(&admin, kind).await?;
            self.check(|it| all_partitions(it, goal)).await.map(drop)
        })
        .await;
    }

    /// Waits until the metadata of every running broker satisfies a condition, and returns one's.
    async fn until(
        &self,
        what: &str,
        condition: impl Fn(&MetadataResponse) -> bool,
    ) -> MetadataResponse {
        POLL.eventually(what, async || {
            assert_eq!(self.nodes.unexpected_exit(), None, "while {what}");
            self.check(&condition).await
        })
        .await
    }

    async fn check(
        &self,
        condition: impl Fn(&MetadataResponse) -> bool,
    ) -> Attempt<MetadataResponse> {
        let request = full_metadata_request();
        let mut last = MetadataResponse::default();
        for server in self.running_servers() {
            let (connection, _) = connect(&server).await?;
            let deadline = Instant::now() + TIMEOUT;
            last = connection
                .call(12, &request, deadline, |_| Duration::ZERO)
                .await?;
            if !condition(&last) {
                return Err(format!("{server} reports {last:?}").into());
            }
        }
        Ok(last)
    }

    async fn admin(&self) -> Attempt<Admin> {
        let mut config = config(&self.running_servers());
        config.default_api_timeout = config.request_timeout;
        Ok(Admin::connect(config).await?)
    }

    fn running_servers(&self) -> Vec<ServerAddress> {
        let running = self.running.iter();
        running.map(|id| self.servers[id].clone()).collect()
    }
}

fn state(metadata: &MetadataResponse, partition: Partition) -> Option<&MetadataResponsePartition> {
    let mut topics = metadata.topics.iter();
    let topic = topics.find(|it| it.name.as_deref() == Some(partition.topic.name()))?;
    let mut partitions = topic.partitions.iter();
    partitions.find(|it| it.partition_index == partition.index as i32)
}

fn has_topic(metadata: &MetadataResponse, topic: Topic) -> bool {
    topic.partitions().all(|it| state(metadata, it).is_some())
}

fn all_partitions(
    metadata: &MetadataResponse,
    condition: impl Fn(&MetadataResponsePartition) -> bool,
) -> bool {
    Partition::all().all(|partition| state(metadata, partition).is_some_and(&condition))
}
