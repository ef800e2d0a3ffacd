//! Reports how a command has tested its new leaders.

use std::collections::BTreeSet;
use std::ops::Not;

use klamm_client::leadership::{
    Admission, AdmissionResult, AdmissionStep, Deferral, Event, Execution,
};
use klamm_client::{Admin, BrokerId};
use klamm_plan::{Cluster, Gap, UnjudgedReplica, View};
use serde::Serialize;
use tokio::sync::watch;

use super::Procedure;
use super::overrides::override_lines;
use super::records::{GRANT, numbered};
use crate::ui::errors::Problem;
use crate::ui::interrupt::{Interrupt, Interrupted};
use crate::ui::output::Output;
use crate::ui::pending::changing;
use crate::ui::progress::Progress;
use crate::ui::table::{named_brokers, plural};
use crate::ui::{command, saved_drains, unverified};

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
    #[serde(skip_serializing_if = "Not::not")]
    may_lose_records: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    incomplete_replicas: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unjudged_replicas: Vec<String>,
}

impl From<&Admission> for AdmissionRow {
    fn from(admission: &Admission) -> Self {
        let compacted = admission.compacted.iter().map(ToString::to_string);
        let incomplete: BTreeSet<_> = admission
            .gaps
            .iter()
            .map(Gap::name)
            .chain(compacted)
            .collect();
        Self {
            broker: admission.broker.0,
            result: admission.result.name(),
            detail: admission.detail.clone(),
            stranded: admission.stranded.as_ref().map(ToString::to_string),
            step: admission.step.map(AdmissionStep::name),
            warnings: admission.warnings.clone(),
            may_lose_records: admission.accepts_loss && admission.is_admitted(),
            incomplete_replicas: incomplete.into_iter().collect(),
            unjudged_replicas: admission
                .unjudged
                .iter()
                .map(UnjudgedReplica::name)
                .collect(),
        }
    }
}

/// Follows the trials of a run.
pub(crate) struct Trials<'a> {
    out: &'a Output,
    is_running: watch::Sender<bool>,
}

impl<'a> Trials<'a> {
    pub(crate) fn new(out: &'a Output) -> Self {
        let is_running = watch::Sender::new(false);
        Self { out, is_running }
    }

    /// Shows an event of the run.
    pub(crate) fn show(&self, event: Event, progress: &mut Progress<'a>) {
        if matches!(event, Event::Trial { .. } | Event::TrialEnded) {
            self.set_running(event != Event::TrialEnded);
        }
        progress.update(event);
    }

    pub(crate) fn is_running(&self) -> bool {
        *self.is_running.borrow()
    }

    /// Records that a trial has begun or ended.
    pub(crate) fn set_running(&self, is_running: bool) {
        self.is_running.send_replace(is_running);
    }

    /// Like [`Interrupt::race`], but the first signal lets a trial finish.
    pub(crate) async fn race<T>(
        &self,
        admin: &Admin,
        interrupt: &mut Interrupt,
        run: impl Future<Output = T>,
    ) -> Result<T, Interrupted> {
        changing(admin, self.out, self.finish_trial_on_signal(interrupt, run)).await
    }

