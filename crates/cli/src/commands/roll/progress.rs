//! The lines that `klamm roll` prints while it runs.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use klamm_client::leadership::{Admission, RollEvent, RollWait, WaitReason, Waiver};
use klamm_plan::{BrokerId, Gap, RollPhase, RollProgress, UnverifiedSet};

use super::advice::named;
use super::changes::Printed;
use super::waiver;
use crate::engines::leadership::{Trials, harm, warn_about_gaps};
use crate::ui::command::{self, flag};
use crate::ui::output::Output;
use crate::ui::progress::left_suffix;
use crate::ui::table::{plural, printable, reflowed};
use crate::ui::unverified;

/// How long a wait lasts before it is reported, and again.
const FIRST_REPORT: Duration = Duration::from_secs(2);
const REPORT_INTERVAL: Duration = Duration::from_secs(15);

/// A node that is not in sync after this long may have failed to start.
const SLOW_START: Duration = Duration::from_secs(60);

/// Prints a line for each event. Nothing is redrawn, because the restart command prints too.
pub(super) struct Progress<'a> {
    out: &'a Output,
    trials: &'a Trials<'a>,
    /// The brokers that have received leadership despite their settings or their logs.
    pub(super) differing: Vec<Admission>,
    /// The steps that this run has begun.
    pub(super) steps: Vec<BTreeSet<BrokerId>>,
    overall: RollProgress,
    election_time_left: Duration,
    warned: BTreeSet<String>,
    /// The missing evidence that has been printed.
    unverified: UnverifiedSet,
    changes: Printed,
    next_report: Instant,
    phase_started: Instant,
    /// The reason of the latest wait in this phase of a step.
    waiting_for: Option<WaitReason>,
    /// The remedy that was last printed in this phase.
    remedy: Vec<String>,
}

impl<'a> Progress<'a> {
    pub(super) fn new(trials: &'a Trials<'a>, out: &'a Output) -> Self {
        Self {
            out,
            trials,
            differing: Vec::new(),
            steps: Vec::new(),
            overall: RollProgress::default(),
            election_time_left: Duration::ZERO,
            warned: BTreeSet::new(),
            unverified: UnverifiedSet::default(),
            changes: Printed::default(),
            next_report: Instant::now(),
            phase_started: Instant::now(),
            waiting_for: None,
            remedy: Vec::new(),
        }
    }

    pub(super) fn update(&mut self, event: RollEvent) {
        let is_due = Instant::now() >= self.next_report;
        let (line, pause) = match event {
            RollEvent::Progress(overall) => {
                self.overall = overall;
                return;
            }
            RollEvent::ElectionTimeLeft(time) => {
                self.election_time_left = time;
                return;
            }
            RollEvent::Trial(_) => return self.trials.set_running(true),
            RollEvent::TrialEnded => return self.trials.set_running(false),
            RollEvent::Screened(admission) => return self.warn_about(admission),
            RollEvent::Restarting(step) => {
                let RollProgress { begun, total, .. } = self.overall;
                let left = time_left(self.overall);
                let line = format!("restarting {} ({begun} of {total}{left})", named(&step));
                self.steps.push(step);
                (line, FIRST_REPORT)
            }
            RollEvent::Draining(brokers) => {
                let names = Vec::from_iter(brokers.iter().map(|id| format!("broker {id}")));
                (format!("draining {}", names.join(", ")), FIRST_REPORT)
            }
            RollEvent::Restarted(id) => (format!("  node {id} has stopped"), FIRST_REPORT),
            RollEvent::Entered(id, RollPhase::InSync) => {
                (format!("  node {id} is back in sync"), FIRST_REPORT)
            }
            RollEvent::Compared(id, changes) => {
                for line in self.changes.add(id, changes) {
                    self.print(&format!("  {line}"));
                }
                return;
            }
            RollEvent::Finished(id) => (format!("  node {id} has passed its checks"), FIRST_REPORT),
            RollEvent::Electing { done: 0, total } => {
                let partitions = plural(total, "partition");
                let purpose = if self.trials.is_running() {
                    ", as a test"
                } else {
                    ""
                };
                let line = format!("  returning the leadership of {partitions}{purpose}");
                (line, FIRST_REPORT)
            }
            RollEvent::Electing { done, total } if is_due => {
                let left = left_suffix(self.election_time_left);
                (
                    format!("  {done} of {total} leaders elected{left}"),
                    REPORT_INTERVAL,
                )
            }
            RollEvent::WaitingFor(wait) if wait.reason == WaitReason::Reading && !is_due => return,
            RollEvent::WaitingFor(wait) => {
                // A setback may last for only one check.
                let previous = self.waiting_for.replace(wait.reason);
                let is_new =
                    previous.map_or(wait.reason == WaitReason::Degraded, |it| it != wait.reason);
                if is_due || is_new {
                    let is_overdue = self.phase_started.elapsed() > SLOW_START;
                    let hint = match wait.reason {
                        WaitReason::NotInSync if is_overdue => {
                            "; read its log, and press Ctrl-C to correct or revert the change"
                        }
                        WaitReason::NoSuccessor => "; --exclude-topic accepts this risk",
                        _ => "",
                    };
                    self.print(&format!("  waiting: {}{hint}", printable(&wait.detail)));
                    self.print_remedy(&wait);
                    self.next_report = Instant::now() + REPORT_INTERVAL;
                }
                return;
            }
            RollEvent::ForeignRestart(id) => {
                return self.out.warn(&format!(
                    "node {id} has returned, but this roll did not restart it; make sure that no \
                     other roll is running"
                ));
            }
            RollEvent::Unverified(item) if self.unverified.insert(&item) => {
                return unverified::warn(&[item], self.out);
            }
            RollEvent::Inconclusive(item) if self.unverified.insert(&item) => {
                return self.print_wrapped(&printable(&format!("  note: not verified: {item}")));
            }
            _ => return,
        };
        self.print(&line);
        self.phase_started = Instant::now();
        self.next_report = Instant::now() + pause;
        self.waiting_for = None;
        self.remedy.clear();
    }

