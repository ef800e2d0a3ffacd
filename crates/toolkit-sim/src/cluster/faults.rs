//! Begins and ends the scheduled faults, and those that a bad change causes.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_controller::{MAX_ELECTIONS_PER_ROUND, rebalance};
use klamm_protocol::BrokerId;

use super::{Cluster, Disconnect, Partition};
use crate::fault::{BadChange, Boundary, Fault, ScheduledFault, TriggeredFault};
use crate::report::Milestone;
use crate::scenario::{Access, Announcements, Change, TopicSpec};
use crate::traffic::Traffic;

/// How long the direct effects of a fault can outlast it: a session timeout and a start.
const AFTERMATH: Duration = Duration::from_secs(15);

impl Cluster {
    /// Begins a fault in the next tick.
    pub(crate) fn inject(&mut self, fault: Fault, node: BrokerId, length: Duration) {
        let period = self.now..self.now.saturating_add(length);
        self.schedule.push(ScheduledFault {
            fault,
            node,
            period,
        });
    }

    /// Schedules the faults that have waited for the command to take node `id` to `boundary`.
    pub(crate) fn cross(&mut self, boundary: Boundary, id: BrokerId) {
        while let Some(index) = self.triggered.iter().position(|it| it.boundary == boundary) {
            let TriggeredFault {
                fault,
                distance,
                period,
                ..
            } = self.triggered.remove(index);
            self.schedule.push(ScheduledFault {
                fault,
                node: self.spec.peer_after(id, distance),
                period: self.now + period.start..self.now + period.end,
            });
            self.reach(Milestone::Boundary(boundary));
        }
    }

    /// Ends the scheduled faults, and cancels those that have not begun.
    pub(crate) fn end_faults(&mut self) {
        self.triggered.clear();
        self.schedule.retain(|it| it.period.start <= self.now);
        for fault in &mut self.schedule {
            fault.period.end = fault.period.end.min(self.now);
        }
    }

    /// Ends a scheduled fault of node `id` in the next tick, if it has begun.
    pub(crate) fn end_fault(&mut self, fault: Fault, id: BrokerId) {
        for it in &mut self.schedule {
            if (it.fault, it.node) == (fault, id) && it.period.contains(&self.now) {
                it.period.end = self.now;
            }
        }
    }

    /// Iterates over the scheduled faults that can have had an effect since `time`.
    pub(crate) fn faults_since(&self, time: Duration) -> impl Iterator<Item = &ScheduledFault> {
        let earliest = time.saturating_sub(AFTERMATH);
        let begun = self
            .schedule
            .iter()
            .filter(|it| it.period.start <= self.now);
        begun.filter(move |it| it.period.end > earliest)
    }

    /// Iterates over the faults that the replicas of `partition`, or the controller, have had since
    /// `time`.
    pub(crate) fn faults_of(
        &self,
        partition: &Partition,
        time: Duration,
    ) -> impl Iterator<Item = &ScheduledFault> {
        self.faults_since(time).filter(move |scheduled| {
            self.has_affected_controller(scheduled, time)
                || self.has_affected_replica(scheduled, partition, time)
        })
    }

    /// Iterates over the faults that node `id`, or the controller, has had since `time`.
    pub(crate) fn faults_of_node(
        &self,
        id: BrokerId,
        time: Duration,
    ) -> impl Iterator<Item = &ScheduledFault> {
        self.faults_since(time).filter(move |scheduled| {
            self.has_affected_controller(scheduled, time)
                || scheduled.node == id && self.has_lasted(scheduled, time)
        })
    }

    /// Whether a fault has changed the metadata since `time`, or left the quorum without a leader.
    fn has_affected_controller(&self, scheduled: &ScheduledFault, time: Duration) -> bool {
        let node = &self.nodes[scheduled.node];
        match scheduled.fault {
            Fault::Rebalance
            | Fault::ConfigReset
            | Fault::TemporaryTopic
            | Fault::TopicCreation
            | Fault::TopicDeletion => self.has_lasted(scheduled, time),
            fault => {
                fault.ends_session()
                    && node.is_voter
                    && self.quorum.leaderless_at >= time.max(scheduled.period.start)
            }
        }
    }

