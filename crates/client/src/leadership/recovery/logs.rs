//! Reads the logs of offline partitions from all their replicas, and finds where they diverge.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_net::Cause;
use klamm_plan::{
    BrokerStatus, EpochLookup, LogHistory, LogPosition, Partition, PartitionId, ReplicaLogs,
    SurvivingLog, UnreadCause, UnreadLog, View,
};
use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch};
use tokio::task::JoinSet;

use super::{FencedBrokers, topic_partition};
use crate::leadership::Poller;
use crate::leadership::read::retention::Cause as _;
use crate::{Admin, ClientError, PartitionError, ReplicaLog, TopicPartition};

/// How long retriable errors are retried. A broker that has just started may list a replica
/// before it serves it.
const RETRY_TIMEOUT: Duration = Duration::from_secs(2);

/// Bounds the search for diverging offsets. Two logs need one round for each unclean election since
/// they diverged.
const MAX_LOOKUP_ROUNDS: usize = 64;

/// Reads the online replicas of `partitions`. The brokers are read concurrently, and each request
/// covers all partitions of its broker.
pub(super) async fn read_logs(
    admin: &Admin,
    view: &View,
    partitions: &[(&PartitionId, &Partition)],
    fenced: &FencedBrokers,
) -> BTreeMap<PartitionId, ReplicaLogs> {
    let mut hosted: BTreeMap<BrokerId, Vec<TopicPartition>> = BTreeMap::new();
    let mut logs: BTreeMap<PartitionId, ReplicaLogs> = BTreeMap::new();
    let unlisted = view.cluster.unlisted_brokers();
    for &(id, partition) in partitions {
        for &broker in &partition.replicas {
            if view.cluster.is_online(partition, broker) {
                hosted.entry(broker).or_default().push(topic_partition(id));
                continue;
            }

            // These brokers are running and may have the best log, so they must not count as down.
            let (cause, reason) = if unlisted.contains(&broker) {
                (
                    UnreadCause::Unlisted,
                    "the broker lacks the listener to which this client is connected",
                )
            } else if fenced.is_serving(broker) {
                (
                    UnreadCause::Isolated,
                    "the broker is fenced, but still serves clients",
                )
            } else if fenced.is_paused(broker) {
                (
                    UnreadCause::Paused,
                    "the broker is fenced and does not respond, but accepts connections",
                )
            } else {
                continue;
            };
            let reason = reason.to_owned();
            let replicas = logs.entry(id.clone()).or_default();
            replicas.insert(broker, Err(UnreadLog { cause, reason }));
        }
    }

    let mut reads = JoinSet::new();
    for (broker, partitions) in hosted {
        let admin = admin.clone();
        let state = view.brokers.get(&broker).cloned().unwrap_or_default();
        reads.spawn(async move {
            let logs = match state.status {
                BrokerStatus::Responding | BrokerStatus::Slow => {
                    read_broker(&admin, broker, partitions).await
                }
                status => {
                    let error = ReadError::Broker(status, state.reason);
                    let failed = partitions.into_iter().map(|id| (id, Err(error.clone())));
                    failed.collect()
                }
            };
            (broker, logs)
        });
    }

    for (broker, results) in reads.join_all().await {
        for (id, result) in results {
            let partition = view.cluster.partition(&id.topic, id.partition.0);
            let known_epoch = partition.and_then(|partition| partition.leader_epoch);
            let id = (id.topic, id.partition.0);

            let history = result
                .map_err(UnreadLog::from)
                .and_then(|log| history(log, known_epoch));
            logs.entry(id).or_default().insert(broker, history);
        }
    }

    look_up_epochs(admin, &mut logs).await;
    logs
}

/// Why a replica could not be read.
#[derive(Clone, Debug, thiserror::Error)]
enum ReadError {
    #[error("the broker is {status}: {1}", status = .0.name())]
    Broker(BrokerStatus, String),
    #[error(transparent)]
    Request(ClientError),
    #[error(transparent)]
    Partition(PartitionError),
}

impl From<ReadError> for UnreadLog {
    fn from(error: ReadError) -> Self {
        let cause = match &error {
            ReadError::Request(error) if error.is_denial() => UnreadCause::Denied,
            ReadError::Request(ClientError::Net(error))
                if matches!(error.cause, Cause::Throttled { .. }) =>
            {
                UnreadCause::Throttled
            }
            ReadError::Partition(error) => match error.code {
                ErrorCode::TOPIC_AUTHORIZATION_FAILED => UnreadCause::Denied,
                ErrorCode::THROTTLING_QUOTA_EXCEEDED => UnreadCause::Throttled,
                _ => UnreadCause::Failed,
            },
            _ => UnreadCause::Failed,
        };
        let reason = error.to_string();
        Self { cause, reason }
    }
}

