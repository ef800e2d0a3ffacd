//! The risks in the report, and their next steps.

use std::collections::BTreeSet;

use klamm_client::leadership::{CheckOutcome, DrainFile};
use klamm_plan::advice::{
    Action, MAX_RISKS_PER_KIND, Mitigation, ReassignmentTraces, Situation, UnfinishedWork,
    risk_steps,
};
use klamm_plan::{BrokerId, Correction, FindingKind, View};
use serde::Serialize;

use super::steps::Steps;
use crate::connect::add_fallback_server;
use crate::engines::leadership::{Fault, Procedure};
use crate::engines::reassignment::UnfinishedRun;
use crate::engines::remedy::{Remedy, StepList};
use crate::ui::number::size;
use crate::ui::table::{Look, Style, closing, printable, wrapped};
use crate::ui::unfinished;

/// The risks that the traces of a reassignment consist of.
const TRACES: [FindingKind; 2] = [FindingKind::UnevenReplication, FindingKind::IdleThrottle];

#[derive(Default, Serialize)]
pub(super) struct Risks {
    /// In the table, these come first, and replace their rows. JSON and the metrics keep the rows.
    #[serde(skip)]
    traces: Option<ReassignmentTraces>,
    #[serde(rename = "risks")]
    rows: Vec<Row>,
    #[serde(rename = "risk_advice")]
    advice: Steps,
    #[serde(skip)]
    steps: StepList,
    /// A suffix for the closing line, because a slow follower affects clients already.
    #[serde(skip)]
    pub(super) caveat: String,
    /// Whether a short retention has failed a strict check.
    #[serde(skip)]
    may_fail_check: bool,
}

#[derive(Serialize)]
struct Row {
    kind: &'static str,
    detail: String,
}

impl Risks {
    pub(super) fn new(
        situation: Situation<'_>,
        drained: BTreeSet<BrokerId>,
        reassignment: Option<&UnfinishedRun>,
    ) -> Self {
        let Situation {
            view, unfiltered, ..
        } = situation;
        let standing = view.risks();
        let mut maintenance =
            unfiltered.maintenance_risks(|name| view.cluster.topics.contains_key(name));
        maintenance.extend(unfiltered.change_risks(situation.profiles));

        let work = UnfinishedWork {
            drained,
            has_journal: reassignment.is_some(),
            traces: ReassignmentTraces::find(unfiltered).filter(|_| reassignment.is_none()),
        };
        let steps = risk_steps(situation, &standing, &maintenance, &work);
        let steps = StepList::new(view, steps)
            .with_procedures(|action| retention_procedure(action, unfiltered))
            .continuing_with(reassignment.and_then(UnfinishedRun::command));

        let rows = standing
            .into_iter()
            .chain(maintenance.into_iter().map(|risk| risk.finding))
            .map(|risk| Row {
                kind: risk.kind.name(),
                detail: risk.detail,
            });
        let journal_row = reassignment.map(|run| Row {
            kind: FindingKind::Reassignment.name(),
            detail: format!(
                "a reassignment is unfinished; its journal is {}",
                run.path.display()
            ),
        });

        let rate_rows = describe_rates(unfiltered, reassignment).map(|detail| Row {
            kind: FindingKind::Reassignment.name(),
            detail,
        });

        let mut caveat = String::new();
        for (id, broker) in &view.brokers {
            if !broker.trails_on.is_empty() {
                caveat += &format!("; broker {id} slows down replication");
            }
        }

        Self {
            traces: work.traces,
            rows: journal_row
                .into_iter()
                .chain(rate_rows)
                .chain(rows)
                .collect(),
            advice: Steps(steps.select(|_| true)),
            steps,
            caveat,
            may_fail_check: false,
        }
    }

    /// The step for the differing setting also repairs these.
    pub(super) fn add_short_retentions(&mut self, outcome: &CheckOutcome) {
        let found = &outcome.short_retentions;
        self.may_fail_check = !outcome.passed && !found.is_empty();
        self.rows.extend(found.iter().map(|short| Row {
            kind: FindingKind::ShortRetention.name(),
            detail: short.to_string(),
        }));
    }

    pub(super) fn count(&self, kind: FindingKind) -> usize {
        self.rows.iter().filter(|it| it.kind == kind.name()).count()
    }

