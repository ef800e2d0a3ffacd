//! The replica manager: a log and a `Replica` for each partition assigned to this broker.
//!
//! - One lock guards each replica's log and state machine. The outputs of an input are executed
//!   before the next input, so a batch is admitted, appended and reported atomically.
//! - Produce, Fetch and the fetchers do their disk I/O on the runtime's threads, because a page
//!   cache access costs less than a thread handoff. Timestamp lookups, opening, closing and
//!   periodic tasks use the blocking pool.
//! - The first disk error takes a whole directory offline: its replicas return KAFKA_STORAGE_ERROR
//!   and heartbeats report it. Other log errors fail only the request.
//! - After a crash, logs are scanned from their recovery points, and producer state is rebuilt from
//!   the snapshot written at the last segment roll or clean shutdown.
//!
//! A Produce or DeleteRecords request that waits while its topic is deleted gets
//! NOT_LEADER_OR_FOLLOWER. Its retry gets UNKNOWN_TOPIC_OR_PARTITION, which Apache Kafka returns at
//! once.

mod alter_log_dirs;
mod backlog;
mod cleaner;
mod closing;
mod controller_requests;
mod describe_log_dirs;
mod describe_producers;
mod dir_assignments;
mod fetch;
mod fetchers;
mod flush;
mod hosted;
mod hosting;
mod ignored_configs;
mod incoming;
mod isr;
mod leader_log;
mod list_offsets;
mod log_dir;
mod opening;
mod periodic;
mod produce;
mod producer_ids;
mod producers;
mod records;
mod removal;
mod stall;
mod topic;
mod verification;
mod watchers;

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use klamm_log::{LogError, OpenFiles};
use klamm_metadata::{BrokerEpoch, Image, Place};
use klamm_protocol::{BrokerId, ErrorCode, PartitionIndex, Uuid};
use tokio::sync::{mpsc, watch};

use crate::os::{Clock, joined};
use crate::settings::ReplicaSettings;
use crate::settings::logs::LogSettings;
use fetchers::Fetchers;
use hosted::{HostedReplica, ReplicaContext, State, Unusable};
use opening::UnassignedLog;
use topic::{NodeConfigs, TopicSettings};

pub(crate) use controller_requests::ControllerRequest;
pub(crate) use leader_log::LeaderLog;
pub(crate) use log_dir::{FailedDir, LogDir};
pub use opening::OpenError;
pub(crate) use opening::ReplicasConfig;
pub(crate) use produce::Produced;
pub(crate) use stall::DiskStall;
pub(crate) use verification::Verifications;

/// A handle to the replica manager. Clones share state.
#[derive(Clone, Debug)]
pub(crate) struct Replicas(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    broker: BrokerId,
    settings: ReplicaSettings,
    log_settings: LogSettings,
    clock: Clock,
    dirs: Vec<Arc<LogDir>>,
    /// Configured directories that failed to open at startup.
    unusable: Vec<PathBuf>,
    open_files: Arc<OpenFiles>,
    /// The latest metadata image.
    image: RwLock<Arc<Image>>,
    hosted: RwLock<HashMap<Place, Arc<HostedReplica>>>,
    backlog: Mutex<backlog::Backlog>,
    /// The logs that were found on disk at startup. A log waits here until the metadata assigns its
    /// partition to this broker.
    found: Mutex<HashMap<Place, UnassignedLog>>,
    /// The directories that AlterReplicaLogDirs has announced for replicas that the broker lacks.
    announced: Mutex<HashMap<Place, Arc<LogDir>>>,
    /// The previous broker epoch, if the last shutdown was clean.
    previous_epoch: Option<BrokerEpoch>,
    broker_epoch: AtomicI64,
    offline: watch::Sender<Vec<FailedDir>>,
    proposals: mpsc::UnboundedSender<isr::Proposal>,
    /// The queue of log directory assignments to report to the controller.
    assignments: mpsc::UnboundedSender<dir_assignments::Queued>,
    controller_requests: mpsc::Sender<ControllerRequest>,
    fetchers: Fetchers,
    flushes: Arc<flush::FlushQueue>,
    sessions: Mutex<fetch::Sessions>,
    recalls: fetch::Recalls,
    regions: fetch::RegionBudget,
    producer_ids: producer_ids::ProducerIds,
    disk_stall: DiskStall,
    closing: watch::Sender<bool>,
    /// Whether shutdown has stopped metadata updates. The mutex is held while an update is applied,
    /// so shutdown waits for a running update.
    publishing_stopped: Mutex<bool>,
    /// Whether shutdown has stopped the periodic tasks. A running task holds the read lock, so
    /// shutdown waits for that task before it sets the flag.
    periodic_stopped: RwLock<bool>,
    /// Keeps the directories locked while any task can still write to them.
    _locked_dirs: Option<Arc<dyn std::fmt::Debug + Send + Sync>>,
}

impl Replicas {
    /// The previous broker epoch, if every directory was shut down cleanly. It proves to the
    /// controller that no data was lost (KIP-966).
    pub(crate) fn previous_epoch(&self) -> Option<BrokerEpoch> {
        self.0.previous_epoch
    }

