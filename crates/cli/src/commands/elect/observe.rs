//! Fetches the metadata from before and after an election.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_client::leadership::{Election, observe, observe_with_elr};
use klamm_client::{Admin, TopicSelection};
use klamm_plan::{BrokerId, Cluster};
use tokio::time::timeout;

use super::args::ElectionType;
use super::request::Request;
use crate::connect::{Target, client_problem};
use crate::ui::errors::Problem;
use crate::ui::output::Output;
use crate::ui::progress::Progress;
use crate::ui::table::plural;
use crate::ui::unverified;

/// The timeout for fetching the resulting leaders after a signal has interrupted the election.
const FINAL_METADATA_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the selected topics, and the brokers that appear drained. With `--wait`, this polls
/// until the preferred replicas are in sync.
pub(super) async fn before(
    admin: &Admin,
    election: &Election<'_>,
    request: &Request,
    needs_forecast: bool,
    out: &Output,
) -> Result<(Cluster, BTreeSet<BrokerId>), Problem> {
    let problem = |error| client_problem("failed to fetch metadata", &error);
    let options = request.wave_options();
    let mut progress = Progress::new(out);
    let selected = election.select(request, &options, move |event| progress.update(event));
    let selected = selected.await.map_err(problem)?;

    // A run that reads a view tests these brokers again, and reports them itself.
    let has_elections =
        request.election == ElectionType::Preferred && !selected.partitions.is_empty();
    let reads_view = has_elections || (request.strict && !request.dry_run);
    if !reads_view {
        unverified::warn(&selected.unverified, out);
    }

    let drained = match request.reports_drains() {
        true => selected.cluster.drained_below_share(),
        false => BTreeSet::new(),
    };

    let mut cluster = request.scope.narrow(selected.cluster);
    let has_empty_isr = cluster
        .partitions()
        .any(|(.., partition)| partition.reported_isr.is_empty());
    // The eligible leader replicas are slower to fetch, and matter only for this forecast.
    if needs_forecast && has_empty_isr {
        let with_elr = observe_with_elr(admin, &request.scope.topics()).await;
        cluster = request.scope.narrow(with_elr.map_err(problem)?);
    }
    Ok((cluster, drained))
}

/// Only prints a failure, because the election's results must still be reported.
pub(super) async fn after(
    election: &mut Election<'_>,
    request: &Request,
    before: &Cluster,
    out: &Output,
) -> Option<Cluster> {
    let what = "failed to fetch metadata after the election";
    let (after, deleted) = election
        .conclude(request, before)
        .await
        .inspect_err(|error| out.problem(&client_problem(what, error)))
        .ok()?;

    if let Some(first) = deleted.first() {
        let count = plural(deleted.len(), "deleted topic");
        out.note(&format!("the result omits {count}, such as {first}"));
    }
    Some(after)
}

/// Fetches metadata on a new connection. Responses are ordered, so the old one is blocked behind
/// the cancelled election.
pub(super) async fn after_signal(target: &Target, topics: &TopicSelection) -> Option<Cluster> {
    let observed = async { observe(&target.connect().await.ok()?, topics).await.ok() };
    timeout(FINAL_METADATA_TIMEOUT, observed).await.ok()?
}
