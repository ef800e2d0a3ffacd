//! The causes outside the running command that can excuse a violation.

use std::time::Duration;

use klamm_protocol::BrokerId;

use super::Check;
use crate::cluster::{Cluster, Partition};
use crate::fault::{Fault, ScheduledFault};
use crate::report::Milestone;

/// What may have caused a violation instead of the command. The node is a replica of the finding's
/// partition, the broker that the finding is about, or the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OtherCause {
    /// A scheduled fault of this node.
    Fault(Fault, BrokerId),
    /// This broker was stopped, or its replica was out of sync.
    Absence(BrokerId),
    /// This broker has the scenario's defect, or lacks records because of it.
    Defect(BrokerId),
    /// A second operator has run a command at the same time.
    Command,
}

impl OtherCause {
    /// Names the first of `faults`.
    pub(super) fn first<'a>(mut faults: impl Iterator<Item = &'a ScheduledFault>) -> Option<Self> {
        let scheduled = faults.next()?;
        Some(Self::Fault(scheduled.fault, scheduled.node))
    }

    pub(super) fn excuse(self, check: Check) -> Milestone {
        match self {
            Self::Fault(..) | Self::Absence(_) | Self::Defect(_) => Milestone::OtherFault(check),
            Self::Command => Milestone::OtherCommand(check),
        }
    }
}

/// Returns a fault or a command that may have elected a leader of `partition` since `time`, or kept
/// the toolkit from replacing that leader.
pub(super) fn interference(
    cluster: &Cluster,
    partition: &Partition,
    time: Duration,
) -> Option<OtherCause> {
    interfering_fault(cluster, partition, time).or_else(|| other_command(cluster, time))
}

/// Like [`interference`], but without the commands.
pub(super) fn interfering_fault(
    cluster: &Cluster,
    partition: &Partition,
    time: Duration,
) -> Option<OtherCause> {
    OtherCause::first(cluster.faults_of(partition, time).filter(interferes))
}

/// Returns a fault of `partition` since `time`, other than a harmless one.
pub(super) fn harmful_fault(
    cluster: &Cluster,
    partition: &Partition,
    time: Duration,
) -> Option<OtherCause> {
    let faults = cluster.faults_of(partition, time);
    OtherCause::first(faults.filter(|scheduled| !scheduled.fault.is_harmless()))
}

pub(super) fn other_command(cluster: &Cluster, time: Duration) -> Option<OtherCause> {
    cluster
        .has_overlapped_since(time)
        .then_some(OtherCause::Command)
}

/// Returns the scenario's defect, if one of `brokers` still has it or its effects.
pub(super) fn defect_among(cluster: &Cluster, brokers: &[BrokerId]) -> Option<OtherCause> {
    let id = cluster.defective_broker().or(cluster.incomplete_broker())?;
    brokers.contains(&id).then_some(OtherCause::Defect(id))
}

/// Returns the scenario's defect if Kafka has made that broker the first leader of `partition`, in a
/// topic that was created during the run. No command has chosen that leader.
pub(super) fn defective_first_leader(
    cluster: &Cluster,
    partition: &Partition,
) -> Option<OtherCause> {
    let is_new = partition.elected_by.is_none() && !cluster.spec.has_topic(&partition.topic);
    defect_among(cluster, &[partition.state.leader()]).filter(|_| is_new)
}

pub(super) fn interferes(scheduled: &&ScheduledFault) -> bool {
    !scheduled.fault.is_harmless() || scheduled.fault == Fault::Rebalance
}
