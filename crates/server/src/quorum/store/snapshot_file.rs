//! Reads and validates snapshot files.
//!
//! A node discards a fetched snapshot that is invalid, and tries again. A leader validates each
//! snapshot that it serves, and replaces a damaged one once its log has a newer record. Retention
//! skips damaged snapshots.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use klamm_log::{Dir, LogError, OsDir, Snapshot, SnapshotId};
use klamm_metadata::{MetadataVersion, Record};
use klamm_protocol::records::{ControlKey, ControlType, DecompressLimit, RecordBatch};
use thiserror::Error;

use super::{OLD_BOOTSTRAP, REPLAY_BYTES, StoreError, damaged, replay, replay_error};

/// The maximum size of a legacy bootstrap file.
const MAX_BOOTSTRAP_BYTES: usize = 64 << 20;

/// Why a snapshot cannot be used.
#[derive(Debug, Error)]
pub(crate) enum Defect {
    #[error("the snapshot was deleted")]
    Missing,
    #[error("the snapshot is empty")]
    Empty,
    #[error("the snapshot has no header")]
    NoHeader,
    #[error("the snapshot is truncated: it has no footer")]
    NoFooter,
    #[error("the snapshot has no metadata.version")]
    NoMetadataVersion,
    /// A batch is corrupt, or an I/O error occurred.
    #[error("{}", without_advice(.0))]
    Unreadable(#[from] StoreError),
}

impl Defect {
    /// The error for a local snapshot that the node cannot do without.
    pub(crate) fn into_error(self, file: PathBuf) -> StoreError {
        match self {
            Self::Unreadable(error) => error,
            defect => damaged(file, defect),
        }
    }
}

/// A corrupt snapshot needs no disk replacement if it is obsolete or came from another node.
fn without_advice(error: &StoreError) -> String {
    match error {
        StoreError::Log(LogError::Corrupt {
            position, damage, ..
        }) => format!("the snapshot is corrupt at byte {position}: {damage}"),
        error => error.to_string(),
    }
}

/// Checks that a snapshot is intact and complete. CRCs alone miss a file that is empty or ends
/// between two batches.
pub(crate) fn validate(snapshot: &Snapshot) -> Result<(), Defect> {
    visit(snapshot, |_| Ok(()))
}

/// Visits a snapshot's batches and validates it. On an error, the visited batches must be
/// discarded.
pub(super) fn visit(
    snapshot: &Snapshot,
    mut visit: impl FnMut(&RecordBatch) -> Result<(), StoreError>,
) -> Result<(), Defect> {
    let mut outline = Outline::default();
    let mut position = 0;
    loop {
        let bytes = snapshot
            .batches(position, REPLAY_BYTES)
            .map_err(StoreError::from)?;
        if bytes.is_empty() {
            break;
        }
        position += bytes.len() as u64;
        for batch in replay::batches(bytes) {
            let batch = batch.map_err(replay_error(snapshot.path()))?;
            outline.add(&batch);
            visit(&batch)?;
        }
    }
    match outline {
        _ if snapshot.is_empty() => Err(Defect::Empty),
        Outline {
            has_header: false, ..
        } => Err(Defect::NoHeader),
        Outline {
            has_footer: false, ..
        } => Err(Defect::NoFooter),
        // Beside a `bootstrap.checkpoint`, the bootstrap snapshot has only control records.
        Outline {
            has_version: false, ..
        } if snapshot.id() != SnapshotId::BOOTSTRAP => Err(Defect::NoMetadataVersion),
        _ => Ok(()),
    }
}

/// Reads and validates `bootstrap.checkpoint` in the directory `root`. A missing file has no
/// batches.
pub(super) fn read_old_bootstrap(root: &Path) -> Result<Vec<RecordBatch>, StoreError> {
    let path = root.join(OLD_BOOTSTRAP);
    let bytes = OsDir::open(root)
        .and_then(|dir| <dyn Dir>::read_small(&*dir, OLD_BOOTSTRAP, MAX_BOOTSTRAP_BYTES));
    let bytes = match bytes {
        Ok(Some(bytes)) => Bytes::from(bytes),
        Ok(None) => return Ok(Vec::new()),
        Err(source) => return Err(StoreError::Io { path, source }),
    };
    let batches: Vec<RecordBatch> = replay::batches(bytes.clone())
        .map_while(|batch| batch.ok().filter(|batch| batch.verify_crc().is_ok()))
        .collect();
    let mut outline = Outline::default();
    batches.iter().for_each(|batch| outline.add(batch));
    let len: usize = batches.iter().map(|batch| batch.bytes().len()).sum();
    // Old releases of Apache Kafka wrote neither a header nor a footer.
    if len < bytes.len() || !outline.has_version || outline.has_header != outline.has_footer {
        let problem =
            format!("the file is truncated or corrupt at byte {len}; format the directory again");
        return Err(LogError::Unreadable {
            file: path,
            problem,
        }
        .into());
    }
    Ok(batches)
}

/// The records that every snapshot must have.
#[derive(Default)]
struct Outline {
    has_header: bool,
    has_version: bool,
    /// Whether the latest record is a footer.
    has_footer: bool,
}

impl Outline {
    /// Ignores a record that cannot be decoded. It may be of a later release, which replay reports.
    fn add(&mut self, batch: &RecordBatch) {
        self.has_footer = false;
        let is_control = batch.header().attributes.is_control();
        if !is_control && self.has_version {
            return;
        }
        let Ok(records) = batch.records(DecompressLimit::DEFAULT) else {
            return;
        };
        for record in records.iter().flatten() {
            if is_control {
                let kind = ControlKey::parse(record.key()).ok().map(|key| key.kind);
                self.has_header |= kind == Some(ControlType::SnapshotHeader);
                self.has_footer = kind == Some(ControlType::SnapshotFooter);
            } else if let Ok(Record::FeatureLevel(level)) =
                Record::decode(&record.value_bytes().unwrap_or_default())
                && &*level.name == MetadataVersion::FEATURE
            {
                self.has_version = true;
                return;
            }
        }
    }
}
