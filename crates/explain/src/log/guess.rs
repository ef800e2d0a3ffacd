use super::{Batch, Content, Cutter, Entry};
use crate::{Contents, Options};

/// The limits on the bytes and records sampled to detect a segment's record format.
const MAX_BYTES: usize = 1 << 20;
const MAX_RECORDS: usize = 20;

impl Contents {
    /// Detects which internal topic a segment belongs to, by decoding its first records in each
    /// topic's format. Returns [`Contents::Opaque`] unless exactly one format decodes them all.
    pub fn guess(segment: &[u8]) -> Self {
        let mut cutter = Cutter::default();
        cutter.feed(&segment[..segment.len().min(MAX_BYTES)]);
        let mut batches = Vec::new();
        while let Some(piece) = cutter.next_batch() {
            batches.push(piece.bytes);
        }
        let fits = |contents: &Self| {
            let mut records = 0;
            for bytes in &batches {
                if records >= MAX_RECORDS {
                    break;
                }
                let Ok(batch) = Batch::new(bytes.clone(), *contents, false) else {
                    return false;
                };
                let read = batch.entries(&Options::default(), &mut |entry| {
                    if entry.is_control {
                        return Ok(());
                    }
                    records += 1;
                    if entry.is_whole() { Ok(()) } else { Err(()) }
                });
                if read != Ok(None) {
                    return false;
                }
            }
            records > 0
        };
        let mut fitting = Self::TOPICS
            .iter()
            .map(|(contents, _)| *contents)
            .filter(fits);
        match (fitting.next(), fitting.next()) {
            (Some(contents), None) => contents,
            _ => Self::Opaque,
        }
    }
}

impl Entry {
    /// Whether the key and value decoded without errors or notices. Either the key or the value may
    /// be null, but not both.
    fn is_whole(&self) -> bool {
        let is_whole = |content: &Content| match content {
            Content::Opened(tree) => tree.problems.is_empty(),
            _ => false,
        };
        let has_no_value = matches!(self.value, Content::Null);
        match self.key {
            Content::Null => is_whole(&self.value),
            _ => is_whole(&self.key) && (has_no_value || is_whole(&self.value)),
        }
    }
}
