mod answers;
mod options;
mod position;
mod records;
mod requests;
mod session;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use klamm_net::Connector;
use klamm_protocol::{BrokerId, Offset};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

pub use options::{ConsumeError, ConsumerOptions, IsolationLevel, OffsetReset, SeekTo};
pub use records::PartitionRecords;

use crate::client::{Client, Route};
use crate::leaders::{Leaders, METADATA_MAX_AGE, ask};
use crate::retry::{Backoff, Deadline};
use crate::single_flight::SingleFlight;
use crate::{ClientBuilder, ClientConfig, TopicPartition};
use position::Position;
use requests::{Done, Kind};
use session::Session;

/// A consumer that reads manually assigned partitions. It does not join a consumer group.
///
/// ```no_run
/// use std::time::Duration;
///
/// use klamm_client::{Consumer, ConsumerOptions, SeekTo, TopicPartition};
///
/// # async fn consume() -> Result<(), Box<dyn std::error::Error>> {
/// let config = "localhost:9092".parse()?;
/// let mut consumer = Consumer::connect(config, ConsumerOptions::default()).await?;
/// let partition = TopicPartition::new("orders", 0);
/// consumer.assign([partition.clone()]);
/// consumer.seek(&partition, SeekTo::Beginning)?;
/// loop {
///     for read in consumer.poll(Duration::from_secs(1)).await? {
///         for record in read.records() {
///             let record = record?;
///             println!("{}: {} bytes", record.offset(), record.value().map_or(0, <[u8]>::len));
///         }
///     }
/// }
/// # }
/// ```
///
/// The consumer prefetches: it requests the next records when it returns the previous ones. It
/// follows leader changes through response hints (KIP-951) or metadata, and checks a new leader's
/// log for truncation (KIP-320).
pub struct Consumer {
    client: Client,
    options: ConsumerOptions,
    leaders: Leaders,
    positions: BTreeMap<TopicPartition, Position>,
    brokers: HashMap<BrokerId, Broker>,
    metadata: SingleFlight,
    backoff: Backoff,
    tasks: JoinSet<Done>,
    ready: VecDeque<Result<Vec<PartitionRecords>, ConsumeError>>,
    next_seek: u64,
}

/// The consumer's fetch session, in-flight requests and retry backoff for one broker.
#[derive(Debug, Default)]
struct Broker {
    session: Session,
    /// The in-flight requests, at most one of each kind.
    asked: Vec<Kind>,
    failures: u32,
    not_before: Option<Instant>,
}

impl Consumer {
    /// Connects in plaintext to the first working bootstrap server, in random order. Must be called
    /// within a tokio runtime.
    pub async fn connect(
        config: ClientConfig,
        options: ConsumerOptions,
    ) -> Result<Self, ConsumeError> {
        ClientBuilder::from(config).consumer(options).await
    }

    /// Like [`Consumer::connect`], with a custom connector.
    pub async fn connect_with(
        config: ClientConfig,
        options: ConsumerOptions,
        connector: Arc<dyn Connector>,
    ) -> Result<Self, ConsumeError> {
        let backoff = Backoff::between_retries(&config);
        Ok(Self {
            client: Client::connect(config, connector).await?,
            options,
            leaders: Leaders::default(),
            positions: BTreeMap::new(),
            brokers: HashMap::new(),
            metadata: SingleFlight::due_after(METADATA_MAX_AGE),
            backoff,
            tasks: JoinSet::new(),
            ready: VecDeque::new(),
            next_seek: 0,
        })
    }

    /// Replaces the assignment. Partitions that remain assigned keep their positions. New ones
    /// start at `auto.offset.reset` unless [`Consumer::seek`] is called.
    pub fn assign(&mut self, partitions: impl IntoIterator<Item = TopicPartition>) {
        let mut before = std::mem::take(&mut self.positions);
        for partition in partitions {
            if self.positions.contains_key(&partition) {
                continue;
            }
            let seek = self.next_seek();
            let position = before.remove(&partition);
            if position.is_none() {
                self.leaders.invalidate(&partition.topic);
            }
            let begin = || Position::begin(self.options.offset_reset, seek);
            self.positions
                .insert(partition, position.unwrap_or_else(begin));
        }
        let positions = &self.positions;
        for records in self.ready.iter_mut().flatten() {
            records.retain(|read| positions.contains_key(&read.partition));
        }
    }

