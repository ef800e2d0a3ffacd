//! Evens out each topic's replica counts, and then the bytes by moving the remainders.
//!
//! Totals or bytes alone would leave a busy topic on few brokers. A *remainder* is a replica of a
//! topic of which its broker has more than the receiver, so moving it makes no topic less even.
//!
//! No move worsens a partition's racks, makes a drained broker a preferred leader, or makes a disk
//! fuller than the fullest one was.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};

use super::model::{Model, Move, TopicUsage};

/// Remainders move between brokers whose bytes differ by more than this part of the mean.
const GAP_PERCENT: u128 = 5;
/// Levelling must change a broker's bytes, or its count of one topic, by more than this part of the
/// mean. Otherwise, the ordinary drift of the sizes would keep causing copies.
const TOLERANCE_PERCENT: u128 = 10;
/// The smallest remainder that is worth a move, in thousandths of the mean.
const MIN_FOLLOWER_PERMILLE: u128 = 1;
const MIN_LEADER_PERMILLE: u128 = 10;
/// The offers among which a move chooses the best size. This keeps the search linear.
const PROBES: usize = 64;

/// What a sweep evens out.
#[derive(Clone, Copy)]
enum Sweep {
    /// The replica counts of one topic.
    Counts { topic: usize },
    /// The bytes, by moving followers.
    Followers,
    /// The bytes, by also moving preferred leaders. This is the last resort.
    Leaders,
}

struct Leveller<'a> {
    model: Model<'a>,
    /// The highest fill that a move may cause.
    ceiling: f64,
    mean_bytes: u128,
    mean_replica_bytes: u128,
}

/// A broker that may give replicas during a sweep.
struct Giver {
    broker: usize,
    /// The lists in which it has a replica to give, the cheapest first.
    offers: Vec<usize>,
    /// For each receiver, the number of leading offers that it has refused. A sweep does not return
    /// to those, which keeps it linear.
    refused: Vec<usize>,
}

impl Model<'_> {
    /// Returns the model after levelling. With an unknown size, no move is known to be harmless.
    pub(super) fn levelled(&self) -> Self {
        if self.lists.is_empty() || !self.unmeasured_topics.is_empty() {
            return self.clone();
        }

        let replicas = self.brokers.iter().map(|broker| broker.usage.replicas);
        let mut leveller = Leveller {
            model: self.clone(),
            ceiling: self.highest_fill(),
            mean_bytes: self.mean_bytes(),
            mean_replica_bytes: self.total_bytes() / replicas.sum::<usize>().max(1) as u128,
        };
        leveller.run();
        leveller.model
    }

    /// Whether the difference from the model `before` levelling is worth the copies.
    pub(super) fn exceeds_tolerance(&self, before: &Self) -> bool {
        let mean = self.mean_bytes();
        let mut brokers = self.brokers.iter().zip(&before.brokers);
        if brokers.any(|(new, old)| is_significant(new.usage.bytes.abs_diff(old.usage.bytes), mean))
        {
            return true;
        }

        self.topics.iter().zip(&before.topics).any(|(new, old)| {
            let changes = new
                .by_broker
                .iter()
                .map(|&(broker, usage)| usage.replicas.abs_diff(old.on(broker).replicas));
            self.is_significant_count(new, changes.max().unwrap_or_default())
        })
    }

    /// Returns the topics that would be levelled if only their racks restricted the moves.
    pub(super) fn uneven_topics(&self) -> BTreeSet<SmallString> {
        let is_uneven = |topic: &&TopicUsage<'_>| {
            let counts = self.counts(topic);
            let pairs = topic
                .by_broker
                .iter()
                .flat_map(|&(from, _)| (0..counts.len()).map(move |to| (from, to)));
            let mut far_apart = pairs.filter(|&(from, to)| {
                self.is_significant_count(topic, counts[from].saturating_sub(counts[to]) / 2)
            });

            far_apart.any(|(from, to)| {
                topic.lists.clone().any(|list| {
                    self.lists[list].replicas.contains(&from)
                        && self.rack_gain(Move { list, from, to }).is_some()
                })
            })
        };
        self.topics
            .iter()
            .filter(is_uneven)
            .map(|topic| topic.name.clone())
            .collect()
    }

    pub(super) fn uneven_brokers(&self) -> BTreeSet<BrokerId> {
        let mean = self.mean_bytes();
        self.brokers
            .iter()
            .filter(|broker| is_significant(broker.usage.bytes.abs_diff(mean), mean))
            .map(|broker| broker.id)
            .collect()
    }

    /// A count that changes by one may only be a remainder.
    fn is_significant_count(&self, topic: &TopicUsage<'_>, change: usize) -> bool {
        let counts = topic.by_broker.iter().map(|(_, usage)| usage.replicas);
        let brokers = self.brokers.len();
        change > 1 && is_significant((change * brokers) as u128, counts.sum::<usize>() as u128)
    }

    /// Returns each broker's number of a topic's replicas.
    fn counts(&self, topic: &TopicUsage<'_>) -> Vec<usize> {
        let mut counts = vec![0; self.brokers.len()];
        for &(broker, usage) in &topic.by_broker {
            counts[broker] = usage.replicas;
        }
        counts
    }

    fn total_bytes(&self) -> u128 {
        self.brokers.iter().map(|broker| broker.usage.bytes).sum()
    }

    fn mean_bytes(&self) -> u128 {
        self.total_bytes() / self.brokers.len().max(1) as u128
    }
}

