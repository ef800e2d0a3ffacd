//! The result of `--execute`. `docs/reference/klamm-reassignments.md` specifies the formats.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use klamm_client::leadership::{Admission, ReassignReport, Reassigner};
use klamm_plan::{Assignment, Cluster, ReassignmentState, TemporaryConfig, Unverified};
use serde::Serialize;

use super::unrecorded;
use crate::commands::reassignments::journal::restored;
use crate::commands::reassignments::report::list;
use crate::engines::leadership::{AdmissionRow, caveats, proven_leaders, untested};
use crate::ui::errors::Problem;
use crate::ui::escape::json_line;
use crate::ui::output::{Format, Output, show};
use crate::ui::table::{Style, closing, plural, word};

#[derive(Default, Serialize)]
pub(super) struct Summary {
    cluster_id: String,
    dry_run: bool,
    complete: bool,
    partitions: Vec<Row>,
    lowered_min_isr: BTreeMap<String, usize>,
    restored: Vec<Config>,
    unrestored: Vec<Config>,
    unverified: Vec<String>,
    admissions: Vec<AdmissionRow>,
    rollback_file: Option<String>,
    deleted_topics: BTreeSet<String>,
    /// The number of selected replicas that each broker to remove still has.
    remaining_replicas: BTreeMap<i32, usize>,
    #[serde(skip)]
    last_line: String,
}

#[derive(Serialize)]
struct Row {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
    result: &'static str,
    detail: Option<String>,
}

#[derive(Serialize)]
struct Config {
    topic: Option<String>,
    broker: Option<i32>,
    key: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<String>,
}

impl Summary {
    /// Creates the summary of a dry run.
    pub(super) fn new(reassigner: &Reassigner<'_>) -> Self {
        let view = reassigner.view();
        let plan = reassigner.plan();
        let pending = plan.pending.iter().map(|it| Row::new(it, "pending"));
        let moving: BTreeSet<_> = plan.dir_moves.iter().map(|it| &it.partition).collect();
        let started = plan.started.iter().map(|assignment| {
            let has_move = moving.contains(&assignment.partition);
            Row::new(assignment, if has_move { "pending" } else { "started" })
        });
        let min_isrs = plan.min_isrs.iter();
        let unrecorded = unrecorded::unverified(reassigner);
        let doubts = reassigner
            .unverified()
            .iter()
            .chain(reassigner.inconclusive());
        let unverified = view.unverified.iter().chain(doubts).chain(&unrecorded);
        Self {
            cluster_id: view.cluster.id.clone(),
            dry_run: true,
            deleted_topics: deleted_topics(&reassigner.report()),
            partitions: pending.chain(started).collect(),
            lowered_min_isr: min_isrs.map(|(name, &it)| (name.to_string(), it)).collect(),
            unverified: unverified.map(ToString::to_string).collect(),
            last_line: "dry run: nothing was changed".to_owned(),
            ..Default::default()
        }
    }

    /// Adds what a run has written and found out. `unverified` is new since the preparation.
    pub(super) fn add_evidence(
        &mut self,
        rollback: Option<&Path>,
        admissions: &[Admission],
        unverified: &[Unverified],
    ) {
        self.rollback_file = rollback.map(|it| it.to_string_lossy().into_owned());
        self.admissions = admissions.iter().map(AdmissionRow::from).collect();
        self.unverified
            .extend(unverified.iter().map(ToString::to_string));
    }

    pub(super) fn add_results(&mut self, report: &ReassignReport, complete: bool) {
        for row in &mut self.partitions {
            let id = (row.topic.as_str().into(), row.partition);
            (row.result, row.detail) = match report.partitions[&id].clone() {
                ReassignmentState::Completed => ("completed", None),
                ReassignmentState::Stuck(cause) => ("stuck", Some(cause.to_string())),
                ReassignmentState::Failed(cause) => ("failed", Some(cause)),
                ReassignmentState::Deleted => ("deleted", None),
                ReassignmentState::Waiting => ("pending", None),
                _ => ("running", None),
            };
        }
        self.dry_run = false;
        self.complete = complete;
        self.deleted_topics = deleted_topics(report);
        let remaining = report.remaining_replicas.iter();
        self.remaining_replicas = remaining.map(|(id, it)| (id.0, it.len())).collect();
        self.restored = Vec::from_iter(report.restored.keys().map(|it| Config::new(it, None)));
        let unrestored = report.unrestored.iter();
        self.unrestored =
            Vec::from_iter(unrestored.map(|(it, cause)| Config::new(it, Some(cause))));
        let total = plural(
            report.partitions.len() - report.deleted().count(),
            "partition",
        );
        self.last_line = format!(
            "{} of {total} reassigned; {}",
            report.completed(),
            restored(report)
        );
    }

    /// Names in the last line the brokers that have become leaders since `before` without a trial.
    pub(super) fn add_caveats(&mut self, before: &Cluster, reassigner: &Reassigner<'_>) {
        let elected = self.partitions.iter().filter_map(|row| {
            let leader = |it: &Cluster| it.partition(&row.topic, row.partition)?.leader;
            leader(&reassigner.view().cluster).filter(|&id| leader(before) != Some(id))
        });
        let admissions = reassigner.admissions();
        let untested = untested(elected, &proven_leaders(before), admissions);
        self.last_line += &caveats(admissions, &untested);
    }

    pub(super) fn show(&self, format: Format, out: &Output) -> Result<(), Problem> {
        let text = match format {
            Format::Table => return show(&closing(&self.last_line, Style::Bold, out.look()), out),
            Format::Json => json_line(self),
            Format::Plain => self.partitions.iter().map(Row::plain).collect(),
        };
        out.talk(&self.last_line);
        show(&text, out)
    }
}

fn deleted_topics(report: &ReassignReport) -> BTreeSet<String> {
    report.deleted().map(|(name, _)| name.to_string()).collect()
}

impl Row {
    fn new(assignment: &Assignment, result: &'static str) -> Self {
        Self {
            topic: assignment.partition.0.to_string(),
            partition: assignment.partition.1,
            replicas: assignment.replicas.iter().map(|id| id.0).collect(),
            result,
            detail: None,
        }
    }

    fn plain(&self) -> String {
        format!(
            "topic={} partition={} replicas={} result={}\n",
            word(&self.topic),
            self.partition,
            list(Some(&self.replicas)),
            self.result
        )
    }
}

impl Config {
    fn new(config: &TemporaryConfig, detail: Option<&String>) -> Self {
        Self {
            topic: config.topic().map(str::to_owned),
            broker: config.broker().map(|id| id.0),
            key: config.key(),
            detail: detail.cloned(),
        }
    }
}
