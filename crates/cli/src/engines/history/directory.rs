//! Reads a metadata log directory without locking or modifying it.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use klamm_explain::log::{Cutter, Tail};
use klamm_metadata::Image;
use klamm_protocol::records::RecordBatch;
use klamm_raft::METADATA_TOPIC;

use super::filter::Filter;
use super::range::Source;
use super::replay::{History, Replay};
use crate::connect::metadata_log::{ReplayError, SnapshotLoader};
use crate::ui::errors::Problem;
use crate::ui::output::Output;

const CHUNK_BYTES: usize = 1 << 20;
const DIR_HINT: &str = "set --dir to a node's metadata.log.dir, or to the first of its log.dirs";

/// Reads the history of leader changes from a metadata log directory. If a batch is unreadable,
/// returns the history up to that batch together with the error.
pub(crate) fn read(
    dir: &Path,
    filter: &Filter,
    out: &Output,
) -> Result<(History, Option<Problem>), Problem> {
    let now = Timestamp::now();
    let files = LogFiles::list(dir).map_err(|error| {
        Problem::misuse(format!("failed to list {}", dir.display()))
            .because(error.to_string())
            .next(DIR_HINT)
    })?;
    let mut replay = match files.segments.keys().next() {
        Some(0) => Replay::new(Image::new(), 0, filter),
        Some(&base) => {
            let (&offset, path) = files.snapshots.range(base..).next().ok_or_else(|| {
                corrupt(
                    dir,
                    format!("no snapshot covers the records before offset {base}"),
                )
            })?;
            Replay::new(read_snapshot(path)?, offset, filter)
        }
        None => {
            let message = format!("no metadata log segments in {}", dir.display());
            return Err(Problem::misuse(message).next(DIR_HINT));
        }
    };
    let last = files.segments.values().next_back();
    let result =
        files
            .segments
            .values()
            .try_for_each(|path| match read_segment(path, &mut replay)? {
                None | Some(Tail::Zeros { .. }) => Ok(()),
                Some(Tail::Cut { piece, .. }) if Some(path) == last => {
                    let (path, at) = (path.display(), piece.at);
                    out.warn(&format!(
                        "ignoring an incomplete batch at byte {at} of {path}"
                    ));
                    Ok(())
                }
                Some(Tail::Cut { piece, .. }) => Err(corrupt(
                    path,
                    format!("byte {}: incomplete batch", piece.at),
                )),
                Some(Tail::Broken { at, why, .. }) => {
                    Err(corrupt(path, format!("byte {at}: {why}")))
                }
            });
    Ok((replay.finish(Source::Directory, now), result.err()))
}

/// Segments by base offset, and snapshots by end offset.
#[derive(Default)]
struct LogFiles {
    segments: BTreeMap<i64, PathBuf>,
    snapshots: BTreeMap<i64, PathBuf>,
}

impl LogFiles {
    fn list(dir: &Path) -> io::Result<Self> {
        let nested = dir.join(format!("{METADATA_TOPIC}-0"));
        let mut files = Self::default();
        for entry in fs::read_dir(if nested.is_dir() { &nested } else { dir })? {
            let entry = entry?;
            let name = entry.file_name().display().to_string();
            let Some((offset, suffix)) = split_offset(&name) else {
                continue;
            };
            if suffix == ".log" {
                files.segments.insert(offset, entry.path());
            } else if suffix.starts_with('-') && suffix.ends_with(".checkpoint") {
                files.snapshots.insert(offset, entry.path());
            }
        }
        Ok(files)
    }
}

/// Splits the name of a segment or snapshot into its leading 20-digit offset and the rest.
fn split_offset(name: &str) -> Option<(i64, &str)> {
    let (digits, suffix) = name
        .split_at_checked(20)
        .filter(|(digits, _)| digits.bytes().all(|byte| byte.is_ascii_digit()))?;
    Some((digits.parse().ok()?, suffix))
}

fn read_snapshot(path: &Path) -> Result<Image, Problem> {
    let mut loader = SnapshotLoader::default();
    read_chunks(path, |chunk| {
        loader.feed(chunk).map_err(|error| corrupt(path, error))
    })?;
    loader.finish().map_err(|error| corrupt(path, error))
}

fn read_segment(path: &Path, replay: &mut Replay<'_>) -> Result<Option<Tail>, Problem> {
    let mut cutter = Cutter::default();
    read_chunks(path, |chunk| {
        cutter.feed(chunk);
        while let Some(piece) = cutter.next_batch() {
            RecordBatch::parse(piece.bytes)
                .map_err(ReplayError::from)
                .and_then(|batch| replay.batch(&batch))
                .map_err(|error| corrupt(path, format!("byte {}: {error}", piece.at)))?;
        }
        Ok(())
    })?;
    Ok(cutter.finish())
}

/// Reads a file up to its current length, so that concurrent appends cannot prolong the read.
fn read_chunks(
    path: &Path,
    mut consume: impl FnMut(&[u8]) -> Result<(), Problem>,
) -> Result<(), Problem> {
    let unreadable = |error: io::Error| {
        Problem::failure(format!("failed to read {}", path.display()))
            .because(error.to_string())
            .next(match error.kind() {
                io::ErrorKind::NotFound => "retention may have just deleted the file: try again",
                _ => "check the file's permissions and its disk",
            })
    };
    let file = File::open(path).map_err(unreadable)?;
    let len = file.metadata().map_err(unreadable)?.len();
    let mut file = file.take(len);
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        match file.read(&mut chunk).map_err(unreadable)? {
            0 => return Ok(()),
            read => consume(&chunk[..read])?,
        }
    }
}

fn corrupt(path: &Path, cause: impl Display) -> Problem {
    Problem::failure(format!("failed to replay {}", path.display()))
        .because(cause.to_string())
        .next("read another node's metadata log, or inspect this one with klamm explain")
}
