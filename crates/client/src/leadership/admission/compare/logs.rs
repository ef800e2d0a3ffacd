//! Finds the brokers that have been corrected after a recorded refusal, but still lack records.
//! Followers adopt their leader's log start, so an election would delete those everywhere.

use std::time::UNIX_EPOCH;

use klamm_plan::{Refusals, View};

use super::{AdmissionStep, Comparison, Role, find_pairs, settings};
use crate::leadership::admission::Policy;
use crate::leadership::read::retention::{describe_incomplete, incomplete_replicas};
use crate::{Admin, BrokerId, TopicPartition};

/// The number of partitions that an objection names.
const MAX_NAMED: usize = 10;

/// Checks the logs of a refused `broker`, and ends its record once all are complete. Only its
/// `incoming` partitions can cause an objection.
pub(super) async fn compare(
    admin: &Admin,
    view: &View,
    (broker, incoming): (BrokerId, &[TopicPartition]),
    policy: &Policy,
    refusals: &mut Refusals,
    comparison: &mut Comparison,
) {
    let now = (policy.clock)().duration_since(UNIX_EPOCH);
    let now_ms = i64::try_from(now.unwrap_or_default().as_millis()).unwrap_or(i64::MAX);
    let has_compacted = refusals.may_be_compacted(broker);
    // The settings come first, so that a correction in between cannot end the record.
    let is_corrected = is_corrected(admin, view, broker, policy).await;
    let incomplete = match incomplete_replicas(admin, broker, now_ms, has_compacted).await {
        Ok(incomplete) => incomplete,
        Err(error) => {
            let doubt = format!("not verified: that broker {broker} has all records: {error}");
            comparison.unchecked_logs.insert(broker, doubt);
            return;
        }
    };
    let names = Vec::from_iter(incomplete.iter().map(ToString::to_string));
    if incoming.iter().any(|it| incomplete.contains(it)) {
        let mut detail = describe_incomplete(broker, names.len(), has_compacted);
        detail += &format!(": {}", names[..names.len().min(MAX_NAMED)].join(", "));
        if names.len() > MAX_NAMED {
            detail += ", and others, which a run records in its file as incomplete_replicas";
        }
        let cause = match has_compacted {
            true => "log.cleanup.policy",
            false => "log.retention.ms",
        };
        comparison.object(broker, AdmissionStep::Logs, cause, detail);
    }
    match names.is_empty() && is_corrected {
        true => refusals.remove(broker),
        false => refusals.set_incomplete_replicas(broker, names),
    }
}

/// Whether `broker` retains every partition that it follows for as long as its leader does. Until
/// then, its logs are complete only by its own standard.
async fn is_corrected(admin: &Admin, view: &View, broker: BrokerId, policy: &Policy) -> bool {
    let partitions = view.cluster.partitions();
    let hosted = partitions.filter(|(.., it)| it.replicas.contains(&broker));
    let hosted = hosted.map(|(name, _, it)| TopicPartition::new(name.clone(), it.index));
    let pairs = find_pairs(view, &[(broker, hosted.collect())].into());
    let (accepted, mut found) = (&policy.accepted.keys, Comparison::default());
    settings::compare(admin, view, &pairs, accepted, Role::Leader, &mut found).await;
    found.deleting.is_empty() && found.unverified.is_empty()
}
