//! Reads the log directories. DescribeLogDirs needs no permission on topics, so it also lists the
//! partitions that Metadata hides from this user.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_plan::{BrokerState, BrokerStatus, LogDir, PartitionId, Unverified, View};
use klamm_protocol::messages::describe_log_dirs::{
    DescribableLogDirTopic, DescribeLogDirsRequest, DescribeLogDirsResult,
};
use klamm_protocol::{ApiKey, BrokerId, ErrorCode, SmallString};
use tokio::sync::Semaphore;

use super::brokers::{Brokers, large_read_permits};
use super::liveness::{Failure, diagnose, list_brokers};
use crate::leadership::{boxed, observe};
use crate::raw::{Call, Effect, Route, Verdict};
use crate::{Admin, ClientError, TopicSelection};

/// Before this version of DescribeLogDirs, a denied request gets an empty response without an
/// error.
const WITH_ERROR_CODE: i16 = 3;

/// Records each broker's log directories and hidden partitions in `view`, and marks the replicas
/// in failed directories as offline.
///
/// Finding a failed or hung disk needs no list of replicas. With a `previous` view, a broker whose
/// directories all work therefore lists none, and keeps its hidden partitions.
///
/// Returns whether one of the `brokers` may have exited since its earlier responses.
pub(super) async fn read(brokers: &Brokers<'_>, view: &mut View, previous: Option<&View>) -> bool {
    let only_if_failed = previous.is_some();
    let permits = large_read_permits();
    let requests =
        brokers.spawn(|_, broker| list_replicas(broker, only_if_failed, permits.clone()));
    let mut responses: BTreeMap<_, _> = requests.join_all().await.into_iter().collect();
    let failures: BTreeMap<_, _> = responses
        .iter()
        .filter_map(|(&id, response)| Some((id, Failure::new(response.as_ref().err()?))))
        .collect();
    let mut may_have_exited = failures.values().any(Failure::is_refusal);

    let has_timed_out = |id| failures.get(&id).is_some_and(Failure::is_timeout);
    let suspects = Brokers::of(brokers.admin, &view.cluster, has_timed_out);
    for (id, fault) in boxed(find_unresponsive(brokers, &suspects)).await {
        if fault.status == BrokerStatus::Hung {
            view.brokers.insert(id, fault);
        } else {
            may_have_exited = true;
        }
    }

    for (&id, broker) in &mut view.brokers {
        let earlier = previous.and_then(|previous| previous.brokers.get(&id));

        if let Err(reason) = record(broker, responses.remove(&id), earlier) {
            let subject =
                format!("that broker {id} has no hidden partition or failed log directory");
            view.unverified
                .push(Unverified::new(Some(id), subject, reason));
        }
    }

    view.mark_failed_replicas();
    find_hidden(&brokers.forwarder(), view).await;
    may_have_exited
}

/// Returns the `suspects` that no longer respond to a request that needs no disk. A hung disk soon
/// blocks all request handlers of a broker that producers write to.
async fn find_unresponsive(
    brokers: &Brokers<'_>,
    suspects: &Brokers<'_>,
) -> BTreeMap<BrokerId, BrokerState> {
    let requests = suspects.spawn(|_, broker| async move { list_brokers(&broker).await });
    let responses = requests.join_all().await.into_iter();
    let failures = responses.filter_map(|(id, listing)| Some((id, Failure::new(&listing.err()?))));
    diagnose(brokers, failures.collect()).await
}

enum Listing {
    Complete(Vec<LogDir>),
    /// All directories work, so their replicas were not requested.
    Skipped,
}

/// Records a broker's `response`, if it received a request. Fails with the reason why its log
/// directories must be reported as not verified.
fn record(
    broker: &mut BrokerState,
    response: Option<Result<Listing, ClientError>>,
    earlier: Option<&BrokerState>,
) -> Result<(), String> {
    let Some(response) = response else {
        return match broker.status {
            // Nothing about this broker was verified, and the view already says so.
            BrokerStatus::Unreachable => Ok(()),
            BrokerStatus::TlsFailed => Err(broker.reason.clone()),
            status => Err(format!("the broker is {}", status.name())),
        };
    };

    match response {
        Ok(Listing::Complete(dirs)) if dirs.is_empty() => {
            Err("it reports no log directory".to_owned())
        }
        Ok(Listing::Complete(dirs)) => {
            broker.log_dirs = Some(dirs);
            Ok(())
        }
        Ok(Listing::Skipped) => {
            broker.hidden = earlier
                .map(|earlier| earlier.hidden.clone())
                .unwrap_or_default();
            Ok(())
        }
        Err(error) => {
            // The broker has just served the requests that need no disk.
            let failure = Failure::new(&error);
            if failure.is_timeout() && broker.status.is_usable() {
                broker.status = BrokerStatus::Slow;
                broker.reason = format!("a disk may hang: {}", failure.reason);
            }
            Err(failure.reason)
        }
    }
}

