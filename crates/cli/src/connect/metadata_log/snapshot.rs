use klamm_explain::log::Cutter;
use klamm_metadata::{Image, Record};
use klamm_protocol::records::{ControlKey, ControlType, DecompressLimit, RecordBatch};

use super::ReplayError;

/// Builds a metadata image from a KRaft snapshot that is fed to it in chunks.
#[derive(Default)]
pub(crate) struct SnapshotLoader {
    cutter: Cutter,
    loader: klamm_metadata::SnapshotLoader,
    has_footer: bool,
}

impl SnapshotLoader {
    pub(crate) fn feed(&mut self, chunk: &[u8]) -> Result<(), ReplayError> {
        self.cutter.feed(chunk);
        while let Some(piece) = self.cutter.next_batch() {
            let batch = RecordBatch::parse(piece.bytes)?;
            batch.verify_crc()?;
            for record in batch.records(DecompressLimit::DEFAULT)?.iter() {
                let record = record?;
                if batch.header().attributes.is_control() {
                    let key = ControlKey::parse(record.key())?;
                    self.has_footer = key.kind == ControlType::SnapshotFooter;
                } else {
                    let value = record.value_bytes().unwrap_or_default();
                    self.loader.apply(Record::decode(&value)?)?;
                }
            }
        }
        Ok(())
    }

    pub(crate) fn finish(self) -> Result<Image, ReplayError> {
        if self.has_footer && self.cutter.finish().is_none() {
            Ok(self.loader.finish()?)
        } else {
            Err(ReplayError::IncompleteSnapshot)
        }
    }
}
