//! Infers why a partition's leader or ISR changed, which the metadata log does not store.
//!
//! When a broker changes state, for example by being fenced, the controller writes the resulting
//! partition changes directly before or after the broker's record. That adjacent record therefore
//! reveals the cause.

use clap::ValueEnum;
use clap::builder::PossibleValue;
use klamm_controller::runtime::HUNG_BROKER_TRANSACTION;
use klamm_metadata::{Cluster, LeaderRecoveryState, Partition, Record};
use klamm_protocol::BrokerId;
use serde::{Serialize, Serializer};

/// The value of `BrokerRegistrationChangeRecord.fenced` that fences the broker.
pub(crate) const FENCE: i8 = 1;
/// The value of `BrokerRegistrationChangeRecord.fenced` that unfences the broker.
pub(crate) const UNFENCE: i8 = -1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    Created,
    Deleted,
    BrokerFenced,
    BrokerHung,
    BrokerUnfenced,
    BrokerRestarted,
    BrokerUnregistered,
    ControlledShutdown,
    LogDirFailure,
    Reassignment,
    PreferredElection,
    UncleanElection,
    IsrShrink,
    IsrExpand,
    Unknown,
}

impl Cause {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Deleted => "deleted",
            Self::BrokerFenced => "broker_fenced",
            Self::BrokerHung => "broker_hung",
            Self::BrokerUnfenced => "broker_unfenced",
            Self::BrokerRestarted => "broker_restarted",
            Self::BrokerUnregistered => "broker_unregistered",
            Self::ControlledShutdown => "controlled_shutdown",
            Self::LogDirFailure => "log_dir_failure",
            Self::Reassignment => "reassignment",
            Self::PreferredElection => "preferred_election",
            Self::UncleanElection => "unclean_election",
            Self::IsrShrink => "isr_shrink",
            Self::IsrExpand => "isr_expand",
            Self::Unknown => "unknown",
        }
    }

    /// The name in prose.
    pub(crate) fn label(self) -> String {
        self.name().replace('_', " ").replace("isr", "ISR")
    }

    pub(super) fn is_isr_only(self) -> bool {
        matches!(self, Self::IsrShrink | Self::IsrExpand)
    }

    /// Whether a broker, or one of its log directories, went offline.
    pub(super) fn is_broker_outage(self) -> bool {
        matches!(
            self,
            Self::BrokerFenced
                | Self::BrokerHung
                | Self::BrokerRestarted
                | Self::BrokerUnregistered
                | Self::ControlledShutdown
                | Self::LogDirFailure
        )
    }
}

impl ValueEnum for Cause {
    fn value_variants<'a>() -> &'a [Self] {
        &[
            Self::Created,
            Self::Deleted,
            Self::BrokerFenced,
            Self::BrokerHung,
            Self::BrokerUnfenced,
            Self::BrokerRestarted,
            Self::BrokerUnregistered,
            Self::ControlledShutdown,
            Self::LogDirFailure,
            Self::Reassignment,
            Self::PreferredElection,
            Self::UncleanElection,
            Self::IsrShrink,
            Self::IsrExpand,
            Self::Unknown,
        ]
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(PossibleValue::new(self.name()))
    }
}

impl Serialize for Cause {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

/// A broker state change in the metadata log, such as fencing. It may be the cause of the leader
/// changes directly before or after it in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BrokerEvent {
    pub(crate) broker: i32,
    pub(crate) cause: Cause,
}

impl BrokerEvent {
    /// `transaction` is the name of the metadata transaction that contains the record, if any.
    pub(crate) fn of(record: &Record, transaction: Option<&str>) -> Option<Self> {
        let (broker, cause) = match record {
            Record::RegisterBroker(r) => (r.broker_id, Cause::BrokerRestarted),
            Record::UnregisterBroker(r) => (r.broker_id, Cause::BrokerUnregistered),
            Record::FenceBroker(r) => (r.id, Cause::BrokerFenced),
            Record::UnfenceBroker(r) => (r.id, Cause::BrokerUnfenced),
            Record::BrokerRegistrationChange(r) => match r.fenced {
                FENCE if transaction == Some(HUNG_BROKER_TRANSACTION) => {
                    (r.broker_id, Cause::BrokerHung)
                }
                FENCE => (r.broker_id, Cause::BrokerFenced),
                UNFENCE => (r.broker_id, Cause::BrokerUnfenced),
                _ if !r.log_dirs.is_empty() => (r.broker_id, Cause::LogDirFailure),
                _ => return None,
            },
            _ => return None,
        };
        Some(Self { broker, cause })
    }
}

