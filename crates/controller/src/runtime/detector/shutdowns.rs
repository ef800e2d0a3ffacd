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
        self.waiting.retain(|request| {
            let broker = image.cluster().broker(request.broker);
            broker.is_some_and(|it| it.is_active() && request.is_from(it))
        });
        let is_new_leader = leads_any(image, broker.id, Partition::replicas, &self.failovers);
        if (is_new_leader || !self.waiting.is_empty()) && !self.contains(broker) {
            self.waiting.push(Request {
                broker: broker.id,
                epoch: broker.epoch,
                since: now,
            });
        }
        let Some(position) = self.waiting.iter().position(|it| it.is_from(broker)) else {
            return false;
        };
        // Every wait has a limit, because a crash loop or a pause may not end.
        let limit = match position {
            // The order of the shutdowns decides which broker stays the last eligible leader.
            1.. => 3 * self.delay,
            0 if leads_any(image, broker.id, Partition::isr, &self.silences) => 2 * self.delay,
            0 if is_new_leader => self.delay,
            0 => Duration::ZERO,
        };
        now < self.waiting[position].since.after(limit)
    }

    fn expire(&mut self, now: Now) {
        self.failovers.retain(|_, at| now < at.after(self.delay));
        self.silences.retain(|_, at| now < at.after(self.delay / 2));
    }
}

/// Whether `leader` leads a partition whose `members` include another broker from `brokers`.
fn leads_any(
    image: &Image,
    leader: BrokerId,
    members: fn(&Partition) -> &Replicas,
    brokers: &BTreeMap<BrokerId, Now>,
) -> bool {
    let is_listed = |id: &BrokerId| *id != leader && brokers.contains_key(id);
    let mut partitions = image.topics().led_by(leader);
    !brokers.is_empty() && partitions.any(|(_, it)| members(it).iter().any(is_listed))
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
