//! Judges the toolkit's actions and results by the model's state, never by the toolkit's view.
//!
//! A violation has five excuses, and each is counted once:
//!
//! - Its cause is more recent than [`OBSERVATION_TIME`].
//! - The command has named the [`Evidence`] for it as unverified.
//! - The partition's own replicas, or the controller, had another fault at that time. The finding
//!   must name that fault as its [`OtherCause`].
//! - A second operator ran a command at that time.
//! - It is a known [`Limit`].
//!
//! Neither another fault nor another command excuses a deletion of records. Each such case is a
//! [`Deletion`](crate::report::Deletion). A warning or a refusal is itself a violation unless the
//! model has a reason for it.
//!
//! [`Check`] lists the promises. Some checks and excuses have further bounds:
//!
//! - `Outage` lets a written partition be unwritable for 20 s, or for 90 s if its leader rejects
//!   writes. The fault that a trial must find never counts as another fault.
//! - `Stop` exempts excluded topics and the repairs of `--again`.
//! - `Commit` gives the stall window to a link that is cut after the election. A warning suffices
//!   for an earlier run's election without `--strict`, and for a follower that is known to be
//!   faulty.
//! - Under `ProvenLeader` and `UnresponsiveLeader`, the command must still fail.
//! - `KilledTrial` applies to a roll or a reassignment if the ISR shrank before the next run was
//!   15 s old, or while the rollback of a cordoned retirement was refused.

mod causes;
mod changes;
mod commits;
mod deletions;
mod demotions;
mod diagnosis;
mod drains;
mod elections;
mod evidence;
mod idleness;
mod kills;
mod load;
mod orders;
mod proven;
mod rates;
mod recovery;
mod refusals;
mod relocations;
mod reorders;
mod results;
mod shares;
mod stops;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::Duration;

use klamm_client::leadership::Admission;
use klamm_client::leadership::plan::Unverified;
use klamm_metadata::Place;
use klamm_protocol::BrokerId;

use self::causes::{OtherCause, other_command};
use self::demotions::Demotion;
pub(crate) use self::demotions::Turn;
pub(crate) use self::diagnosis::{Symptoms, serves_applications};
pub(crate) use self::elections::ElectionRules;
use self::evidence::Evidence;
use self::kills::Kills;
pub(crate) use self::relocations::{RelocationRules, Targets};
use self::shares::Shares;
pub(crate) use self::stops::StopRules;
use crate::cluster::Cluster;
use crate::report::{Limit, Milestone};

/// How long a fault may go unnoticed: the time between a command's last read and its action.
const OBSERVATION_TIME: Duration = Duration::from_secs(1);

/// Every scenario must end within this time, and two downtimes for each broker.
const TIME_LIMIT: Duration = Duration::from_secs(60 * 60);

/// A failed check.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("check {check:?} failed at {at:?}: {detail}")]
pub(crate) struct Violation {
    pub(crate) check: Check,
    pub(crate) at: Duration,
    pub(crate) detail: String,
}

