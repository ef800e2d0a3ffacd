//! Observes the cluster, and renders its state and timeline for the API.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use klamm_client::BrokerId;
use klamm_metadata::{Image, Partition, Topic, is_internal_topic};
use klamm_protocol::PartitionIndex;
use klamm_server::{EmbeddedCluster, MetadataView};
use serde::Serialize;

use super::client_fault::{FaultState, History};
use super::error::ApiError;
use super::fault::{Action, Node, Role};
use super::timeline::{Lane, Timeline};
use crate::ui::table::plural;

pub(super) struct Monitor {
    /// Includes stopped brokers, which return on the same ports.
    bootstrap_servers: String,
    metadata: MetadataView,
    began: Instant,
    observed: Mutex<Observed>,
    client_faults: Mutex<History>,
}

struct Observed {
    image: Arc<Image>,
    /// Set while no broker receives metadata, and afterwards until one has caught up.
    is_stale: bool,
    nodes: Vec<Node>,
    active_controller: Option<BrokerId>,
    timeline: Timeline,
}

#[derive(Serialize)]
pub(super) struct State {
    bootstrap_servers: String,
    pub(super) active_controller: Option<i32>,
    is_stale: bool,
    nodes: Vec<NodeState>,
    /// The active faults between brokers and their clients.
    client_faults: Vec<FaultState>,
    pub(super) topics: Vec<TopicState>,
}

#[derive(Serialize)]
struct NodeState {
    #[serde(flatten)]
    node: Node,
    status: &'static str,
    is_fenced: bool,
    rack: Option<String>,
    /// The actions that are possible now.
    actions: Vec<&'static str>,
}

#[derive(Serialize)]
pub(super) struct TopicState {
    pub(super) name: String,
    is_internal: bool,
    pub(super) is_stale: bool,
    pub(super) partitions: Vec<PartitionState>,
}

#[derive(Serialize)]
pub(super) struct PartitionState {
    pub(super) partition: i32,
    pub(super) leader: Option<i32>,
    leader_epoch: i32,
    pub(super) replicas: Vec<i32>,
    pub(super) isr: Vec<i32>,
}

impl Monitor {
    pub(super) fn new(cluster: &EmbeddedCluster) -> Self {
        let metadata = cluster.metadata();
        let observed = Observed {
            image: metadata.latest(),
            is_stale: false,
            nodes: Vec::new(),
            active_controller: None,
            timeline: Timeline::default(),
        };
        Self {
            bootstrap_servers: cluster.bootstrap_servers(),
            metadata,
            began: Instant::now(),
            observed: Mutex::new(observed),
            client_faults: Mutex::default(),
        }
    }

    pub(super) async fn observe_nodes(&self, cluster: &EmbeddedCluster) {
        let active = cluster.active_controller().await;
        let was_stale = self.current().is_stale;
        let is_stale =
            !cluster.receives_metadata() || (was_stale && !cluster.is_metadata_current().await);
        let nodes = Node::all(cluster, &self.client_faults());
        let mut observed = self.current();
        observed.set_stale(is_stale);
        observed.set_active_controller(active);
        observed.set_nodes(nodes);
    }

    /// The current state of a node.
    pub(super) fn find_node(
        &self,
        cluster: &EmbeddedCluster,
        id: BrokerId,
    ) -> Result<Node, ApiError> {
        let nodes = Node::all(cluster, &self.client_faults());
        let node = nodes.iter().find(|node| node.id == id.0);
        node.cloned().ok_or_else(|| {
            let ids = Vec::from_iter(nodes.iter().map(|node| node.id.to_string())).join(", ");
            ApiError::not_found(format!("unknown node {id}; the nodes are {ids}"))
        })
    }

    pub(super) fn client_faults(&self) -> MutexGuard<'_, History> {
        self.client_faults
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn observe_metadata(&self) {
        drop(self.current());
    }

    /// Records a requested change in the timeline and the log.
    pub(super) fn announce(&self, text: String) {
        tracing::info!("control request: {text}");
        self.current().timeline.add_event(text, true);
    }

    pub(super) fn state(&self) -> State {
        let observed = self.current();
        let nodes = observed.nodes.iter().map(|node| {
            let possible = Action::ALL.into_iter().filter(|it| node.check(*it).is_ok());
            let broker = observed.image.cluster().broker(BrokerId(node.id));
            NodeState {
                node: node.clone(),
                status: node.status(),
                is_fenced: node.role == Role::Broker && broker.is_none_or(|it| it.fenced),
                rack: broker.and_then(|it| it.rack.as_deref().map(str::to_owned)),
                actions: possible.map(Action::name).collect(),
            }
        });
        let topics = observed.image.topics().iter_by_name();
        State {
            bootstrap_servers: self.bootstrap_servers.clone(),
            active_controller: observed.active_controller.map(|id| id.0),
            is_stale: observed.is_stale,
            nodes: nodes.collect(),
            client_faults: self.client_faults().active(),
            topics: topics.map(|topic| observed.describe(topic)).collect(),
        }
    }

    pub(super) fn topic(&self, name: &str) -> Option<TopicState> {
        let observed = self.current();
        let topic = observed.image.topics().by_name(name)?;
        Some(observed.describe(topic))
    }