    pub(super) fn render(&self, look: Look) -> Option<String> {
        let prose = |text: &str| wrapped(&printable(text), "  ", look.width);
        let heading = if self.may_fail_check {
            "risks"
        } else {
            "risks, which do not fail the check"
        };
        let mut text = closing(heading, Style::Warn, look);
        if let Some(traces) = &self.traces {
            text += &prose(&unfinished::describe(traces));
        }

        for rows in self.rows.chunk_by(|a, b| a.kind == b.kind) {
            let is_trace = TRACES.iter().any(|kind| kind.name() == rows[0].kind);
            if is_trace && self.traces.is_some() {
                continue;
            }

            text.extend(
                rows.iter()
                    .take(MAX_RISKS_PER_KIND)
                    .map(|row| prose(&row.detail)),
            );
            if let more @ 1.. = rows.len().saturating_sub(MAX_RISKS_PER_KIND) {
                text += &prose(&format!("and {more} more; --output json lists all"));
            }
        }
        (!self.rows.is_empty()).then(|| text + &self.steps.render_steps(look))
    }
}

/// Describes the rates that the journal's run has lowered. Only its continuation raises them again.
fn describe_rates(view: &View, run: Option<&UnfinishedRun>) -> impl Iterator<Item = String> {
    let rates = run
        .into_iter()
        .flat_map(|run| run.journal.lowered_rates(view));
    rates.map(|(id, (rate, ceiling))| {
        format!(
            "broker {id} copies at a lowered rate of {}/s instead of {}/s, and keeps it unless \
             --execute is running",
            size(rate),
            size(ceiling)
        )
    })
}

fn retention_procedure(action: &Action, view: &View) -> Option<Remedy> {
    let Action::Mitigate(Mitigation::Correct(corrections)) = action else {
        return None;
    };
    let [
        Correction::AlignRetention {
            broker,
            is_drained,
            is_cleanup_policy,
            ..
        },
    ] = corrections[..]
    else {
        return None;
    };

    add_fallback_server(view, &[broker].into());
    let fault = if is_cleanup_policy {
        Fault::CleanupPolicy
    } else {
        Fault::Retention
    };
    let mut procedure = Procedure::new(broker, fault, is_drained);
    procedure.restore = Some(DrainFile::Default([broker].into()));
    procedure.last_step = Some("repeat this check");

    Some(Remedy {
        advice: format!(
            "unless a roll of the retention is unfinished, {}",
            procedure.advice()
        ),
        commands: procedure.lines(),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use klamm_plan::{Certificate, Controllers, LogDir, View};

    use super::*;
    use crate::connect::testing::cluster;

    fn risks_of(view: &View) -> Risks {
        let situation = Situation {
            view,
            unfiltered: view,
            problems: &view.check_health().problems,
            stop: &[],
            profiles: &Default::default(),
        };
        Risks::new(situation, view.drained_to_report(), None)
    }

    #[test]
    fn outage_risk_of_every_broker_has_one_step() {
        let mut view = View::new(cluster(&[1, 2], &[]));
        for broker in view.brokers.values_mut() {
            let mut dir = LogDir::default();
            dir.total_bytes = Some(100);
            dir.usable_bytes = Some(1);
            broker.log_dirs = Some(vec![dir]);
            broker.offsets_replication_factor = Some(3);
            broker.transaction_replication_factor = Some(3);
            broker.certificates = vec![Certificate::new("", Duration::MAX, Duration::ZERO)];
        }

        let kinds = [
            FindingKind::OffsetsTopicUncreatable,
            FindingKind::TransactionTopicUncreatable,
            FindingKind::DiskNearlyFull,
            FindingKind::CertificateExpiring,
        ];
        // No step may require a restart during an incident.
        for (controllers, steps) in [
            (Controllers::Unknown, 4),
            (Controllers::Unavailable("timeout".into()), 2),
        ] {
            view.controllers = controllers;
            let risks = risks_of(&view);

            assert_eq!(kinds.map(|kind| risks.count(kind)), [1, 1, 2, 2]);
            assert_eq!(risks.advice.0.len(), steps);
        }
    }

    #[test]
    fn stopping_a_slow_follower_is_advised_only_if_safe() {
        for (replicas, advice) in [
            (&[3, 1][..], "stop it gracefully"),
            (&[3], "t-0 would be offline"),
        ] {
            let mut view = View::new(cluster(&[1, 2, 3], &[("t", 0, 3, replicas, replicas)]));
            view.brokers.get_mut(&BrokerId(3)).unwrap().trails_on = [1, 2].map(BrokerId).into();
            let risks = risks_of(&view);
            assert_eq!(risks.rows.last().unwrap().kind, "slow_follower");
            let text = serde_json::to_string(&risks.advice).unwrap();
            assert!(text.contains(advice), "{text}");
            assert_eq!(text.contains("check --stop 3"), replicas.len() > 1);
        }
    }
}
