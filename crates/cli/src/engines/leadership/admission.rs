//! Reports how a paced command has tested its new leaders.

use klamm_client::BrokerId;
use klamm_client::leadership::{Admission, AdmissionResult, AdmissionStep, Event};
use serde::Serialize;
use tokio::sync::watch;

use crate::ui::command;
use crate::ui::errors::Problem;
use crate::ui::interrupt::{Interrupt, Interrupted};
use crate::ui::output::Output;
use crate::ui::progress::Progress;

/// An element of the JSON key `admissions`.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct AdmissionRow {
    broker: i32,
    result: &'static str,
    detail: String,
    stranded: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    step: Option<&'static str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

impl From<&Admission> for AdmissionRow {
    fn from(admission: &Admission) -> Self {
        Self {
            broker: admission.broker.0,
            result: admission.result.name(),
            detail: admission.detail.clone(),
            stranded: admission.stranded.as_ref().map(ToString::to_string),
            step: admission.step.map(AdmissionStep::name),
            warnings: admission.warnings.clone(),
        }
    }
}

/// Follows the trials of a run that may be paced.
pub(crate) struct Trials<'a> {
    out: &'a Output,
    is_running: watch::Sender<bool>,
}

impl<'a> Trials<'a> {
    pub(crate) fn new(out: &'a Output) -> Self {
        let is_running = watch::Sender::new(false);
        Self { out, is_running }
    }

    /// Shows an event of the run. An urgent drain cannot wait for the final report.
    pub(crate) fn show(&self, event: Event, progress: &mut Progress<'a>) {
        match event {
            Event::Trial { .. } | Event::TrialEnded => {
                self.is_running.send_replace(event != Event::TrialEnded);
            }
            Event::Differs { broker, step, .. } => {
                *progress = Progress::new(self.out);
                let harm = match step {
                    AdmissionStep::Settings => "would delete or reject records",
                    _ => "has a broken listener",
                };
                self.out.warn(&format!(
                    "broker {broker} {harm}, and is elected nevertheless; to refuse it, interrupt \
                     this command and add --strict"
                ));
            }
            Event::Stranded { broker, .. } => {
                // This erases the progress line.
                *progress = Progress::new(self.out);
                self.out.warn(&format!(
                    "urgent: a partition that broker {broker} now leads may accept no acks=all \
                     writes; run 'klamm {}' before its ISR shrinks",
                    drain_args(broker)
                ));
            }
            _ => {}
        }
        progress.update(event);
    }

    /// Like [`Interrupt::race`], but the first signal lets a trial finish.
    pub(crate) async fn race<T>(
        &self,
        interrupt: &mut Interrupt,
        run: impl Future<Output = T>,
    ) -> Result<T, Interrupted> {
        let mut run = std::pin::pin!(run);
        let result = interrupt.race(&mut run).await;
        if result.is_err() && *self.is_running.borrow() {
            self.out.warn(
                "stopping after the broker's trial, because its partition may have to be taken \
                 back; a second signal stops at once",
            );
            let (mut second, mut is_running) = (Interrupt::new(), self.is_running.subscribe());
            tokio::select! {
                biased;
                _ = is_running.wait_for(|it| !it) => {}
                _ = second.race(run) => {}
            }
        }
        result
    }
}

/// Names the brokers that have received their leaderships without a test, or despite a difference.
pub(crate) fn note_untested(admissions: &[Admission], out: &Output) {
    for admission in admissions {
        admission.warnings.iter().for_each(|it| out.warn(it));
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
    let repair = repair(admission);
    match (&admission.stranded, admission.result, admission.step) {
        (Some(partition), _, step) => {
            let urgency = match step {
                Some(AdmissionStep::Producers) => format!("because it still leads {partition}"),
                _ => format!(
                    "before the ISR of {partition} shrinks, by default 30 s after its election"
                ),
            };
            let next = format!(
                "urgent: drain the broker {urgency}. Then {repair}, and restore that plan with --pace"
            );
            (problem.next(next)).commands(vec![command::klamm(&drain_args(broker))])
        }
        (None, AdmissionResult::Failed, Some(AdmissionStep::Replication)) => problem.next(format!(
            "{repair}, and then repeat this command. klamm has taken the partition back, which \
             loses the acks=1 records that the broker accepted"
        )),
        (None, AdmissionResult::Failed, _) => problem.next(format!(
            "{repair}, and then repeat this command. klamm has taken the partition back"
        )),
        (None, _, Some(AdmissionStep::Listeners)) => problem.next(format!(
            "{repair}, and then repeat this command. If no client uses that listener, omit \
             --strict, or use the flag --exclude-listener of an election"
        )),
        (None, _, Some(_)) => problem
            .next(
                "give both brokers the same value, or give the topic its own. Omit --strict only \
                 if you intend that effect. If this broker has deleted records by mistake, drain \
                 it first, because it must copy them again before it leads; see \
                 docs/reference/admission.md",
            )
            .commands(vec![command::klamm(&drain_args(broker))]),
        (None, _, None) => problem.next(format!(
            "run 'klamm check', and check that all brokers can connect to the inter-broker \
             listener of broker {broker}; then repeat this command"
        )),
    }
}

/// Returns the usual remedy for the fault of a refused broker.
pub(crate) fn repair(admission: &Admission) -> &'static str {
    match admission.step {
        Some(AdmissionStep::Listeners) => {
            "correct its advertised listeners, certificate or firewall"
        }
        Some(AdmissionStep::Producers) => {
            "read the producers' errors, and correct the broker's authentication, ACLs or limits"
        }
        _ if admission.result == AdmissionResult::Drained => {
            "repair the fault that the earlier run has reported"
        }
        _ => "correct its inter-broker address, certificate or firewall",
    }
}

fn drain_args(broker: BrokerId) -> String {
    format!("drain {broker} --plan drain-{broker}.json")
}
