//! Compares the logs of new leaders. A [gap](klamm_plan::Gap) refuses one replica, and a
//! recorded compaction the whole broker.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::policy::Evidence;
use klamm_plan::{BrokerStatus, Partition, Refusals, Subject, Unverified, View};
use tokio::task::JoinSet;
use tokio::time::timeout_at;

use super::{Finding, Part};
use crate::leadership::admission::{Incoming, Policy, Replicas, find};
use crate::leadership::read::retention::{
    LogError, LogQuery, LogReport, References, complete_logs,
};
use crate::leadership::{boxed, session};
use crate::{Admin, BrokerId, ErrorCode, TopicPartition};

/// Compares the `incoming` replicas. A compaction in `refusals` ends once no replica of its broker
/// is suspect. Other files have recorded a compaction of the `compacted` brokers.
pub(super) async fn compare(
    admin: &Admin,
    view: &View,
    incoming: &Incoming,
    policy: &Policy,
    refusals: &mut Refusals,
    compacted: &BTreeSet<BrokerId>,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut reports = read_gaps(admin, view, incoming, policy).await;
    for &broker in incoming.keys() {
        let mut report = reports.remove(&broker).unwrap_or_default();

        // The broker cannot be elected for an offline or unfinished replica.
        report.unreadable.retain(|name, _| {
            find(&view.cluster, name).is_some_and(|partition| partition.isr.contains(&broker))
        });

        if !report.unjudged.is_empty() {
            let replicas = std::mem::take(&mut report.unjudged);
            findings.push(Finding::Unjudged { broker, replicas });
        }

        // Only the following findings keep a recorded compaction from ending.
        let known = findings.len();
        findings.extend(
            unverified(broker, &report).map(|(evidence, item)| Finding::Unverified {
                part: Part::Logs,
                evidence,
                item,
            }),
        );

        let mut gaps = report.gaps;
        gaps.sort_by(|a, b| a.partition.cmp(&b.partition));
        if !gaps.is_empty() {
            findings.push(Finding::Gaps { broker, gaps });
        }

        if refusals.may_be_compacted(broker) || compacted.contains(&broker) {
            let query = query(admin, view, broker, policy);
            match query.compactable(admin, &view.cluster).await {
                None => continue,
                Some(replicas) if replicas.is_empty() => {}
                Some(names) => {
                    let replicas = names
                        .into_iter()
                        .map(|name| (name.topic, name.partition.0))
                        .collect();
                    findings.push(Finding::Compacted { broker, replicas });
                }
            }
        }
        if findings.len() == known && is_responding(view, broker) {
            refusals.confirm_copy(broker);
        }
    }
    findings
}

/// Returns the selected partitions of which `broker` is a follower.
pub(crate) fn followed(
    view: &View,
    broker: BrokerId,
    is_selected: impl Fn(&str, &Partition) -> bool,
) -> Vec<TopicPartition> {
    view.cluster
        .partitions()
        .filter(|(.., partition)| is_follower(partition, broker))
        .filter(|(name, _, partition)| is_selected(name, partition))
        .map(|(name, _, partition)| TopicPartition::new(name.clone(), partition.index))
        .collect()
}

/// Finds the gaps of all brokers at once. The comparison of settings reports a broker that does not
/// respond.
pub(crate) async fn read_gaps(
    admin: &Admin,
    view: &View,
    incoming: &Incoming,
    policy: &Policy,
) -> BTreeMap<BrokerId, LogReport> {
    let mut reports = run_queries(admin, view, incoming, policy).await;

    // A doubtful gap counts if another confirms it, even one in a partition that does not move.
    let mut others = Incoming::new();
    for (&broker, report) in &mut reports {
        if report.has_confirming_gap() {
            report.confirm_gaps();
        } else if !report.doubtful_gaps.is_empty() {
            let compared: BTreeSet<_> = incoming[&broker].iter().collect();
            let mut names = followed(view, broker, |_, partition| partition.isr.contains(&broker));
            names.retain(|name| !compared.contains(name));
            others.insert(broker, names);
        }
    }

    for (broker, elsewhere) in boxed(run_queries(admin, view, &others, policy)).await {
        let report = reports.entry(broker).or_default();
        if elsewhere.has_confirming_gap() {
            report.confirm_gaps();
        } else if let Some((_, missing)) = unverified(broker, &elsewhere) {
            // The fault of an unrelated partition must not refuse the broker.
            report.fail(LogError::Denied(format!(
                "it starts later in {}, which is a gap only if it has another one: {}",
                report.doubtful_gaps[0].name(),
                missing.reason
            )));
        }
    }

    reports.values_mut().for_each(LogReport::leave_unjudged);
    reports
}

