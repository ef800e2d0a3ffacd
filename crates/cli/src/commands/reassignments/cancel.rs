//! Cancels reassignments, unless that could lose records or availability.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_client::leadership::{Poller, observe, read_min_isr};
use klamm_client::{
    Admin, ClientError, ErrorCode, MAX_ELECTIONS_PER_REQUEST, PartitionError, TopicSelection,
};
use klamm_plan::{Cluster, Unverified, View};
use serde::Serialize;

use super::progress::Progress;
use crate::connect::client_problem;
use crate::engines::leadership::not_authorized;
use crate::ui::duration::Shown;
use crate::ui::errors::Problem;

pub(super) const LIST_AGAIN: &str = "run 'klamm reassignments' to see which are still running";

/// The result of cancelling one reassignment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "result", content = "detail", rename_all = "snake_case")]
pub(super) enum Outcome {
    /// Cancelling is safe, but has not been requested.
    Pending,
    /// Cancelling is unsafe, for this reason.
    Skipped(String),
    /// The controller rejected the request, for this reason.
    Failed(String),
    /// The request was sent, but its effect was not observed.
    Unknown,
    /// The controller accepted the request, and a final read shows the original replicas.
    Cancelled,
}

/// Reads the min ISR of the topics whose ISRs would shrink if `rows` were cancelled.
pub(super) async fn read_min_isrs(admin: &Admin, view: &mut View, rows: &[Progress]) {
    let shrinks = |row: &&Progress| row.adding.iter().any(|new| new.in_sync == Some(true));
    let names = BTreeSet::from_iter(rows.iter().filter(shrinks).map(|row| row.topic.as_str()));
    if names.is_empty() {
        return;
    }
    let mut cluster = view.cluster.clone();
    cluster
        .topics
        .retain(|name, _| names.contains(name.as_str()));
    cluster.brokers.retain(|&id, _| view.is_usable(id));
    match read_min_isr(admin, &mut cluster).await {
        Ok(()) => view.cluster.topics.extend(cluster.topics),
        Err(error) => {
            let subject = "that cancelling leaves enough replicas in sync";
            view.unverified.push(Unverified::new(None, subject, error));
        }
    }
}

/// Decides whether a reassignment of `view` can be cancelled safely.
pub(super) fn forecast(view: &View, row: &Progress) -> Outcome {
    let id = (row.topic.as_str().into(), row.partition);
    let hazard = view.reassignments[&id].cancellation_hazard(view, &id);
    hazard.map_or(Outcome::Pending, Outcome::Skipped)
}

/// Cancels the pending reassignments in `rows`. Their outcomes are up to date even if the call
/// fails or the future is dropped.
pub(super) async fn execute(
    admin: &Admin,
    rows: &mut [Progress],
    timeout: Duration,
) -> Result<(), Problem> {
    let is_pending = |row: &&mut Progress| row.outcome == Some(Outcome::Pending);
    let mut rows: Vec<_> = rows.iter_mut().filter(is_pending).collect();
    // The controller's limit on records per operation applies to reassignments as well.
    for batch in rows.chunks_mut(MAX_ELECTIONS_PER_REQUEST) {
        request(admin, batch).await?;
        confirm(admin, batch, timeout).await?;
    }
    Ok(())
}

async fn request(admin: &Admin, batch: &mut [&mut Progress]) -> Result<(), Problem> {
    let cancellations: BTreeMap<_, _> = batch.iter().map(|row| (row.id(), None)).collect();
    for row in &mut *batch {
        row.outcome = Some(Outcome::Unknown);
    }
    let call = admin.alter_partition_reassignments(&cancellations, Default::default());
    let what = "failed to cancel the reassignments";
    let results = match call.await {
        Ok(results) => results,
        Err(ClientError::NotAuthorized { code, .. }) => {
            for row in batch {
                row.outcome = Some(Outcome::Failed(code.to_string()));
            }
            return Err(not_authorized(what, code));
        }
        Err(error) => return Err(client_problem(what, &error).next(LIST_AGAIN)),
    };
    for row in batch {
        if let Some(Err(error)) = results.get(&row.id()) {
            row.outcome = Some(Outcome::Failed(explain(error)));
        }
    }
    Ok(())
}

fn explain(error: &PartitionError) -> String {
    if error.code == ErrorCode::NO_REASSIGNMENT_IN_PROGRESS {
        "the reassignment ended before the request arrived".to_owned()
    } else {
        error.to_string()
    }
}

/// Waits until the controller no longer lists the cancelled reassignments, and the metadata shows
/// the original replicas.
async fn confirm(
    admin: &Admin,
    batch: &mut [&mut Progress],
    timeout: Duration,
) -> Result<(), Problem> {
    let names = BTreeSet::from_iter(batch.iter().map(|row| row.id().topic));
    let topics = TopicSelection::named(names);
    let mut poller = Poller::new(timeout);
    while batch
        .iter()
        .any(|row| row.outcome == Some(Outcome::Unknown))
    {
        if !poller.tick().await {
            return Err(Problem::failure("the cancellation is unconfirmed")
                .because(format!(
                    "the original replicas did not appear within {}",
                    Shown(timeout)
                ))
                .next(LIST_AGAIN));
        }
        let problem = |error| client_problem("the cancellation is unconfirmed", &error);
        let running = admin.list_partition_reassignments(None, Default::default());
        let running = running.await.map_err(problem)?;
        let cluster = observe(admin, &topics).await.map_err(problem)?;
        for row in &mut *batch {
            if row.outcome == Some(Outcome::Unknown)
                && !running.contains_key(&row.id())
                && is_reverted(&cluster, row)
            {
                row.outcome = Some(Outcome::Cancelled);
            }
        }
    }
    Ok(())
}

fn is_reverted(cluster: &Cluster, row: &Progress) -> bool {
    let partition = cluster.partition(&row.topic, row.partition);
    partition
        .zip(row.original.as_ref())
        .is_some_and(|(now, original)| {
            now.replicas.len() == original.len()
                && now.replicas.iter().all(|id| original.contains(&id.0))
        })
}