impl Violation {
    pub(crate) fn is_record_loss(&self) -> bool {
        self.check.protects_records()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Check {
    /// Every leader has all committed records that their retention keeps.
    Durability,
    /// A stop keeps every min ISR, and the quorum.
    Stop,
    /// A working leader is replaced only by a broker that can take over.
    Election,
    /// A command that succeeds has reached its goal.
    Success,
    /// The partitions that a successful paced command has elected commit and serve their groups.
    Commit,
    /// A bad change stops a roll at its first step, and the broker keeps no leadership.
    BadChange,
    /// A command keeps no partition unwritable for long.
    Outage,
    /// A new replica list only reorders the current one, and replaces no reassignment.
    Reorder,
    /// After any command, neither the rebalancer nor one failover elects an unfit replica of a list
    /// that the command has set or refused, while a fit one is in sync.
    Order,
    /// No host elects a broker that was demoted for a compaction or a failed trial while it appears
    /// drained, unless the operator names it or it is the only successor.
    Demotion,
    /// After all restores, no broker has over 110% of its preferred leaders in the original topics,
    /// plus one. A balance resets that baseline.
    Share,
    /// A plan or a roll compares a new leader before it makes that broker preferred.
    Comparison,
    /// A drain or a balance gives leadership to a drained broker only if no other
    /// replica can lead.
    Drain,
    /// A weighted balance that has moves lowers the highest load, unless a faulty leader must move.
    Gain,
    /// A reassignment copies under a throttle, within its batch and the disks, keeps every min
    /// ISR, and hands leadership over before it removes a leader.
    Relocation,
    /// An unclean election chooses the running replica with the most committed records.
    Recovery,
    /// Before a restart, the plan is saved without a secret, the host is known, and `--drain` has
    /// drained the broker.
    Preparation,
    /// `check` names the links that are cut, and its advice does no harm.
    Diagnosis,
    /// A refusal has a cause in the model.
    Refusal,
    /// So does a warning about missing evidence.
    Warning,
    /// A command finishes once the faults have ended, and so does the next step that it prints.
    Progress,
}

impl Check {
    /// A wrong unclean election counts too, because `Durability` then ignores what it discards.
    pub(crate) fn protects_records(self) -> bool {
        matches!(self, Self::Durability | Self::Recovery)
    }
}

#[derive(Default)]
pub(crate) struct Checker {
    pub(crate) violation: Option<Violation>,
    /// Whether this judges the second operator.
    pub(crate) is_rival: bool,
    pub(crate) election_rules: ElectionRules,
    pub(crate) stop_rules: StopRules,
    pub(crate) relocation: Option<RelocationRules>,
    /// Whether even an unclean election must keep all committed records.
    pub(crate) forbids_loss: bool,
    /// The unclean leaders that the operator has accepted, by topic and partition.
    pub(crate) confirmed: BTreeMap<(String, i32), BrokerId>,
    /// The unclean leader that the operator has demanded.
    pub(crate) demanded: Option<BrokerId>,
    /// Whether a script runs the unclean elections. It confirms no winner, and a paused broker's log
    /// counts too, because no other fault hides that broker.
    pub(crate) is_unattended: bool,
    /// The nodes whose restart cannot be proven: their port was closed, so they had no fetch session,
    /// or another tool restarted them while they led nothing, which no epoch can show.
    pub(crate) unwatched: BTreeSet<BrokerId>,
    /// When the latest command began, before any interruption.
    pub(crate) started_at: Duration,
    /// When its process began, if that still runs.
    pub(crate) running_since: Option<Duration>,
    pub(crate) kills: Kills,
    /// The incarnation of each broker that has worked as a leader since that process began.
    proven: BTreeMap<BrokerId, u32>,
    /// The brokers that other commands had drained when that process began.
    found_drained: BTreeSet<BrokerId>,
    /// The brokers with which it has replaced a leader that did not respond to it.
    rescuers: BTreeSet<BrokerId>,
    /// When a paced command last elected each partition, since the last success.
    elected: BTreeMap<Place, Duration>,
    /// The admissions with which the running process has refused a broker or its replicas.
    refusals: Vec<Admission>,
    /// The compactions and failed trials for which any command has refused a broker.
    demotions: BTreeMap<BrokerId, Demotion>,
    /// Whether a broker has been restored after a compaction.
    has_restored_compaction: bool,
    /// Set if several hosts take turns.
    pub(crate) turn: Option<Turn>,
    /// Each broker's number of preferred leaders at the start, or after the latest balance.
    shares: Shares,
    /// See [`Limit::OverlappingRestore`].
    has_overlapping_restore: bool,
    /// The brokers that have failed a trial in any run.
    pub(crate) failed_leaders: BTreeSet<BrokerId>,
    /// When each reorder of the toolkit took effect, except the demotions.
    reordered_at: Vec<Duration>,
    /// The violations that stand unless the command names some of this evidence as unverified.
    suspected: Vec<(Vec<(Evidence, BrokerId)>, Violation)>,
    unverified: Vec<Unverified>,
    /// The findings that have been counted. An invariant finds a lasting one again at each tick.
    excused: BTreeSet<(Milestone, String)>,
}

impl Checker {
    pub(crate) fn check_invariants(&mut self, cluster: &mut Cluster) {
        if let Some(partition) = cluster.partitions.values().find(|it| it.has_lost_records) {
            let detail = format!("{partition} has lost a committed record");
            self.fail(cluster, Check::Durability, detail);
        }
        self.note_failovers(cluster);
        self.check_outages(cluster);
        self.check_retention(cluster);
        self.check_copies(cluster);
        self.check_rates(cluster);
        let downtimes = cluster.spec.downtime * 2 * cluster.spec.brokers.unsigned_abs();
        if cluster.now > TIME_LIMIT + downtimes {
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
            self.check_warning(cluster, item);
            self.unverified.push(item.clone());
        }
    }

    /// Decides the suspected violations. A command may name missing evidence only at its end.
    pub(crate) fn end_command(&mut self, cluster: &mut Cluster) {
        for (witnesses, violation) in std::mem::take(&mut self.suspected) {
            let excuses = |warning| witnesses.iter().any(|(it, id)| it.is_named(*id, warning));
            if self.unverified.iter().any(excuses) {
                let excuse = Milestone::Unverified(violation.check);
                self.count_excuse(cluster, excuse, violation.detail);
            } else {
                self.record(violation);
            }
        }
        self.unverified.clear();
    }

    pub(crate) fn fail(&mut self, cluster: &Cluster, check: Check, detail: String) {
        let at = cluster.now;
        self.record(Violation { check, at, detail });
    }

    /// Keeps the first loss of records, or else the first violation. A campaign of fresh seeds
    /// tolerates a few other violations, so they must not hide a loss.
    pub(crate) fn record(&mut self, violation: Violation) {
        let outranks = |first: &Violation| violation.is_record_loss() && !first.is_record_loss();
        if self.violation.as_ref().is_none_or(outranks) {
            self.violation = Some(violation);
        }
    }

    /// Returns the violation to report at the end of a run.
    pub(crate) fn take_violation(&mut self) -> Option<Violation> {
        // A violation interrupts the command. No warning could have excused a suspected violation
        // that has no witness.
        if self.violation.is_some() {
            for (witnesses, violation) in std::mem::take(&mut self.suspected) {
                if witnesses.is_empty() {
                    self.record(violation);
                }
            }
        }
        self.violation.take()
    }

    /// Fails with `detail` unless the condition holds.
    pub(crate) fn require(
        &mut self,
        cluster: &mut Cluster,
        check: Check,
        holds: bool,
        detail: impl Display,
    ) {
        cluster.reach(Milestone::Checked(check));
        if !holds {
            self.fail(cluster, check, detail.to_string());
        }
    }

    fn count_excuse(&mut self, cluster: &mut Cluster, excuse: Milestone, detail: String) {
        if self.excused.insert((excuse, detail.clone())) {
            cluster.excuse(excuse, detail);
        }
    }

    fn judge(&mut self, cluster: &mut Cluster, check: Check, findings: Vec<Finding>) {
        cluster.reach(Milestone::Checked(check));
        // The scenario's command may undo the rival's result at any time.
        let overtaking = other_command(cluster, cluster.now)
            .filter(|_| self.is_rival && check == Check::Success);
        for Finding {
            mut detail,
            age,
            witnesses,
            other_cause,
            limit,
        } in findings
        {
            cluster.trace(format_args!("check {check:?} finds that {detail}"));
            let excuse = if age <= OBSERVATION_TIME {
                Milestone::TooRecent(check)
            } else if let Some(cause) = other_cause.or(overtaking) {
                detail = format!("{detail}, beside {cause:?}");
                cause.excuse(check)
            } else if let Some(limit) = limit {
                Milestone::Limit(limit)
            } else {
                let at = cluster.now;
                self.suspected
                    .push((witnesses, Violation { check, at, detail }));
                continue;
            };
            self.count_excuse(cluster, excuse, detail);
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
    other_cause: Option<OtherCause>,
    limit: Option<Limit>,
}

impl Finding {
    /// Creates a finding that has no excuse.
    fn new(detail: String) -> Self {
        Self {
            detail,
            age: Duration::MAX,
            witnesses: Vec::new(),
            other_cause: None,
            limit: None,
        }
    }

    fn aged(self, age: Duration) -> Self {
        Self { age, ..self }
    }

    /// Adds a cause outside the command, unless the finding has one.
    fn explained_by(mut self, cause: Option<OtherCause>) -> Self {
        self.other_cause = self.other_cause.or(cause);
        self
    }

    /// Adds a limit that covers the finding, unless it has one.
    fn within(mut self, limit: Option<Limit>) -> Self {
        self.limit = self.limit.or(limit);
        self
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
