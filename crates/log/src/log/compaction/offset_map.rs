//! The latest offset of each key in the dirty part of a log.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use klamm_protocol::Offset;
use klamm_protocol::records::{BatchHeader, RecordBatch, RecordsError};

use crate::segment::STORED_BATCH_LIMIT;

/// The peak memory per hash table bucket, in bytes. A bucket takes 25 bytes, and the table needs
/// 50% more while it is being resized.
const BUCKET_BYTES: usize = 38;

/// Maps each record key to its latest offset.
///
/// Keys are stored as 128-bit hashes, so memory use does not depend on key length. The hash is
/// randomly seeded, so a producer cannot craft a collision that would delete another key's records.
#[derive(Debug)]
pub(super) struct OffsetMap {
    offsets: HashMap<[u64; 2], Offset>,
    hasher: RandomState,
    max_keys: usize,
}

impl OffsetMap {
    /// Creates a map that grows on demand, up to `max_bytes`.
    pub(super) fn new(max_bytes: usize) -> Self {
        // A table has a power of two of buckets, and fills seven eighths of them.
        let buckets = 1 << (max_bytes / BUCKET_BYTES).max(8).ilog2();
        Self {
            offsets: HashMap::new(),
            hasher: RandomState::new(),
            max_keys: buckets / 8 * 7,
        }
    }

    /// Whether the map has room for all keys of a batch. An empty map accepts a batch of any size,
    /// so that every compaction pass makes progress.
    pub(super) fn has_room_for(&self, batch: &BatchHeader) -> bool {
        let keys = self.offsets.len();
        keys == 0 || keys + batch.record_count.unsigned_abs() as usize <= self.max_keys
    }

    pub(super) fn insert(&mut self, batch: &RecordBatch) -> Result<(), RecordsError> {
        for record in &batch.records(STORED_BATCH_LIMIT)? {
            let record = record?;
            if let Some(key) = record.key() {
                self.offsets.insert(self.digest(key), record.offset());
            }
        }
        Ok(())
    }

    /// Whether `key` has a record after `offset`.
    pub(super) fn supersedes(&self, key: &[u8], offset: Offset) -> bool {
        self.offsets
            .get(&self.digest(key))
            .is_some_and(|latest| *latest > offset)
    }

    fn digest(&self, key: &[u8]) -> [u64; 2] {
        [0u8, 1].map(|half| self.hasher.hash_one((half, key)))
    }
}
