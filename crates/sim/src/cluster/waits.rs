//! Checks that the controller keeps no broker fenced, no partition offline and no stopping leader
//! in place for longer than its rules allow. Apache Kafka's controller waits in none of these cases.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_controller::runtime::Runtime;
use klamm_metadata::{ConfigResource, Image, Partition, Place};
use klamm_protocol::{BrokerId, LeaderEpoch};

use super::Cluster;
use super::controllers::PendingResponse;

/// How long a quiet cluster may take to see that a broker has caught up, apart from heartbeats.
const CATCH_UP_TIME: Duration = Duration::from_millis(2_500);
/// How long an election may wait for the log of a replica that has just become live.
const READING_TIME: Duration = Duration::from_secs(2);
/// How long a stopping broker may keep the leaderships that it gained in an early failover.
pub(super) const RETENTION_TIME: Duration = Duration::from_secs(3);
/// The delay that the controller's timers add to a deadline.
const SLACK: Duration = Duration::from_millis(400);

/// What has been observed under the latest active controller.
#[derive(Debug, Default)]
pub(super) struct Waits {
    pub(super) term: LeaderEpoch,
    /// The leader epochs of the partitions that were offline when it became active.
    pub(super) inherited: BTreeMap<Place, LeaderEpoch>,
    /// Each broker's epoch, whether it is fenced or active, and when one of these last changed.
    brokers: BTreeMap<BrokerId, ((i64, bool, bool), Duration)>,
    /// Since when each broker has been fenced in a quiet cluster.
    fenced: BTreeMap<BrokerId, Duration>,
    /// Since when each stopping broker has kept a leadership.
    retaining: BTreeMap<BrokerId, Duration>,
    /// For each election that Kafka would run, by when it must have begun to read its last log.
    elections: BTreeMap<(Place, LeaderEpoch, bool), Duration>,
}

impl Cluster {
    /// Follows the waits of a controller, if it is the latest active one.
    pub(super) fn check_waits(&mut self, id: BrokerId) -> Result<(), String> {
        let node = &self.nodes[&id];
        let (Some(runtime), Some(raft)) = (&node.runtime, &node.raft) else {
            return Ok(());
        };
        if !runtime.is_active() || raft.epoch() < self.waits.term {
            return Ok(());
        }
        let mut waits = std::mem::take(&mut self.waits);
        if raft.epoch() > waits.term {
            let offline = runtime.image().topics().leaderless();
            let inherited = offline.map(|(place, it)| (place, it.leader_epoch()));
            waits = Waits {
                term: raft.epoch(),
                inherited: inherited.collect(),
                ..Waits::default()
            };
        }
        for broker in runtime.image().cluster().brokers() {
            let state = (broker.epoch.0, broker.fenced, broker.is_active());
            let known = waits.brokers.entry(broker.id).or_insert((state, self.now));
            if known.0 != state {
                *known = (state, self.now);
            }
        }
        let result = self
            .check_readmissions(id, runtime, &mut waits)
            .and_then(|()| self.check_shutdowns(id, runtime.image(), &mut waits))
            .and_then(|()| self.check_elections(id, runtime.image(), &mut waits));
        self.waits = waits;
        result
    }

    /// Checks that a working broker is unfenced soon, however often it has hung before.
    fn check_readmissions(
        &self,
        controller: BrokerId,
        runtime: &Runtime<Box<PendingResponse>>,
        waits: &mut Waits,
    ) -> Result<(), String> {
        for broker in runtime.image().cluster().brokers() {
            if !broker.fenced || !self.is_quiet() {
                waits.fenced.remove(&broker.id);
                continue;
            }
            let since = *waits.fenced.entry(broker.id).or_insert(self.now);
            if since + CATCH_UP_TIME + 3 * self.broker_plan().heartbeat < self.now {
                let id = broker.id;
                return Err(format!("{controller} keeps the recovered {id} fenced"));
            }
        }
        Ok(())
    }

    /// Whether no fault is in effect, and every broker has started.
    fn is_quiet(&self) -> bool {
        let is_reliable = self.healed || (self.plan.lost, self.plan.slow) == (0, 0);
        let works = |id: &BrokerId| {
            self.is_up(*id)
                && self.nodes[id].stalled_until <= self.now
                && self.brokers.get(id).is_none_or(|broker| {
                    let run = &broker.run;
                    let is_registered = self.truth.model.brokers.get(&id.0).map(|it| it.epoch);
                    run.is_listening
                        && !run.stopping
                        && run.epoch == is_registered
                        && !self.is_data_disk_stalled(*id)
                })
        };
        is_reliable && self.network.is_healed() && self.nodes.keys().all(works)
    }

