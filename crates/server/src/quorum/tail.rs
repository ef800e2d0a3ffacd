//! An in-memory cache of the end of the metadata log.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use klamm_protocol::Offset;
use klamm_raft::{Append, AppendId};

use super::replay::batches;

/// How many bytes of records stay cached after they are written to disk. Caught-up followers fetch
/// from this cache.
const KEPT_BYTES: usize = 4 << 20;
/// The maximum number of bytes that a read copies to concatenate several cached appends. Larger
/// appends are returned one at a time without copying, so all followers share the same buffer.
const MAX_JOINED_BYTES: usize = 256 << 10;

/// An in-memory cache of the end of the metadata log. It holds every append that is not on disk
/// yet, plus the most recently written appends.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    chunks: VecDeque<Append>,
    bytes: usize,
    /// The latest append that has been written to the log files. All earlier appends are written
    /// too.
    written: Option<AppendId>,
}

impl Tail {
    /// Caches an append that has not been written to disk yet.
    pub(crate) fn push(&mut self, mut append: Append) {
        // Fetched batches are a slice of a read buffer, which can be a hundred times their size.
        // The cache must not keep memory alive that it does not count.
        if append.batches.len() < MAX_JOINED_BYTES {
            append.batches = Bytes::copy_from_slice(&append.batches);
        }
        self.bytes += append.batches.len();
        self.chunks.push_back(append);
        self.evict();
    }

    /// Marks an append and all earlier ones as written.
    pub(crate) fn written(&mut self, id: AppendId) {
        self.written = self.written.max(Some(id));
        self.evict();
    }

    fn evict(&mut self) {
        while self.bytes > KEPT_BYTES
            && let Some(first) = self.chunks.front()
            && Some(first.id) <= self.written
        {
            self.bytes -= first.batches.len();
            self.chunks.pop_front();
        }
    }

    /// Empties the whole cache when the log is truncated. All cached appends must already be on
    /// disk.
    ///
    /// The truncation offset can fall in the middle of an append. Dropping that append but keeping
    /// the appends before it would leave a gap in the cached offsets.
    pub(crate) fn clear(&mut self) {
        self.chunks.clear();
        self.bytes = 0;
    }

    /// Reads up to `max_bytes`, but at least the batch that contains `from`. Returns `None` if that
    /// batch is not in memory.
    pub(crate) fn read(&self, from: Offset, max_bytes: usize) -> Option<Bytes> {
        let at = self.chunks.partition_point(|chunk| chunk.end <= from);
        let first = self.chunks.get(at).filter(|chunk| chunk.base <= from)?;
        let mut found = batches_from(first, from)?;
        if found.len() >= max_bytes {
            return Some(found.slice(..whole_batches(&found, max_bytes)));
        }
        let mut rest = self.chunks.range(at + 1..).peekable();
        let limit = max_bytes.min(MAX_JOINED_BYTES);
        let fits = |found: &[u8], next: &Append| found.len() + next.batches.len() <= limit;
        if rest.peek().is_some_and(|next| fits(&found, next)) {
            let mut joined = BytesMut::from(found);
            while let Some(next) = rest.next_if(|next| fits(&joined, next)) {
                joined.extend_from_slice(&next.batches);
            }
            found = joined.freeze();
        }
        Some(found)
    }
}

/// The bytes of an append, starting at the batch that contains `from`.
fn batches_from(chunk: &Append, from: Offset) -> Option<Bytes> {
    let mut position = 0;
    for batch in batches(chunk.batches.clone()) {
        let batch = batch.ok()?;
        if batch.header().last_offset() >= from {
            return Some(chunk.batches.slice(position..));
        }
        position += batch.bytes().len();
    }
    None
}

/// The total size of the leading batches that fit in `max_bytes`. The first batch is included even
/// if it is larger.
fn whole_batches(bytes: &Bytes, max_bytes: usize) -> usize {
    let lens = batches(bytes.clone()).map_while(|batch| Some(batch.ok()?.bytes().len()));
    let mut end = 0;
    for len in lens {
        if end > 0 && end + len > max_bytes {
            break;
        }
        end += len;
    }
    end
}

