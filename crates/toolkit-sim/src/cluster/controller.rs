//! Calls the production controller's handlers, and commits their records.

use std::sync::Arc;
use std::time::Duration;

use klamm_controller::{
    AlterPartition, ControllerConfig, Decision, EarlierRun, Now, Reason, Registration, Sessions,
    View,
};
use klamm_metadata::{ConfigResourceKind, Place, Record, Replicas};
use klamm_protocol::data::metadata::{
    ConfigRecord, FeatureLevelRecord, PartitionRecord, RemoveTopicRecord, TopicRecord,
};
use klamm_protocol::messages::alter_partition::{
    AlterPartitionRequest, RequestPartitionData, RequestTopicData,
};
use klamm_protocol::messages::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use klamm_protocol::messages::broker_registration::{BrokerRegistrationRequest, Feature, Listener};
use klamm_protocol::{BrokerId, Offset, PartitionIndex, Request, Uuid};

use super::node::Snapshot;
use super::throttle::MIN_ISR;
use super::{CLUSTER_ID, Cluster, LISTENER, Partition};
use crate::scenario::{ClusterSpec, TopicSpec};
use crate::traffic::Traffic;

/// `broker.session.timeout.ms`.
const SESSION_TIMEOUT: Duration = Duration::from_secs(9);
const FEATURES: [(&str, i16); 2] = [
    ("metadata.version", 33),
    ("eligible.leader.replicas.version", 1),
];
/// The features of Kafka 3.5.
const OLD_FEATURES: &[(&str, i16)] = &[("metadata.version", 11)];

pub(crate) struct Controller {
    pub(crate) metadata: Snapshot,
    config: ControllerConfig,
    sessions: Sessions,
}

impl Controller {
    pub(super) fn new(spec: &ClusterSpec) -> Self {
        let metadata = Snapshot::default();
        let mut controller = Self {
            sessions: new_sessions(&metadata, Duration::ZERO),
            config: ControllerConfig::new(BrokerId(spec.voters().start)),
            metadata,
        };
        let features = if spec.is_old { OLD_FEATURES } else { &FEATURES };
        for &(name, feature_level) in features {
            controller.append(FeatureLevelRecord {
                name: name.into(),
                feature_level,
                ..Default::default()
            });
        }
        controller
    }

    pub(crate) fn view(&self) -> View<'_> {
        View::new(&self.metadata.image, &self.config).expect("the metadata version is set")
    }

    pub(super) fn activate(&mut self, now: Duration) {
        self.sessions = new_sessions(&self.metadata, now);
    }

    fn append(&mut self, record: impl Into<Record>) {
        let applied = Arc::make_mut(&mut self.metadata.image).apply(&record.into());
        applied.expect("the controller writes valid records");
        self.metadata.offset += 1;
    }
}

impl Cluster {
    pub(crate) fn commit<R>(&mut self, decision: Decision<R>) -> R {
        for change in &decision.leader_changes {
            self.move_sticky_producers(change.place);
            let Some(partition) = self.partitions.get_mut(&change.place) else {
                continue;
            };
            if change.from != change.to {
                partition.elected_by = Some(change.why);
            }
            if change.from == partition.assignment[0] {
                // A roll must return the leadership after its restart, but a repair need not.
                let is_repair = self.spec.defect.is_some_and(|it| it.0 == change.from);
                let is_rolled = self.nodes[change.from].is_restarting && !is_repair;
                partition.has_failed_over = change.why != Reason::PreferredRequested && !is_rolled;
            }
        }
        let has_changes = !decision.records.is_empty();
        for record in decision.records {
            let place = match &record {
                Record::PartitionChange(change) => Some(Place {
                    topic: change.topic_id,
                    index: PartitionIndex(change.partition_id),
                }),
                _ => None,
            };
            self.controller.append(record);
            if let Some(place) = place
                && let Some(partition) = self.partitions.get_mut(&place)
                && let Some(state) = self.controller.metadata.image.topics().partition(place)
            {
                partition.change(state, self.now);
                let line = partition.to_string();
                self.trace(line);
            }
        }
        if has_changes {
            self.apply_min_isrs();
            self.update_fragile_producers();
        }
        decision.response
    }

    /// Stops a [fragile](Traffic::Fragile) application, or starts it again after the repair.
    fn update_fragile_producers(&mut self) {
        let partitions = self.partitions.values();
        let fragile = partitions.filter(|partition| partition.traffic == Traffic::Fragile);
        let leaders: Vec<_> = fragile.map(|partition| partition.state.leader()).collect();
        if leaders.is_empty() {
            return;
        }

        let rejecting = self.nodes.iter().find(|node| node.rejects_writes());
        match rejecting {
            Some(node) if leaders.contains(&node.id) => {
                self.spec.producer_pause = self.now..Duration::MAX;
            }
            Some(_) => {}
            None => self.spec.producer_pause = Default::default(),
        }
    }