/// What the log shows about a change's cause, up to the change itself.
pub(crate) struct Evidence {
    pub(crate) cause: Cause,
    /// A broker that lost its role although it still appears healthy. A record about it directly
    /// after the partition changes replaces `cause`.
    pub(crate) awaited: Option<BrokerId>,
}

impl From<Cause> for Evidence {
    fn from(cause: Cause) -> Self {
        Self {
            cause,
            awaited: None,
        }
    }
}

/// A partition before and after a record.
pub(crate) struct Transition<'a> {
    pub(crate) before: &'a Partition,
    pub(crate) after: &'a Partition,
}

impl Transition<'_> {
    /// Whether the election was unclean, meaning that the new leader may lack committed records.
    /// This is true if the new leader is RECOVERING and was in neither the previous ISR nor the
    /// previous ELR.
    ///
    /// The ISR check alone is not enough. In a reassignment, one metadata record can both add a
    /// replica to the ISR and elect it cleanly.
    pub(crate) fn is_unclean(&self) -> bool {
        self.after.leader().known().is_some_and(|leader| {
            self.before.leader() != leader
                && self.after.recovery() == LeaderRecoveryState::Recovering
                && !self.before.isr().contains(&leader)
                && !self.before.elr().contains(&leader)
        })
    }

    pub(crate) fn isr_added(&self) -> impl Iterator<Item = BrokerId> {
        let members = self.after.isr().iter().copied();
        members.filter(|id| !self.before.isr().contains(id))
    }

    pub(crate) fn isr_removed(&self) -> impl Iterator<Item = BrokerId> {
        let members = self.before.isr().iter().copied();
        members.filter(|id| !self.after.isr().contains(id))
    }

    /// Infers why the leader changed, or else why the ISR did. Returns `None` if neither changed.
    ///
    /// `cluster` supplies the broker registrations. `preceding` is the broker state change, if any,
    /// that was logged just before the partition changes.
    pub(crate) fn explain(
        &self,
        cluster: &Cluster,
        preceding: Option<BrokerEvent>,
    ) -> Option<Evidence> {
        if self.before.leader() != self.after.leader() {
            Some(self.explain_election(cluster, preceding))
        } else if let Some(follower) = self.isr_removed().next() {
            Some(self.explain_departure(cluster, follower, Cause::IsrShrink))
        } else {
            self.isr_added().next().map(|_| Cause::IsrExpand.into())
        }
    }

    fn explain_election(&self, cluster: &Cluster, preceding: Option<BrokerEvent>) -> Evidence {
        let Self { before, after } = self;
        let Some(old) = before.leader().known() else {
            return self.recovery_cause(preceding).into();
        };
        if after.leader().known().is_none() || !after.isr().contains(&old) {
            self.explain_departure(cluster, old, Cause::Unknown)
        } else if after.preferred_leader() == Some(after.leader()) {
            Cause::PreferredElection.into()
        } else {
            Cause::Unknown.into()
        }
    }

    /// Infers why broker `id` lost the leadership or left the ISR. `otherwise` is the cause if the
    /// broker appears healthy.
    fn explain_departure(&self, cluster: &Cluster, id: BrokerId, otherwise: Cause) -> Evidence {
        if !self.after.replicas().contains(&id) {
            return Cause::Reassignment.into();
        }
        let directory = self.after.directory(id);
        match cluster.broker(id) {
            None => Cause::BrokerUnregistered.into(),
            Some(broker) if broker.in_controlled_shutdown => Cause::ControlledShutdown.into(),
            Some(broker) if broker.fenced => Cause::BrokerFenced.into(),
            Some(broker) if directory.is_some_and(|dir| !broker.has_online_dir(dir)) => {
                Cause::LogDirFailure.into()
            }
            Some(_) => Evidence {
                cause: otherwise,
                awaited: Some(id),
            },
        }
    }

    /// Infers why a leaderless partition regained a leader. `preceding` is the broker state change,
    /// such as unfencing, logged just before the partition changes.
    fn recovery_cause(&self, preceding: Option<BrokerEvent>) -> Cause {
        let unfenced = BrokerEvent {
            broker: self.after.leader().0,
            cause: Cause::BrokerUnfenced,
        };
        if self.is_unclean() {
            Cause::UncleanElection
        } else if preceding == Some(unfenced) {
            Cause::BrokerUnfenced
        } else {
            Cause::Unknown
        }
    }
}
