//! Applies the [policy for records](screen) to the changes of a run.

use std::collections::BTreeSet;

use klamm_plan::Obstacle;

use super::paced::{PacedWork, name_of, skip};
use crate::BrokerId;
use crate::leadership::admission::{Policy, incoming, is_comparable, screen};
use crate::leadership::{Admission, AdmissionStep, Event, LeadershipError};

/// Whether the refusal of its new leader rules out `change`.
pub(super) fn is_screened<W: PacedWork>(work: &W, change: &W::Change) -> bool {
    let is_comparable = |id| is_comparable(work.view(), &name_of::<W>(change), id);
    work.elects(change) && work.new_leader(change).is_some_and(is_comparable)
}

/// Screens the new leaders of a run that is strict, but not paced.
pub(super) async fn screen_unpaced<W: PacedWork>(
    work: &mut W,
    policy: &Policy,
    changes: &mut Vec<&W::Change>,
    notify: &mut impl FnMut(Event),
) -> Result<(), LeadershipError> {
    // A replica may join its ISR before a later wave.
    let mut brokers = BTreeSet::from_iter(changes.iter().filter_map(|it| work.new_leader(it)));
    brokers.retain(|&id| work.view().status(id).is_some());
    for broker in screen_changes(work, policy, &brokers, changes, notify).await? {
        skip(work, changes, broker, Obstacle::NotAdmitted(broker));
    }
    Ok(())
}

/// Screens `brokers` for the `changes` that elect them, and records the results in `work`. Returns
/// the refused brokers.
pub(super) async fn screen_changes<W: PacedWork>(
    work: &mut W,
    policy: &Policy,
    brokers: &BTreeSet<BrokerId>,
    changes: &[&W::Change],
    notify: &mut impl FnMut(Event),
) -> Result<BTreeSet<BrokerId>, LeadershipError> {
    let mut elections = Vec::new();
    for change in changes.iter().filter(|it| work.elects(it)) {
        let broker = work.new_leader(change).filter(|id| brokers.contains(id));
        elections.extend(broker.map(|id| (name_of::<W>(change), id)));
    }
    let (incoming, mut refusals) = (incoming(work.view(), elections), work.refusals());
    let screening = screen(work.admin(), work.view(), &incoming, policy, &mut refusals);
    let mut refused = BTreeSet::new();
    for admission in Box::pin(screening).await {
        let (broker, admissions) = (admission.broker, work.admissions());
        let known = admissions.iter().find(|it| it.broker == broker);
        if !admission.is_admitted() {
            refused.insert(broker);
        } else if let Some(step) = tolerated_step(&admission)
            && known.and_then(tolerated_step).is_none()
        {
            let key = admission.settings.first().copied();
            notify(Event::Differs { broker, step, key });
        }
        admission.merge_into(admissions);
    }
    if refusals != work.refusals() {
        work.save_refusals(refusals)?;
    }
    Ok(refused)
}

/// Returns the step at which a strict run would have refused an admitted broker.
fn tolerated_step(admission: &Admission) -> Option<AdmissionStep> {
    if !admission.settings.is_empty() {
        return Some(AdmissionStep::Settings);
    }
    admission
        .missing_records
        .as_ref()
        .map(|_| AdmissionStep::Logs)
}
