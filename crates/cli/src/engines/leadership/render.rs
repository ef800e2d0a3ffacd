//! Renders the results of `drain`, `restore`, `transfer`, `balance` and `apply`.
//! `docs/reference/plan-commands.md` specifies the JSON and plain output formats.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_client::leadership::{Execution, Outcome, PlanReport};
use klamm_client::{BrokerId, ErrorCode};
use klamm_plan::advice::is_internal_topic;
use klamm_plan::{Cluster, Move, Obstacle};
use serde::Serialize;

use super::load::LoadReport;
use super::{
    AdmissionRow, PartitionResult, caveats, obstacle_advice, proven_leaders, summarize_by_topic,
    untested,
};
use crate::ui::chart::{BrokerRow, chart};
use crate::ui::duration::Shown;
use crate::ui::output::Format;
use crate::ui::table::{
    Align, Cell, Look, Style, Table, closing, named_brokers, plural, printable, word, wrapped,
};

/// The maximum number of partitions listed under each reason for a skip or failure.
const MAX_NAMED: usize = 10;

#[derive(Default, Serialize)]
pub(super) struct Report<'a> {
    operation: &'static str,
    dry_run: bool,
    pub(super) interrupted: bool,
    counts: Counts,
    partitions: Vec<Row<'a>>,
    brokers: Vec<BrokerRow>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) load: Option<LoadReport>,
    /// The brokers that appeared drained, and that a balance gives leadership.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    refilled: BTreeSet<i32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    still_leading: Vec<StillLeading>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unverified: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    admissions: Vec<AdmissionRow>,
    #[serde(skip)]
    is_complete: bool,
    #[serde(skip)]
    caveats: String,
    /// The brokers of a drain that has left them no partition to lead.
    #[serde(skip)]
    vacated: BTreeSet<BrokerId>,
    /// Whether the remaining leaders are left to Kafka's shutdown, and so are no failure.
    #[serde(skip)]
    is_handover: bool,
}

/// A selected partition that a drained broker leads in the end, or may lead if it is hidden.
#[derive(Serialize)]
struct StillLeading {
    topic: String,
    partition: i32,
    broker: i32,
    hidden: bool,
}

#[derive(Default, Serialize)]
struct Counts {
    changed: usize,
    not_needed: usize,
    skipped: usize,
    failed: usize,
    unknown: usize,
    pending: usize,
}

#[derive(Serialize)]
struct Row<'a> {
    topic: &'a str,
    partition: i32,
    result: &'static str,
    reason: Option<&'static str>,
    detail: Option<String>,
    leader_before: Option<i32>,
    leader_after: Option<i32>,
    replicas_before: Vec<i32>,
    replicas_after: Vec<i32>,
    #[serde(skip)]
    outcome: &'a Outcome,
    #[serde(skip)]
    is_settled: bool,
}

impl<'a> Report<'a> {
    pub(super) fn empty(operation: &'static str, dry_run: bool) -> Self {
        Self {
            operation,
            dry_run,
            is_complete: true,
            ..Self::default()
        }
    }

    pub(super) fn new(run: &'a PlanReport, dry_run: bool) -> Self {
        let execution = &run.execution;
        let plan = &execution.plan;
        let mut report = Self::empty(
            if plan.is_restore() {
                "restore"
            } else {
                plan.operation().name()
            },
            dry_run,
        );
        report.brokers = BrokerRow::compare(
            &execution.before.leader_counts(),
            &execution.after.leader_counts(),
        );
        for (change, outcome) in plan.moves().iter().zip(&execution.outcomes) {
            let (leader_before, replicas_before) = observe(&execution.before, change);
            let (leader_after, replicas_after) = observe(&execution.after, change);
            let (reason, detail) = match outcome {
                Outcome::Skipped(obstacle) => (Some(obstacle.name()), Some(obstacle.to_string())),
                Outcome::Failed(error) => (error.code.name(), Some(error.to_string())),
                _ => (None, None),
            };
            report.partitions.push(Row {
                topic: &change.topic,
                partition: change.partition,
                result: report.counts.add(outcome),
                reason,
                detail,
                leader_before,
                leader_after,
                replicas_before,
                replicas_after,
                outcome,
                is_settled: execution.is_settled(change, outcome),
            });
        }
        for led in &run.remaining {
            report.still_leading.push(StillLeading {
                topic: led.partition.0.to_string(),
                partition: led.partition.1,
                broker: led.broker.0,
                hidden: led.is_hidden,
            });
        }
        let unverified = execution.view.unverified.iter();
        report.unverified = unverified.map(ToString::to_string).collect();
        report.admissions = execution.admissions.iter().map(Into::into).collect();
        report.caveats = caveats(&execution.admissions, &BTreeSet::new());
        report.is_handover = plan.is_handover();
        report.is_complete = run.is_complete;

        let drained = plan.drained();
        let has_drained = !dry_run && !plan.is_restore() && report.is_complete;
        if has_drained && execution.view.leaderships(&drained).is_empty() {
            report.vacated = drained;
        }
        report
    }

