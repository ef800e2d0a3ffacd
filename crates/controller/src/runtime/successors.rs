//! Keeps the successor of a failed leader in place until its followers have had time to fetch.
//!
//! After a leader change, followers can back off before they fetch. If the new leader is stopped
//! meanwhile, electing one of them can discard every `acks=1` write since the failover. After an
//! early failover, the partition would still be offline under Kafka. A controlled shutdown therefore
//! moves these partitions last, and all others at once, as in Kafka.
//!
//! The period is short and fixed. The stopping leader still accepts writes, so waiting longer for
//! a failed follower would lose more writes. A controller failover ends the period.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use klamm_metadata::{Image, Place};
use klamm_protocol::{BrokerId, Offset};

use super::{Active, Config, WriteError};
use crate::{Decision, LeaderChange, Now, Reason};

/// With Kafka's defaults, a follower starts to fetch within one `replica.fetch.backoff.ms` and two
/// `replica.fetch.wait.max.ms`, or 2 s. The rest is for it to apply the metadata and catch up.
const CATCH_UP_TIME: Duration = Duration::from_secs(3);

/// The leaders that recent early failovers elected.
#[derive(Debug)]
pub(super) struct Successors {
    period: Duration,
    /// Each failover's elections and the end of its period, oldest first.
    failovers: VecDeque<(Now, BTreeMap<Place, BrokerId>)>,
}

impl Successors {
    pub(super) fn new(config: &Config) -> Self {
        // A silence timeout opts out of Kafka's timing.
        let period = match config.silence_timeout {
            None if config.monitors_connections() => CATCH_UP_TIME.min(config.session_timeout / 2),
            _ => Duration::ZERO,
        };
        let failovers = VecDeque::new();
        Self { period, failovers }
    }

    /// Records the changes that replaced a leader before its session expired. Any change of leader
    /// ends a partition's earlier period.
    pub(super) fn record(&mut self, changes: &[LeaderChange], now: Now) {
        if self.period.is_zero() {
            return;
        }
        for (_, elections) in &mut self.failovers {
            for change in changes.iter().filter(|it| it.from != it.to) {
                elections.remove(&change.place);
            }
        }
        let is_early = |it: &&LeaderChange| {
            use Reason::{BrokerHung, ConnectionLost, NewIncarnation, UncleanShutdown};
            matches!(
                it.why,
                ConnectionLost | BrokerHung | NewIncarnation | UncleanShutdown
            ) && it.from.known().is_some_and(|from| from != it.to)
        };
        let elections = changes.iter().filter(is_early).map(|it| (it.place, it.to));
        let elections = BTreeMap::from_iter(elections);
        if !elections.is_empty() {
            let until = now.after(self.period);
            self.failovers.push_back((until, elections));
        }
    }

    /// The partitions that `leader` keeps for now if it is shutting down.
    pub(super) fn retained_by(&self, image: &Image, leader: BrokerId) -> BTreeSet<Place> {
        let has_followers = |place: &Place| {
            let partition = image.topics().partition(*place);
            partition.is_some_and(|it| it.leader() == leader && it.isr().len() > 1)
        };
        let elections = self.failovers.iter().flat_map(|(_, elections)| elections);
        let elected = elections.filter_map(|(place, to)| (*to == leader).then_some(*place));
        elected.filter(has_followers).collect()
    }

    /// Extends the periods, because a stalled controller may not have published the elections.
    pub(super) fn discount_stall(&mut self, stall: Duration) {
        for (until, _) in &mut self.failovers {
            *until = until.after(stall);
        }
    }

    /// Ends the periods that are over, and returns their leaders.
    fn expire(&mut self, now: Now) -> BTreeSet<BrokerId> {
        let count = self.failovers.partition_point(|(until, _)| *until <= now);
        let elections = self.failovers.drain(..count).flat_map(|(_, it)| it);
        elections.map(|(_, leader)| leader).collect()
    }
}

impl<T> Active<'_, T> {
    /// Moves the leaderships that stopping brokers have retained for long enough.
    pub(super) fn release_successors(&mut self) -> Result<(), WriteError> {
        let now = self.now();
        for id in self.state.successors.expire(now) {
            if self.view()?.is_stopping(id) {
                let retained = self.state.successors.retained_by(self.image(), id);
                let mut decision = Decision::answer(());
                decision.shut_down(&self.view()?.with_departing(id), id, &retained);
                let _ = self.write(decision, None)?;
                self.record_shutdown_offset(id);
            }
        }
        Ok(())
    }

    /// Once a stopping broker leads nothing, records the offset that the other brokers must reach
    /// before it may exit.
    pub(super) fn record_shutdown_offset(&mut self, id: BrokerId) {
        if self.image().topics().led_by(id).next().is_none() {
            // Brokers report the offset of their last record, not their log end.
            let last = Offset(self.raft.log().end().0 - 1);
            self.state.detector.sessions.handed_over(id, last);
        }
    }
}
