//! Applies the [policy for records](screen) to the changes of a run.
//!
//! [`screen_run`] precedes the first change of every plan. Every run also
//! screens the new leaders of each wave, unless that first result still holds.
//!
//! A trial takes long enough for another broker to restart, so the run then screens the remaining
//! new leaders again. A refusal at that point does not undo the earlier changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{BrokerState, BrokerStatus, Effect, Obstacle};
use tokio::time::{Instant, sleep_until};

use super::health::{Gate, Stage};
use super::paced::{PacedWork, name_of};
use crate::BrokerId;
use crate::leadership::admission::{
    Policy, RETRY_PAUSE, Replicas, Terms, incoming, is_comparable, passed_replicas, screen,
};
use crate::leadership::read::view::Scope;
use crate::leadership::{Admission, Event, LeadershipError};
use crate::raw::Deadline;

/// Limits how long a run repeats the screenings whose refusal may not last.
pub(super) struct Retries {
    wait: Duration,
    /// Set at the first retry.
    deadline: Option<Deadline>,
}

/// The brokers that are refused or have gaps, each with its admission.
pub(super) type Objections = BTreeMap<BrokerId, Admission>;

/// The result of [`screen_changes`].
pub(super) struct Screening {
    pub(super) objections: Objections,
    /// The other compared replicas.
    passed: Replicas,
    /// Whether the run has paused, and must screen the other brokers again on a new view.
    pub(super) must_repeat: bool,
}

impl Retries {
    pub(super) fn new(gate: &Gate) -> Self {
        Self {
            wait: gate.wait_left(),
            deadline: None,
        }
    }

    /// Returns the time from the start of one screening to the next, unless the wait is over.
    fn next_interval(&mut self) -> Option<Duration> {
        let deadline = self.deadline.get_or_insert(Deadline::after(self.wait));
        (!deadline.is_over()).then(|| RETRY_PAUSE.min(deadline.left()))
    }
}

/// Compares every broker that `changes` promote, before any of them is made. Removes the changes
/// that this rules out, and returns the replicas that have passed.
pub(super) async fn screen_run<W: PacedWork>(
    work: &mut W,
    policy: &Policy,
    gate: &mut Gate,
    terms: &Terms,
    changes: &mut Vec<&W::Change>,
    notify: &mut impl FnMut(Event),
) -> Result<Replicas, LeadershipError> {
    // Any other run screens such a broker once it has responded.
    if gate.is_strict() {
        Box::pin(await_addresses(work, gate, terms, changes, notify)).await?;
    }

    let mut retries = Retries::new(gate);
    loop {
        skip_changes(work, changes, missing_successor);

        // Every running broker is screened now, because it may join an ISR before a later wave.
        let brokers: BTreeSet<_> = changes
            .iter()
            .filter_map(|change| work.new_leader(change))
            .filter(|&id| work.view().status(id).is_some())
            .collect();

        let has_urgent_change = changes
            .iter()
            .any(|change| is_urgent(work, change) && !work.is_blocked(change));
        let retries = (!has_urgent_change).then_some(&mut retries);

        let screening = screen_changes(work, policy, retries, &brokers, changes, notify).await?;
        skip_changes(work, changes, |work, change| {
            ruled_out(work, &screening.objections, change)
        });
        if !screening.must_repeat {
            return Ok(screening.passed);
        }

        let everything = Scope::Everything.into();
        Box::pin(work.observe(Stage::BeforeWave, &everything)).await?;
    }
}

/// Whether the new leader of `change` is compared for it.
pub(super) fn is_screened<W: PacedWork>(work: &W, change: &W::Change) -> bool {
    let is_comparable = |id| is_comparable(work.view(), &name_of::<W>(change), id);
    work.effect(change) == Some(Effect::Promotes)
        && work.new_leader(change).is_some_and(is_comparable)
}

/// Returns why `change` has no successor to compare. Kafka's rebalancer would elect the new first
/// replica as soon as it is in sync.
pub(super) fn missing_successor<W: PacedWork>(work: &W, change: &W::Change) -> Option<Obstacle> {
    match work.effect(change)? {
        Effect::LacksSuccessor(obstacle) => Some(obstacle),
        _ => None,
    }
}

