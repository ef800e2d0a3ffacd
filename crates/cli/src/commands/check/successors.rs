//! The findings about the brokers that would take over after a stop.

use klamm_client::leadership::CheckOutcome;
use klamm_plan::advice::Action;

use crate::engines::leadership::{self, Procedure, caveats};
use crate::engines::remedy::Remedy;

/// Returns the next step for a successor that a strict check has refused.
pub(super) fn remedy(outcome: &CheckOutcome, action: &Action) -> Option<Remedy> {
    let &Action::RepairSuccessor(broker) = action else {
        return None;
    };

    let refusal = outcome
        .successors
        .iter()
        .find(|admission| admission.broker == broker)?;
    let cluster = &outcome.unfiltered().cluster;
    let procedure = Procedure::of(refusal, cluster)?.without_record(cluster);
    Some(Remedy {
        advice: procedure.advice(),
        commands: procedure.lines(),
    })
}

pub(super) fn warnings(outcome: &CheckOutcome) -> Vec<String> {
    outcome
        .successors
        .iter()
        .flat_map(leadership::warnings)
        .collect()
}

/// Returns a suffix for the closing line, if a successor would delete or reject records.
pub(super) fn caveat(outcome: &CheckOutcome) -> String {
    caveats(&outcome.successors, &[].into())
}

/// Whether a strict check would refuse a successor for its settings or its logs.
pub(super) fn is_refusable(outcome: &CheckOutcome) -> bool {
    let mut successors = outcome.successors.iter();
    successors.any(|found| !found.settings.is_empty() || found.missing_records.is_some())
}
