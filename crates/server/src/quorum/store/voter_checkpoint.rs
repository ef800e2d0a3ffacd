//! The `voter-checkpoint` file, from which a controller detects at startup that other files have
//! lost an acknowledged record, a vote or its identity.
//!
//! Kafka's files cannot show this: a log without its last records looks like one that never had
//! them. The checkpoint is overwritten after each fsync of the log or of `quorum-state`, without an
//! fsync of its own. It can therefore be behind those files, but never ahead of them. A missing or
//! invalid checkpoint only disables the checks.

use std::io::{self, IoSlice};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use klamm_log::{Dir, File, LogError, OpenMode};
use klamm_protocol::{BrokerId, LeaderEpoch, Offset, Uuid};
use klamm_raft::ElectionState;

pub(super) const FILE_NAME: &str = "voter-checkpoint";
const MAX_BYTES: usize = 1 << 20;

/// The contents of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct VoterState {
    /// The epoch in `quorum-state`.
    pub(super) epoch: LeaderEpoch,
    /// The candidate that the node voted for in `epoch`, if any.
    pub(super) voted: Option<BrokerId>,
    /// The offset before which the log is durable.
    pub(super) flushed: Offset,
    pub(super) directory: Uuid,
    pub(super) cluster_id: String,
}

impl VoterState {
    /// Reads the file. Returns `None` if it is missing or invalid.
    pub(super) fn read(dir: &dyn Dir) -> Result<Option<Self>, LogError> {
        match dir.read_small(FILE_NAME, MAX_BYTES) {
            Ok(bytes) => Ok(bytes.and_then(|bytes| Self::decode(&bytes))),
            Err(source) => Err(io_error("read", dir.file(FILE_NAME), source)),
        }
    }

    /// A line of constant length, twice. Comparing the copies detects a torn or corrupt file.
    fn encode(&self) -> String {
        let Self {
            epoch,
            voted,
            flushed,
            directory,
            cluster_id,
        } = self;
        let (epoch, voted, flushed) = (epoch.0, voted.unwrap_or(BrokerId::NONE).0, flushed.0);
        format!("{epoch:010} {voted:010} {flushed:020} {directory} {cluster_id}\n").repeat(2)
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (line, copy) = bytes.split_at(bytes.len() / 2);
        let line = std::str::from_utf8(line).ok().filter(|_| line == copy)?;
        let mut fields = line.strip_suffix('\n')?.splitn(5, ' ');
        Some(Self {
            epoch: LeaderEpoch(fields.next()?.parse().ok()?),
            voted: BrokerId(fields.next()?.parse().ok()?).known(),
            flushed: Offset(fields.next()?.parse().ok()?),
            directory: fields.next()?.parse().ok()?,
            cluster_id: fields.next()?.to_owned(),
        })
    }
}

/// Keeps the file current. It does nothing until [`VoterCheckpoint::start`] is called, which a
/// broker never does.
#[derive(Debug, Default)]
pub(super) struct VoterCheckpoint(OnceLock<Writer>);

#[derive(Debug)]
struct Writer {
    path: PathBuf,
    file: Arc<dyn File>,
    state: Mutex<VoterState>,
}

impl VoterCheckpoint {
    /// Replaces the file's contents with the state that recovery found.
    pub(super) fn start(&self, dir: &dyn Dir, state: VoterState) -> Result<(), LogError> {
        let path = dir.file(FILE_NAME);
        // A process that was killed may have renamed `quorum-state` without flushing the directory.
        let file = dir
            .sync()
            .and_then(|()| dir.open(FILE_NAME, OpenMode::Create));
        let file = file.and_then(|file| file.set_size(state.encode().len() as u64).map(|()| file));
        let file = file.map_err(|source| io_error("create", path.clone(), source))?;
        let state = Mutex::new(state);
        self.0.get_or_init(|| Writer { path, file, state });
        self.update(|_| {})
    }

    /// Records an election state that is already durable.
    pub(super) fn set_election(&self, election: ElectionState) -> Result<(), LogError> {
        self.update(|state| {
            state.epoch = election.epoch;
            state.voted = election.voted.map(|key| key.id);
        })
    }

    /// Records the log's flushed offset.
    pub(super) fn set_flushed(&self, flushed: Offset) -> Result<(), LogError> {
        self.update(|state| state.flushed = flushed)
    }

    /// Durably lowers the flushed offset to `end`, before later records are removed from the log.
    pub(super) fn lower_flushed(&self, end: Offset) -> Result<(), LogError> {
        self.update(|state| state.flushed = state.flushed.min(end))?;
        self.0.get().map_or(Ok(()), |Writer { path, file, .. }| {
            file.sync()
                .map_err(|source| io_error("flush", path.clone(), source))
        })
    }

    fn update(&self, change: impl FnOnce(&mut VoterState)) -> Result<(), LogError> {
        let Some(Writer { path, file, state }) = self.0.get() else {
            return Ok(());
        };
        let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut state);
        let written = file.write_all(&mut [IoSlice::new(state.encode().as_bytes())], 0);
        written.map_err(|source| io_error("write", path.clone(), source))
    }
}

fn io_error(action: &'static str, file: PathBuf, source: io::Error) -> LogError {
    LogError::Io {
        action,
        file,
        source,
    }
}