    /// Checks that a controlled shutdown moves every leadership soon after the broker's heartbeat.
    fn check_shutdowns(
        &self,
        controller: BrokerId,
        image: &Image,
        waits: &mut Waits,
    ) -> Result<(), String> {
        let limit = RETENTION_TIME.min(self.broker_plan().session / 2) + SLACK;
        for (&id, &((epoch, is_fenced, is_active), changed_at)) in &waits.brokers {
            // A new controller continues a shutdown at the broker's next heartbeat.
            let heartbeats = self.heartbeats(controller, id, epoch);
            let is_retaining = !is_fenced
                && !is_active
                && !self.truth.model.is_revived(id.0)
                && heartbeats.is_some_and(|it| changed_at <= it.last)
                && image.topics().led_by(id).next().is_some();
            if !is_retaining || self.is_busy(controller) {
                waits.retaining.remove(&id);
            } else if *waits.retaining.entry(id).or_insert(self.now) + limit < self.now {
                return Err(format!("{controller} keeps the stopping {id} as a leader"));
            }
        }
        Ok(())
    }

    /// Checks that every unclean election runs soon after the last reason to wait has ended.
    fn check_elections(
        &self,
        controller: BrokerId,
        image: &Image,
        waits: &mut Waits,
    ) -> Result<(), String> {
        let (plan, now) = (self.broker_plan(), self.now);
        let mut known = std::mem::take(&mut waits.elections);
        for (place, partition) in image.topics().leaderless() {
            let config = |key| {
                let topic = ConfigResource::topic(image.topics().by_id(place.topic)?.name());
                let value = |resource| image.configs().value(resource, key);
                value(&topic).or(value(&ConfigResource::all_nodes()))
            };
            let is_unclean = config("unclean.leader.election.enable") == Some("true");
            let min_isr = config("min.insync.replicas").and_then(|it| it.parse().ok());
            let live = live_replicas(image, partition);
            let has_last_known_leader = partition.isr().is_empty()
                && partition.elr().is_empty()
                && matches!(partition.last_known_elr()[..], [id] if live.contains(&id));
            if !(has_last_known_leader || is_unclean && !live.is_empty()) {
                continue;
            }
            let key = (place, partition.leader_epoch(), is_unclean);
            let waits_for_missing = !is_unclean || !self.plan.has_default_timeouts();
            let timeout = plan.session * u32::from(waits_for_missing);
            // Kafka notices that unclean elections were enabled only at its next round.
            let next_round = plan.unclean_every * u32::from(is_unclean);
            let mut deadline = known.remove(&key).unwrap_or(now + next_round + timeout);
            for &id in partition.replicas().iter() {
                let Some(&((epoch, is_fenced, _), changed_at)) = waits.brokers.get(&id) else {
                    continue;
                };
                let heartbeats = self.heartbeats(controller, id, epoch);
                let heard_at = heartbeats.map_or(changed_at, |it| it.last.max(changed_at));
                let is_recovering = heartbeats.is_none_or(|it| it.wants_fence);
                let lists = [partition.isr(), partition.elr(), partition.last_known_elr()];
                deadline = deadline.max(if !is_fenced {
                    changed_at
                } else if lists.iter().any(|list| list.contains(&id)) {
                    // The broker may have been fenced early, with the only complete log.
                    heard_at + plan.session + timeout
                } else if is_recovering && !is_unclean && Some(live.len()) < min_isr {
                    now.min(heard_at + plan.session)
                } else {
                    deadline
                });
            }
            if self.is_busy(controller) {
                deadline = deadline.max(now);
            }
            if deadline + READING_TIME.min(plan.session) + SLACK < now {
                return Err(format!(
                    "{controller} keeps {place} offline without a reason: {partition:?}"
                ));
            }
            waits.elections.insert(key, deadline);
        }
        Ok(())
    }
}

fn live_replicas(image: &Image, partition: &Partition) -> Vec<BrokerId> {
    let is_live = |id: &BrokerId| {
        let broker = image.cluster().broker(*id).filter(|it| it.is_active());
        let replica = broker.zip(partition.directory(*id));
        replica.is_some_and(|(broker, directory)| broker.has_online_dir(directory))
    };
    partition
        .replicas()
        .iter()
        .copied()
        .filter(is_live)
        .collect()
}
