//! Consumer invariants: offsets are consecutive, and every consumed record is in the final log.

use super::{Fault, History};
use crate::reader::Read;
use crate::record::StoredRecord;

pub(super) fn check(history: &History, faults: &mut Vec<Fault>) {
    check_contiguous("the reader of all along", &history.live_read, faults);
    check_contiguous("the last reader", &history.final_read, faults);
    let partitions = history
        .live_read
        .records
        .iter()
        .zip(&history.final_read.records);
    for (partition, (live_read, final_read)) in partitions.enumerate() {
        for StoredRecord { offset, id } in live_read {
            let at = usize::try_from(*offset)
                .ok()
                .and_then(|at| final_read.get(at));
            let now = at.and_then(|placed| placed.id);
            if at.is_none() || now != *id {
                faults.push(Fault::Changed {
                    partition,
                    offset: *offset,
                    read: *id,
                    final_read: now,
                });
            }
        }
    }
}

/// Offsets have no gaps, because the topic has neither compaction nor transactions.
fn check_contiguous(reader: &'static str, read: &Read, faults: &mut Vec<Fault>) {
    let errors = read.errors.iter();
    faults.extend(errors.map(|text| Fault::ReadError(reader, text.clone())));
    for (partition, records) in read.records.iter().enumerate() {
        let mut before = -1;
        for StoredRecord { offset, .. } in records {
            if *offset != before + 1 {
                faults.push(Fault::Jump {
                    reader,
                    partition,
                    before,
                    offset: *offset,
                });
            }
            before = *offset;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{faults, valid_history};
    use super::*;

    fn found(doctor: impl FnOnce(&mut History)) -> Vec<Fault> {
        let mut history = valid_history();
        doctor(&mut history);
        faults(&history)
    }

    fn jump(before: i64, offset: i64) -> Fault {
        Fault::Jump {
            reader: "the reader of all along",
            partition: 0,
            before,
            offset,
        }
    }

    #[test]
    fn offset_jumps_are_reported() {
        let skipped = found(|history| {
            history.live_read.records[0].remove(1);
        });
        assert_eq!(skipped, [jump(0, 2)]);
        let back = found(|history| {
            let again = history.live_read.records[0][1];
            history.live_read.records[0].push(again);
        });
        assert_eq!(back, [jump(2, 1)]);
    }

    #[test]
    fn consumed_record_that_changed_is_reported() {
        let changed = found(|history| history.live_read.records[0][1].id = None);
        let expected = |offset, final_read| Fault::Changed {
            partition: 0,
            offset,
            read: None,
            final_read,
        };
        assert_eq!(
            changed,
            [expected(1, valid_history().final_read.records[0][1].id)]
        );
        // The consumed record is beyond the end of the final log.
        let gone = found(|history| {
            let mut record = history.live_read.records[0][2];
            for offset in 3..=4 {
                record.offset = offset;
                record.id = history.final_read.records[0]
                    .get(offset as usize)
                    .and_then(|it| it.id);
                history.live_read.records[0].push(record);
            }
        });
        assert_eq!(gone, [expected(4, None)]);
    }

    #[test]
    fn consumer_errors_are_reported() {
        let violations = found(|history| history.final_read.errors.push("truncated".to_owned()));
        assert_eq!(
            violations,
            [Fault::ReadError("the last reader", "truncated".to_owned())]
        );
    }
}
