//! Decides whether a broker may be given leadership. A broker is admitted if both of these hold:
//!
//! 1. [`screen()`] has no finding that [the policy](klamm_plan::policy) refuses. This compares the
//!    settings and the logs of each new leader, in every move, roll and reassignment.
//!    A recovery and a take-back screen no broker.
//! 2. It needs no trial, or [`admit`] admits it. That takes listeners without a refused finding,
//!    and a trial that it passes. A trial that can have no result, for example because nothing is
//!    being written, admits it as untested, unless there is a [`Doubt`] about it. `untested` lists
//!    those reasons. A failed read is none of them: it is repeated, and then defers the broker.
//!
//! A roll tests every broker that it has restarted. It tests an idle partition too, but only until
//! the run has completed one trial, or for a broker that has failed. A `--settle` below 10 s
//! disables the test of the producers, and shortens the idle test unless there is a doubt.
//!
//! Any other broker needs no trial if it is [forced](Terms::forced), as the successor of a failed
//! leader, or if the command [vouches for it](Terms::admitted). Neither does a
//! [proven leader](View::proven_leaders), unless it has [failed before](Terms::failed) or
//! [`standing`] doubts it. Having joined the ISRs is no proof: a follower opens the connection, so
//! that shows only that it can reach the others.
//!
//! | Step | Evidence against the broker | Module |
//! | --- | --- | --- |
//! | Settings | It would delete or reject records that the present leaders keep | `compare` |
//! | Logs | It may have compacted its logs. A gap refuses only its replica | `compare` |
//! | Listeners | A listener that works on the present leaders stays broken | `compare` |
//! | Replication | Its followers stall while it leads one partition | `trial` |
//! | Producers | A steady partition receives no record | `examine`, `past` |
//!
//! These modules read and elect. [`klamm_plan::admission`] has the decisions that need no request.
//!
//! `watch` reads the broker's log ends, and `activity` decides whether they prove it idle.
//! `search` chooses the partition of the trial, and `examine` elects and watches it. Unless the
//! broker is admitted, `take_back` returns that partition at once: after `replica.lag.time.max.ms`,
//! the broker would be alone in its ISR, and no other replica could be elected. The command
//! then drains a failed broker.

mod activity;
mod compare;
mod drains;
mod examine;
pub(super) mod followers;
mod past;
mod result;
mod sample;
mod screen;
mod search;
pub(super) mod standing;
mod take_back;
mod terms;
mod transactions;
mod trial;
mod untested;
mod watch;

use std::time::Duration;

pub use klamm_plan::admission::AdmissionStep;
pub(super) use klamm_plan::admission::MAX_GAP;
use klamm_plan::admission::Traffic;
use klamm_plan::{Cluster, Ground, Partition, View};

use self::compare::compare_listeners;
pub use self::compare::defaults::ShortRetention;
pub(super) use self::compare::defaults::{find_short_retentions, retain_inherited};
pub(super) use self::compare::{Comparison, Finding, Part, Role, compare, logs};
pub(super) use self::drains::DrainRecord;
use self::examine::examine;
pub use self::result::{Admission, AdmissionResult, Deferral};
pub(super) use self::screen::{
    Incoming, RETRY_PAUSE, incoming, incoming_of, is_comparable, is_in_outage, screen,
    screen_settings, split_by_urgency, successors,
};
use self::search::Search;
pub(super) use self::terms::{Policy, Replicas, Terms, passed_replicas};
pub(super) use self::trial::Trial;
use self::untested::NoTrial;
pub(super) use self::watch::TrafficWatch;
use crate::leadership::LeadershipError;
use crate::{Admin, BrokerId, TopicPartition};

type SteadyProof = klamm_plan::admission::SteadyProof<TopicPartition>;

/// A broker that is to be given leadership, and the terms of its admission.
pub(super) struct Candidate {
    pub(super) broker: BrokerId,
    /// The partitions that it leads or is to lead.
    pub(super) partitions: Vec<TopicPartition>,
    /// The policy for its listeners, unless the command has compared those itself.
    pub(super) policy: Option<Policy>,
    pub(super) traffic: TrafficWatch,
    /// Whether a silent trial is followed by that of a steady partition.
    pub(super) tests_producers: bool,
    /// The time after which its partitions are idle, unless one has grown or a read has failed.
    pub(super) min_silence: Duration,
    /// The longest time for which an idle partition is tested, if one is.
    pub(super) idle_test: Option<Duration>,
    pub(super) doubt: Option<Doubt>,
}

