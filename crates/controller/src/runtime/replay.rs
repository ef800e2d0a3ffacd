//! Builds an image incrementally from the metadata log.

use std::ops::Range;

use klamm_metadata::{Image, Loader, Record};
use klamm_protocol::Offset;
use klamm_raft::{OffsetAndEpoch, Raft, Storage};

/// Raft storage whose metadata records can be read back.
pub trait MetadataStorage: Storage {
    /// Reads the snapshot `id` into a new metadata loader.
    fn load_snapshot(&mut self, id: OffsetAndEpoch) -> Result<Loader, Self::Error>;

    /// Applies the log batches in `range` to `loader`, including batches that are not flushed yet.
    /// Returns their size in bytes.
    fn replay(&mut self, range: Range<Offset>, loader: &mut Loader) -> Result<u64, Self::Error>;

    /// The initial records of a new cluster, written when the metadata directory was formatted.
    fn bootstrap_records(&mut self) -> Result<Vec<Record>, Self::Error>;
}

/// The metadata that results from applying all log records before the offset `end`.
#[derive(Clone, Debug, Default)]
pub(super) struct Replay {
    pub(super) loader: Loader,
    pub(super) end: Offset,
}

impl Replay {
    pub(super) fn new(image: Image, end: Offset) -> Self {
        let loader = Loader::new(image);
        Self { loader, end }
    }

    /// Replays the metadata log up to the offset `end`, and returns the number of log bytes
    /// applied. First loads the latest snapshot if it is newer than the state replayed so far.
    pub(super) fn advance<S: MetadataStorage>(
        &mut self,
        end: Offset,
        raft: &Raft,
        storage: &mut S,
    ) -> Result<u64, S::Error> {
        if let Some(id) = raft.log().latest_snapshot()
            && id.offset > self.end
        {
            self.loader = storage.load_snapshot(id)?;
            self.end = id.offset;
        }
        if end <= self.end {
            return Ok(0);
        }
        let bytes = storage.replay(self.end..end, &mut self.loader)?;
        self.end = end;
        Ok(bytes)
    }
}
