//! Decides what the [`Gap`]s of a new leader mean.
//!
//! | The broker has | Compared | Evidence |
//! | --- | --- | --- |
//! | No recorded refusal | Its incoming partitions | A proven wide gap, under a healthy leader |
//! | A recorded refusal | All its replicas | Any gap, and a possible compaction |

mod describe;

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::policy::Evidence;
use klamm_plan::{BrokerStatus, Cluster, Gap, Partition, Refusals, Unverified, View};
use tokio::task::JoinSet;

use super::{Finding, Part, compare_hosted, hosted};
use crate::leadership::admission::{
    Admission, Incoming, MissingRecords, Policy, PossibleLoss, find,
};
use crate::leadership::read::retention::{
    LogError, LogQuery, LogReport, References, TopicConfigs, compactable,
};
use crate::leadership::{observe, topic_partition};
use crate::{Admin, BrokerId, ErrorCode, TopicPartition, TopicSelection};

/// Compares the `incoming` replicas of brokers without a recorded refusal.
pub(crate) async fn compare_incoming(
    admin: &Admin,
    view: &View,
    incoming: &Incoming,
    policy: &Policy,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (broker, mut report) in read_gaps(admin, view, incoming, policy).await {
        // The replacement of a faulty leader is a repair, which must not be blocked.
        let can_wait = |gap: &Gap| {
            let partition = view.cluster.partition(&gap.partition.0, gap.partition.1);
            partition.is_some_and(|partition| has_healthy_leader(view, partition))
        };

        // The topic's own retention may explain such a gap, so it proves nothing either way.
        let is_unproven = |gap: &&Gap| gap.is_wide && report.is_assumed(gap) && can_wait(gap);
        let doubt = report.gaps.iter().find(is_unproven).map(describe::unproven);

        let part = Part::Logs {
            is_transient: doubt.is_some() || report.awaits_creation(),
            needs_topic_configs: false,
        };
        let cause = doubt
            .map(|reason| (Evidence::WideGap, reason))
            .or_else(|| failure(&report));
        findings.extend(cause.map(|cause| unverified(broker, part, cause)));

        // The printed deletion must not reach beyond the partitions for which the run is refused.
        let gaps: Vec<_> = report
            .wide_gaps()
            .filter(|gap| can_wait(gap))
            .cloned()
            .collect();
        if gaps.is_empty() {
            let warning = describe::tolerated(broker, &report);
            findings.extend(warning.map(|detail| Finding::ExcusedGaps {
                broker,
                loss: PossibleLoss::Election,
                detail,
            }));
        } else {
            // One restart should repair a refused broker, so the operator needs the whole list.
            let mut remark = String::new();
            if policy.refuses(Evidence::WideGap, broker) {
                let query = query(admin, view, broker, policy);
                let others = read_other_gaps(admin, view, query, &report).await;
                if let Some((_, reason)) = failure(&others) {
                    remark = format!("; further replicas may be incomplete: {reason}");
                }
                report.merge(others);
            }
            let missing = MissingRecords {
                gaps,
                replicas: partitions_with_gaps(&report),
                may_be_compacted: false,
            };
            findings.push(Finding::Gaps {
                broker,
                evidence: Evidence::WideGap,
                missing,
                detail: describe::deleted(broker, &report) + &remark,
            });
        }
    }
    findings
}

