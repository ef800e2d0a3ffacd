//! Broker fault injection.

use std::time::Duration;

use klamm_metadata::Place;
use klamm_protocol::{BrokerId, ErrorCode, Uuid};
use klamm_replica::testing::MemoryLog;

use crate::cluster::Cluster;
use crate::cluster::events::Event;

impl Cluster {
    /// Crashes a broker, with or without power loss.
    pub(in crate::cluster) fn broker_crashes(&mut self, id: BrokerId) {
        if !self.brokers.contains_key(&id) {
            return;
        }
        self.close_connections(id);
        let power = self.broker_plan().power;
        let mut rng = self.rng.fork();
        let Some(broker) = self.brokers.get_mut(&id) else {
            return;
        };
        broker.end();
        if rng.u32(..1_000) >= power {
            return;
        }
        let mut lost = Vec::new();
        for (place, hosted) in &mut broker.replicas {
            let count = rng.usize(..=hosted.log.unflushed());
            hosted.log.lose(count);
            hosted.start = hosted.start.min(hosted.log.end());
            lost.extend((count > 0).then_some(*place));
        }
        for place in lost {
            self.replica_lost(place);
        }
    }

    /// Records that a replica lost data. If ELR is disabled, this suspends the partition's
    /// durability checks. The replica could end up as the last ISR member, and the controller would
    /// then elect it despite the loss.
    fn replica_lost(&mut self, place: Place) {
        self.report.lost += 1;
        if !self.truth.model.elr_enabled {
            self.truth.data.lost(place);
        }
    }

    /// Resets all connections of a random broker, which then reconnects.
    pub(in crate::cluster) fn reset_one(&mut self) {
        let every = self.plan.brokers.as_ref().and_then(|plan| plan.reset_every);
        self.again(every, Event::Reset);
        let Some(id) = self.any_broker() else {
            return;
        };
        self.log(Some(id), "loses its connections");
        self.close_connections(id);
        let broker = self
            .brokers
            .get_mut(&id)
            .expect("brokers are never removed from the simulation");
        broker.run.open.clear();
        broker.run.next_beat = Duration::ZERO;
        self.isr_answered(id, Err(ErrorCode::NETWORK_EXCEPTION));
        self.raft_connections_lost(id);
    }

    /// Starts the controlled shutdown of a random broker.
    pub(in crate::cluster) fn stop_one(&mut self) {
        let every = self.plan.brokers.as_ref().and_then(|plan| plan.stop_every);
        self.again(every, Event::Stop);
        if let Some(id) = self.any_broker() {
            self.log(Some(id), "is asked to stop");
            self.brokers
                .get_mut(&id)
                .expect("brokers are never removed from the simulation")
                .run
                .stopping = true;
        }
    }

    /// Fails a log directory of a random broker, unless it is the broker's last online one.
    pub(in crate::cluster) fn directory_fails(&mut self) {
        let every = self
            .plan
            .brokers
            .as_ref()
            .and_then(|plan| plan.directory_every);
        self.again(every, Event::DirectoryFails);
        let Some(id) = self.any_broker() else {
            return;
        };
        let broker = self
            .brokers
            .get_mut(&id)
            .expect("brokers are never removed from the simulation");
        let online: Vec<Uuid> = broker.online_dirs().collect();
        let &[dir, _, ..] = &online[..] else {
            return;
        };
        broker.run.next_beat = Duration::ZERO;
        let inside = broker.replicas.iter();
        let inside = inside.filter(|(_, hosted)| hosted.dir == dir);
        let lost: Vec<Place> = inside.map(|(place, _)| *place).collect();
        for place in &lost {
            self.with_replica(id, *place, |_, replica, _, _| replica.fail());
        }
        let broker = self
            .brokers
            .get_mut(&id)
            .expect("brokers are never removed from the simulation");
        broker.failed.insert(dir);
        for place in &lost {
            if let Some(hosted) = broker.replicas.get_mut(place) {
                hosted.running = None;
                hosted.log = MemoryLog::default();
            }
        }
        self.log(Some(id), &format!("loses directory {dir}"));
        for place in lost {
            self.replica_lost(place);
        }
    }

    /// Stalls the data disk of a random broker, which keeps sending heartbeats.
    pub(in crate::cluster) fn hang_one(&mut self) {
        self.again(self.plan.hang_every(), Event::Hang);
        let Some(id) = self.any_broker() else {
            return;
        };
        let until = self.now + self.up_to(self.broker_plan().session * 3);
        self.log(Some(id), &format!("data disk stalls until {until:?}"));
        if let Some(broker) = self.brokers.get_mut(&id) {
            broker.run.stalled_until = until;
            // The controller cannot tell a broker that never responds from one behind a firewall.
            broker.run.are_handlers_blocked = self.rng.bool() && broker.run.was_probed;
            broker.run.blocking.clear();
        }
    }

    /// Deletes the committed records of a random broker's online partitions.
    pub(in crate::cluster) fn apply_retention(&mut self) {
        self.again(self.plan.retention_every(), Event::Retention);
        let Some(id) = self.any_broker() else {
            return;
        };
        self.log(Some(id), "applies retention");
        let Some(broker) = self.brokers.get_mut(&id) else {
            return;
        };
        let topics = broker.run.loader.image().topics();
        for (place, hosted) in &mut broker.replicas {
            let partition = topics.partition(*place);
            if let Some(running) = &hosted.running
                && partition.is_some_and(|it| it.leader().known().is_some())
            {
                hosted.start = hosted.start.max(running.replica.log().high_watermark());
            }
        }
    }

    pub(in crate::cluster) fn is_data_disk_stalled(&self, id: BrokerId) -> bool {
        !self.healed && self.now < self.brokers[&id].run.stalled_until
    }

    /// Picks a random running, registered broker that is neither paused nor shutting down. Returns
    /// `None` once fault injection has stopped.
    pub(in crate::cluster) fn any_broker(&mut self) -> Option<BrokerId> {
        let up = self.brokers.iter().filter(|(id, broker)| {
            broker.run.epoch.is_some()
                && !broker.run.stopping
                && self.is_up(**id)
                && !self.is_paused(**id)
        });
        let up: Vec<BrokerId> = up.map(|(id, _)| *id).collect();
        if up.is_empty() || self.healed {
            return None;
        }
        Some(up[self.rng.usize(..up.len())])
    }
}
