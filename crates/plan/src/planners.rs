//! Functions that create drain, balance, transfer and election plans.
//!
//! Each function considers every topic in the given `Cluster`. To limit a plan to some topics,
//! remove the others from that value first.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

use crate::assign::Problem;
use crate::{Cluster, Move, Operation, Partition, Plan, PlanError, State};

/// The measure of broker load that [`balance`] evens out.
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

/// Options of [`balance`].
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
}

/// Creates a plan that moves all leadership off `brokers`. The plan puts these brokers last in
/// every replica list, and spreads their leaderships evenly over the other brokers.
///
/// All other partitions keep their leader. Brokers in `avoided`, and brokers that appear to be
/// drained already, take over only as a last resort. The plan also lists partitions that cannot
/// move, and [`Plan::step`] gives the reason. `previous` is the plan that this one will
/// [supersede](Plan::supersede), if any.
pub fn drain(
    cluster: &Cluster,
    brokers: &BTreeSet<BrokerId>,
    avoided: &BTreeSet<BrokerId>,
    previous: Option<&Plan>,
) -> Result<Plan, PlanError> {
    cluster.require_brokers(avoided)?;
    require_other_broker(cluster, brokers)?;
    let demoted = demoted_brokers(cluster, previous);
    let problem = Problem::new(cluster, |partition, candidates| {
        if partition
            .leader
            .is_some_and(|leader| brokers.contains(&leader))
        {
            candidates.extend(partition.in_sync().filter(|id| !brokers.contains(id)));
            prefer(candidates, |id| !avoided.contains(id));
            prefer(candidates, |id| !demoted.contains(id));
        }
    });
    let leaders = problem.solve(Goal::BrokersThenTopics, None).leaders;

    let mut moves = Vec::new();
    for ((name, topic, partition), leader) in cluster.partitions().zip(leaders) {
        if !partition.replicas.iter().any(|id| brokers.contains(id)) {
            continue;
        }
        let mut change = Move::new(name, topic, partition);
        if partition.reassigning {
            moves.push(change);
            continue;
        }
        let is_leader = partition.leader.is_some_and(|id| brokers.contains(&id));
        let is_preferred = brokers.contains(&partition.replicas[0]);
        change.target.sort_by_key(|id| brokers.contains(id));
        if let Some(leader) = leader.filter(|id| !brokers.contains(id))
            && (is_leader || is_preferred)
        {
            change = change.led_by(leader);
        }
        if is_leader || change.reorders() {
            moves.push(change);
        }
    }
    Ok(Plan::new(cluster, Operation::Drain(brokers.clone()), moves))
}

/// Returns the live brokers that appear to be drained already. Kafka does not record drains, so a
/// broker counts as drained if it is not the preferred leader of any multi-replica partition.
///
/// Changes made by the `previous` plan are ignored, so that a resumed drain gets the same result as
/// its first run.
fn demoted_brokers(cluster: &Cluster, previous: Option<&Plan>) -> BTreeSet<BrokerId> {
    let originals: BTreeMap<_, _> = previous
        .into_iter()
        .filter(|plan| plan.state != State::Restored)
        .flat_map(Plan::moves)
        .filter(|change| !change.restored && change.locate(cluster).is_ok())
        .map(|change| ((&change.topic, change.partition), &change.original))
        .collect();
    let mut demoted: BTreeSet<_> = cluster.brokers.keys().copied().collect();
    for (name, _, partition) in cluster.partitions() {
        let original = originals.get(&(name, partition.index)).copied();
        if let [preferred, _, ..] = original.unwrap_or(&partition.replicas)[..] {
            demoted.remove(&preferred);
        }
    }
    demoted
}