    /// The nodes that are running, and neither paused nor isolated.
    pub(super) fn live_nodes(&self) -> Vec<i32> {
        let is_live = |it: &&Node| it.is_running && !it.is_paused && !it.is_isolated;
        let observed = self.current();
        observed
            .nodes
            .iter()
            .filter(is_live)
            .map(|it| it.id)
            .collect()
    }

    /// Whether a live broker has yet to apply a partition's latest leader epoch.
    pub(super) fn is_behind(&self, broker: i32, topic: &str, latest: &PartitionState) -> bool {
        let applied = self.metadata.of_broker(BrokerId(broker)).and_then(|image| {
            let partition = image
                .topics()
                .by_name(topic)?
                .partition(PartitionIndex(latest.partition))?;
            Some(partition.leader_epoch().0)
        });
        applied < Some(latest.leader_epoch) && self.live_nodes().contains(&broker)
    }

    pub(super) fn with_timeline<T>(&self, read: impl FnOnce(&Timeline) -> T) -> T {
        read(&self.current().timeline)
    }

    /// Locks the observations, and updates their time and metadata.
    fn current(&self) -> MutexGuard<'_, Observed> {
        let mut observed = self.observed.lock().unwrap_or_else(PoisonError::into_inner);
        observed.timeline.now_ms = self.began.elapsed().as_millis() as u64;
        let image = self.metadata.latest();
        if !Arc::ptr_eq(&image, &observed.image) {
            for event in changes(&observed.image, &image) {
                observed.timeline.add_event(event, false);
            }
            observed.image = image;
            observed.record_leaders();
        }
        observed
    }
}

impl Observed {
    fn set_stale(&mut self, is_stale: bool) {
        if is_stale != self.is_stale {
            let text = match is_stale {
                true => "metadata is stale: no broker reaches the controllers",
                false => "metadata is current",
            };
            self.timeline.add_event(text.to_owned(), false);
        }
        self.is_stale = is_stale;
    }

    fn set_active_controller(&mut self, active: Option<BrokerId>) {
        if let Some(id) = active.filter(|_| active != self.active_controller) {
            let text = format!("controller {id} is active");
            self.timeline.add_event(text, false);
        }
        self.active_controller = active;
    }

    fn set_nodes(&mut self, nodes: Vec<Node>) {
        let has_changed = !nodes
            .iter()
            .map(Node::timeline_label)
            .eq(self.nodes.iter().map(Node::timeline_label));
        self.nodes = nodes;
        if has_changed {
            for node in &self.nodes {
                let lane = self.timeline.nodes.entry(node.id).or_default();
                lane.set(self.timeline.now_ms, node.timeline_label());
            }
            self.record_leaders();
        }
    }

    fn record_leaders(&mut self) {
        let (topics, now_ms) = (self.image.topics(), self.timeline.now_ms);
        let recorded = &mut self.timeline.topics;
        recorded.retain(|name, _| topics.by_name(name).is_some());
        for topic in topics.iter() {
            let lanes = recorded.entry(topic.name().to_owned()).or_default();
            lanes.resize_with(topic.partition_count(), Lane::default);
            for (lane, (_, partition)) in lanes.iter_mut().zip(topic.partitions()) {
                lane.set(now_ms, running_leader(&self.nodes, partition));
            }
        }
    }

    fn describe(&self, topic: &Topic) -> TopicState {
        let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.0).collect();
        let partitions = topic.partitions().map(|(index, partition)| PartitionState {
            partition: index.0,
            leader: running_leader(&self.nodes, partition),
            leader_epoch: partition.leader_epoch().0,
            replicas: ids(partition.replicas()),
            isr: ids(partition.isr()),
        });
        TopicState {
            name: topic.name().to_owned(),
            is_internal: is_internal_topic(topic.name()),
            is_stale: self.is_stale,
            partitions: partitions.collect(),
        }
    }
}

/// The metadata names a killed broker as leader until the controller fences it. Hiding that leader
/// lets a client wait for the successor by waiting for any leader.
fn running_leader(nodes: &[Node], partition: &Partition) -> Option<i32> {
    let leader = nodes.iter().find(|node| node.id == partition.leader().0)?;
    leader.is_running.then_some(leader.id)
}

/// Summarizes the differences between two images.
fn changes(before: &Image, after: &Image) -> Vec<String> {
    let mut events = Vec::new();
    for broker in after.cluster().brokers() {
        let was_fenced = before.cluster().broker(broker.id).map(|it| it.fenced);
        if was_fenced == Some(!broker.fenced) {
            let state = if broker.fenced { "fenced" } else { "unfenced" };
            events.push(format!("broker {} is {state}", broker.id));
        }
    }
    let mut elected = BTreeMap::<Option<BrokerId>, usize>::new();
    for topic in after.topics().iter() {
        let Some(old) = before.topics().by_id(topic.id()) else {
            events.push(format!("topic {} is created", topic.name()));
            continue;
        };
        for ((_, old), (_, new)) in old.partitions().zip(topic.partitions()) {
            if old.leader() != new.leader() {
                *elected.entry(new.leader().known()).or_default() += 1;
            }
        }
    }
    events.extend(elected.into_iter().map(|(leader, count)| {
        let partitions = plural(count, "partition");
        match leader {
            Some(id) => format!("broker {id} is elected for {partitions}"),
            None => format!("no leader is available for {partitions}"),
        }
    }));
    events
}
