//! The output of `klamm quorum`.

use klamm_client::{QuorumDescription, QuorumReplica};
use klamm_plan::{BrokerId, Quorum};
use serde::Serialize;

use super::change::{Change, Refusal};
use crate::ui::errors::Problem;
use crate::ui::escape::json_line;
use crate::ui::output::Format;
use crate::ui::table::{Align, Cell, Look, Style, Table, closing, plural, word};

#[derive(Serialize)]
pub(super) struct StatusReport {
    /// Whether the leader has committed a record and every voter is caught up with its log.
    pub(super) ok: bool,
    leader: i32,
    leader_epoch: i32,
    high_watermark: Option<i64>,
    dynamic: bool,
    tolerated_failures: usize,
    replicas: Vec<ReplicaRow>,
}

#[derive(Serialize)]
struct ReplicaRow {
    id: i32,
    role: &'static str,
    caught_up: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    diverged: bool,
    log_end_offset: Option<i64>,
    lag: Option<i64>,
    directory_id: Option<String>,
    endpoints: Vec<String>,
}

impl StatusReport {
    pub(super) fn new(quorum: &QuorumDescription, diverged: &[BrokerId]) -> Self {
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
            log_end_offset: replica.log_end_offset,
            lag: leader_end
                .zip(replica.log_end_offset)
                .map(|(leader, own)| (leader - own).max(0)),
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
        let mut health = Quorum::from(quorum);
        health.caught_up.retain(|id| !diverged.contains(id));
        Self {
            ok: quorum.high_watermark.is_some() && health.caught_up == health.voters,
            leader: quorum.leader.0,
            leader_epoch: quorum.leader_epoch,
            high_watermark: quorum.high_watermark,
            dynamic: quorum
                .voters
                .iter()
                .all(|voter| voter.directory_id.is_some()),
            tolerated_failures: health.tolerated_failures(),
            replicas: voters.chain(observers).collect(),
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
            ("DIRECTORY", Align::Left),
            ("ENDPOINTS", Align::Text),
        ]);
        for row in &self.replicas {
            table.row(vec![
                row.id.into(),
                row.role.into(),
                if row.caught_up {
                    "caught up".into()
                } else if row.diverged {
                    Cell::new("diverged", Style::Bad)
                } else {
                    Cell::new("lagging", Style::Bad)
                },
                or_dash(row.lag).into(),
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
        table.render(look) + "\n" + &closing(&summary, style, look)
    }
}

impl ReplicaRow {
    fn plain(&self) -> String {
        format!(
            "id={} role={} caught_up={} log_end_offset={} lag={} directory_id={} endpoints={}\n",
            self.id,
            self.role,
            self.caught_up,
            or_dash(self.log_end_offset),
            or_dash(self.lag),
            or_dash(&self.directory_id),
            word(&or_dash(&self.endpoints)),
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
    /// Checks `change` against `quorum` and describes its result.
    pub(super) fn new(
        change: &Change,
        quorum: &QuorumDescription,
        dry_run: bool,
    ) -> Result<Self, Problem> {
        let after = change.check(quorum).map_err(Refusal::into_problem)?;
        let (operation, unregister) = match *change {
            Change::Add { .. } => ("add", false),
            Change::Remove { unregister, .. } => ("remove", unregister),
        };
        Ok(Self {
            ok: true,
            operation,
            id: change.id().0,
            dry_run,
            changed: !change.is_in_effect(quorum),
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