    fn warn_about(&mut self, admission: Admission) {
        for warning in &admission.warnings {
            if self.warned.insert(warning.clone()) {
                self.out.warn(warning);
            }
        }
        if let Some(item) = admission.note()
            && self.warned.insert(item.to_string())
        {
            unverified::note(&[item], self.out);
        }
        let names: Vec<_> = admission.gaps.iter().map(Gap::name).collect();
        if self
            .warned
            .insert(format!("{} {names:?}", admission.broker))
        {
            warn_about_gaps(&admission.gaps, self.out);
        }
        if harm(&admission).is_some() {
            self.differing.retain(|it| it.broker != admission.broker);
            self.differing.push(admission);
        }
    }

    /// Says once what ends a wait for a stop.
    fn print_remedy(&mut self, wait: &RollWait) {
        let check_stop = command::klamm(&format!("check --stop {}", wait.node));
        let mut remedy = match (&wait.waiver, wait.reason) {
            (Some(Waiver::ExcludeTopics(topics)), _) => {
                let flags = Vec::from_iter(topics.iter().map(|it| flag("exclude-topic", it)));
                vec![
                    format!(
                        "to accept the outage, press Ctrl-C and continue with {}",
                        flags.join(" ")
                    ),
                    "to add replicas instead, follow this check:".to_owned(),
                    format!("  {check_stop}"),
                ]
            }
            (_, WaitReason::UnsafeStop) => vec![
                "if this lasts, follow these checks; the roll then continues by itself:".to_owned(),
                format!("  {}", command::klamm("check")),
                format!("  {check_stop}"),
            ],
            _ => Vec::new(),
        };
        remedy.extend(wait.waiver.as_ref().and_then(waiver::shortcut));

        if !remedy.is_empty() && remedy != self.remedy {
            for line in &remedy {
                self.print(&format!("    {}", printable(line)));
            }
            self.remedy = remedy;
        }
    }

    /// Prints prose, whose further lines on a terminal stay clear of the column of times.
    fn print_wrapped(&self, text: &str) {
        let Some(width) = self.out.talk_look().width else {
            return self.print(text);
        };

        let margin = " ".repeat("HH:MM:SSZ ".len());
        let lines = reflowed(text, width.saturating_sub(margin.len()));
        self.print(&lines.replace('\n', &format!("\n{margin}")));
    }

    fn print(&self, line: &str) {
        let time = Timestamp::now().strftime("%H:%M:%SZ");
        self.out.talk(&format!("{time} {line}"));
    }
}

/// Returns a clause with the remaining time, if it can be estimated.
pub(super) fn time_left(progress: RollProgress) -> String {
    let seconds = progress.remaining.unwrap_or_default().as_secs();
    let minutes = (seconds + 30) / 60;
    match seconds {
        0 => String::new(),
        1..90 => format!(", about {seconds} s left"),
        90..5_400 => format!(", about {minutes} min left"),
        _ => format!(", about {} h {} min left", minutes / 60, minutes % 60),
    }
}
