//! Checks the controller's decisions from replica probes against the brokers' real state.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_controller::runtime::{LogComparison, ReplicaEvent};
use klamm_metadata::{Partition, Place};
use klamm_protocol::{BrokerId, LeaderEpoch, Offset};

use super::Cluster;
use super::replica_probes::position;
use crate::broker::Hosted;
use crate::disk::Entry;

impl Cluster {
    pub(super) fn check_replica_event(
        &mut self,
        controller: BrokerId,
        event: &ReplicaEvent,
    ) -> Result<(), String> {
        if self.trace.is_some() {
            self.log(Some(controller), &format!("{event:?}"));
        }
        self.count_replica_event(event);
        match event {
            ReplicaEvent::HungFenced(broker, _) => self.check_hung(controller, *broker),
            ReplicaEvent::LogsCompared(comparison) => self.check_best_log(controller, comparison),
            _ => Ok(()),
        }
    }

    /// Records that a follower has processed a fetch response.
    pub(super) fn note_fetch(&mut self, follower: BrokerId, leader: BrokerId) {
        let (now, gap) = (self.now, self.long_fetch_gap());
        if let Some(broker) = self.brokers.get_mut(&follower) {
            let (last, resumed) = broker.run.fetched.entry(leader).or_insert((now, now));
            if std::mem::replace(last, now) + gap <= now {
                *resumed = now;
            }
        }
    }

    /// The shortest pause in a follower's fetches that can look like a stall to the controller.
    fn long_fetch_gap(&self) -> Duration {
        self.plan.stall_timeout() * 3 / 4
    }

    /// Checks that a broker that is fenced as hung did stop fetching from two leaders, while it
    /// sent heartbeats.
    fn check_hung(&mut self, controller: BrokerId, id: BrokerId) -> Result<(), String> {
        self.check_fencing(controller, id, klamm_controller::Reason::ConnectionLost)?;
        let heartbeats = self.heartbeat_period(controller, id);
        if heartbeats.end < heartbeats.start + self.plan.stall_timeout() {
            return Err(format!("{controller} fences the silent {id} as hung"));
        }
        let has_stalled = |leader: &&BrokerId| {
            let fetched = self.brokers[&id].run.fetched.get(*leader);
            // The evidence is a little older than the decision.
            fetched.is_none_or(|(last, resumed)| {
                *last + self.long_fetch_gap() <= heartbeats.end
                    || self.now < *resumed + self.plan.stall_timeout()
            })
        };
        let leaders = self.brokers.keys().filter(|leader| **leader != id);
        match leaders.filter(has_stalled).count() >= 2 {
            true => Ok(()),
            false => Err(format!("{controller} fences the healthy {id} as hung")),
        }
    }

    /// Checks that the controller detects a hung broker, in runs where no other fault can hide it.
    pub(super) fn check_detection(&mut self, id: BrokerId) -> Result<(), String> {
        let plan = self.broker_plan();
        let is_calm = (self.plan.lost, self.plan.slow) == (0, 0)
            && self
                .plan
                .partition_every
                .or(self.plan.crash_every)
                .is_none()
            && plan.stop_every.or(plan.directory_every).is_none()
            && 3 * plan.heartbeat < plan.session;
        if !is_calm || !self.is_data_disk_stalled(id) {
            return Ok(());
        }
        let limit = 2 * self.plan.stall_timeout() + 2 * plan.heartbeat;
        let is_obscured = |other: &BrokerId| {
            self.is_firewalled(*other)
                || self.is_paused(*other)
                || *other != id && self.is_data_disk_stalled(*other)
        };
        let active = self.nodes.values().find_map(|node| {
            let runtime = node.runtime.as_ref().filter(|it| it.is_active())?;
            Some((runtime, node.raft.as_ref()?.epoch()))
        });
        let active = active.filter(|_| !self.brokers.keys().any(is_obscured));
        let known = &self.brokers[&id].run.blocking;
        let resumed = self.brokers[&id].run.paused_until;
        let (mut blocking, mut leaders, mut is_detected) = (Vec::new(), BTreeSet::new(), false);
        if let Some((runtime, term)) = active {
            let image = runtime.image();
            let health = image.cluster().broker(id);
            let health = health.and_then(|broker| runtime.broker_health(broker));
            is_detected = health.is_some_and(|health| health.is_hung);
            for (place, partition) in image.topics().with_in_isr(id) {
                if self.is_blocked_by(id, place, partition) == Some(true) {
                    let key = (term, place, partition.partition_epoch());
                    let since = known
                        .get(&key)
                        .map_or(self.now, |since| resumed.max(*since));
                    leaders.extend((since + limit < self.now).then_some(partition.leader()));
                    blocking.push((key, since));
                }
            }
        }
        if let Some(broker) = self.brokers.get_mut(&id) {
            broker.run.blocking = blocking.into_iter().collect();
        }
        match leaders.len() < 2 || is_detected {
            true => Ok(()),
            false => Err(format!(
                "the hung {id} is not detected: it blocks {leaders:?}"
            )),
        }
    }

