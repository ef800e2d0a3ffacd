//! Plans a balance of leadership, by leader counts or by load.
//!
//! A balance changes replica orders for good, so a passing state must not decide them. `candidates`
//! finds the partitions that only wait for their preferred replica, and `assign::weighted` discards
//! a gain that may be noise.

mod candidates;
mod skew;
mod stored;

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};

use self::candidates::Rules;
pub use self::skew::SkewedTopic;
use crate::advice::ReassignmentTraces;
use crate::leaders::assign::{Problem, Solution, Weights};
use crate::leaders::drain::inference::drained_unless_busy;
use crate::{
    Cluster, LoadSample, Move, Obstacle, Operation, Partition, Plan, PlanError, Rate, View,
    drained_by_order, staying_behind,
};

/// The solver takes whole numbers, so it counts rates in thousandths.
const RATE_SCALE: f64 = 1_000.0;

/// The measure of broker load that [`plan_balance`] evens out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Goal {
    /// Evens out the leader count per broker and, as a second priority, the spread of each topic's
    /// leaders across brokers. The result is optimal.
    #[default]
    BrokersThenTopics,
    /// Evens out the leader count per broker. The result is optimal.
    Brokers,
    /// Evens out the total [`Partition::weight`] that each broker leads, using a greedy heuristic.
    Weight,
}

/// Options of [`plan_balance`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct BalanceOptions {
    /// The measure of broker load to even out.
    pub goal: Goal,
    /// The maximum number of leader changes. The most effective ones are chosen greedily.
    pub max_moves: Option<usize>,
    /// The brokers to move leadership away from. Such a broker gains no leadership, and remains a
    /// partition's leader only if no other replica can take over.
    pub excluded: BTreeSet<BrokerId>,
    /// The racks to place leaders in, whenever a partition has an in-sync replica in one of them.
    pub preferred_racks: Vec<String>,
    /// The topics whose leaders and replica orders must stay. They count towards the brokers'
    /// loads, except for the partitions that a sample lacks.
    pub fixed_topics: BTreeSet<SmallString>,
    /// The brokers that [appear drained](Self::keep_drains). A balance gives the
    /// [drained](Balance::drained) ones no further leadership, unless a leader must change and no
    /// other replica is in sync.
    pub drained: BTreeSet<BrokerId>,
}

impl BalanceOptions {
    /// Finds the drained brokers in `cluster`, which must have all topics. A balance by counts also
    /// repairs a skew, so it keeps only the brokers that [stay behind](staying_behind).
    pub fn keep_drains(&mut self, cluster: &Cluster, is_weighted: bool) {
        self.drained = staying_behind(cluster);
        if is_weighted {
            self.drained.extend(drained_by_order(cluster, None));
        }
        self.drained.retain(|id| cluster.brokers.contains_key(id));
    }

    /// Fixes the topics in which a reassignment may be unfinished, and returns whether any was not
    /// fixed yet. All their partitions keep their leaders, because those that the reassignment has
    /// yet to start have no surplus replica. `view` must have all topics.
    pub fn fix_unfinished_topics(&mut self, view: &View) -> bool {
        let known = self.fixed_topics.len();
        if let Some(traces) = ReassignmentTraces::find(view) {
            self.fixed_topics.extend(traces.topics);
        }
        self.fixed_topics.len() > known
    }
}

/// The result of [`plan_balance`]: a plan, and what an operator should know before executing it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Balance {
    /// The plan.
    pub plan: Plan,
    /// Why the plan has only the moves that the options or a faulty leader require.
    pub withheld: Option<Withheld>,
    /// The number of leader changes that [`BalanceOptions::max_moves`] has left out.
    pub omitted_moves: usize,
    /// The brokers that cannot take back some of their partitions yet, each with a reason.
    /// They remain the preferred leaders of these partitions.
    pub waiting: BTreeMap<BrokerId, Obstacle>,
    /// The brokers that lose a place as preferred leader while they cannot lead that partition, as
    /// when they are down. Excluded brokers are not listed.
    pub demoted: BTreeSet<BrokerId>,
    /// The preferred racks that have no live broker, and may be down.
    pub missing_racks: Vec<String>,
    /// The topics that a balance by counts makes clearly less even, the worst one first.
    pub skewed_topics: Vec<SkewedTopic>,
    /// Those of [`BalanceOptions::drained`] that have a replicated partition, and are not excluded.
    /// For a weighted balance, a broker with at least the mean load is not drained. A broker that is
    /// [demoted in some topics](Cluster::demoted_in_topics) always is.
    pub drained: BTreeSet<BrokerId>,
    /// The drained brokers to which the balance gives no leadership.
    pub kept_drains: BTreeSet<BrokerId>,
    /// The lagging followers that the plan avoids as leaders, apart from the waiting brokers.
    pub lagging: BTreeSet<BrokerId>,
}

/// Why a weighted balance does not even out the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Withheld {
    /// The busiest broker's sampled load would fall by less than 10%.
    SmallGain,
    /// That load would fall by 10% in a part of the sample, but not in both of its halves.
    UnsteadyGain,
    /// Some of the load has yet to return to a [waiting](Balance::waiting) broker.
    Waiting,
}

