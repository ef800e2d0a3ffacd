//! Balances leader counts exactly, as a minimum-cost flow.
//!
//! The objectives, in strict order of priority, are to minimize
//!
//! 1. the sum of squared leader counts per broker,
//! 2. the sum of squared leader counts per topic and broker (optional),
//! 3. the number of leader changes,
//! 4. the number of leaders that are not their partition's first candidate.
//!
//! To meet the first objective, the solver divides the brokers into *tiers*. Within a tier, leader
//! counts differ by at most one. The solver starts with all brokers in one tier, which suits most
//! clusters.
//!
//! Replica placement can make such even counts impossible, and the flow is then infeasible. The
//! network's minimum cut splits the brokers into two groups. For some `k`, each broker in the
//! busier group leads at least `k` partitions, and each other broker leads at most `k`. Between the
//! groups, leadership can move only towards the busier one. No optimal solution makes such a move,
//! so the two groups are solved independently.
//!
//! The other objectives are arc costs. Each partition supplies one unit of flow, which passes
//! through a *slot* (one topic on one broker) and a broker to the sink.

use super::Problem;
use super::flow::{Arc, Network};

// Each cost outweighs the next lower one along any cycle of fewer than 2^19 partitions.
const REORDER_COST: i64 = 1;
const MOVE_COST: i64 = 1 << 19;
const TOPIC_COST: i64 = 1 << 38;

pub(super) fn balance(problem: &Problem<'_>, per_topic: bool) -> Vec<usize> {
    let mut leaders = problem.current_leaders();
    let mut members = vec![false; problem.brokers.len()];
    for &broker in &problem.candidates {
        members[broker] = true;
    }
    let mut tiers = vec![Tier {
        problem,
        members,
        items: (0..leaders.len()).collect(),
    }];
    while let Some(tier) = tiers.pop() {
        if tier.items.is_empty() {
            continue;
        }

        // Feasibility does not depend on costs, and is much faster to decide without them.
        if let Err(cut) = tier.assign_to_brokers(|_, _| 0, &mut leaders) {
            tiers.extend([true, false].map(|side| tier.side_of(&cut, side, &leaders)));
            continue;
        }

        let solved = if per_topic {
            tier.assign_to_slots(&mut leaders)
        } else {
            tier.assign_to_brokers(|item, broker| tier.cost(item, broker), &mut leaders)
        };
        solved.expect("an even leader assignment was already found for these brokers");
    }
    leaders
}

/// A group of brokers and partitions that can be balanced independently of the rest.
struct Tier<'a> {
    problem: &'a Problem<'a>,
    /// Marks the brokers that belong to this group. The index is the broker's position in
    /// `Problem::brokers`.
    members: Vec<bool>,
    /// The partitions to distribute among this group's brokers. The values are indexes into
    /// `Problem::items`, in ascending order.
    items: Vec<usize>,
}

/// Counts how many partitions of one topic a given broker is able to lead.
#[derive(Clone, Copy, Default)]
struct Slot {
    /// The index of this broker's node in the topic's flow network.
    node: usize,
    /// The number of partitions that only this broker can lead.
    fixed: i64,
    /// How many of the topic's partitions could be led either by this broker or by another one.
    optional: i64,
}

impl Slot {
    /// Returns how many more partitions the broker needs in order to lead `count` partitions of the
    /// topic. It already leads `self.fixed` partitions, and can take at most `self.optional` more.
    fn fill_to(self, count: i64) -> i64 {
        (count - self.fixed).clamp(0, self.optional)
    }
}