/// Reads one broker's replicas, and retries the retriable errors for [`RETRY_TIMEOUT`].
async fn read_broker(
    admin: &Admin,
    broker: BrokerId,
    mut unread: Vec<TopicPartition>,
) -> BTreeMap<TopicPartition, Result<ReplicaLog, ReadError>> {
    let timeout = admin.deadline(None).total();
    let mut poller = Poller::new(RETRY_TIMEOUT);
    let mut logs = BTreeMap::new();
    loop {
        match admin.replica_logs(broker, &unread, timeout).await {
            Ok(results) => {
                unread.clear();
                for (id, result) in results {
                    if result
                        .as_ref()
                        .is_err_and(|error| error.code.is_retriable())
                    {
                        unread.push(id.clone());
                    }
                    logs.insert(id, result.map_err(ReadError::Partition));
                }
            }
            Err(error) => {
                for id in &unread {
                    logs.insert(id.clone(), Err(ReadError::Request(error.clone())));
                }
                if !error.is_retriable() {
                    return logs;
                }
            }
        }

        if unread.is_empty() || !poller.tick().await {
            return logs;
        }
    }
}

/// Rejects a log that was read after an election that the metadata does not show.
fn history(log: ReplicaLog, known_epoch: Option<LeaderEpoch>) -> Result<SurvivingLog, UnreadLog> {
    if known_epoch.is_some() && log.leader_epoch > known_epoch {
        return Err(UnreadLog {
            cause: UnreadCause::Failed,
            reason: "the leader epoch changed while the replicas were read".to_owned(),
        });
    }
    Ok(SurvivingLog {
        start: log.start,
        history: LogHistory::new(LogPosition::new(log.last_epoch, log.end)),
    })
}

/// Looks up epochs until every two logs of a partition can be compared. A failed lookup only leaves
/// a number of discarded offsets unknown, because the choice of a leader does not depend on it.
async fn look_up_epochs(admin: &Admin, logs: &mut BTreeMap<PartitionId, ReplicaLogs>) {
    let timeout = admin.deadline(None).total();
    let mut requested = BTreeSet::new();
    for _ in 0..MAX_LOOKUP_ROUNDS {
        let mut lookups: BTreeMap<BrokerId, BTreeMap<_, _>> = BTreeMap::new();
        for (id, replicas) in &*logs {
            for (broker, epoch) in missing_lookups(replicas) {
                let epochs = lookups.entry(broker).or_default();
                let id = topic_partition(id);
                // A request can name a partition only once.
                if !epochs.contains_key(&id) && requested.insert((broker, id.clone(), epoch)) {
                    epochs.insert(id, epoch);
                }
            }
        }
        lookups.retain(|_, epochs| !epochs.is_empty());
        if lookups.is_empty() {
            return;
        }

        let mut requests = JoinSet::new();
        for (broker, epochs) in lookups {
            let admin = admin.clone();
            requests.spawn(async move {
                let ends = admin.replica_epoch_ends(broker, &epochs, timeout).await;
                (broker, epochs, ends.unwrap_or_default())
            });
        }

        for (broker, epochs, ends) in requests.join_all().await {
            for (id, epoch) in epochs {
                if let Some(Ok(Some(end))) = ends.get(&id)
                    && let Some(replicas) = logs.get_mut(&(id.topic, id.partition.0))
                    && let Some(Ok(log)) = replicas.get_mut(&broker)
                {
                    log.history.insert(epoch, *end);
                }
            }
        }
    }
}

/// Returns the epochs whose end offsets are needed next to compare every two readable logs.
fn missing_lookups(replicas: &ReplicaLogs) -> Vec<(BrokerId, LeaderEpoch)> {
    let logs = replicas
        .iter()
        .filter_map(|(&broker, log)| Some((broker, &log.as_ref().ok()?.history)));

    let mut missing = Vec::new();
    for (follower, follower_log) in logs.clone() {
        for (leader, leader_log) in logs.clone() {
            match follower_log.discarded_by(leader_log) {
                Ok(_) => {}
                Err(EpochLookup::Follower(epoch)) => missing.push((follower, epoch)),
                Err(EpochLookup::Leader(epoch)) => missing.push((leader, epoch)),
            }
        }
    }
    missing
}
