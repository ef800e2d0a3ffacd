//! The replica lists during one pass, and the usage of the brokers that follows from them.
//!
//! A pass tries many moves for each replica, so brokers, topics and lists are plain indexes.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use klamm_protocol::{BrokerId, SmallString};

use super::{BrokerUsage, Context};
use crate::placement::fill::require_fillable;
use crate::placement::shares::Layout;
use crate::placement::{Assignment, DiskSpace};
use crate::{BrokerState, Cluster, Partition};

#[derive(Clone)]
pub(super) struct Model<'a> {
    /// The brokers that may get replicas, sorted by id.
    pub(super) brokers: Vec<Broker>,
    pub(super) topics: Vec<TopicUsage<'a>>,
    /// The partitions that may move. All their replicas are on `brokers`.
    pub(super) lists: Vec<List<'a>>,
    pub(super) unmeasured_topics: BTreeSet<SmallString>,
}

#[derive(Clone)]
pub(super) struct Broker {
    pub(super) id: BrokerId,
    pub(super) rack: usize,
    pub(super) is_drained: bool,
    pub(super) usage: Usage,
    /// Whether `usage` omits the bytes of a partition whose size is unknown.
    is_unmeasured: bool,
    /// The size of its disks, or 1 for every broker if that of one is unknown.
    capacity: f64,
    space: Option<DiskSpace>,
    /// The size of its new replicas. The old ones stay until the copies end, so none is credited.
    incoming_bytes: u128,
    was_short_of_space: Cell<bool>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Usage {
    pub(super) replicas: usize,
    /// In a type in which the sum cannot overflow.
    pub(super) bytes: u128,
}

#[derive(Clone)]
pub(super) struct TopicUsage<'a> {
    pub(super) name: &'a SmallString,
    pub(super) lists: Range<usize>,
    /// Sorted by broker. It is sparse, because most topics of a large cluster are small.
    pub(super) by_broker: Vec<(usize, Usage)>,
}

#[derive(Clone)]
pub(super) struct List<'a> {
    /// The partition at the start of the pass.
    partition: &'a Partition,
    pub(super) topic: usize,
    pub(super) bytes: u128,
    pub(super) replicas: Vec<usize>,
}

/// The replacement of one replica in a list.
#[derive(Clone, Copy)]
pub(super) struct Move {
    pub(super) list: usize,
    pub(super) from: usize,
    pub(super) to: usize,
}

impl<'a> Model<'a> {
    /// `cluster` is that of the context's view, after the earlier passes.
    pub(super) fn new(context: &Context<'_>, cluster: &'a Cluster) -> Self {
        let mut model = Self {
            brokers: brokers(context),
            topics: Vec::new(),
            lists: Vec::new(),
            unmeasured_topics: BTreeSet::new(),
        };

        let present_topics = context.view.cluster.topics.values();
        for ((name, topic), present) in cluster.topics.iter().zip(present_topics) {
            model.topics.push(TopicUsage {
                name,
                lists: model.lists.len()..model.lists.len(),
                by_broker: Vec::new(),
            });
            for (partition, present) in topic.partitions.iter().zip(&present.partitions) {
                model.add_partition(context, partition, &present.replicas);
            }
        }
        model
    }

    /// Adds a partition to the last topic. The brokers in `stored` need no copy of it.
    fn add_partition(
        &mut self,
        context: &Context<'_>,
        partition: &'a Partition,
        stored: &[BrokerId],
    ) {
        let topic = self.topics.len() - 1;
        let name = self.topics[topic].name;
        let size = context
            .view
            .partition_bytes(&(name.clone(), partition.index));
        let bytes = u128::from(size.unwrap_or_default());

        let position = |id| self.brokers.binary_search_by_key(id, |broker| broker.id);
        let replicas: Vec<_> = partition.replicas.iter().flat_map(position).collect();
        for &index in &replicas {
            self.topics[topic].entry(index).add(bytes);

            let broker = &mut self.brokers[index];
            broker.usage.add(bytes);
            if !stored.contains(&broker.id) {
                broker.incoming_bytes += bytes;
            }
            if size.is_none() {
                broker.is_unmeasured = true;
                self.unmeasured_topics.insert(name.clone());
            }
        }

        if context.is_movable(name, partition) {
            self.topics[topic].lists.end += 1;
            self.lists.push(List {
                partition,
                topic,
                bytes,
                replicas,
            });
        }
    }

    pub(super) fn apply(&mut self, change: Move) {
        let Move { list, from, to } = change;
        let bytes = self.lists[list].bytes;
        if self.is_new_replica(list, from) {
            self.brokers[from].incoming_bytes -= bytes;
        }
        if self.is_new_replica(list, to) {
            self.brokers[to].incoming_bytes += bytes;
        }
        self.brokers[from].usage.remove(bytes);
        self.brokers[to].usage.add(bytes);

        let list = &mut self.lists[list];
        self.topics[list.topic].entry(from).remove(bytes);
        self.topics[list.topic].entry(to).add(bytes);

        for replica in list.replicas.iter_mut().filter(|replica| **replica == from) {
            *replica = to;
        }
        // A drained broker must also be the last one that a failover elects.
        list.replicas[1..].sort_by_key(|&replica| self.brokers[replica].is_drained);
    }

