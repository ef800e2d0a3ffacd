//! Opens the metadata log, and refuses files that have lost state.
//!
//! A voter that forgets an acknowledged record can help to elect a leader that lacks it, and one
//! that forgets its vote can help to elect two leaders. Recovery therefore repairs only what a
//! crash explains, or what other files cover.
//!
//! - A torn write is truncated, and indexes and `leader-epoch-checkpoint` are rebuilt.
//! - A damaged segment that the latest snapshot covers is deleted, with the earlier segments.
//! - A missing snapshot is accepted if an older snapshot and the log cover it.
//! - A missing or empty log directory counts as newly formatted only beside Apache Kafka's
//!   `bootstrap.checkpoint`.
//! - A `quorum-state` that is missing or has lost a vote is accepted only on a sole voter.

use std::path::{Path, PathBuf};
use std::sync::{Arc, RwLock};

use klamm_log::{
    After, Cut, Damage, Dir, Log, LogError, LogOptions, MetaProperties, OpenFiles, QuorumState,
    Recovery, SnapshotId, Snapshots,
};
use klamm_protocol::Offset;
use klamm_raft::{ElectionState, LogShape, ReplicaKey, Settings, Start, VoterSet};

use super::voter_checkpoint::{self, VoterCheckpoint, VoterState};
use super::{
    Defect, OLD_BOOTSTRAP, Store, StoreError, damaged, log_truncation, offset_and_epoch, validate,
};
use crate::format::METADATA_DIR;
use crate::metrics::DiskMetrics;
use crate::quorum::identity::voters;

/// The maximum number of metadata log files that are kept open.
const OPEN_FILES: usize = 16;

/// The result of [`Store::open`].
#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) store: Store,
    pub(crate) start: Start,
    /// The incomplete write that recovery truncated from the end of the log, if any.
    pub(crate) cut: Option<Cut>,
}

impl Store {
    /// Checks that a controller's formatted directory `root` still has its metadata log directory.
    /// Formatting puts the bootstrap records there, or else into `bootstrap.checkpoint`.
    pub(crate) fn check_present(root: &Path) -> Result<(), StoreError> {
        let path = root.join(METADATA_DIR);
        let is_lost = match std::fs::read_dir(&path) {
            Ok(mut entries) => entries.next().is_none(),
            Err(error) => error.kind() == std::io::ErrorKind::NotFound,
        };
        if is_lost && !root.join(OLD_BOOTSTRAP).exists() {
            let problem = "the directory is missing or empty, so this node would vote without the \
                           records that it has acknowledged";
            return Err(damaged(path, problem));
        }
        Ok(())
    }

    /// Opens and recovers the files in an existing directory. A controller must set
    /// [`LogOptions::refuse_emptied`], and call [`Store::start_voter`] next.
    pub(crate) fn open(dir: Arc<dyn Dir>, options: LogOptions) -> Result<Opened, StoreError> {
        let is_controller = options.refuse_emptied;
        let snapshots = Snapshots::open(Arc::clone(&dir))?;
        // The snapshot comes first, because it may replace the log.
        let latest = latest_snapshot(&*dir, &snapshots)?;
        let election = QuorumState::read(&*dir)?.map(election_state);
        // If the epoch has advanced since the checkpoint, a node that writes no checkpoint, such
        // as Apache Kafka, may have used the directory, and truncated the log.
        let checkpoint = VoterState::read(&*dir)?
            .filter(|state| is_controller && state.epoch >= election.unwrap_or_default().epoch);
        // The log is flushed before a snapshot is written.
        let flushed = checkpoint.map_or(latest.end, |state| state.flushed.max(latest.end));
        let (mut log, recovery) = open_log(&dir, options, latest.end, flushed)?;
        let last = Offset(latest.end.0 - 1);
        let is_in_log = log.start() >= latest.end || log.epochs().of(last) == Some(latest.epoch);
        if flushed > latest.end && log.end() < flushed {
            let segment = log.segments().next_back().unwrap_or_default();
            return Err(lost_records(
                segment_path(&*dir, segment),
                log.end(),
                flushed,
            ));
        }
        if log.end() < latest.end || !is_in_log {
            if flushed > latest.end {
                let problem = "the snapshot's epoch differs from that of the log";
                return Err(damaged(dir.file(&latest.file_name()), problem));
            }
            // The node crashed while it was installing a fetched snapshot.
            log_truncation(log.end(), latest.end, "replaced by a snapshot");
            log.reset_to(latest.end)?;
        }
        if latest.end < log.start() {
            let path = dir.path().to_owned();
            let start = log.start();
            return Err(StoreError::NoSnapshot { path, start });
        }
        let shape = shape(&log, &snapshots)?;
        let store = Self {
            dir,
            metrics: DiskMetrics::new(log.len()),
            log: RwLock::new(log),
            snapshots,
            is_controller,
            checkpoint: VoterCheckpoint::default(),
        };
        let start = Start {
            election,
            log: shape,
            control: store.control(latest)?,
            static_voters: VoterSet::default(),
        };
        let cut = recovery.cut;
        Ok(Opened { store, start, cut })
    }

