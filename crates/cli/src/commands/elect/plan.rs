use crate::connect::cluster::Cluster;
use crate::ui::errors::Problem;
use klamm_client::{BrokerId, PartitionDescription, TopicPartition};

use super::args::ElectionType;
use super::outcome::{Failure, Outcome};
use super::request::{Request, Scope, Selection};

/// The expected result of an election, based on metadata.
///
/// The actual result may differ: only the controller knows which brokers are shutting down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Forecast {
    pub(crate) outcome: Outcome,
    /// The expected leader after the election, or `None` if there would be no leader.
    pub(crate) leader: Option<BrokerId>,
}

/// Predicts from metadata the result of one partition's election. `partition` is `None` if the
/// partition does not exist.
pub(crate) fn forecast(
    election: ElectionType,
    cluster: &Cluster,
    partition: Option<&PartitionDescription>,
) -> Forecast {
    let Some(partition) = partition else {
        let failure = Failure::of_kafka(3, "UNKNOWN_TOPIC_OR_PARTITION");
        return Forecast {
            outcome: Outcome::Failed(failure),
            leader: None,
        };
    };
    match election {
        ElectionType::Preferred => preferred(cluster, partition),
        ElectionType::Unclean => unclean(cluster, partition),
    }
}

fn preferred(cluster: &Cluster, partition: &PartitionDescription) -> Forecast {
    if partition.is_led_by_preferred() {
        return Forecast {
            outcome: Outcome::NotNeeded,
            leader: partition.leader,
        };
    }
    let preferred = partition
        .preferred_leader()
        .filter(|&id| is_valid(cluster, partition, id));
    // The current leader stays if the preferred replica is not eligible.
    let elected = match (preferred, partition.leader) {
        (Some(id), _) => Some(id),
        (None, Some(_)) => None,
        (None, None) => fallback_leader(cluster, partition),
    };
    match elected {
        Some(id) => Forecast {
            outcome: Outcome::Elected,
            leader: Some(id),
        },
        None => Forecast {
            outcome: Outcome::Failed(Failure::of_kafka(80, "PREFERRED_LEADER_NOT_AVAILABLE")),
            leader: partition.leader,
        },
    }
}

fn unclean(cluster: &Cluster, partition: &PartitionDescription) -> Forecast {
    if partition.leader.is_some() {
        return Forecast {
            outcome: Outcome::NotNeeded,
            leader: partition.leader,
        };
    }
    let mut running = partition
        .replicas
        .iter()
        .copied()
        .filter(|&id| cluster.is_online(id, partition));
    match fallback_leader(cluster, partition).or_else(|| running.next()) {
        Some(id) => Forecast {
            outcome: Outcome::Elected,
            leader: Some(id),
        },
        None => Forecast {
            outcome: Outcome::Failed(Failure::of_kafka(83, "ELIGIBLE_LEADERS_NOT_AVAILABLE")),
            leader: None,
        },
    }
}

fn fallback_leader(cluster: &Cluster, partition: &PartitionDescription) -> Option<BrokerId> {
    partition
        .replicas
        .iter()
        .copied()
        .find(|&id| is_valid(cluster, partition, id))
        .or_else(|| last_known_leader(partition).filter(|&id| cluster.is_online(id, partition)))
}

/// Returns the partition's last known leader if both the ISR and the ELR (eligible leader replicas)
/// are empty. In that state, the controller may elect this replica in any type of election.
fn last_known_leader(partition: &PartitionDescription) -> Option<BrokerId> {
    match (
        &partition.isr[..],
        partition.elr.as_deref()?,
        partition.last_known_elr.as_deref()?,
    ) {
        ([], [], &[leader]) => Some(leader),
        _ => None,
    }
}

/// Whether `replica` can become the leader without data loss. It must be online and in the ISR. If
/// the ISR is empty, it must be in the ELR (eligible leader replicas) instead.
fn is_valid(cluster: &Cluster, partition: &PartitionDescription, replica: BrokerId) -> bool {
    let eligible = if partition.isr.is_empty() {
        partition
            .elr
            .as_ref()
            .is_some_and(|elr| elr.contains(&replica))
    } else {
        partition.isr.contains(&replica)
    };
    eligible && cluster.is_online(replica, partition)
}

/// The partitions that need an election of this type.
pub(crate) fn candidates(election: ElectionType, cluster: &Cluster) -> Vec<TopicPartition> {
    let applies = |partition: &PartitionDescription| match election {
        ElectionType::Preferred => !partition.is_led_by_preferred(),
        ElectionType::Unclean => partition.leader.is_none(),
    };
    let all = cluster.partitions.iter();
    all.filter(|(_, partition)| applies(partition))
        .map(|(tp, _)| tp.clone())
        .collect()
}

/// Returns the partitions to elect leaders for. A cluster-wide election selects the partitions in
/// `cluster` that need an election. It selects none if `cluster` is `None`.
pub(crate) fn resolve(
    request: &Request,
    cluster: Option<&Cluster>,
) -> Result<Vec<TopicPartition>, Problem> {
    match (&request.scope, cluster) {
        (Scope::Listed(partitions), _) => Ok(partitions.clone()),
        (Scope::Selected(selection), Some(cluster)) => selected(selection, cluster),
        (Scope::All, Some(cluster)) => Ok(candidates(request.election, cluster)),
        _ => Ok(Vec::new()),
    }
}

/// Counts the partitions whose preferred replica is down or out of sync.
pub(crate) fn count_lagging(partitions: &[TopicPartition], cluster: &Cluster) -> usize {
    partitions
        .iter()
        .filter_map(|tp| cluster.partitions.get(tp))
        .filter(|p| {
            p.preferred_leader()
                .is_some_and(|id| !is_valid(cluster, p, id))
        })
        .count()
}

fn selected(selection: &Selection, cluster: &Cluster) -> Result<Vec<TopicPartition>, Problem> {
    let unmatched = selection.unmatched(cluster);
    if !unmatched.is_empty() {
        let names: Vec<_> = unmatched.iter().map(ToString::to_string).collect();
        let hint = unmatched.iter().find_map(|topic| topic.regex_hint());
        return Err(
            Problem::failure(format!("no topic matches {}", names.join(", ")))
                .because(
                    "no such topic exists, or this user lacks DESCRIBE on it; nothing was elected",
                )
                .next(
                    hint.as_deref()
                        .unwrap_or("list topics with 'klamm leaders --partitions'"),
                ),
        );
    }
    let partitions = selection.select(cluster);
    if partitions.is_empty() {
        return Err(
            Problem::failure("no matching topic has these partition numbers")
                .because("nothing was elected")
                .next("list partitions with 'klamm leaders --partitions'"),
        );
    }
    Ok(partitions)
}

#[cfg(test)]
mod tests;
