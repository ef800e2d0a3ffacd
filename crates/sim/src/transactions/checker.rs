//! Compares what producers observed with what a `read_committed` consumer would read.

use std::collections::BTreeMap;

use klamm_protocol::records::{ControlKey, ControlType, DecompressLimit};

use super::partitions::DataPartition;

#[derive(Debug)]
pub(super) struct Transaction {
    /// The partitions that the transaction writes to, in ascending order. Each gets one record.
    pub(super) partitions: Vec<usize>,
    /// Whether the producer requested a commit before it was fenced.
    pub(super) may_commit: bool,
    /// Whether the coordinator acknowledged the commit.
    pub(super) is_acknowledged: bool,
}

/// All transactions that producers started in a run. Each produced record identifies its
/// transaction by storing an index into this list in its timestamp field.
#[derive(Debug, Default)]
pub(super) struct History(pub(super) Vec<Transaction>);

impl History {
    pub(super) fn check(&self, partitions: &[DataPartition]) -> Result<(), String> {
        let mut visible_in = vec![Vec::new(); self.0.len()];
        for (index, partition) in partitions.iter().enumerate() {
            for transaction in read_committed(partition)? {
                visible_in[transaction].push(index);
            }
        }
        for (transaction, visible_in) in self.0.iter().zip(visible_in) {
            let is_valid = match visible_in.is_empty() {
                true => !transaction.is_acknowledged,
                false => transaction.may_commit && visible_in == transaction.partitions,
            };
            if !is_valid {
                return Err(format!("{transaction:?} is visible in {visible_in:?}"));
            }
        }
        Ok(())
    }
}

/// Reads a partition as a `read_committed` consumer does, and returns each visible record's
/// transaction as an index into `History`. Fails if a transaction is still open.
fn read_committed(partition: &DataPartition) -> Result<Vec<usize>, String> {
    let mut open: BTreeMap<i64, Vec<usize>> = BTreeMap::new();
    let mut committed = Vec::new();
    for batch in &partition.batches {
        let header = batch.header();
        if !header.attributes.is_control() {
            open.entry(header.producer_id)
                .or_default()
                .push(header.max_timestamp as usize);
            continue;
        }
        let ended = open.remove(&header.producer_id).unwrap_or_default();
        let commit = ControlKey::new(ControlType::Commit).to_bytes();
        let records = batch
            .records(DecompressLimit::DEFAULT)
            .expect("markers are valid");
        if records.iter().flatten().any(|it| it.key() == Some(&commit)) {
            committed.extend(ended);
        }
    }
    match open.is_empty() {
        true => Ok(committed),
        false => Err(format!("hanging transactions by producer id: {open:?}")),
    }
}
