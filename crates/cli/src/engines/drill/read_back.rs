//! Consumes the drill's topic for verification.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_client::{
    ClientBuilder, Consumer, ConsumerOptions, Offset, OffsetReset, PartitionIndex, SeekTo,
    SmallString, TopicPartition,
};
use tokio::time::{Instant, sleep};

use super::load::Sent;
use crate::ui::table::plural;

/// Timeouts for reading the topic back.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadTimeouts {
    /// How long one consumer may go without receiving data.
    pub(super) idle: Duration,
    /// How long to keep retrying. The timer restarts whenever a partition has been read to its end.
    pub(super) retry: Duration,
}

impl Default for ReadTimeouts {
    fn default() -> Self {
        Self {
            idle: Duration::from_secs(10),
            retry: Duration::from_secs(30),
        }
    }
}

/// Poll interval for end offsets, and backoff between attempts.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The consumed records.
#[derive(Debug)]
pub(super) struct ReadBack {
    /// The sequence numbers in the consumed record values, per partition and in offset order. An
    /// entry is `None` if that partition could not be read to its end.
    pub(super) numbers: Vec<Option<Vec<u64>>>,
    /// The last error, if a partition could not be read.
    pub(super) last_error: Option<String>,
}

/// Consumes, from beginning to end, every partition that has at least one acknowledged record.
pub(super) async fn read_back(
    client: ClientBuilder,
    topic: &SmallString,
    sent: &[Vec<Sent>],
    timeouts: ReadTimeouts,
) -> ReadBack {
    let mut reader = Reader {
        client,
        timeouts,
        remaining: BTreeMap::new(),
        numbers: vec![None; sent.len()],
    };
    for ((index, sent), numbers) in (0i32..).zip(sent).zip(&mut reader.numbers) {
        match sent.iter().filter(|sent| sent.failure.is_none()).count() {
            // The partition may be empty and leaderless.
            0 => *numbers = Some(Vec::new()),
            acked => {
                let partition = TopicPartition::new(topic.clone(), PartitionIndex(index));
                reader.remaining.insert(partition, Offset(acked as i64));
            }
        }
    }
    let last_error = reader.read_all().await.err();
    ReadBack {
        numbers: reader.numbers,
        last_error,
    }
}

struct Reader {
    client: ClientBuilder,
    timeouts: ReadTimeouts,
    /// The partitions still to be consumed, each with its minimum expected end offset. A shorter
    /// log is missing acknowledged records.
    remaining: BTreeMap<TopicPartition, Offset>,
    numbers: Vec<Option<Vec<u64>>>,
}

impl Reader {
    /// Consumes every remaining partition, with a new consumer for each retry.
    ///
    /// A partition whose log is too short for its acknowledged records is retried, because a
    /// network-partitioned former leader may be serving a stale log. After the retry timeout, the
    /// log is read as it is and the missing records count as lost.
    async fn read_all(&mut self) -> Result<(), String> {
        let mut deadline = Instant::now() + self.timeouts.retry;
        while !self.remaining.is_empty() {
            let is_last = Instant::now() >= deadline;
            let count = self.remaining.len();
            let read = self.read_some(is_last).await;
            if self.remaining.len() < count {
                deadline = Instant::now() + self.timeouts.retry;
            } else if is_last {
                return read;
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Makes one attempt to consume the remaining partitions, with a new consumer.
    ///
    /// A partition's log may be too short to hold all its acknowledged records. Such a partition is
    /// skipped unless `are_short_logs_read` is true.
    async fn read_some(&mut self, are_short_logs_read: bool) -> Result<(), String> {
        let options = ConsumerOptions {
            offset_reset: OffsetReset::None,
            ..ConsumerOptions::default()
        };
        let consumer = self.client.consumer(options).await;
        let mut consumer = consumer.map_err(|error| error.to_string())?;
        let (mut ends, missing) = self.ends(&mut consumer).await?;
        ends.retain(|of, end| are_short_logs_read || *end >= self.remaining[of]);
        consumer.assign(ends.keys().cloned());
        seek(&mut consumer, ends.keys(), SeekTo::Beginning)?;
        let mut numbers: BTreeMap<TopicPartition, Vec<u64>> = BTreeMap::new();
        loop {
            ends.retain(|of, end| {
                let is_left = consumer.position(of).is_none_or(|at| at < *end) && *end > Offset(0);
                if !is_left {
                    self.remaining.remove(of);
                    let numbers = numbers.remove(of).unwrap_or_default();
                    self.numbers[of.partition.0 as usize] = Some(numbers);
                }
                is_left
            });
            if ends.is_empty() {
                return missing.map_or(Ok(()), Err);
            }
            let read = consumer.poll(self.timeouts.idle).await;
            let read = read.map_err(|error| error.to_string())?;
            if read.is_empty() {
                let remaining = plural(ends.len(), "partition");
                return Err(format!("timed out fetching from {remaining}"));
            }
            for read in read {
                let numbers = numbers.entry(read.partition().clone()).or_default();
                numbers.extend(read.records().map(|record| {
                    // Map a foreign or corrupt record to a number that was never produced.
                    let value = record
                        .ok()
                        .and_then(|record| record.value()?.try_into().ok());
                    value.map_or(u64::MAX, u64::from_be_bytes)
                }));
            }
        }
    }

    /// Looks up the end offsets of the remaining partitions. Returns the offsets found, plus an
    /// error message if any lookup did not succeed.
    ///
    /// A new leader's Fetch response can report a stale high watermark that excludes acknowledged
    /// records. This method uses ListOffsets instead, because a new leader rejects ListOffsets
    /// until its high watermark has caught up (KIP-207).
    async fn ends(
        &self,
        consumer: &mut Consumer,
    ) -> Result<(BTreeMap<TopicPartition, Offset>, Option<String>), String> {
        consumer.assign(self.remaining.keys().cloned());
        seek(consumer, self.remaining.keys(), SeekTo::End)?;
        let deadline = Instant::now() + self.timeouts.idle;
        let mut refusal = None;
        loop {
            let known = self.remaining.keys();
            let known = known.filter_map(|of| Some((of.clone(), consumer.position(of)?)));
            let known: BTreeMap<_, _> = known.collect();
            let unknown = self.remaining.len() - known.len();
            if unknown == 0 {
                return Ok((known, None));
            }
            if Instant::now() > deadline {
                let partitions = plural(unknown, "partition");
                let unreachable = || format!("timed out listing the end offsets of {partitions}");
                return Ok((known, Some(refusal.unwrap_or_else(unreachable))));
            }
            // The producer has stopped, so this poll only resolves positions.
            if let Err(error) = consumer.poll(POLL_INTERVAL).await {
                refusal = Some(error.to_string());
            }
        }
    }
}

fn seek<'a>(
    consumer: &mut Consumer,
    partitions: impl Iterator<Item = &'a TopicPartition>,
    to: SeekTo,
) -> Result<(), String> {
    for partition in partitions {
        let sought = consumer.seek(partition, to);
        sought.map_err(|error| error.to_string())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