    /// Sets the consumer's position in a partition. If `to` is not an explicit offset, the next
    /// `poll` looks up the offset.
    pub fn seek(&mut self, partition: &TopicPartition, to: SeekTo) -> Result<(), ConsumeError> {
        let seek = self.next_seek();
        let Some(position) = self.positions.get_mut(partition) else {
            return Err(ConsumeError::NotAssigned(partition.clone()));
        };
        *position = Position::sought(to, seek);
        for records in self.ready.iter_mut().flatten() {
            records.retain(|read| read.partition != *partition);
        }
        Ok(())
    }

    /// The offset of the next record that `poll` returns for a partition, or `None` until `poll`
    /// has resolved it.
    pub fn position(&self, partition: &TopicPartition) -> Option<Offset> {
        let waiting = self.ready.iter().flatten().flatten();
        let first = waiting
            .filter(|read| read.partition == *partition)
            .map(|read| read.from)
            .next();
        first.or_else(|| self.positions.get(partition)?.offset())
    }

    /// Returns records as soon as any are available, or an empty list after `timeout`.
    ///
    /// Cancel safe: records that were already fetched are returned by the next call.
    pub async fn poll(&mut self, timeout: Duration) -> Result<Vec<PartitionRecords>, ConsumeError> {
        let deadline = Deadline::after(timeout);
        loop {
            let next = self.send_due_requests();
            while let Some(ready) = self.ready.pop_front() {
                match ready {
                    Ok(records) if records.is_empty() => {}
                    ready => {
                        // Prefetch while the caller processes these records.
                        self.send_due_requests();
                        return ready;
                    }
                }
            }
            if deadline.is_over() {
                return Ok(Vec::new());
            }
            tokio::select! {
                Some(done) = self.tasks.join_next() => match done {
                    Ok(done) => self.finish(done),
                    Err(failed) if failed.is_panic() => {
                        std::panic::resume_unwind(failed.into_panic())
                    }
                    Err(_) => {}
                },
                () = sleep_until(next.min(deadline.at)) => {}
            }
        }
    }

    fn next_seek(&mut self) -> u64 {
        self.next_seek += 1;
        self.next_seek
    }

    /// Sends the requests that are due and not in flight. Returns when to check again.
    fn send_due_requests(&mut self) -> Instant {
        let now = Instant::now();
        let mut next = now + METADATA_MAX_AGE;
        for (partition, position) in &self.positions {
            if self.leaders.of(partition).leader.is_none() {
                self.leaders.invalidate(&partition.topic);
            }
            if let Some(at) = position.not_before().filter(|at| *at > now) {
                next = at.min(next);
            }
        }
        let wanted = self.leaders.is_stale();
        if self.metadata.starts(wanted, now, &mut next) {
            let topics = self.leaders.due();
            if topics.is_empty() {
                self.metadata.ended(true, &self.backoff, METADATA_MAX_AGE);
            } else {
                let client = self.client.clone();
                let deadline = Deadline::after(client.config().request_timeout);
                self.tasks.spawn(async move {
                    Done::Asked(ask(client, Route::Discovery, topics, deadline).await)
                });
            }
        }
        for leader in self.led_by() {
            let broker = self.brokers.entry(leader).or_default();
            if let Some(at) = broker.not_before.filter(|at| *at > now) {
                next = at.min(next);
                continue;
            }
            self.ask(leader, now);
        }
        next
    }

    /// The leaders of the assigned partitions.
    fn led_by(&self) -> Vec<BrokerId> {
        let leaders = self.positions.keys();
        let mut leaders: Vec<_> = leaders
            .filter_map(|partition| self.leaders.of(partition).leader)
            .collect();
        leaders.sort_unstable();
        leaders.dedup();
        leaders
    }
}

impl std::fmt::Debug for Consumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Consumer")
            .field("config", self.client.config())
            .field("options", &self.options)
            .field("positions", &self.positions)
            .finish_non_exhaustive()
    }
}
