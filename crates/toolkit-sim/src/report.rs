//! The results of runs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use klamm_protocol::BrokerId;

use crate::checker::{Check, Violation};
use crate::digest::Digest;
use crate::fault::{BadChange, Boundary, CommandFailure, Fault};
use crate::scenario::{Access, Damage, DeniedApi, Mistake, Restart};
use crate::steps::Step;

/// How many seeds the summary lists for a known failure.
const LISTED_SEEDS: usize = 5;

/// The result of one run, or the sum of several.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The first failed check of each run that has one, by the arguments that replay the run. A loss
    /// of records takes precedence.
    pub(crate) violations: BTreeMap<String, Violation>,
    /// The scenario and the events of a single run.
    pub trace: Vec<String>,
    /// The excused violations. A campaign begins each with the arguments that replay its run.
    pub excused: Vec<String>,
    /// The steps of a single run.
    pub(crate) steps: Vec<Step>,
    pub(crate) runs: u64,
    pub(crate) elapsed: Duration,
    pub(crate) requests: u64,
    /// The partitions for which a single run has looked up the highest timestamp.
    pub(crate) probes: u64,
    /// The longest time that a record has waited for its commit on a single run's narrow link.
    pub(crate) longest_commit: Duration,
    pub(crate) milestones: BTreeMap<Milestone, u64>,
    /// The seeds of the free sequences that show each known failure.
    pub(crate) known_failures: BTreeMap<&'static str, BTreeSet<u64>>,
    response_bytes: usize,
    pub(crate) digest: Digest,
}

/// An event that the runs count, to show what they have covered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Milestone {
    Access(Access),
    Denied(DeniedApi),
    Fault(Fault),
    Restart(Restart),
    BadChange(BadChange),
    Damage(Damage),
    /// A fault has been triggered here.
    Boundary(Boundary),
    CommandFailure(CommandFailure),
    Mistake(Mistake),
    Interruption,
    /// The operator has gone back, instead of continuing a good command.
    Undo,
    /// A second command has run beside the scenario's.
    Rival,
    ParallelStep,
    ExternalRestart,
    /// The operator has repeated a failed command before any repair.
    Repetition,
    Continuation,
    Correction,
    Revert,
    /// The operator has accepted the outage of a topic, in order to repair a broker.
    Exclusion,
    FailedVerification,
    /// The operator has had a broker copy its incomplete replicas again.
    Recopy,
    /// A reassignment has been repeated without its journal.
    LostJournal,
    /// The operator has stated the replication factor of a topic with uneven replica counts.
    StatedFactor,
    /// A paced command has decided about a new leader, with this result.
    Admission(&'static str),
    /// The operator has followed this advice of `check`.
    Cure(&'static str),
    Checked(Check),
    /// The model of a free sequence has made this check.
    SequenceCheck(&'static str),
    /// A violation was excused, because its cause was too recent to observe.
    TooRecent(Check),
    /// A violation was excused, because the toolkit had named the missing evidence.
    Unverified(Check),
    /// A violation was excused by a fault that the partition's own replicas, or the controller, had
    /// at that time.
    OtherFault(Check),
    /// A violation was excused, because a second operator ran a command at that time.
    OtherCommand(Check),
    /// A violation was excused, because it is a known limit of the toolkit.
    Limit(Limit),
}

/// A known case in which the toolkit does not keep a promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Limit {
    /// A restore without a file cannot know which partitions the drain of another broker will take
    /// back. Beside such a drain, the counts can end uneven by up to a third, plus one.
    OverlappingRestore,
    /// If another operator has returned a broker's even share of the preferred leaders, the broker's
    /// file closes as stale. The partitions that only this file would return stay demoted.
    EvenShare,
    /// A restore elects only the partitions that its file lists. Another partition that prefers the
    /// broker, and whose list and leader have never changed, waits for the next election.
    UnrecordedPartition,
    /// A proven leader has no trial, even if a new follower cannot reach it.
    ProvenLeader,
    /// An idle partition cannot test its new leader, and the command says so.
    IdlePartition,
    /// After `kill -9` during a failing trial, the ISR can shrink before the next run acts.
    KilledTrial,
    /// Beside a stalled link, `reassignments --cancel` can act too late to take back the partition
    /// of a killed trial. Only the cases that `sweep::SLOW_CANCELLATIONS` names have this excuse.
    SlowCancellation,
    /// A lost connection looks like a hung leader, which is replaced without a trial.
    UnresponsiveLeader,
    /// A follower whose own fault ends just after a take-back makes the broker fail.
    ResumedFollower,
    /// A broker that finishes its start just as its repair begins appears to crash after that repair.
    StartingBroker,
    /// A tunnel or a missing permission rules out the comparison that would show an unfit replica.
    NoComparison,
    /// klamm does not put an unfit replica last while its partition is being reassigned.
    RunningReassignment,
    /// A roll leaves a successor that it has refused last, until the restore of that broker.
    RefusedSuccessor,
    /// A roll has warned that it could not test a broker, and a failover then elects that broker.
    UntestedSuccessor,
    /// A reassignment has been repeated without its journal.
    LostJournal(JournalEntry),
    /// A new leader has deleted retained records.
    Deletion(Deletion),
}

/// What only the journal of a reassignment knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum JournalEntry {
    /// klamm takes its own throttles for those of another tool, so they stay.
    Throttles,
    /// klamm does not raise a rate that it has lowered, and that rate can hold a replica back.
    LoweredRate,
    /// klamm takes the length of a uniformly lengthened topic for its replication factor.
    ReplicationFactor,
    /// klamm does not lower a min ISR before a removal, so the removed replica stays in the ELR.
    MinIsr,
    /// klamm does not know that a leader is on trial, so it does not take the partition back.
    Trial,
}