    fn move_sticky_producers(&mut self, left: Place) {
        for (&place, partition) in &mut self.partitions {
            if place.topic == left.topic && partition.traffic == Traffic::Sticky {
                partition.traffic = if place == left {
                    Traffic::Idle
                } else {
                    Traffic::Steady
                };
            }
        }
    }

    /// Another tool, such as a topic operator, resets the topics' configs.
    pub(crate) fn reset_configs(&mut self) {
        self.has_reset_configs = true;
        for record in self.changed_configs() {
            if record.resource_type == ConfigResourceKind::TOPIC.0 {
                self.controller.append(record);
            }
        }
        self.apply_min_isrs();
    }

    /// The operator resets the topics' min ISRs, and leaves their throttles.
    pub(crate) fn reset_min_isrs(&mut self) {
        for record in self.changed_configs() {
            if *record.name == *super::MIN_ISR {
                self.controller.append(record);
            }
        }
        self.apply_min_isrs();
    }

    pub(super) fn expire_sessions(&mut self) {
        let view = self.controller.view();
        if self.quorum.leader.is_some()
            && let Some(broker) = self
                .controller
                .sessions
                .stale(view.image().cluster(), Now(self.now))
        {
            let (id, decision) = (
                broker.id,
                klamm_controller::fence(&view, broker, Reason::SessionTimedOut),
            );
            self.trace(format_args!("the session of broker {id} expires"));
            self.commit(decision);
        }
    }

    /// Returns the new broker epoch, unless the previous process still has a session.
    pub(super) fn register(&mut self, id: BrokerId) -> Option<i64> {
        let (node, now) = (&self.nodes[id], Now(self.now));
        let feature = |(name, level): (&str, i16)| Feature {
            name: name.into(),
            max_supported_version: level,
            ..Default::default()
        };
        let request = BrokerRegistrationRequest {
            broker_id: id.0,
            cluster_id: CLUSTER_ID.into(),
            incarnation_id: uuid(node.incarnation.into()),
            listeners: vec![Listener {
                name: LISTENER.into(),
                host: node.host().into(),
                port: node.broker_address().port(),
                ..Default::default()
            }],
            features: FEATURES.map(feature).into(),
            rack: self
                .spec
                .has_racks
                .then(|| format!("rack-{}", id.0 % 3).into()),
            log_dirs: vec![directory_id(id)],
            previous_broker_epoch: node.clean_shutdown_epoch.unwrap_or(-1),
            ..Default::default()
        };
        let registration = Registration {
            request: &request,
            version: BrokerRegistrationRequest::STABLE.max,
            cluster_id: CLUSTER_ID,
            next_offset: Offset(self.controller.metadata.offset + 1),
            // After a crash, Apache Kafka waits for the session to expire.
            earlier: match node.clean_shutdown_epoch {
                Some(_) => EarlierRun::Gone,
                None => EarlierRun::Connected,
            },
        };
        let decision = registration.decide(&self.controller.view(), &self.controller.sessions, now);
        self.commit(decision.ok()?);
        let Controller {
            metadata, sessions, ..
        } = &mut self.controller;
        let epoch = metadata.image.cluster().broker(id)?.epoch;
        sessions.registered(id, epoch, Offset(metadata.offset), now);
        Some(epoch.0)
    }

    pub(super) fn heartbeat(
        &mut self,
        request: &BrokerHeartbeatRequest,
    ) -> BrokerHeartbeatResponse {
        let (id, controller) = (BrokerId(request.broker_id), &mut self.controller);
        let broker = controller.metadata.image.cluster().broker(id);
        let broker = broker.expect("a broker registers before its first heartbeat");
        let offset = Offset(request.current_metadata_offset);
        controller.sessions.heard(broker, offset, Now(self.now));
        let decision =
            klamm_controller::heartbeat(&controller.view(), &controller.sessions, request);
        let reply = self.commit(decision);
        if reply.handing_over {
            let offset = Offset(self.controller.metadata.offset);
            self.controller.sessions.handed_over(id, offset);
        }
        reply.response
    }

