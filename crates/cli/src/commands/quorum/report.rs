//! The output of `klamm quorum`.

use std::time::Duration;

use klamm_client::leadership::fetch_age;
use klamm_client::{QuorumReplica, SmallString};
use klamm_plan::advice::voter_steps;
use klamm_plan::{BrokerId, Cluster, Controllers, Quorum, View};
use serde::Serialize;

use super::change::{Change, Refusal};
use super::observation::Observation;
use crate::engines::remedy::StepList;
use crate::ui::errors::Problem;
use crate::ui::escape::json_line;
use crate::ui::output::Format;
use crate::ui::table::{
    Align, Cell, Look, Style, Table, closing, plural, printable, word, wrapped,
};

/// The quorum does not show a node's roles, and the start of a broker can lose records.
const COMBINED_NODES: &str = "If a lagging controller is also a broker, follow the steps of klamm \
    check instead: only that shows whether its start can lose records.";

#[derive(Serialize)]
pub(super) struct StatusReport {
    /// Whether the leader has committed a record, and every voter is caught up and can vote.
    pub(super) ok: bool,
    cluster_id: Option<String>,
    leader: i32,
    leader_epoch: i32,
    high_watermark: Option<i64>,
    dynamic: bool,
    tolerated_failures: usize,
    replicas: Vec<ReplicaRow>,
    #[serde(skip)]
    steps: StepList,
}

#[derive(Serialize)]
struct ReplicaRow {
    id: i32,
    role: &'static str,
    caught_up: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    diverged: bool,
    /// Why a caught-up voter cannot vote.
    #[serde(skip_serializing_if = "Option::is_none")]
    fault: Option<String>,
    log_end_offset: Option<i64>,
    lag: Option<i64>,
    last_fetch_age_ms: Option<u64>,
    directory_id: Option<String>,
    endpoints: Vec<String>,
}

impl StatusReport {
    pub(super) fn new(
        observed: &Observation,
        diverged: &[BrokerId],
        cluster_id: Option<SmallString>,
    ) -> Self {
        let quorum = &observed.quorum;
        let leader_end = quorum
            .leader_replica()
            .and_then(|leader| leader.log_end_offset);
        let row = |replica: &QuorumReplica, role| ReplicaRow {
            id: replica.id.0,
            role: if Some(replica) == quorum.leader_replica() {
                "leader"
            } else {
                role
            },
            caught_up: quorum.is_caught_up(replica) && !diverged.contains(&replica.id),
            diverged: diverged.contains(&replica.id),
            fault: observed
                .proven_fault(replica.id)
                .filter(|_| quorum.voters.contains(replica))
                .map(|fault| fault.reason.clone()),
            log_end_offset: replica.log_end_offset,
            lag: leader_end
                .zip(replica.log_end_offset)
                .map(|(leader, own)| (leader - own).max(0)),
            last_fetch_age_ms: fetch_age(quorum, replica).map(|age| age.as_millis() as u64),
            directory_id: replica.directory_id.map(|id| id.to_string()),
            endpoints: replica
                .endpoints
                .iter()
                .map(|(name, address)| format!("{name}://{address}"))
                .collect(),
        };
        let voters = quorum.voters.iter().map(|voter| row(voter, "follower"));
        let observers = quorum
            .observers
            .iter()
            .map(|observer| row(observer, "observer"));

        // A restart would erase the evidence of a divergence.
        let steps = if diverged.is_empty() {
            lagging_voter_steps(Quorum::from(quorum))
        } else {
            StepList::default()
        };

        let mut health = Quorum::from(quorum);
        health
            .caught_up
            .retain(|&id| !diverged.contains(&id) && observed.proven_fault(id).is_none());
        Self {
            ok: quorum.high_watermark.is_some() && health.caught_up == health.voters,
            cluster_id: cluster_id.map(|id| id.to_string()),
            leader: quorum.leader.0,
            leader_epoch: quorum.leader_epoch,
            high_watermark: quorum.high_watermark,
            dynamic: quorum
                .voters
                .iter()
                .all(|voter| voter.directory_id.is_some()),
            tolerated_failures: health.tolerated_failures(),
            replicas: voters.chain(observers).collect(),
            steps,
        }
    }

    pub(super) fn render(&self, format: Format, look: Look) -> String {
        match format {
            Format::Json => json_line(self),
            Format::Plain => self.replicas.iter().map(ReplicaRow::plain).collect(),
            Format::Table => self.table(look),
        }
    }

