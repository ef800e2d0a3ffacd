//! Hosts a coordinator for each partition of an internal topic that this broker leads.
//!
//! Each such partition is a *shard*: a task that loads the coordinator from the log and then drives
//! its [`klamm_coordinator::Runtime`]. The task exits when the leader epoch changes or a write
//! fails, and a new task loads the log again if the broker is still the leader.

mod load;
mod shard;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use klamm_coordinator::{Coordinator, partition_for};
use klamm_metadata::Image;
use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch, PartitionIndex, Uuid};
use klamm_transaction::TopicPartition;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use super::Published;
use super::replicas::Replicas;
use crate::settings::HostConfig;
pub(crate) use shard::Shard;

/// A group or transaction coordinator that can run in a Tokio task. This trait only adds `Send` and
/// `'static` bounds to `Coordinator`.
pub(crate) trait Hosted:
    Coordinator<Request: Send, Response: Send, Effect: Send> + Send + 'static
{
}

impl<C: Coordinator<Request: Send, Response: Send, Effect: Send> + Send + 'static> Hosted for C {}

/// The I/O that is specific to one kind of coordinator.
pub(crate) trait Driver<C: Hosted>: Send + Sync + 'static {
    /// Creates an empty coordinator, to be loaded from the partition's log.
    fn create(&self, partition: PartitionIndex, epoch: LeaderEpoch) -> C;

    /// Whether a request is pointless unless it can commit a write. While the partition is below
    /// `min.insync.replicas`, such a request fails without reaching the coordinator.
    fn needs_commit(&self, request: &C::Request) -> bool;

    /// Starts a side effect that the coordinator has requested, without blocking. The result can be
    /// sent back to the coordinator through `shard`. Asynchronous work must be spawned in `tasks`,
    /// which finish before the coordinator is reloaded in the same leader epoch.
    fn perform(&self, effect: C::Effect, shard: &Shard<C>, tasks: &mut JoinSet<()>);
}

/// A handle to all of this broker's group coordinators, or to all of its transaction coordinators.
/// Clones share state.
pub(crate) struct Host<C: Hosted>(Arc<Shared<C>>);

struct Shared<C: Hosted> {
    config: HostConfig,
    replicas: Replicas,
    published: watch::Receiver<Published>,
    driver: Box<dyn Driver<C>>,
    shards: Mutex<BTreeMap<PartitionIndex, (Leadership, Shard<C>)>>,
    /// Allows only one coordinator at a time to load its log, which bounds the memory used for
    /// reading.
    loading: Semaphore,
}

/// Identifies one period in which this broker leads a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Leadership {
    topic: Uuid,
    partition: PartitionIndex,
    epoch: LeaderEpoch,
}

impl<C: Hosted> Host<C> {
    /// Starts hosting the coordinators of one internal topic. A background task starts a
    /// coordinator whenever this broker becomes the leader of one of the topic's partitions. Must
    /// be called on the broker's runtime.
    pub(crate) fn start(
        config: HostConfig,
        replicas: Replicas,
        published: watch::Receiver<Published>,
        driver: impl Driver<C>,
    ) -> Self {
        let host = Self(Arc::new(Shared {
            config,
            replicas,
            published,
            driver: Box::new(driver),
            shards: Mutex::default(),
            loading: Semaphore::new(1),
        }));
        tokio::spawn(host.clone().follow_metadata());
        host
    }

    /// Sends a request to the coordinator of a group id or transactional id.
    pub(crate) async fn call(
        &self,
        key: &str,
        request: C::Request,
    ) -> Result<C::Response, ErrorCode> {
        self.shard_for(key)?.call(request).await
    }

    /// Sends a request to every coordinator on this broker.
    pub(crate) async fn call_all(
        &self,
        request: impl Fn() -> C::Request,
    ) -> Vec<Result<C::Response, ErrorCode>> {
        let mut pending = Vec::new();
        for shard in self.shards() {
            pending.push(shard.submit(request(), None).await);
        }
        let mut responses = Vec::new();
        for response in pending {
            responses.push(response.await);
        }
        responses
    }

    /// The coordinator of a group id or transactional id, or NOT_COORDINATOR.
    pub(crate) fn shard_for(&self, key: &str) -> Result<Shard<C>, ErrorCode> {
        self.shard(partition_for(key, self.partition_count()))
    }

    /// Watches the metadata, and starts a partition's coordinator as soon as this broker becomes
    /// its leader. Starting on the first request would be too late, because a coordinator's timers
    /// must run even without requests.
    async fn follow_metadata(self) {
        let mut published = self.0.published.clone();
        while published.changed().await.is_ok() {
            self.shards();
        }
    }

    fn shards(&self) -> Vec<Shard<C>> {
        let partitions = (0..).take(self.partition_count()).map(PartitionIndex);
        partitions
            .filter_map(|partition| self.shard(partition).ok())
            .collect()
    }

    /// Returns a handle to a partition's coordinator, starting one if none is running for the
    /// current leader epoch. Fails with NOT_COORDINATOR if this broker is not the leader.
    pub(crate) fn shard(&self, partition: PartitionIndex) -> Result<Shard<C>, ErrorCode> {
        // Metadata is read under the lock, so a stale epoch cannot replace a newer one.
        let mut shards = self.0.shards.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(leadership) = self.leadership(&self.0.published.borrow().image, partition) else {
            shards.remove(&partition);
            return Err(ErrorCode::NOT_COORDINATOR);
        };
        match shards.get(&partition) {
            Some((current, shard)) if *current == leadership && !shard.has_stopped() => {
                Ok(shard.clone())
            }
            _ => {
                let shard = Shard::start(self.clone(), leadership);
                shards.insert(partition, (leadership, shard.clone()));
                Ok(shard)
            }
        }
    }

    fn partition_count(&self) -> usize {
        let published = self.0.published.borrow();
        let topic = published.image.topics().by_name(self.0.config.topic);
        topic.map_or(0, |topic| topic.partition_count())
    }

    fn leadership(&self, image: &Image, partition: PartitionIndex) -> Option<Leadership> {
        let topic = image.topics().by_name(self.0.config.topic)?;
        let state = topic.partition(partition)?;
        (state.leader() == self.0.config.broker).then(|| Leadership {
            topic: topic.id(),
            partition,
            epoch: state.leader_epoch(),
        })
    }
}

impl<C: Hosted> Clone for Host<C> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<C: Hosted> fmt::Debug for Host<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Host").field(&self.0.config).finish()
    }
}

/// The partition of an internal topic that stores `key`; `None` until the topic exists.
pub(crate) fn partition_of(image: &Image, topic: &str, key: &str) -> Option<TopicPartition> {
    let partitions = image.topics().by_name(topic)?.partition_count();
    Some(TopicPartition::new(topic, partition_for(key, partitions).0))
}

/// The broker that coordinates `key`, if there is one.
pub(crate) fn coordinator_of(image: &Image, topic: &str, key: &str) -> Option<BrokerId> {
    partition_of(image, topic, key)?.leader(image)?.known()
}
