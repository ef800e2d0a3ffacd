//! Finds hung and slow brokers in the sample.
//!
//! A stuck high watermark is the leader's own evidence that a follower does not replicate, so a
//! problem between the controller and that follower cannot cause it. One stuck partition could be
//! its leader's fault. It therefore takes two leaders to declare a broker hung.
//!
//! A paused broker blocks its leaders too, but Kafka gives it a session timeout to return. A stall
//! therefore counts only between two heartbeats that have no long gap between them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_metadata::{Partition, Place};
use klamm_protocol::{BrokerId, Offset};

use super::brokers::ProbedBrokers;
use super::holds::Holds;
use super::sample::{Offsets, Sample, Sampled};
use super::{Obstacle, ReplicaEvent};
use crate::{Now, View};

/// The inputs of one round's verdicts.
pub(super) struct Round<'a> {
    pub(super) view: &'a View<'a>,
    pub(super) sample: &'a Sample,
    pub(super) brokers: &'a ProbedBrokers,
    pub(super) holds: &'a Holds,
    /// Whether so many brokers are suspect that the controller's own network is the likely cause.
    pub(super) is_suspended: bool,
    pub(super) timeout: Duration,
    pub(super) now: Now,
}

impl Round<'_> {
    /// The hung brokers, each with the partitions that it has blocked for the whole timeout.
    fn hung_brokers(&self) -> BTreeMap<BrokerId, Vec<Place>> {
        let mut blocked: BTreeMap<_, (BTreeSet<_>, Vec<_>)> = BTreeMap::new();
        for (place, partition, sampled) in self.sample.iter(self.view) {
            if let Some(broker) = self.confirmed_blocker(partition, sampled) {
                let (leaders, places) = blocked.entry(broker).or_default();
                leaders.insert(partition.leader());
                places.push(place);
            }
        }
        let hung = blocked.into_iter().filter(|(_, (it, _))| it.len() >= 2);
        hung.map(|(id, (_, places))| (id, places)).collect()
    }

    fn confirmed_blocker(&self, partition: &Partition, sampled: &Sampled) -> Option<BrokerId> {
        let (broker, since) = sampled.blocker?;
        // A broker replicates no new partition until it has created the logs of all of them.
        sampled.high_watermark.filter(|(it, _)| *it > Offset(0))?;
        let deadline = since.after(self.timeout);
        let is_confirmed =
            |reading: Option<&(Offset, Now)>| reading.is_some_and(|(_, sent)| deadline <= *sent);
        // A broker that completes other writes to the same disk is busy, for example catching up.
        let progress = self.sample.progress(broker, partition);
        let is_hung = (self.brokers.get(broker)?).has_sent_heartbeats_for(self.timeout, since)
            && is_confirmed(sampled.high_watermark.as_ref())
            && (is_confirmed(sampled.ends.get(&broker)) || self.is_unanswered(broker))
            && progress.is_none_or(|at| at.after(self.timeout) <= self.now);
        is_hung.then_some(broker)
    }

    fn is_unanswered(&self, broker: BrokerId) -> bool {
        let probed = self.brokers.get(broker);
        probed.is_some_and(|probed| probed.is_unanswered_for(self.timeout / 2, self.now))
    }

    /// Reason `suspect`, which is one of the `hung` brokers, cannot be fenced safely.
    fn obstacle(
        &self,
        suspect: BrokerId,
        hung: &BTreeMap<BrokerId, Vec<Place>>,
    ) -> Option<Obstacle> {
        // A held broker that has died since is an ordinary failure.
        let is_alive =
            |id: &_| (self.brokers.get(*id)).is_some_and(|it| it.is_in_session(self.now));
        if let Some(held) = self.holds.brokers().find(is_alive) {
            return Some(Obstacle::AlreadyFenced(held));
        }
        if self.is_suspended || hung.len() > 1 || !self.do_others_work(suspect) {
            return Some(Obstacle::SeveralBrokers);
        }
        self.endangered(suspect, &hung[&suspect])
    }

    /// Whether the brokers other than `suspect` work, and so can take over its partitions.
    fn do_others_work(&self, suspect: BrokerId) -> bool {
        let cluster = self.view.image().cluster();
        let unfenced = || cluster.brokers().filter(|it| !it.fenced).map(|it| it.id);
        let probed = || unfenced().filter(|id| *id != suspect && self.brokers.is_accessible(*id));
        let is_unreachable = |id| {
            self.is_unanswered(id)
                || self
                    .brokers
                    .get(id)
                    .is_some_and(|probed| probed.is_failing())
        };
        let is_old = |since: Now| since.after(self.timeout / 2) <= self.now;
        // A hung leader explains why its own followers are behind.
        let is_blocked_by_another = |(_, partition, sampled): (_, &Partition, &Sampled)| {
            let is_another = |id| id != suspect && sampled.end(id).is_some();
            partition.leader() != suspect
                && sampled.stuck_since.is_some_and(is_old)
                && sampled.behind(partition).any(is_another)
        };
        2 * probed().count() >= unfenced().count()
            && !probed().any(is_unreachable)
            && !self.sample.iter(self.view).any(is_blocked_by_another)
    }

    /// Finds a partition that fencing `broker` would harm. `stalled` are the partitions that it
    /// blocks: those in the same log directories already cannot commit writes.
    fn endangered(&self, broker: BrokerId, stalled: &[Place]) -> Option<Obstacle> {
        let topics = self.view.image().topics();
        let directory = |place: &Place| topics.partition(*place)?.directory(broker);
        let stalled: BTreeSet<_> = stalled.iter().map(directory).collect();
        topics.with_in_isr(broker).find_map(|(place, partition)| {
            let is_sole_member = partition.isr().len() == 1;
            if !is_sole_member && stalled.contains(&partition.directory(broker)) {
                return None;
            }
            let topic = topics.by_id(place.topic)?;
            let name = || topic.name().to_owned();
            match is_sole_member {
                true => Some(Obstacle::SoleIsrMember(name(), place.index.0)),
                false => (partition.isr().len() == self.view.likely_min_isr(topic))
                    .then(|| Obstacle::MinIsr(name(), place.index.0)),
            }
        })
    }
}

