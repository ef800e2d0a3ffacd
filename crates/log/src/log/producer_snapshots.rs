//! Producer state snapshot files.

use std::io::IoSlice;

use bytes::Bytes;
use klamm_protocol::Offset;

use super::Log;
use crate::error::LogError;
use crate::names::Kind;

/// The maximum producer snapshot size: about 2.8 million producers.
const MAX_LEN: usize = 128 * 1024 * 1024;

/// Producer state snapshots (`<offset>.snapshot`). The log treats their contents as opaque and only
/// ensures that none covers records past the log end offset.
impl Log {
    /// Lists the snapshot offsets in order. A snapshot covers all records before its offset.
    pub fn producer_snapshots(&self) -> Result<Vec<Offset>, LogError> {
        let names = self.files.names()?;
        let offset = |name: &String| match Kind::parse(name) {
            Some((offset, Kind::ProducerSnapshot)) => Some(offset),
            _ => None,
        };
        let mut offsets: Vec<Offset> = names.iter().filter_map(offset).collect();
        offsets.sort_unstable();
        Ok(offsets)
    }

    /// The bytes of a snapshot; `None` if there is none at this offset.
    pub fn read_producer_snapshot(&self, offset: Offset) -> Result<Option<Bytes>, LogError> {
        let name = Kind::ProducerSnapshot.name(offset);
        let dir = &self.files.dir;
        let read = dir.read_small(&name, MAX_LEN);
        let read = read.map_err(LogError::io("read", dir.file(&name)))?;
        Ok(read.map(Bytes::from))
    }

    /// Durably writes a producer snapshot at `offset`, which must not exceed the log end offset.
    pub fn write_producer_snapshot(&self, offset: Offset, bytes: &[u8]) -> Result<(), LogError> {
        self.check()?;
        if offset > self.end {
            return Err(LogError::OffsetOutOfRange {
                offset,
                start: self.start,
                end: self.end,
            });
        }
        let name = Kind::ProducerSnapshot.name(offset);
        let dir = &self.files.dir;
        let written = dir.replace(&name, bytes);
        written.map_err(LogError::io("write", dir.file(&name)))
    }

    /// Writes a producer snapshot, which becomes visible only once the transaction index is durable
    /// up to `offset`. If a segment roll at `offset` is still waiting for its fsyncs, the snapshot
    /// is fsynced later, together with that roll.
    pub fn save_producer_snapshot(&mut self, offset: Offset, bytes: &[u8]) -> Result<(), LogError> {
        self.check()?;
        let Some(roll) = self
            .rolls
            .iter_mut()
            .find(|roll| roll.base == offset && !roll.is_renamed)
        else {
            self.complete_rolls(offset)?;
            self.flush_transaction_index()?;
            return self.write_producer_snapshot(offset, bytes);
        };
        roll.has_snapshot = true;
        self.files.set_pending(offset, Kind::ProducerSnapshot);
        let written = self
            .files
            .empty(offset, Kind::ProducerSnapshot)
            .and_then(|file| file.write_all(&mut [IoSlice::new(bytes)], 0))
            .map_err(self.files.error("write", offset, Kind::ProducerSnapshot));
        self.or_failed(written)
    }

    /// Deletes the snapshots that `keep` rejects and returns their number.
    pub fn retain_producer_snapshots(
        &self,
        keep: impl Fn(Offset) -> bool,
    ) -> Result<usize, LogError> {
        let offsets = self.producer_snapshots()?;
        let gone = offsets.into_iter().filter(|offset| !keep(*offset));
        let mut removed = 0;
        for offset in gone {
            let outcome = self.files.remove(offset, Kind::ProducerSnapshot);
            let name = Kind::ProducerSnapshot.name(offset);
            outcome.map_err(LogError::io("remove", self.files.dir.file(&name)))?;
            removed += 1;
        }
        Ok(removed)
    }
}
