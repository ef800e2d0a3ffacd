//! Functions that create transfer and election plans, and the choice of candidates that a drain and
//! a balance share.

use std::collections::BTreeSet;

use klamm_protocol::{BrokerId, SmallString};

use crate::{Cluster, Move, Obstacle, Operation, Partition, Plan, PlanError};

/// Plans to make `leader` the preferred and the actual leader of some partitions of a topic. It
/// must be a replica of each.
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
            || (evidence.has_bad_address(id) && evidence.needs_new_leader(partition));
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
