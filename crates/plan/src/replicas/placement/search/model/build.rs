//! Builds the model of a view.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};

use super::{Broker, List, Model, Topic};
use crate::replicas::placement::disks::Disks;
use crate::replicas::placement::search::findings::TOLERANCE;
use crate::replicas::placement::search::leaders::Leaderships;
use crate::replicas::placement::search::measure::{Measure, Shares};
use crate::{Partition, View};

/// The weights of the other measures, against 1 for a broker's bytes. A replica counts as much as
/// the mean one has bytes.
const REPLICAS_WEIGHT: f64 = 0.1;
const TOPIC_BYTES_WEIGHT: f64 = 1.0;
const TOPIC_REPLICAS_WEIGHT: f64 = 2.0;
/// The [burden](Broker::burden) of a broker whose pinned bytes exceed its part of them by a whole
/// share. It is well below the weights of a topic, so that the selected topics stay spread.
const BURDEN_WEIGHT: f64 = 0.5;
/// The [fee](Model::fee), as a part of the mean replica.
const FEE: f64 = 0.1;
/// A broker is bloated if its replicas exceed their peers by this part.
const BLOAT: f64 = 0.5;

/// What a search may change.
pub(in crate::replicas::placement) struct Terms<'a> {
    /// The brokers that have a share. They must be live, and have all replicas of the movable
    /// partitions.
    pub(in crate::replicas::placement) brokers: BTreeSet<BrokerId>,
    /// The brokers that may get new replicas.
    pub(in crate::replicas::placement) takers: BTreeSet<BrokerId>,
    /// The brokers whose disks are not worth evening out.
    pub(in crate::replicas::placement) retiring: BTreeSet<BrokerId>,
    /// The brokers that must become no preferred leader.
    pub(in crate::replicas::placement) drained: BTreeSet<BrokerId>,
    /// The brokers that are to get their share of the preferred leaderships.
    pub(in crate::replicas::placement) new: BTreeSet<BrokerId>,
    /// Whether the takers keep the replicas that they have.
    pub(in crate::replicas::placement) is_fill: bool,
    /// Whether a partition counts towards the shares.
    pub(in crate::replicas::placement) is_counted: &'a dyn Fn(&str, i32) -> bool,
    /// Whether a counted partition may move.
    pub(in crate::replicas::placement) is_movable: &'a dyn Fn(&SmallString, &Partition) -> bool,
}

/// The counted replicas of one broker.
#[derive(Clone, Copy, Default)]
struct Usage {
    replicas: f64,
    own_bytes: f64,
    settled_bytes: f64,
    /// The part of its own bytes that must stay.
    pinned_bytes: f64,
}

struct Builder<'a, 't> {
    view: &'a View,
    terms: &'t Terms<'t>,
    brokers: Vec<Broker<'a>>,
    usage: Vec<Usage>,
    unmeasured_topics: BTreeSet<SmallString>,
}

impl<'a> Model<'a> {
    pub(in crate::replicas::placement) fn new(view: &'a View, terms: &Terms<'_>) -> Self {
        let mut builder = Builder {
            view,
            terms,
            brokers: brokers(view, terms),
            usage: vec![Usage::default(); terms.brokers.len()],
            unmeasured_topics: BTreeSet::new(),
        };
        builder.count_hidden();

        let mut topics = Vec::new();
        for (name, topic) in &view.cluster.topics {
            let mut lists = Vec::new();
            for partition in &topic.partitions {
                if (terms.is_counted)(name, partition.index) {
                    lists.push(builder.count(name, topics.len(), partition));
                }
            }
            topics.push((name, lists));
        }

        let mut model = builder.finish();
        for (name, lists) in topics {
            model.add_topic(name, lists, terms);
        }
        model
    }

