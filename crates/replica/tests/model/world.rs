//! Brokers with disks, and what goes on between them.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata::BrokerEpoch;
use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord, RecordBatch};
use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch, Offset, PartitionEpoch};
use klamm_replica::testing::MemoryLog;
use klamm_replica::{
    Acks, Fetched, Output, ProposedIsr, Reader, Replica, RoleKind, Settings, WaiterId,
};

use crate::Step;
use crate::controller::Controller;

pub(crate) const BROKERS: usize = 3;
const MIN_ISR: usize = 2;

/// A broker with its disk.
struct Node {
    id: BrokerId,
    epoch: BrokerEpoch,
    log: MemoryLog,
    high_watermark: Offset,
    replica: Option<Replica>,
    /// Where batches end that wait for acks=all.
    waiting: BTreeMap<WaiterId, Offset>,
}

impl Node {
    fn start(&mut self, epoch: BrokerEpoch) {
        let settings = Settings {
            min_insync_replicas: MIN_ISR,
            lag_time_max: Duration::from_secs(10),
        };
        self.epoch = epoch;
        self.high_watermark = Offset(0);
        self.replica = Some(self.log.open(self.id, settings));
    }
}

pub(crate) struct World {
    controller: Controller,
    nodes: Vec<Node>,
    proposals: Vec<(BrokerId, BrokerEpoch, ProposedIsr)>,
    pub(crate) acknowledged: Vec<RecordBatch>,
    now: Duration,
    next: i64,
}

impl World {
    pub(crate) fn new() -> Self {
        let ids = (0..BROKERS as i32).map(BrokerId);
        let mut world = Self {
            controller: Controller {
                leader: Some(BrokerId(0)),
                leader_epoch: LeaderEpoch(0),
                partition_epoch: PartitionEpoch(0),
                isr: ids.clone().collect(),
                up: BTreeMap::new(),
            },
            nodes: Vec::new(),
            proposals: Vec::new(),
            acknowledged: Vec::new(),
            now: Duration::ZERO,
            next: 0,
        };
        for id in ids {
            world.nodes.push(Node {
                id,
                epoch: BrokerEpoch(0),
                log: MemoryLog::default(),
                high_watermark: Offset(0),
                replica: None,
                waiting: BTreeMap::new(),
            });
            world.start(id.0 as usize);
            world.tell(id.0 as usize);
        }
        world
    }

    pub(crate) fn step(&mut self, step: Step) {
        self.now += Duration::from_millis(10);
        match step {
            Step::Produce(broker, all) => self.produce(broker, all),
            Step::Fetch(broker) => self.fetch(broker),
            Step::Tell(broker) => self.tell(broker),
            Step::Answer(arrives) => self.answer(arrives),
            Step::Crash(broker) if self.nodes[broker].replica.take().is_some() => {
                self.nodes[broker].waiting.clear();
                self.controller.crash(BrokerId(broker as i32));
            }
            Step::Start(broker) if self.nodes[broker].replica.is_none() => self.start(broker),
            Step::Elect(broker) => {
                let broker = BrokerId(broker as i32);
                let may_lead = self.controller.isr.contains(&broker);
                if may_lead && self.controller.up.contains_key(&broker) {
                    self.controller.change(Some(broker));
                }
            }
            Step::Wait => {
                self.now += Duration::from_secs(11);
                for broker in 0..BROKERS {
                    if let Some(replica) = &mut self.nodes[broker].replica {
                        replica.tick(self.now, &self.controller);
                    }
                    self.carry_out(broker);
                }
            }
            Step::Crash(_) | Step::Start(_) => {}
        }
        self.check();
    }

    fn start(&mut self, broker: usize) {
        self.next += 1;
        let (id, epoch) = (BrokerId(broker as i32), BrokerEpoch(self.next));
        self.nodes[broker].start(epoch);
        self.controller.up.insert(id, epoch);
        if self.controller.leader.is_none() && self.controller.isr.contains(&id) {
            self.controller.change(Some(id));
        }
    }

    fn tell(&mut self, broker: usize) {
        let partition = self.controller.partition();
        if let Some(replica) = &mut self.nodes[broker].replica {
            replica.update(&partition, self.now, &self.controller);
        }
        self.carry_out(broker);
    }

    fn produce(&mut self, broker: usize, all: bool) {
        self.next += 1;
        let mut builder = BatchBuilder::new(BatchOptions::default());
        let record = NewRecord {
            value: Some(&self.next.to_be_bytes()),
            ..NewRecord::default()
        };
        builder.append(&record).unwrap();
        let batch = builder.finish().unwrap();
        let node = &mut self.nodes[broker];
        let Some(replica) = &mut node.replica else {
            return;
        };
        let acks = if all { Acks::All } else { Acks::Leader };
        let written = node
            .log
            .produce(replica, batch, acks, self.now, &self.controller);
        let Ok(end) = written else {
            return;
        };
        self.carry_out(broker);
        let node = &mut self.nodes[broker];
        if all {
            match node.replica.as_mut().unwrap().await_commit(end) {
                Ok(Some(waiter)) => drop(node.waiting.insert(waiter, end)),
                Ok(None) => {
                    let batch = node.log.batch_before(end).unwrap();
                    self.acknowledged.push(batch.clone());
                }
                Err(_) => {}
            }
        }
        self.carry_out(broker);
    }