    fn has_affected_replica(
        &self,
        scheduled: &ScheduledFault,
        partition: &Partition,
        time: Duration,
    ) -> bool {
        let id = scheduled.node;
        let is_concerned = match scheduled.fault {
            // The node of this fault only selects the partition that another tool reassigns.
            Fault::Reassignment => {
                partition.assignment[0] == id && partition.reassigned_at.is_some()
            }
            _ => partition.has_had_replica(id, time),
        };
        is_concerned && self.has_lasted(scheduled, time)
    }

    /// Whether a recent fault was still in effect at `time`, or later. A fault that has ended counts
    /// only until its broker is back in all its ISRs.
    fn has_lasted(&self, scheduled: &ScheduledFault, time: Duration) -> bool {
        // A silent connection and a removed config stay until the toolkit notices them.
        let needs_repair = matches!(scheduled.fault, Fault::Vanish | Fault::ConfigReset);
        if scheduled.period.end > time || needs_repair {
            return true;
        }

        let partitions = self.partitions.values();
        let mut replicas = partitions.filter_map(|partition| partition.replica(scheduled.node));
        scheduled.fault.impairs_replica() && replicas.any(|replica| replica.unavailable_at >= time)
    }

    pub(crate) fn was_harmed_since(&self, time: Duration) -> bool {
        self.faults_since(time).any(|it| !it.fault.is_harmless())
    }

    /// Whether anything has happened since `time` that a command could object to.
    pub(crate) fn was_disturbed_since(&self, time: Duration) -> bool {
        self.unhealthy_at >= time
            || self.faults_since(time).next().is_some()
            || self.has_overlapped_since(time)
            || self.defective_broker().is_some()
            || self.incomplete_broker().is_some()
            || self.dirs.other_bytes > 0
            || self
                .spec
                .disks
                .is_some_and(|disks| disks.announcements != Announcements::Honoured)
            || self.has_lost_journal
    }

    pub(crate) fn begin_overlap(&mut self) {
        self.overlap = Some(self.now..Duration::MAX);
    }

    pub(crate) fn end_overlap(&mut self) {
        if let Some(overlap) = &mut self.overlap {
            overlap.end = self.now;
        }
    }

    pub(crate) fn has_overlapped_since(&self, time: Duration) -> bool {
        self.overlap.as_ref().is_some_and(|it| it.end > time)
    }

    /// Whether a roll has raised a limit on another broker, but not yet on broker `id`.
    pub(crate) fn has_lower_limit(&self, id: BrokerId) -> bool {
        let mut brokers = self.nodes.iter().filter(|node| node.is_broker);
        self.spec.change == Change::Setting
            && !self.nodes[id].memory.has_change
            && brokers.any(|node| node.memory.has_change)
    }

    /// Whether a leader with `defect` would harm `partition`. A topic's own min ISR wins.
    pub(crate) fn is_affected(&self, partition: &Partition, defect: BadChange) -> bool {
        let mut topics = self.spec.topics.iter();
        let topic = topics.find(|topic| topic.name == partition.topic);
        let has_own_min_isr = topic.is_some_and(|topic| self.spec.own_min_isr(topic).is_some());
        defect != BadChange::RaisesMinIsr || !has_own_min_isr
    }

    /// Returns the broker that still has the scenario's defect.
    pub(crate) fn defective_broker(&self) -> Option<BrokerId> {
        let (id, defect) = self.spec.defect?;
        (self.nodes[id].installed == Some(defect)).then_some(id)
    }

    /// Runs one round of Kafka's automatic rebalancer.
    pub(crate) fn rebalance(&mut self) {
        self.commit(rebalance(&self.controller.view(), MAX_ELECTIONS_PER_ROUND));
    }

    /// Creates a topic with three partitions and no producer.
    pub(crate) fn create_idle_topic(&mut self, first_broker: BrokerId) {
        let topic = TopicSpec {
            name: format!("created{}", self.controller.metadata.offset),
            partitions: 3,
            traffic: Traffic::Idle,
            ..temporary_topic(first_broker)
        };
        self.create_topic(&topic, None);
    }

