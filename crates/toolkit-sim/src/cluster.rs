//! A model of an Apache Kafka cluster, which advances in ticks.
//!
//! The production controller's handlers make every decision about metadata. Its runtime is left
//! out, because it fences brokers earlier than Apache Kafka does.

mod controller;
mod coordinators;
mod disks;
mod faults;
mod lifecycle;
mod links;
mod log;
mod node;
mod partition;
mod quorum;
mod reassignment;
mod restart;
mod retention;
mod throttle;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use klamm_metadata::Place;
use klamm_protocol::BrokerId;

use self::controller::Controller;
pub(crate) use self::coordinators::LOAD_TIME;
use self::disks::Dirs;
pub(crate) use self::disks::{DELETION_DELAY, LARGE_DISK, PATHS};
pub(crate) use self::links::Link;
pub(crate) use self::node::{Disconnect, Node, Nodes, Process};
pub(crate) use self::partition::{Partition, Reorder, Replica};
use self::quorum::Quorum;
use self::restart::PendingRestart;
pub(crate) use self::throttle::MIN_ISR;
use crate::fault::{ScheduledFault, TriggeredFault};
use crate::report::{Milestone, Report};
use crate::scenario::ClusterSpec;

pub(crate) const TICK: Duration = Duration::from_millis(100);
pub(crate) const CLUSTER_ID: &str = "simulated";
pub(crate) const LISTENER: &str = "PLAINTEXT";

pub(crate) struct Cluster {
    pub(crate) spec: ClusterSpec,
    pub(crate) now: Duration,
    pub(crate) rng: Rng,
    pub(crate) nodes: Nodes,
    pub(crate) quorum: Quorum,
    pub(crate) controller: Controller,
    pub(crate) partitions: BTreeMap<Place, Partition>,
    pub(crate) dirs: Dirs,
    pub(crate) report: Report,
    /// The last tick in which the cluster was not [healthy](Self::is_healthy).
    pub(crate) unhealthy_at: Duration,
    pub(crate) triggered: Vec<TriggeredFault>,
    /// The brokers that an operator has drained, until a command ends that on purpose.
    pub(crate) drained: BTreeSet<BrokerId>,
    /// Whether the rival is to undo its command.
    pub(crate) is_rival_recalled: bool,
    /// Whether a reassignment's journal has been lost.
    pub(crate) has_lost_journal: bool,
    /// Whether another tool has reset the topics' configs.
    pub(crate) has_reset_configs: bool,
    /// The period in which a second command may have affected the scenario's.
    overlap: Option<Range<Duration>>,
    /// The past, present and future faults.
    schedule: Vec<ScheduledFault>,
    pending_restarts: Vec<PendingRestart>,
}

impl Cluster {
    /// Starts the nodes, and creates the topics.
    pub(crate) fn boot(spec: ClusterSpec, schedule: Vec<ScheduledFault>, rng: Rng) -> Self {
        let mut cluster = Self {
            now: Duration::ZERO,
            nodes: Nodes::new(&spec),
            quorum: Quorum::default(),
            controller: Controller::new(&spec),
            partitions: BTreeMap::new(),
            dirs: Dirs::default(),
            report: Report::default(),
            unhealthy_at: Duration::ZERO,
            triggered: Vec::new(),
            drained: BTreeSet::new(),
            pending_restarts: Vec::new(),
            overlap: None,
            has_lost_journal: false,
            has_reset_configs: false,
            is_rival_recalled: false,
            spec,
            schedule,
            rng,
        };
        while !cluster.is_healthy() {
            cluster.tick();
        }
        for topic in cluster.spec.topics.clone() {
            cluster.create_topic(&topic, cluster.spec.returned);
        }
        cluster
    }

    pub(crate) fn tick(&mut self) {
        self.now += TICK;
        self.follow_schedule();
        self.run_due_restarts();
        self.exchange_messages();
        self.delete_expired_records();
        self.run_disks();
        if !self.is_healthy() {
            self.unhealthy_at = self.now;
        }
    }

    fn exchange_messages(&mut self) {
        self.elect_quorum_leader();
        self.expire_sessions();
        for id in (1..=self.spec.nodes()).map(BrokerId) {
            self.fetch_metadata(id);
            self.run_process(id);
        }
        self.share_throttles();
        self.share_narrow_link();
        let mut proposals = Vec::new();
        for (&place, partition) in &mut self.partitions {
            let proposal = partition.tick(&self.nodes, self.now, &self.spec);
            proposals.extend(proposal.map(|isr| (place, isr)));
        }
        for (place, isr) in proposals {
            self.alter_isr(place, &isr);
        }
    }

    /// Whether all nodes run, and all replicas are in sync.
    pub(crate) fn is_healthy(&self) -> bool {
        let is_in_sync = |it: &Partition| it.state.isr().len() == it.replicas.len();
        self.quorum.leader.is_some()
            && self.nodes.iter().all(|it| it.process == Process::Running)
            && self.partitions.values().all(is_in_sync)
    }

    /// Whether a partition has had the same replicas since the run began.
    pub(crate) fn is_stable(&self, partition: &Partition) -> bool {
        partition.reassigned_at.is_none() && self.spec.has_topic(&partition.topic)
    }

    pub(crate) fn trace(&mut self, event: impl Display) {
        let line = format!("{:7.1} {event}", self.now.as_secs_f64());
        self.report.trace.push(line);
    }

    /// Counts an excused violation, and keeps its description.
    pub(crate) fn excuse(&mut self, excuse: Milestone, violation: impl Display) {
        self.reach(excuse);
        let line = format!("{excuse:?} at {:?}: {violation}", self.now);
        self.report.excused.push(line);
    }

    pub(crate) fn reach(&mut self, milestone: Milestone) {
        *self.report.milestones.entry(milestone).or_default() += 1;
    }
}
