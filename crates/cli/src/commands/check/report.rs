//! The output of `klamm check`.
//!
//! The table format has the most important part last, where a terminal leaves it: the risks, the
//! brokers, the causes, their effects on applications, the steps, and the verdict. During an
//! incident, the risks are only counted if they do not fit on the screen.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::leadership::CheckOutcome;
use klamm_plan::advice::{self, Situation, TopicEffect};
use klamm_plan::{
    Assessment, BrokerId, Cause, Controllers, Finding, FindingKind, Unverified, View,
};
use serde::{Serialize, Serializer};

use super::causes::Diagnosis;
use super::risks::Risks;
use super::steps::Steps;
use super::{effects, sections, successors};
use crate::engines::leadership::AdmissionRow;
use crate::engines::reassignment::UnfinishedRun;
use crate::engines::remedy::StepList;
use crate::ui::drained;
use crate::ui::table::{
    Align, Cell, Look, Style, Table, abridged, closing, plural, printable, word,
};

/// The lines of a screen. The table of brokers comes before them, and may scroll away.
const MAX_LINES: usize = 40;
/// The number of addresses by which the table identifies the listener.
const MAX_ADDRESSES: usize = 3;

#[derive(Serialize)]
pub(super) struct Report {
    /// Whether the check passed.
    pub(super) ok: bool,
    stop: Vec<i32>,
    pub(super) partitions_checked: usize,
    quorum_checked: bool,
    problems: Vec<ProblemRow>,
    verdict: &'static str,
    #[serde(serialize_with = "as_strings")]
    pub(super) unverified: Vec<Unverified>,
    #[serde(skip_serializing_if = "Steps::is_empty")]
    unverified_advice: Steps,
    /// Missing evidence that does not change the verdict.
    #[serde(serialize_with = "as_strings", skip_serializing_if = "Vec::is_empty")]
    pub(super) notes: Vec<Unverified>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    successors: Vec<AdmissionRow>,
    causes: Vec<Diagnosis>,
    #[serde(skip)]
    effects: Vec<TopicEffect>,
    /// The rack that consists of the brokers that are down.
    #[serde(skip)]
    down_rack: Option<String>,
    #[serde(skip)]
    pub(super) steps: StepList,
    brokers: Vec<BrokerRow>,
    /// The number of problems of each kind.
    pub(super) counts: BTreeMap<&'static str, usize>,
    /// The severity of every kind of problem.
    #[serde(skip)]
    pub(super) severities: Vec<(FindingKind, &'static str)>,
    #[serde(flatten)]
    pub(super) risks: Risks,
    pub(super) cluster_id: String,
    /// The live brokers' advertised addresses on the only listener that was tested.
    listener_addresses: Vec<String>,
    #[serde(skip)]
    pub(super) warnings: Vec<String>,
    #[serde(skip)]
    pub(super) assumes_default_min_isr: bool,
}

#[derive(Serialize)]
pub(super) struct ProblemRow {
    kind: &'static str,
    pub(super) topic: Option<String>,
    partition: Option<i32>,
    pub(super) detail: String,
    /// An index into [`Report::causes`].
    pub(super) cause: usize,
    severity: &'static str,
}

#[derive(Serialize)]
struct BrokerRow {
    broker: i32,
    state: &'static str,
    leaders: usize,
    out_of_sync: usize,
    lag: Option<u64>,
    /// The observation behind the state.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    release: Option<String>,
    /// Whether the broker appears drained.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    drained: bool,
    #[serde(skip)]
    is_usable: bool,
}

impl Report {
    pub(super) fn unreachable_leaderships(&self) -> usize {
        let state = klamm_plan::BrokerStatus::Unreachable.name();
        let rows = self.brokers.iter().filter(|it| it.state == state);
        rows.map(|it| it.leaders).sum()
    }

    pub(super) fn new(
        outcome: &CheckOutcome,
        stop: &[BrokerId],
        reassignment: Option<&UnfinishedRun>,
    ) -> Self {
        let situation = Situation {
            view: &outcome.view,
            unfiltered: outcome.unfiltered(),
            problems: &outcome.assessment.problems,
            stop,
            profiles: &outcome.profiles,
        };
        let steps = StepList::new(&outcome.view, advice::steps(situation))
            .with_procedures(|action| successors::remedy(outcome, action));

        Self {
            ok: outcome.passed,
            notes: outcome.notes.clone(),
            successors: outcome.successors.iter().map(Into::into).collect(),
            ..Self::of(situation, &outcome.assessment, steps, reassignment)
        }
    }