/// A log that the metadata lacks may also belong to a topic that was just created or deleted. A
/// request by name distinguishes these cases.
async fn find_hidden(admin: &Admin, view: &mut View) {
    let dirs = view.brokers.values().flat_map(|broker| &broker.log_dirs);
    let names = replicas(dirs.flatten()).map(|(name, _)| name);
    let unlisted: BTreeSet<&SmallString> = names
        .filter(|name| !view.cluster.topics.contains_key(*name))
        .collect();
    if unlisted.is_empty() {
        return;
    }

    let topics = TopicSelection::named(unlisted.into_iter().cloned());
    let errors = match observe(admin, &topics).await {
        Ok(described) => described.topic_errors,
        Err(error) => {
            let subject = "that no partition is hidden from this user";
            view.unverified.push(Unverified::new(None, subject, error));
            return;
        }
    };

    let is_hidden =
        |(name, _): &&PartitionId| errors.get(name) == Some(&ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    for broker in view.brokers.values_mut() {
        let hosted = replicas(broker.log_dirs.iter().flatten());
        broker.hidden.extend(hosted.filter(is_hidden).cloned());
    }
}

fn replicas<'a>(dirs: impl Iterator<Item = &'a LogDir>) -> impl Iterator<Item = &'a PartitionId> {
    dirs.flat_map(|dir| dir.replicas.keys())
}

async fn list_replicas(
    broker: Admin,
    only_if_failed: bool,
    permits: Arc<Semaphore>,
) -> Result<Listing, ClientError> {
    let dirs = describe_log_dirs(&broker, Some(Vec::new())).await?;
    let are_all_online = !dirs.is_empty() && dirs.iter().all(|dir| dir.error.is_none());
    if only_if_failed && are_all_online {
        return Ok(Listing::Skipped);
    }

    let _permit = permits.acquire().await;
    describe_log_dirs(&broker, None)
        .await
        .map(Listing::Complete)
}

pub(crate) async fn describe_log_dirs(
    broker: &Admin,
    topics: Option<Vec<DescribableLogDirTopic>>,
) -> Result<Vec<LogDir>, ClientError> {
    let request = |_version, _timeout_ms| DescribeLogDirsRequest {
        topics: topics.clone(),
        ..Default::default()
    };
    let mut call = Call::new(Route::Any, Effect::Read, broker.deadline(None));
    call.is_polled = true;

    let reply = call.make(&broker.client, request, |_, response| {
        Verdict::of(response.error_code)
    });
    let reply = reply.await?;
    ClientError::check::<DescribeLogDirsRequest>(&reply.server, reply.response.error_code, None)?;

    let is_denied = reply.version < WITH_ERROR_CODE && reply.response.results.is_empty();
    if is_denied {
        let api = ApiKey::DESCRIBE_LOG_DIRS;
        let code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        return Err(ClientError::from_response(api, &reply.server, code, None));
    }

    Ok(reply.response.results.iter().map(log_dir).collect())
}

fn log_dir(result: &DescribeLogDirsResult) -> LogDir {
    let mut dir = LogDir::default();
    dir.path = result.log_dir.to_string();
    dir.error = ErrorCode(result.error_code).ok().err();
    dir.is_cordoned = result.is_cordoned;
    dir.total_bytes = result.total_bytes.try_into().ok();
    dir.usable_bytes = result.usable_bytes.try_into().ok();

    dir.replicas = log_sizes(result, false);
    dir.future_replicas = log_sizes(result, true);
    dir
}

fn log_sizes(result: &DescribeLogDirsResult, is_future: bool) -> BTreeMap<PartitionId, u64> {
    let sizes = result.topics.iter().flat_map(|topic| {
        let logs = topic.partitions.iter();
        logs.filter(move |log| log.is_future_key == is_future)
            .map(|log| {
                let id = (topic.name.clone(), log.partition_index);
                (id, log.partition_size.max(0).unsigned_abs())
            })
    });
    sizes.collect()
}