    /// Adds the caveats of a run to the last line.
    pub(super) fn add_caveats(&mut self, execution: &Execution) {
        let elected = self.moved().filter_map(|it| it.leader_after.map(BrokerId));
        let proven = proven_leaders(&execution.before);
        let untested = untested(elected, &proven, &execution.admissions);
        self.caveats = caveats(&execution.admissions, &untested);
    }

    /// Names those of the `drained` brokers that gain leadership.
    pub(super) fn add_refills(&mut self, drained: &BTreeSet<BrokerId>) {
        let elected = self.moved().filter_map(|row| row.leader_after);
        self.refilled = elected
            .filter(|&id| drained.contains(&BrokerId(id)))
            .collect();
    }

    /// Returns the partitions that the drained brokers still lead, if all should have moved.
    fn undrained(&self) -> &[StillLeading] {
        if self.is_handover {
            return &[];
        }
        &self.still_leading
    }

    /// Iterates over the partitions that have a new leader.
    fn moved(&self) -> impl Iterator<Item = &Row<'a>> {
        self.partitions.iter().filter(|row| row.has_new_leader())
    }

    pub(super) fn render(&self, format: Format, look: Look) -> String {
        match format {
            Format::Json => crate::ui::escape::json_line(self),
            Format::Plain => self.partitions.iter().map(Row::plain).collect(),
            Format::Table => {
                let mut sections = vec![
                    self.table(look),
                    chart(&self.brokers, look),
                    self.summary(look),
                ];
                sections.retain(|section| !section.is_empty());
                sections.join("\n")
            }
        }
    }

    /// Returns the text that precedes the confirmation prompt, unless there is nothing to confirm.
    /// The command first waits up to `wait` for replicas, which the forecast shows as skipped.
    pub(super) fn preview(mut self, wait: Duration, look: Look) -> Option<String> {
        if self.counts.not_needed == self.partitions.len() {
            return None;
        }
        let mut awaited: BTreeMap<_, usize> = BTreeMap::new();
        for row in &mut self.partitions {
            if !wait.is_zero()
                && let Outcome::Skipped(it) = row.outcome
                && (it.is_overridable()
                    || matches!(it, Obstacle::NotInSync(_) | Obstacle::Faulty(..)))
            {
                *awaited.entry(row.detail.take()).or_default() += 1;
                self.counts.skipped -= 1;
            }
        }
        let mut text = chart(&self.brokers, look) + "\n" + &self.loads(look) + &self.reasons(look);
        for (detail, &count) in &awaited {
            let line = format!(
                "{}: the command waits up to {} for it, and then changes {}",
                detail.as_deref().unwrap_or_default(),
                Shown(wait),
                plural(count, "partition")
            );
            text += &closing(&line, Style::Warn, look);
        }
        text += &self.totals();
        if let count @ 1.. = awaited.values().sum::<usize>() {
            text += &format!(", {count} after the wait");
        }
        Some(text)
    }

    pub(super) fn summary(&self, look: Look) -> String {
        let prefix = if self.dry_run { "dry run of " } else { "" };
        let style = if self.is_complete {
            Style::Bold
        } else {
            Style::Bad
        };
        let totals = closing(&format!("{prefix}{}", self.totals()), style, look);
        self.loads(look) + &self.reasons(look) + &totals
    }

    fn loads(&self, look: Look) -> String {
        let load = self.load.as_ref();
        load.map(|load| load.render(look)).unwrap_or_default()
    }

    fn table(&self, look: Look) -> String {
        let rows: Vec<_> = self
            .partitions
            .iter()
            .filter(|row| *row.outcome != Outcome::NotNeeded)
            .collect();
        if rows.is_empty() {
            return String::new();
        }

        let results: Vec<_> = rows.iter().map(|row| row.shown(self.dry_run)).collect();
        if let Some(summary) = summarize_by_topic(&results, look) {
            return summary;
        }

        let mut table = Table::new(&[
            ("PARTITION", Align::Text),
            ("RESULT", Align::Left),
            ("LEADER", Align::Left),
            ("REPLICAS", Align::Left),
        ]);
        let transition = |old: String, new: String| {
            if old == new {
                old
            } else {
                format!("{old} -> {new}")
            }
        };
        for (row, shown) in rows.into_iter().zip(results) {
            table.row(vec![
                row.name().into(),
                Cell::new(shown.result, shown.style),
                transition(leader(row.leader_before), leader(row.leader_after)).into(),
                transition(list(&row.replicas_before), list(&row.replicas_after)).into(),
            ]);
        }
        table.render(look)
    }

    /// Renders the skipped and failed partitions, grouped by reason. Each group includes advice for
    /// the operator.
    fn reasons(&self, look: Look) -> String {
        let mut rows: Vec<_> = self.partitions.iter().collect();
        rows.sort_by_key(|row| is_internal_topic(row.topic));

        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for row in rows {
            if let Some(detail) = &row.detail {
                groups
                    .entry((row.result, detail, advice(row)))
                    .or_default()
                    .push(row.name());
            }
        }
        let mut text = String::new();
        for ((result, detail, advice), names) in groups {
            let heading = format!("{} {result}: {detail}", plural(names.len(), "partition"));
            text += &group(&heading, names, advice, look);
        }
        text + &self.unexplained_leaders(look)
    }

    /// Renders the partitions that a drained broker still leads, unless their row says why.
    fn unexplained_leaders(&self, look: Look) -> String {
        let open = self.partitions.iter().filter(|row| !row.is_settled);
        let explained: BTreeSet<_> = open.map(|row| (row.topic, row.partition)).collect();
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for led in self.undrained() {
            if !explained.contains(&(&led.topic, led.partition)) {
                let name = format!("{}-{}", led.topic, led.partition);
                groups
                    .entry((led.broker, led.hidden))
                    .or_default()
                    .push(name);
            }
        }
        let mut text = String::new();
        for ((broker, is_hidden), names) in groups {
            let count = plural(names.len(), "partition");
            let (heading, advice) = if is_hidden {
                (
                    format!("broker {broker} may lead {count} that this user cannot describe"),
                    "grant DESCRIBE on these topics, or leave them out with --exclude-topic",
                )
            } else {
                (
                    format!(
                        "broker {broker} still leads {count}, created or elected since the plan"
                    ),
                    "repeat this command to move them",
                )
            };
            text += &group(&heading, names, advice, look);
        }
        text
    }

    fn totals(&self) -> String {
        let Counts {
            changed,
            not_needed,
            skipped,
            failed,
            unknown,
            pending,
        } = self.counts;
        let mut text = format!(
            "{}: {} {} ({})",
            self.operation,
            plural(changed, "partition"),
            if self.dry_run {
                "would change"
            } else {
                "changed"
            },
            plural(self.moved().count(), "new leader"),
        );
        let others = [
            (not_needed, "not needed"),
            (skipped, "skipped"),
            (failed, "failed"),
            (unknown, "unknown"),
            (pending, "pending"),
            (self.undrained().len(), "not drained"),
        ];
        for (count, label) in others.into_iter().filter(|&(count, _)| count > 0) {
            text += &format!(", {count} {label}");
        }
        if !self.vacated.is_empty() {
            let verb = if self.vacated.len() == 1 {
                "leads"
            } else {
                "lead"
            };
            text += &format!("; {} {verb} no partition", named_brokers(&self.vacated));
        }
        if !self.refilled.is_empty() {
            let brokers = self.refilled.iter().copied().map(BrokerId).collect();
            let verb = if self.dry_run { "would gain" } else { "gained" };
            text += &format!(
                "; {} appeared drained, and {verb} leadership",
                named_brokers(&brokers)
            );
        }
        text + &self.caveats
    }
}