/// Plans to even out leadership, with the fewest leader changes that reach the [`Goal`].
///
/// The plan minimizes the sum of squared broker loads, which also minimizes the highest leader
/// count. Partitions that are offline or being reassigned are not changed. To limit the plan to
/// some topics, remove the others from `cluster` first.
///
/// With a `sample`, it evens out the sampled rates, whatever the goal.
///
/// A sampled balance makes only the moves that the busiest broker's result needs, and only if that
/// broker's load falls by 10% in both halves of the sample. It judges this gain before it applies
/// [`BalanceOptions::max_moves`]. It fails if a partition that has a leader was not measured,
/// unless its topic is [fixed](BalanceOptions::fixed_topics).
pub fn plan_balance(
    cluster: &Cluster,
    sample: Option<&LoadSample>,
    options: &BalanceOptions,
) -> Result<Balance, PlanError> {
    let weights = match sample {
        Some(sample) => Some(sampled_weights(cluster, sample, options)?),
        None => (options.goal == Goal::Weight).then(|| stored_weights(cluster)),
    };

    // If the other topics made up for a partial demotion, its restore would overload the broker.
    let mut drained = drained_unless_busy(cluster, weights.as_ref(), options);
    let demoted = cluster.demoted_in_topics().into_keys();
    drained.extend(demoted.filter(|id| !options.excluded.contains(id)));
    let mut kept_drains = drained.clone();

    // A busy broker needs no restore, but may still have been refused.
    let closed = &drained | &(&options.drained & &staying_behind(cluster));
    let rules = Rules::new(cluster, options, &closed, weights.is_some())?;
    let mut waiting = BTreeMap::new();
    let problem = Problem::with_waiting(cluster, |name, partition, candidates| {
        let awaited = rules.list_candidates(name, partition, candidates);
        waiting.extend(awaited);
        awaited.is_some()
    });

    let limit = options.max_moves.unwrap_or(usize::MAX);
    let solution = match &weights {
        Some(weights) => problem.even_out_weights(weights, limit),
        None => problem.even_out_counts(options.goal == Goal::BrokersThenTopics, limit),
    };
    let skewed_topics = match weights {
        Some(_) => Vec::new(),
        None => skew::skewed_topics(cluster, &solution.leaders, &rules),
    };

    let moves = moves(cluster, &solution, &rules);
    let mut demoted = demoted_brokers(cluster, &moves);
    demoted.retain(|id| !options.excluded.contains(id));

    let mut lagging = rules.lagging_followers();
    lagging.retain(|id| !waiting.contains_key(id));
    let missing_racks = rules.missing_racks;

    let plan = Plan::new(cluster, Operation::Balance, moves);
    let takeovers = plan.takeovers(cluster);
    kept_drains.retain(|id| !takeovers.contains_key(id));

    Ok(Balance {
        plan,
        withheld: solution.withheld,
        omitted_moves: solution.omitted_moves,
        waiting,
        demoted,
        missing_racks,
        skewed_topics,
        drained,
        kept_drains,
        lagging,
    })
}

fn stored_weights(cluster: &Cluster) -> Weights {
    let whole = cluster
        .partitions()
        .filter(|(.., partition)| partition.leader.is_some())
        .map(|(.., partition)| partition.weight)
        .collect();
    Weights {
        whole,
        halves: None,
    }
}

fn sampled_weights(
    cluster: &Cluster,
    sample: &LoadSample,
    options: &BalanceOptions,
) -> Result<Weights, PlanError> {
    let weight = |rate: f64| (rate * RATE_SCALE).round() as u64;
    let mut whole = Vec::new();
    let mut halves = [Vec::new(), Vec::new()];

    for (name, _, partition) in cluster.partitions() {
        if partition.leader.is_none() {
            continue;
        }
        let rate = sample
            .rate(name, partition.index)
            .or_else(|| options.fixed_topics.contains(name).then(Rate::default))
            .ok_or_else(|| PlanError::Unmeasured(format!("{name}-{}", partition.index)))?;

        whole.push(weight(rate.whole));
        for (half, rate) in halves.iter_mut().zip(rate.halves) {
            half.push(weight(rate));
        }
    }
    Ok(Weights {
        whole,
        halves: Some(halves),
    })
}

fn moves(cluster: &Cluster, solution: &Solution, rules: &Rules<'_>) -> Vec<Move> {
    // A leader that stays must become the preferred one, or automatic rebalancing undoes the
    // balance. That would be wrong for a partial result, or while the preferred replica is down.
    let needs_pinning = |topic: &SmallString, partition: &Partition, leader| {
        let displaces = |first: &BrokerId| *first != leader && partition.isr.contains(first);
        solution.omitted_moves == 0
            && rules.may_pin(topic, partition)
            && partition.replicas.first().is_some_and(displaces)
    };

    let mut moves = Vec::new();
    for ((name, topic, partition), &leader) in cluster.partitions().zip(&solution.leaders) {
        if let Some(leader) = leader
            && (partition.leader != Some(leader) || needs_pinning(name, partition, leader))
        {
            let mut change = Move::new(name, topic, partition).led_by(leader);
            change.sort_followers(&cluster.unfit);
            moves.push(change);
        }
    }
    moves
}

/// Returns the preferred replicas that `moves` displace while they cannot lead.
fn demoted_brokers(cluster: &Cluster, moves: &[Move]) -> BTreeSet<BrokerId> {
    let demoted = |change: &Move| {
        let preferred = change.original[0];
        let partition = cluster.partition(&change.topic, change.partition)?;
        let may_lead = cluster
            .evidence()
            .may_lead(&change.topic, partition, preferred);
        (change.target[0] != preferred && may_lead.is_err()).then_some(preferred)
    };
    moves.iter().filter_map(demoted).collect()
}