    /// Checks that a controller has the identity and the vote that belong to its log, and starts to
    /// maintain `voter-checkpoint`.
    pub(crate) fn start_voter(&self, settings: &Settings, start: &Start) -> Result<(), StoreError> {
        let checkpoint = VoterState::read(&*self.dir)?;
        if let Some(checkpoint) = &checkpoint {
            self.check_ids(checkpoint, settings, voters(start))?;
        }
        // The only voter cannot vote for another candidate.
        if !voters(start).is_only(settings.replica())
            && let Some(problem) = lost_vote(checkpoint.as_ref(), start)
        {
            // Start scripts for Apache Kafka commonly delete the file on every voter, so the advice
            // must not be to discard the log.
            let problem = format!(
                "{problem}, so this node could vote twice in an epoch. Keep the other files, and \
                 follow \"Restoring quorum-state\" in docs/nodes/quorum-recovery.md"
            );
            let file = self.dir.file(QuorumState::FILE_NAME);
            return Err(LogError::Unreadable { file, problem }.into());
        }
        let election = start.election.unwrap_or_default();
        let state = VoterState {
            epoch: election.epoch,
            voted: election.voted.map(|key| key.id),
            flushed: start.log.end(),
            directory: settings.directory,
            cluster_id: settings.cluster_id.clone(),
        };
        Ok(self.checkpoint.start(&*self.dir, state)?)
    }

    fn check_ids(
        &self,
        checkpoint: &VoterState,
        settings: &Settings,
        voters: &VoterSet,
    ) -> Result<(), LogError> {
        let VoterState {
            cluster_id,
            directory,
            ..
        } = checkpoint;
        // Only a voter of a dynamic quorum is identified by its directory id.
        let voter = voters
            .voter(settings.id)
            .and_then(|voter| voter.key.directory);
        let is_other_voter = voter == Some(*directory) && *directory != settings.directory;
        if *cluster_id == settings.cluster_id && !is_other_voter {
            return Ok(());
        }
        Err(LogError::Unreadable {
            file: self.path().with_file_name(MetaProperties::FILE_NAME),
            problem: format!(
                "the metadata log was written with cluster.id={cluster_id} and \
                 directory.id={directory}; restore these values, or delete {} if the change is \
                 intended",
                self.dir.file(voter_checkpoint::FILE_NAME).display()
            ),
        })
    }
}

/// Validates the latest snapshot. Returns the bootstrap snapshot's id if there is no other.
fn latest_snapshot(dir: &dyn Dir, snapshots: &Snapshots) -> Result<SnapshotId, StoreError> {
    for id in snapshots.list()?.into_iter().rev() {
        let snapshot = snapshots.read(id)?.ok_or(Defect::Missing);
        match snapshot.and_then(|snapshot| validate(&snapshot)) {
            Ok(()) => return Ok(id),
            // Such a snapshot was written before the bootstrap records committed.
            Err(Defect::NoMetadataVersion) if segments(dir)?.contains(&Offset(0)) => {
                snapshots.remove(id)?;
            }
            Err(defect) => return Err(defect.into_error(dir.file(&id.file_name()))),
        }
    }
    Ok(SnapshotId::BOOTSTRAP)
}

