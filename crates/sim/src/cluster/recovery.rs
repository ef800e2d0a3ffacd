//! Liveness checks that run after fault injection stops.

use std::time::Duration;

use klamm_metadata::Place;
use klamm_protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use klamm_protocol::{BrokerId, LeaderEpoch, Offset};

use super::Cluster;
use crate::checker::State;

/// The time limit for recovery after fault injection stops. Within this time, the cluster must
/// commit a record on all nodes and converge.
const RECOVERY: Duration = Duration::from_secs(60);
/// The interval between convergence checks.
const LOOK: Duration = Duration::from_millis(500);
/// The name of the topic that is created after the faults stop.
const LAST_TOPIC: &str = "last";

impl Cluster {
    /// Checks that new records replicate to every node.
    pub(super) fn recover_quorum(&mut self) {
        let ends = self.nodes.values().map(|node| node.disk.end().0);
        let target = Offset(ends.max().unwrap_or(0) + 1);
        let end = self.now + RECOVERY;
        let recovered = self.run_until(end, |cluster| {
            cluster.nodes.values().all(|node| {
                let raft = node.raft.as_ref();
                raft.and_then(|raft| raft.high_watermark()) >= Some(target)
            })
        });
        if !recovered && self.failed.is_none() {
            self.failed = Some(format!(
                "no recovery: offset {target} is not committed everywhere"
            ));
        }
    }

    /// Waits for all brokers to return and for partitions to elect their preferred leaders where
    /// possible.
    pub(super) fn recover_cluster(&mut self) {
        // The nodes that restart now can begin a slow log recovery.
        self.run_until(self.now, |_| false);
        // A restarted broker may be unable to register until its previous session expires.
        let end = self.end_of_faults() + self.broker_plan().session + RECOVERY;
        self.wait(end, |cluster| cluster.unsettled());
        if self.failed.is_none() {
            self.log(None, "--- settled");
        }
        self.wait(end, |cluster| {
            let unsettled = cluster.unsettled().or_else(|| cluster.away());
            if unsettled.is_some() {
                cluster.ask_for_the_last();
            }
            unsettled
        });
        if self.failed.is_none() {
            let held = self.hold();
            self.fail_with(held);
        }
    }

    /// The time at which the last injected fault ends. Pauses, slow log recoveries and slow
    /// decisions outlast the fault injection phase, by up to three sessions.
    fn end_of_faults(&self) -> Duration {
        let stalls = self.nodes.values().map(|it| it.stalled_until);
        let recoveries = self.brokers.values().map(|it| it.run.recovering_until);
        let ends = stalls.chain(recoveries).chain(self.slow_decision_ends());
        ends.fold(self.now, Duration::max)
    }

    /// Runs the simulation until the `left` callback returns `None`. The callback describes a
    /// condition that is still unmet. If a condition is unmet at time `end`, the run fails with
    /// that description.
    fn wait(&mut self, end: Duration, left: impl Fn(&mut Self) -> Option<String>) {
        while self.failed.is_none()
            && let Some(what) = left(self)
        {
            if self.now >= end {
                self.failed = Some(format!("no recovery: {what}"));
            }
            let look = self.now + LOOK;
            self.run_until(look, |_| false);
        }
    }

    fn ask_for_the_last(&mut self) {
        if self.truth.image().topics().by_name(LAST_TOPIC).is_none() {
            let last = CreatableTopic {
                name: LAST_TOPIC.into(),
                num_partitions: 2,
                replication_factor: 3,
                ..Default::default()
            };
            let request = CreateTopicsRequest {
                topics: vec![last],
                ..Default::default()
            };
            self.client_sends(request.into());
        }
        self.elect_preferred();
    }

    /// Describes why the cluster has not converged yet.
    fn unsettled(&mut self) -> Option<String> {
        let end = self.truth.end;
        let ends = self.nodes.values().map(|node| node.disk.end());
        if ends.max() != Some(end) {
            return Some("the metadata log still has uncommitted records".into());
        }
        let behind = self.nodes.iter().find(|(_, node)| {
            let raft = node.raft.as_ref();
            raft.and_then(|raft| raft.high_watermark()) != Some(end) && !self.is_stranded(node)
        });
        if let Some((id, _)) = behind {
            return Some(format!("{id} has a stale high watermark"));
        }
        for (id, broker) in &self.brokers {
            if !broker.run.unfenced || !self.truth.model.is_active(id.0) || broker.run.stopping {
                return Some(format!("broker {id} is not back"));
            }
        }
        let model = &self.truth.model;
        for (place, state) in &model.partitions {
            let left = self.incomplete(*place, state);
            if let Some(what) = left.or_else(|| self.behind(*place, state)) {
                return Some(format!("{place} {what}: {state:?}"));
            }
        }
        None
    }

