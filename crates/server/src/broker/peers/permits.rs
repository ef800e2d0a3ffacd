//! Limits the concurrent requests to one broker, without letting slow partitions block the others.
//!
//! Normally all requests share a few connections. A partition with a stalled follower can hold all
//! of them until its requests time out. Each partition may then use one more connection.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use klamm_transaction::TopicPartition;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep_until};

use super::lock;

/// The number of connections that any request may use.
const SHARED: usize = 8;
/// The limit on the additional connections, of which each partition may use one.
const MAX_ADDITIONAL: usize = 128;
/// The shared connections count as stalled if none has become free for this long.
const STALL_TIMEOUT: Duration = Duration::from_millis(200);

/// The permits to use a connection to one broker for one API.
pub(super) struct Permits {
    shared: Semaphore,
    /// When a shared permit was last acquired.
    last_shared: Mutex<Instant>,
    additional: Semaphore,
    /// The permit of each partition whose requests hold or await an additional connection.
    by_partition: Mutex<BTreeMap<TopicPartition, Weak<Semaphore>>>,
}

/// Allows one request to use a connection until it is dropped.
pub(super) struct Permit<'a> {
    _connection: SemaphorePermit<'a>,
    _partition: Option<OwnedSemaphorePermit>,
}

impl Default for Permits {
    fn default() -> Self {
        Self {
            shared: Semaphore::new(SHARED),
            last_shared: Mutex::new(Instant::now()),
            additional: Semaphore::new(MAX_ADDITIONAL),
            by_partition: Mutex::default(),
        }
    }
}

impl Permits {
    /// Waits for a permit for a request that depends on `partitions`. Returns `None` if the shared
    /// connections are stalled and there are several partitions: one of them may be slow, so the
    /// request must not take the connection of another.
    pub(super) async fn acquire(&self, partitions: &[TopicPartition]) -> Option<Permit<'_>> {
        tokio::select! {
            biased;
            Ok(permit) = self.shared.acquire() => {
                *lock(&self.last_shared) = Instant::now();
                return Some(Permit { _connection: permit, _partition: None });
            }
            () = self.stalled() => {}
        }
        let [partition] = partitions else {
            return None;
        };
        let partition = self.of_partition(partition).acquire_owned().await.ok()?;
        Some(Permit {
            _connection: self.additional.acquire().await.ok()?,
            _partition: Some(partition),
        })
    }

    /// Completes once no shared permit has been acquired for [`STALL_TIMEOUT`].
    async fn stalled(&self) {
        loop {
            let deadline = *lock(&self.last_shared) + STALL_TIMEOUT;
            if deadline <= Instant::now() {
                return;
            }
            sleep_until(deadline).await;
        }
    }

    fn of_partition(&self, partition: &TopicPartition) -> Arc<Semaphore> {
        let mut by_partition = lock(&self.by_partition);
        if let Some(semaphore) = by_partition.get(partition).and_then(Weak::upgrade) {
            return semaphore;
        }
        by_partition.retain(|_, semaphore| semaphore.strong_count() > 0);
        let semaphore = Arc::new(Semaphore::new(1));
        by_partition.insert(partition.clone(), Arc::downgrade(&semaphore));
        semaphore
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;

    /// Returns `None` if the request would have to wait for a slow one.
    async fn acquire(permits: &Permits, index: usize) -> Option<Permit<'_>> {
        let partitions = [TopicPartition::new("orders", index as i32)];
        let permit = timeout(10 * STALL_TIMEOUT, permits.acquire(&partitions)).await;
        permit.ok().map(Option::unwrap)
    }

    #[tokio::test(start_paused = true)]
    async fn requests_for_one_stalled_partition_cannot_use_up_all_inter_broker_connections() {
        let (permits, mut held) = (Permits::default(), Vec::new());
        while let Some(permit) = acquire(&permits, 0).await {
            held.push(permit);
        }
        assert_eq!(held.len(), SHARED + 1);
        let several = [1, 2].map(|index| TopicPartition::new("orders", index));
        assert!(permits.acquire(&several).await.is_none());
        for index in 1..MAX_ADDITIONAL {
            held.push(acquire(&permits, index).await.unwrap());
        }
        assert!(acquire(&permits, MAX_ADDITIONAL).await.is_none());
        held.clear();
        assert!(permits.acquire(&several).await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn inter_broker_requests_open_no_extra_connections_unless_the_existing_ones_stall() {
        let (permits, mut tasks) = (Arc::new(Permits::default()), tokio::task::JoinSet::new());
        for _ in 0..10 * SHARED {
            let permits = Arc::clone(&permits);
            tasks.spawn(async move {
                let _permit = acquire(&permits, 0).await.unwrap();
                assert_eq!(permits.additional.available_permits(), MAX_ADDITIONAL);
                sleep(STALL_TIMEOUT / 2).await;
            });
        }
        tasks.join_all().await;
    }
}
