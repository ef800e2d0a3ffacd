use bytes::{Buf, Bytes};

/// The kind of an index file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexKind {
    /// Maps offsets to file positions: `.index`.
    Offset,
    /// Maps timestamps to offsets: `.timeindex`.
    Time,
    /// Lists aborted transactions: `.txnindex`.
    Transaction,
}

impl IndexKind {
    /// The size of an entry in bytes.
    pub fn entry_len(self) -> usize {
        match self {
            Self::Offset => 8,
            Self::Time => 12,
            Self::Transaction => 34,
        }
    }
}

/// An entry of an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexEntry {
    /// An offset index entry.
    Offset {
        /// The last offset of the batch.
        offset: i64,
        /// Where the batch starts in the segment, in bytes.
        position: i32,
    },
    /// A time index entry.
    Time {
        /// Milliseconds since the Unix epoch.
        timestamp: i64,
        /// The entry's offset. No record in the segment up to this offset has a timestamp greater
        /// than `timestamp`.
        offset: i64,
    },
    /// A transaction that was aborted.
    Aborted {
        /// The version of the entry.
        version: i16,
        /// The transaction's producer ID.
        producer_id: i64,
        /// The offset of the transaction's first record.
        first_offset: i64,
        /// The offset of the abort marker.
        last_offset: i64,
        /// The last stable offset at the time the transaction was aborted.
        last_stable_offset: i64,
    },
}

/// An iterator over the entries of an index file. It stops at the preallocated zeros that may
/// follow the last entry.
#[derive(Clone, Debug)]
pub struct IndexEntries {
    kind: IndexKind,
    base_offset: i64,
    rest: Bytes,
}

impl IndexEntries {
    /// Reads an index. Stored offsets are relative to `base_offset`, which is in the file name.
    pub fn new(kind: IndexKind, base_offset: i64, bytes: Bytes) -> Self {
        Self {
            kind,
            base_offset,
            rest: bytes,
        }
    }

    /// The bytes after the last entry: preallocated zeros or a truncated entry.
    pub fn rest(&self) -> &[u8] {
        &self.rest
    }

    /// Whether only zeros follow the last entry.
    pub fn is_sound(&self) -> bool {
        self.rest.iter().all(|byte| *byte == 0)
    }
}

impl Iterator for IndexEntries {
    type Item = IndexEntry;

    fn next(&mut self) -> Option<IndexEntry> {
        let len = self.kind.entry_len();
        let entry = self.rest.get(..len)?;
        if self.kind != IndexKind::Transaction && entry.iter().all(|byte| *byte == 0) {
            return None;
        }
        let mut entry = self.rest.split_to(len);
        let absolute = |relative: i32| self.base_offset.saturating_add(relative.into());
        Some(match self.kind {
            IndexKind::Offset => IndexEntry::Offset {
                offset: absolute(entry.get_i32()),
                position: entry.get_i32(),
            },
            IndexKind::Time => IndexEntry::Time {
                timestamp: entry.get_i64(),
                offset: absolute(entry.get_i32()),
            },
            IndexKind::Transaction => IndexEntry::Aborted {
                version: entry.get_i16(),
                producer_id: entry.get_i64(),
                first_offset: entry.get_i64(),
                last_offset: entry.get_i64(),
                last_stable_offset: entry.get_i64(),
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_index_parsing_stops_at_the_zero_padding() {
        let mut bytes = vec![0, 0, 0, 5, 0, 0, 1, 0, 0, 0, 0, 9, 0, 0, 2, 0];
        bytes.extend([0; 24]);
        let mut entries = IndexEntries::new(IndexKind::Offset, 100, bytes.into());
        let found: Vec<_> = entries.by_ref().collect();
        let entry = |offset, position| IndexEntry::Offset { offset, position };
        assert_eq!(found, [entry(105, 256), entry(109, 512)]);
        assert_eq!(entries.rest(), [0; 24]);
    }

    #[test]
    fn incomplete_index_entry_is_not_parsed() {
        for kind in [IndexKind::Offset, IndexKind::Time, IndexKind::Transaction] {
            let len = kind.entry_len();
            let bytes = vec![1; len + len - 1];
            let mut entries = IndexEntries::new(kind, 0, bytes.into());
            assert_eq!(entries.by_ref().count(), 1);
            assert_eq!(entries.rest().len(), len - 1);
        }
    }
}