/// A reason to distrust a broker. With one, only a passed trial admits it.
pub(super) enum Doubt {
    /// A trial without a result defers the broker, for this reason.
    Suspicion(String),
    /// Its running process has failed a trial of a roll. A trial without a result fails it again,
    /// because a roll repeats a deferred trial, and each one may stall a partition.
    FailedTrial,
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
    /// The trial of this partition has no result yet.
    Watching(&'a TopicPartition),
    /// The partition is being taken back to this state, or may have it because that has failed.
    TakingBack(&'a TopicPartition, &'a Partition),
    /// The trial of this partition has ended without a decision, so its election is open again.
    Reopened(&'a TopicPartition),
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
    let search = Search::start(admin, view, &mut candidate).await;

    let mut warnings = Vec::new();
    if let Some(policy) = &candidate.policy {
        let (comparison, suspicion) =
            probe_listeners(admin, view, &candidate, policy, &search).await;
        let decision = comparison.decide(candidate.broker, &policy.rules);
        if !decision.is_admitted() {
            return Ok(Some(decision));
        }
        warnings = decision.warnings;

        if let Some(suspicion) = suspicion {
            // The inter-broker listener appears broken. The trial must not wait for steady traffic,
            // because the ISRs of any partitions that the broker leads will soon shrink.
            candidate.tests_producers = false;
            candidate.doubt = Some(Doubt::Suspicion(suspicion.to_string()));
        }
    }

    let admission = Box::pin(examine(admin, command, candidate, search)).await?;
    Ok(admission.map(|admission| Admission {
        warnings,
        ..admission
    }))
}

/// Admits a [forced](Terms::forced) `broker` to its `partitions`, unless a listener is broken.
pub(super) async fn admit_forced(
    admin: &Admin,
    view: &View,
    broker: BrokerId,
    partitions: Vec<TopicPartition>,
    policy: Option<&Policy>,
) -> Admission {
    let mut warnings = Vec::new();
    if let Some(Policy { rules, .. }) = policy {
        let incoming = [(broker, partitions)].into();
        let comparison = compare_listeners(admin, view, &incoming, &rules.overrides, None);
        let decision = Box::pin(comparison).await.decide(broker, rules);
        if !decision.is_admitted() {
            return decision;
        }
        warnings = decision.warnings;
    }

    Admission {
        warnings,
        ground: Some(Ground::Forced),
        ..Admission::new(broker, AdmissionResult::Untested, "it is forced")
    }
}

/// Compares the listeners of `candidate` with those of the present leaders. The finding about the
/// listener that a trial is about to test is only a suspicion, and is returned separately.
async fn probe_listeners(
    admin: &Admin,
    view: &View,
    candidate: &Candidate,
    policy: &Policy,
    search: &Result<Search, NoTrial>,
) -> (Comparison, Option<Finding>) {
    // A trial with traffic decides about the inter-broker listener, because only a failed trial
    // allows a drain.
    let tested = match search {
        Ok(search) if search.has_traffic() => search.broker.inter_broker_listener().await,
        _ => None,
    };

    let incoming = [(candidate.broker, candidate.partitions.clone())].into();
    let tested = tested.as_deref();
    let comparison = compare_listeners(admin, view, &incoming, &policy.rules.overrides, tested);
    let mut comparison = Box::pin(comparison).await;

    let is_tested = |finding: &Finding| match finding {
        Finding::Listener { name, .. } => tested == Some(name),
        _ => false,
    };
    let position = comparison.findings.iter().position(is_tested);
    let suspicion = position.map(|index| comparison.findings.remove(index));
    (comparison, suspicion)
}

fn find<'c>(cluster: &'c Cluster, name: &TopicPartition) -> Option<&'c Partition> {
    cluster.partition(&name.topic, name.partition.0)
}
