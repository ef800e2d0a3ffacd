//! A replica's log, read from its segment files.

use std::collections::BTreeMap;

use klamm_client::TopicPartition;
use klamm_harness::Nodes;
use klamm_protocol::records::{Batch, Batches, DecompressLimit};

use crate::disk::has_pending_segment;
use crate::testbed::Attempt;

#[derive(Clone, Debug, Default)]
pub(super) struct Log {
    pub(super) position: Position,
    /// The leader epoch of each offset.
    epochs: BTreeMap<i64, i32>,
    /// The highest value of each key.
    values: BTreeMap<u32, u32>,
    /// Whether compaction has removed a record.
    pub(super) has_gaps: bool,
}

/// The end of a log. The best log has the highest position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    /// The epoch of the last batch, or 0 without one: only records of epoch 0 are deleted.
    epoch: i32,
    pub(super) end: i64,
}

impl Log {
    /// Reads the files. This fails while a segment is being rolled or replaced.
    pub(super) fn read(nodes: &Nodes, broker: u32, partition: &TopicPartition) -> Attempt<Self> {
        let (topic, index) = (&*partition.topic, usize::try_from(partition.partition.0)?);
        let segments = nodes.segments(broker, topic, index)?;
        let mut log = Self::default();
        for path in &segments {
            let name = path.file_stem().and_then(|name| name.to_str());
            log.position.end = name.ok_or("a segment has no name")?.parse()?;
            for batch in Batches::new(std::fs::read(path)?.into()) {
                log.append(batch?)?;
            }
        }
        let is_cleaning = |name: &str| name.ends_with(".cleaned") || name.ends_with(".swap");
        let mut files = std::fs::read_dir(nodes.data_dir(broker).join(partition.to_string()))?;
        if files.any(|it| it.is_ok_and(|it| is_cleaning(&it.file_name().to_string_lossy())))
            || has_pending_segment(nodes, broker, topic, index)
            || segments != nodes.segments(broker, topic, index)?
        {
            return Err("the segments are changing".into());
        }
        Ok(log)
    }

    fn append(&mut self, batch: Batch) -> Attempt {
        let Batch::V2(batch) = batch else {
            return Err("a batch has a legacy format".into());
        };
        let header = batch.header();
        let epoch = header.partition_leader_epoch.0;
        let end = header.last_offset().0 + 1;
        self.position = Position { epoch, end };
        self.has_gaps |= header.record_count <= header.last_offset_delta;
        for record in &batch.records(DecompressLimit::DEFAULT)? {
            let record = record?;
            self.epochs.insert(record.offset().0, epoch);
            if !header.attributes.is_control() {
                let value = number(record.value())?;
                let highest = self.values.entry(number(record.key())?).or_default();
                *highest = value.max(*highest);
            }
        }
        Ok(())
    }

    /// Whether the log has a record, or a later one with its key, for which compaction removes it.
    pub(super) fn contains(&self, (key, value): (u32, u32)) -> bool {
        self.values.get(&key).is_some_and(|it| *it >= value)
    }

    /// Whether the logs have different records at some offset.
    pub(super) fn diverges_from(&self, other: &Self) -> bool {
        let differs = |(offset, epoch)| other.epochs.get(offset).is_some_and(|it| it != epoch);
        self.epochs.iter().any(differs)
    }
}

fn number(bytes: Option<&[u8]>) -> Attempt<u32> {
    Ok(u32::from_be_bytes(bytes.unwrap_or_default().try_into()?))
}