impl Tier<'_> {
    fn candidates(&self, item: usize) -> impl Iterator<Item = usize> + Clone {
        self.problem
            .candidates(item)
            .iter()
            .copied()
            .filter(|&broker| self.members[broker])
    }

    fn sole_candidate(&self, item: usize) -> Option<usize> {
        let mut candidates = self.candidates(item);
        match (candidates.next(), candidates.next()) {
            (first, None) => first,
            _ => None,
        }
    }

    fn cost(&self, item: usize, broker: usize) -> i64 {
        MOVE_COST * i64::from(broker != self.problem.items[item].leader)
            + REORDER_COST * i64::from(broker != self.problem.candidates(item)[0])
    }

    /// Returns one of the two subgroups into which a minimum cut splits this group of brokers. The
    /// subgroup has every broker with `cut[broker] == side`. It also gets the partitions that
    /// `leaders` assigns to those brokers.
    fn side_of(&self, cut: &[bool], side: bool, leaders: &[usize]) -> Self {
        Self {
            problem: self.problem,
            members: self
                .members
                .iter()
                .zip(cut)
                .map(|(&member, &own)| member && own == side)
                .collect(),
            items: self
                .items
                .iter()
                .copied()
                .filter(|&item| cut[leaders[item]] == side)
                .collect(),
        }
    }

    /// Creates a flow network with one node per broker. A broker's node index equals its broker
    /// index. One unit of flow represents the leadership of one partition.
    ///
    /// Each broker in this group must receive the group's average leader count, rounded up or down.
    /// Partitions with only one possible leader are counted towards that broker from the start.
    fn broker_network(&self) -> Network {
        let size = self.members.iter().filter(|&&member| member).count();
        let share = self.items.len() / size;
        let remainder = self.items.len() % size;
        let mut network = Network::default();
        for &member in &self.members {
            network.add_node(if member { -(share as i64) } else { 0 }, 0);
        }

        // Each broker can lead one partition of the remainder.
        let sink = network.add_node(-(remainder as i64), 0);
        for broker in (0..sink).filter(|&broker| self.members[broker]) {
            network.add_arc(
                broker,
                sink,
                Arc {
                    capacity: 1,
                    ..Arc::default()
                },
            );
        }

        for &item in &self.items {
            if let Some(broker) = self.sole_candidate(item) {
                network.nodes[broker].excess += 1;
            }
        }
        network
    }

    /// Assigns `leaders` evenly to this group's brokers, ignoring topics. The brokers' leader
    /// counts must differ by at most one. If that is impossible, the error describes a minimum cut
    /// of the flow network. It has one flag per node, which gives the node's side of the cut.
    fn assign_to_brokers(
        &self,
        cost: impl Fn(usize, usize) -> i64,
        leaders: &mut [usize],
    ) -> Result<(), Vec<bool>> {
        let mut network = self.broker_network();
        let mut first_arcs = Vec::new();
        for &item in &self.items {
            if self.sole_candidate(item).is_some() {
                continue;
            }
            first_arcs.push(network.arcs.len());
            let options = self
                .candidates(item)
                .map(|broker| (broker, cost(item, broker)));
            add_choice(&mut network, options);
        }
        self.solve(network, first_arcs, leaders)
    }

    /// Assigns `leaders` evenly to this group's brokers, and also spreads each topic's leaders
    /// evenly.
    ///
    /// Each topic is first balanced alone, which is fast because its flow network is small. The
    /// networks are then merged and solved again to even out the brokers' total counts.
    fn assign_to_slots(&self, leaders: &mut [usize]) -> Result<(), Vec<bool>> {
        let mut network = self.broker_network();
        let mut first_arcs = Vec::new();
        let topic_of = |item: usize| self.problem.items[item].topic;
        for items in self.items.chunk_by(|&a, &b| topic_of(a) == topic_of(b)) {
            let offset = network.arcs.len();
            let (mut topic, brokers) =
                self.topic_network(items, |arc| first_arcs.push(offset + arc));
            topic.solve()?;
            join(&mut network, &topic, &brokers);
        }

        // A search that starts from fewer brokers visits less of the network. After a restart, for
        // example, a few brokers lack leaders and all others have too many.
        let signs = network.nodes.iter().map(|node| node.excess.signum());
        if signs.sum::<i64>() > 0 {
            network.reverse();
        }
        self.solve(network, first_arcs, leaders)
    }

    /// Builds the flow network that balances the leaders of one topic's partitions, `items`.
    ///
    /// The broker nodes come first. They are followed by a node for each partition that has several
    /// possible leaders. The sink is the last node. The returned vector maps each broker node to
    /// its broker index.
    fn topic_network(
        &self,
        items: &[usize],
        mut on_first_arc: impl FnMut(usize),
    ) -> (Network, Vec<usize>) {
        let mut slots = vec![Slot::default(); self.members.len()];
        let mut brokers = Vec::new();
        let mut movable = Vec::new();
        for &item in items {
            if let Some(broker) = self.sole_candidate(item) {
                slots[broker].fixed += 1;
                continue;
            }
            movable.push(item);
            for broker in self.candidates(item) {
                if slots[broker].optional == 0 {
                    slots[broker].node = brokers.len();
                    brokers.push(broker);
                }
                slots[broker].optional += 1;
            }
        }

        // Start from the guess that every slot ends up with `level` or `level + 1` leaders.
        let supply = movable.len() as i64;
        let demand = |level| -> i64 {
            brokers
                .iter()
                .map(|&broker| slots[broker].fill_to(level))
                .sum()
        };
        let mut level = 0;
        while demand(level + 1) < supply {
            level += 1;
        }

        let mut network = Network::default();
        network.nodes.resize_with(brokers.len(), Default::default);
        for item in movable {
            on_first_arc(network.arcs.len());
            let option = |broker: usize| (slots[broker].node, self.cost(item, broker));
            add_choice(&mut network, self.candidates(item).map(option));
        }

        let sink = network.add_node(-supply, level * TOPIC_COST);
        for slot in brokers.iter().map(|&broker| slots[broker]) {
            let flow = network.nodes[slot.node]
                .excess
                .clamp(slot.fill_to(level), slot.fill_to(level + 1));
            let arc = Arc {
                flow: flow as u32,
                capacity: slot.optional as u32,
                cost: (slot.fixed + flow) * TOPIC_COST,
                slope: TOPIC_COST,
                ..Arc::default()
            };
            network.add_arc(slot.node, sink, arc);
        }
        (network, brokers)
    }

    /// Solves the flow network and stores each partition's chosen broker in `leaders`. `leaders` is
    /// updated even if no feasible flow exists.
    ///
    /// `first_arcs` has one entry for each partition that has several possible leaders. The entry
    /// is the index of the first arc that leaves the partition's node.
    fn solve(
        &self,
        mut network: Network,
        first_arcs: Vec<usize>,
        leaders: &mut [usize],
    ) -> Result<(), Vec<bool>> {
        let result = network.solve();
        let mut first_arcs = first_arcs.into_iter();
        for &item in &self.items {
            let leader = self.sole_candidate(item).or_else(|| {
                let mut options = self
                    .candidates(item)
                    .zip(&network.arcs[first_arcs.next()?..]);
                options.find_map(|(broker, arc)| (arc.flow > 0).then_some(broker))
            });
            leaders[item] = leader.expect("a partition's flow leaves through one of its arcs");
        }
        result
    }
}

