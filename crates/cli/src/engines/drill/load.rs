//! Produces at a steady rate and tracks the outcome of each record.

#![expect(
    clippy::result_large_err,
    reason = "a send costs far more than the copy"
)]

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use klamm_client::{
    Bytes, ClientBuilder, Delivery, PartitionIndex, ProduceError, Producer, ProducerOptions,
    ProducerRecord, SmallString,
};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::ui::errors::Problem;

/// The interval at which the producer sends records. If the target rate is not a whole number of
/// records per interval, the remainder carries over to the next interval.
const TICK: Duration = Duration::from_millis(5);
/// The maximum number of records that a drill produces. This bounds memory use, because each
/// record's delivery result is kept until the final report.
pub(crate) const MAX_RECORDS: u64 = 5_000_000;
/// The producer's `delivery.timeout.ms` and `max.block.ms`. This is longer than the drill's other
/// timeouts.
const DELIVERY: Duration = Duration::from_secs(120);

/// The topic to produce to, and the produce rate.
#[derive(Clone, Debug)]
pub(crate) struct LoadSpec {
    pub(crate) topic: SmallString,
    pub(crate) partitions: u16,
    /// Records per second.
    pub(crate) rate: u32,
}

/// A running producer that writes to all partitions round-robin.
#[derive(Debug)]
pub(crate) struct Load {
    counts: Arc<Counts>,
    stop: watch::Sender<bool>,
    sending: JoinHandle<Result<(), ProduceError>>,
    partitions: Vec<JoinHandle<Vec<Sent>>>,
    /// The first record of each partition, once it was acknowledged or has failed.
    first_records: mpsc::Receiver<Sent>,
}

/// Producer counters, shared with the status display.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    sent: AtomicU64,
    ended: AtomicU64,
    acked: AtomicU64,
    /// Total latency of the acknowledged records, in microseconds.
    waited_us: AtomicU64,
    /// Maximum acknowledgement latency since the last `take_longest`, in microseconds.
    longest_us: AtomicU64,
}

/// A snapshot of the producer counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) sent: u64,
    /// Records that were acknowledged or failed.
    pub(crate) ended: u64,
    pub(crate) acked: u64,
    /// Total latency of the acknowledged records, in microseconds.
    pub(crate) waited_us: u64,
}

impl Counts {
    pub(crate) fn totals(&self) -> Totals {
        let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
        Totals {
            // Read `sent` last so that the other counts do not exceed it.
            acked: read(&self.acked),
            ended: read(&self.ended),
            waited_us: read(&self.waited_us),
            sent: read(&self.sent),
        }
    }

    /// Returns and resets the maximum acknowledgement latency.
    pub(crate) fn take_longest(&self) -> Duration {
        Duration::from_micros(self.longest_us.swap(0, Ordering::Relaxed))
    }

    pub(crate) fn sent_one(&self) {
        self.sent.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn ended(&self, wait: Duration, is_acked: bool) {
        self.ended.fetch_add(1, Ordering::Relaxed);
        if is_acked {
            let wait_us = u64::try_from(wait.as_micros()).unwrap_or(u64::MAX);
            self.acked.fetch_add(1, Ordering::Relaxed);
            self.waited_us.fetch_add(wait_us, Ordering::Relaxed);
            self.longest_us.fetch_max(wait_us, Ordering::Relaxed);
        }
    }
}

/// The timing and delivery result of one produced record.
///
/// Each partition has a list of these entries. An entry's index is the sequence number that the
/// drill wrote as the record's value.
#[derive(Clone, Debug)]
pub(crate) struct Sent {
    /// Send time, relative to the start of the drill.
    pub(crate) at: Duration,
    /// When the record was acknowledged or failed.
    pub(crate) ended: Duration,
    /// The delivery error, if any.
    pub(crate) failure: Option<Box<str>>,
}

/// A record whose acknowledgement is pending.
struct Waiting {
    at: Duration,
    delivery: Delivery,
}

impl Load {
    /// Starts producing. Timestamps are relative to `began`.
    pub(crate) async fn begin(
        client: ClientBuilder,
        spec: LoadSpec,
        began: Instant,
    ) -> Result<Self, ProduceError> {
        let options = ProducerOptions {
            delivery_timeout: DELIVERY,
            max_block: DELIVERY,
            ..ProducerOptions::default()
        };
        let producer = client.producer(options).await?;
        let counts = Arc::new(Counts::default());
        let (stop, stopped) = watch::channel(false);
        let (first_record, first_records) = mpsc::channel(spec.partitions.into());
        let mut queues = Vec::new();
        let mut tasks = Vec::new();
        for _ in 0..spec.partitions {
            let (queue, waiting) = mpsc::unbounded_channel();
            queues.push(queue);
            tasks.push(tokio::spawn(collect_outcomes(
                waiting,
                first_record.clone(),
                Arc::clone(&counts),
                began,
            )));
        }
        let sender = Sender {
            producer,
            spec,
            queues,
            counts: Arc::clone(&counts),
            began,
        };
        Ok(Self {
            counts,
            stop,
            sending: tokio::spawn(sender.run(stopped)),
            partitions: tasks,
            first_records,
        })
    }

