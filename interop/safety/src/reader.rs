//! Consumers: one reads during the faults, and another reads the final logs.

use std::time::Duration;

use klamm_client::{
    Bootstrap, ClientConfig, ConsumeError, Consumer, ConsumerOptions, OffsetReset,
    PartitionRecords, SeekTo, ServerAddress, TopicPartition,
};
use tokio::time::Instant;

use crate::load::TOPIC;
use crate::record::{Id, StoredRecord};

const POLL: Duration = Duration::from_millis(100);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// The records and errors that a consumer received.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Read {
    /// By partition, in the order received.
    pub(crate) records: Vec<Vec<StoredRecord>>,
    /// The errors that prevented reading a partition further.
    pub(crate) errors: Vec<String>,
}

/// A consumer that reads all partitions from the beginning.
pub(crate) struct Reader {
    consumer: Consumer,
    /// The position in each partition.
    positions: Vec<i64>,
    read: Read,
}

impl Reader {
    pub(crate) async fn connect(
        servers: &[ServerAddress],
        partitions: usize,
    ) -> Result<Self, ConsumeError> {
        let mut config = ClientConfig::new(Bootstrap::Brokers(servers.to_vec()));
        config.request_timeout = REQUEST_TIMEOUT;
        let options = ConsumerOptions {
            // An invalid position must be reported, not silently reset.
            offset_reset: OffsetReset::None,
            ..ConsumerOptions::default()
        };
        let mut consumer = Consumer::connect(config, options).await?;
        let all: Vec<_> = (0..partitions as i32)
            .map(|index| TopicPartition::new(TOPIC, index))
            .collect();
        consumer.assign(all.clone());
        for partition in &all {
            consumer.seek(partition, SeekTo::Beginning)?;
        }
        Ok(Self {
            consumer,
            positions: vec![0; partitions],
            read: Read {
                records: vec![Vec::new(); partitions],
                errors: Vec::new(),
            },
        })
    }

    /// Reads until `is_enough` accepts the position in every partition. Returns the records, and
    /// `false` on timeout.
    pub(crate) async fn read_until(
        mut self,
        limit: Duration,
        mut is_enough: impl FnMut(usize, i64) -> bool,
    ) -> (Read, bool) {
        let deadline = Instant::now() + limit;
        loop {
            let mut positions = self.positions.iter().enumerate();
            if positions.all(|(index, position)| is_enough(index, *position)) {
                return (self.read, true);
            }
            if Instant::now() > deadline {
                return (self.read, false);
            }
            match self.consumer.poll(POLL).await {
                Ok(read) => read.iter().for_each(|read| self.take(read)),
                // Brokers are sometimes unavailable.
                Err(ConsumeError::Client(_)) => tokio::time::sleep(POLL).await,
                Err(error) => self.read.errors.push(error.to_string()),
            }
        }
    }

    fn take(&mut self, read: &PartitionRecords) {
        let index = read.partition().partition.0.unsigned_abs() as usize;
        for record in read.records() {
            match record {
                Ok(record) => self.read.records[index].push(StoredRecord {
                    offset: record.offset().0,
                    id: record.value().and_then(Id::of),
                }),
                Err(error) => {
                    let message = format!("{}: {error}", read.partition());
                    self.read.errors.push(message);
                }
            }
        }
        self.positions[index] = read.next_offset().0;
    }
}