/// Adds a node for one partition to the flow network. `options` lists the partition's possible
/// leaders as `(node, cost)` pairs, and each gets an arc. The partition supplies one unit of flow,
/// which starts on the cheapest arc. Every node in `options` must have a potential (dual variable)
/// of zero.
fn add_choice(network: &mut Network, options: impl Iterator<Item = (usize, i64)> + Clone) {
    let (best, lowest) = options
        .clone()
        .min_by_key(|&(node, cost)| (cost, network.nodes[node].excess))
        .expect("a partition has a candidate in its tier");
    let partition = network.add_node(1, -lowest);
    for (node, cost) in options {
        let flow = u32::from(node == best && network.nodes[partition].excess > 0);
        network.add_arc(
            partition,
            node,
            Arc {
                flow,
                capacity: 1,
                cost,
                ..Arc::default()
            },
        );
    }
}

/// Merges one topic's solved flow network into `network`, which covers all topics. Each arc into
/// the topic's sink is redirected to the corresponding broker's node in `network`.
///
/// The potential (dual variable) of the topic's sink is subtracted from that of every copied node.
/// The broker nodes that replace the sink have potential zero, so no arc's reduced cost changes.
fn join(network: &mut Network, topic: &Network, brokers: &[usize]) {
    let offset = network.nodes.len();
    let sink = topic.nodes.len() - 1;
    for (index, node) in topic.nodes[..sink].iter().enumerate() {
        let is_partition = index >= brokers.len();
        network.add_node(
            is_partition.into(),
            node.potential - topic.nodes[sink].potential,
        );
    }

    for &arc in &topic.arcs {
        let tail = arc.tail as usize;
        let head = arc.head as usize;
        let head = if head == sink {
            brokers[tail]
        } else {
            offset + head
        };
        network.add_arc(offset + tail, head, arc);
    }
}
