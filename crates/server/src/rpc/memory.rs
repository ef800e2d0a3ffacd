//! Bounds the memory held by requests (`queued.max.request.bytes`).
//!
//! A large request reserves its whole size before its body is read, so partly read requests never wait
//! for each other. Reservations are granted in order of arrival and held until the response is ready.

use std::sync::Arc;
use std::time::Duration;

use klamm_protocol::ApiKey;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;

/// Requests up to this size need no reservation; the connection limits bound them.
pub(super) const SMALL_REQUEST_BYTES: usize = 32 << 10;

/// How long a peer may take to send a request while others wait for its memory. By then a client with
/// Kafka's default `request.timeout.ms` has given up.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// The APIs that keep a cluster running and whose requests grow with the number of partitions. They have
/// their own pool, because a Produce request holds its memory until the followers have fetched.
const REPLICATION_APIS: [ApiKey; 4] = [
    ApiKey::FETCH,
    ApiKey::OFFSET_FOR_LEADER_EPOCH,
    ApiKey::ALTER_PARTITION,
    ApiKey::ASSIGN_REPLICAS_TO_DIRS,
];

/// The request memory of one broker or controller. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct RequestMemory {
    general: Pool,
    replication: Pool,
}

#[derive(Clone, Debug)]
struct Pool {
    capacity: usize,
    free: Arc<Semaphore>,
}

impl Pool {
    fn new(capacity: usize) -> Self {
        let capacity = capacity.clamp(1, Semaphore::MAX_PERMITS);
        let free = Arc::new(Semaphore::new(capacity));
        Self { capacity, free }
    }
}

impl RequestMemory {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self {
            general: Pool::new(max_bytes),
            replication: Pool::new(max_bytes / 4),
        }
    }

    /// Waits for room for a request. A request larger than its pool is admitted alone.
    pub(super) async fn reserve(&self, api: ApiKey, len: usize) -> Reservation {
        let pool = match REPLICATION_APIS.contains(&api) {
            true => &self.replication,
            false => &self.general,
        };
        let bytes = u32::try_from(len.min(pool.capacity)).expect("a frame length is an i32");
        let permit = Arc::clone(&pool.free).acquire_many_owned(bytes).await;
        Reservation(permit.expect("the semaphore is never closed"))
    }

    /// The bytes that are reserved, or set aside for the first waiting request.
    pub(crate) fn reserved_bytes(&self) -> usize {
        let reserved = |pool: &Pool| pool.capacity - pool.free.available_permits();
        reserved(&self.general) + reserved(&self.replication)
    }
}

/// Memory for one request, released on drop.
#[derive(Debug)]
pub(super) struct Reservation(OwnedSemaphorePermit);

impl Reservation {
    /// Completes when [`READ_TIMEOUT`] has passed and the pool is exhausted.
    pub(super) async fn expired(&self) {
        sleep(READ_TIMEOUT).await;
        // A waiting request takes all free permits, even if they are too few.
        while self.0.semaphore().available_permits() > 0 {
            sleep(Duration::from_secs(1)).await;
        }
    }
}
