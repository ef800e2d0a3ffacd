//! The table and the JSON of `klamm roll`.

use std::collections::BTreeSet;

use klamm_client::leadership::{Admission, RollPart};
use klamm_plan::{BrokerId, Change, Gap, RollPlan, RollState};
use serde::{Serialize, Serializer};

use super::changes;
use crate::engines::leadership::{AdmissionRow, caveats};
use crate::ui::escape::json_line;
use crate::ui::output::Format;
use crate::ui::table::{
    Align, Look, Style, Table, closing, first_rows, named_brokers, plural, word,
};

#[derive(Serialize)]
pub(super) struct Report<'a> {
    dry_run: bool,
    pub(super) interrupted: bool,
    steps: usize,
    nodes: Vec<Row<'a>>,
    drained: Vec<i32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lost_brokers: Vec<i32>,
    unverified: Vec<String>,
    #[serde(skip)]
    pub(super) changes: String,
    /// The part that has succeeded. The plan of half a step lacks the caller's later nodes.
    #[serde(skip)]
    pub(super) completed: Option<RollPart>,
    /// The brokers that have received leadership despite their settings or their logs.
    #[serde(
        rename = "admissions",
        serialize_with = "as_rows",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub(super) differing: Vec<Admission>,
    #[serde(skip)]
    untested: BTreeSet<BrokerId>,
    /// The brokers that appear drained after the roll, because another plan has drained them.
    #[serde(skip)]
    pub(super) still_drained: BTreeSet<BrokerId>,
}

#[derive(Serialize)]
struct Row<'a> {
    node: i32,
    roles: &'static str,
    host: Option<&'a str>,
    rack: Option<&'a str>,
    /// The step of this run, from 1.
    step: Option<usize>,
    state: &'static str,
    failure: Option<&'a str>,
    phase: &'static str,
    changes: Option<&'a [Change]>,
    incomplete_replicas: Vec<String>,
}

impl<'a> Report<'a> {
    pub(super) fn new(plan: &'a RollPlan, steps: &[BTreeSet<BrokerId>], dry_run: bool) -> Self {
        let mut rows = Vec::from_iter(plan.nodes.iter().map(|node| Row {
            node: node.id.0,
            roles: node.roles(),
            host: node.host.as_deref(),
            rack: node.rack.as_deref(),
            step: (steps.iter().position(|step| step.contains(&node.id))).map(|index| index + 1),
            state: node.state.name(),
            failure: node.failure.as_deref(),
            phase: node.phase().name(),
            changes: node.changes(),
            incomplete_replicas: Vec::new(),
        }));
        // The nodes of earlier runs come first, and those that this run has not reached last.
        let is_pending = |row: &Row<'_>| row.state == RollState::Pending.name();
        rows.sort_by_key(|row| (is_pending(row), row.step));
        Self {
            dry_run,
            interrupted: false,
            steps: steps.len(),
            nodes: rows,
            drained: plan.drained().iter().map(|id| id.0).collect(),
            lost_brokers: plan.lost_brokers().iter().map(|id| id.0).collect(),
            unverified: plan.unverified().map(|it| it.to_string()).collect(),
            changes: changes::summary(plan),
            completed: None,
            differing: Vec::new(),
            untested: plan.untested_leaders().collect(),
            still_drained: BTreeSet::new(),
        }
    }

    /// Lists each node's replicas among `gaps`.
    pub(super) fn add_gaps(&mut self, gaps: &[Gap]) {
        for row in &mut self.nodes {
            let own = gaps.iter().filter(|gap| gap.broker.0 == row.node);
            row.incomplete_replicas = own.map(Gap::name).collect();
        }
    }

    pub(super) fn render(&self, format: Format, look: Look) -> String {
        match format {
            Format::Json => json_line(self),
            Format::Plain => self.nodes.iter().map(Row::plain).collect(),
            Format::Table => format!(
                "{}\n{}{}",
                self.table(look, false),
                self.changes,
                self.totals(look)
            ),
        }
    }

    pub(super) fn table(&self, look: Look, shows_phases: bool) -> String {
        let mut table = Table::new(&[
            ("STEP", Align::Right),
            ("NODE", Align::Right),
            ("ROLES", Align::Left),
            ("HOST", Align::Text),
            ("RACK", Align::Text),
            (if shows_phases { "PHASE" } else { "STATE" }, Align::Left),
        ]);
        for row in &self.nodes {
            let state = if shows_phases { row.phase } else { row.state };
            table.row(vec![
                row.step().into(),
                row.node.into(),
                row.roles.into(),
                row.host.unwrap_or("-").into(),
                row.rack.unwrap_or("-").into(),
                match row.failure {
                    Some(_) => format!("{state} (failed)").into(),
                    None => state.into(),
                },
            ]);
        }
        first_rows(table.render(look), look)
    }

    fn totals(&self, look: Look) -> String {
        let count = |holds: fn(&&Row<'_>) -> bool| self.nodes.iter().filter(holds).count();
        if self.dry_run {
            let nodes = plural(count(|row| row.step.is_some()), "node");
            let text = format!(
                "{nodes} would be restarted in {}",
                plural(self.steps, "step")
            );
            return closing(&text, Style::Bold, look);
        }
        let half = match self.completed {
            Some(RollPart::Before(id)) => Some(format!("roll: restart node {id} now")),
            Some(RollPart::After(id)) => Some(format!("roll: node {id} has passed its checks")),
            _ => None,
        };
        if let Some(text) = half {
            return closing(&(text + &self.caveats()), Style::Bold, look);
        }
        let finished = count(|row| row.state == RollState::Finished.name());
        let (verb, style) = if finished == self.nodes.len() {
            ("restarted", Style::Bold)
        } else {
            ("finished", Style::Bad)
        };
        let nodes = plural(self.nodes.len(), "node");
        let mut text = format!("roll: {finished} of {nodes} {verb}");
        let is_earlier =
            |row: &&Row<'_>| row.state == RollState::Finished.name() && row.step.is_none();
        if let earlier @ 1.. = count(is_earlier) {
            text += &format!(", {earlier} of them by an earlier run");
        }
        closing(&(text + &self.caveats()), style, look)
    }

    /// Returns the end of the last line.
    pub(super) fn caveats(&self) -> String {
        let mut text = caveats(&self.differing, &self.untested);
        for id in &self.lost_brokers {
            text += &format!("; broker {id} is lost");
        }

        let verb = match self.still_drained.len() {
            0 => return text,
            1 => "appears",
            _ => "appear",
        };
        let brokers = named_brokers(&self.still_drained);
        format!("{text}; {brokers} still {verb} drained")
    }
}

impl Row<'_> {
    fn step(&self) -> String {
        self.step.map_or("-".to_owned(), |step| step.to_string())
    }

    fn plain(&self) -> String {
        format!(
            "node={} roles={} host={} rack={} step={} state={}\n",
            self.node,
            self.roles,
            word(self.host.unwrap_or("-")),
            word(self.rack.unwrap_or("none")),
            self.step(),
            self.state
        )
    }
}

fn as_rows<S: Serializer>(admissions: &[Admission], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(admissions.iter().map(AdmissionRow::from))
}
