//! The clients' sends and transactions. Times are milliseconds since the epoch.

use std::collections::{BTreeSet, HashSet};
use std::ops::Range;

use crate::events::{Event, Kind};

// The client ids, which the client programs repeat.
pub(super) const JAVA: usize = 0;
pub(super) const LIBRDKAFKA: usize = 1;
pub(super) const TRANSACTIONS: usize = 2;
pub(super) const ACKS_ONE: usize = 3;
pub(super) const CLIENT_NAMES: [&str; 4] = ["java", "librdkafka", "transactional", "acks=1"];

/// A send that takes longer than this is slow.
pub(super) const SLOW_MS: i64 = 500;

/// The send time, client and partition, which identify an operation.
type Key = (i64, usize, usize);

#[derive(Debug, Default)]
pub(super) struct Ledger {
    pending: BTreeSet<Key>,
    /// Each client's operations, in the order of their completion.
    completed: [Vec<Event>; CLIENT_NAMES.len()],
    read: HashSet<Key>,
    /// The send time of the default Java producer's newest record.
    newest_sent: i64,
    /// The send time of the newest record that was read from each partition.
    newest_read: Vec<i64>,
}

impl Ledger {
    pub(super) fn new(partitions: usize) -> Self {
        Self {
            newest_read: vec![0; partitions],
            ..Self::default()
        }
    }

    pub(super) fn record(&mut self, event: Event) {
        match event.kind {
            Kind::Sent => {
                self.pending.insert(key(&event));
                if event.client == JAVA {
                    self.newest_sent = event.sent;
                }
            }
            Kind::Acknowledged | Kind::Failed => {
                self.pending.remove(&key(&event));
                self.completed[event.client].push(event);
            }
            Kind::Read => {
                self.read.insert(key(&event));
                let newest = &mut self.newest_read[event.partition];
                *newest = event.sent.max(*newest);
            }
        }
    }

    /// Whether a client has completed any operation.
    pub(super) fn has_client(&self, client: usize) -> bool {
        !self.completed[client].is_empty()
    }

    pub(super) fn read_count(&self) -> usize {
        self.read.len()
    }

    /// Whether all operations from before `mark` have been reported and completed.
    pub(super) fn is_complete(&self, mark: i64) -> bool {
        self.newest_sent >= mark && self.pending.first().is_none_or(|it| it.0 >= mark)
    }

    /// Whether a window is complete, and the default Java producer had no slow send in it.
    pub(super) fn is_calm(&self, window: Range<i64>) -> bool {
        self.is_complete(window.end) && self.sends(JAVA, window).all(|it| it.latency() <= SLOW_MS)
    }

    /// Whether each acknowledged record from before `mark` was read, or is lost for certain: the
    /// consumer has read a record of that partition that was sent after the acknowledgement.
    pub(super) fn is_auditable(&self, mark: i64) -> bool {
        self.is_complete(mark)
            && self
                .unread(mark)
                .all(|it| self.newest_read[it.partition] > it.time)
    }

    /// Returns the completed operations that a client started in a window.
    pub(super) fn sends(&self, client: usize, window: Range<i64>) -> impl Iterator<Item = Event> {
        let all = &self.completed[client];
        let recent = &all[all.partition_point(|it| it.time < window.start)..];
        recent
            .iter()
            .copied()
            .filter(move |it| window.contains(&it.sent))
    }

    /// Returns the send times of the lost `acks=1` records from before `mark`, acknowledged or not.
    /// Any other lost or failed record is an error.
    pub(super) fn audit(&self, mark: i64) -> Result<Vec<i64>, String> {
        let completed = self.completed.iter().flatten();
        let failed = completed.filter(|it| it.sent < mark && it.kind == Kind::Failed);
        let (acks_one, acks_all): (Vec<&Event>, _) = self
            .unread(mark)
            .chain(failed)
            .partition(|it| it.client == ACKS_ONE);
        if let Some(first) = acks_all.first() {
            let count = acks_all.len();
            return Err(format!(
                "{count} acks=all records were lost or failed, such as {first:?}"
            ));
        }
        Ok(acks_one.iter().map(|it| it.sent).collect())
    }

    /// Returns the acknowledged records from before `mark` that were not read.
    fn unread(&self, mark: i64) -> impl Iterator<Item = &Event> {
        self.completed.iter().flatten().rev().filter(move |it| {
            it.kind == Kind::Acknowledged && it.sent < mark && !self.read.contains(&key(it))
        })
    }
}

fn key(event: &Event) -> Key {
    (event.sent, event.client, event.partition)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MARK: i64 = 500;

    /// Records events of one client, after which every client starts an operation at `MARK`.
    fn ledger(client: usize, events: &[(Kind, i64, i64)]) -> Ledger {
        let mut ledger = Ledger::new(1);
        let later = (0..=ACKS_ONE).map(|client| (client, (Kind::Sent, MARK, MARK)));
        for (client, (kind, sent, time)) in events.iter().map(|&it| (client, it)).chain(later) {
            ledger.record(Event {
                kind,
                client,
                partition: 0,
                sent,
                time,
                offset: -1,
            });
        }
        ledger
    }

    #[test]
    fn audit_waits_for_responses_and_for_the_consumer() {
        assert!(!Ledger::new(1).is_auditable(MARK));
        assert!(!ledger(JAVA, &[(Kind::Sent, 100, 100)]).is_auditable(MARK));
        for (read, expected) in [(100, true), (150, false), (250, true)] {
            let events = [(Kind::Acknowledged, 100, 200), (Kind::Read, read, 300)];
            assert_eq!(ledger(JAVA, &events).is_auditable(MARK), expected);
        }
    }

    #[test]
    fn only_acks_one_records_may_be_lost() {
        for kind in [Kind::Acknowledged, Kind::Failed] {
            let audit = |client| ledger(client, &[(kind, 100, 200)]).audit(MARK).ok();
            assert_eq!(audit(ACKS_ONE), Some(vec![100]));
            assert_eq!(
                [JAVA, LIBRDKAFKA, TRANSACTIONS].map(audit),
                [None, None, None]
            );
        }
        let events = [(Kind::Read, 100, 150), (Kind::Acknowledged, 100, 200)];
        assert_eq!(ledger(JAVA, &events).audit(MARK), Ok(vec![]));
    }

    #[test]
    fn slow_or_pending_send_is_not_calm() {
        let is_calm = |event| ledger(JAVA, &[event]).is_calm(100..MARK);
        assert!(is_calm((Kind::Acknowledged, 100, 600)));
        assert!(!is_calm((Kind::Acknowledged, 100, 601)));
        assert!(!is_calm((Kind::Sent, 50, 50)));
    }
}
