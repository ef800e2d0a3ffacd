//! Broker-to-controller requests and response handling.

use klamm_metadata::MetadataVersion;
use klamm_protocol::messages::assign_replicas_to_dirs::{
    AssignReplicasToDirsRequest, RequestDirectoryData, RequestPartitionData, RequestTopicData,
};
use klamm_protocol::messages::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use klamm_protocol::messages::broker_registration::{BrokerRegistrationRequest, Feature, Listener};
use klamm_protocol::{BrokerId, ErrorCode};

use crate::RuntimeFault;
use crate::broker::RequestKind;
use crate::cluster::Cluster;
use crate::controller::CLUSTER_ID;
use crate::requests::{Party, Request, Response};

/// A broker is restarted after more than this many consecutive `STALE_BROKER_EPOCH` errors.
const MAX_DISOWNED: u32 = 5;

impl Cluster {
    /// Sends a broker's request to the quorum leader, or to a random voter if no leader is known.
    pub(super) fn go_on(&mut self, id: BrokerId, kind: RequestKind, ask: Request) {
        let node = &self.nodes[&id];
        let leader = node.raft.as_ref().and_then(|raft| raft.leader());
        let to = leader.unwrap_or_else(|| BrokerId(self.rng.i32(1..=self.plan.voters as i32)));
        let from = Party::Broker {
            id,
            generation: self.nodes[&id].generation,
            connection: self.brokers[&id].connection,
        };
        let ticket = self.ask(from, to, ask);
        if let Some(broker) = self.brokers.get_mut(&id) {
            broker.run.open.insert(ticket, kind);
        }
    }

    pub(super) fn register(&mut self, id: BrokerId) {
        let broker = &self.brokers[&id];
        let feature = |name: &str, min, max| Feature {
            name: name.into(),
            min_supported_version: min,
            max_supported_version: max,
            ..Default::default()
        };
        let request = BrokerRegistrationRequest {
            broker_id: id.0,
            cluster_id: CLUSTER_ID.into(),
            incarnation_id: broker.run.incarnation,
            listeners: vec![Listener {
                name: "PLAINTEXT".into(),
                port: 9092,
                ..Default::default()
            }],
            features: vec![
                feature(MetadataVersion::FEATURE, 7, 33),
                feature("eligible.leader.replicas.version", 0, 1),
            ],
            log_dirs: broker.online_dirs().collect(),
            previous_broker_epoch: broker.run.previous_epoch,
            ..Default::default()
        };
        self.go_on(id, RequestKind::Register, request.into());
    }

    pub(super) fn beat(&mut self, id: BrokerId) {
        let request = self.heartbeat_request(id);
        self.go_on(id, RequestKind::Heartbeat, request.into());
    }

    pub(in crate::cluster) fn heartbeat_request(&self, id: BrokerId) -> BrokerHeartbeatRequest {
        let (broker, run) = (&self.brokers[&id], &self.brokers[&id].run);
        // To the checkers, this looks like a controller that holds the broker for a minimum time.
        let extends_hold = self.fault == Some(RuntimeFault::HoldRecoveredBroker)
            && !run.unfenced
            && self.now < run.stalled_until + 3 * self.broker_plan().session
            && run.is_listening;
        BrokerHeartbeatRequest {
            broker_id: id.0,
            broker_epoch: run.epoch.unwrap_or(-1),
            current_metadata_offset: run.applied.0 - 1,
            want_fence: self.now < run.recovering_until || extends_hold,
            want_shut_down: run.stopping,
            offline_log_dirs: broker.failed.iter().copied().collect(),
            ..Default::default()
        }
    }

    /// Reports replica directory assignments to the controller.
    pub(super) fn assign_dirs(&mut self, id: BrokerId) {
        let broker = &self.brokers[&id];
        if broker.has_in_flight(RequestKind::AssignDirs) {
            return;
        }
        let topics = broker.image().topics();
        let moved = broker.replicas.iter().filter_map(|(place, replica)| {
            let assigned = topics.partition(*place)?.directory(id)?;
            (assigned != replica.dir).then_some((replica.dir, *place))
        });
        let directories: Vec<_> = moved
            .map(|(dir, place)| RequestDirectoryData {
                id: dir,
                topics: vec![RequestTopicData {
                    topic_id: place.topic,
                    partitions: vec![RequestPartitionData {
                        partition_index: place.index.0,
                        ..Default::default()
                    }],
                    ..Default::default()
                }],
                ..Default::default()
            })
            .collect();
        if directories.is_empty() {
            return;
        }
        let request = AssignReplicasToDirsRequest {
            broker_id: id.0,
            broker_epoch: broker.run.epoch.unwrap_or(-1),
            directories,
            ..Default::default()
        };
        self.go_on(id, RequestKind::AssignDirs, request.into());
    }

    /// Handles a controller response or timeout.
    pub(in crate::cluster) fn handle_controller_response(
        &mut self,
        id: BrokerId,
        ticket: u64,
        reply: Option<Response>,
    ) {
        let now = self.now;
        let beat_every = self.broker_plan().heartbeat;
        let Some(broker) = self.brokers.get_mut(&id) else {
            return;
        };
        let Some(kind) = broker.run.open.remove(&ticket) else {
            return;
        };
        match reply {
            Some(Response::Register(response)) if response.error_code == 0 => {
                broker.run.epoch = Some(response.broker_epoch);
                broker.run.next_beat = now;
                self.publish(id);
            }
            Some(Response::Heartbeat(response)) => {
                broker.run.next_beat = now + beat_every;
                self.beat_answered(id, &response);
            }
            Some(Response::AlterPartition(response)) => self.isr_answered(id, Ok(response)),
            Some(Response::NotController) if kind == RequestKind::AlterPartition => {
                self.isr_answered(id, Err(ErrorCode::NOT_CONTROLLER));
            }
            _ if kind == RequestKind::AlterPartition => {
                self.isr_answered(id, Err(ErrorCode::NETWORK_EXCEPTION));
            }
            _ => {}
        }
    }

    fn beat_answered(&mut self, id: BrokerId, response: &BrokerHeartbeatResponse) {
        let Some(broker) = self.brokers.get_mut(&id) else {
            return;
        };
        if response.error_code == ErrorCode::STALE_BROKER_EPOCH.0 {
            broker.run.disowned += 1;
            if broker.run.disowned > MAX_DISOWNED {
                self.crash(id);
            }
            return;
        }
        broker.run.disowned = 0;
        if response.error_code == 0 {
            broker.run.unfenced = !response.is_fenced;
            broker.run.is_listening |= broker.run.unfenced;
            if response.should_shut_down && broker.run.stopping {
                self.broker_stops(id);
            }
        }
    }
}
