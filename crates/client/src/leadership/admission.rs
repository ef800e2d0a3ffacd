//! Decides whether a broker may be given leadership. Every paced command and `roll` call [`admit`]
//! for a broker that `standing` has not proven. Joining the ISRs shows only that a broker can reach
//! the others, because a follower opens the connection.
//!
//! | Step | Evidence against the broker | Module |
//! | --- | --- | --- |
//! | Settings | It would delete or reject records that the present leaders keep | `compare` |
//! | Listeners | A listener that works on the present leaders stays broken | `compare` |
//! | Replication | Its followers stall while it leads one partition | `trial`, `judge` |
//! | Producers | That partition was written steadily, and receives no record | `trial`, `judge` |
//!
//! `traffic` chooses the partition of the trial, and `examine` elects and watches it. Unless the
//! broker is admitted, `take_back` returns that partition at once: after `replica.lag.time.max.ms`,
//! the broker would be alone in its ISR, and no other replica could be elected. A command with a
//! plan file then drains a failed broker through `drains`.

mod compare;
mod drains;
mod examine;
mod judge;
mod result;
mod sample;
pub(super) mod standing;
mod steady;
mod take_back;
mod traffic;
mod trial;

use std::time::Duration;

use klamm_plan::{Partition, View};

pub(super) use self::compare::{Accepted, Role, compare};
pub(super) use self::drains::{DrainRecord, Evacuation};
use self::examine::examine;
pub use self::result::{Admission, AdmissionResult, AdmissionStep};
pub(super) use self::steady::TrafficWatch;
use self::traffic::{Search, Traffic};
pub(super) use self::trial::Trial;
use crate::leadership::LeadershipError;
use crate::{Admin, BrokerId, TopicPartition};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A broker that is to be given leadership, and the terms of its admission.
pub(super) struct Candidate {
    pub(super) broker: BrokerId,
    /// The partitions that it leads or is to lead.
    pub(super) partitions: Vec<TopicPartition>,
    /// The accepted differences from the present leaders, or `None` if the command has compared the
    /// broker itself.
    pub(super) accepted: Option<Accepted>,
    /// Whether another difference defers the broker. Otherwise it is a warning.
    pub(super) is_strict: bool,
    /// Finds the steady partitions. Without it, silence is no evidence.
    pub(super) traffic: Option<TrafficWatch>,
    /// The time after which its partitions count as idle.
    pub(super) search_time: Duration,
    /// The longest time for which an idle partition is tested, if one is.
    pub(super) idle_test: Option<Duration>,
    /// Why only a passed trial admits the broker, if that is so.
    pub(super) doubt: Option<String>,
    /// Whether a take-back may change a replica order.
    pub(super) may_reorder: bool,
}

/// The command on whose behalf a broker is admitted. It makes the elections, because each command
/// has its own health check and its own report.
pub(super) trait Command {
    type Error: From<LeadershipError>;

    fn view(&self) -> &View;

    /// Reads the view again, and returns whether the candidate may be elected for `name` now.
    async fn may_elect(&mut self, name: &TopicPartition) -> Result<bool, Self::Error>;

    /// Elects the candidate for the partition of `trial`, and returns whether that has succeeded.
    async fn elect(&mut self, trial: &Trial) -> Result<bool, Self::Error>;

    /// Returns the file in which the command records its drains, if it has one.
    fn drains(&mut self) -> Option<DrainRecord<'_>>;

    fn report(&mut self, progress: Progress<'_>);
}

/// What an admission is doing.
pub(super) enum Progress<'a> {
    /// This step has found a difference that does not defer the broker.
    Differs(AdmissionStep),
    /// The trial of this partition has no result yet.
    Watching(&'a TopicPartition),
    /// The partition is being taken back to this state, or may have it because that has failed.
    TakingBack(&'a TopicPartition, &'a Partition),
}

/// Decides whether `candidate` may be given leadership. An admitted broker keeps the partitions of
/// its trial.
///
/// Returns `None` if the trial could not take place, because its partition was deleted or
/// [may not be elected](Command::may_elect).
pub(super) async fn admit<C: Command>(
    admin: &Admin,
    command: &mut C,
    mut candidate: Candidate,
) -> Result<Option<Admission>, C::Error> {
    let view = command.view();
    let search = Search::start(admin, view, &candidate).await;
    let mut warnings = Vec::new();
    if let Some(accepted) = &candidate.accepted {
        // The trial decides about the inter-broker listener, because only its failure allows a drain.
        let tested = match &search {
            Ok(search) if search.has_traffic() => search.broker.inter_broker_listener().await,
            _ => None,
        };
        let role = Role::NewLeader {
            tested: tested.as_deref(),
        };
        let incoming = [(candidate.broker, candidate.partitions.clone())].into();
        let mut comparison = compare(admin, view, &incoming, accepted, role).await;
        if comparison.suspicion.is_some() {
            // The trial must not wait, because the ISRs of any partitions that it leads will soon shrink.
            candidate.traffic = None;
        }
        if candidate.is_strict {
            if let Some(refusal) = comparison.refusal(candidate.broker) {
                return Ok(Some(refusal));
            }
            if let Some(suspicion) = comparison.suspicion.take() {
                candidate.doubt = Some(suspicion.detail);
            }
        }
        if let Some(difference) = comparison.differences().next() {
            command.report(Progress::Differs(difference.step));
        }
        warnings = comparison.warnings();
    }
    let admission = Box::pin(examine(admin, command, candidate, search)).await?;
    Ok(admission.map(|it| Admission { warnings, ..it }))
}
