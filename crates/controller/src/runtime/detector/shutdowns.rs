//! Defers the controlled shutdown of a broker that may just have replaced a crashed leader.
//!
//! Followers can back off for seconds before they fetch from a new leader. Electing one of them
//! would discard every `acks=1` write since the failover, which Kafka would not have accepted yet.
//! Under Kafka, a leader does not exit before the crashed broker's session expires. Waiting for half
//! a session, and then for two heartbeats, takes about as long.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata::{Broker, BrokerEpoch, Image, Partition, Replicas};
use klamm_protocol::BrokerId;

use crate::Now;

#[derive(Debug)]
pub(in crate::runtime) struct DeferredShutdowns {
    /// How long a failover defers a shutdown.
    delay: Duration,
    /// When each broker last lost its leaderships before its session expired.
    failovers: BTreeMap<BrokerId, Now>,
    /// When each broker was last silent. It needs time to fetch the writes that it has missed.
    silences: BTreeMap<BrokerId, Now>,
    /// The deferred requests, oldest first.
    waiting: Vec<Request>,
}

#[derive(Debug)]
struct Request {
    broker: BrokerId,
    epoch: BrokerEpoch,
    since: Now,
    /// Whether an earlier request was waiting. This one then waits at least as long, so that the
    /// followers get the time between the two requests to fetch from the intermediate leader.
    is_queued: bool,
}

impl Request {
    fn is_from(&self, broker: &Broker) -> bool {
        (self.broker, self.epoch) == (broker.id, broker.epoch)
    }
}

impl DeferredShutdowns {
    pub(super) fn new(delay: Duration) -> Self {
        Self {
            delay,
            failovers: BTreeMap::new(),
            silences: BTreeMap::new(),
            waiting: Vec::new(),
        }
    }

    /// Records that a broker has lost its leaderships before its session expired.
    pub(in crate::runtime) fn record_failover(&mut self, broker: BrokerId, now: Now) {
        self.failovers.insert(broker, now);
    }

    /// Records that a broker has been silent until now.
    pub(super) fn record_silence(&mut self, broker: BrokerId, now: Now) {
        self.expire(now);
        self.silences.insert(broker, now);
    }

    /// Whether a request of this broker has been deferred.
    pub(in crate::runtime) fn contains(&self, broker: &Broker) -> bool {
        self.waiting.iter().any(|it| it.is_from(broker))
    }

    /// Records an active broker's request to shut down, and returns whether it must wait.
    pub(super) fn defer(&mut self, image: &Image, broker: &Broker, now: Now) -> bool {
        self.expire(now);
        if self.failovers.is_empty() && self.waiting.is_empty() {
            return false;
        }
        self.waiting.retain(|request| {
            let broker = image.cluster().broker(request.broker);
            broker.is_some_and(|it| it.is_active() && request.is_from(it))
        });
        let is_silent = |id| self.silences.contains_key(&id);
        let has_silent_follower = leads_any(image, broker.id, Partition::isr, is_silent);
        let delay = match has_silent_follower {
            true => 2 * self.delay,
            false => self.delay,
        };
        let has_failed = |id| (self.failovers.get(&id)).is_some_and(|at| now < at.after(delay));
        let is_new_leader = leads_any(image, broker.id, Partition::replicas, has_failed);
        let is_queued = !self.waiting.is_empty();
        if (is_new_leader || is_queued) && !self.contains(broker) {
            self.waiting.push(Request {
                broker: broker.id,
                epoch: broker.epoch,
                since: now,
                is_queued,
            });
        }
        let Some(position) = self.waiting.iter().position(|it| it.is_from(broker)) else {
            return false;
        };
        let request = &self.waiting[position];
        // Every wait has a limit, because a crash loop or a pause may not end.
        let limit = match position {
            // The order of the shutdowns decides which broker stays the last eligible leader.
            1.. => 3 * self.delay,
            0 if is_new_leader || has_silent_follower || request.is_queued => delay,
            0 => Duration::ZERO,
        };
        now < request.since.after(limit)
    }