    fn table(&self, look: Look) -> String {
        let mut table = Table::new(&[
            ("NODE", Align::Right),
            ("ROLE", Align::Left),
            ("STATE", Align::Left),
            ("LAG", Align::Right),
            ("LAST FETCH", Align::Right),
            ("DIRECTORY", Align::Left),
            ("ENDPOINTS", Align::Text),
        ]);
        for row in &self.replicas {
            let last_fetch = row
                .last_fetch_age_ms
                .map(|age| format!("{} ago", klamm_net::seconds(Duration::from_millis(age))));
            table.row(vec![
                row.id.into(),
                row.role.into(),
                row.state(),
                or_dash(row.lag).into(),
                or_dash(last_fetch).into(),
                or_dash(&row.directory_id).into(),
                or_dash(&row.endpoints).into(),
            ]);
        }
        let (verdict, style) = if self.ok {
            ("healthy", Style::Good)
        } else {
            ("degraded", Style::Bad)
        };
        let summary = format!(
            "{verdict}: {} quorum, epoch {}, high watermark {}, tolerates {}",
            if self.dynamic { "dynamic" } else { "static" },
            self.leader_epoch,
            or_dash(self.high_watermark),
            plural(self.tolerated_failures, "failure"),
        );

        let mut text = table.render(look) + "\n";
        let steps = self.steps.render_steps(look);
        if !steps.is_empty() {
            text += &closing("next steps", Style::Warn, look);
            text += &wrapped(COMBINED_NODES, "  ", look.width);
            text += &(steps + "\n");
        }
        if let Some(id) = &self.cluster_id {
            text += &format!("cluster {}\n", printable(id));
        }
        text + &closing(&summary, style, look)
    }
}

fn lagging_voter_steps(quorum: Quorum) -> StepList {
    let mut view = View::new(Cluster::new(""));
    view.controllers = Controllers::Quorum(quorum);
    StepList::new(&view, voter_steps(&view))
}

impl ReplicaRow {
    fn state(&self) -> Cell {
        if self.diverged {
            Cell::new("diverged", Style::Bad)
        } else if !self.caught_up {
            Cell::new("lagging", Style::Bad)
        } else if self.fault.is_some() {
            Cell::new("cannot vote", Style::Bad)
        } else {
            "caught up".into()
        }
    }

    fn plain(&self) -> String {
        format!(
            "id={} role={} caught_up={} log_end_offset={} lag={} directory_id={} endpoints={} \
             last_fetch_age_ms={}\n",
            self.id,
            self.role,
            self.caught_up,
            or_dash(self.log_end_offset),
            or_dash(self.lag),
            or_dash(&self.directory_id),
            word(&or_dash(&self.endpoints)),
            or_dash(self.last_fetch_age_ms),
        )
    }
}

#[derive(Serialize)]
pub(super) struct ChangeReport {
    /// Always true, because a failed change has no report.
    ok: bool,
    operation: &'static str,
    id: i32,
    dry_run: bool,
    /// Whether the command changes the voter set. False if the controller had already been added or
    /// removed.
    changed: bool,
    unregister: bool,
    voters: Vec<i32>,
    tolerated_failures: usize,
}

impl ChangeReport {
    /// Checks `change` and describes its result.
    pub(super) fn new(
        change: &Change,
        observed: &Observation,
        dry_run: bool,
    ) -> Result<Self, Problem> {
        let after = change.check(observed).map_err(Refusal::into_problem)?;
        let (operation, unregister) = match *change {
            Change::Add { .. } => ("add", false),
            Change::Remove { unregister, .. } => ("remove", unregister),
        };
        Ok(Self {
            ok: true,
            operation,
            id: change.id().0,
            dry_run,
            changed: !change.is_in_effect(&observed.quorum),
            unregister,
            voters: after.voters.iter().map(|id| id.0).collect(),
            tolerated_failures: after.tolerated_failures(),
        })
    }

    pub(super) fn render(&self, format: Format, look: Look) -> String {
        match format {
            Format::Json => json_line(self),
            Format::Plain => format!(
                "operation={} id={} dry_run={} changed={} unregister={} voters={} \
                 tolerated_failures={}\n",
                self.operation,
                self.id,
                self.dry_run,
                self.changed,
                self.unregister,
                or_dash(&self.voters),
                self.tolerated_failures,
            ),
            Format::Table => closing(&self.summary(), Style::Good, look),
        }
    }

    pub(super) fn summary(&self) -> String {
        let tense = if self.dry_run { "would be" } else { "was" };
        let outcome = match (self.changed, self.unregister) {
            (false, false) => "is already a voter".to_owned(),
            (false, true) => format!("{tense} unregistered"),
            (true, true) => format!("{tense} removed and unregistered"),
            (true, false) if self.voters.contains(&self.id) => format!("{tense} added"),
            (true, false) => format!("{tense} removed"),
        };
        format!(
            "controller {} {outcome}: a quorum of [{}] tolerates {}",
            self.id,
            or_dash(&self.voters),
            plural(self.tolerated_failures, "failure"),
        )
    }
}

/// Joins the values with commas, or returns `-` if there are none.
fn or_dash(values: impl IntoIterator<Item: ToString>) -> String {
    let values: Vec<_> = values.into_iter().map(|value| value.to_string()).collect();
    if values.is_empty() {
        "-".to_owned()
    } else {
        values.join(",")
    }
}
