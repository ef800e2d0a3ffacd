//! Distinguishes a fenced broker that is running from one that is down.

use std::time::Duration;

use klamm_plan::{Subject, Unverified, View};

use super::brokers::{Brokers, forwarder};
use super::quorum::{QuorumWatch, describe, fetch_age, find_replica};
use crate::leadership::{Poller, session};
use crate::raw::is_authorization;
use crate::{Admin, ErrorCode, QuorumDescription};

/// A broker that has not fetched the metadata log for this long is down.
const MAX_FETCH_AGE: Duration = Duration::from_secs(2);

/// The quorum leader holds a fetch for up to 500 ms, and can count it again when it completes. Only
/// a later fetch was sent by a process that still runs.
const FETCH_WAIT_MS: i64 = 600;

/// Records in `view` the fenced brokers that fetch the metadata log during this call. Returns false
/// if the read has failed, although neither the ACLs nor the cluster's version rule it out.
pub(crate) async fn find_starting(admin: &Admin, view: &mut View) -> bool {
    let mut undecided = &view.cluster.broker_ids() - &view.cluster.unlisted_brokers();
    undecided.retain(|id| !view.brokers.contains_key(id));

    let forwarder = forwarder(admin);
    let mut poller = Poller::new(2 * MAX_FETCH_AGE);
    let mut watch = QuorumWatch::default();

    while !undecided.is_empty() && poller.tick().await {
        let quorum = match describe_with_timestamps(&forwarder).await {
            Ok(quorum) => quorum,
            Err(unknown) => {
                let missing = Unverified::new(None, Subject::NoBrokerIsStarting, unknown.reason);
                view.unverified.push(missing);
                return unknown.is_ruled_out;
            }
        };

        let since = watch.start_ms(&quorum);
        undecided.retain(|&id| {
            let Some((replica, since)) = find_replica(&quorum, id).zip(since) else {
                return false;
            };

            let is_running = replica.last_fetch_ms > Some(since.saturating_add(FETCH_WAIT_MS));
            if is_running {
                view.starting.insert(id);
                return false;
            }

            fetch_age(&quorum, replica).is_some_and(|age| age < MAX_FETCH_AGE)
        });
    }
    true
}

/// Repeats a failed [`find_starting`] through a broker that reaches the active controller, so that
/// brokers which are cut off from it do not fail the read.
pub(crate) async fn retry_find_starting(admin: &Admin, view: &mut View) -> bool {
    // Responses are ordered, so an abandoned read must not share the caller's connections.
    let client = session::with_own_pool(&admin.client);
    let admin = Admin { client };

    view.unverified
        .retain(|item| item.subject != Subject::NoBrokerIsStarting);
    Brokers::responding(&admin, view).find_forwarders().await;
    find_starting(&admin, view).await
}

/// Why the times of the quorum's fetches are unknown.
struct UnknownFetches {
    reason: String,
    /// Whether the read is denied or unsupported.
    is_ruled_out: bool,
}

/// Describes the quorum, or returns the reason why the times of its fetches are unknown.
async fn describe_with_timestamps(forwarder: &Admin) -> Result<QuorumDescription, UnknownFetches> {
    match describe(forwarder).await {
        Some(Ok(quorum)) if quorum.time_ms().is_some() => Ok(quorum),
        Some(Err(error)) => Err(UnknownFetches {
            reason: error.to_string(),
            is_ruled_out: error.code().is_some_and(|code| {
                is_authorization(code) || code == ErrorCode::UNSUPPORTED_VERSION
            }),
        }),
        _ => Err(UnknownFetches {
            reason: "this needs KRaft mode, and Kafka 3.3 or later".to_owned(),
            is_ruled_out: true,
        }),
    }
}
