//! Broker lifecycle on observer nodes: startup, heartbeats and shutdown.

mod data;
mod faults;
mod isr;
mod publish;
mod replicas;
mod requests;

use std::time::Duration;

use klamm_protocol::{BrokerId, Offset, Uuid};

use super::Cluster;
use super::events::{Alarm, Event};
use crate::broker::{Broker, Incarnation, RequestKind};
use crate::records::replay;

/// The interval between broker ticks.
const TICK: Duration = Duration::from_millis(80);

impl Cluster {
    /// Starts a new incarnation of a broker.
    pub(super) fn broker_starts(&mut self, id: BrokerId) {
        if !self.brokers.contains_key(&id) {
            return;
        }
        let incarnation = Uuid::from_bytes(self.rng.u128(..).to_be_bytes());
        let new_dir = Uuid::from_bytes((self.rng.u128(..) | 1 << 100).to_be_bytes());
        let generation = self.nodes[&id].generation;
        let is_slow = generation > 1 && self.plan.has_replica_probes() && self.rng.u8(..3) == 0;
        let recovery = is_slow.then(|| self.up_to(self.broker_plan().session * 3));
        let Some(broker) = self.brokers.get_mut(&id) else {
            return;
        };
        let clean = broker.clean_stop.take();
        if clean.is_none() && !broker.failed.is_empty() {
            // Simulate a disk replacement.
            broker.dirs.retain(|dir| !broker.failed.contains(dir));
            broker.dirs.push(new_dir);
            let dirs = &broker.dirs;
            broker
                .replicas
                .retain(|_, replica| dirs.contains(&replica.dir));
            broker.failed.clear();
        }
        broker.run = Incarnation {
            incarnation,
            previous_epoch: clean.unwrap_or(-1),
            recovering_until: self.now + recovery.filter(|_| clean.is_none()).unwrap_or_default(),
            ..Incarnation::default()
        };
        let at = self.now + TICK;
        self.queue.push(
            at,
            Event::Alarm(Alarm::Broker {
                node: id,
                generation,
            }),
        );
    }

    /// Stops a broker after controlled shutdown.
    fn broker_stops(&mut self, id: BrokerId) {
        self.log(Some(id), "stops");
        self.report.stops += 1;
        if let Some(broker) = self.brokers.get_mut(&id) {
            broker.clean_stop = broker.run.epoch;
            broker.checkpoint();
            for hosted in broker.replicas.values_mut() {
                hosted.log.flush();
            }
        }
        self.close_connections(id);
        if let Some(broker) = self.brokers.get_mut(&id) {
            broker.end();
        }
        self.stop(id);
    }

    /// Runs a broker's periodic tasks.
    pub(super) fn broker_tick(&mut self, id: BrokerId, generation: u64) {
        if self.nodes[&id].generation != generation || !self.is_up(id) {
            return;
        }
        let at = self.now + TICK;
        self.queue.push(
            at,
            Event::Alarm(Alarm::Broker {
                node: id,
                generation,
            }),
        );
        let broker = &self.brokers[&id];
        if broker.run.epoch.is_none() {
            if !broker.has_in_flight(RequestKind::Register) && broker.run.applied > Offset(0) {
                self.register(id);
            }
            return;
        }
        if broker.run.next_beat <= self.now && !broker.has_in_flight(RequestKind::Heartbeat) {
            self.beat(id);
        }
        if self.brokers[&id].is_ready() {
            self.assign_dirs(id);
            self.fetch_all(id);
            self.stop_waiting(id);
            self.look_after_isrs(id);
            let detected = self.check_detection(id);
            self.fail_with(detected);
        }
        if self.rng.u8(..8) == 0
            && let Some(broker) = self.brokers.get_mut(&id)
        {
            broker.checkpoint();
        }
    }

    /// Applies newly committed metadata on a broker.
    pub(super) fn broker_follows(&mut self, id: BrokerId, offset: Offset) -> Result<(), String> {
        let disk = &self.nodes[&id].disk;
        let Some(broker) = self.brokers.get_mut(&id) else {
            return Ok(());
        };
        let run = &mut broker.run;
        replay(disk, run.applied..offset, &mut run.loader)?;
        run.applied = run.applied.max(offset);
        self.truth.holds(id, run.loader.image(), run.applied)?;
        self.publish(id);
        Ok(())
    }
}

impl Broker {
    /// Creates a broker with freshly formatted log directories.
    pub(super) fn formatted(dirs: Vec<Uuid>) -> Self {
        Self {
            dirs,
            ..Self::default()
        }
    }

    /// Discards the in-memory state when the process exits.
    fn end(&mut self) {
        self.run = Incarnation::default();
        for hosted in self.replicas.values_mut() {
            hosted.running = None;
        }
    }

    /// Checkpoints the high watermarks.
    fn checkpoint(&mut self) {
        for hosted in self.replicas.values_mut() {
            if let Some(running) = &hosted.running {
                let high_watermark = running.replica.log().high_watermark();
                hosted.log.checkpoint(high_watermark);
            }
        }
    }
}
