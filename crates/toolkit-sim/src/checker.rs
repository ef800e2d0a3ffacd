//! Judges the toolkit's actions and results by the model's state, never by the toolkit's view.
//!
//! A violation has only two excuses, and both are counted: its cause is more recent than
//! [`OBSERVATION_TIME`], or the command has named the [`Evidence`] for it as unverified.

mod elections;
mod evidence;
mod results;
mod stops;
#[cfg(test)]
mod tests;

use std::time::Duration;

use klamm_client::leadership::plan::Unverified;
use klamm_protocol::BrokerId;

pub(crate) use self::elections::ElectionRules;
use self::evidence::Evidence;
pub(crate) use self::stops::{StopRules, endangered_topics};
use crate::cluster::Cluster;
use crate::report::Milestone;

/// How long a fault may go unnoticed. The toolkit waits five seconds for a broker before it counts
/// that against it. This is less than the nine after which the controller fences a dead broker.
const OBSERVATION_TIME: Duration = Duration::from_secs(8);

/// Every scenario must end within this time.
const TIME_LIMIT: Duration = Duration::from_secs(60 * 60);

/// A failed check.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("check {check:?} failed at {at:?}: {detail}")]
pub struct Violation {
    check: Check,
    at: Duration,
    detail: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Check {
    /// Every leader has all committed records.
    Durability,
    /// A stop keeps every min ISR, and the quorum.
    Stop,
    /// A working leader is replaced only by a broker that can take over.
    Election,
    /// A command that succeeds has reached its goal.
    Success,
    /// A bad change stops a roll at its first step, and an isolated broker keeps no leadership.
    BadChange,
    /// A command finishes once the faults have ended, and so does the next step that it prints.
    Progress,
}

#[derive(Default)]
pub(crate) struct Checker {
    pub(crate) violation: Option<Violation>,
    pub(crate) election_rules: ElectionRules,
    /// The violations that stand unless the command names some of this evidence as unverified.
    suspected: Vec<(Vec<(Evidence, BrokerId)>, Violation)>,
    unverified: Vec<Unverified>,
}

impl Checker {
    pub(crate) fn check_invariants(&mut self, cluster: &mut Cluster) {
        if let Some(partition) = cluster.partitions.values().find(|it| it.has_lost_records) {
            let detail = format!("{partition} has lost a committed record");
            self.fail(cluster, Check::Durability, detail);
        }
        if cluster.now > TIME_LIMIT {
            self.fail(
                cluster,
                Check::Progress,
                "the scenario has not ended".into(),
            );
        }
    }

    pub(crate) fn note_unverified(&mut self, cluster: &mut Cluster, items: &[Unverified]) {
        for item in items {
            cluster.trace(format_args!("klamm has not verified {item}"));
            self.unverified.push(item.clone());
        }
    }

    /// Decides the suspected violations. A command may name missing evidence only at its end.
    pub(crate) fn end_command(&mut self, cluster: &mut Cluster) {
        for (witnesses, violation) in self.suspected.drain(..) {
            let excuses = |warning| witnesses.iter().any(|(it, id)| it.is_named(*id, warning));
            if self.unverified.iter().any(excuses) {
                cluster.reach(Milestone::Unverified(violation.check));
            } else {
                self.violation.get_or_insert(violation);
            }
        }
        self.unverified.clear();
    }

    pub(crate) fn fail(&mut self, cluster: &Cluster, check: Check, detail: String) {
        let at = cluster.now;
        self.violation
            .get_or_insert(Violation { check, at, detail });
    }

    fn judge(&mut self, cluster: &mut Cluster, check: Check, findings: Vec<Finding>) {
        cluster.reach(Milestone::Checked(check));
        for Finding {
            detail,
            age,
            witnesses,
        } in findings
        {
            cluster.trace(format_args!("check {check:?} finds that {detail}"));
            if age <= OBSERVATION_TIME {
                cluster.reach(Milestone::TooRecent(check));
            } else {
                let at = cluster.now;
                self.suspected
                    .push((witnesses, Violation { check, at, detail }));
            }
        }
    }
}

/// A violation before its excuses are considered.
struct Finding {
    detail: String,
    /// For how long its cause has existed.
    age: Duration,
    /// The evidence that is needed to see the cause.
    witnesses: Vec<(Evidence, BrokerId)>,
}

impl Finding {
    /// Creates a finding that has no excuse.
    fn new(detail: String) -> Self {
        Self {
            detail,
            age: Duration::MAX,
            witnesses: Vec::new(),
        }
    }

    fn aged(self, age: Duration) -> Self {
        Self { age, ..self }
    }

    fn witnessed_by(
        mut self,
        evidence: Evidence,
        brokers: impl IntoIterator<Item = BrokerId>,
    ) -> Self {
        self.witnesses
            .extend(brokers.into_iter().map(|id| (evidence, id)));
        self
    }
}
