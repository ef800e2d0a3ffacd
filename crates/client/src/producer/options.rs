//! Producer configuration.

use std::time::Duration;

use klamm_protocol::records::Codec;

/// Which replicas must have a record before the leader acknowledges it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Acks {
    /// `acks=all`: every replica in sync.
    #[default]
    All,
    /// `acks=1`: only the leader. The record is lost if the leader fails before replicating it.
    Leader,
}

impl Acks {
    /// The value of the `acks` field in a Produce request.
    pub(super) fn wire(self) -> i16 {
        match self {
            Self::All => -1,
            Self::Leader => 1,
        }
    }
}

/// Producer configuration. Names and defaults follow Apache Kafka 4.4.0.
#[derive(Clone, Debug)]
pub struct ProducerOptions {
    /// `acks`: the replicas that must have a record before it is acknowledged.
    pub acks: Acks,
    /// `enable.idempotence`: brokers enforce ordering and discard duplicates (KIP-98). Requires
    /// [`Acks::All`]. Without idempotence, a lost response can duplicate records.
    pub idempotence: bool,
    /// `linger.ms`: how long a batch that is not full waits for more records.
    pub linger: Duration,
    /// `batch.size`: the size of a full batch in bytes, before it is compressed. A larger record
    /// has a batch of its own.
    pub batch_size: usize,
    /// `max.request.size`: the maximum record size and approximate maximum request size, in bytes.
    pub max_request_size: usize,
    /// `buffer.memory`: the maximum bytes of unacknowledged records.
    /// [`Producer::send`](crate::Producer::send) waits while the buffer is full.
    pub buffer_memory: usize,
    /// `max.block.ms`: how long `send` waits for room in the buffer, for the topic's metadata and
    /// for the producer's id.
    pub max_block: Duration,
    /// `delivery.timeout.ms`: the time after which an unacknowledged record fails. A request that
    /// is sent shortly before that time still gets one second to complete.
    pub delivery_timeout: Duration,
    /// `compression.type`, and the level of the codec.
    pub compression: Codec,
    /// `max.in.flight.requests.per.connection`. At most 5 with idempotence, because brokers
    /// remember only a producer's last five batches. Without idempotence, each partition has one
    /// batch in flight, to preserve order.
    pub max_in_flight: usize,
}

/// The number of batches per producer that a broker remembers for deduplication.
pub(super) const MAX_IDEMPOTENT_IN_FLIGHT: usize = 5;

impl Default for ProducerOptions {
    fn default() -> Self {
        Self {
            acks: Acks::All,
            idempotence: true,
            linger: Duration::from_millis(5),
            batch_size: 16 * 1024,
            max_request_size: 1024 * 1024,
            buffer_memory: 32 * 1024 * 1024,
            max_block: Duration::from_secs(60),
            delivery_timeout: Duration::from_secs(120),
            compression: Codec::default(),
            max_in_flight: MAX_IDEMPOTENT_IN_FLIGHT,
        }
    }
}

impl ProducerOptions {
    /// Validates the options.
    pub(super) fn check(&self) -> Result<(), &'static str> {
        if self.idempotence && self.acks != Acks::All {
            return Err("enable.idempotence requires acks=all; change one of them");
        }
        if self.idempotence && self.max_in_flight > MAX_IDEMPOTENT_IN_FLIGHT {
            return Err(
                "enable.idempotence allows max.in.flight.requests.per.connection up to 5; lower it",
            );
        }
        if self.max_in_flight == 0 {
            return Err("max.in.flight.requests.per.connection must be at least 1");
        }
        if self.buffer_memory > u32::MAX as usize {
            return Err("buffer.memory must be less than 4 GiB");
        }
        if self.max_request_size > self.buffer_memory {
            return Err("max.request.size must not exceed buffer.memory; lower it");
        }
        Ok(())
    }
}