/// Returns the obstacle of `change` after a comparison with these `objections`.
pub(super) fn ruled_out<W: PacedWork>(
    work: &W,
    objections: &Objections,
    change: &W::Change,
) -> Option<Obstacle> {
    if let Some(broker) = work.new_leader(change)
        && let Some(objection) = objections.get(&broker)
        && is_screened(work, change)
        && let Some(obstacle) = objection.obstacle(work.view(), &name_of::<W>(change))
    {
        return Some(obstacle);
    }

    let mut refusals = objections.values();
    let refusal = refusals.find(|objection| work.is_held_back(change, objection))?;
    (!is_urgent(work, change)).then_some(Obstacle::NotAdmitted(refusal.broker))
}

/// Whether `change` elects a leader for a partition that has no working one.
fn is_urgent<W: PacedWork>(work: &W, change: &W::Change) -> bool {
    work.elects(change) && !work.must_wait(change)
}

/// Lets `gate` wait for the new leaders that have a bad address, because they cannot be screened
/// before its repair. The gate of a strict run fails once its wait is over.
async fn await_addresses<W: PacedWork>(
    work: &mut W,
    gate: &mut Gate,
    terms: &Terms,
    changes: &[&W::Change],
    notify: &mut impl FnMut(Event),
) -> Result<(), LeadershipError> {
    let mut held = changes.to_vec();
    held.retain(|change| {
        let broker = work
            .new_leader(change)
            .and_then(|id| work.view().brokers.get(&id));
        work.elects(change) && broker.is_some_and(BrokerState::has_bad_address)
    });

    while !held.is_empty() {
        let reading = gate.read(work, &held, &BTreeSet::new(), notify).await?;
        gate.take_ready(work, terms, reading, &mut held, notify)
            .await?;
    }
    Ok(())
}

/// Screens `brokers` for the `changes` that promote them, and records the final results in `work`.
pub(super) async fn screen_changes<W: PacedWork>(
    work: &mut W,
    policy: &Policy,
    retries: Option<&mut Retries>,
    brokers: &BTreeSet<BrokerId>,
    changes: &[&W::Change],
    notify: &mut impl FnMut(Event),
) -> Result<Screening, LeadershipError> {
    let mut elections = Vec::new();
    for change in changes {
        if work.effect(change) == Some(Effect::Promotes)
            && let Some(broker) = work.new_leader(change)
            && brokers.contains(&broker)
        {
            elections.push((name_of::<W>(change), broker));
        }
    }

    let started = Instant::now();
    let mut incoming = incoming(work.view(), elections);
    let mut refusals = work.refusals();
    let screening = screen(work.admin(), work.view(), &incoming, policy, &mut refusals);
    let mut results = Box::pin(screening).await;

    let transient = results.iter().find(|admission| admission.may_pass_later());
    let retry = transient.and_then(|found| Some((found.broker, retries?.next_interval()?)));
    if retry.is_some() {
        results.retain(|admission| !admission.is_admitted() && !admission.may_pass_later());
    }

    // A broker that does not respond has not been compared, and may respond before its election.
    let objections = objections_of(&results);
    let responds = |id| work.view().status(id).is_some_and(BrokerStatus::responds);
    incoming
        .retain(|&id, _| responds(id) && objections.get(&id).is_none_or(Admission::is_admitted));
    let passed = passed_replicas(&incoming, &results);

    for admission in results {
        admission.merge_into(work.admissions());
    }

    if refusals != work.refusals() {
        work.save_refusals(refusals)?;
    }

    if let Some((broker, interval)) = retry {
        notify(Event::AwaitingLogs { broker });
        sleep_until(started + interval).await;
    }

    Ok(Screening {
        objections,
        passed,
        must_repeat: retry.is_some(),
    })
}

/// Removes the `changes` for which `find_obstacle` returns one, and records them as skipped.
pub(super) fn skip_changes<W: PacedWork>(
    work: &mut W,
    changes: &mut Vec<&W::Change>,
    find_obstacle: impl Fn(&W, &W::Change) -> Option<Obstacle>,
) {
    changes.retain(|change| {
        let Some(obstacle) = find_obstacle(work, change) else {
            return true;
        };
        work.skip(change, obstacle);
        false
    });
}

/// Fails with the first of `admissions` that has refused its broker.
pub(super) fn require_admitted(admissions: &[Admission]) -> Result<(), LeadershipError> {
    match admissions.iter().find(|admission| !admission.is_admitted()) {
        Some(refusal) => Err(LeadershipError::NotAdmitted(Box::new(refusal.clone()))),
        None => Ok(()),
    }
}

pub(super) fn objections_of(admissions: &[Admission]) -> Objections {
    admissions
        .iter()
        .filter(|admission| admission.has_objection())
        .map(|admission| (admission.broker, admission.clone()))
        .collect()
}
