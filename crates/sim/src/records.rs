//! Reads metadata records from a simulated disk.

use std::ops::Range;

use klamm_metadata::{Loader, Record};
use klamm_protocol::Offset;
use klamm_protocol::records::{DecompressLimit, RecordBatch};

use crate::disk::Disk;

/// The metadata records of a batch.
pub(crate) fn records_of(batch: &RecordBatch) -> Result<Vec<Record>, String> {
    if batch.header().attributes.is_control() {
        return Ok(Vec::new());
    }
    let invalid = |error: &dyn std::fmt::Display| format!("failed to decode a record: {error}");
    let records = batch.records(DecompressLimit::DEFAULT);
    let mut decoded = Vec::new();
    for record in &records.map_err(|error| invalid(&error))? {
        let record = record.map_err(|error| invalid(&error))?;
        let value = record.value_bytes().unwrap_or_default();
        decoded.push(Record::decode(&value).map_err(|error| invalid(&error))?);
    }
    Ok(decoded)
}

/// Applies the batches in `range`, and returns their size in bytes.
pub(crate) fn replay(
    disk: &Disk,
    range: Range<Offset>,
    loader: &mut Loader,
) -> Result<u64, String> {
    let mut bytes = 0;
    for batch in disk.between(range.start, range.end) {
        bytes += batch.bytes().len() as u64;
        for record in records_of(batch)? {
            let applied = loader.apply(record);
            applied.map_err(|error| format!("failed to apply a record: {error}"))?;
        }
    }
    Ok(bytes)
}
