//! What is in the partitions after a load.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_client::{
    ClientBuilder, Consumer, ConsumerOptions, Offset, OffsetReset, PartitionIndex, SeekTo,
    SmallString, TopicPartition,
};
use tokio::time::{Instant, sleep};

use super::load::Sent;
use crate::table::plural;

/// How long a reader may take.
#[derive(Clone, Copy, Debug)]
pub(super) struct Patience {
    /// How long one connection is waited for when nothing more comes of it.
    pub(super) still: Duration,
    /// How long it is tried to read another partition.
    pub(super) whole: Duration,
}

impl Default for Patience {
    fn default() -> Self {
        Self {
            still: Duration::from_secs(10),
            whole: Duration::from_secs(30),
        }
    }
}

/// How often it is looked whether the ends are known, and how long nothing is tried after a failure.
const LOOK: Duration = Duration::from_millis(10);

/// What was read.
#[derive(Debug)]
pub(super) struct ReadBack {
    /// By partition, the numbers of its records in the order of their offsets; nothing where it
    /// could not be read to its end.
    pub(super) numbers: Vec<Option<Vec<u64>>>,
    /// Why the last of those could not.
    pub(super) trouble: Option<String>,
}

/// Reads every partition that acknowledged records.
pub(super) async fn read_back(
    client: ClientBuilder,
    topic: &SmallString,
    sent: &[Vec<Sent>],
    patience: Patience,
) -> ReadBack {
    let mut reader = Reader {
        client,
        patience,
        left: BTreeMap::new(),
        numbers: vec![None; sent.len()],
    };
    for ((index, sent), numbers) in (0i32..).zip(sent).zip(&mut reader.numbers) {
        match sent.iter().filter(|sent| sent.failure.is_none()).count() {
            // There may be nothing, and nobody who leads.
            0 => *numbers = Some(Vec::new()),
            acked => {
                let partition = TopicPartition::new(topic.clone(), PartitionIndex(index));
                reader.left.insert(partition, Offset(acked as i64));
            }
        }
    }
    let trouble = reader.read_all().await.err();
    ReadBack {
        numbers: reader.numbers,
        trouble,
    }
}

struct Reader {
    client: ClientBuilder,
    patience: Patience,
    /// What is to be read, and where it ends at the least: it has what was acknowledged.
    left: BTreeMap<TopicPartition, Offset>,
    numbers: Vec<Option<Vec<u64>>>,
}

impl Reader {
    /// Reads by one connection after the other. A broker that is cut off from the others may take
    /// itself for the leader, and its log ends too early: then another one is asked. When patience
    /// is over what is missing is lost.
    async fn read_all(&mut self) -> Result<(), String> {
        let mut deadline = Instant::now() + self.patience.whole;
        while !self.left.is_empty() {
            let is_last = Instant::now() >= deadline;
            let count = self.left.len();
            let read = self.read_some(is_last).await;
            if self.left.len() < count {
                deadline = Instant::now() + self.patience.whole;
            } else if is_last {
                return read;
            }
            sleep(LOOK).await;
        }
        Ok(())
    }

    /// Reads what one connection gives of what is left.
    async fn read_some(&mut self, are_short_logs_read: bool) -> Result<(), String> {
        let options = ConsumerOptions {
            offset_reset: OffsetReset::None,
            ..ConsumerOptions::default()
        };
        let consumer = self.client.consumer(options).await;
        let mut consumer = consumer.map_err(|error| error.to_string())?;
        let (mut ends, missing) = self.ends(&mut consumer).await?;
        ends.retain(|of, end| are_short_logs_read || *end >= self.left[of]);
        consumer.assign(ends.keys().cloned());
        seek(&mut consumer, ends.keys(), SeekTo::Beginning)?;
        let mut numbers: BTreeMap<TopicPartition, Vec<u64>> = BTreeMap::new();
        loop {
            ends.retain(|of, end| {
                let is_left = consumer.position(of).is_none_or(|at| at < *end) && *end > Offset(0);
                if !is_left {
                    self.left.remove(of);
                    let numbers = numbers.remove(of).unwrap_or_default();
                    self.numbers[of.partition.0 as usize] = Some(numbers);
                }
                is_left
            });
            if ends.is_empty() {
                return missing.map_or(Ok(()), Err);
            }
            let read = consumer.poll(self.patience.still).await;
            let read = read.map_err(|error| error.to_string())?;
            if read.is_empty() {
                let left = plural(ends.len(), "partition");
                return Err(format!("nothing more comes of {left}"));
            }
            for read in read {
                let numbers = numbers.entry(read.partition().clone()).or_default();
                numbers.extend(read.records().map(|record| {
                    // What is no record of the drill counts as a number that was never sent.
                    let value = record
                        .ok()
                        .and_then(|record| record.value()?.try_into().ok());
                    value.map_or(u64::MAX, u64::from_be_bytes)
                }));
            }
        }
    }

    /// Where partitions end, and why that is not known of all. The high watermark of a Fetch does not
    /// tell: that of a new leader may be behind what the one before acknowledged. ListOffsets is
    /// refused for as long (KIP-207).
    async fn ends(
        &self,
        consumer: &mut Consumer,
    ) -> Result<(BTreeMap<TopicPartition, Offset>, Option<String>), String> {
        consumer.assign(self.left.keys().cloned());
        seek(consumer, self.left.keys(), SeekTo::End)?;
        let deadline = Instant::now() + self.patience.still;
        let mut refusal = None;
        loop {
            let known = self.left.keys();
            let known = known.filter_map(|of| Some((of.clone(), consumer.position(of)?)));
            let known: BTreeMap<_, _> = known.collect();
            let unknown = self.left.len() - known.len();
            if unknown == 0 {
                return Ok((known, None));
            }
            if Instant::now() > deadline {
                let partitions = plural(unknown, "partition");
                let silence = || format!("no leader tells the end of {partitions}");
                return Ok((known, Some(refusal.unwrap_or_else(silence))));
            }
            // Nothing is written meanwhile: what it waits for are positions.
            if let Err(error) = consumer.poll(LOOK).await {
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
