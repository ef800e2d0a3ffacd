//! Reports how a paced command has tested its new leaders.

use klamm_client::BrokerId;
use klamm_client::leadership::{Admission, AdmissionResult, Event};
use serde::Serialize;

use crate::ui::command;
use crate::ui::errors::Problem;
use crate::ui::output::Output;
use crate::ui::progress::Progress;

/// The usual causes of a failed trial.
pub(crate) const REPAIR: &str = "correct its inter-broker address, certificate or firewall";

/// An element of the JSON key `admissions`.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct AdmissionRow {
    broker: i32,
    result: &'static str,
    detail: String,
    stranded: Option<String>,
}

impl From<&Admission> for AdmissionRow {
    fn from(admission: &Admission) -> Self {
        Self {
            broker: admission.broker.0,
            result: admission.result.name(),
            detail: admission.detail.clone(),
            stranded: admission.stranded.as_ref().map(ToString::to_string),
        }
    }
}

/// Shows an event of a run that may be paced. An urgent drain cannot wait for the final report.
pub(crate) fn show_event<'a>(event: Event, progress: &mut Progress<'a>, out: &'a Output) {
    let Event::Stranded { broker, .. } = event else {
        return progress.update(event);
    };
    // This erases the progress line.
    *progress = Progress::new(out);
    out.warn(&format!(
        "urgent: a partition that broker {broker} now leads accepts no acks=all writes; run \
         'klamm {}' before its ISR shrinks",
        drain_args(broker)
    ));
}

/// Names the brokers that have received their leaderships without a test.
pub(crate) fn note_untested(admissions: &[Admission], out: &Output) {
    for admission in admissions {
        if admission.result == AdmissionResult::Untested {
            out.note(&admission.to_string());
        }
    }
}

/// Explains why a broker was not admitted.
pub(crate) fn refusal_problem(admission: &Admission) -> Problem {
    let broker = admission.broker;
    let problem = Problem::failure(format!("broker {broker} was not admitted as a leader"))
        .because(&admission.detail);
    match (&admission.stranded, admission.result) {
        (Some(partition), _) => problem
            .next(format!(
                "urgent: drain the broker before the ISR of {partition} shrinks, by default 30 s \
                 after its election. Then {REPAIR}, and restore that plan with --pace"
            ))
            .commands(vec![command::klamm(&drain_args(broker))]),
        (None, AdmissionResult::Failed) => problem.next(format!(
            "{REPAIR}, and then repeat this command. klamm has taken the partition back, which \
             loses the acks=1 records that the broker accepted"
        )),
        (None, _) => problem.next(format!(
            "run 'klamm check', and check that all brokers can connect to the inter-broker \
             listener of broker {broker}; then repeat this command"
        )),
    }
}

fn drain_args(broker: BrokerId) -> String {
    format!("drain {broker} --plan drain-{broker}.json")
}