impl Counts {
    /// Increments the counter for `outcome`, and returns the outcome's name in reports, such as
    /// "skipped".
    fn add(&mut self, outcome: &Outcome) -> &'static str {
        let (count, name) = match outcome {
            Outcome::Changed => (&mut self.changed, "changed"),
            Outcome::NotNeeded => (&mut self.not_needed, "not_needed"),
            Outcome::Skipped(_) => (&mut self.skipped, "skipped"),
            Outcome::Failed(_) => (&mut self.failed, "failed"),
            Outcome::Unknown => (&mut self.unknown, "unknown"),
            Outcome::Pending => (&mut self.pending, "pending"),
        };
        *count += 1;
        name
    }
}

impl Row<'_> {
    fn name(&self) -> String {
        format!("{}-{}", self.topic, self.partition)
    }

    fn has_new_leader(&self) -> bool {
        *self.outcome == Outcome::Changed && self.leader_before != self.leader_after
    }

    fn shown(&self, is_dry_run: bool) -> PartitionResult<'_> {
        let (result, style) = match self.outcome {
            Outcome::Changed if is_dry_run => ("would change", Style::Good),
            Outcome::Changed => (self.result, Style::Good),
            Outcome::Failed(_) if is_dry_run => ("would fail", Style::Bad),
            _ => (self.result, Style::Bad),
        };
        PartitionResult {
            topic: self.topic,
            result,
            style,
            has_new_leader: self.has_new_leader(),
        }
    }

    fn plain(&self) -> String {
        format!(
            "topic={} partition={} result={} reason={} leader_before={} leader_after={} \
             replicas_before={} replicas_after={}\n",
            word(self.topic),
            self.partition,
            self.result,
            self.reason.unwrap_or("-"),
            leader(self.leader_before),
            leader(self.leader_after),
            list(&self.replicas_before),
            list(&self.replicas_after),
        )
    }
}