    /// Sends a leader's AlterPartition request, and gives it the result.
    pub(super) fn alter_isr(&mut self, place: Place, isr: &Replicas) {
        let state = &self.partitions[&place].state;
        let leader = state.leader();
        if !self.reaches_controller(leader) {
            return;
        }
        let partition = RequestPartitionData {
            partition_index: place.index.0,
            leader_epoch: state.leader_epoch().0,
            partition_epoch: state.partition_epoch().0,
            new_isr: isr.to_wire(),
            ..Default::default()
        };
        let request = &AlterPartitionRequest {
            broker_id: leader.0,
            broker_epoch: self.nodes[leader].memory.broker_epoch.unwrap_or(-1),
            topics: vec![RequestTopicData {
                topic_id: place.topic,
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        self.commit(
            AlterPartition {
                request,
                version: 2,
            }
            .decide(&self.controller.view()),
        );
        let partition = self.partitions.get_mut(&place).expect("it was just read");
        let state = partition.state.clone();
        partition.apply(leader, &state, self.now, Duration::ZERO);
    }

    /// Creates a topic with [its partitions](Self::add_partitions).
    pub(crate) fn create_topic(&mut self, topic: &TopicSpec, returned: Option<BrokerId>) {
        self.add_topic(topic);
        self.add_partitions(topic, returned);
    }

    /// Adds the partitions of `topic` to the topic of that name, up to the first that would have no
    /// active replica. The `returned` broker leads only those that have no other.
    pub(crate) fn add_partitions(&mut self, topic: &TopicSpec, returned: Option<BrokerId>) {
        let name = topic.name.as_str();
        let existing = self.controller.metadata.image.topics().by_name(name);
        let existing = existing.expect("the topic has been created");
        let topic_id = existing.id();
        let first_index = existing.partitions().count() as i32;

        let mut hosts = Vec::from_iter((1..=self.spec.brokers).map(BrokerId));
        // The scenario's topics are older than its cordon.
        match self.spec.cordoned.filter(|&id| self.spec.is_cordoned(id)) {
            Some(id) if !self.spec.has_topic(name) => hosts.retain(|it| *it != id),
            _ => hosts.truncate(hosts.len() - self.spec.empty_brokers as usize),
        }
        for index in 0..topic.partitions {
            let ring = hosts
                .iter()
                .copied()
                .cycle()
                .skip((topic.first_broker.0 - 1 + index) as usize);
            let replicas = Replicas::from_iter(ring.take(topic.replication_factor));
            let isr =
                replicas.filtered(|id| self.controller.metadata.image.cluster().is_active(id));
            let settled = isr.filtered(|id| Some(id) != returned);
            let leader = if topic.is_imbalanced {
                settled.last()
            } else {
                settled.first()
            };
            let sole_leader = self.spec.sole_leader.as_ref().filter(|id| isr.contains(id));
            let Some(leader) = sole_leader.or(leader).or(isr.first()) else {
                break;
            };
            let place = Place {
                topic: topic_id,
                index: PartitionIndex(first_index + index),
            };
            self.add_partition(topic, place, &replicas, &isr, *leader);
        }
    }

    /// Creates a topic with one partition, whose `replicas` are all in sync.
    #[cfg(test)]
    pub(crate) fn create_assigned_topic(
        &mut self,
        topic: &TopicSpec,
        replicas: &Replicas,
        leader: BrokerId,
    ) {
        let place = Place {
            topic: self.add_topic(topic),
            index: PartitionIndex(0),
        };
        self.add_partition(topic, place, replicas, replicas, leader);
        self.spec.topics.push(topic.clone());
    }

    fn add_topic(&mut self, topic: &TopicSpec) -> Uuid {
        let (name, topic_id) = (topic.name.as_str(), uuid(self.controller.metadata.offset));
        self.controller.append(TopicRecord {
            name: name.into(),
            topic_id,
            ..Default::default()
        });
        self.controller.append(ConfigRecord {
            resource_type: ConfigResourceKind::TOPIC.0,
            resource_name: name.into(),
            name: MIN_ISR.into(),
            value: self.spec.own_min_isr(topic).map(Into::into),
            ..Default::default()
        });
        topic_id
    }

    fn add_partition(
        &mut self,
        topic: &TopicSpec,
        place: Place,
        replicas: &Replicas,
        isr: &Replicas,
        leader: BrokerId,
    ) {
        let record = PartitionRecord {
            partition_id: place.index.0,
            topic_id: place.topic,
            replicas: replicas.to_wire(),
            isr: isr.to_wire(),
            leader: leader.0,
            leader_epoch: 0,
            partition_epoch: 0,
            ..Default::default()
        };
        self.partitions
            .insert(place, Partition::new(topic, &record, self.now));
        self.controller.append(record);
    }

    pub(super) fn delete_topic(&mut self, name: &str) {
        if let Some(topic) = self.controller.metadata.image.topics().by_name(name) {
            let topic_id = topic.id();
            self.controller.append(RemoveTopicRecord {
                topic_id,
                ..Default::default()
            });
            self.partitions.retain(|place, _| place.topic != topic_id);
        }
    }
}

fn new_sessions(metadata: &Snapshot, now: Duration) -> Sessions {
    Sessions::new(
        SESSION_TIMEOUT,
        metadata.image.cluster(),
        Offset(metadata.offset),
        Now(now),
    )
}

pub(super) fn directory_id(broker: BrokerId) -> Uuid {
    uuid(broker.0.into())
}

/// Returns an id outside the range that Kafka reserves.
fn uuid(number: i64) -> Uuid {
    Uuid::from_bytes(((1 << 64) + i128::from(number)).to_be_bytes())
}
