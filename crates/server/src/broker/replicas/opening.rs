//! Startup: loads and recovers the logs in each directory.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::path::PathBuf;
use std::sync::atomic::AtomicI64;
use std::sync::{Arc, Mutex, RwLock};
use std::thread;

use klamm_log::{
    Log, LogError, LogOptions, OpenFiles, PartitionDir, PartitionMetadata, Recover, SetAside,
};
use klamm_metadata::{BrokerEpoch, Image, Place};
use klamm_net::Connector;
use klamm_protocol::{BrokerId, Offset};
use klamm_replica::Producers;
use thiserror::Error;
use tokio::sync::{mpsc, watch};

use super::fetchers::Fetchers;
use super::log_dir::{CheckpointedOffsets, Checkpoints, LogDir};
use super::{
    ControllerRequest, Replicas, Shared, dir_assignments, fetch, isr, periodic, producer_ids,
    producers, removal,
};
use crate::format::METADATA_DIR;
use crate::os::{Clock, Descriptors};
use crate::settings::ReplicaSettings;
use crate::settings::logs::LogSettings;

/// The parameters for opening the replica manager.
pub(crate) struct ReplicasConfig {
    /// This broker's id.
    pub(crate) broker: BrokerId,
    /// Replication and log settings.
    pub(crate) settings: ReplicaSettings,
    /// The inter-broker listener name.
    pub(crate) inter_broker_listener: String,
    /// The directories that can be used.
    pub(crate) dirs: Vec<Arc<LogDir>>,
    /// The locks on the log directories, held for as long as any task can write to them.
    pub(crate) locked_dirs: Option<Arc<dyn std::fmt::Debug + Send + Sync>>,
    /// The configured log directories that failed to open. If this list is not empty, the broker
    /// treats its last shutdown as unclean.
    pub(crate) unusable: Vec<PathBuf>,
    /// The node's clock.
    pub(crate) clock: Clock,
    /// The queue of requests to the active controller.
    pub(crate) controller_requests: mpsc::Sender<ControllerRequest>,
    /// Opens connections to leaders.
    pub(crate) connector: Arc<dyn Connector>,
    /// The file descriptor budget.
    pub(crate) descriptors: Descriptors,
}

/// The replica manager cannot start because no log directory is usable.
#[derive(Debug, Error)]
pub enum OpenError {
    /// Every log directory has failed.
    #[error("no log directory can be used; {}: {source}", path.display())]
    NoDir {
        /// One of the failed directories.
        path: PathBuf,
        /// The error that made the log directory at `path` unusable.
        source: LogError,
    },
    /// There is no directory to open.
    #[error("no log directory can be used; check log.dirs")]
    None,
}

/// A log that was found on disk at startup. The broker has not yet seen metadata that assigns this
/// partition to it.
#[derive(Debug)]
pub(super) struct UnassignedLog {
    pub(super) name: PartitionDir,
    pub(super) dir: Arc<LogDir>,
    pub(super) opened: Opened,
}

/// An open log and its recovered state.
#[derive(Debug)]
pub(super) struct Opened {
    pub(super) log: Log,
    pub(super) producers: Producers,
    pub(super) high_watermark: Offset,
    /// The offset to truncate to if this replica becomes a follower. It is set only if crash
    /// recovery found an offset gap before the last batch. That batch's base offset may be corrupt,
    /// so a follower fetches the batch again. See
    /// [`Recovery::unsure_from`](klamm_log::Recovery::unsure_from).
    pub(super) unsure_from: Option<Offset>,
}

impl Opened {
    /// Prepares the log for use by a follower replica. If crash recovery could not verify the last
    /// batch's base offset, removes that batch so that it is fetched from the leader again.
    pub(super) fn follow(&mut self, dir: &LogDir, name: &PartitionDir) -> Result<(), LogError> {
        if let Some(end) = self.unsure_from.take() {
            let end = end.max(self.log.start());
            dir.lower_checkpoints(&[(name, end)])?;
            let reason = "the offset of the last unflushed batch cannot be verified";
            removal::truncate(&mut self.log, name, end, reason)?;
            self.high_watermark = self.high_watermark.min(self.log.end());
            self.producers = producers::load(&mut self.log, end, self.high_watermark)?;
        }
        Ok(())
    }
}