/// The brokers that are slow, or hung but not fenced.
#[derive(Debug, Default)]
pub(super) struct Stalls {
    /// The first and the last time that each broker was seen to lag, without a long gap.
    lagging: BTreeMap<BrokerId, (Now, Now)>,
    slow: BTreeSet<BrokerId>,
    /// Why each hung broker is not fenced, and when to check that again.
    hung: BTreeMap<BrokerId, (Obstacle, Now)>,
}

impl Stalls {
    pub(super) fn is_slow(&self, broker: BrokerId) -> bool {
        self.slow.contains(&broker)
    }

    pub(super) fn is_hung(&self, broker: BrokerId) -> bool {
        self.hung.contains_key(&broker)
    }

    /// Checks the new `offsets` of a follower that has not reached the end offset that its leader
    /// had a round ago.
    pub(super) fn check_lag(
        &mut self,
        sample: &Sample,
        partition: &Partition,
        offsets: Offsets,
        now: Now,
    ) {
        let Offsets { broker, end, .. } = offsets;
        let Some(sampled) = sample.get(offsets.place) else {
            return;
        };
        let progress = sample.progress(broker, partition);
        // A follower outside the ISR may take its time to catch up, if its disk makes progress.
        let stands_still = sampled.ends.get(&broker).is_some_and(|&(previous, sent)| {
            previous == end && progress.is_none_or(|at| at < sent)
        });
        let should_keep_up = partition.isr().contains(&broker)
            || stands_still && !partition.adding().contains(&broker);
        let isr = partition.isr().iter().copied();
        let others = isr.filter(|id| ![broker, partition.leader()].contains(id));
        let best_other = others.map(|id| sampled.end(id)).max();
        if should_keep_up && best_other.is_none_or(|other| other > Some(end)) {
            self.lagging.entry(broker).or_insert((now, now)).1 = now;
        }
    }

    /// Evaluates a round's readings, and adds what has changed to `events`. Returns a broker to
    /// fence, and the partitions that it blocks.
    pub(super) fn evaluate(
        &mut self,
        round: &Round<'_>,
        events: &mut Vec<ReplicaEvent>,
    ) -> Option<(BrokerId, Vec<Place>)> {
        events.extend(self.find_slow(round));
        let mut hung = round.hung_brokers();
        // A broker that is still slow has not recovered: it has only left the ISRs, and with them
        // the evidence.
        self.hung
            .retain(|id, _| hung.contains_key(id) || self.slow.contains(id));
        for &id in hung.keys() {
            // Looking for an obstacle scans all of the broker's partitions.
            if self.hung.get(&id).is_some_and(|(_, due)| round.now < *due) {
                continue;
            }
            let Some(obstacle) = round.obstacle(id, &hung) else {
                self.hung.remove(&id);
                return hung.remove_entry(&id);
            };
            let due = round.now.after(round.timeout / 2);
            let known = self.hung.insert(id, (obstacle.clone(), due));
            if known.is_none_or(|(known, _)| known != obstacle) {
                events.push(ReplicaEvent::HungNotFenced(id, obstacle));
            }
        }
        None
    }

    /// Updates the set of slow brokers, and returns its changes.
    fn find_slow(&mut self, round: &Round<'_>) -> Vec<ReplicaEvent> {
        let (timeout, now) = (round.timeout, round.now);
        let cluster = round.view.image().cluster();
        self.lagging
            .retain(|id, (_, last)| cluster.is_active(*id) && now < last.after(timeout));
        let is_slow = |id: &BrokerId| {
            let (lagging, probed) = (self.lagging.get(id), round.brokers.get(*id));
            lagging.is_some_and(|(first, last)| first.after(timeout) <= *last)
                || probed.is_some_and(|probed| probed.is_unanswered_for(timeout, now))
        };
        let active = cluster.brokers().filter(|broker| broker.is_active());
        let slow: BTreeSet<_> = active.map(|broker| broker.id).filter(is_slow).collect();
        let ended = self.slow.difference(&slow).copied();
        let ended = ended.filter(|id| cluster.is_active(*id));
        let begun = slow.difference(&self.slow).copied().map(ReplicaEvent::Slow);
        let events = begun.chain(ended.map(ReplicaEvent::KeepingUp)).collect();
        self.slow = slow;
        events
    }
}