    pub(super) fn of(
        situation: Situation<'_>,
        assessment: &Assessment,
        steps: StepList,
        reassignment: Option<&UnfinishedRun>,
    ) -> Self {
        let Situation {
            view,
            unfiltered,
            problems,
            stop,
            ..
        } = situation;
        let verdict = assessment.verdict();
        let mut drained = unfiltered.drained_to_report();
        // A copied replica stays at the end of its list until the run finishes that partition.
        if let Some(run) = reassignment {
            for copied in run.journal.copied(unfiltered).values() {
                drained.retain(|id| !copied.adding.contains(id));
            }
        }

        let mut causes = BTreeSet::new();
        let mut counts = BTreeMap::new();
        for (cause, finding) in problems {
            causes.insert(cause.clone());
            *counts.entry(finding.kind.name()).or_default() += 1;
        }

        let row = |(cause, finding)| ProblemRow::new(view, finding, causes.range(..cause).count());
        let diagnosis = |cause| Diagnosis::new(view, cause, &steps);
        let severities = FindingKind::PROBLEMS.iter();
        let is_unsupported = view.controllers == Controllers::Unknown;
        let quorum_checked = !is_unsupported && !matches!(view.controllers, Controllers::Denied(_));
        let warning =
            "the brokers do not support DescribeQuorum, so the controllers were not checked";

        Self {
            ok: problems.is_empty(),
            stop: stop.iter().map(|id| id.0).collect(),
            partitions_checked: view.cluster.partitions().count(),
            quorum_checked,
            problems: problems.iter().cloned().map(row).collect(),
            verdict: verdict.name(),
            unverified: assessment.unverified.clone(),
            unverified_advice: Steps(steps.select(BTreeSet::is_empty)),
            notes: Vec::new(),
            successors: Vec::new(),
            causes: causes.iter().map(diagnosis).collect(),
            effects: advice::effects(situation),
            down_rack: down_rack(unfiltered, &causes),
            steps,
            brokers: broker_rows(situation, &drained),
            counts,
            severities: severities.map(|&it| (it, severity(view, it))).collect(),
            assumes_default_min_isr: unfiltered.assumes_default_min_isr,
            risks: match stop {
                [] => Risks::new(situation, drained, reassignment),
                _ => Risks::default(),
            },
            cluster_id: view.cluster.id.clone(),
            listener_addresses: view.cluster.addresses.values().cloned().collect(),
            warnings: Vec::from_iter(is_unsupported.then(|| warning.to_owned())),
        }
    }

    pub(super) fn plain(&self) -> String {
        self.problems.iter().map(ProblemRow::plain).collect()
    }

    pub(super) fn table(&self, look: Look) -> String {
        let mut findings = Vec::from_iter(self.problem_section(look));
        if !self.unverified_advice.is_empty() {
            findings.push(closing(
                "klamm cannot connect to some leaders",
                Style::Warn,
                look,
            ));
        }
        findings.extend(self.steps.render(look));
        findings.push(self.scope(look) + &self.conclusion(look));
        let findings = findings.join("\n");

        let mut parts = Vec::from_iter(self.risk_section(findings.lines().count(), look));
        if self.stop.is_empty() {
            parts.push(self.broker_table(look));
        }
        parts.push(findings);
        parts.join("\n")
    }

    fn problem_section(&self, look: Look) -> Option<String> {
        if self.problems.is_empty() {
            return None;
        }

        let rack = self.down_rack.as_deref();
        let mut text = sections::render(&self.causes, &self.problems, rack, look);
        if !self.effects.is_empty() {
            let column = match self.stop.is_empty() {
                true => "EFFECT",
                false => "EFFECT AFTER STOPPING",
            };
            text += &sections::indented(&effects::table(&self.effects, column), look);
        }
        Some(text)
    }

    /// During an incident, the risks are only counted if they do not fit beside `other_lines`.
    fn risk_section(&self, other_lines: usize, look: Look) -> Option<String> {
        let section = self.risks.render(look)?;
        let fits = section.lines().count() + other_lines < MAX_LINES;
        if fits || self.problems.is_empty() {
            return Some(section);
        }

        let counts: Vec<_> = FindingKind::RISKS
            .iter()
            .filter(|&&kind| self.risks.count(kind) > 0)
            .map(|&kind| format!("{} {}", self.risks.count(kind), kind.name()))
            .collect();
        let text = format!("risks, which --output json lists: {}", counts.join(", "));
        Some(closing(&text, Style::Warn, look))
    }

    /// Whether evidence is missing, or the closing line has a warning.
    pub(super) fn has_caveats(&self) -> bool {
        !self.unverified.is_empty() || !self.risks.caveat.is_empty()
    }

    fn conclusion(&self, look: Look) -> String {
        let style = match (self.ok, self.has_caveats()) {
            (true, false) => Style::Good,
            (true, true) => Style::Warn,
            (false, _) => Style::Bad,
        };
        let summary = self.summary() + &self.risks.caveat;
        closing(&summary, style, look)
    }

    /// Names the cluster and the listener to which the verdict applies.
    fn scope(&self, look: Look) -> String {
        let addresses = abridged(&self.listener_addresses, MAX_ADDRESSES);
        let text = format!(
            "cluster {}, checked only on the listener at {addresses}",
            self.cluster_id
        );
        closing(&printable(&text), Style::Plain, look)
    }

