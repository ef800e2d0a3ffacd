//! The clients' progress, gaps and acknowledged records. Times are milliseconds since the epoch.

use std::collections::{BTreeMap, BTreeSet};

use crate::events::{Event, Kind};

/// A client that has had no success on a partition for this long is in an outage.
const STALL_MS: i64 = 5_000;

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// By client and partition.
    streams: BTreeMap<(usize, usize), Stream>,
    /// The acknowledged and the failed sends.
    completed: Vec<Event>,
}

/// One client on one partition.
#[derive(Debug, Default)]
struct Stream {
    /// The send times of the records that await a response.
    pending: BTreeSet<i64>,
    /// The send time of the newest record that was acknowledged or read.
    newest: i64,
    last_success: Option<i64>,
    longest_gap: i64,
}

impl Ledger {
    pub(super) fn record(&mut self, event: Event) {
        let stream = self.streams.entry((event.client, event.partition));
        let stream = stream.or_default();
        match event.kind {
            Kind::Sent => {
                stream.pending.insert(event.sent);
                return;
            }
            // A record that is read again after a rebalance is no progress.
            Kind::Read if event.sent <= stream.newest => return,
            Kind::Read => {}
            Kind::Acknowledged | Kind::Failed => {
                stream.pending.remove(&event.sent);
                self.completed.push(event);
            }
        }
        stream.longest_gap = stream.longest_gap.max(event.time - event.sent);
        if event.kind != Kind::Failed {
            stream.newest = stream.newest.max(event.sent);
            stream.last_success = Some(event.time);
        }
    }

    pub(super) fn reset_gaps(&mut self) {
        for stream in self.streams.values_mut() {
            stream.longest_gap = 0;
        }
    }

    /// Returns the longest time from sending a record to its acknowledgement or its read. Returns
    /// `None` unless the client has completed the records sent before `mark`, and is working `now`.
    pub(super) fn gap(&self, client: usize, partition: usize, mark: i64, now: i64) -> Option<i64> {
        let stream = self.streams.get(&(client, partition))?;
        // A producer without idempotence can complete newer records first.
        let is_pending = stream.pending.first().is_some_and(|sent| *sent < mark);
        let is_working = now - stream.last_success? < STALL_MS;
        (stream.newest >= mark && !is_pending && is_working).then_some(stream.longest_gap)
    }

    /// Removes and returns the acknowledged and the failed sends.
    pub(super) fn take_completed(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.completed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records events of client 0 on partition 0, each with its send time and its own time.
    fn record(ledger: &mut Ledger, events: &[(&str, i64, i64)]) {
        for (kind, sent, time) in events {
            ledger.record(format!("{kind} 0 0 {sent} {time} 7").parse().unwrap());
        }
    }

    #[test]
    fn outage_lasts_while_an_older_send_is_pending() {
        let mut ledger = Ledger::default();
        record(&mut ledger, &[("sent", 100, 100), ("sent", 900, 900)]);
        record(&mut ledger, &[("acknowledged", 900, 910)]);
        assert_eq!(ledger.gap(0, 0, 500, 1_000), None);
        record(&mut ledger, &[("acknowledged", 100, 1_100)]);
        assert_eq!(ledger.gap(0, 0, 500, 1_200), Some(1_000));
        assert_eq!(ledger.gap(0, 0, 500, 1_100 + STALL_MS), None);
    }

    #[test]
    fn failed_send_does_not_end_an_outage() {
        let mut ledger = Ledger::default();
        record(&mut ledger, &[("acknowledged", 100, 110)]);
        record(&mut ledger, &[("sent", 600, 600), ("failed", 600, 700)]);
        assert_eq!(ledger.gap(0, 0, 500, 800), None);
        assert_eq!(ledger.take_completed().len(), 2);
    }

    #[test]
    fn record_that_is_read_again_is_ignored() {
        let mut ledger = Ledger::default();
        record(&mut ledger, &[("read", 100, 110), ("read", 100, 2_000)]);
        assert_eq!(ledger.gap(0, 0, 100, 2_100), Some(10));
        record(&mut ledger, &[("read", 200, 3_200)]);
        assert_eq!(ledger.gap(0, 0, 200, 3_200), Some(3_000));
        ledger.reset_gaps();
        assert_eq!(ledger.gap(0, 0, 200, 3_200), Some(0));
    }
}
