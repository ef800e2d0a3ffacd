//! Drains the brokers that have failed their trial, in this paced run or in an earlier one.

use std::collections::BTreeSet;

use klamm_plan::{DrainReason, Obstacle, Partition};

use super::PacedWork;
use crate::BrokerId;
use crate::leadership::admission::Terms;
use crate::leadership::moves::evacuation::Evacuation;
use crate::leadership::moves::find;
use crate::leadership::{Admission, AdmissionResult, Execution, Outcome};

/// Completes the drains of brokers that still lead a partition which the file lists. Their
/// followers may be stalled, and then no election gets as far as their admission.
pub(super) async fn complete_drains(work: &mut impl PacedWork, terms: &Terms) {
    let listed = work
        .drains()
        .map(|record| record.listed())
        .unwrap_or_default();
    let leaders: BTreeSet<_> = listed
        .iter()
        .filter_map(|(topic, index)| work.view().cluster.partition(topic, *index)?.leader)
        .collect();

    let refused: Vec<_> = work
        .admissions()
        .iter()
        .map(|refusal| refusal.broker)
        .collect();
    for broker in refused {
        if leaders.contains(&broker) {
            drain_refused(work, terms, broker).await;
        }
    }
}

/// Drains a broker that has failed, if the run has a file for that, and notes the result in the
/// broker's admission.
pub(super) async fn drain_refused(work: &mut impl PacedWork, terms: &Terms, broker: BrokerId) {
    let result = refusal_of(work, broker).result;
    let reason = match result {
        AdmissionResult::Failed => DrainReason::FailedTrial,
        // The file keeps its more serious reason.
        AdmissionResult::Drained => DrainReason::Maintenance,
        _ => return,
    };

    let admin = work.admin().clone();
    let latest = work.view().clone();
    let Some(record) = work.drains().filter(|_| terms.policy.is_some()) else {
        return;
    };

    let listed = record.listed();
    let is_selected = |topic: &str, partition: &Partition| {
        if result == AdmissionResult::Failed || partition.leader != Some(broker) {
            return true;
        }

        // This run completes an interrupted drain, and the broker may have been repaired since. It
        // loses only the leaderships that the file lists already.
        listed.contains(&(topic.into(), partition.index))
    };
    let evacuation = Evacuation {
        brokers: [broker].into(),
        reason,
        is_urgent: true,
        lagging: BTreeSet::new(),
        unverified: BTreeSet::new(),
    };
    let drained = evacuation.run(&admin, record, &latest, is_selected).await;

    let refusal = refusal_of(work, broker);
    let omission = match drained {
        Ok(Some(execution)) => {
            first_omission(&execution).or_else(|| still_stranded(&execution, refusal))
        }
        Ok(None) => None,
        Err(error) => Some(error.to_string()),
    };
    match omission {
        Some(cause) => refusal.detail += &format!("; its drain is incomplete: {cause}"),
        None => refusal.stranded = None,
    }
}

/// Describes a partition that a drain should have changed, but has not.
fn first_omission(execution: &Execution) -> Option<String> {
    for (change, outcome) in execution.plan.moves().iter().zip(&execution.outcomes) {
        // A partition with one replica needs no follower.
        let is_excused = *outcome == Outcome::Skipped(Obstacle::NoOtherReplica);
        if !is_excused && !execution.is_settled(change, outcome) {
            return Some(Execution::describe_omission(change, outcome));
        }
    }
    None
}

/// Describes the partition of the trial if the broker still leads it. A drain leaves out a
/// partition whose only successor is unfit.
fn still_stranded(execution: &Execution, refusal: &Admission) -> Option<String> {
    let name = refusal.stranded.as_ref()?;
    let leader = find(&execution.after, name)?.leader?;
    (leader == refusal.broker).then(|| format!("{name}: no other replica may lead it"))
}

pub(super) fn is_refused(work: &mut impl PacedWork, broker: BrokerId) -> bool {
    work.admissions()
        .iter()
        .any(|admission| admission.broker == broker && !admission.is_admitted())
}

fn refusal_of(work: &mut impl PacedWork, broker: BrokerId) -> &mut Admission {
    work.admissions()
        .iter_mut()
        .find(|admission| admission.broker == broker)
        .expect("the refusal has been recorded")
}