#[cfg(test)]
mod tests {
    use super::*;
    use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord};

    /// An append of batches of one record each, with about `len` bytes of value.
    fn append(id: u64, base: i64, count: i64, len: usize) -> Append {
        let mut bytes = BytesMut::new();
        for offset in base..base + count {
            let mut batch = BatchBuilder::new(BatchOptions {
                base_offset: Offset(offset),
                ..BatchOptions::default()
            });
            let value = vec![0; len];
            let record = NewRecord {
                value: Some(&value),
                ..NewRecord::default()
            };
            batch.append(&record).unwrap();
            bytes.extend_from_slice(batch.finish().unwrap().bytes());
        }
        Append {
            id: AppendId(id),
            base: Offset(base),
            end: Offset(base + count),
            batches: bytes.freeze(),
        }
    }

    fn offsets(bytes: Bytes) -> Vec<i64> {
        batches(bytes)
            .map(|batch| batch.unwrap().header().base_offset.0)
            .collect()
    }

    #[test]
    fn metadata_log_tail_cache_returns_whole_batches_up_to_max_bytes() {
        let mut tail = Tail::default();
        assert_eq!(tail.read(Offset(0), 1000), None);
        tail.push(append(1, 10, 2, 10));
        tail.push(append(2, 12, 3, 10));
        tail.push(append(3, 15, 1, 10));
        assert_eq!(tail.read(Offset(9), 1000), None);
        assert_eq!(tail.read(Offset(16), 1000), None);
        let all = |from, max| offsets(tail.read(Offset(from), max).unwrap());
        assert_eq!(all(10, 10_000), [10, 11, 12, 13, 14, 15]);
        assert_eq!(all(13, 10_000), [13, 14, 15]);
        let one = append(9, 0, 1, 10).batches.len();
        assert_eq!(
            all(10, 1),
            [10],
            "a read must return the first batch even if it exceeds max_bytes"
        );
        assert_eq!(
            all(12, one * 2),
            [12, 13],
            "a read must return only whole batches"
        );
        assert_eq!(all(13, one * 2), [13, 14]);
        assert_eq!(all(14, one * 2), [14, 15]);
    }

    #[test]
    fn log_tail_cache_shares_a_large_append_between_readers_without_copying() {
        let mut tail = Tail::default();
        tail.push(append(1, 0, 1, MAX_JOINED_BYTES));
        tail.push(append(2, 1, 1, 10));
        let [first, second] = [(); 2].map(|()| tail.read(Offset(0), usize::MAX).unwrap());
        assert_eq!(first.as_ptr(), second.as_ptr());
    }

    #[test]
    fn log_tail_cache_does_not_retain_the_network_buffer_of_a_small_append() {
        let mut fetched = append(1, 0, 1, 10);
        let buffer = Bytes::from([&fetched.batches, &[0; 8192][..]].concat());
        fetched.batches = buffer.slice(..fetched.batches.len());
        let mut tail = Tail::default();
        tail.push(fetched);
        assert!(buffer.is_unique());
        assert_eq!(offsets(tail.read(Offset(0), 1000).unwrap()), [0]);
    }

    #[test]
    fn log_tail_cache_evicts_only_appends_that_were_written_to_disk() {
        let mut tail = Tail::default();
        let len = KEPT_BYTES / 2;
        for id in 1..=4 {
            tail.push(append(id, id as i64, 1, len));
        }
        assert!(tail.read(Offset(1), 1).is_some());
        tail.written(AppendId(2));
        assert!(tail.read(Offset(2), 1).is_none());
        assert!(tail.read(Offset(3), 1).is_some());
        tail.written(AppendId(4));
        assert!(tail.bytes <= KEPT_BYTES);
        assert!(tail.read(Offset(4), 1).is_some());
    }

    #[test]
    fn metadata_log_tail_cache_does_not_return_records_cached_before_it_was_cleared() {
        let mut tail = Tail::default();
        tail.push(append(1, 0, 2, 10));
        tail.push(append(2, 2, 2, 10));
        tail.clear();
        tail.push(append(3, 3, 1, 10));
        assert_eq!(tail.read(Offset(1), 10_000), None);
        assert_eq!(offsets(tail.read(Offset(3), 10_000).unwrap()), [3]);
    }
}