impl Replicas {
    /// Opens the logs, recovering them after a crash. Must be called within a Tokio runtime, on a
    /// thread that may block.
    pub(crate) fn open(opening: ReplicasConfig) -> Result<Self, OpenError> {
        let ReplicasConfig {
            broker,
            settings,
            inter_broker_listener,
            dirs,
            locked_dirs,
            unusable,
            clock,
            controller_requests,
            connector,
            descriptors,
        } = opening;
        let open_files = Arc::clone(&descriptors.open_files);
        let loaded: Vec<_> = thread::scope(|scope| {
            let load = |dir| {
                let open_files = &open_files;
                scope.spawn(move || load(dir, open_files))
            };
            let threads: Vec<_> = dirs.iter().map(load).collect();
            let join = |thread: thread::ScopedJoinHandle<'_, _>| match thread.join() {
                Ok(loaded) => loaded,
                Err(panic) => std::panic::resume_unwind(panic),
            };
            threads.into_iter().map(join).collect()
        });
        let mut found: HashMap<Place, UnassignedLog> = HashMap::new();
        let mut epochs = Vec::new();
        let (mut failed, mut offline) = (Vec::new(), Vec::new());
        for (dir, loaded) in dirs.iter().zip(loaded) {
            match loaded {
                Ok(Loaded { epoch, logs }) => {
                    epochs.push(epoch);
                    for (place, log) in logs {
                        keep(&mut found, place, log);
                    }
                }
                Err(source) => {
                    tracing::error!(dir = %dir.path().display(), error = %source,
                        "log directory is offline; repair it and restart the broker");
                    offline.extend(dir.set_failed(&source));
                    failed.push((dir, source));
                }
            }
        }
        if failed.len() == dirs.len() {
            return Err(match failed.pop() {
                Some((dir, source)) => OpenError::NoDir {
                    path: dir.path().to_owned(),
                    source,
                },
                None => OpenError::None,
            });
        }
        let is_clean = failed.is_empty() && unusable.is_empty();
        let previous_epoch = epochs[0].filter(|_| is_clean && all_equal(&epochs));
        let (proposals, to_propose) = mpsc::unbounded_channel();
        let (assignments, to_assign) = mpsc::unbounded_channel();
        let fetchers = Fetchers::new(inter_broker_listener, connector, settings.fetch.clone());
        let sessions = fetch::Sessions::new(settings.max_fetch_sessions);
        let shared = Arc::new(Shared {
            broker,
            log_settings: LogSettings::new(&settings.properties),
            settings,
            clock,
            dirs,
            unusable,
            open_files,
            image: RwLock::new(Arc::new(Image::new())),
            hosted: RwLock::default(),
            backlog: Mutex::default(),
            found: Mutex::new(found),
            announced: Mutex::default(),
            previous_epoch,
            broker_epoch: AtomicI64::new(-1),
            offline: watch::Sender::new(offline),
            proposals,
            assignments,
            controller_requests,
            fetchers,
            flushes: Arc::default(),
            sessions: Mutex::new(sessions),
            recalls: fetch::Recalls::default(),
            regions: fetch::RegionBudget::new(&descriptors),
            producer_ids: producer_ids::ProducerIds::default(),
            disk_stall: super::DiskStall::default(),
            closing: watch::Sender::new(false),
            publishing_stopped: Mutex::new(false),
            periodic_stopped: RwLock::new(false),
            _locked_dirs: locked_dirs,
        });
        tokio::spawn(isr::send(Arc::downgrade(&shared), to_propose));
        let to_tell = Arc::downgrade(&shared);
        tokio::spawn(dir_assignments::send(to_tell, to_assign));
        tokio::spawn(periodic::run(Arc::downgrade(&shared)));
        Ok(Self(shared))
    }
}

fn all_equal(epochs: &[Option<BrokerEpoch>]) -> bool {
    epochs.windows(2).all(|pair| pair[0] == pair[1])
}

