//! The findings about the brokers that would take over after a stop.

use klamm_client::leadership::CheckOutcome;
use klamm_plan::advice::Action;

use crate::engines::leadership::{Procedure, caveats};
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
    let procedure = Procedure::of(refusal, &outcome.unfiltered().cluster)?;
    Some(Remedy {
        advice: procedure.advice(),
        commands: procedure.lines(),
    })
}

pub(super) fn warnings(outcome: &CheckOutcome) -> Vec<String> {
    outcome
        .successors
        .iter()
        .flat_map(|admission| admission.warnings.clone())
        .collect()
}

/// Returns a suffix for the closing line, if a strict check would refuse a successor.
pub(super) fn caveat(outcome: &CheckOutcome) -> String {
    caveats(&outcome.successors, &[].into())
}