    fn expire(&mut self, now: Now) {
        self.failovers
            .retain(|_, at| now < at.after(2 * self.delay));
        self.silences.retain(|_, at| now < at.after(self.delay / 2));
    }
}

/// Whether `leader` leads a partition whose `members` include another broker that meets a condition.
fn leads_any(
    image: &Image,
    leader: BrokerId,
    members: fn(&Partition) -> &Replicas,
    condition: impl Fn(BrokerId) -> bool,
) -> bool {
    let is_match = |id: &BrokerId| *id != leader && condition(*id);
    let mut partitions = image.topics().led_by(leader);
    partitions.any(|(_, it)| members(it).iter().any(is_match))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Fixture;

    fn at(seconds: u64) -> Now {
        Now(Duration::from_secs(seconds))
    }

    /// Broker 2 has just taken over a partition from broker 1. Broker 3 leads an unrelated one.
    fn after_failover(delay: u64) -> (Fixture, DeferredShutdowns) {
        let mut fixture = Fixture::new(3);
        fixture.topic("orders", &[&[2, 1, 3], &[3, 2]]);
        let mut shutdowns = DeferredShutdowns::new(Duration::from_secs(delay));
        shutdowns.record_failover(BrokerId(1), at(0));
        (fixture, shutdowns)
    }

    fn waits((fixture, shutdowns): &mut (Fixture, DeferredShutdowns), id: i32, now: u64) -> bool {
        let broker = fixture.image.cluster().broker(BrokerId(id)).unwrap();
        shutdowns.defer(&fixture.image, broker, at(now))
    }

    #[test]
    fn shutdown_is_deferred_only_for_a_leader_of_a_recently_crashed_brokers_partitions() {
        assert!(waits(&mut after_failover(4), 2, 3));
        assert!(!waits(&mut after_failover(4), 2, 4));
        assert!(!waits(&mut after_failover(4), 3, 0));
        assert!(!waits(&mut after_failover(0), 2, 0));
    }

    #[test]
    fn silent_follower_does_not_defer_a_shutdown_without_a_failover() {
        let cluster = &mut after_failover(4);
        cluster.1.record_silence(BrokerId(2), at(0));
        assert!(!waits(cluster, 3, 0));
    }

    #[test]
    fn silent_follower_defers_a_shutdown_for_a_whole_session_after_a_failover() {
        for now in 0..10 {
            let cluster = &mut after_failover(4);
            cluster.1.record_silence(BrokerId(3), at(now));
            assert_eq!(waits(cluster, 2, now), now < 8, "at {now} s");
        }
    }

    #[test]
    fn deferral_does_not_shorten_the_time_between_two_shutdowns() {
        for gap in 1..4 {
            let cluster = &mut after_failover(4);
            assert!(waits(cluster, 2, 0) && waits(cluster, 3, gap) && !waits(cluster, 2, 4));
            cluster.0.fence(2, true);
            assert!(waits(cluster, 3, 3 + gap) && !waits(cluster, 3, 4 + gap));
        }
    }

    #[test]
    fn shutdowns_begin_in_the_order_of_their_requests() {
        let cluster = &mut after_failover(4);
        assert!(waits(cluster, 2, 0) && waits(cluster, 3, 1) && waits(cluster, 3, 5));
        assert!(!waits(cluster, 2, 6));
        cluster.0.fence(2, true);
        assert!(!waits(cluster, 3, 7));
    }

    #[test]
    fn neither_a_crash_loop_nor_a_stuck_shutdown_defers_a_shutdown_indefinitely() {
        let cluster = &mut after_failover(4);
        for now in 0..14 {
            cluster.1.record_failover(BrokerId(1), at(now));
            assert_eq!(waits(cluster, 2, now), now < 4);
            assert_eq!(waits(cluster, 3, now), now < 12);
        }
    }
}