/// Opens the log and verifies all of it, because a leader also serves the records before its latest
/// snapshot. Damage in those records is repaired by deleting the segments up to it.
fn open_log(
    dir: &Arc<dyn Dir>,
    options: LogOptions,
    snapshot_end: Offset,
    flushed: Offset,
) -> Result<(Log, Recovery), StoreError> {
    let flushed = Some(flushed).filter(|flushed| *flushed > Offset(0));
    loop {
        let files = OpenFiles::new(OPEN_FILES);
        match Log::open_verified(Arc::clone(dir), files, options, flushed) {
            Err(LogError::Corrupt {
                file,
                damage,
                after: After::Segment(next),
                ..
            }) if next <= snapshot_end => {
                tracing::warn!(
                    file = %file.display(), %damage, log_start = next.0,
                    "deleting damaged metadata log segments that a snapshot covers; check the disk"
                );
                for base in segments(&**dir)?.into_iter().filter(|base| *base < next) {
                    let path = segment_path(&**dir, base);
                    let removed = dir.remove(&segment_name(base));
                    removed.map_err(|source| StoreError::Io { path, source })?;
                }
            }
            Err(LogError::Corrupt {
                file,
                damage: Damage::BaseOffset { said, expected },
                after: After::Segment(next),
                ..
            }) if said == next && expected < next => {
                return Err(lost_records(file, expected, next));
            }
            opened => return Ok(opened?),
        }
    }
}

/// The error for the missing records `from..to`, which followed the intact part of `segment`.
fn lost_records(segment: PathBuf, from: Offset, to: Offset) -> StoreError {
    let problem = format!(
        "the records from offset {from} to {} are lost: this segment was truncated, or the segment \
         {} was deleted",
        to.0 - 1,
        segment_name(from)
    );
    damaged(segment, problem)
}

/// Describes the evidence, if any, that `quorum-state` has lost an epoch or a vote.
fn lost_vote(checkpoint: Option<&VoterState>, start: &Start) -> Option<String> {
    // A node stores the leader's epoch before it stores any record.
    if start.election.is_none() && start.log.end() > Offset(0) {
        return Some("the file is missing".into());
    }
    let (election, checkpoint) = (start.election.unwrap_or_default(), checkpoint?);
    // Apache Kafka 3.9 drops the vote once it knows the epoch's leader.
    let has_lost_vote = election.leader.is_none()
        && checkpoint.voted.is_some()
        && checkpoint.voted != election.voted.map(|key| key.id);
    (election.epoch < checkpoint.epoch || election.epoch == checkpoint.epoch && has_lost_vote)
        .then(|| format!("the election state of epoch {} is lost", checkpoint.epoch))
}

fn shape(log: &Log, snapshots: &Snapshots) -> Result<LogShape, LogError> {
    let mut shape = LogShape::new(log.start());
    let entries = log.epochs().entries();
    let ends = entries.iter().skip(1).map(|entry| entry.start);
    for (entry, end) in entries.iter().zip(ends.chain([log.end()])) {
        shape.append(entry.epoch, end);
    }
    // A snapshot before the log start is useless, because the records after it are deleted.
    for id in snapshots
        .list()?
        .into_iter()
        .filter(|id| id.end >= log.start())
    {
        if let Some(snapshot) = snapshots.read(id)? {
            shape.add_snapshot(offset_and_epoch(id), snapshot.len());
        }
    }
    Ok(shape)
}

fn election_state(state: QuorumState) -> ElectionState {
    ElectionState {
        epoch: state.leader_epoch,
        leader: state.leader_id,
        voted: state.voted.map(|vote| ReplicaKey {
            id: vote.id,
            directory: vote.directory_id,
        }),
    }
}

/// The base offsets of the segments in a directory, in any order.
fn segments(dir: &dyn Dir) -> Result<Vec<Offset>, StoreError> {
    let path = dir.path().to_owned();
    let names = dir
        .names()
        .map_err(|source| StoreError::Io { path, source })?;
    let base = |name: &String| {
        let base = Offset(name.strip_suffix(".log")?.parse().ok()?);
        (*name == segment_name(base)).then_some(base)
    };
    Ok(names.iter().filter_map(base).collect())
}

fn segment_name(base: Offset) -> String {
    format!("{:020}.log", base.0)
}

fn segment_path(dir: &dyn Dir, base: Offset) -> PathBuf {
    dir.file(&segment_name(base))
}