    fn fetch(&mut self, broker: usize) {
        let asked = self.nodes[broker]
            .replica
            .as_ref()
            .and_then(Replica::next_fetch);
        let Some(asked) = asked else {
            return;
        };
        let leader = asked.leader.0 as usize;
        let epoch = Some(self.nodes[broker].epoch);
        let id = BrokerId(broker as i32);
        let reader = Reader::Replica { id, epoch };
        let Node { log, replica, .. } = &mut self.nodes[leader];
        let Some(replica) = replica else {
            return;
        };
        let answer = log.answer(replica, (&asked, reader), 2, self.now, &self.controller);
        self.carry_out(leader);
        let node = &mut self.nodes[broker];
        let replica = node.replica.as_mut().unwrap();
        let fetched = replica.fetched(&asked, answer).unwrap();
        self.carry_out(broker);
        if let Fetched::Append(replication) = fetched {
            let Node { log, replica, .. } = &mut self.nodes[broker];
            log.replicate(replica.as_mut().unwrap(), replication)
                .unwrap();
            self.carry_out(broker);
        }
    }

    fn answer(&mut self, arrives: bool) {
        if self.proposals.is_empty() {
            return;
        }
        let (from, epoch, proposal) = self.proposals.remove(0);
        let answer = self.controller.alter(from, &proposal);
        let answer = if arrives {
            answer
        } else {
            Err(ErrorCode::NETWORK_EXCEPTION)
        };
        let node = &mut self.nodes[from.0 as usize];
        if let Some(replica) = &mut node.replica
            && node.epoch == epoch
        {
            replica.isr_answered(proposal.id, answer, self.now, &self.controller);
            self.carry_out(from.0 as usize);
        }
    }

    fn carry_out(&mut self, broker: usize) {
        let node = &mut self.nodes[broker];
        let Node { log, replica, .. } = node;
        let Some(replica) = replica else {
            return;
        };
        while let Some(output) = log.carry_out(replica) {
            match output {
                Output::AlterPartition(proposal) => {
                    self.proposals.push((node.id, node.epoch, proposal));
                }
                Output::Acked(acked) => {
                    let end = node.waiting.remove(&acked.waiter).unwrap();
                    if acked.result.is_ok() {
                        let batch = log.batch_before(end).unwrap();
                        self.acknowledged.push(batch.clone());
                    }
                }
                Output::HighWatermark(to) => {
                    assert!(
                        to > node.high_watermark,
                        "the high watermark must increase with every update"
                    );
                    node.high_watermark = to;
                }
                Output::BeginEpoch { .. }
                | Output::Truncate(_)
                | Output::RebuildProducers
                | Output::Restart(_)
                | Output::DeleteBefore(_) => {}
            }
        }
    }

    fn check(&self) {
        for node in &self.nodes {
            let Some(replica) = &node.replica else {
                continue;
            };
            assert_eq!(replica.log().end(), node.log.end());
            assert_eq!(replica.log().epochs(), node.log.epochs());
            assert_eq!(replica.log().high_watermark(), node.high_watermark);
            for other in &self.nodes {
                let committed = node.high_watermark.min(other.high_watermark).0 as usize;
                assert_eq!(
                    node.log.batches()[..committed],
                    other.log.batches()[..committed]
                );
            }
        }
        // Whoever the controller lets lead has all that was acknowledged.
        for id in &self.controller.isr {
            let batches = self.nodes[id.0 as usize].log.batches();
            for batch in &self.acknowledged {
                let at = batch.header().base_offset.0 as usize;
                assert_eq!(
                    batches.get(at),
                    Some(batch),
                    "ISR member {id} has lost an acknowledged record"
                );
            }
        }
    }

    /// Everything runs, and goes on until nothing changes.
    pub(crate) fn settle(&mut self) {
        for broker in 0..BROKERS {
            self.step(Step::Start(broker));
        }
        for round in 0..60 {
            for broker in 0..BROKERS {
                self.step(Step::Tell(broker));
                self.step(Step::Fetch(broker));
                self.step(Step::Answer(true));
            }
            if round % 20 == 10 {
                self.step(Step::Produce(
                    self.controller.leader.unwrap().0 as usize,
                    true,
                ));
            }
        }
        let leader = &self.nodes[self.controller.leader.unwrap().0 as usize];
        assert_eq!(leader.replica.as_ref().unwrap().role(), RoleKind::Leader);
        assert_eq!(self.controller.isr.len(), BROKERS);
        for node in &self.nodes {
            assert_eq!(node.log.batches(), leader.log.batches());
            assert_eq!(node.high_watermark, leader.log.end());
            assert!(node.waiting.is_empty());
        }
    }
}