/// Compares all replicas of a `broker` with a recorded refusal, and ends that record once they are
/// complete. Only the incoming ones can cause an objection, and the others cause a warning.
pub(crate) async fn compare_refused(
    admin: &Admin,
    view: &View,
    broker: BrokerId,
    is_incoming: impl Fn(&TopicPartition) -> bool,
    policy: &Policy,
    refusals: &mut Refusals,
) -> Vec<Finding> {
    let may_be_compacted = refusals.may_be_compacted(broker);
    let query = LogQuery {
        evidence: Some(Evidence::RecordedRefusal),
        ..query(admin, view, broker, policy)
    };

    let mut report = LogReport::default();
    let mut replicas = BTreeSet::new();
    let mut is_corrected = false;
    if let Some(mut cluster) = report.keep(read_all_topics(admin).await) {
        // Until the broker retains records for as long as its leaders do, its logs are complete only
        // by its own standard. This comes first, so that a correction in between ends no record.
        let settings = compare_hosted(admin, view, &cluster, broker, policy).await;
        is_corrected = settings.proves_retention();

        // A faulty leader gets no request, so a replica that needs its log is not verified. Another
        // follower cannot stand in, because it may lack the same records.
        for (id, _) in view.faulty_brokers().filter(|&(id, _)| id != broker) {
            cluster.addresses.remove(&id);
        }

        let references = references(&cluster, hosted(&cluster, broker), |_, partition| {
            partition.leader.filter(|&leader| leader != broker)
        });
        report = query.run(admin, &cluster, references).await;
        replicas = partitions_with_gaps(&report);
        if may_be_compacted {
            let suspects = report.keep(compactable(admin, &cluster, query).await);
            replicas.extend(suspects.into_iter().flatten());
        }
    }

    let part = Part::Logs {
        is_transient: report.awaits_creation(),
        needs_topic_configs: report.failure == Some(LogError::NeedsTopicConfigs),
    };
    let mut findings =
        Vec::from_iter(failure(&report).map(|cause| unverified(broker, part, cause)));
    if replicas.is_empty() && !findings.is_empty() {
        return findings;
    }
    if replicas.is_empty() && is_corrected {
        refusals.remove(broker);
        return findings;
    }

    refusals.set_incomplete_replicas(broker, replicas.iter().map(ToString::to_string).collect());
    if replicas.is_empty() {
        return findings;
    }

    let detail = if may_be_compacted {
        describe::compacted(broker, &replicas)
    } else {
        describe::deleted(broker, &report)
    };
    if replicas.iter().any(&is_incoming) {
        let mut gaps = report.gaps;
        gaps.retain(|gap| is_incoming(&topic_partition(&gap.partition)));
        let missing = MissingRecords {
            gaps,
            replicas,
            may_be_compacted,
        };
        findings.push(Finding::Gaps {
            broker,
            evidence: Evidence::RecordedRefusal,
            missing,
            detail,
        });
    } else {
        let list = describe::followed(broker, &replicas);
        findings.push(Finding::ExcusedGaps {
            broker,
            loss: PossibleLoss::Failover,
            detail: format!("{detail}; {list}"),
        });
    }
    findings
}

/// Admits `broker` with a warning about its narrow `gaps`.
pub(crate) fn excuse(broker: BrokerId, gaps: Vec<Gap>) -> Admission {
    let report = LogReport {
        gaps,
        ..Default::default()
    };
    let mut admission = Admission::compared(broker);
    admission.possible_loss = Some(PossibleLoss::Election);
    admission
        .warnings
        .extend(describe::tolerated(broker, &report));
    admission
}

/// Finds the gaps of all brokers at once. The comparison of settings reports a broker that does not
/// respond.
pub(crate) async fn read_gaps(
    admin: &Admin,
    view: &View,
    incoming: &Incoming,
    policy: &Policy,
) -> BTreeMap<BrokerId, LogReport> {
    let mut reports = BTreeMap::new();
    let mut queries = JoinSet::new();
    for (&broker, names) in incoming {
        let references = references(&view.cluster, names.clone(), |name, partition| {
            let is_new = !policy.compared.contains(&(broker, name.clone()));
            reference(view, partition, broker).filter(|_| is_new)
        });
        if references.is_empty() {
            continue;
        }

        if is_responding(view, broker) {
            let report = query(admin, view, broker, policy).run(admin, &view.cluster, references);
            queries.spawn(async move { (broker, report.await) });
        } else if view.status(broker).is_some_and(BrokerStatus::responds) {
            // A faulty broker gets no further load.
            let report = LogReport {
                failure: Some(LogError::faulty(broker)),
                ..Default::default()
            };
            reports.insert(broker, report);
        }
    }

    for (broker, mut report) in queries.join_all().await {
        forget_ineligible(&view.cluster, broker, &mut report);
        reports.insert(broker, report);
    }
    reports
}

/// Drops the errors of deleted topics, and of offline or unfinished replicas. `broker` cannot be
/// elected for those.
fn forget_ineligible(cluster: &Cluster, broker: BrokerId, report: &mut LogReport) {
    report.unreadable.retain(|name, error| {
        let partition = find(cluster, name);
        let is_in_sync = partition.is_some_and(|partition| partition.isr.contains(&broker));
        is_in_sync && error.code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    });
}