/// Renders a heading, the first few of the partitions that it is about, and the next step.
fn group(heading: &str, mut names: Vec<String>, advice: &str, look: Look) -> String {
    if names.len() > MAX_NAMED {
        let more = names.drain(MAX_NAMED..).len();
        names.push(format!("and {more} more"));
    }
    closing(&printable(heading), Style::Bad, look)
        + &wrapped(&printable(&names.join(", ")), "  ", look.width)
        + &wrapped(&format!("next step: {advice}"), "  ", look.width)
}

fn advice(row: &Row<'_>) -> &'static str {
    match row.outcome {
        Outcome::Skipped(obstacle @ Obstacle::TopicDeleted) => obstacle_advice(*obstacle),
        _ if row.is_settled => {
            "no action is needed, because a drained broker is only a follower there"
        }
        Outcome::Skipped(obstacle) => obstacle_advice(*obstacle),
        Outcome::Failed(error) if error.code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
            "run as a user with ALTER on the cluster"
        }
        Outcome::Failed(error) if error.code == ErrorCode::INVALID_REPLICA_ASSIGNMENT => {
            "for a cordoned broker, clear its cordoned.log.dirs for the duration of this command; \
             for an unregistered broker, first reassign its replicas to other brokers"
        }
        _ => "run 'klamm check', then repeat this command",
    }
}

/// Returns a partition's leader and replicas. The leader is -1 if the partition is offline, and
/// `None` if the partition does not exist.
fn observe(cluster: &Cluster, change: &Move) -> (Option<i32>, Vec<i32>) {
    match cluster.partition(&change.topic, change.partition) {
        Some(partition) => (
            Some(
                cluster
                    .possible_leaders(partition)
                    .next()
                    .map_or(-1, |id| id.0),
            ),
            partition.replicas.iter().map(|id| id.0).collect(),
        ),
        None => (None, Vec::new()),
    }
}

fn leader(id: Option<i32>) -> String {
    match id {
        None => "-".to_owned(),
        Some(-1) => "none".to_owned(),
        Some(id) => id.to_string(),
    }
}

fn list(ids: &[i32]) -> String {
    ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}
