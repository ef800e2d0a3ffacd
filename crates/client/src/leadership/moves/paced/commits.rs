//! Verifies that new leaders commit their records.
//!
//! A view compares log end offsets, which can mislead just after an election. An old leader that
//! cannot reach the new one keeps its uncommitted records, so its log looks complete. If the
//! producers are waiting for acknowledgements, it never falls behind. Only the high watermark shows
//! that it does not fetch.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{Partition, View};

use crate::ReplicaOffsetKind::{HighWatermark, LogEnd};
use crate::leadership::moves::find;
use crate::leadership::moves::health::RECOVERY_WAIT;
use crate::leadership::read::view::{Brokers, failure_reason};
use crate::leadership::{LeadershipError, Pacing, Poller};
use crate::{Admin, BrokerId, ClientError, ErrorCode, TopicPartition};

/// Fails if one of the `elected` partitions has uncommitted records, and its high watermark stands
/// still. `view` must be from after the elections. The `excused` brokers were faulty before them.
pub(super) async fn verify_commits(
    admin: &Admin,
    view: &View,
    elected: &BTreeSet<TopicPartition>,
    excused: &BTreeSet<BrokerId>,
) -> Result<(), LeadershipError> {
    // The high watermark also stops below the min ISR, which an election's view lacks.
    let must_commit = |partition: &&Partition| {
        let works = |id| partition.reported_isr.contains(id) && !excused.contains(id);
        partition.replicas.iter().all(works)
    };
    let mut led: BTreeMap<BrokerId, Vec<TopicPartition>> = BTreeMap::new();
    for name in elected {
        let partition = find(&view.cluster, name).filter(must_commit);
        if let Some(leader) = partition.and_then(|it| it.leader) {
            led.entry(leader).or_default().push(name.clone());
        }
    }
    // An old leader that must truncate its log backs off twice.
    let wait = RECOVERY_WAIT + 2 * Pacing::of(view).backoff;
    let mut leaders = Brokers::responding(admin, view);
    leaders.addresses.retain(|id, _| led.contains_key(id));
    let searches = leaders.spawn(|id, leader| find_stalled(leader, id, led[&id].clone(), wait));
    for (leader, result) in BTreeMap::from_iter(searches.join_all().await) {
        match result {
            // The probe after the election has already reported a missing API.
            Ok(None) | Err(ClientError::Unsupported { .. }) => {}
            Ok(Some(partition)) => {
                return Err(LeadershipError::Stalled {
                    partition,
                    leader,
                    waited: wait,
                });
            }
            Err(error) => {
                let (broker, cause) = (leader, failure_reason(&error));
                return Err(LeadershipError::NotServing { broker, cause });
            }
        }
    }
    Ok(())
}

/// Returns one of the `open` partitions whose high watermark stays at one offset below the log end
/// for all of `wait`. Another election ends the watch of a partition.
async fn find_stalled(
    leader: Admin,
    id: BrokerId,
    mut open: Vec<TopicPartition>,
    wait: Duration,
) -> Result<Option<TopicPartition>, ClientError> {
    let timeout = leader.deadline(None).total();
    let ends = leader.replica_offsets(id, &open, LogEnd, timeout).await?;
    let (mut first, mut poller) = (BTreeMap::new(), Poller::new(wait));
    while !open.is_empty() && poller.tick().await {
        let latest = leader.replica_offsets(id, &open, HighWatermark, timeout);
        let latest = latest.await?;
        open.retain(|name| {
            let committed = match (&latest[name], &ends[name]) {
                (Ok(it), Ok(end)) if it.offset < end.offset => Some(*it),
                // The high watermark is below the offset at which the leader's epoch began.
                (Err(error), Ok(_)) if error.code == ErrorCode::OFFSET_NOT_AVAILABLE => None,
                _ => return false,
            };
            *first.entry(name.clone()).or_insert(committed) == committed
        });
    }
    Ok(open.into_iter().next())
}
