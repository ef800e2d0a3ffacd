//! Decides when a new broker should take the replica of a preferred leader.
//!
//! A later reorder cannot pass on the leaderships of the new broker's own rack, because the two
//! brokers share no list. They must therefore move together with their replicas.

use std::collections::BTreeMap;

/// The preferred leaderships of each broker. A share is a mean, rounded down.
#[derive(Clone)]
pub(super) struct Leaderships {
    topics: Vec<TopicLeaderships>,
    /// What each broker has beyond its shares of the topics.
    extras: Vec<usize>,
    /// The partitions that those shares leave over.
    leftovers: usize,
}

#[derive(Clone)]
struct TopicLeaderships {
    share: usize,
    counts: BTreeMap<usize, usize>,
}

impl Leaderships {
    pub(super) fn new(brokers: usize) -> Self {
        Self {
            topics: Vec::new(),
            extras: vec![0; brokers],
            leftovers: 0,
        }
    }

    pub(super) fn add_topic(&mut self, leaders: &[usize]) {
        let brokers = self.extras.len().max(1);
        self.leftovers += leaders.len() % brokers;
        self.topics.push(TopicLeaderships {
            share: leaders.len() / brokers,
            counts: BTreeMap::new(),
        });
        for &leader in leaders {
            self.add(self.topics.len() - 1, leader);
        }
    }

    pub(super) fn transfer(&mut self, topic: usize, from: usize, to: usize) {
        let own = &mut self.topics[topic];
        let count = own.counts.entry(from).or_default();
        self.extras[from] -= usize::from(*count > own.share);
        *count -= 1;
        self.add(topic, to);
    }

    /// Whether the taker lacks a leadership of this topic that the giver can spare.
    pub(super) fn is_due(&self, topic: usize, giver: usize, taker: usize) -> bool {
        let own = &self.topics[topic];
        let count = |broker| own.counts.get(&broker).copied().unwrap_or_default();
        if count(giver) <= own.share || count(taker) > own.share {
            return false;
        }

        let extra_share = self.leftovers / self.extras.len();
        let evens_out_totals = self.extras[taker] < extra_share && self.extras[giver] > extra_share;
        count(taker) < own.share || evens_out_totals
    }

    fn add(&mut self, topic: usize, broker: usize) {
        let own = &mut self.topics[topic];
        let count = own.counts.entry(broker).or_default();
        *count += 1;
        self.extras[broker] += usize::from(*count > own.share);
    }
}
