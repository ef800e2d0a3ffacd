//! Infers why a partition's leader changed, which the metadata log does not store.
//!
//! When a broker changes state, for example by being fenced, the controller writes the resulting
//! partition changes directly before or after the broker's record. That adjacent record therefore
//! reveals the cause.

use klamm_metadata::{Cluster, LeaderRecoveryState, Partition, Record};
use serde::{Serialize, Serializer};

/// The value of `BrokerRegistrationChangeRecord.fenced` that fences the broker.
pub(crate) const FENCE: i8 = 1;
/// The value of `BrokerRegistrationChangeRecord.fenced` that unfences the broker.
pub(crate) const UNFENCE: i8 = -1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Created,
    Deleted,
    BrokerFenced,
    BrokerUnfenced,
    BrokerRestarted,
    BrokerUnregistered,
    ControlledShutdown,
    LogDirFailure,
    Reassignment,
    PreferredElection,
    UncleanElection,
    Unknown,
}

impl Cause {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Deleted => "deleted",
            Self::BrokerFenced => "broker_fenced",
            Self::BrokerUnfenced => "broker_unfenced",
            Self::BrokerRestarted => "broker_restarted",
            Self::BrokerUnregistered => "broker_unregistered",
            Self::ControlledShutdown => "controlled_shutdown",
            Self::LogDirFailure => "log_dir_failure",
            Self::Reassignment => "reassignment",
            Self::PreferredElection => "preferred_election",
            Self::UncleanElection => "unclean_election",
            Self::Unknown => "unknown",
        }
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
    pub(crate) fn of(record: &Record) -> Option<Self> {
        let (broker, cause) = match record {
            Record::RegisterBroker(r) => (r.broker_id, Cause::BrokerRestarted),
            Record::UnregisterBroker(r) => (r.broker_id, Cause::BrokerUnregistered),
            Record::FenceBroker(r) => (r.id, Cause::BrokerFenced),
            Record::UnfenceBroker(r) => (r.id, Cause::BrokerUnfenced),
            Record::BrokerRegistrationChange(r) => match r.fenced {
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

/// A partition before and after a record that changed its leader.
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
            self.after.recovery() == LeaderRecoveryState::Recovering
                && !self.before.isr().contains(&leader)
                && !self.before.elr().contains(&leader)
        })
    }

    /// Infers why the leader changed. `cluster` supplies the broker registrations. `preceding` is
    /// the broker state change, if any, that was logged just before the partition changes.
    ///
    /// Returns `None` if the old leader still appears healthy. The cause, such as its fencing, may
    /// then follow later in the metadata log.
    pub(crate) fn cause(&self, cluster: &Cluster, preceding: Option<BrokerEvent>) -> Option<Cause> {
        let Self { before, after } = self;
        let Some(old) = before.leader().known() else {
            return Some(self.recovery_cause(preceding));
        };
        if !after.replicas().contains(&old) {
            return Some(Cause::Reassignment);
        }
        if after.leader().known().is_some() && after.isr().contains(&old) {
            let is_preferred = after.preferred_leader() == Some(after.leader());
            return Some(if is_preferred {
                Cause::PreferredElection
            } else {
                Cause::Unknown
            });
        }
        match cluster.broker(old) {
            None => Some(Cause::BrokerUnregistered),
            Some(broker) if broker.in_controlled_shutdown => Some(Cause::ControlledShutdown),
            Some(broker) if broker.fenced => Some(Cause::BrokerFenced),
            Some(broker) => {
                let is_online = broker.has_online_dir(after.directory(old)?);
                (!is_online).then_some(Cause::LogDirFailure)
            }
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
