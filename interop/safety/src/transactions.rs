//! The transactional workload, which also covers groups, compaction and retention.
//!
//! Two applications, one for each transaction version, run numbered transactions. Each transaction
//! writes its number to three topics and commits it as a group offset. They send raw requests,
//! because klamm's client supports neither groups nor transactions.

mod application;
mod consumer;
mod group;
mod router;

use klamm_client::{NewTopic, ServerAddress};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::joined;
use crate::timeouts::{POLL, POLL_INTERVAL};
use consumer::Consumer;
use router::{Router, Target};

/// The topic that keeps every record.
pub(crate) const LEDGER: &str = "ledger";
/// The compacted topic.
pub(crate) const TABLE: &str = "table";
/// The topic with a small `retention.bytes`.
pub(crate) const WINDOW: &str = "window";
pub(crate) const TOPICS: [&str; 3] = [LEDGER, TABLE, WINDOW];

/// Broker properties under which compaction and retention run many times per plan.
pub(crate) const PROPERTIES: [(&str, &str); 10] = [
    ("log.cleaner.backoff.ms", "100"),
    ("log.cleaner.min.cleanable.ratio", "0.1"),
    ("log.retention.check.interval.ms", "100"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.num.partitions", "2"),
    ("offsets.topic.replication.factor", "3"),
    ("transaction.state.log.num.partitions", "2"),
    ("transaction.state.log.replication.factor", "3"),
    ("transaction.state.log.min.isr", "2"),
    ("log.index.interval.bytes", "200"),
];

pub(crate) fn topics() -> [NewTopic; 3] {
    let [ledger, mut table, mut window] = TOPICS.map(|name| NewTopic::new(name, 1, 3));
    table.configs = [("cleanup.policy".into(), "compact".into())].into();
    window.configs = [("retention.bytes".into(), "1500".into())].into();
    [ledger, table, window]
}

/// A record of the workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) application: u8,
    pub(crate) key: u8,
    /// The transaction's number, or `None` for a tombstone.
    pub(crate) number: Option<i64>,
}

impl Entry {
    /// The record that a transaction writes to a topic. Later transactions move on to new keys, so
    /// that they do not overwrite the evidence of a faulty compaction.
    pub(crate) fn new(topic: &str, application: u8, number: i64) -> Self {
        let is_tombstone = topic == TABLE && number % 5 == 4;
        Self {
            application,
            key: (number / 12 * 3 + number % 3) as u8,
            number: (!is_tombstone).then_some(number),
        }
    }
}

/// An application's view of one transaction.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Transaction {
    pub(crate) outcome: Outcome,
    /// Whether the non-transactional offset commit before the transaction was acknowledged.
    pub(crate) has_plain_commit: bool,
    /// The group's stable offsets for [`TOPICS`], fetched after that commit.
    pub(crate) fetched: Option<[i64; 3]>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The application never requested a commit.
    #[default]
    Aborted,
    /// A commit was requested, but not acknowledged.
    Unknown,
    Committed,
}

/// The index in [`TOPICS`] for the non-transactional offset commit before a transaction. It
/// alternates, so that the previous commit can still be checked.
pub(crate) fn plain_commit_topic(number: usize) -> usize {
    1 + number % 2
}

/// Everything that the workload observed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observations {
    /// By application and number.
    pub(crate) transactions: Vec<Vec<Transaction>>,
    /// What a `read_committed` consumer of the ledger received during the faults.
    pub(crate) consumed: Vec<Entry>,
    /// The final committed records of each broker's replicas of [`TOPICS`].
    pub(crate) replicas: Vec<[Vec<Entry>; 3]>,
}

/// The running applications and consumer.
pub(crate) struct Workload {
    stop: watch::Sender<bool>,
    applications: [JoinHandle<Vec<Transaction>>; 2],
    consumer: JoinHandle<Vec<Entry>>,
    router: Router,
}

impl Workload {
    pub(crate) async fn start(servers: &[ServerAddress], seed: u64) -> Self {
        let mut router = Router::new(servers, "setup");
        for target in [Target::GroupCoordinator, Target::TransactionCoordinator] {
            POLL.eventually("creating an internal topic", async || {
                router.locate(target).await
            })
            .await;
        }
        let (stop, stopped) = watch::channel(false);
        let applications = [0, 1].map(|index| {
            tokio::spawn(application::run(
                servers.to_vec(),
                index,
                seed,
                stopped.clone(),
            ))
        });
        let mut consumer_router = Router::new(servers, "consumer");
        let consumer = tokio::spawn(async move {
            let mut consumer = Consumer::new(LEDGER, Target::Leader(LEDGER));
            while stopped.has_changed().is_ok_and(|has_changed| !has_changed) {
                // Errors are expected during faults.
                let _ = consumer.poll(&mut consumer_router).await;
                sleep(POLL_INTERVAL).await;
            }
            consumer.entries
        });
        Self {
            stop,
            applications,
            consumer,
            router,
        }
    }

    /// Lets each application commit once more, then reads every replica to its end.
    ///
    /// # Panics
    /// If an application cannot commit or a transaction hangs.
    pub(crate) async fn finish(mut self, brokers: usize) -> Observations {
        self.stop.send_replace(true);
        let mut observations = Observations {
            consumed: joined(self.consumer.await),
            replicas: vec![Default::default(); brokers],
            ..Observations::default()
        };
        for application in self.applications {
            observations.transactions.push(joined(application.await));
        }
        for (index, topic) in TOPICS.into_iter().enumerate() {
            let end = POLL
                .eventually("reading a high watermark", async || {
                    consumer::high_watermark(&mut self.router, topic).await
                })
                .await;
            for (broker, replicas) in observations.replicas.iter_mut().enumerate() {
                let mut consumer = Consumer::new(topic, Target::Broker(broker));
                POLL.eventually("reading a replica", async || {
                    consumer.read_to(&mut self.router, end).await
                })
                .await;
                replicas[index] = consumer.entries;
            }
        }
        observations
    }
}