fn is_significant(change: u128, mean: u128) -> bool {
    change * 100 > mean * TOLERANCE_PERCENT
}

impl Leveller<'_> {
    fn run(&mut self) {
        // The topics with large partitions go first, while the disks have the most room.
        let mut topics: Vec<_> = (0..self.model.topics.len()).collect();
        topics.sort_by_cached_key(|&topic| {
            let lists = &self.model.lists[self.model.topics[topic].lists.clone()];
            Reverse(lists.iter().map(|list| list.bytes).max())
        });

        loop {
            let mut has_moved = false;
            for &topic in &topics {
                while self.sweep(Sweep::Counts { topic }) {
                    has_moved = true;
                }
            }
            has_moved |= self.sweep(Sweep::Followers);
            if !has_moved && !self.sweep(Sweep::Leaders) {
                return;
            }
        }
    }

    /// Moves replicas from the broker with the highest load to the one with the lowest that takes
    /// any, until each giver has run out of moves. Returns whether it moved one.
    fn sweep(&mut self, sweep: Sweep) -> bool {
        let mut loads = self.loads(sweep);
        let mut givers = self.givers(sweep, &loads);
        let mut has_moved = false;

        while let Some(position) =
            (0..givers.len()).max_by_key(|&position| self.rank(&loads, givers[position].broker))
        {
            match self.next_move(sweep, &loads, &mut givers[position]) {
                Some(change) => {
                    self.model.apply(change);
                    loads = self.loads(sweep);
                    has_moved = true;
                }
                None => {
                    givers.swap_remove(position);
                }
            }
        }
        has_moved
    }

    /// Returns each broker's amount of what `sweep` evens out.
    fn loads(&self, sweep: Sweep) -> Vec<u128> {
        let model = &self.model;
        match sweep {
            Sweep::Counts { topic } => {
                let counts = model.counts(&model.topics[topic]);
                counts.into_iter().map(|count| count as u128).collect()
            }
            Sweep::Followers | Sweep::Leaders => {
                let brokers = model.brokers.iter();
                brokers.map(|broker| broker.usage.bytes).collect()
            }
        }
    }

    /// Returns the greatest difference at which two loads are even.
    fn gap(&self, sweep: Sweep) -> u128 {
        match sweep {
            Sweep::Counts { .. } => 1,
            Sweep::Followers | Sweep::Leaders => self.mean_bytes * GAP_PERCENT / 100,
        }
    }

    /// Orders the brokers by load, and then by bytes.
    fn rank(&self, loads: &[u128], broker: usize) -> (u128, u128, usize) {
        let bytes = self.model.brokers[broker].usage.bytes;
        (loads[broker], bytes, broker)
    }

    fn givers(&self, sweep: Sweep, loads: &[u128]) -> Vec<Giver> {
        let model = &self.model;
        let lists = match sweep {
            Sweep::Counts { topic } => model.topics[topic].lists.clone(),
            Sweep::Followers | Sweep::Leaders => 0..model.lists.len(),
        };
        let even = loads.iter().min().copied().unwrap_or_default() + self.gap(sweep);

        let mut offers: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for list in lists {
            for &broker in &model.lists[list].replicas {
                if loads[broker] > even && self.is_offered(sweep, list, broker) {
                    offers.entry(broker).or_default().push(list);
                }
            }
        }

        let giver = |(broker, mut offers): (usize, Vec<usize>)| {
            // Counts need a sample of all sizes to choose from, and remainders the largest ones.
            let size = |list: usize| match sweep {
                Sweep::Counts { .. } => 0,
                Sweep::Followers | Sweep::Leaders => model.lists[list].bytes,
            };
            offers.sort_by_cached_key(|&list| (self.cost(list, broker), Reverse(size(list))));
            Giver {
                broker,
                offers,
                refused: vec![0; loads.len()],
            }
        };
        offers.into_iter().map(giver).collect()
    }

    fn is_offered(&self, sweep: Sweep, list: usize, broker: usize) -> bool {
        let list = &self.model.lists[list];
        let is_leader = list.replicas[0] == broker;
        let permille = match (sweep, is_leader) {
            (Sweep::Counts { .. }, _) => return true,
            (Sweep::Followers, true) => return false,
            (Sweep::Followers | Sweep::Leaders, false) => MIN_FOLLOWER_PERMILLE,
            (Sweep::Leaders, true) => MIN_LEADER_PERMILLE,
        };

        // With thousands of replicas on each broker, even an ordinary one is below that part.
        list.bytes > (self.mean_bytes * permille / 1_000).min(self.mean_replica_bytes / 2)
    }

    /// Orders a broker's replicas: one that has yet to be copied moves for free, and a follower
    /// moves without an election.
    fn cost(&self, list: usize, broker: usize) -> (bool, bool) {
        let is_stored = !self.model.is_new_replica(list, broker);
        let is_leader = self.model.lists[list].replicas[0] == broker;
        (is_stored, is_leader)
    }

    fn next_move(&self, sweep: Sweep, loads: &[u128], giver: &mut Giver) -> Option<Move> {
        let gap = self.gap(sweep);
        let mut receivers: Vec<_> = (0..loads.len())
            .filter(|&to| loads[to] + gap < loads[giver.broker])
            .filter(|&to| giver.refused[to] < giver.offers.len())
            .collect();
        receivers.sort_unstable_by_key(|&to| self.rank(loads, to));

        receivers
            .into_iter()
            .find_map(|to| self.best_offer(sweep, giver, to))
    }

    fn best_offer(&self, sweep: Sweep, giver: &mut Giver, to: usize) -> Option<Move> {
        let from = giver.broker;
        let ideal = self.ideal_bytes(sweep, from, to);
        let offers = &giver.offers;
        let moves = |start: usize| offers[start..].iter().map(|&list| Move { list, from, to });
        let is_permitted = |change: &Move| self.permits(sweep, *change, ideal);

        let refused = &mut giver.refused[to];
        let open = moves(*refused);
        *refused += open.take_while(|change| !is_permitted(change)).count();

        let probes = moves(*refused).take(PROBES);
        probes.filter(is_permitted).min_by_key(|change| {
            let distance = self.model.lists[change.list].bytes.abs_diff(ideal);
            (self.cost(change.list, from), distance)
        })
    }

    /// Returns the size of the replica that would even out two brokers' bytes: those of the topic,
    /// once its counts are even, or all of them.
    fn ideal_bytes(&self, sweep: Sweep, from: usize, to: usize) -> u128 {
        match sweep {
            Sweep::Counts { topic } => {
                let [giver, receiver] = [from, to].map(|id| self.model.topics[topic].on(id));
                let surplus = giver.replicas - receiver.replicas;
                giver.bytes.saturating_sub(receiver.bytes) / surplus as u128
            }
            Sweep::Followers | Sweep::Leaders => {
                let [giver, receiver] = [from, to].map(|id| self.model.brokers[id].usage);
                (giver.bytes - receiver.bytes) / 2
            }
        }
    }

    fn permits(&self, sweep: Sweep, change: Move, ideal_bytes: u128) -> bool {
        let model = &self.model;
        let list = &model.lists[change.list];
        let receiver = &model.brokers[change.to];

        // An earlier move may have taken the replica.
        if !list.replicas.contains(&change.from) || model.rack_gain(change).is_none() {
            return false;
        }
        if receiver.is_drained && list.replicas[0] == change.from {
            return false;
        }

        if let Sweep::Followers | Sweep::Leaders = sweep {
            let topic = &model.topics[list.topic];
            let would_overtake = list.bytes > ideal_bytes;
            if would_overtake || topic.on(change.from).replicas <= topic.on(change.to).replicas {
                return false;
            }
        }
        receiver.fill(list.bytes) <= self.ceiling && model.has_space(change)
    }
}