    /// Whether a replica on `broker` needs a copy, as of the start of the pass.
    pub(super) fn is_new_replica(&self, list: usize, broker: usize) -> bool {
        let stored = &self.lists[list].partition.replicas;
        !stored.contains(&self.brokers[broker].id)
    }

    /// Whether the new replica leaves its broker's disks below 90%. A refusal is recorded.
    pub(super) fn has_space(&self, change: Move) -> bool {
        let broker = &self.brokers[change.to];
        let incoming = broker.incoming_bytes + self.lists[change.list].bytes;
        let incoming = u64::try_from(incoming).unwrap_or(u64::MAX);

        let is_exhausted = broker
            .space
            .as_ref()
            .is_some_and(|space| space.is_exhausted_by(incoming));
        if is_exhausted {
            broker.was_short_of_space.set(true);
        }
        !is_exhausted
    }

    pub(super) fn short_of_space(&self) -> impl Iterator<Item = BrokerId> {
        self.brokers
            .iter()
            .filter(|broker| broker.was_short_of_space.get())
            .map(|broker| broker.id)
    }

    /// Returns the [fill](Broker::fill) of the fullest broker.
    pub(super) fn highest_fill(&self) -> f64 {
        let fills = self.brokers.iter().map(|broker| broker.fill(0));
        fills.fold(0.0, f64::max)
    }

    /// Returns the fullest broker, if its [fill](Broker::fill) exceeds `limit`.
    pub(super) fn fullest_above(&self, limit: f64) -> Option<BrokerId> {
        let fullest = self
            .brokers
            .iter()
            .max_by(|one, other| one.fill(0).total_cmp(&other.fill(0)))?;
        (fullest.fill(0) > limit).then_some(fullest.id)
    }

    pub(super) fn usage(&self) -> BTreeMap<BrokerId, BrokerUsage> {
        let usage = |broker: &Broker| {
            let bytes = u64::try_from(broker.usage.bytes).unwrap_or(u64::MAX);
            BrokerUsage {
                replicas: broker.usage.replicas,
                bytes: (!broker.is_unmeasured).then_some(bytes),
            }
        };
        self.brokers
            .iter()
            .map(|broker| (broker.id, usage(broker)))
            .collect()
    }

    /// Returns the lists whose brokers this pass has changed.
    pub(super) fn assignments(&self) -> Vec<Assignment> {
        let mut assignments = Vec::new();
        for list in &self.lists {
            let partition = list.partition;
            let replicas = list.replicas.iter().map(|&index| self.brokers[index].id);
            if replicas.clone().any(|id| !partition.replicas.contains(&id)) {
                let id = (self.topics[list.topic].name.clone(), partition.index);
                assignments.push(Assignment::replacing(id, partition, replicas.collect()));
            }
        }
        assignments
    }
}

impl Broker {
    /// Returns the share of its disks that its replicas take, with `extra_bytes` more.
    pub(super) fn fill(&self, extra_bytes: u128) -> f64 {
        (self.usage.bytes + extra_bytes) as f64 / self.capacity
    }
}

impl TopicUsage<'_> {
    pub(super) fn on(&self, broker: usize) -> Usage {
        self.position(broker)
            .map_or_else(|_| Usage::default(), |position| self.by_broker[position].1)
    }

    fn entry(&mut self, broker: usize) -> &mut Usage {
        let position = self.position(broker).unwrap_or_else(|position| {
            self.by_broker.insert(position, (broker, Usage::default()));
            position
        });
        &mut self.by_broker[position].1
    }

    fn position(&self, broker: usize) -> Result<usize, usize> {
        self.by_broker
            .binary_search_by_key(&broker, |&(index, _)| index)
    }
}

impl Usage {
    fn add(&mut self, bytes: u128) {
        self.replicas += 1;
        self.bytes += bytes;
    }

    fn remove(&mut self, bytes: u128) {
        self.replicas -= 1;
        self.bytes -= bytes;
    }
}

/// Returns the brokers that may get replicas, with the usage of their hidden partitions.
fn brokers(context: &Context<'_>) -> Vec<Broker> {
    let view = context.view;
    let layout = Layout::new(view);
    let space = view.disk_space();

    let states = view
        .brokers
        .iter()
        .filter(|(id, _)| require_fillable(view, **id).is_ok());
    let capacity = |id| Some(space.get(&id)?.capacity_bytes() as f64).filter(|&bytes| bytes > 0.0);
    let has_capacities = states.clone().all(|(&id, _)| capacity(id).is_some());

    let broker = |(&id, state)| Broker {
        id,
        rack: layout.rack(id),
        is_drained: context.roles.drained.contains(&id),
        usage: hidden_usage(state),
        is_unmeasured: false,
        capacity: capacity(id).filter(|_| has_capacities).unwrap_or(1.0),
        space: space.get(&id).cloned(),
        incoming_bytes: 0,
        was_short_of_space: Cell::new(false),
    };
    states.map(broker).collect()
}

fn hidden_usage(broker: &BrokerState) -> Usage {
    let mut usage = Usage::default();
    for dir in broker.log_dirs.iter().flatten() {
        for &bytes in broker.hidden.iter().filter_map(|id| dir.replicas.get(id)) {
            usage.add(bytes.into());
        }
    }
    usage
}
