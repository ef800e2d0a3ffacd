//! Functions that create balance, transfer and election plans.
//!
//! Each function considers every topic in the given `Cluster`. To limit a plan to some topics,
//! remove the others from that value first.

use std::collections::BTreeSet;

use klamm_protocol::{BrokerId, SmallString};

use crate::assign::Problem;
use crate::{Cluster, Move, Obstacle, Operation, Partition, Plan, PlanError};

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
            .filter(|(_, broker_rack)| broker_rack.as_deref() == Some(rack));
        if members.clone().next().is_none() {
            return Err(PlanError::UnknownRack(rack.clone()));
        }
        in_preferred_rack.extend(members.map(|(&id, _)| id));
    }

    let problem = Problem::new(cluster, |name, partition, candidates| {
        candidates.extend(
            partition
                .in_sync()
                .filter(|id| !options.excluded.contains(id)),
        );
        prefer_eligible(candidates, cluster, name, partition);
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
    transfer_partitions(cluster, topic, [partition], leader)
}

/// Like [`transfer`], for several partitions of a topic. `leader` must be a replica of each.
pub fn transfer_partitions(
    cluster: &Cluster,
    topic: &str,
    partitions: impl IntoIterator<Item = i32>,
    leader: BrokerId,
) -> Result<Plan, PlanError> {
    let partitions: BTreeSet<_> = partitions.into_iter().collect();

    let mut moves = Vec::new();
    for partition in partitions {
        let change = find(cluster, topic, partition)?;
        if !change.original.contains(&leader) {
            return Err(PlanError::NotAReplica {
                broker: leader,
                replicas: change.original,
            });
        }
        moves.push(change.led_by(leader));
    }
    Ok(Plan::new(cluster, Operation::Transfer, moves))
}

/// Plans preferred leader elections for partitions given by topic name and index.
pub fn elect<'a>(
    cluster: &Cluster,
    partitions: impl IntoIterator<Item = (&'a str, i32)>,
) -> Result<Plan, PlanError> {
    let partitions: BTreeSet<_> = partitions.into_iter().collect();

    let mut moves = Vec::new();
    for (topic, index) in partitions {
        let mut change = find(cluster, topic, index)?;
        change.elect = true;
        moves.push(change);
    }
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
pub(crate) fn require_other_broker(
    cluster: &Cluster,
    brokers: &BTreeSet<BrokerId>,
) -> Result<(), PlanError> {
    cluster.require_brokers(brokers)?;
    if cluster.brokers.keys().all(|id| brokers.contains(id)) {
        return Err(PlanError::NoBrokerLeft);
    }
    Ok(())
}

/// Keeps only the in-sync `candidates` that [may lead](crate::View::may_lead). If none may, keeps
/// the most advanced of those that merely lag.
pub(crate) fn prefer_eligible(
    candidates: &mut Vec<BrokerId>,
    cluster: &Cluster,
    topic: &SmallString,
    partition: &Partition,
) {
    let evidence = cluster.evidence();
    let rank = |&id: &BrokerId| {
        let obstacle = evidence.may_lead(topic, partition, id).err();
        // Any broker may replace a failed leader, but one with a working address is still better.
        let has_bad_address = obstacle == Some(Obstacle::BadAddress(id))
            || (evidence.has_bad_address(id) && !evidence.has_working_leader(partition));
        // A broker that lags on other partitions is likely to lag on this one next.
        let is_suspect = partition.leader != Some(id) && cluster.lagging.contains(&id);
        (
            has_bad_address,
            matches!(obstacle, Some(Obstacle::LinkStalled { .. })),
            evidence.lag(topic, partition, id),
            is_suspect,
        )
    };

    let best = candidates.iter().map(rank).min();
    candidates.retain(|id| Some(rank(id)) == best);
}

/// Keeps only the `candidates` that satisfy `is_preferred`. Keeps all of them if none does.
pub(crate) fn prefer(candidates: &mut Vec<BrokerId>, is_preferred: impl Fn(&BrokerId) -> bool) {
    if candidates.iter().any(&is_preferred) {
        candidates.retain(is_preferred);
    }
}