/// Compares all replicas of a broker with a wide gap, except those for which `known` has a gap.
async fn read_other_gaps(
    admin: &Admin,
    view: &View,
    query: LogQuery,
    known: &LogReport,
) -> LogReport {
    let mut report = LogReport::default();
    let Some(cluster) = report.keep(read_all_topics(admin).await) else {
        return report;
    };
    let known = partitions_with_gaps(known);
    let references = references(
        &cluster,
        hosted(&cluster, query.follower),
        |name, partition| {
            reference(view, partition, query.follower).filter(|_| !known.contains(name))
        },
    );

    // Assumed limits would hide the narrow gaps. The proof of a wide gap has just read topic
    // configs, so ZooKeeper is not down.
    let query = LogQuery {
        evidence: Some(Evidence::WideGap),
        topic_configs: TopicConfigs::Always,
        ..query
    };
    report = query.run(admin, &cluster, references).await;
    forget_ineligible(&cluster, query.follower, &mut report);
    report
}

/// Whether the leader of `partition` has no fault, so that replacing it can wait.
pub(crate) fn has_healthy_leader(view: &View, partition: &Partition) -> bool {
    view.has_working_leader(partition) && partition.leader.is_some_and(|id| view.is_usable(id))
}

/// Returns the broker with whose log that of `follower` is compared. Another in-sync follower
/// stands in for a leader that is faulty or unreachable.
fn reference(view: &View, partition: &Partition, follower: BrokerId) -> Option<BrokerId> {
    if partition.leader == Some(follower) || !partition.replicas.contains(&follower) {
        return None;
    }
    let mut replicas = partition.leader.iter().chain(&partition.isr).copied();
    replicas
        .find(|&id| id != follower && is_responding(view, id) && !partition.offline.contains(&id))
}

/// Groups partitions by the reference that `choose` returns, and omits those without one.
fn references(
    cluster: &Cluster,
    names: Vec<TopicPartition>,
    choose: impl Fn(&TopicPartition, &Partition) -> Option<BrokerId>,
) -> References {
    let mut references = References::new();
    for name in names {
        if let Some(id) = find(cluster, &name).and_then(|partition| choose(&name, partition)) {
            references.entry(id).or_default().push(name);
        }
    }
    references
}

/// A command's view may have only some of the topics.
async fn read_all_topics(admin: &Admin) -> Result<Cluster, LogError> {
    let cluster = observe(admin, &TopicSelection::All).await;
    cluster.map_err(|error| LogError::Failed(error.to_string()))
}

fn query(admin: &Admin, view: &View, follower: BrokerId, policy: &Policy) -> LogQuery {
    LogQuery {
        follower,
        now_ms: policy.now_ms(),
        evidence: None,
        topic_configs: policy.topic_configs(admin, view),
    }
}

fn is_responding(view: &View, broker: BrokerId) -> bool {
    view.status(broker) == Some(BrokerStatus::Responding)
}

fn partitions_with_gaps(report: &LogReport) -> BTreeSet<TopicPartition> {
    report
        .gaps
        .iter()
        .map(|gap| topic_partition(&gap.partition))
        .collect()
}

/// Returns why `report` lacks some partitions, and the evidence that this counts as.
fn failure(report: &LogReport) -> Option<(Evidence, String)> {
    match (&report.failure, report.unreadable.first_key_value()) {
        (None, None) => None,
        (Some(LogError::Denied(reason)), None) => Some((Evidence::RuledOut, reason.clone())),
        (None | Some(LogError::Denied(_)), Some((name, error))) => {
            let reason = format!("failed to read the log of {name}: {error}");
            Some((Evidence::Unreadable, reason))
        }
        (Some(error), _) => Some((Evidence::Unreadable, error.to_string())),
    }
}

fn unverified(broker: BrokerId, part: Part, (evidence, reason): (Evidence, String)) -> Finding {
    let subject = format!("that broker {broker} has deleted no retained records");
    Finding::Unverified {
        part,
        evidence,
        item: Unverified::new(Some(broker), subject, reason),
    }
}
