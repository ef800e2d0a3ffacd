//! The guard's copy of the committed metadata.

use std::sync::Arc;
use std::time::Duration;

use klamm_guard::Metadata;
use klamm_metadata::{Image, Loader, Record};
use klamm_protocol::Offset;
use klamm_protocol::messages::fetch::PartitionData;
use klamm_protocol::records::{DecompressLimit, RecordBatch};

use crate::connect::metadata_log::{ReplayError, read_committed};

/// Replays fetch responses, and knows the time as of which the result is current.
///
/// A controller that has lost its majority keeps responding for some seconds. So a response counts
/// only once every record in it is committed.
#[derive(Default)]
pub(super) struct Replica {
    loader: Loader,
    /// A copy of the loader's image, until that changes.
    shared: Option<Arc<Image>>,
    next_offset: i64,
    last_epoch: i32,
    /// The offset of the last record that a broker's image includes.
    published: Option<Offset>,
    last_change: Option<Offset>,
    high_watermark: Option<i64>,
    /// When the oldest fetch that does not count yet was sent, and the log end offset that it saw.
    uncommitted: Option<(Duration, i64)>,
}

impl Replica {
    pub(super) fn from_snapshot(image: Image, end_offset: i64, epoch: i32) -> Self {
        Self {
            loader: Loader::new(image),
            next_offset: end_offset,
            last_epoch: epoch,
            last_change: Some(Offset(end_offset - 1)),
            ..Self::default()
        }
    }

    pub(super) fn image(&self) -> &Image {
        self.loader.image()
    }

    /// The offset after which the log has only no-op records.
    pub(super) fn last_change(&self) -> Option<Offset> {
        self.last_change
    }

    /// The offset to fetch, and the epoch of the record before it.
    pub(super) fn position(&self) -> (i64, i32) {
        (self.next_offset, self.last_epoch)
    }

    /// Whether the replica has every record that the latest response reported as committed.
    pub(super) fn is_caught_up(&self) -> bool {
        self.high_watermark.is_some_and(|it| self.next_offset >= it)
    }

    /// Whether the controller has records that the replica lacks.
    pub(super) fn is_waiting(&self) -> bool {
        self.uncommitted.is_some() || !self.is_caught_up()
    }

    /// Prepares for the responses of a controller whose leader epoch is `epoch`.
    pub(super) fn change_controller(&mut self, epoch: i32) {
        self.uncommitted = None;
        if epoch < self.last_epoch {
            *self = Self::default();
        }
    }

    /// Applies the response to a fetch that was sent at `sent_at`. Returns the metadata if it has
    /// become more current.
    pub(super) fn append(
        &mut self,
        response: &PartitionData,
        sent_at: Duration,
        controller_epoch: i32,
    ) -> Result<Option<Metadata>, ReplayError> {
        // Committed records diverge only if the quorum was formatted again.
        if response.diverging_epoch.end_offset >= 0 {
            *self = Self::default();
            return Ok(None);
        }
        // A new leader has no high watermark until it has committed a record.
        let committed = response.high_watermark;
        self.high_watermark = (committed >= 0).then_some(committed);
        let records = response.records.as_deref().unwrap_or_default();
        let end = read_committed(records, committed, |batch| self.apply(batch))?;
        if committed < 0 {
            return Ok(None);
        }
        let latest = (sent_at, end.unwrap_or(committed).max(committed));
        let is_applied = |(_, end): &(Duration, i64)| self.next_offset >= *end;
        let fetches = [Some(latest), self.uncommitted].into_iter().flatten();
        let as_of = fetches.clone().find(is_applied).map(|(at, _)| at);
        self.uncommitted = fetches.take_while(|it| !is_applied(it)).last();
        Ok(as_of.map(|as_of| {
            let copy = || Arc::new(self.loader.image().clone());
            Metadata {
                image: Arc::clone(self.shared.get_or_insert_with(copy)),
                as_of,
                offset: self.published,
                controller_epoch,
            }
        }))
    }

    fn apply(&mut self, batch: &RecordBatch) -> Result<(), ReplayError> {
        let header = batch.header();
        let (expected, found) = (self.next_offset, header.base_offset.0);
        if header.last_offset().0 < expected {
            return Ok(());
        }
        if found > expected {
            return Err(ReplayError::Gap { expected, found });
        }
        batch.verify_crc()?;
        // The election of its successor may be the only change that a hung controller misses.
        let mut has_change = header.attributes.is_control();
        if !header.attributes.is_control() {
            let records = batch.records(DecompressLimit::DEFAULT)?;
            // A snapshot may end within the batch.
            for record in records.iter().skip((expected - found) as usize) {
                let record = Record::decode(&record?.value_bytes().unwrap_or_default())?;
                if !matches!(record, Record::NoOp(_)) {
                    has_change = true;
                    self.shared = None;
                    self.loader.apply(record)?;
                }
            }
            if !self.loader.in_transaction() {
                self.published = Some(header.last_offset());
            }
        }
        if has_change {
            self.last_change = Some(header.last_offset());
        }
        self.next_offset = header.last_offset().0 + 1;
        self.last_epoch = header.partition_leader_epoch.0;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use klamm_protocol::Uuid;
    use klamm_protocol::data::metadata::{NoOpRecord, TopicRecord};
    use klamm_protocol::records::{BatchBuilder, BatchOptions, ControlType, NewRecord};

    use super::*;

    #[test]
    fn only_no_op_records_are_no_change() {
        let no_op = Record::from(NoOpRecord::default());
        let topic = Record::from(TopicRecord {
            name: "t".into(),
            topic_id: Uuid::from_bytes([7; 16]),
            ..Default::default()
        });
        let mut replica = Replica::from_snapshot(Image::new(), 10, 1);
        for (record, last_change) in [
            (Some(&no_op), 9),
            (Some(&topic), 11),
            (Some(&no_op), 11),
            (None, 13),
        ] {
            let mut batch = BatchBuilder::new(BatchOptions {
                base_offset: Offset(replica.next_offset),
                control: record.is_none(),
                ..Default::default()
            });
            let appended = match record {
                Some(record) => batch.append(&NewRecord {
                    value: Some(&record.encode(0).unwrap()[..]),
                    ..Default::default()
                }),
                None => batch.append_control(ControlType::LeaderChange, 0, &[]),
            };
            appended.unwrap();
            replica.apply(&batch.finish().unwrap()).unwrap();
            assert_eq!(replica.last_change(), Some(Offset(last_change)));
        }
    }
}
