//! Finds the racks whose loss would block writes, even with all replicas in sync.
//!
//! A partition can lose as many replicas as it has above its min ISR, so no rack may hold more of
//! them. Whether a placement can meet that limit follows from the sizes of the racks alone.
//!
//! Cordoned brokers do not count as places. There is no risk for a cluster with one rack, for a
//! topic that the loss of one broker already blocks or whose min ISR is unknown, or for a partition
//! that is being reassigned or has a replica with an unknown rack.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};

use crate::advice::is_internal_topic;
use crate::{Finding, FindingKind, Partition, Topic, View};

/// The number of topics that a risk names.
const MAX_TOPICS: usize = 10;

type Rack<'a> = &'a str;

/// The partitions that would reject writes with `acks=all` after the loss of one rack.
#[derive(Default)]
pub(crate) struct RackOutages<'a> {
    /// Those that another placement would protect, by the rack that they depend on.
    avoidable: BTreeMap<Rack<'a>, Outage<'a>>,
    /// Those that no placement of their replication factor would protect.
    unavoidable: Outage<'a>,
}

/// Some partitions, and the racks that they depend on.
#[derive(Default)]
struct Outage<'a> {
    racks: BTreeSet<Rack<'a>>,
    topics: BTreeSet<&'a str>,
    partitions: usize,
}

impl<'a> RackOutages<'a> {
    pub(crate) fn find(view: &'a View) -> Self {
        let mut outages = Self::default();
        let racks = Racks::new(view);
        if racks.sizes.len() < 2 || view.assumes_default_min_isr {
            return outages;
        }

        for (name, topic) in &view.cluster.topics {
            // Such a topic has a risk of its own.
            let needs_one_broker = topic
                .partitions
                .iter()
                .any(|partition| view.essential_replicas(topic, partition).next().is_some());
            if needs_one_broker || view.min_isr_errors.contains_key(name) {
                continue;
            }

            // The replica list of a running reassignment is provisional.
            for partition in &topic.partitions {
                if !partition.reassigning {
                    outages.inspect(&racks, name, topic, partition);
                }
            }
        }

        outages
    }

    /// Whether moving replicas between the racks would protect any partition.
    pub(crate) fn has_avoidable(&self) -> bool {
        !self.avoidable.is_empty()
    }

    pub(super) fn risks(&self) -> Vec<Finding> {
        let mut details: Vec<_> = self.avoidable.values().map(Outage::describe).collect();
        if self.unavoidable.partitions > 0 {
            details.push(format!(
                "{}; with their replication factor and min ISR, no placement on these racks \
                 prevents that",
                self.unavoidable.describe()
            ));
        }

        let finding = |detail| Finding::general(FindingKind::RackOutage, detail);
        details.into_iter().map(finding).collect()
    }

    fn inspect(&mut self, racks: &Racks<'a>, name: &'a str, topic: &Topic, partition: &Partition) {
        let critical = racks.critical(topic, partition);
        if critical.is_empty() {
            return;
        }

        let factor = partition.replicas.len();
        let min_isr = racks.view.cluster.min_isr(topic, partition, None);
        if racks.capacity(factor - min_isr) < factor {
            self.unavoidable.add(name, &critical);
            return;
        }

        for rack in critical {
            self.avoidable.entry(rack).or_default().add(name, &[rack]);
        }
    }
}

impl<'a> Outage<'a> {
    /// Adds a partition of `topic`.
    fn add(&mut self, topic: &'a str, racks: &[Rack<'a>]) {
        self.racks.extend(racks);
        self.topics.insert(topic);
        self.partitions += 1;
    }

    fn describe(&self) -> String {
        let mut topics: Vec<_> = self.topics.iter().copied().collect();
        topics.sort_by_key(|name| is_internal_topic(name));
        topics.truncate(MAX_TOPICS);

        let mut names = topics.join(", ");
        if let more @ 1.. = self.topics.len() - topics.len() {
            names += &format!(" and {more} more");
        }

        let racks: Vec<_> = self.racks.iter().copied().collect();
        let plural = if self.partitions == 1 { "" } else { "s" };
        format!(
            "the loss of rack {} would block writes with acks=all to {} partition{plural} of \
             {names}",
            racks.join(" or "),
            self.partitions
        )
    }
}

/// The racks of a cluster.
struct Racks<'a> {
    view: &'a View,
    /// The number of brokers in each rack, apart from the cordoned ones.
    sizes: BTreeMap<Rack<'a>, usize>,
    /// The number of brokers that are down, and whose rack is unknown.
    unknown: usize,
}

impl<'a> Racks<'a> {
    fn new(view: &'a View) -> Self {
        let mut racks = Self {
            view,
            sizes: BTreeMap::new(),
            unknown: 0,
        };

        for id in view.cluster.broker_ids() {
            match racks.of(id) {
                Some(rack) => {
                    *racks.sizes.entry(rack).or_default() += usize::from(!view.is_cordoned(id));
                }
                None => racks.unknown += usize::from(!view.cluster.brokers.contains_key(&id)),
            }
        }
        racks
    }

    fn of(&self, broker: BrokerId) -> Option<Rack<'a>> {
        let rack = match self.view.cluster.brokers.get(&broker) {
            Some(rack) => rack.as_ref(),
            None => self.view.fenced_racks.get(&broker),
        };
        rack.map(SmallString::as_str)
    }

    /// Returns the racks without which a partition would be offline or under its min ISR. There are
    /// none if the rack of any replica is unknown.
    fn critical(&self, topic: &Topic, partition: &Partition) -> Vec<Rack<'a>> {
        let replicas = || partition.replicas.iter().copied();
        let racks: Option<BTreeSet<_>> = replicas().map(|id| self.of(id)).collect();

        let is_critical = |rack: &Rack<'a>| {
            let remaining = || replicas().filter(|&id| self.of(id) != Some(*rack));
            let leader = remaining().next();
            let min_isr = self.view.cluster.min_isr(topic, partition, leader);
            remaining().count() < min_isr
        };
        racks.into_iter().flatten().filter(is_critical).collect()
    }

    /// Returns how many replicas of one partition fit, with at most `limit` in each rack.
    fn capacity(&self, limit: usize) -> usize {
        let in_known_racks: usize = self.sizes.values().map(|&size| size.min(limit)).sum();

        // Each of the other brokers may have a rack of its own.
        in_known_racks + self.unknown
    }
}