    fn add_topic(&mut self, name: &'a SmallString, mut lists: Vec<List<'a>>, terms: &Terms<'_>) {
        let mut count = 0.0;
        let mut total_bytes = 0.0;
        for list in &lists {
            count += list.replicas.len() as f64;
            total_bytes += list.replicas.len() as f64 * list.settled_bytes as f64;
        }

        let shares = &self.shares;
        let mean_bytes = total_bytes / f64::max(count, 1.0);
        let replica_weight = TOPIC_REPLICAS_WEIGHT * (mean_bytes + self.fee);
        let mut bytes = Measure::new(shares, total_bytes, mean_bytes, TOPIC_BYTES_WEIGHT);
        let mut replicas = Measure::new(shares, count, 1.0, replica_weight);
        for list in &lists {
            for &broker in &list.replicas {
                bytes.add(shares, broker, list.settled_bytes as f64);
                replicas.add(shares, broker, 1.0);
            }
        }

        if let Some(leaderships) = &mut self.leaderships {
            let leaders = lists.iter().filter_map(|list| list.replicas.first());
            leaderships.add_topic(&leaders.copied().collect::<Vec<_>>());
        }

        lists.retain(|list| (terms.is_movable)(name, list.partition));
        lists.sort_by_key(|list| list.settled_bytes);
        let start = self.lists.len();
        for list in lists {
            for &broker in &list.replicas {
                self.brokers[broker].hosted.insert(self.lists.len());
            }
            self.lists.push(list);
        }

        self.topics.push(Topic {
            name,
            lists: start..self.lists.len(),
            bytes,
            replicas,
        });
    }
}

impl<'a> Builder<'a, '_> {
    fn count_hidden(&mut self) {
        for (broker, usage) in self.brokers.iter().zip(&mut self.usage) {
            let Some(state) = self.view.brokers.get(&broker.id) else {
                continue;
            };
            for id in &state.hidden {
                if (self.terms.is_counted)(&id.0, id.1) {
                    let bytes = state.replica_bytes(id).unwrap_or_default();
                    usage.add(bytes, bytes);
                    usage.pinned_bytes += bytes as f64;
                }
            }
        }
    }

    /// Adds a partition to the usage of its brokers, and returns its list.
    fn count(&mut self, name: &SmallString, topic: usize, partition: &'a Partition) -> List<'a> {
        let view = self.view;
        let id = (name.clone(), partition.index);
        let reported = |broker| view.brokers.get(broker)?.replica_bytes(&id);
        let size = view.partition_size(&id);
        let copy_bytes = size.lower_bound();

        // A single replica with a shorter retention must not make the others appear bloated.
        let mut in_sync: Vec<_> = partition.reported_isr.iter().filter_map(reported).collect();
        in_sync.sort_unstable();
        let lower_median = in_sync.get(in_sync.len().saturating_sub(1) / 2);
        let settled_bytes = lower_median.copied().unwrap_or(copy_bytes);

        let is_movable = (self.terms.is_movable)(name, partition);
        let mut stored = Vec::with_capacity(partition.replicas.len());
        for id in &partition.replicas {
            let Ok(index) = self.brokers.binary_search_by_key(id, |broker| broker.id) else {
                continue;
            };

            let mut own_bytes = reported(id).unwrap_or(copy_bytes);
            if !partition.reported_isr.contains(id) {
                // A replica that is catching up will reach the size of the others.
                own_bytes = own_bytes.max(settled_bytes);
            }
            stored.push((index, own_bytes));
            self.usage[index].add(own_bytes, settled_bytes);
            if !is_movable {
                self.usage[index].pinned_bytes += own_bytes as f64;
            }
            self.brokers[index].is_unmeasured |= !size.is_known();
        }
        if !size.is_known() && !stored.is_empty() {
            self.unmeasured_topics.insert(name.clone());
        }

        let home = |&(broker, _): &(usize, u64)| {
            let disks = self.brokers[broker].disks.as_ref();
            let (disk, _) = disks.filter(|disks| disks.are_several())?.locate(&id)?;
            Some((broker, disk))
        };
        List {
            homes: stored.iter().filter_map(home).collect(),
            partition,
            topic,
            copy_bytes,
            settled_bytes,
            replicas: stored.iter().map(|&(broker, _)| broker).collect(),
            stored,
        }
    }

    fn weigh_burdens(&mut self, shares: &Shares, bytes: &Measure) {
        let pinned: f64 = self.usage.iter().map(|usage| usage.pinned_bytes).sum();
        let mean = pinned / self.brokers.len().max(1) as f64;
        for (index, broker) in self.brokers.iter_mut().enumerate() {
            let excess = self.usage[index].pinned_bytes - mean * shares.of_broker[index];
            broker.burden = BURDEN_WEIGHT * excess.max(0.0) / bytes.scale(shares, index);
        }
    }

    /// Returns a model with the brokers' totals, but without topics.
    fn finish(mut self) -> Model<'a> {
        let count: f64 = self.usage.iter().map(|usage| usage.replicas).sum();
        let settled_bytes: f64 = self.usage.iter().map(|usage| usage.settled_bytes).sum();
        let mean_broker = settled_bytes / self.brokers.len().max(1) as f64;
        let mean_replica = (settled_bytes / count.max(1.0)).max(1.0);

        // Bloat is no part of what the brokers share, but the usual differences of replicas are.
        let mut total_bytes = 0.0;
        for (broker, usage) in self.brokers.iter_mut().zip(&self.usage) {
            let excess = usage.own_bytes - usage.settled_bytes;
            broker.is_bloated = excess > (BLOAT * usage.settled_bytes).max(TOLERANCE * mean_broker);
            total_bytes += if broker.is_bloated {
                usage.settled_bytes
            } else {
                usage.own_bytes
            };
        }

        let shares = shares(&self.brokers);
        let mut bytes = Measure::new(&shares, total_bytes, 1.0, 1.0);
        let mut replicas = Measure::new(&shares, count, 1.0, REPLICAS_WEIGHT * mean_replica);
        for (broker, usage) in self.usage.iter().enumerate() {
            bytes.add(&shares, broker, usage.own_bytes);
            replicas.add(&shares, broker, usage.replicas);
        }

        if !self.terms.is_fill {
            self.weigh_burdens(&shares, &bytes);
        }

        let has_new_brokers = !self.terms.new.is_empty();
        let leaderships = has_new_brokers.then(|| Leaderships::new(self.brokers.len()));
        Model {
            brokers: self.brokers,
            shares,
            topics: Vec::new(),
            lists: Vec::new(),
            bytes,
            replicas,
            copied_bytes: 0,
            fee: FEE * mean_replica,
            leaderships,
            unmeasured_topics: self.unmeasured_topics,
        }
    }
}

