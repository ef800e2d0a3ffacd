//! Counts the rare situations that runs reach, to show that their checkers had something to check.

use std::collections::BTreeMap;

/// How often each milestone was reached.
pub type Coverage = BTreeMap<Milestone, u64>;

/// A rare situation that a run can reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Milestone {
    /// A broker was fenced as hung.
    HungFenced,
    /// A hung broker could not be fenced safely.
    HungNotFenced,
    /// A held broker was readmitted because it made progress.
    ReadmittedAfterProgress,
    /// A held broker was readmitted for another reason, such as an offline partition.
    ReadmittedWithoutProgress,
    /// An unclean election compared logs.
    LogsCompared,
    /// Such an election chose a better log than Apache Kafka's controller would have.
    BetterLogElected,
    /// A wave of automatic preferred elections had the maximum size.
    FullWave,
    /// The active controller changed while a hung broker was held.
    FailoverDuringHold,
    /// The active controller changed while an unclean election was waiting.
    FailoverDuringRecoveryWait,
    /// The active controller changed directly after a full wave.
    FailoverBetweenWaves,
    /// A restarted broker was rejected because its previous incarnation still had a session.
    DuplicateRegistration,
    /// A broker repeated its registration while an unclean election was waiting.
    RepeatedRegistration,
    /// An unclean election chose a replica that a rejected ISR proposal had named.
    ProposedReplicaElected,
    /// An unclean election ran while the last known leader was fenced and no longer a replica.
    FormerReplicaIgnored,
    /// Soon after an early failover, the new leader lost the partition, regained it and stopped.
    ReelectedSuccessorStopped,
    /// A stopping broker kept a leadership that it had gained from outside the ISR.
    UncleanSuccessorRetained,
    /// A broker led a partition after a delayed heartbeat had undone the fencing of its shutdown.
    RevivedLeader,
    /// Such a heartbeat was committed before the response that lets the broker exit was sent.
    OutdatedShutdownResponse,
    /// An acknowledged batch had a copy on a replica that was since removed and added again.
    RecreatedReplicaCounted,
    /// An ELR member was elected without the records of a leader that missed a min ISR increase.
    IncompleteElrElected,
    /// A broker's pause began and ended within a longer stall.
    NestedPause,
    /// A removed voter ended the run with a higher epoch than the quorum leader.
    StrandedVoter,
    /// Delayed votes elected a quorum leader after a later epoch had committed records.
    SupersededQuorumLeader,
}