    /// Describes why a partition's ISR has not caught up with its leader; `None` if it has, or if
    /// there is no leader.
    fn behind(&self, place: Place, state: &State) -> Option<&'static str> {
        let replica = |id: &i32| {
            let broker = self.brokers.get(&BrokerId(*id))?;
            broker.replicas.get(&place)?.running.as_ref()
        };
        let leader = state.isr.iter().find(|id| **id == state.leader)?;
        let Some(leader) = replica(leader) else {
            return Some("has no running replica on its leader broker");
        };
        let end = leader.replica.log().end();
        let needed = leader
            .settings
            .min_insync_replicas
            .min(state.replicas.len());
        let is_committed = state.isr.len() >= needed;
        let is_behind = |id: &i32| {
            replica(id).is_none_or(|running| {
                let log = running.replica.log();
                log.end() != end || is_committed && log.high_watermark() != end
            })
        };
        let is_behind = state.isr.iter().any(is_behind);
        is_behind.then_some("has replicas in sync that lack records")
    }

    fn incomplete(&self, place: Place, state: &State) -> Option<&'static str> {
        let model = &self.truth.model;
        if state.leader == -1 {
            return model.can_be_led(place, state).then_some("has no leader");
        }
        let is_live = |id: &&i32| model.is_live(state, **id);
        if state
            .replicas
            .iter()
            .filter(is_live)
            .any(|id| !state.isr.contains(id))
        {
            return Some("has live replicas that are not in sync");
        }
        let is_left = !state.adding.is_empty() || !state.removing.is_empty();
        let can_end = state.replicas.iter().all(|id| model.is_live(state, *id));
        (is_left && can_end).then_some("is still being reassigned")
    }

    /// Returns the reason why the cluster has not fully recovered, or `None` if it has. The test
    /// topic `LAST_TOPIC` must exist. Every preferred replica that is live and in sync must also
    /// lead its partition.
    fn away(&mut self) -> Option<String> {
        if self.truth.image().topics().by_name(LAST_TOPIC).is_none() {
            return Some("the topic requested after the faults stopped does not exist".into());
        }
        let model = &self.truth.model;
        let mut partitions = model.partitions.iter();
        let away = partitions.find(|(_, state)| {
            let preferred = state.replicas.first();
            preferred.is_some_and(|id| {
                *id != state.leader && state.isr.contains(id) && model.is_live(state, *id)
            })
        });
        away.map(|(place, state)| format!("{place} has a non-preferred leader: {state:?}"))
    }

    /// Checks at the end of a run that all metadata images match the committed log, and that no
    /// acknowledged topic change or record was lost.
    fn hold(&self) -> Result<(), String> {
        self.truth.over()?;
        self.answers
            .stand(&self.truth.model, |name| self.client.deletes.contains(name))?;
        let end = self.truth.end;
        for (id, broker) in &self.brokers {
            self.truth.holds(*id, broker.image(), broker.run.applied)?;
        }
        for (id, node) in &self.nodes {
            if let Some(runtime) = &node.runtime
                && !self.is_stranded(node)
            {
                self.truth.holds(*id, runtime.image(), end)?;
            }
        }
        for (place, state) in &self.truth.model.partitions {
            let epoch = LeaderEpoch(state.leader_epoch);
            let log = |member: i32| {
                let broker = self.brokers.get(&BrokerId(member));
                broker.and_then(|broker| Some(&broker.replicas.get(place)?.log))
            };
            for member in &state.isr {
                let has = log(*member);
                let has =
                    has.ok_or_else(|| format!("ISR member {member} has no log for {place}"))?;
                let held = self.truth.data.check(*place, epoch, has);
                held.map_err(|what| format!("{member}: {what}"))?;
            }
        }
        Ok(())
    }

    /// Passes newly committed batches to the checkers.
    pub(super) fn more_is_committed(&mut self, id: BrokerId) -> Result<(), String> {
        if self.brokers.is_empty() {
            return Ok(());
        }
        self.truth.asked.now = self.now;
        let (from, to) = (self.truth.end, self.checker.end());
        for batch in self.nodes[&id].disk.between(from, to) {
            self.truth.committed(batch)?;
        }
        Ok(())
    }
}