/// The only ways in which a replica that lacks retained records may become the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Deletion {
    /// The leader fails before klamm has put the replica last, and Kafka elects the next replica of
    /// the list. No command has moved the replica to that position.
    FailoverBeforeDemotion,
    /// The leader fails, and no complete replica is in sync. No replica order can prevent that.
    OnlySuccessor,
    /// Kafka's rebalancer elects the replica before any command has changed a list or has exited.
    RebalanceBeforeDemotion,
    /// Another tool's reassignment removes the leader, and lists the replica first. klamm cannot put
    /// the replica last, because a new order would replace that reassignment.
    ForeignReassignment,
    /// Kafka makes a broker that deletes records the first leader of a new topic.
    NewTopic,
}

impl Report {
    /// Counts the runs.
    pub fn runs(&self) -> u64 {
        self.runs
    }

    /// Whether every run has passed its checks.
    pub fn has_passed(&self) -> bool {
        self.violations.is_empty()
    }

    /// Describes each failed run, beginning with the arguments that replay it.
    pub fn failures(&self) -> impl Iterator<Item = String> {
        self.violations
            .iter()
            .map(|(replay, violation)| format!("{replay}: {violation}"))
    }

    pub(crate) fn record_request(
        &mut self,
        now: Duration,
        node: BrokerId,
        request: &[u8],
        response: &[u8],
    ) {
        self.requests += 1;
        self.response_bytes += response.len();
        self.digest.add_request((now, node, request, response));
    }

    pub(crate) fn count(&self, milestone: Milestone) -> u64 {
        self.milestones.get(&milestone).copied().unwrap_or_default()
    }

    /// Adds the counts and violations of other runs.
    pub fn add(&mut self, other: Self) {
        self.violations.extend(other.violations);
        self.excused.extend(other.excused);
        self.runs += other.runs;
        self.elapsed += other.elapsed;
        self.requests += other.requests;
        self.response_bytes += other.response_bytes;
        self.digest.add(&other.digest);
        for (name, seeds) in other.known_failures {
            self.known_failures.entry(name).or_default().extend(seeds);
        }
        for (milestone, count) in other.milestones {
            *self.milestones.entry(milestone).or_default() += count;
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (milestone, count) in &self.milestones {
            writeln!(f, "{count:7} {milestone:?}")?;
        }
        for (name, seeds) in &self.known_failures {
            let first: Vec<_> = seeds.iter().take(LISTED_SEEDS).collect();
            let count = seeds.len();
            writeln!(f, "{count:7} known failure: {name}; sequences {first:?}")?;
        }
        for failure in self.failures() {
            writeln!(f, "{failure}")?;
        }
        let Self {
            runs,
            requests,
            response_bytes,
            digest,
            ..
        } = self;
        let (failed, seconds) = (self.failures().count(), self.elapsed.as_secs());
        write!(
            f,
            "{failed} of {runs} runs failed; {seconds} simulated seconds, {requests} requests, \
             {response_bytes} response bytes\ndigest: {digest}"
        )
    }
}
