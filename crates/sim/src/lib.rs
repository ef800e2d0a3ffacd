//! Deterministic simulation of KRaft, the controller and partition replicas, with injected faults.
//!
//! One seed decides everything, so `cargo run -p klamm-sim -- --seed N` replays a failure. A run
//! has two phases. In the first, faults occur while independent checkers verify safety. Then the
//! faults stop, and the cluster must recover and commit new records on every node.
//!
//! # Quorum runs
//!
//! Nodes crash between any two outputs, and disks stall for seconds and lose unflushed writes. The
//! network drops, duplicates and delays messages, and partitions, also one-way. Raft messages pass
//! through the codec in the versions of different releases. Static quorums are upgraded, voters are
//! removed and added, and a voter can lose its disk and replace it through auto-join.
//!
//! # Cluster runs (`--controller`)
//!
//! Each voter drives the production [`klamm_controller::runtime::Runtime`], sometimes with a
//! request backlog. Each observer is a broker with a [`klamm_replica::Replica`] and an in-memory
//! log per partition; the code that routes requests to those replicas is the simulator's own.
//! Brokers shut down, pause, crash with or without power loss, recover their logs slowly, lose
//! directories and connections, and hang on their data disks. In three of four runs the controller
//! probes their replicas, from which retention hides records. Two thirds of those have the default
//! timeouts.
//! Clients change topics, assignments, configs and leaders, and idempotent producers retry.
//!
//! The checkers build their own model from the committed records, and verify that:
//!
//! - leaders and ISRs follow the election rules after every batch;
//! - responses, images, snapshots and reported leader changes match the committed log;
//! - records acknowledged with `acks=all` survive clean elections, without duplicates or gaps;
//! - replicas agree below their high watermarks, which never move back for a client;
//! - each leader epoch has one leader;
//! - by default, only a refused connection fences a broker before a whole session has passed;
//! - only a broker that sends heartbeats and stopped fetching is fenced as hung, and without other
//!   faults a hung broker is detected, and is readmitted once it has caught up;
//! - an unclean election overrides Kafka's choice only with a longer log that extends it, runs only
//!   where Kafka would elect, and waits no longer than its deadlines;
//! - automatic preferred elections keep the size of their waves;
//! - after recovery, every partition that can have its preferred leader and a full ISR has them.
//!
//! Tests inject a [`Flaw`] or a [`RuntimeFault`] to show that the checkers catch it. [`Coverage`]
//! shows that runs reach the rare situations.
//!
//! # Group runs
//!
//! [`run_groups`] drives the production group coordinator through failovers that lose uncommitted
//! records, and checks committed offsets, partition ownership and convergence.
//!
//! # Seeds and allowed races
//!
//! `cargo test --test sim` runs seeds 0 to 249, and `bash .ci/full tests` 10,000 others.
//!
//! The checks allow two races that follow from Kafka's protocol. A delayed heartbeat can unfence a
//! broker that has stopped, which then leads its offline partitions until it is fenced again. A
//! leader that has not yet applied an increase of `min.insync.replicas` can commit records that the
//! ELR lacks, and a later election from the ELR loses them. The checker forgives only those
//! records, and counts the milestone `IncompleteElrElected`.
//!
//! A test that pins a seed asserts that the run reaches its `Milestone`. If a change to the random
//! draws breaks such a test, run `--seeds` on a wide range, which prints the first seed that
//! reaches each milestone.

mod broker;
mod checker;
mod cluster;
mod controller;
mod coverage;
mod disk;
mod groups;
mod plan;
mod records;
mod requests;
pub mod transactions;
mod wire;

use std::time::Duration;

use klamm_protocol::Offset;
use thiserror::Error;

pub use coverage::{Coverage, Milestone};
pub use groups::{GroupFault, GroupReport, run_groups};
pub use plan::{BrokerPlan, Flaw, Plan};

