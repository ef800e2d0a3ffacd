//! Finds a leader's first record that a retention covers.
//!
//! A lookup by timestamp searches only the first segment that is recent enough. A segment that
//! compaction has emptied keeps its time, so the lookup can have no result although later segments
//! have records. Later timestamps then reach beyond that segment.

use std::collections::BTreeMap;

use klamm_plan::TimedOffset;

use super::logs::{Logs, NEWEST};
use super::{LateReplicas, LogError, LogReport};
use crate::{ErrorCode, PartitionError, TopicPartition};

/// The most lookups between the start of the retention and the newest record.
const STEPS: i64 = 16;

type Records = BTreeMap<TopicPartition, TimedOffset>;

/// Omits the partitions without such a record, and those that it adds to `report`.
pub(super) async fn first_covered(
    leader: &Logs,
    replicas: &LateReplicas,
    now_ms: i64,
    report: &mut LogReport,
) -> Result<Records, LogError> {
    let since = |name: &TopicPartition| replicas[name].limits.covered_since(now_ms);
    let unreadable = &mut report.unreadable;
    let found = leader.look_up(replicas, since, unreadable).await?;

    let mut covered = Records::new();
    let mut hidden = BTreeMap::new();
    for (name, replica) in replicas {
        let limits = replica.limits;
        match limits.first_covered(replica.missing.start, found.get(name).copied(), now_ms) {
            _ if unreadable.contains_key(name) => {}
            Some(record) => covered.extend([(name.clone(), record)]),
            None if limits.compacts() => hidden.extend([(name.clone(), since(name))]),
            None => {}
        }
    }

    covered.extend(search_later(leader, hidden, now_ms, report).await?);
    Ok(covered)
}

/// Looks beyond the emptied segments. `open` has the timestamps whose lookups had no result.
async fn search_later(
    leader: &Logs,
    mut open: BTreeMap<TopicPartition, i64>,
    now_ms: i64,
    report: &mut LogReport,
) -> Result<Records, LogError> {
    // If even the newest record has expired, or there is none, the first lookup was right.
    let newest = match leader
        .look_up(&open, |_| NEWEST, &mut report.unreadable)
        .await
    {
        Err(error @ LogError::Failed(_)) => return Err(error),
        result => result,
    };
    if let Ok(newest) = &newest {
        open.retain(|name, since| {
            newest
                .get(name)
                .is_some_and(|last| last.timestamp_ms >= *since)
        });
    }

    let mut records = Records::new();
    for step in 1..=STEPS {
        let timestamp = |name: &TopicPartition| {
            let end = newest.as_ref().map_or(now_ms, |all| all[name].timestamp_ms);
            end - (end - open[name]).max(0) / STEPS * (STEPS - step)
        };
        let found = leader.look_up(&open, timestamp, &mut report.unreadable);
        records.extend(found.await?);
        open.retain(|name, _| !records.contains_key(name) && !report.unreadable.contains_key(name));
    }

    for name in open.into_keys() {
        match &newest {
            // A broker before Kafka 3.0 cannot show that all its records have expired.
            Err(unsupported) => report.fail(unsupported.clone()),
            Ok(_) => {
                let error = PartitionError {
                    code: ErrorCode::OFFSET_NOT_AVAILABLE,
                    message: Some("no lookup by timestamp finds the leader's records".into()),
                };
                report.unreadable.insert(name, error);
            }
        }
    }
    Ok(records)
}
