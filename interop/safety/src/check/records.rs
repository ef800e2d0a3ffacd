//! Producer invariants: each acknowledged record is stored once, at its offset and in order.

use std::collections::BTreeMap;

use super::{Fault, History};
use crate::load::Outcome;
use crate::record::Id;

pub(super) fn check(history: &History, faults: &mut Vec<Fault>) {
    for (partition, records) in history.final_read.records.iter().enumerate() {
        let mut found: BTreeMap<Id, i64> = BTreeMap::new();
        let mut last: BTreeMap<usize, usize> = BTreeMap::new();
        for placed in records {
            let id = placed.id.filter(|id| is_sent(history, partition, *id));
            let Some(id) = id else {
                faults.push(Fault::NeverSent(partition, placed.offset));
                continue;
            };
            if let Some(first) = found.get(&id) {
                faults.push(Fault::Duplicated(id, *first, placed.offset));
                continue;
            }
            found.insert(id, placed.offset);
            match last.get(&id.producer) {
                Some(last) if *last > id.number => {
                    faults.push(Fault::OutOfOrder(id, placed.offset, *last));
                }
                _ => {
                    last.insert(id.producer, id.number);
                }
            }
        }
        acknowledged(history, partition, &found, faults);
    }
}

fn is_sent(history: &History, partition: usize, id: Id) -> bool {
    let sent = history.sent.get(id.producer);
    let sent = sent.and_then(|sent| sent.get(partition));
    id.partition == partition && sent.is_some_and(|sent| id.number < sent.len())
}

/// Checks the outcomes that producers reported against a partition's records.
fn acknowledged(
    history: &History,
    partition: usize,
    found: &BTreeMap<Id, i64>,
    faults: &mut Vec<Fault>,
) {
    for (producer, sent) in history.sent.iter().enumerate() {
        for (number, sent) in sent[partition].iter().enumerate() {
            let id = Id {
                producer,
                partition,
                number,
            };
            let fault = match (&sent.outcome, found.get(&id)) {
                (Outcome::Acked(_), None) => Fault::Lost(id),
                (Outcome::Acked(Some(acknowledged_at)), Some(at)) if acknowledged_at != at => {
                    Fault::Misplaced(id, *at, *acknowledged_at)
                }
                (Outcome::WrittenDespiteFailure(why), Some(at)) => {
                    Fault::WrittenDespiteFailure(id, *at, why.clone())
                }
                _ => continue,
            };
            faults.push(fault);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{faults, valid_history};
    use super::*;

    fn id(producer: usize, number: usize) -> Id {
        Id {
            producer,
            partition: 0,
            number,
        }
    }

    /// Returns the violations after a change to both the final log and the consumed records.
    fn found(doctor: impl FnOnce(&mut History)) -> Vec<Fault> {
        let mut history = valid_history();
        doctor(&mut history);
        history.live_read.records = history.final_read.records.clone();
        faults(&history)
    }

    #[test]
    fn lost_record_is_reported() {
        let lost = found(|history| {
            history.final_read.records[0].remove(2);
            history.final_read.records[0][2].offset = 2;
            history.offsets.pop();
        });
        assert_eq!(lost, [Fault::Lost(id(0, 2))]);
        // An unacknowledged record may be missing.
        let unknown = found(|history| {
            history.final_read.records[0].pop();
            history.offsets.pop();
        });
        assert_eq!(unknown, []);
    }

    #[test]
    fn duplicate_record_is_reported() {
        let doubled = found(|history| {
            let mut again = history.final_read.records[0][2];
            again.offset = 4;
            history.final_read.records[0].push(again);
        });
        assert_eq!(doubled, [Fault::Duplicated(id(0, 2), 2, 4)]);
    }

    #[test]
    fn reordered_record_is_reported() {
        let swapped = found(|history| {
            let records = &mut history.final_read.records[0];
            (records[0].id, records[2].id) = (records[2].id, records[0].id);
        });
        let expected = [
            Fault::OutOfOrder(id(0, 0), 2, 2),
            Fault::Misplaced(id(0, 0), 2, 0),
        ];
        assert_eq!(swapped, expected);
    }

    #[test]
    fn stored_record_of_a_failed_send_is_reported() {
        let denied = found(|history| {
            let mut record = history.final_read.records[0][0];
            record.id.as_mut().unwrap().number = 1;
            // Insert it before number 2 to keep the order valid.
            let records = &mut history.final_read.records[0];
            records.insert(1, record);
            for (offset, record) in records.iter_mut().enumerate() {
                record.offset = offset as i64;
            }
            history.sent[1][0][0].outcome = Outcome::Acked(None);
        });
        assert_eq!(
            denied,
            [Fault::WrittenDespiteFailure(id(0, 1), 1, "no".to_owned())]
        );
    }

    #[test]
    fn record_that_was_never_sent_is_reported() {
        let damaged = found(|history| history.final_read.records[0][3].id = None);
        assert_eq!(damaged, [Fault::NeverSent(0, 3)]);
        let of_another = found(|history| {
            history.final_read.records[0][3]
                .id
                .as_mut()
                .unwrap()
                .partition = 1;
        });
        assert_eq!(of_another, [Fault::NeverSent(0, 3)]);
        let beyond = found(|history| {
            history.final_read.records[0][3].id.as_mut().unwrap().number = 2;
        });
        assert_eq!(beyond, [Fault::NeverSent(0, 3)]);
    }
}
