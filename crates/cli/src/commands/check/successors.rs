//! The findings about the brokers that would take over after a stop.

use klamm_client::BrokerId;
use klamm_client::leadership::{AdmissionStep, CheckOutcome};
use klamm_plan::advice::Action;

use super::CheckArgs;
use crate::engines::leadership::{Procedure, caveats};
use crate::engines::remedy::Remedy;
use crate::ui::command;
use crate::ui::overrides;

/// Returns the next step for a successor that the check has refused.
pub(super) fn remedy(outcome: &CheckOutcome, action: &Action) -> Option<Remedy> {
    let &Action::RepairSuccessor(broker) = action else {
        return None;
    };

    let refusal = outcome
        .successors
        .iter()
        .find(|admission| admission.broker == broker)?;
    if refusal.step == Some(AdmissionStep::Listeners) {
        return Some(format!("correct the listeners of broker {broker}, and restart it.").into());
    }

    let procedure = Procedure::of(refusal, &outcome.unfiltered().cluster)?;
    let mut advice = procedure.advice();
    if refusal.is_admitted() {
        advice = format!(
            "if the partitions have a complete follower, it is enough to drain the brokers that are \
             to stop. Otherwise, {advice}"
        );
    }
    Some(Remedy {
        advice,
        commands: procedure.lines(),
    })
}

pub(super) fn warnings(outcome: &CheckOutcome) -> Vec<String> {
    let accepted = outcome.assessment.accepted.iter().map(ToString::to_string);
    let compared = outcome
        .successors
        .iter()
        .flat_map(|successor| successor.warnings.clone());
    accepted.chain(compared).collect()
}

/// Returns a suffix for the closing line, if a successor is accepted despite a fault.
pub(super) fn caveat(outcome: &CheckOutcome) -> String {
    let mut text = caveats(&outcome.successors, &[].into());
    if !outcome.assessment.accepted.is_empty() {
        text += "; warning: --force-broker has accepted a fault";
    }
    text
}

/// Returns this check with the overrides that would accept its problems, if there are any.
pub(super) fn alternative(outcome: &CheckOutcome, args: &CheckArgs) -> Option<Remedy> {
    let needed = outcome.accepted_by.as_ref()?;

    let nodes: Vec<_> = args.stop.iter().map(BrokerId::to_string).collect();
    let mut words = vec![format!("check --stop {}", nodes.join(","))];
    words.extend(args.evidence.strict.then(|| "--strict".to_owned()));
    words.extend(overrides::flags(&args.overrides.overrides()));
    words.extend(overrides::flags(needed));

    Some(Remedy {
        advice: format!("If you accept that {}:", overrides::losses(needed)),
        commands: vec![command::klamm(&words.join(" "))],
    })
}
