//! Reports how a paced command has tested its new leaders.

use klamm_client::BrokerId;
use klamm_client::leadership::{Admission, AdmissionResult, Event};
use serde::Serialize;
use tokio::sync::watch;

use crate::ui::command;
use crate::ui::errors::Problem;
use crate::ui::interrupt::{Interrupt, Interrupted};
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
