//! Compares the records read back with the records produced.

use super::load::Sent;

/// Record counts from comparing what was produced with what was read back, over all partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Audit {
    pub(crate) sent: u64,
    pub(crate) acked: u64,
    /// Records that were acknowledged but are missing from the log.
    pub(crate) lost: u64,
    /// Extra copies of records, and records that the drill did not produce.
    pub(crate) duplicated: u64,
    /// The number of reordered records. A record is reordered if the log has it after a record that
    /// was produced later.
    pub(crate) out_of_order: u64,
    /// Records that are in the log although they were not acknowledged.
    pub(crate) unacked_written: u64,
    /// Acknowledged records in partitions that could not be read back.
    pub(crate) unread: u64,
}

impl Audit {
    /// Whether no record was lost, duplicated or reordered. Partitions that could not be read back
    /// are not considered.
    pub(crate) fn is_sound(&self) -> bool {
        self.lost == 0 && self.duplicated == 0 && self.out_of_order == 0
    }
}

/// Compares produced and consumed records per partition. If a partition could not be consumed, its
/// acknowledged records count as unread, not as lost.
pub(crate) fn audit(sent: &[Vec<Sent>], consumed: &[Option<Vec<u64>>]) -> Audit {
    let mut audit = Audit::default();
    for (sent, consumed) in sent.iter().zip(consumed) {
        let acked = sent.iter().filter(|sent| sent.failure.is_none()).count() as u64;
        audit.sent += sent.len() as u64;
        audit.acked += acked;
        let Some(consumed) = consumed else {
            audit.unread += acked;
            continue;
        };
        let mut times = vec![0u32; sent.len()];
        let mut last = None;
        for number in consumed {
            let known = usize::try_from(*number).ok();
            match known.and_then(|at| times.get_mut(at)) {
                Some(times) => {
                    *times += 1;
                    audit.duplicated += u64::from(*times > 1);
                }
                None => audit.duplicated += 1,
            }
            audit.out_of_order += u64::from(last.is_some_and(|last| *number < last));
            last = last.max(Some(*number));
        }
        for (sent, times) in sent.iter().zip(times) {
            let is_acked = sent.failure.is_none();
            audit.lost += u64::from(is_acked && times == 0);
            audit.unacked_written += u64::from(!is_acked && times > 0);
        }
    }
    audit
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn sent(acked: &[bool]) -> Vec<Sent> {
        let sent = acked.iter().map(|acked| Sent {
            at: Duration::ZERO,
            ended: Duration::ZERO,
            failure: (!acked).then(|| "no".into()),
        });
        sent.collect()
    }

    #[test]
    fn failover_drill_detects_lost_duplicated_and_reordered_records() {
        let all = vec![sent(&[true, true, false, true]), sent(&[true])];
        let sound = Audit {
            sent: 5,
            acked: 4,
            ..Audit::default()
        };
        assert_eq!(audit(&all, &[Some(vec![0, 1, 3]), Some(vec![0])]), sound);
        let consumed = Audit {
            unacked_written: 1,
            ..sound
        };
        assert_eq!(
            audit(&all, &[Some(vec![0, 1, 2, 3]), Some(vec![0])]),
            consumed
        );
        let lost = Audit { lost: 2, ..sound };
        assert_eq!(audit(&all, &[Some(vec![0, 3]), Some(vec![])]), lost);
        let duplicated = Audit {
            duplicated: 1,
            ..sound
        };
        assert_eq!(
            audit(&all, &[Some(vec![0, 1, 3, 3]), Some(vec![0])]),
            duplicated
        );
        // A sequence number that was never produced counts as a duplicate.
        assert_eq!(
            audit(&all, &[Some(vec![0, 1, 3, 9]), Some(vec![0])]),
            duplicated
        );
        let out_of_order = Audit {
            out_of_order: 1,
            ..sound
        };
        assert_eq!(
            audit(&all, &[Some(vec![1, 0, 3]), Some(vec![0])]),
            out_of_order
        );
        let unread = Audit { unread: 3, ..sound };
        assert_eq!(audit(&all, &[None, Some(vec![0])]), unread);
    }
}
