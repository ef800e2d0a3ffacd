//! `klamm reassignments --cancel`: shows the results of the library's cancellation.

use klamm_client::leadership::{
    CancelOptions, CancelResult, Cancellation, LeadershipError, ReassignReport,
};
use klamm_client::{ClientError, ErrorCode};
use klamm_plan::ReassignmentState;
use serde::Serialize;

use super::ReassignmentsArgs;
use super::progress::Progress;
use crate::connect::client_problem;
use crate::engines::leadership::not_authorized;
use crate::ui::errors::Problem;
use crate::ui::saved_drains;

pub(super) const LIST_AGAIN: &str = "run 'klamm reassignments' to see which are still running";

/// A [`CancelResult`] as the reports show it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "result", content = "detail", rename_all = "snake_case")]
pub(super) enum CancelStatus {
    Pending,
    Skipped(String),
    Failed(String),
    Unknown,
    Cancelled,
}

impl From<&CancelResult> for CancelStatus {
    fn from(result: &CancelResult) -> Self {
        match result {
            CancelResult::Pending => Self::Pending,
            CancelResult::Skipped(cause) => Self::Skipped(cause.clone()),
            CancelResult::Failed(error) if error.code == ErrorCode::NO_REASSIGNMENT_IN_PROGRESS => {
                Self::Failed("the reassignment ended before the request arrived".to_owned())
            }
            CancelResult::Failed(error) => Self::Failed(error.to_string()),
            CancelResult::Cancelled => Self::Cancelled,
            _ => Self::Unknown,
        }
    }
}

pub(super) fn options(args: &ReassignmentsArgs) -> CancelOptions {
    let mut options = CancelOptions::default();
    options.overrides = args.overrides.overrides();
    options.drain_files = saved_drains::files();
    options
}

/// Copies the results of `cancellation`. A partition for which Kafka lists no reassignment stays
/// pending until [`record_back_out`].
pub(super) fn record(rows: &mut [Progress], cancellation: &Cancellation) {
    for row in rows {
        row.status = Some(match cancellation.results().get(&row.key()) {
            None => CancelStatus::Pending,
            Some(CancelResult::Skipped(cause)) if row.is_offline => {
                CancelStatus::Skipped(format!("{cause}; run 'klamm recover'"))
            }
            Some(result) => result.into(),
        });
    }
}

/// Copies the results for the partitions that had finished their copies.
pub(super) fn record_back_out(rows: &mut [Progress], report: &ReassignReport) {
    for row in rows
        .iter_mut()
        .filter(|it| it.status != Some(CancelStatus::Cancelled))
    {
        row.status = Some(match report.partitions.get(&row.key()) {
            None => continue,
            Some(ReassignmentState::Completed) => CancelStatus::Cancelled,
            Some(ReassignmentState::Stuck(cause)) => CancelStatus::Failed(cause.to_string()),
            Some(ReassignmentState::Failed(cause)) => CancelStatus::Failed(cause.clone()),
            Some(_) => CancelStatus::Unknown,
        });
    }
}

pub(super) fn problem(error: LeadershipError) -> Problem {
    let what = "failed to cancel the reassignments";
    match error {
        LeadershipError::Client(ClientError::NotAuthorized { code, .. }) => {
            not_authorized(what, code)
        }
        LeadershipError::Client(error) => client_problem(what, &error).next(LIST_AGAIN),
        error => Problem::failure("the cancellation is unconfirmed")
            .because(error.to_string())
            .next(LIST_AGAIN),
    }
}