impl Usage {
    fn add(&mut self, own_bytes: u64, settled_bytes: u64) {
        self.replicas += 1.0;
        self.own_bytes += own_bytes as f64;
        self.settled_bytes += settled_bytes as f64;
    }
}

fn brokers<'a>(view: &'a View, terms: &Terms<'_>) -> Vec<Broker<'a>> {
    // The brokers without a rack share one.
    let racks: BTreeMap<_, _> = view.cluster.brokers.values().zip(0..).collect();
    let space = view.disk_space();
    let capacity = |id| space.get(id)?.capacity_bytes();
    let has_capacities = terms.brokers.iter().all(|id| capacity(id).is_some());

    let mut disks = Disks::of_brokers(view);
    let mut brokers = Vec::new();
    for id in &terms.brokers {
        let may_take = terms.takers.contains(id);
        brokers.push(Broker {
            id: *id,
            rack: racks[&view.cluster.brokers[id]],
            may_give: !(terms.is_fill && may_take),
            may_take,
            is_retiring: terms.retiring.contains(id),
            is_drained: terms.drained.contains(id),
            is_new: terms.new.contains(id),
            is_bloated: false,
            is_unmeasured: false,
            burden: 0.0,
            capacity: capacity(id).filter(|_| has_capacities),
            disks: disks.remove(id),
            was_short_of_space: Cell::new(false),
            hosted: BTreeSet::new(),
        });
    }
    brokers
}

/// Unknown capacities count as equal. So do those within 1% of the largest, because other files would
/// otherwise decide every tie, and two runs would give different plans.
fn shares(brokers: &[Broker<'_>]) -> Shares {
    let largest = brokers.iter().filter_map(|broker| broker.capacity).max();
    let largest = largest.unwrap_or(1);
    let capacity = |broker: &Broker<'_>| match broker.capacity {
        Some(bytes) if bytes < largest - largest / 100 => bytes as f64,
        _ => largest as f64,
    };
    let total: f64 = brokers.iter().map(capacity).sum();
    let share = |broker| capacity(broker) * brokers.len() as f64 / total;

    let mut takers: Vec<_> = (0..brokers.len()).collect();
    takers.retain(|&index| brokers[index].may_take && !brokers[index].is_bloated);
    Shares {
        of_broker: brokers.iter().map(share).collect(),
        takers,
    }
}
