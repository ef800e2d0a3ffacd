//! Predicts the result of an ElectLeaders request from metadata.
//!
//! These are the rules of the controller's `Candidates::elect`; a test in `klamm-cli` compares the
//! two in every state. A real election can still differ, because only the controller knows which
//! brokers are shutting down.

use klamm_protocol::{BrokerId, ErrorCode};

use crate::{Cluster, Partition};

/// Predicts the new leader of a preferred election, or the partition's error.
pub fn forecast_preferred(cluster: &Cluster, partition: &Partition) -> Result<BrokerId, ErrorCode> {
    if partition.is_led_by_preferred() {
        return Err(ErrorCode::ELECTION_NOT_NEEDED);
    }
    best_replica(cluster, partition)
        .filter(|&id| partition.leader != Some(id))
        .ok_or(ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE)
}

/// Predicts the new leader of an unclean election, or the partition's error.
pub fn forecast_unclean(cluster: &Cluster, partition: &Partition) -> Result<BrokerId, ErrorCode> {
    if partition.leader.is_some() {
        return Err(ErrorCode::ELECTION_NOT_NEEDED);
    }
    let mut replicas = partition.replicas.iter().copied();
    best_replica(cluster, partition)
        .or_else(|| replicas.find(|&id| cluster.is_online(partition, id)))
        .ok_or(ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE)
}

/// Returns the replica that needs no unclean election: the preferred replica, the leader or the
/// first other replica that has every committed record, and otherwise the last known leader.
fn best_replica(cluster: &Cluster, partition: &Partition) -> Option<BrokerId> {
    let is_isr_empty = partition.reported_isr.is_empty();
    let clean = match &partition.elr {
        Some(elr) if is_isr_empty => elr,
        _ => &partition.isr,
    };

    let is_elr_empty = partition.elr.as_ref().is_some_and(Vec::is_empty);
    let last_known = match partition.last_known_elr.as_deref() {
        Some(&[last]) if is_isr_empty && is_elr_empty => Some(last),
        _ => None,
    };

    partition
        .preferred_leader()
        .into_iter()
        .chain(partition.leader)
        .chain(partition.replicas.iter().copied())
        .filter(|id| clean.contains(id))
        .chain(last_known)
        .find(|&id| cluster.is_online(partition, id))
}
