//! Starts and stops the nodes' processes, and sends their heartbeats.

use std::time::Duration;

use klamm_protocol::BrokerId;
use klamm_protocol::messages::broker_heartbeat::BrokerHeartbeatRequest;

use super::controller::directory_id;
use super::{Cluster, Disconnect, Process};
use crate::fault::{BadChange, Fault};

/// `broker.heartbeat.interval.ms`.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

impl Cluster {
    pub(super) fn crash(&mut self, id: BrokerId) {
        let node = &mut self.nodes[id];
        if node.process == Process::Running {
            node.last_crashed = Some(node.unavailable_at..self.now);
        }
        self.exit(id);
    }

    /// Ends a process. The service manager starts another, which takes a JVM a few seconds.
    pub(super) fn exit(&mut self, id: BrokerId) {
        let node = &mut self.nodes[id];
        let mut until = self.now + Duration::from_millis(self.rng.u64(3_000..6_000));
        if node.is_restarting {
            until += self.spec.downtime;
        }
        node.process = Process::Down { until };
        node.memory = Default::default();
        node.clean_shutdown_epoch = None;
        node.disconnect(Disconnect::Close);
        self.trace(format_args!("node {id} exits"));
    }

    pub(super) fn run_process(&mut self, id: BrokerId) {
        let (node, now) = (&mut self.nodes[id], self.now);
        if node.is_serving() {
            node.served_at = now;
        } else {
            node.unavailable_at = now;
        }
        if node.is_connected() {
            node.connected_at = now;
        } else {
            node.disconnected_at = now;
        }
        let crashes = node.memory.defect == Some(BadChange::CrashesAsLeader)
            && node
                .memory
                .metadata
                .image
                .topics()
                .led_by(id)
                .next()
                .is_some();
        let can_start = !node.has(Fault::Crash) && node.installed != Some(BadChange::FailsToStart);
        match node.process {
            Process::Down { until } if now >= until && can_start => self.start(id),
            Process::Stopping { deadline } if now >= deadline => self.exit(id),
            Process::Running if crashes => self.crash(id),
            Process::Starting { .. } if !node.is_broker => self.open_port(id),
            Process::Running if now < node.memory.next_heartbeat => {}
            _ if node.is_broker => self.contact_controller(id),
            _ => {}
        }
    }

    fn start(&mut self, id: BrokerId) {
        self.end_fault(Fault::FullSessionCache, id);
        let node = &mut self.nodes[id];
        node.process = Process::Starting {
            until: Duration::MAX,
        };
        node.incarnation += 1;
        node.memory.defect = node.installed;
        node.memory.has_change =
            node.has_new_file && node.installed != Some(BadChange::MissesSetting);
        if std::mem::take(&mut node.is_gone) {
            node.address_changes.push(self.now);
        }
        self.trace(format_args!("node {id} starts"));
    }

    fn open_port(&mut self, id: BrokerId) {
        let node = &mut self.nodes[id];
        (node.process, node.is_restarting) = (Process::Running, false);
        self.trace(format_args!("node {id} serves"));
    }

    fn contact_controller(&mut self, id: BrokerId) {
        if !self.reaches_controller(id) {
            return;
        }
        let node = &mut self.nodes[id];
        let Some(broker_epoch) = node.memory.broker_epoch else {
            // Log recovery follows the registration.
            let until = self.now + Duration::from_millis(self.rng.u64(500..3_000));
            node.process = Process::Starting { until };
            self.nodes[id].memory.broker_epoch = self.register(id);
            return;
        };
        node.memory.next_heartbeat = self.now + HEARTBEAT_INTERVAL;
        let process = node.process;
        let is_recovering = |until| self.now < until || node.has(Fault::SlowStart);
        let request = BrokerHeartbeatRequest {
            broker_id: id.0,
            broker_epoch,
            current_metadata_offset: node.memory.metadata.offset,
            want_fence: matches!(process, Process::Starting { until } if is_recovering(until)),
            cordoned_log_dirs: Some(Vec::from_iter(
                self.spec.is_cordoned(id).then(|| directory_id(id)),
            )),
            want_shut_down: matches!(process, Process::Stopping { .. }),
            ..Default::default()
        };
        let response = self.heartbeat(&request);
        if response.should_shut_down {
            self.exit(id);
            self.nodes[id].clean_shutdown_epoch = Some(broker_epoch);
        } else if !response.is_fenced && matches!(process, Process::Starting { .. }) {
            self.open_port(id);
        }
    }
}