    async fn finish_trial_on_signal<T>(
        &self,
        interrupt: &mut Interrupt,
        run: impl Future<Output = T>,
    ) -> Result<T, Interrupted> {
        let mut run = std::pin::pin!(run);
        let result = interrupt.race(&mut run).await;
        if result.is_err() && self.is_running() {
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

/// Warns of the `gaps` that a command has avoided or skipped, which are sorted by broker.
pub(crate) fn warn_about_gaps(gaps: &[Gap], out: &Output) {
    for gaps in gaps.chunk_by(|a, b| a.broker == b.broker) {
        out.warn(&format!(
            "{}. Run 'klamm check --gaps {}' for the repair",
            Gap::describe(gaps),
            gaps[0].broker
        ));
    }
}

/// Warns that the broker of `admission` is demoted, if it is, and prints its restore.
pub(crate) fn warn_about_demotion(admission: &Admission, out: &Output) {
    if let Some(file) = &admission.saved_in {
        let broker = admission.broker;
        out.warn(&format!(
            "broker {broker} stays last in some replica lists, because it was refused. After its \
             repair, restore it:"
        ));
        out.commands(&[saved_drains::restore_of(file)]);
    }
}

/// Warns of the unfit followers that a plan puts last, unless it also refuses their broker.
pub(crate) fn warn_about_unfit(execution: &Execution, out: &Output) {
    for result in &execution.followers {
        let is_refusal = |other: &Admission| other.broker == result.broker && other.has_objection();
        if execution.admissions.iter().any(is_refusal) {
            continue;
        }

        if execution.plan.is_handover() && !execution.plan.is_restore() {
            out.warn(&format!(
                "{}. This drain avoids such a replica once it has found it; see docs/guides/refused-broker.md",
                result.describe_unfit()
            ));
        } else {
            out.warn(&result.sort_warning());
        }
    }
}

/// Names the brokers that have received their leaderships without a test, or despite a difference.
pub(crate) fn note_untested(admissions: &[Admission], out: &Output) {
    for admission in admissions {
        admission
            .warnings
            .iter()
            .for_each(|warning| out.warn(warning));
        unverified::note(admission.note().as_slice(), out);
        if admission.result == AdmissionResult::Untested {
            out.note(&admission.to_string());
        }
    }
}

/// Shows what the comparison of a dry run or a prompt has found.
pub(crate) fn warn_about_preview(admissions: &[Admission], out: &Output) {
    for admission in admissions {
        admission
            .warnings
            .iter()
            .for_each(|warning| out.warn(warning));
        unverified::note(admission.note().as_slice(), out);
        warn_about_gaps(&admission.gaps, out);
        if !admission.is_admitted() {
            let Admission { broker, detail, .. } = admission;
            let condition = if admission.deferral == Some(Deferral::FailedRead) {
                " if this outlasts --wait"
            } else {
                ""
            };
            out.warn(&format!(
                "a run would refuse broker {broker}{condition}: {detail}"
            ));
        }
        let broker = admission.broker;
        if admission.deletes_as_follower() {
            out.warn(&format!(
                "broker {broker} also deletes records as a follower, so correcting it is not enough; \
                 see \"A broker that lacks records\" in docs/guides/refused-broker.md"
            ));
        }
    }
}

/// Returns the `elected` brokers that no trial has seen accept the producers' records, except those
/// that need no remark in the last line.
pub(crate) fn untested(
    elected: impl Iterator<Item = BrokerId>,
    proven: &BTreeSet<BrokerId>,
    admissions: &[Admission],
) -> BTreeSet<BrokerId> {
    let mut untested: BTreeSet<_> = elected.collect();
    untested.retain(|id| {
        let Some(admission) = admissions.iter().find(|admission| admission.broker == *id) else {
            return !proven.contains(id);
        };

        match admission.result {
            AdmissionResult::Compared => !proven.contains(id),
            // `note_untested` has named it, with the reason.
            AdmissionResult::Untested => false,
            _ => !admission.has_accepted_records,
        }
    });
    untested
}

/// Returns the brokers that are known to work as leaders in `cluster`.
pub(crate) fn proven_leaders(cluster: &Cluster) -> BTreeSet<BrokerId> {
    View::new(cluster.clone()).proven_leaders(|_, _| true)
}

/// Returns the end of a command's last line: the brokers that were admitted despite their settings
/// or their logs, and those that are `untested`.
pub(crate) fn caveats(admissions: &[Admission], untested: &BTreeSet<BrokerId>) -> String {
    let mut text = String::new();
    for admission in admissions {
        if let Some(harm) = harm(admission).filter(|_| admission.is_admitted()) {
            text += &format!("; warning: {harm}");
        }
    }
    if !untested.is_empty() {
        text += &format!("; no producer trial on {}", named_brokers(untested));
    }
    text
}

/// Describes the worst that a broker does to records, if it does anything.
pub(crate) fn harm(admission: &Admission) -> Option<String> {
    let broker = admission.broker;
    if !admission.settings.is_empty() {
        let keys = admission.settings.join(", ");
        return Some(format!(
            "broker {broker} deletes or rejects records ({keys})"
        ));
    }
    admission
        .accepts_loss
        .then(|| format!("electing broker {broker} deletes records"))
}

/// Explains why a broker or its replicas were refused: first the repair, and then the override
/// with which any command accepts it. `cluster` is the state after the run, and `last_step` follows
/// the broker's restore.
pub(crate) fn refusal_problem(
    admission: &Admission,
    cluster: &Cluster,
    last_step: Option<&'static str>,
) -> Problem {
    let broker = admission.broker;
    let problem = if !admission.is_admitted() {
        Problem::failure(format!("broker {broker} was not admitted as a leader"))
            .because(&admission.detail)
    } else if admission.gaps.is_empty() {
        Problem::failure(format!(
            "broker {broker} is still last in some replica lists"
        ))
        .because(&admission.detail)
    } else {
        let partitions = plural(admission.gaps.len(), "partition");
        Problem::failure(format!("broker {broker} was not elected for {partitions}"))
            .because(Gap::describe(&admission.gaps))
    };
    if let Some(procedure) = Procedure::of(admission, cluster) {
        let mut procedure = procedure.with_override(admission);
        procedure.last_step = last_step;
        return procedure.add_to(problem);
    }

    if let Some(file) = admission
        .saved_in
        .as_ref()
        .filter(|_| admission.stranded.is_none())
    {
        let taken_back = match admission.result {
            AdmissionResult::Failed => format!("{}, and ", taken_back(admission)),
            _ => String::new(),
        };
        let next = format!(
            "{taken_back}the broker stays drained; {}. See docs/guides/refused-broker.md. This command then \
             checks it again, and restores its leaders:",
            repair(admission)
        );
        let mut lines = vec![saved_drains::restore_of(file)];
        if admission.step == Some(AdmissionStep::EarlierTrial) {
            lines.extend(override_lines(admission));
        }
        return problem.next(next).commands(lines);
    }

    let (next, mut lines) = advise(admission, cluster);
    lines.extend(override_lines(admission));
    problem.next(next).commands(lines)
}

/// Returns the next step and its commands, for a broker whose settings and logs have no fault.
fn advise(admission: &Admission, cluster: &Cluster) -> (String, Vec<String>) {
    let broker = admission.broker;
    if let Some(partition) = stranded_partition(admission, cluster) {
        let urgency = match admission.step {
            Some(AdmissionStep::Producers) => format!("because it still leads {partition}"),
            _ => {
                format!("before the ISR of {partition} shrinks, by default 30 s after its election")
            }
        };
        return (
            format!("urgent: drain the broker {urgency}:"),
            drain_and_repair(admission),
        );
    }

    let repair = repair(admission);
    if admission.result == AdmissionResult::Failed {
        let taken_back = taken_back(admission);
        if !cluster.prefers(broker) {
            let next = format!("{repair}, and then repeat this command. {taken_back}");
            return (next, Vec::new());
        }
        let next = format!(
            "{taken_back}. Drain broker {broker} now, because Kafka's rebalancer can elect it:"
        );
        return (next, drain_and_repair(admission));
    }

    let next = match admission.step {
        Some(AdmissionStep::Listeners) => format!("{repair}, and then repeat this command"),
        None if admission.deferral == Some(Deferral::MissingPermission) => {
            format!("{GRANT}, remove any other cause above, and repeat this command")
        }
        None if admission.deferral == Some(Deferral::FailedRead) => {
            "check the broker on which the read has failed, and repeat this command".to_owned()
        }
        _ => format!(
            "run 'klamm check', remove the cause, and repeat this command. If a follower does not \
             fetch, check its connection to the inter-broker listener of broker {broker}"
        ),
    };
    (next, Vec::new())
}

/// Says that a failed trial has been undone.
fn taken_back(admission: &Admission) -> &'static str {
    match admission.step {
        Some(AdmissionStep::Replication) => {
            "klamm has taken the broker's trial back, which loses the acks=1 records that it accepted"
        }
        _ => "klamm has taken the broker's trial back",
    }
}

/// Returns the steps for a broker that has failed its trial, and that Kafka could elect again.
fn drain_and_repair(admission: &Admission) -> Vec<String> {
    let broker = admission.broker;
    let drain = command::klamm(&format!("drain {broker}"));
    let restore = saved_drains::restore_command(&[broker].into());

    numbered(vec![
        (format!("drain broker {broker}"), vec![drain]),
        (repair(admission).to_owned(), Vec::new()),
        (
            "restore it while producers are writing, which tests it again".to_owned(),
            vec![restore],
        ),
    ])
}

/// Names a partition that may accept no writes, because a refused broker still leads it.
fn stranded_partition(admission: &Admission, cluster: &Cluster) -> Option<String> {
    if let Some(partition) = &admission.stranded {
        return Some(partition.to_string());
    }
    if admission.result != AdmissionResult::Failed {
        return None;
    }

    // A run takes back only its own trial, and not that of an earlier run that was killed.
    let (name, _, partition) = cluster.partitions().find(|(.., partition)| {
        partition.leader == Some(admission.broker) && partition.replicas.len() > 1
    })?;
    Some(format!("{name}-{}", partition.index))
}

/// Returns the usual remedy for the fault of a refused broker.
fn repair(admission: &Admission) -> &'static str {
    match admission.step {
        Some(AdmissionStep::Listeners) => {
            "correct its advertised listeners, certificate or firewall"
        }
        Some(AdmissionStep::Producers) => {
            "read the producers' errors, and correct the broker's authentication, ACLs or limits"
        }
        _ if admission.saved_in.is_some() && admission.result != AdmissionResult::Failed => {
            "repair the fault that the earlier run has reported"
        }
        _ => "correct its inter-broker address, certificate or firewall",
    }
}
