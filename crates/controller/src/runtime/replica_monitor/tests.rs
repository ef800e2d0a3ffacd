//! Runs a sole voter against a model of brokers. The simulator adds real replicas and elections.

mod hung;
mod states;
mod unclean;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_metadata::{Partition, Place};
use klamm_protocol::messages::broker_heartbeat::BrokerHeartbeatRequest;
use klamm_protocol::{BrokerId, EpochEnd, LeaderEpoch, Offset, PartitionIndex};
use klamm_replica::LogPosition;

use super::*;
use crate::runtime::tests::Node;
use crate::runtime::{Active, Output};
use crate::testing::{Fixture, topic_id};

const TOPIC: &str = "orders";
const STALL_MS: u64 = 4_500;
const SESSION_MS: u64 = 9_000;
const TICK_MS: u64 = 100;

fn place(index: i32) -> Place {
    Place {
        topic: topic_id(TOPIC),
        index: PartitionIndex(index),
    }
}

/// How a broker of the model differs from a healthy one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    /// It sends no heartbeats, and refuses connections.
    Down,
    /// It asks to stay fenced, and refuses connections.
    Starting,
    /// It completes no write.
    Stalled,
    /// It completes no write to this partition.
    StalledOn(i32),
    /// It appends only half as fast as leaders do.
    Slow,
    /// It appends as a leader, but serves no follower.
    NotServing,
    /// It sends no heartbeats, although its port accepts connections.
    NoHeartbeats,
    /// Retention has deleted all of its records.
    Emptied,
    /// It applies no metadata.
    MetadataStuck,
    /// Its probes stay outstanding.
    Silent,
    /// It returns an error for the partitions below this index.
    FailingBelow(i32),
    Refusing,
    Denying,
    /// It denies the probes that read this topic.
    DenyingTopic(&'static str),
    /// It responds only at multiples of this many milliseconds.
    RespondingEvery(u64),
}

struct Model {
    node: Node,
    faults: BTreeSet<(i32, Fault)>,
    /// The partitions that producers write to.
    written: Vec<i32>,
    /// The leader epoch of each record, by broker and partition.
    logs: BTreeMap<(i32, i32), Vec<i32>>,
    /// The metadata offset in each broker's last heartbeat.
    applied: BTreeMap<i32, i64>,
    outstanding: BTreeMap<BrokerId, Box<ReplicaProbe>>,
    /// The broker and the size of each probe.
    probes: Vec<(i32, usize)>,
    events: Vec<ReplicaEvent>,
    reasons: BTreeSet<&'static str>,
    millis: u64,
}

impl Model {
    /// Starts a controller that inherits the fixture's cluster.
    fn new(fixture: &Fixture) -> Self {
        let mut node = Node::new(1, fixture);
        let config = &mut node.runtime.config;
        config.stall_timeout = Some(Duration::from_millis(STALL_MS));
        config.unclean_recovery_timeout = Some(config.session_timeout);
        node.bootstrap();
        Self {
            node,
            faults: BTreeSet::new(),
            written: Vec::new(),
            logs: BTreeMap::new(),
            applied: BTreeMap::new(),
            outstanding: BTreeMap::new(),
            probes: Vec::new(),
            events: Vec::new(),
            reasons: BTreeSet::new(),
            millis: 0,
        }
    }

    /// Replaces the active controller.
    fn fail_over(&mut self) {
        self.outstanding.clear();
        self.node.bootstrap();
    }

    fn active(&mut self) -> Active<'_, &'static str> {
        let node = &mut self.node;
        node.runtime.active(&mut node.raft, node.now).unwrap()
    }

    fn inject(&mut self, broker: i32, faults: &[Fault]) {
        self.faults.extend(faults.iter().map(|it| (broker, *it)));
    }

    fn repair(&mut self, broker: i32) {
        self.faults.retain(|(id, _)| *id != broker);
    }

