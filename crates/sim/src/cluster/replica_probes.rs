//! Simulates the probes in which the active controller reads replica positions from brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_controller::runtime::{
    ProbeFailure, ProbedReplica, ReplicaProbe, ReplicaQuery, ReplicaReading,
};
use klamm_metadata::Place;
use klamm_protocol::{BrokerId, EpochEnd};
use klamm_replica::testing::MemoryLog;
use klamm_replica::{Isolation, LogPosition};

use super::Cluster;
use super::events::Event;
use crate::RuntimeFault;
use crate::broker::{Broker, Hosted};

/// How often a probe that cannot proceed tries again, as TCP does after a network partition.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// A replica probe on its way to the broker, or with its result on the way back.
#[derive(Clone, Debug)]
pub(super) struct ProbeInTransit {
    controller: BrokerId,
    generation: u64,
    probe: Box<ReplicaProbe>,
    result: Option<Result<BTreeMap<Place, ReplicaReading>, ProbeFailure>>,
}

impl Cluster {
    pub(super) fn start_replica_probe(&mut self, controller: BrokerId, probe: Box<ReplicaProbe>) {
        self.forward_replica_probe(ProbeInTransit {
            controller,
            generation: self.nodes[&controller].generation,
            probe,
            result: None,
        });
    }

    fn forward_replica_probe(&mut self, transit: ProbeInTransit) {
        let at = self.now + self.up_to(self.plan.latency);
        self.queue.push(at, Event::ReplicaProbe(Box::new(transit)));
    }

    pub(super) fn replica_probe_arrives(&mut self, mut transit: ProbeInTransit) {
        let (controller, id) = (transit.controller, transit.probe.broker.id);
        if self.nodes[&controller].generation != transit.generation {
            return;
        }
        let broker = &self.brokers[&id];
        let is_blocked =
            self.is_paused(id) || self.is_data_disk_stalled(id) && broker.run.are_handlers_blocked;
        if !self.connects(controller, id) || is_blocked && transit.result.is_none() {
            let retry = Event::ReplicaProbe(Box::new(transit));
            return self.queue.push(self.now + RETRY_INTERVAL, retry);
        }
        if let Some(result) = transit.result {
            let now = self.clock();
            if let Some(mut active) = self.node(controller).active(now) {
                active.replica_probe_finished(&transit.probe, result);
                self.drive(controller);
            }
            return;
        }
        // Like Apache Kafka, a broker opens its listener when it is first unfenced.
        transit.result = Some(match broker.run.is_listening && !self.is_firewalled(id) {
            true => {
                let replicas = transit.probe.replicas.iter();
                let readings =
                    replicas.filter_map(|it| Some((it.place, read(broker, it, self.fault)?)));
                Ok(readings.collect())
            }
            false => Err(ProbeFailure::Disconnected("connection refused".into())),
        });
        if let Some(broker) = self.brokers.get_mut(&id) {
            broker.run.was_probed |= matches!(transit.result, Some(Ok(_)));
        }
        self.forward_replica_probe(transit);
    }
}

fn read(
    broker: &Broker,
    probed: &ProbedReplica,
    fault: Option<RuntimeFault>,
) -> Option<ReplicaReading> {
    let hosted = broker.replicas.get(&probed.place)?;
    let (log, replica) = (&hosted.log, &hosted.running.as_ref()?.replica);
    let leader_epoch = replica.leader_epoch();
    Some(match probed.query {
        ReplicaQuery::Position => ReplicaReading::Position {
            leader_epoch,
            position: match fault {
                Some(RuntimeFault::TrustEmptyLog) => full_position(log),
                _ => position(hosted),
            },
        },
        ReplicaQuery::EpochEnd(epoch) if fault == Some(RuntimeFault::TrustHigherEpoch) => {
            let end = log.end();
            ReplicaReading::EpochEnd(Some(EpochEnd { epoch, end }))
        }
        ReplicaQuery::EpochEnd(epoch) => {
            let mut epochs = log.epochs().clone();
            epochs.delete_before(hosted.start);
            ReplicaReading::EpochEnd(epochs.end_of(epoch, log.end()))
        }
        query => {
            let offset = replica.latest_offset(Some(Isolation::ReadUncommitted), None);
            ReplicaReading::Offsets {
                leader_epoch,
                end: log.end(),
                high_watermark: offset.ok().filter(|_| query == ReplicaQuery::LeaderOffsets),
            }
        }
    })
}

/// Where a replica's log ends, after retention.
pub(super) fn position(hosted: &Hosted) -> LogPosition {
    match hosted.start < hosted.log.end() {
        true => full_position(&hosted.log),
        false => LogPosition::new(None, hosted.log.end()),
    }
}

fn full_position(log: &MemoryLog) -> LogPosition {
    let last = log.batches().last();
    LogPosition::new(last.map(|it| it.header().partition_leader_epoch), log.end())
}