    /// Sets the epoch assigned at registration.
    pub(crate) fn set_broker_epoch(&self, epoch: BrokerEpoch) {
        self.0.broker_epoch.store(epoch.0, Ordering::Release);
    }

    /// Subscribes to the list of offline log directories, which heartbeats report.
    pub(crate) fn offline_dirs(&self) -> watch::Receiver<Vec<FailedDir>> {
        self.0.offline.subscribe()
    }

    pub(crate) fn disk_stall(&self) -> &DiskStall {
        &self.0.disk_stall
    }

    /// Runs a closure on the blocking thread pool.
    async fn blocking<T: Send + 'static>(
        &self,
        act: impl FnOnce(&Arc<Shared>) -> T + Send + 'static,
    ) -> T {
        let shared = Arc::clone(&self.0);
        joined(tokio::task::spawn_blocking(move || act(&shared))).await
    }
}

impl Shared {
    fn image(&self) -> Arc<Image> {
        let image = self.image.read();
        Arc::clone(&image.unwrap_or_else(PoisonError::into_inner))
    }

    fn broker_epoch(&self) -> BrokerEpoch {
        BrokerEpoch(self.broker_epoch.load(Ordering::Acquire))
    }

    fn context(&self) -> ReplicaContext {
        let now = self.clock.now();
        ReplicaContext {
            now: now.elapsed,
            now_ms: now.timestamp_ms,
            image: self.image(),
            proposals: self.proposals.clone(),
        }
    }

    fn hosted(&self, place: Place) -> Option<Arc<HostedReplica>> {
        let hosted = self.hosted.read();
        let hosted = hosted.unwrap_or_else(PoisonError::into_inner);
        hosted.get(&place).cloned()
    }

    fn all_hosted(&self) -> Vec<Arc<HostedReplica>> {
        let hosted = self.hosted.read();
        let hosted = hosted.unwrap_or_else(PoisonError::into_inner);
        hosted.values().cloned().collect()
    }

    fn found(&self) -> MutexGuard<'_, HashMap<Place, UnassignedLog>> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn announced(&self) -> MutexGuard<'_, HashMap<Place, Arc<LogDir>>> {
        self.announced
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Resolves a topic's effective configuration.
    fn topic(&self, image: &Image, name: &str) -> Arc<TopicSettings> {
        let node = NodeConfigs {
            broker: self.broker,
            file: &self.settings.properties,
            lag_time_max: self.settings.lag_time_max,
        };
        Arc::new(TopicSettings::new(image, name, node))
    }

    /// Looks up a replica by topic name and partition.
    fn find_by_name(
        &self,
        image: &Image,
        topic: &str,
        index: i32,
    ) -> Result<Arc<HostedReplica>, ErrorCode> {
        let topic = image.topics().by_name(topic);
        let topic = topic.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        self.find(image, topic.id(), index)
    }

    /// Looks up a replica by topic id and partition.
    fn find(
        &self,
        image: &Image,
        topic: Uuid,
        index: i32,
    ) -> Result<Arc<HostedReplica>, ErrorCode> {
        let index = PartitionIndex(index);
        let place = Place { topic, index };
        if let Some(hosted) = self.hosted(place) {
            return Ok(hosted);
        }
        if image.topics().by_id(topic).is_none() {
            return Err(ErrorCode::UNKNOWN_TOPIC_ID);
        }
        let partition = image.topics().partition(place);
        let partition = partition.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        let is_offline = partition.replicas().contains(&self.broker)
            && (!self.unusable.is_empty() || self.dirs.iter().any(|dir| dir.is_failed()))
            && !self.backlog().contains(place);
        Err(match is_offline {
            true => ErrorCode::KAFKA_STORAGE_ERROR,
            // This includes a replica that is still being created. librdkafka would reset a
            // consumer's position after UNKNOWN_TOPIC_OR_PARTITION.
            false => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        })
    }

    /// Runs a closure with the replica locked. A disk error takes its directory offline.
    fn with<T>(
        &self,
        hosted: &HostedReplica,
        context: &ReplicaContext,
        act: impl FnOnce(&mut State) -> Result<T, LogError>,
    ) -> Result<T, ErrorCode> {
        match hosted.with(context, act) {
            Ok(done) => Ok(done),
            Err(Unusable::Gone) => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            Err(Unusable::Failed(error)) => {
                if let Some(error) = error {
                    self.fail_dir(&hosted.dir, &error);
                }
                Err(ErrorCode::KAFKA_STORAGE_ERROR)
            }
        }
    }

    /// Takes a directory offline: nothing in it is read or written any more.
    fn fail_dir(&self, dir: &Arc<LogDir>, error: &LogError) {
        let Some(failed) = dir.set_failed(error) else {
            return;
        };
        let path = dir.path().display();
        tracing::error!(
            dir = %path, %error,
            "log directory is offline; repair it and restart the broker"
        );
        let context = self.context();
        for hosted in self.all_hosted() {
            if Arc::ptr_eq(&hosted.dir, dir) {
                hosted.fail(&context);
                self.fetchers.forget(hosted.place);
            }
        }
        self.offline.send_modify(|dirs| dirs.push(failed));
    }
}
