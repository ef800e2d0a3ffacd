//! Handler results and leader change reasons.

use klamm_metadata::{Partition, Place, Record};
use klamm_protocol::data::metadata::PartitionChangeRecord;
use klamm_protocol::{BrokerId, LeaderEpoch};

use crate::{Change, How};

/// A handler's result: records to append, and the response to send once they are committed.
#[derive(Clone, Debug, PartialEq)]
pub struct Decision<R> {
    /// The records, in order. They take effect when they are applied to the image.
    pub records: Vec<Record>,
    /// Whether the records must be applied atomically. If they exceed one batch, the caller must
    /// wrap them in a transaction.
    pub atomic: bool,
    /// The response to send once the records are committed.
    pub response: R,
    /// The leader changes that the records cause, for logs and metrics.
    pub leader_changes: Vec<LeaderChange>,
}

/// A leader change, or a leader epoch bump with the same leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderChange {
    /// The partition.
    pub place: Place,
    /// The previous leader, or [`BrokerId::NONE`].
    pub from: BrokerId,
    /// The new leader, or [`BrokerId::NONE`].
    pub to: BrokerId,
    /// The new leader epoch.
    pub epoch: LeaderEpoch,
    /// The rule by which the leader was selected.
    pub how: How,
    /// The event that triggered this change.
    pub why: Reason,
}

/// The reason for a leader change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Reason {
    /// A client requested a preferred leader election.
    PreferredRequested,
    /// A client requested an unclean election.
    UncleanRequested,
    /// A broker's session expired.
    SessionTimedOut,
    /// A disconnected or unresponsive broker was fenced before its session expired.
    ConnectionLost,
    /// A broker asked to be fenced.
    FenceRequested,
    /// A broker is in controlled shutdown.
    ControlledShutdown,
    /// A broker has stopped.
    Stopped,
    /// A broker was unfenced: partitions without a leader may have one again.
    Unfenced,
    /// A broker registered again after a clean shutdown.
    NewIncarnation,
    /// A broker registered again after an unclean shutdown and may have lost unflushed records.
    UncleanShutdown,
    /// A broker was unregistered.
    Unregistered,
    /// A log directory of a broker has failed.
    DirectoryFailed,
    /// A broker assigned a replica to a log directory.
    DirectoryAssigned,
    /// Automatic preferred leader rebalancing ran.
    Rebalance,
    /// The topic allows unclean elections, and the partition has no leader.
    UncleanAllowed,
    /// A leader changed the ISR, which bumps the leader epoch on old metadata versions.
    IsrChanged,
    /// A reassignment was started, completed or cancelled.
    Reassignment,
    /// A broker was fenced because it sent heartbeats but did not replicate.
    BrokerHung,
}

impl Reason {
    /// All leader change reasons.
    pub const ALL: [Self; 18] = [
        Self::PreferredRequested,
        Self::UncleanRequested,
        Self::SessionTimedOut,
        Self::ConnectionLost,
        Self::FenceRequested,
        Self::ControlledShutdown,
        Self::Stopped,
        Self::Unfenced,
        Self::NewIncarnation,
        Self::UncleanShutdown,
        Self::Unregistered,
        Self::DirectoryFailed,
        Self::DirectoryAssigned,
        Self::Rebalance,
        Self::UncleanAllowed,
        Self::IsrChanged,
        Self::Reassignment,
        Self::BrokerHung,
    ];

    /// A short name for logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::PreferredRequested => "preferred-requested",
            Self::UncleanRequested => "unclean-requested",
            Self::SessionTimedOut => "session-timed-out",
            Self::ConnectionLost => "connection-lost",
            Self::FenceRequested => "fence-requested",
            Self::ControlledShutdown => "controlled-shutdown",
            Self::Stopped => "stopped",
            Self::Unfenced => "unfenced",
            Self::NewIncarnation => "new-incarnation",
            Self::UncleanShutdown => "unclean-shutdown",
            Self::Unregistered => "unregistered",
            Self::DirectoryFailed => "directory-failed",
            Self::DirectoryAssigned => "directory-assigned",
            Self::Rebalance => "rebalance",
            Self::UncleanAllowed => "unclean-allowed",
            Self::IsrChanged => "isr-changed",
            Self::Reassignment => "reassignment",
            Self::BrokerHung => "broker-hung",
        }
    }
}

impl<R> Decision<R> {
    /// Creates a decision with a response and no records.
    pub fn answer(response: R) -> Self {
        Self {
            records: Vec::new(),
            atomic: false,
            response,
            leader_changes: Vec::new(),
        }
    }

    /// Maps the response, keeping the records.
    pub(crate) fn map<S>(self, answer: impl FnOnce(R) -> S) -> Decision<S> {
        Decision {
            records: self.records,
            atomic: self.atomic,
            response: answer(self.response),
            leader_changes: self.leader_changes,
        }
    }

    /// Appends the records and leader changes of another decision.
    pub(crate) fn absorb(&mut self, other: Decision<()>) {
        self.records.extend(other.records);
        self.leader_changes.extend(other.leader_changes);
    }

    /// Adds a partition change to the decision.
    pub(crate) fn change(&mut self, place: Place, old: &Partition, change: Change, why: Reason) {
        debug_assert!(
            preserves_invariants(old, &change.record),
            "{change:?} violates an invariant of {old:?}"
        );
        if change.record.leader != klamm_metadata::NO_LEADER_CHANGE {
            self.leader_changes.push(LeaderChange {
                place,
                from: old.leader(),
                to: change.election.leader,
                epoch: LeaderEpoch(old.leader_epoch().0.saturating_add(1)),
                how: change.election.how,
                why,
            });
        }
        self.records.push(change.record.into());
    }
}

/// Whether a partition change preserves these invariants:
///
/// - The ISR is a subset of the replicas, and contains the leader.
/// - The partition epoch increases. The leader epoch never decreases, and increases if the leader
///   changes or a replica is removed.
///
/// The metadata log can contain any partition state, so the first is required only if it held
/// before. A record that cannot be applied passes, because it is never written.
fn preserves_invariants(old: &Partition, record: &PartitionChangeRecord) -> bool {
    let Ok(new) = old.changed_by(record) else {
        return true;
    };
    let is_consistent = |it: &Partition| {
        it.replicas().contains_all(it.isr())
            && it.leader().known().is_none_or(|id| it.isr().contains(&id))
    };
    let may_keep_epoch =
        new.leader() == old.leader() && new.replicas().contains_all(old.replicas());
    (is_consistent(&new) || !is_consistent(old))
        && new.partition_epoch() > old.partition_epoch()
        && (new.leader_epoch() > old.leader_epoch()
            || may_keep_epoch && new.leader_epoch() == old.leader_epoch())
}
