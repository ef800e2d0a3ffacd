//! Continuous `acks=all` writes and metadata changes, and the checks that none was lost.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::Scope;
use std::time::Duration;

use klamm_harness::java::{PeerError, Value, json};
use klamm_harness::{Cluster, first_difference};

use crate::deployment::BROKERS;
use crate::ticker::Ticker;

pub(crate) const TOPIC: &str = "orders";
const REPLICAS: [&[i32]; 3] = [&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]];
const PAUSE: Duration = Duration::from_millis(400);
/// The number of short-lived topics. Each outlives a fault, so that a CreateTopics request that the
/// fault delayed cannot arrive after the deletion.
const LIVE_TOPICS: u64 = 60;

pub(crate) struct Workload<'scope> {
    cluster: &'scope Cluster,
    churn: Ticker<'scope, Churn>,
    /// The number of acknowledged metadata changes.
    changes: Arc<AtomicU64>,
}

impl<'scope> Workload<'scope> {
    pub(crate) fn start(scope: &'scope Scope<'scope, '_>, cluster: &'scope Cluster) -> Self {
        cluster.create_topic(TOPIC, &REPLICAS, &[]);
        // A record that times out was not acknowledged, so Kafka promises nothing about it.
        let producer = json!({ "topic": TOPIC, "pause_ms": 50, "allow_timeouts": true });
        cluster.admin("produce_start", producer);
        let changes = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&changes);
        let churn = Ticker::start(scope, PAUSE, Churn::default(), move |churn| {
            if let Err(error) = churn.step(cluster) {
                println!("retrying a metadata change: {error}");
            }
            let acknowledged = churn.created + churn.configured + churn.deleted;
            counter.store(acknowledged, Ordering::Relaxed);
        });
        Self {
            cluster,
            churn,
            changes,
        }
    }

    /// Waits until more records and metadata changes are acknowledged.
    pub(crate) fn wait_for_progress(&self) {
        let cluster = self.cluster;
        let changes = || self.changes.load(Ordering::Relaxed);
        let count = || cluster.admin("produce_count", json!({ "topic": TOPIC }));
        let records = || count().as_u64().unwrap();
        let before = (changes(), records());
        cluster.wait("metadata changes", || changes() > before.0 + 1);
        cluster.wait("acknowledged records", || records() > before.1 + 10);
    }

    /// Stops the load, checks that nothing acknowledged was lost, and returns a summary.
    pub(crate) fn verify(self) -> String {
        let (cluster, churn) = (self.cluster, self.churn.stop());
        let records = cluster.admin("produce_stop", json!({ "topic": TOPIC }));
        for violation in ["missing", "twice", "out_of_order"] {
            assert_eq!(records[violation], 0, "{records}");
        }
        for partition in 0..REPLICAS.len() {
            cluster.wait(
                &format!("identical replicas of {TOPIC}-{partition}"),
                || {
                    let logs = BROKERS.map(|id| cluster.log_bytes(id, TOPIC, partition).unwrap());
                    first_difference(&logs).is_none()
                },
            );
        }
        let mut expected: BTreeSet<_> = (churn.deleted..churn.created).map(topic_name).collect();
        expected.insert(TOPIC.to_owned());
        cluster.wait(&format!("the topics to be {expected:?}"), || {
            let partitions = cluster.all_partitions().into_iter();
            expected == partitions.map(|partition| partition.topic).collect()
        });
        format!("verified the records {records}, and the metadata changes {churn:?}")
    }
}

/// Creates a topic, changes a configuration and deletes the oldest topic, in turn. The size of the
/// metadata therefore stays constant while its log grows.
#[derive(Debug, Default)]
struct Churn {
    created: u64,
    configured: u64,
    deleted: u64,
    /// Whether the oldest topic was seen just before its deletion. If its creation was lost, the
    /// workload makes no more progress.
    is_oldest_verified: bool,
}

impl Churn {
    /// Attempts the next change. A failed attempt may have taken effect.
    fn step(&mut self, cluster: &Cluster) -> Result<(), PeerError> {
        let call = |op: &str, args: Value, if_repeated: &str| match cluster.try_admin(op, args) {
            Err(error) if !error.to_string().contains(if_repeated) => Err(error),
            _ => Ok(()),
        };
        if self.configured < self.created {
            // A value of 3 KB, which has no effect without a throttle rate.
            let entries = Vec::from_iter((0..400).map(|it| format!("{it}:{}", self.created)));
            let configs = json!({ "leader.replication.throttled.replicas": entries.join(",") });
            cluster.try_admin("configure", json!({ "topic": TOPIC, "configs": configs }))?;
            self.configured += 1;
        } else if self.created - self.deleted > LIVE_TOPICS {
            let oldest = json!({ "topics": [topic_name(self.deleted)] });
            if !self.is_oldest_verified {
                cluster.try_admin("topics", oldest.clone())?;
                self.is_oldest_verified = true;
            }
            call("delete_topics", oldest, "UnknownTopicOrPartitionException")?;
            self.deleted += 1;
            self.is_oldest_verified = false;
        } else {
            // Automatic placement fails while a broker is shut down.
            let replicas = [0, 1].map(|it| REPLICAS[(self.created as usize + it) % REPLICAS.len()]);
            let topic = json!({ "topic": topic_name(self.created), "replicas": replicas });
            call("create_topic", topic, "TopicExistsException")?;
            self.created += 1;
        }
        Ok(())
    }
}

fn topic_name(number: u64) -> String {
    format!("churn-{number}")
}