/// Returns the `incoming` replicas that start no later than their leaders, and so have no gap. This
/// needs no lookup by timestamp.
pub(crate) async fn find_complete(admin: &Admin, view: &View, incoming: &Incoming) -> Replicas {
    let mut reads = JoinSet::new();
    for (&broker, names) in incoming {
        let references = references(view, broker, names);
        let read = complete_logs(admin, &view.cluster, broker, references);
        reads.spawn(async move { (broker, read.await) });
    }

    let mut complete = Replicas::new();
    for (broker, names) in reads.join_all().await {
        complete.extend(names.into_iter().map(|name| (broker, name)));
    }
    complete
}

/// Compares only the `incoming` replicas, and so leaves their doubtful gaps open.
pub(crate) async fn run_queries(
    admin: &Admin,
    view: &View,
    incoming: &Incoming,
    policy: &Policy,
) -> BTreeMap<BrokerId, LogReport> {
    // Responses are ordered, so an abandoned request must not share the command's connections.
    let client = match policy.until {
        Some(_) => session::with_own_pool(&admin.client),
        None => admin.client.clone(),
    };
    let admin = &Admin { client };

    let mut reports = BTreeMap::<_, LogReport>::new();
    let mut queries = JoinSet::new();
    let mut pending = BTreeSet::new();
    for (&broker, names) in incoming {
        let references = references(view, broker, names);
        if references.is_empty() {
            continue;
        }

        if is_responding(view, broker) {
            let report = query(admin, view, broker, policy).run(admin, &view.cluster, references);
            queries.spawn(async move { (broker, report.await) });
            pending.insert(broker);
        } else if view.status(broker).is_some_and(BrokerStatus::responds) {
            // A faulty broker gets no further load.
            let report = reports.entry(broker).or_default();
            report.fail(LogError::faulty(broker));
        }
    }

    for (broker, mut report) in finish_queries(queries, pending, policy).await {
        // The topic has been deleted.
        report
            .unreadable
            .retain(|_, error| error.code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        reports.insert(broker, report);
    }
    reports
}

/// Collects the reports of the `pending` brokers. Those that miss [`Policy::until`] have failed.
async fn finish_queries(
    mut queries: JoinSet<(BrokerId, LogReport)>,
    pending: BTreeSet<BrokerId>,
    policy: &Policy,
) -> BTreeMap<BrokerId, LogReport> {
    let Some(until) = policy.until else {
        return queries.join_all().await.into_iter().collect();
    };

    let mut reports = BTreeMap::new();
    while let Ok(Some(Ok((broker, report)))) = timeout_at(until, queries.join_next()).await {
        reports.insert(broker, report);
    }
    for broker in pending {
        reports.entry(broker).or_insert_with(|| {
            let mut report = LogReport::default();
            report.fail(LogError::Failed("no time was left for it".to_owned()));
            report
        });
    }
    reports
}

/// Returns the broker with whose log that of `follower` is compared. Another in-sync follower
/// stands in for a leader that is faulty or unreachable.
pub(crate) fn reference(
    view: &View,
    name: &TopicPartition,
    follower: BrokerId,
) -> Option<BrokerId> {
    let partition = find(&view.cluster, name).filter(|found| is_follower(found, follower))?;
    let mut replicas = partition.leader.iter().chain(&partition.isr).copied();
    replicas
        .find(|&id| id != follower && is_responding(view, id) && !partition.offline.contains(&id))
}

fn references(view: &View, follower: BrokerId, names: &[TopicPartition]) -> References {
    let mut references = References::new();
    for name in names {
        if let Some(id) = reference(view, name, follower) {
            references.entry(id).or_default().push(name.clone());
        }
    }
    references
}

fn query(admin: &Admin, view: &View, follower: BrokerId, policy: &Policy) -> LogQuery {
    LogQuery {
        follower,
        topic_configs: policy.topic_configs(admin, view),
    }
}

fn is_follower(partition: &Partition, broker: BrokerId) -> bool {
    partition.leader != Some(broker) && partition.replicas.contains(&broker)
}

fn is_responding(view: &View, broker: BrokerId) -> bool {
    view.status(broker) == Some(BrokerStatus::Responding)
}

/// Returns why `report` lacks some partitions of `broker`, and the evidence that this counts as.
pub(crate) fn unverified(broker: BrokerId, report: &LogReport) -> Option<(Evidence, Unverified)> {
    let (evidence, reason) = match (&report.failure, report.unreadable.first_key_value()) {
        (None, None) => return None,
        (Some(LogError::Denied(reason)), None) => (Evidence::RuledOut, reason.clone()),
        (Some(LogError::Failed(reason)), _) => (Evidence::Unreadable, reason.clone()),
        (_, Some((name, error))) => {
            let reason = format!("failed to read the log of {name}: {error}");
            (Evidence::Unreadable, reason)
        }
    };

    let subject = Subject::RetainedRecords(broker);
    Some((evidence, Unverified::new(Some(broker), subject, reason)))
}
