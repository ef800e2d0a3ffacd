//! Keeps partitions writable while their new replicas copy.
//!
//! Kafka caps the min ISR at the number of assigned replicas, including those that are being added.
//! A single replica with `min.insync.replicas=2` therefore accepts writes with `acks=all`, but
//! rejects them from the start of a reassignment until a new replica is in sync.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::leadership::{LeadershipError, read_min_isr};
use klamm_client::{Admin, ConfigResource, ConfigSource, DescribeConfigsOptions};
use klamm_plan::{Assignment, Cluster, Partition, ReassignmentGoal, Unverified, View};
use klamm_protocol::SmallString;

use super::NO_FILE;
use crate::commands::reassignments::file::{MIN_ISR, Override};
use crate::ui::errors::Problem;

/// Reads the min ISRs into `view`, and finds the topics that need an override. A failure to read
/// them is recorded as unverified.
pub(super) async fn overrides(
    admin: &Admin,
    view: &mut View,
    assignments: &[Assignment],
) -> Result<Vec<Override>, Problem> {
    let overrides = read(admin, view, assignments)
        .await
        .unwrap_or_else(|error| {
            let subject = "that writes with acks=all continue while the new replicas copy";
            view.unverified.push(Unverified::new(None, subject, error));
            Vec::new()
        });
    for Override { topic, .. } in &overrides {
        let partitions = &view.cluster.topics[topic.as_str()].partitions;
        if partitions.iter().any(Partition::is_offline) {
            return Err(Problem::failure(NO_FILE)
                .because(format!(
                    "topic {topic} needs a lower {MIN_ISR} during the copy, but Kafka would then \
                     forget the eligible leader replicas of its offline partitions"
                ))
                .next("bring those partitions back first, as 'klamm check' advises"));
        }
    }
    Ok(overrides)
}

/// Reads the min ISRs of the topics whose replication factor `goal` lowers into `view`.
pub(super) async fn read_for_lowering(
    admin: &Admin,
    view: &mut View,
    goal: &ReassignmentGoal,
) -> Result<(), LeadershipError> {
    let Some(factor) = goal.replication_factor.filter(|_| goal.allow_lower) else {
        return Ok(());
    };
    let partitions = view.cluster.partitions();
    let lowered = partitions
        .filter(|(name, _, it)| it.replicas.len() > factor && goal.selects(name, it.index));
    let cluster = with_min_isrs(admin, view, &lowered.map(|(name, ..)| name).collect()).await?;
    view.cluster.topics.extend(cluster.topics);
    Ok(())
}

/// Returns the part of the cluster with the named topics.
async fn with_min_isrs(
    admin: &Admin,
    view: &View,
    names: &BTreeSet<&SmallString>,
) -> Result<Cluster, LeadershipError> {
    let mut cluster = view.cluster.clone();
    cluster.topics.retain(|name, _| names.contains(name));
    cluster.brokers.retain(|&id, _| view.is_usable(id));
    read_min_isr(admin, &mut cluster).await?;
    Ok(cluster)
}

async fn read(
    admin: &Admin,
    view: &mut View,
    assignments: &[Assignment],
) -> Result<Vec<Override>, LeadershipError> {
    let names = BTreeSet::from_iter(assignments.iter().map(|it| &it.partition.0));
    let cluster = with_min_isrs(admin, view, &names).await?;

    let capped = capped_min_isrs(&cluster, assignments);
    let resources = Vec::from_iter(capped.keys().cloned().map(ConfigResource::topic));
    let options = DescribeConfigsOptions {
        keys: Some(vec![MIN_ISR.into()]),
        ..Default::default()
    };
    let described = admin.describe_configs(&resources, &options).await?;
    let overrides = capped
        .into_iter()
        .zip(&resources)
        .map(|((topic, temporary), resource)| {
            let entry = (described.get(resource)).and_then(|it| it.as_ref().ok()?.get(MIN_ISR));
            let is_inherited = entry.is_some_and(|it| it.source != ConfigSource::DynamicTopic);
            Override {
                original: (!is_inherited).then(|| cluster.topics[&topic].min_isr),
                topic: topic.to_string(),
                temporary,
            }
        });
    let overrides = Vec::from_iter(overrides);
    view.cluster.topics.extend(cluster.topics);
    Ok(overrides)
}

/// Returns the effective min ISR of each topic for which the new replicas would raise it.
fn capped_min_isrs(cluster: &Cluster, assignments: &[Assignment]) -> BTreeMap<SmallString, usize> {
    let mut capped = BTreeMap::new();
    for assignment in assignments {
        let (name, index) = &assignment.partition;
        let Some(now) = cluster.partition(name, *index) else {
            continue;
        };
        let copying = Partition::new(*index, [&now.replicas[..], &assignment.adding].concat());
        let min_isr = |partition| cluster.min_isr(&cluster.topics[name], partition, now.leader);
        if min_isr(now) < min_isr(&copying) {
            let lowest = capped.entry(name.clone()).or_insert(usize::MAX);
            *lowest = min_isr(now).min(*lowest);
        }
    }
    capped
}