/// Statistics of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Report {
    /// How many simulation events were processed.
    pub events: u64,
    /// How many messages were sent.
    pub messages: u64,
    /// How many Raft leaders were elected.
    pub elections: u64,
    /// How many nodes crashed.
    pub crashes: u64,
    /// How many diverging metadata logs were truncated.
    pub truncations: u64,
    /// How many fetched snapshots were installed.
    pub installs: u64,
    /// How many test batches Raft leaders appended; 0 in runs with controllers.
    pub proposals: u64,
    /// The committed offset of the metadata log.
    pub committed: Offset,
    /// How many controller responses were checked against the committed log.
    pub answers: u64,
    /// How many brokers the failure detector fenced.
    pub fenced: u64,
    /// How many controlled shutdowns completed.
    pub stops: u64,
    /// How many leaders of partitions were elected.
    pub leaders: u64,
    /// How many partition leader elections were unclean.
    pub unclean: u64,
    /// How many batches leaders have acknowledged with acks=all.
    pub acknowledged: u64,
    /// How often a replica lost records through a power loss or a log directory failure.
    pub lost: u64,
    /// How often a replica truncated a diverging log.
    pub cuts: u64,
    /// How many reads returned a high watermark.
    pub reads: u64,
}

impl Report {
    /// Adds the statistics of another run.
    pub fn add(&mut self, other: Self) {
        let Self {
            events,
            messages,
            elections,
            crashes,
            truncations,
            installs,
            proposals,
            committed,
            answers,
            fenced,
            stops,
            leaders,
            unclean,
            acknowledged,
            lost,
            cuts,
            reads,
        } = other;
        self.events += events;
        self.messages += messages;
        self.elections += elections;
        self.crashes += crashes;
        self.truncations += truncations;
        self.installs += installs;
        self.proposals += proposals;
        self.committed.0 += committed.0;
        self.answers += answers;
        self.fenced += fenced;
        self.stops += stops;
        self.leaders += leaders;
        self.unclean += unclean;
        self.acknowledged += acknowledged;
        self.lost += lost;
        self.cuts += cuts;
        self.reads += reads;
    }
}

/// A violation found by a checker.
#[derive(Clone, Debug, Error)]
#[error(
    "seed {seed}, at {at:?}: {what}; `cargo run -p klamm-sim -- {}--seed {seed}` replays it",
    if *controller { "--controller " } else { "" }
)]
pub struct Failure {
    /// The run's seed.
    pub seed: u64,
    /// Whether the run included controllers and brokers.
    pub controller: bool,
    /// The simulated time of the violation.
    pub at: Duration,
    /// A description of the violation.
    pub what: String,
}

/// Runs the simulation that `plan` describes, and returns its statistics or the first invariant
/// violation.
pub fn run(plan: Plan) -> Result<Report, Failure> {
    cluster::Cluster::new(plan, false, None).run().0
}

/// Like [`run`], and adds the milestones that the run reaches to `coverage`.
pub fn run_with_coverage(plan: Plan, coverage: &mut Coverage) -> Result<Report, Failure> {
    let mut cluster = cluster::Cluster::new(plan, false, None);
    let (result, _) = cluster.run();
    for (milestone, count) in cluster.coverage() {
        *coverage.entry(*milestone).or_default() += count;
    }
    result
}

/// A bug to inject into the production controller runtime, to test that the checkers catch it. See
/// [`Flaw`] for other injectable bugs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RuntimeFault {
    /// The controller expires a session although the broker's heartbeat is in its queue.
    FenceWithHeartbeatQueued,
    /// A node sends Raft messages without persisting its election state.
    SkipPersist,
    /// The controller fences a silent broker before its session expires.
    FenceForSilence,
    /// The controller fences a hung broker after half of the stall timeout.
    FenceShortStall,
    /// The controller counts a pause of a broker as a hang.
    IgnoreMissingHeartbeats,
    /// A hung broker stays fenced after it has caught up.
    HoldRecoveredBroker,
    /// A log with a higher epoch counts as extending Kafka's choice.
    TrustHigherEpoch,
    /// A log that retention has emptied counts as having records.
    TrustEmptyLog,
    /// Elections wait for missing replicas for five minutes.
    AwaitEveryReplica,
    /// Topics with unclean elections enabled wait for missing replicas by default.
    DelayUncleanElection,
}

/// Runs a plan with an injected bug, which the checkers should catch.
pub fn run_with_fault(plan: Plan, fault: RuntimeFault) -> Result<Report, Failure> {
    cluster::Cluster::new(plan, false, Some(fault)).run().0
}

/// Runs a plan and returns its event trace as well.
pub fn trace(plan: Plan) -> (Result<Report, Failure>, Vec<String>) {
    cluster::Cluster::new(plan, true, None).run()
}