    /// Whether `id` alone holds back the high watermark of a partition that it follows.
    fn is_blocked_by(&self, id: BrokerId, place: Place, partition: &Partition) -> Option<bool> {
        let hosted = |id: &BrokerId| self.brokers.get(id)?.replicas.get(&place);
        let leader = hosted(&partition.leader())?.running.as_ref()?;
        let own = hosted(&id)?;
        let is_ahead = |other: &BrokerId| {
            *other == id || hosted(other).is_some_and(|it| it.log.end() > own.log.end())
        };
        let isolation = Some(klamm_replica::Isolation::ReadUncommitted);
        Some(
            partition.leader() != id
                && own.log.end() > Offset(0)
                && partition.isr().len() >= leader.settings.min_insync_replicas
                && leader.replica.latest_offset(isolation, None).ok()? == own.log.end()
                && partition.isr().iter().all(is_ahead),
        )
    }

    /// Checks that an unclean election overrides Kafka's choice only with a log that has all of its
    /// records and more, and that it overrides it where the controller has read such a log.
    fn check_best_log(
        &mut self,
        controller: BrokerId,
        comparison: &LogComparison,
    ) -> Result<(), String> {
        let Some(runtime) = &self.nodes[&controller].runtime else {
            return Ok(());
        };
        let Some(partition) = runtime.image().topics().partition(comparison.place) else {
            return Ok(());
        };
        // A broker may have restarted since its report, or follow this controller's successor.
        let log = |id: BrokerId| -> Option<&Hosted> {
            let (broker, registered) = (&self.brokers[&id], runtime.image().cluster().broker(id)?);
            let hosted = broker.replicas.get(&comparison.place)?;
            let is_same = broker.run.incarnation == registered.incarnation
                && hosted.running.as_ref()?.replica.leader_epoch() < partition.leader_epoch();
            is_same.then_some(hosted)
        };
        let (Some(elected), Some(default)) =
            (log(comparison.leader), log(comparison.default_leader))
        else {
            return Ok(());
        };
        // Records that either log has deleted cannot be compared.
        let improves = |other: &Hosted| {
            let first = default.log.count_before(default.start.max(other.start));
            let has = |batch| {
                let entry = Entry::of(batch);
                other.log.batch_before(entry.end).map(Entry::of) == Some(entry)
            };
            position(other).last_epoch.is_some()
                && other.log.end() > default.log.end()
                && default.log.batches()[first..].iter().all(has)
        };
        let is_read = |id| (comparison.logs.iter()).any(|it| it.0 == id && it.1.is_some());
        let is_justified = match is_read(comparison.default_leader) {
            true => improves(elected),
            false => !comparison.is_last_known_leader && self.is_inherited(controller, comparison),
        };
        if comparison.leader != comparison.default_leader
            && !(is_justified && is_read(comparison.leader))
        {
            return Err(format!(
                "Kafka's choice is overridden without proof: {comparison:?}"
            ));
        }
        for (id, reported) in &comparison.logs {
            let Some((log, reported)) = log(*id).zip(*reported) else {
                continue;
            };
            if position(log) != reported {
                return Err(format!("the report of {id} is outdated: {comparison:?}"));
            }
            // A later epoch needs a lookup, which may not finish in time.
            let rank = |log| (position(log).last_epoch, position(log).end);
            let is_known_to_improve = is_read(comparison.default_leader)
                && improves(log)
                && rank(default)
                    .0
                    .is_none_or(|epoch| rank(log).0 == Some(epoch));
            // A broker that has stopped responding to probes must not be elected.
            let is_responsive = self
                .plan
                .partition_every
                .or(self.plan.hang_every())
                .is_none();
            if is_known_to_improve && is_responsive && rank(log) > rank(elected) {
                return Err(format!("{id} has a better log: {comparison:?}"));
            }
        }
        Ok(())
    }

    /// Whether the partition has been offline since before the controller became active.
    fn is_inherited(&self, controller: BrokerId, comparison: &LogComparison) -> bool {
        let runtime = self.nodes[&controller].runtime.as_ref();
        let partition = runtime.and_then(|it| it.image().topics().partition(comparison.place));
        let offline_in = partition.map(|it| LeaderEpoch(it.leader_epoch().0 - 1));
        // A deposed controller's activation is no longer on record.
        let term = self.nodes[&controller]
            .raft
            .as_ref()
            .map(|raft| raft.epoch());
        term != Some(self.waits.term)
            || offline_in == self.waits.inherited.get(&comparison.place).copied()
    }
}
