//! Discovery of segment files when a log is opened.

use std::collections::BTreeMap;

use klamm_protocol::Offset;

use super::compaction::swap;
use crate::error::LogError;
use crate::files::LogFiles;
use crate::names::{Kind, OFFSET_DIGITS, PENDING, number};
use crate::segment::Segment;
use crate::storage::OpenMode;
use crate::transaction_index::TransactionIndex;

/// The segment files in a log's directory.
pub(super) struct Discovered {
    /// The segments, oldest first.
    pub(super) segments: Vec<Segment>,
    /// The `.log.pending` segments, left by segment rolls that did not complete, oldest first.
    pub(super) pending: Vec<Segment>,
    pub(super) transactions: TransactionIndex,
}

/// Lists the segments, after completing any interrupted compaction. Deletes orphaned and temporary
/// files.
pub(super) fn find_segments(files: &LogFiles) -> Result<Discovered, LogError> {
    let dir = &files.dir;
    let mut names = files.names()?;
    if swap::recover(files, &names)? {
        names = files.names()?;
    }
    let mut pending = Vec::new();
    let mut found: BTreeMap<Offset, Vec<Kind>> = BTreeMap::new();
    let mut leftover = Vec::new();
    for name in names {
        if let Some((base, Kind::Log)) = name.strip_suffix(PENDING).and_then(Kind::parse) {
            let len = dir
                .open(&name, OpenMode::Existing)
                .and_then(|file| file.size());
            let len = len.map_err(LogError::io("open", dir.file(&name)))?;
            pending.push(Segment { base, len });
            continue;
        }
        match Kind::parse(&name) {
            Some((base, kind)) => found.entry(base).or_default().push(kind),
            None if is_leftover(&name) => leftover.push(name),
            None => {}
        }
    }
    pending.sort_by_key(|segment| segment.base);
    let mut transactions = TransactionIndex::default();
    let mut segments = Vec::new();
    for (base, kinds) in found {
        if !kinds.contains(&Kind::Log) {
            // A producer snapshot at the log end offset has no matching segment.
            let orphans = kinds.iter().filter(|&&kind| kind != Kind::ProducerSnapshot);
            leftover.extend(orphans.map(|kind| kind.name(base)));
            continue;
        }
        let len = files.file(base, Kind::Log).and_then(|file| file.size());
        let len = len.map_err(LogError::io("open", dir.file(&Kind::Log.name(base))))?;
        segments.push(Segment { base, len });
        if kinds.contains(&Kind::TransactionIndex) {
            transactions.load(files, base)?;
        }
    }
    for name in leftover {
        files.remove_named(&name)?;
    }
    Ok(Discovered {
        segments,
        pending,
        transactions,
    })
}

/// Whether a file is left over from an operation interrupted by a crash or shutdown.
fn is_leftover(name: &str) -> bool {
    let segment = name.split_once('.').is_some_and(|(offset, _)| {
        offset.len() == OFFSET_DIGITS && number::<i64>(offset).is_some()
    });
    let is_temporary = [".deleted", ".cleaned", ".tmp", PENDING]
        .iter()
        .any(|suffix| name.ends_with(suffix));
    is_temporary && (segment || name == "leader-epoch-checkpoint.tmp")
}
