//! The last check of a paced run, of a step of a roll, and of a reassignment. Their success is a
//! claim about what applications see: the elected partitions commit, and their groups have
//! coordinators.

use std::collections::BTreeSet;

use klamm_plan::{Cluster, Partition, StalledLink, Subject, Unverified, View};
use klamm_protocol::SmallString;

use super::read::coordinators::{OFFSETS_TOPIC, find_dead_coordinators};
use super::read::view::evidence_timeout;
use super::{LeadershipError, read_min_isr};
use crate::{Admin, BrokerId, TopicPartition};

/// The min ISR of a topic for which neither its own value nor the brokers' default can be read.
const ASSUMED_MIN_ISR: usize = 2;

/// Fails if a partition that `counts` cannot commit behind a stalled link, or has a dead
/// coordinator.
/// `view` must have measured replication since the last election.
///
/// Returns the other stalled links and the coordinators that could not be tested. They are
/// warnings, even for a strict run.
pub(super) async fn verify(
    admin: &Admin,
    view: &View,
    counts: impl Fn(&SmallString, &Partition) -> bool,
) -> Result<Vec<Unverified>, LeadershipError> {
    let mut warnings = Vec::new();
    warnings.extend(require_commits(admin, view, &counts).await?);
    warnings.extend(require_coordinators(admin, view, &counts).await?);
    warnings.extend(view.stalled_links.iter().map(warning));
    Ok(warnings)
}

/// Fails if a partition that `counts` has a dead coordinator. Returns those that were not tested.
async fn require_coordinators(
    admin: &Admin,
    view: &View,
    counts: impl Fn(&SmallString, &Partition) -> bool,
) -> Result<Vec<Unverified>, LeadershipError> {
    let offsets_partition = |index| view.cluster.partition(OFFSETS_TOPIC, index);
    let is_counted = |index| {
        offsets_partition(index).is_some_and(|partition| counts(&OFFSETS_TOPIC.into(), partition))
    };
    let window = view.stall_window(evidence_timeout(admin));
    let coordinators = find_dead_coordinators(admin, view, is_counted, window).await;

    for &index in &coordinators.dead {
        if let Some(broker) = offsets_partition(index).and_then(|partition| partition.leader) {
            let cause = format!(
                "it returns NOT_COORDINATOR for the groups of {OFFSETS_TOPIC}-{index}, which it \
                 has probably failed to load"
            );
            return Err(LeadershipError::NotServing { broker, cause });
        }
    }
    Ok(coordinators.notes)
}

/// Fails if a partition that `counts` cannot commit behind a stalled link. Returns a warning
/// about one that waits for a faulty or throttled follower, whose link no sample can test, or
/// that might wait because its min ISR cannot be read.
pub(super) async fn require_commits(
    admin: &Admin,
    view: &View,
    counts: impl Fn(&SmallString, &Partition) -> bool,
) -> Result<Option<Unverified>, LeadershipError> {
    // Only the topics that are at risk need their min ISRs.
    let topics: BTreeSet<_> = view
        .cluster
        .partitions()
        .filter(|&(name, _, partition)| {
            is_at_risk(view, name, partition) && counts(name, partition)
        })
        .map(|(name, ..)| name.as_str())
        .collect();
    if topics.is_empty() {
        return Ok(None);
    }
    let (cluster, read_error) = with_min_isrs(admin, view, &topics).await;

    let mut warning = None;
    for (name, topic, partition) in cluster.partitions() {
        if !counts(name, partition) {
            continue;
        }

        let id = TopicPartition::new(name.clone(), partition.index);
        let min_isr = cluster.min_isr(topic, partition, partition.leader);
        if let Some(link) = view.blocking_link(name, partition, min_isr) {
            return Err(LeadershipError::Stalled {
                partition: id,
                leader: link.leader,
                follower: link.follower,
                waited: view.stall_window(evidence_timeout(admin)),
            });
        }

        let subject = Subject::Commits((name.clone(), partition.index));
        if let Some(follower) = awaited_follower(view, partition, min_isr) {
            let reason = format!("it waits for broker {follower}, which is faulty or throttled");
            warning.get_or_insert(Unverified::new(Some(follower), subject, reason));
        } else if let Some(error) = &read_error
            && is_at_risk(view, name, partition)
        {
            warning.get_or_insert(Unverified::new(None, subject, error));
        }
    }
    Ok(warning)
}

/// Whether `partition` could not commit if its min ISR needed every replica.
fn is_at_risk(view: &View, topic: &SmallString, partition: &Partition) -> bool {
    view.blocking_link(topic, partition, usize::MAX).is_some()
        || awaited_follower(view, partition, usize::MAX).is_some()
}

/// Returns a faulty or throttled follower without which `partition` cannot commit.
fn awaited_follower(view: &View, partition: &Partition, min_isr: usize) -> Option<BrokerId> {
    let leader = partition.leader?;
    let isr = &partition.reported_isr;
    let is_awaited = |id: BrokerId| {
        let Some(follower) = view.brokers.get(&id) else {
            return false;
        };

        // The high watermark waits for every member of the ISR.
        if isr.contains(&id) {
            return !follower.status.is_usable();
        }

        // Below the min ISR, it also waits for another replica to catch up.
        follower.is_throttled && isr.len() < min_isr
    };
    partition
        .replicas
        .iter()
        .copied()
        .find(|&id| id != leader && is_awaited(id))
}

/// Returns the metadata of `topics`, with their min ISRs. After a failed read, it assumes the
/// brokers' default, and also returns the error.
async fn with_min_isrs(
    admin: &Admin,
    view: &View,
    topics: &BTreeSet<&str>,
) -> (Cluster, Option<LeadershipError>) {
    let mut cluster = Cluster::new(view.cluster.id.clone());
    cluster.brokers = view.cluster.brokers.clone();
    cluster.uncapped_min_isr = view.cluster.uncapped_min_isr.clone();
    for (name, topic) in &view.cluster.topics {
        if topics.contains(name.as_str()) {
            cluster.topics.insert(name.clone(), topic.clone());
        }
    }

    // A faulty broker would only delay the read.
    let responds = |id: &BrokerId| {
        view.brokers
            .get(id)
            .is_some_and(|broker| broker.status.responds())
    };
    cluster.addresses = view.cluster.addresses.clone();
    cluster.addresses.retain(|id, _| responds(id));

    // In ZooKeeper mode, a request for topic configs could block a request handler.
    let mut read_error = None;
    if !view.uses_zookeeper {
        match read_min_isr(admin, &mut cluster).await {
            Ok(()) => return (cluster, None),
            Err(error) => read_error = Some(error),
        }
    }

    let default = view
        .brokers
        .values()
        .filter_map(|broker| broker.default_min_isr)
        .max()
        .unwrap_or(ASSUMED_MIN_ISR);
    for topic in cluster.topics.values_mut() {
        topic.min_isr = topic.min_isr.max(default);
    }
    (cluster, read_error)
}

fn warning(link: &StalledLink) -> Unverified {
    let subject = Subject::LeaderCommits(link.leader);
    Unverified::new(Some(link.leader), subject, link)
}
