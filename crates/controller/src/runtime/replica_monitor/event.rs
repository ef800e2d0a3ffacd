//! What the controller reports about its replica probes, for logs and metrics.

use std::fmt;

use klamm_metadata::Place;
use klamm_protocol::BrokerId;
use klamm_replica::LogPosition;

use super::ProbeFailure;

/// A finding of replica probes, or a decision that is based on them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReplicaEvent {
    /// The controller can read the broker's replicas.
    AccessGained(BrokerId),
    /// The controller cannot read the broker's replicas, so Kafka's rules apply to them.
    AccessLost(BrokerId, ProbeFailure),
    /// The broker keeps falling behind other followers, or does not respond to probes.
    Slow(BrokerId),
    /// The broker is no longer slow.
    KeepingUp(BrokerId),
    /// The controller appended the records that fence a hung broker. Its replicas of these
    /// partitions, given by topic name and index, were the evidence.
    HungFenced(BrokerId, Vec<(String, i32)>),
    /// The broker is hung, but cannot be fenced safely.
    HungNotFenced(BrokerId, Obstacle),
    /// A broker that was kept fenced may be unfenced again.
    Readmitted(BrokerId, Readmission),
    /// The controller appended an unclean election after reading the replicas' logs.
    LogsCompared(Box<LogComparison>),
    /// Partitions stay offline, because their unclean elections wait for this broker to return.
    Awaited(BrokerId),
}

/// Why a hung broker is not fenced.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Obstacle {
    /// Other brokers are stalled or unreachable too, which suggests a common cause.
    SeveralBrokers,
    /// This other broker is already fenced as hung.
    AlreadyFenced(BrokerId),
    /// The broker is the only ISR member of this partition.
    SoleIsrMember(String, i32),
    /// This partition is in a working log directory, and would fall below min ISR.
    MinIsr(String, i32),
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SeveralBrokers => f.write_str("other brokers are stalled or unreachable too"),
            Self::AlreadyFenced(id) => write!(f, "broker {id} is already fenced as hung"),
            Self::SoleIsrMember(topic, index) => write!(f, "{topic}-{index} would go offline"),
            Self::MinIsr(topic, index) => write!(f, "{topic}-{index} would fall below min ISR"),
        }
    }
}

/// Why a broker that was kept fenced is readmitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Readmission {
    /// Its stalled replicas have caught up with their leaders, or their disks complete writes.
    CaughtUp,
    /// An offline partition may need it as its leader.
    OfflinePartition,
    /// A partition below min ISR has a replica in a log directory that is not known to be stalled.
    MinIsr,
    /// The controller cannot tell whether it is hung.
    Expired,
}

/// The logs from which an unclean election chose its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogComparison {
    /// The partition.
    pub place: Place,
    /// The name of its topic.
    pub topic: String,
    /// Each replica in assignment order, with its position if it reported one in time.
    pub logs: Vec<(BrokerId, Option<LogPosition>)>,
    /// The replica that Apache Kafka would have elected.
    pub default_leader: BrokerId,
    /// Whether that is the last known leader.
    pub is_last_known_leader: bool,
    /// The replica that was elected.
    pub leader: BrokerId,
}

/// What replica probes have shown about a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerHealth {
    /// Whether the controller has [lost access](ReplicaEvent::AccessLost) to the broker's replicas.
    pub is_inaccessible: bool,
    /// Whether the broker is [slow](ReplicaEvent::Slow).
    pub is_slow: bool,
    /// Whether the broker is hung, be it fenced or not.
    pub is_hung: bool,
}