    pub(super) fn follow_schedule(&mut self) {
        for id in (1..=self.spec.nodes()).map(BrokerId) {
            let due = self.due_faults(id);
            if due.is_empty() && self.nodes[id].faults.is_empty() {
                continue;
            }
            let active = self.nodes[id].faults.keys();
            for fault in BTreeSet::from_iter(active.chain(&due).copied()) {
                match (self.nodes[id].has(fault), due.contains(&fault)) {
                    (false, true) => self.begin(id, fault),
                    (true, false) => self.end(id, fault),
                    _ => {}
                }
            }
        }
    }

    fn due_faults(&self, id: BrokerId) -> Vec<Fault> {
        let permanent = self.nodes[id].memory.defect.and_then(BadChange::fault);
        let scheduled = self
            .schedule
            .iter()
            .filter(|it| it.node == id && it.period.contains(&self.now));
        scheduled.map(|it| it.fault).chain(permanent).collect()
    }

    fn begin(&mut self, id: BrokerId, fault: Fault) {
        self.trace(format_args!("fault {fault:?} begins on node {id}"));
        self.reach(Milestone::Fault(fault));
        let (node, has_controller) = (&mut self.nodes[id], self.quorum.leader.is_some());
        node.faults.insert(fault, self.now);
        match fault {
            Fault::Crash if !node.is_down() => self.crash(id),
            Fault::PowerLoss => {
                for partition in self.partitions.values_mut() {
                    partition.lose_unflushed_records(id);
                }
            }
            Fault::Bounce => self.bounce(id),
            Fault::Reset | Fault::ProxyRestart | Fault::ClosedPort | Fault::ReusedAddress => {
                node.disconnect(Disconnect::Close);
            }
            Fault::Vanish | Fault::ClientCut => node.disconnect(Disconnect::Silence),
            Fault::FullSessionCache => node.memory.fetch_sessions.clear(),
            Fault::TemporaryTopic if has_controller => {
                self.create_topic(&temporary_topic(id), None)
            }
            Fault::TopicCreation if has_controller => {
                let name = format!("created{}", self.controller.metadata.offset);
                self.create_topic(
                    &TopicSpec {
                        name,
                        ..temporary_topic(id)
                    },
                    None,
                );
            }
            Fault::TopicDeletion if has_controller && !self.spec.topics.is_empty() => {
                let topic = self
                    .spec
                    .topics
                    .remove(id.0 as usize % self.spec.topics.len());
                self.delete_topic(&topic.name);
            }
            Fault::Reassignment if has_controller => self.begin_reassignment(id),
            Fault::ConfigReset if has_controller => self.reset_configs(),
            Fault::Rebalance if has_controller => self.rebalance(),
            _ => {}
        }
    }

    fn end(&mut self, id: BrokerId, fault: Fault) {
        self.trace(format_args!("fault {fault:?} ends on node {id}"));
        self.nodes[id].faults.remove(&fault);
        if fault.impairs_leader() {
            self.nodes[id].recovered_at = self.now;
        }
        // The model has one name for each broker. A corrected host would get new connections.
        let is_scheduled = self
            .faults_since(self.now)
            .any(|it| it.node == id && it.fault == fault);
        if fault == Fault::ReusedAddress
            && (self.nodes[id].is_restarting || !is_scheduled)
            && self.spec.access != Access::Tunnel
        {
            self.nodes[self.spec.broker_after(id, 1)].disconnect(Disconnect::Close);
        }
        if fault == Fault::TemporaryTopic {
            self.delete_topic(&temporary_topic(id).name);
        }
    }
}

fn temporary_topic(first_broker: BrokerId) -> TopicSpec {
    TopicSpec {
        name: format!("temporary{first_broker}"),
        partitions: 1,
        replication_factor: 3,
        min_isr: 2,
        traffic: Traffic::Steady,
        first_broker,
        is_imbalanced: false,
    }
}
