//! The clients' sends, transactions and offset commits. Times are milliseconds since the epoch.

use std::collections::{BTreeSet, HashSet};
use std::ops::Range;

use crate::events::{Event, Kind};

// The client ids, which the client programs repeat.
pub(super) const JAVA: usize = 0;
pub(super) const LIBRDKAFKA: usize = 1;
pub(super) const TRANSACTIONS: usize = 2;
pub(super) const COMMITS: usize = 3;
const ACKS_ONE: usize = 4;

/// The send time, client and partition, which identify an operation.
type Key = (i64, usize, usize);

#[derive(Debug, Default)]
pub(super) struct Ledger {
    pending: BTreeSet<Key>,
    completed: Vec<Event>,
    read: HashSet<Key>,
    /// The send time of each client's newest operation.
    newest_sent: [i64; ACKS_ONE + 1],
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
                self.newest_sent[event.client] = event.sent;
            }
            Kind::Acknowledged | Kind::Failed => {
                self.pending.remove(&key(&event));
                self.completed.push(event);
            }
            Kind::Read => {
                self.read.insert(key(&event));
                let newest = &mut self.newest_read[event.partition];
                *newest = event.sent.max(*newest);
            }
        }
    }

    /// Whether an operation from before `mark` awaits its response.
    pub(super) fn is_pending(&self, mark: i64) -> bool {
        self.pending.first().is_some_and(|it| it.0 < mark)
    }

    /// Whether every client has reported and completed all of its operations from before `mark`.
    pub(super) fn is_complete(&self, mark: i64) -> bool {
        !self.is_pending(mark) && self.newest_sent.iter().all(|&it| it >= mark)
    }

    /// Whether each acknowledged record from before `mark` was read, or is lost for certain: the
    /// consumer has read a record of that partition that was sent after the acknowledgement.
    pub(super) fn is_auditable(&self, mark: i64) -> bool {
        self.is_complete(mark)
            && self
                .unread(mark)
                .all(|it| self.newest_read[it.partition] > it.time)
    }

    /// Returns the latencies of the operations that a client started in a window.
    pub(super) fn latencies(&self, client: usize, window: Range<i64>) -> impl Iterator<Item = i64> {
        let is_included = move |it: &&Event| it.client == client && window.contains(&it.sent);
        self.completed
            .iter()
            .filter(is_included)
            .map(|it| it.time - it.sent)
    }

    /// Returns the longest latency of a client's operations that overlap a window.
    pub(super) fn longest(&self, client: usize, window: Range<i64>) -> i64 {
        let own = self.completed.iter().filter(|it| it.client == client);
        let overlapping = own.filter(|it| it.time >= window.start && it.sent < window.end);
        overlapping.map(|it| it.time - it.sent).fold(0, i64::max)
    }

    /// Removes the operations from before `mark`, and returns the number of lost `acks=1` records,
    /// acknowledged or not. Any other lost or failed record is an error.
    pub(super) fn audit(&mut self, mark: i64) -> Result<usize, String> {
        let failed = self
            .completed
            .iter()
            .filter(|it| it.sent < mark && it.kind == Kind::Failed);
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
        let lost = acks_one.len();
        self.completed.retain(|it| it.sent >= mark);
        self.read.retain(|it| it.0 >= mark);
        Ok(lost)
    }

    /// Returns the acknowledged records from before `mark` that were not read, newest first.
    fn unread(&self, mark: i64) -> impl Iterator<Item = &Event> {
        self.completed.iter().rev().filter(move |it| {
            let is_record = it.kind == Kind::Acknowledged && it.client != COMMITS;
            is_record && it.sent < mark && !self.read.contains(&key(it))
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
            assert_eq!(audit(ACKS_ONE), Some(1));
            assert_eq!([JAVA, LIBRDKAFKA, TRANSACTIONS].map(audit), [None; 3]);
        }
        let events = [(Kind::Read, 100, 150), (Kind::Acknowledged, 100, 200)];
        assert_eq!(ledger(JAVA, &events).audit(MARK), Ok(0));
    }

    #[test]
    fn earlier_send_counts_only_for_the_maximum() {
        let events = [99, 100, 200].map(|sent| (Kind::Acknowledged, sent, 900));
        assert!(ledger(JAVA, &events).latencies(JAVA, 100..200).eq([800]));
        assert_eq!(ledger(JAVA, &events).longest(JAVA, 100..200), 801);
    }
}
