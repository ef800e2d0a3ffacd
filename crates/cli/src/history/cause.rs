//! Infers why a leader changed. The log does not store causes, but a controller writes the
//! partition changes for a broker event directly before or after that event's record.

use klamm_metadata::{Cluster, LeaderRecoveryState, Partition, Record};
use serde::{Serialize, Serializer};

/// Values of `BrokerRegistrationChangeRecord.fenced`.
pub(super) const FENCE: i8 = 1;
pub(super) const UNFENCE: i8 = -1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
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
    pub(super) fn name(self) -> &'static str {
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

/// A record about a broker that can explain adjacent leader changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BrokerEvent {
    pub(super) broker: i32,
    pub(super) cause: Cause,
}

impl BrokerEvent {
    pub(super) fn of(record: &Record) -> Option<Self> {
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
pub(super) struct Transition<'a> {
    pub(super) before: &'a Partition,
    pub(super) after: &'a Partition,
}

impl Transition<'_> {
    /// Whether the new leader may lack committed records. The old ISR alone cannot decide this: one
    /// record can add a replica to the ISR, complete a reassignment and elect that replica.
    pub(super) fn is_unclean(&self) -> bool {
        self.after.leader().known().is_some_and(|leader| {
            self.after.recovery() == LeaderRecoveryState::Recovering
                && !self.before.isr().contains(&leader)
                && !self.before.elr().contains(&leader)
        })
    }

    /// Infers the cause from the brokers' current state and the `preceding` broker event. Returns
    /// `None` if the old leader still appears healthy, so that only a later record can explain the
    /// change.
    pub(super) fn cause(&self, cluster: &Cluster, preceding: Option<BrokerEvent>) -> Option<Cause> {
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

    /// Why a leaderless partition got a leader.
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