/// Plans to even out leadership, with the fewest leader changes that reach the [`Goal`].
///
/// The plan minimizes the sum of squared broker loads, which also minimizes the highest leader
/// count. Partitions that are offline or being reassigned are not changed.
pub fn balance(cluster: &Cluster, options: &BalanceOptions) -> Result<Plan, PlanError> {
    require_other_broker(cluster, &options.excluded)?;
    let mut in_preferred_rack = BTreeSet::new();
    for rack in &options.preferred_racks {
        let members = cluster
            .brokers
            .iter()
            .filter(|(_, r)| r.as_deref() == Some(rack));
        if members.clone().next().is_none() {
            return Err(PlanError::UnknownRack(rack.clone()));
        }
        in_preferred_rack.extend(members.map(|(&id, _)| id));
    }
    let problem = Problem::new(cluster, |partition, candidates| {
        candidates.extend(
            partition
                .in_sync()
                .filter(|id| !options.excluded.contains(id)),
        );
        prefer(candidates, |id| in_preferred_rack.contains(id));
    });
    let solution = problem.solve(options.goal, options.max_moves);

    // A leader that stays must become the preferred one, or automatic rebalancing undoes the
    // balance. That would be wrong for a partial result, or while the preferred replica is down.
    let needs_pinning = |partition: &Partition, leader| {
        let displaces = |first: &BrokerId| *first != leader && partition.isr.contains(first);
        !solution.is_partial
            && !partition.reassigning
            && partition.replicas.first().is_some_and(displaces)
    };
    let mut moves = Vec::new();
    for ((name, topic, partition), &leader) in cluster.partitions().zip(&solution.leaders) {
        if let Some(leader) = leader
            && (partition.leader != Some(leader) || needs_pinning(partition, leader))
        {
            moves.push(Move::new(name, topic, partition).led_by(leader));
        }
    }
    Ok(Plan::new(cluster, Operation::Balance, moves))
}

/// Plans to make `leader` the preferred and the actual leader of one partition.
pub fn transfer(
    cluster: &Cluster,
    topic: &str,
    partition: i32,
    leader: BrokerId,
) -> Result<Plan, PlanError> {
    let change = find(cluster, topic, partition)?;
    if !change.original.contains(&leader) {
        return Err(PlanError::NotAReplica {
            broker: leader,
            replicas: change.original,
        });
    }
    Ok(Plan::new(
        cluster,
        Operation::Transfer,
        vec![change.led_by(leader)],
    ))
}

/// Plans preferred leader elections for partitions given by topic name and index.
pub fn elect<'a>(
    cluster: &Cluster,
    partitions: impl IntoIterator<Item = (&'a str, i32)>,
) -> Result<Plan, PlanError> {
    let moves = BTreeSet::from_iter(partitions)
        .into_iter()
        .map(|(topic, index)| {
            Ok(Move {
                elect: true,
                ..find(cluster, topic, index)?
            })
        })
        .collect::<Result<_, _>>()?;
    Ok(Plan::new(cluster, Operation::Elect, moves))
}

fn find(cluster: &Cluster, name: &str, index: i32) -> Result<Move, PlanError> {
    cluster
        .topics
        .get_key_value(name)
        .and_then(|(name, topic)| Some(Move::new(name, topic, topic.partition(index)?)))
        .filter(|change| !change.original.is_empty())
        .ok_or_else(|| PlanError::UnknownPartition(format!("{name}-{index}")))
}

/// Checks that `brokers` exist and that at least one live broker is not among them.
fn require_other_broker(cluster: &Cluster, brokers: &BTreeSet<BrokerId>) -> Result<(), PlanError> {
    cluster.require_brokers(brokers)?;
    if cluster.brokers.keys().all(|id| brokers.contains(id)) {
        return Err(PlanError::NoBrokerLeft);
    }
    Ok(())
}

/// Keeps only the `candidates` that satisfy `is_preferred`. Keeps all of them if none does.
fn prefer(candidates: &mut Vec<BrokerId>, is_preferred: impl Fn(&BrokerId) -> bool) {
    if candidates.iter().any(&is_preferred) {
        candidates.retain(is_preferred);
    }
}