/// Adds a loaded log to `found`. A duplicate of the partition in another log directory is logged
/// and ignored.
fn keep(found: &mut HashMap<Place, UnassignedLog>, place: Place, log: UnassignedLog) {
    match found.entry(place) {
        Entry::Vacant(vacant) => {
            vacant.insert(log);
        }
        Entry::Occupied(kept) => {
            let kept = kept.get().dir.path().display();
            tracing::error!(
                partition = %log.name.name(), %kept, other = %log.dir.path().display(),
                "found the partition in two log directories; ignoring the duplicate"
            );
        }
    }
}

/// The logs loaded from one directory.
struct Loaded {
    /// The previous broker epoch, if the shutdown was clean.
    epoch: Option<BrokerEpoch>,
    logs: Vec<(Place, UnassignedLog)>,
}

fn load(dir: &Arc<LogDir>, open_files: &Arc<OpenFiles>) -> Result<Loaded, LogError> {
    let checkpoints = dir.load_checkpoints()?;
    let mut logs = Vec::new();
    for name in dir.partitions().list()? {
        if name.name() == METADATA_DIR {
            // The metadata log is managed by the quorum.
            continue;
        }
        let root = dir.partitions().create(&name)?;
        let Some(PartitionMetadata { topic_id }) = PartitionMetadata::read(&*root)? else {
            // Without a topic id, the log could belong to a deleted topic of the same name.
            set_stray(dir, &name)?;
            continue;
        };
        let place = Place {
            topic: topic_id,
            index: name.partition,
        };
        let known = checkpoints.of(&name);
        let opened = open_log(dir, &name, open_files, recover(&checkpoints, known), known)?;
        let dir = Arc::clone(dir);
        logs.push((place, UnassignedLog { name, dir, opened }));
    }
    let ends = logs.iter().map(|(_, it)| (&it.name, it.opened.log.end()));
    dir.lower_checkpoints(&Vec::from_iter(ends))?;
    dir.mark_transaction_indexes()?;
    let epoch = checkpoints.clean.and_then(|mark| mark.broker_epoch);
    let epoch = epoch.map(BrokerEpoch);
    Ok(Loaded { epoch, logs })
}

fn recover(checkpoints: &Checkpoints, known: CheckpointedOffsets) -> Recover {
    match (checkpoints.clean, known.recovery_point) {
        (Some(_), end) => Recover::Closed(end),
        (None, Some(point)) => Recover::From(point),
        (None, None) => Recover::All,
    }
}

/// Opens or creates a log.
pub(super) fn open_log(
    dir: &LogDir,
    name: &PartitionDir,
    open_files: &Arc<OpenFiles>,
    recover: Recover,
    known: CheckpointedOffsets,
) -> Result<Opened, LogError> {
    let root = dir.partitions().create(name)?;
    let files = Arc::clone(open_files);
    // Use the topic defaults until metadata arrives; they affect only appends.
    let options = LogOptions::TOPIC;
    let (mut log, recovery) = Log::open(root, files, options, recover, known.log_start)?;
    if let Some(cut) = recovery.cut {
        tracing::warn!(
            partition = %name.name(), to = %cut.offset, reason = "incomplete write before a crash", %cut,
            "truncated log"
        );
    }
    log.defer_rolls();
    let indexed_to = match recover {
        _ if !dir.has_transaction_indexes() => log.start(),
        Recover::All => log.start(),
        Recover::From(point) => point,
        Recover::Closed(_) => log.end(),
    };
    let producers = producers::load(&mut log, indexed_to, known.high_watermark)?;
    Ok(Opened {
        high_watermark: known.high_watermark.min(log.end()),
        log,
        producers,
        unsure_from: recovery.unsure_from,
    })
}

/// Renames a partition directory as stray, so that it is kept but no longer loaded. Used for logs
/// that have no topic id or are not assigned to this broker.
pub(super) fn set_stray(dir: &LogDir, name: &PartitionDir) -> Result<(), LogError> {
    for aside in dir.set_aside(&[name], SetAside::Stray)? {
        tracing::warn!(
            partition = %name.name(), dir = %dir.path().join(&aside).display(),
            "renamed a stray log that is not in the metadata; delete it if it is not needed, or \
             see docs/nodes/quorum-recovery.md#bringing-back-stray-partitions"
        );
    }
    Ok(())
}