    /// The closing line. Without a verdict, it must contain neither "safe" nor "healthy".
    pub(super) fn summary(&self) -> String {
        let nodes: Vec<_> = self.stop.iter().map(i32::to_string).collect();
        let nodes = nodes.join(",");
        let is_stop = !nodes.is_empty();
        let claim = match is_stop {
            true => format!("safe to stop {nodes}"),
            false => "healthy".to_owned(),
        };

        if !self.problems.is_empty() {
            let counts = self.counts.iter();
            let counts = Vec::from_iter(counts.map(|(kind, count)| format!("{count} {kind}")));
            let problems = plural(self.problems.len(), "problem");
            return format!("not {claim}: {problems} ({})", counts.join(", "));
        }

        let partitions = plural(self.partitions_checked, "partition");
        let missing = plural(self.unverified.len(), "item");
        match (self.unverified.is_empty(), is_stop) {
            (true, true) if self.has_caveats() => {
                format!("stopping {nodes} can lose records: {partitions} checked")
            }
            (true, _) => format!("{claim}: {partitions} checked"),
            (false, true) => {
                format!(
                    "unverified: stop of {nodes} checked on {partitions}, {missing} not verified"
                )
            }
            (false, false) => {
                format!("unverified: no problem found in {partitions}, {missing} not verified")
            }
        }
    }

    fn broker_table(&self, look: Look) -> String {
        let mut table = Table::new(&[
            ("BROKER", Align::Right),
            ("STATE", Align::Left),
            ("LEADS", Align::Right),
            ("OUT OF SYNC", Align::Right),
            ("LAG", Align::Right),
            ("RELEASE", Align::Text),
        ]);
        for row in &self.brokers {
            table.row(vec![
                drained::broker_cell(row.broker, row.drained),
                if row.is_usable {
                    row.state.into()
                } else {
                    Cell::new(row.state, Style::Bad)
                },
                row.leaders.into(),
                row.out_of_sync.into(),
                row.lag.map_or("-".to_owned(), |lag| lag.to_string()).into(),
                row.release.as_deref().unwrap_or("-").into(),
            ]);
        }

        let mut text = table.render(look);
        if self.brokers.iter().any(|row| row.drained) {
            text += &drained::legend(look);
        }
        text
    }
}

impl ProblemRow {
    fn new(view: &View, finding: Finding, cause: usize) -> Self {
        let partition = finding.partition;
        let (topic, partition) = partition
            .map(|(name, index)| (name.to_string(), index))
            .unzip();
        Self {
            kind: finding.kind.name(),
            topic,
            partition,
            detail: finding.detail,
            cause,
            severity: severity(view, finding.kind),
        }
    }

    /// The topic and the partition index, or dashes.
    pub(super) fn columns(&self) -> (&str, String) {
        let index = self.partition.map(|index| index.to_string());
        let topic = self.topic.as_deref().unwrap_or("-");
        (topic, index.unwrap_or_else(|| "-".to_owned()))
    }

    fn plain(&self) -> String {
        let (topic, partition) = self.columns();
        let (kind, topic, detail) = (self.kind, word(topic), printable(&self.detail));
        format!("kind={kind} topic={topic} partition={partition} detail={detail}\n")
    }
}

fn down_rack(view: &View, causes: &BTreeSet<Cause>) -> Option<String> {
    let down = causes.iter().filter_map(|cause| match cause {
        Cause::BrokerDown(id) => Some(*id),
        _ => None,
    });
    view.whole_rack(&down.collect()).map(ToString::to_string)
}

fn severity(view: &View, kind: FindingKind) -> &'static str {
    match view.is_critical(kind) {
        true => "critical",
        false => "warning",
    }
}

fn broker_rows(
    Situation { view, profiles, .. }: Situation<'_>,
    drained: &BTreeSet<BrokerId>,
) -> Vec<BrokerRow> {
    let leaders = view.cluster.leader_counts();
    let mut out_of_sync: BTreeMap<BrokerId, usize> = BTreeMap::new();
    for (_, _, partition) in view.cluster.partitions() {
        for &id in partition
            .replicas
            .iter()
            .filter(|id| !partition.isr.contains(id))
            .filter(|id| !(view.unlisted.contains(id) && partition.reported_isr.contains(id)))
        {
            *out_of_sync.entry(id).or_default() += 1;
        }
    }
    let row = |id: BrokerId| BrokerRow {
        broker: id.0,
        state: match view.status(id) {
            Some(status) => status.name(),
            None if view.starting.contains(&id) => "starting",
            None if view.unlisted.contains(&id) => "missing_listener",
            None => "down",
        },
        leaders: leaders.get(&id).copied().unwrap_or_default(),
        out_of_sync: out_of_sync.get(&id).copied().unwrap_or_default(),
        lag: view.brokers.get(&id).and_then(|broker| broker.lag),
        reason: (view.brokers.get(&id).map(|it| it.reason.clone())).filter(|it| !it.is_empty()),
        release: profiles
            .get(&id)
            .and_then(|it| it.release())
            .map(str::to_owned),
        drained: drained.contains(&id),
        is_usable: view.is_usable(id),
    };
    view.cluster.broker_ids().into_iter().map(row).collect()
}

fn as_strings<S: Serializer>(items: &[Unverified], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(items.iter().map(ToString::to_string))
}