    fn has(&self, broker: BrokerId, faults: &[Fault]) -> bool {
        let has = |fault: &Fault| self.faults.contains(&(broker.0, *fault));
        faults.iter().any(has)
    }

    fn is_stalled(&self, broker: BrokerId, index: i32) -> bool {
        self.has(broker, &[Fault::Stalled, Fault::StalledOn(index)])
    }

    fn partition(&self, index: i32) -> &Partition {
        let topics = self.node.runtime.image().topics();
        topics.partition(place(index)).unwrap()
    }

    fn broker(&self, id: i32) -> &Broker {
        let cluster = self.node.runtime.image().cluster();
        cluster.broker(BrokerId(id)).unwrap()
    }

    fn health(&self, id: i32) -> BrokerHealth {
        self.node.runtime.broker_health(self.broker(id)).unwrap()
    }

    fn log(&self, broker: BrokerId, index: i32) -> &[i32] {
        self.logs.get(&(broker.0, index)).map_or(&[], Vec::as_slice)
    }

    fn run(&mut self, millis: u64) {
        assert_eq!(self.run_until(millis, |_| false), None);
    }

    /// Runs for at most `millis`, and returns how long it took until the condition held.
    fn run_until(&mut self, millis: u64, holds: impl Fn(&Self) -> bool) -> Option<u64> {
        let ticks = (TICK_MS..=millis).step_by(TICK_MS as usize);
        ticks.into_iter().find(|_| {
            self.tick();
            holds(self)
        })
    }

    /// Like `run`, without running the controller's timers.
    fn skip(&mut self, millis: u64) {
        for _ in 0..millis / TICK_MS {
            self.advance_clock();
        }
    }

    fn advance_clock(&mut self) {
        self.millis += TICK_MS;
        self.node.now.elapsed = Duration::from_millis(self.millis);
        self.send_heartbeats();
    }

    fn tick(&mut self) {
        self.advance_clock();
        for index in self.written.clone() {
            self.replicate(index);
        }
        let mut outputs = self.node.tick(self.millis, None);
        outputs.extend(self.node.flush());
        for output in outputs {
            match output {
                Output::ReplicaProbe(probe) => {
                    let (id, epoch) = (probe.broker.id, probe.broker.epoch);
                    self.probes.push((id.0, probe.replicas.len()));
                    let replaced = self.outstanding.insert(id, probe);
                    assert!(replaced.is_none_or(|it| it.broker.epoch != epoch));
                }
                Output::Replicas(event) => self.events.push(event),
                Output::LeadersChanged(changes) => {
                    let reasons = changes.iter().map(|(_, it)| it.why.name());
                    self.reasons.extend(reasons);
                }
                Output::TaskFailed(error) => panic!("controller task failed: {error}"),
                _ => {}
            }
        }
        for (id, probe) in std::mem::take(&mut self.outstanding) {
            let is_delayed = self.faults.iter().any(|fault| {
                matches!(*fault, (broker, Fault::RespondingEvery(period))
                    if broker == id.0 && !self.millis.is_multiple_of(period))
            });
            if is_delayed || self.has(id, &[Fault::Silent]) {
                self.outstanding.insert(id, probe);
            } else {
                let result = self.respond(&probe);
                self.active().replica_probe_finished(&probe, result);
            }
        }
    }

    fn send_heartbeats(&mut self) {
        let end = self.node.raft.log().end().0;
        let brokers = self.node.runtime.image().cluster().brokers();
        let alive = brokers.filter(|it| !self.has(it.id, &[Fault::Down, Fault::NoHeartbeats]));
        let requests = alive.map(|broker| BrokerHeartbeatRequest {
            broker_id: broker.id.0,
            broker_epoch: broker.epoch.0,
            current_metadata_offset: match self.has(broker.id, &[Fault::MetadataStuck]) {
                true => self.applied[&broker.id.0],
                false => end,
            },
            want_fence: self.has(broker.id, &[Fault::Starting]),
            ..Default::default()
        });
        for request in requests.collect::<Vec<_>>() {
            let offset = request.current_metadata_offset;
            self.applied.insert(request.broker_id, offset);
            let was_fenced = self.broker(request.broker_id).fenced;
            let _ = self.active().heartbeat(&request, None, None).unwrap();
            // A probe from before the broker's return never finishes.
            if was_fenced && !self.broker(request.broker_id).fenced {
                self.outstanding.remove(&BrokerId(request.broker_id));
            }
        }
    }

