//! Bounds the memory held by requests (`queued.max.request.bytes`).
//!
//! A large request reserves its whole size before its body is read, so partly read requests never
//! wait for each other. Reservations are granted in order of arrival and held until the response is
//! ready.
//!
//! Requests of up to 32 KiB are exempt, and replication has an additional quarter of the limit.

use std::sync::Arc;
use std::time::Duration;

use klamm_protocol::ApiKey;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;

/// Requests up to this size do not count against `queued.max.request.bytes`; the connection limits
/// bound their memory.
pub(super) const SMALL_REQUEST_BYTES: usize = 32 << 10;

/// How long a connection may hold request memory. After this time, the connection is closed if the
/// memory pool is exhausted. A client with Kafka's default `request.timeout.ms` has timed out by
/// then.
pub(super) const HOLD_TIMEOUT: Duration = Duration::from_secs(30);

/// The replication APIs, which get their own pool of request memory. The cluster depends on these
/// requests, and their size grows with the number of partitions. With a shared pool, Produce
/// requests could hold all memory while they wait for replication. That would block the follower
/// fetches that they need.
const REPLICATION_APIS: [ApiKey; 4] = [
    ApiKey::FETCH,
    ApiKey::OFFSET_FOR_LEADER_EPOCH,
    ApiKey::ALTER_PARTITION,
    ApiKey::ASSIGN_REPLICAS_TO_DIRS,
];

/// The memory budget for the large requests of one broker or controller. Clones share it.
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

    fn is_exhausted(&self) -> bool {
        // A waiting request takes all free permits, even if they are too few.
        self.free.available_permits() == 0
    }
}

impl RequestMemory {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self {
            general: Pool::new(max_bytes),
            replication: Pool::new(max_bytes / 4),
        }
    }

    /// Creates the tracker of a new connection's request memory reservations.
    pub(super) fn account(&self) -> Account {
        Account {
            general: Arc::new(self.general.clone()),
            replication: Arc::new(self.replication.clone()),
        }
    }

    /// The request memory in use, in bytes. This includes the part already granted to a request
    /// that is still waiting for the rest of its memory.
    pub(crate) fn reserved_bytes(&self) -> usize {
        let reserved = |pool: &Pool| pool.capacity - pool.free.available_permits();
        reserved(&self.general) + reserved(&self.replication)
    }
}

/// Tracks whether one connection is using each pool of request memory. Every granted or waiting
/// reservation holds a clone of one of these `Arc`s, so the reference count shows whether the pool
/// is in use.
#[derive(Debug)]
pub(super) struct Account {
    general: Arc<Pool>,
    replication: Arc<Pool>,
}

impl Account {
    /// Waits until `len` bytes of request memory are reserved. A request larger than its memory
    /// pool reserves the whole pool.
    pub(super) async fn reserve(&self, api: ApiKey, len: usize) -> Reservation {
        let pool = Arc::clone(match REPLICATION_APIS.contains(&api) {
            true => &self.replication,
            false => &self.general,
        });
        let bytes =
            u32::try_from(len.min(pool.capacity)).expect("a frame's length is at most i32::MAX");
        let permit = Arc::clone(&pool.free).acquire_many_owned(bytes).await;
        let _permit = permit.expect("the semaphore is never closed");
        Reservation { pool, _permit }
    }

    /// Waits until the connection has held request memory for too long. That is the case once
    /// [`HOLD_TIMEOUT`] has passed and a pool that the connection uses is exhausted. If the
    /// connection has no reservation when the future is first polled, the future never completes.
    pub(super) async fn expired(&self) {
        let pools = [&self.general, &self.replication];
        let is_used = |pool: &Arc<Pool>| Arc::strong_count(pool) > 1;
        if !pools.into_iter().any(is_used) {
            return std::future::pending().await;
        }
        expire_when(|| {
            pools
                .iter()
                .any(|pool| is_used(pool) && pool.is_exhausted())
        })
        .await;
    }
}

/// Memory for one request, released on drop.
#[derive(Debug)]
pub(super) struct Reservation {
    pool: Arc<Pool>,
    _permit: OwnedSemaphorePermit,
}

impl Reservation {
    /// Waits until this reservation has been held for too long: [`HOLD_TIMEOUT`] has passed, and
    /// its memory pool is exhausted.
    pub(super) async fn expired(&self) {
        expire_when(|| self.pool.is_exhausted()).await;
    }
}

async fn expire_when(is_exhausted: impl Fn() -> bool) {
    sleep(HOLD_TIMEOUT).await;
    while !is_exhausted() {
        sleep(Duration::from_secs(1)).await;
    }
}
