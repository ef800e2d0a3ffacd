//! The prompt before a preferred election that would delete records.

use std::time::Duration;

use klamm_client::TopicPartition;
use klamm_client::leadership::{Admission, Election, WaveOptions};
use klamm_plan::{Cluster, View};
use tokio::time::timeout;

use super::request::Request;
use crate::ui::duration::Shown;
use crate::ui::errors::Problem;
use crate::ui::output::Output;

/// An election without `--strict` may be urgent, so it does not wait longer for the comparison.
const MAX_COMPARISON: Duration = Duration::from_secs(2);

/// Asks before a deletion that `--strict` would refuse. A comparison without a result only warns.
pub(super) async fn confirm(
    election: &Election<'_>,
    request: &Request,
    planned: &[TopicPartition],
    before: Option<&Cluster>,
    out: &Output,
) -> Result<(), Problem> {
    let mut admissions = compare(election, planned, before)
        .await
        .unwrap_or_else(|reason| {
            out.warn(&format!(
                "not verified: that this election deletes no records: {reason}"
            ));
            Vec::new()
        });

    // A paced run makes its own refusals, and prints its own warnings.
    if request.pace {
        admissions.retain(|admission| admission.is_admitted() && admission.deletes_as_leader());
    }
    for admission in &admissions {
        let refusal = (!admission.is_admitted()).then_some(&admission.detail);
        for finding in refusal.into_iter().chain(&admission.warnings) {
            out.warn(finding);
        }
    }

    let deletes = admissions.iter().any(Admission::deletes_as_leader);
    if !deletes
        || out
            .confirm("Elect, and delete these records for good?")
            .await
    {
        return Ok(());
    }
    Err(Problem::failure("nothing was elected")
        .because("the election was not confirmed")
        .next("add --pace --strict --plan FILE, which elects only the other brokers, and prints the repair"))
}

async fn compare(
    election: &Election<'_>,
    planned: &[TopicPartition],
    before: Option<&Cluster>,
) -> Result<Vec<Admission>, String> {
    let cluster = before.ok_or("controllers serve no topic metadata")?;
    let view = View::new(cluster.clone());

    // These options report all evidence, but do not take the time to list a broker's other gaps.
    let mut options = WaveOptions::default();
    options.pace = true;

    timeout(
        MAX_COMPARISON,
        election.compare_leaders(&view, planned, &options),
    )
    .await
    .map_err(|_| format!("the comparison took more than {}", Shown(MAX_COMPARISON)))
}