    fn replicate(&mut self, index: i32) {
        let partition = self.partition(index).clone();
        let leader = partition.leader();
        if leader == BrokerId::NONE || self.is_stalled(leader, index) {
            return;
        }
        let log = self.logs.entry((leader.0, index)).or_default();
        log.extend([partition.leader_epoch().0; 2]);
        self.fetch(index);
    }

    /// Lets the partition's followers fetch once.
    fn fetch(&mut self, index: i32) {
        let partition = self.partition(index).clone();
        let leader = partition.leader();
        let log = self.log(leader, index).to_vec();
        for &id in partition.replicas().iter().filter(|id| **id != leader) {
            if !self.is_stalled(id, index) && !self.has(leader, &[Fault::NotServing]) {
                let len = match self.has(id, &[Fault::Slow]) {
                    true => log.len().min(self.log(id, index).len() + 1),
                    false => log.len(),
                };
                self.logs.insert((id.0, index), log[..len].to_vec());
            }
        }
    }

    fn respond(
        &self,
        probe: &ReplicaProbe,
    ) -> Result<BTreeMap<Place, ReplicaReading>, ProbeFailure> {
        let id = probe.broker.id;
        if self.has(id, &[Fault::Down, Fault::Starting, Fault::Refusing]) {
            return Err(ProbeFailure::Disconnected("refused".into()));
        }
        let is_denied = self.faults.iter().any(|fault| {
            matches!(*fault, (broker, Fault::DenyingTopic(topic))
                if broker == id.0 && probe.replicas.iter().any(|it| it.topic == topic))
        });
        if is_denied || self.has(id, &[Fault::Denying]) {
            return Err(ProbeFailure::Denied("denied".into()));
        }
        let first_readable = self.faults.iter().find_map(|fault| match *fault {
            (broker, Fault::FailingBelow(index)) if broker == id.0 => Some(index),
            _ => None,
        });
        let readings = probe.replicas.iter();
        let readings = readings.filter(|it| Some(it.place.index.0) >= first_readable);
        Ok(readings.map(|it| (it.place, self.read(id, it))).collect())
    }

    fn read(&self, id: BrokerId, replica: &ProbedReplica) -> ReplicaReading {
        let index = replica.place.index.0;
        let (partition, log) = (self.partition(index), self.log(id, index));
        let leader_epoch = partition.leader_epoch();
        let end_of = |log: &[i32]| Offset(log.len() as i64);
        let last = log.last().filter(|_| !self.has(id, &[Fault::Emptied]));
        match replica.query {
            ReplicaQuery::Position => ReplicaReading::Position {
                leader_epoch,
                position: LogPosition::new(last.copied().map(LeaderEpoch), end_of(log)),
            },
            ReplicaQuery::EpochEnd(epoch) => {
                let prefix = &log[..log.partition_point(|it| *it <= epoch.0)];
                ReplicaReading::EpochEnd(prefix.last().map(|last| EpochEnd {
                    epoch: LeaderEpoch(*last),
                    end: end_of(prefix),
                }))
            }
            query => {
                let isr = partition.isr().iter();
                let committed = isr.map(|id| end_of(self.log(*id, index))).min();
                ReplicaReading::Offsets {
                    leader_epoch,
                    end: end_of(log),
                    high_watermark: committed.filter(|_| query == ReplicaQuery::LeaderOffsets),
                }
            }
        }
    }
}