    /// Waits until every partition has acknowledged a record. Fails with the first delivery error.
    pub(crate) async fn wait_for_writes(&mut self) -> Result<(), String> {
        for _ in 0..self.partitions.len() {
            let Some(first) = self.first_records.recv().await else {
                let stopped = joined((&mut self.sending).await).err();
                return Err(
                    stopped.map_or("the producer has stopped".into(), |error| error.to_string())
                );
            };
            if let Some(failure) = first.failure {
                return Err(failure.into());
            }
        }
        Ok(())
    }

    /// Whether the producer has stopped after an error or at the record limit.
    pub(crate) fn is_over(&self) -> bool {
        self.sending.is_finished()
    }

    /// Returns the shared counters that the producer keeps updating.
    pub(crate) fn counts(&self) -> Arc<Counts> {
        Arc::clone(&self.counts)
    }

    /// Stops producing and waits for pending records. Returns each partition's records in send
    /// order.
    pub(crate) async fn end(self) -> Result<Vec<Vec<Sent>>, ProduceError> {
        self.stop.send_replace(true);
        joined(self.sending.await)?;
        let mut partitions = Vec::new();
        for task in self.partitions {
            partitions.push(joined(task.await));
        }
        Ok(partitions)
    }
}

/// Converts a producer error into a user-facing error.
pub(crate) fn produce_problem(error: &ProduceError) -> Problem {
    Problem::failure("failed to produce records").because(error.to_string())
}

/// Unwraps the result of a joined task. If the task panicked, resumes the panic. The task must not
/// have been aborted.
fn joined<T>(ended: Result<T, tokio::task::JoinError>) -> T {
    ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

struct Sender {
    producer: Producer,
    spec: LoadSpec,
    queues: Vec<mpsc::UnboundedSender<Waiting>>,
    counts: Arc<Counts>,
    began: Instant,
}

impl Sender {
    async fn run(self, mut stopped: watch::Receiver<bool>) -> Result<(), ProduceError> {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let start = Instant::now();
        let mut numbers = vec![0u64; self.queues.len()];
        let mut sent: u64 = 0;
        loop {
            tokio::select! {
                biased;
                _ = stopped.wait_for(|stop| *stop) => break,
                _ = ticks.tick() => {}
            }
            let due = start.elapsed().as_secs_f64() * f64::from(self.spec.rate);
            while (sent as f64) < due && !*stopped.borrow() {
                let partition = (sent % self.queues.len() as u64) as usize;
                // On stop, drop a record that is still waiting for buffer space.
                tokio::select! {
                    biased;
                    _ = stopped.wait_for(|stop| *stop) => break,
                    done = self.send(partition, numbers[partition]) => done?,
                }
                numbers[partition] += 1;
                sent += 1;
            }
            if sent >= MAX_RECORDS {
                break;
            }
        }
        self.producer.close().await;
        Ok(())
    }

    async fn send(&self, partition: usize, number: u64) -> Result<(), ProduceError> {
        let value = Bytes::copy_from_slice(&number.to_be_bytes());
        let index = PartitionIndex(partition as i32);
        let record = ProducerRecord::new(self.spec.topic.clone())
            .partition(index)
            .value(value);
        let at = self.began.elapsed();
        let delivery = self.producer.send(record).await?;
        self.counts.sent_one();
        // The receiving task outlives this one.
        let _ = self.queues[partition].send(Waiting { at, delivery });
        Ok(())
    }
}

/// Collects the outcomes of one partition's records, which complete in send order.
async fn collect_outcomes(
    mut waiting: mpsc::UnboundedReceiver<Waiting>,
    first_record: mpsc::Sender<Sent>,
    counts: Arc<Counts>,
    began: Instant,
) -> Vec<Sent> {
    let mut all = Vec::new();
    while let Some(Waiting { at, delivery }) = waiting.recv().await {
        let failure = delivery.await.err().map(|error| error.to_string().into());
        let ended = began.elapsed();
        counts.ended(ended.saturating_sub(at), failure.is_none());

        let sent = Sent { at, ended, failure };
        if all.is_empty() {
            // The channel has room for every partition, so this fails only if the load was dropped.
            let _ = first_record.try_send(sent.clone());
        }
        all.push(sent);
    }
    all
}
