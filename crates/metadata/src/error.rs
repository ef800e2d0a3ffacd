//! Errors from replaying metadata records.

use klamm_protocol::{BrokerId, Uuid};
use thiserror::Error;

use crate::{BrokerEpoch, Place};

/// An error applying a record to an image: the log is inconsistent or was replayed out of order.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ApplyError {
    /// The level of `metadata.version` is unknown to this release.
    #[error("metadata.version level {0} is not supported by this release; upgrade first")]
    UnknownMetadataVersion(i16),
    /// A feature or its level is unknown to this release.
    #[error("{name} level {level} is not supported by this release; upgrade first")]
    UnsupportedFeature {
        /// The feature name.
        name: String,
        /// The finalized level.
        level: i16,
    },
    /// There is no topic with this id.
    #[error("unknown topic id {0}")]
    UnknownTopic(Uuid),
    /// There is no topic with this name.
    #[error("topic {0} does not exist")]
    UnknownTopicName(String),
    /// A topic with this name or id exists.
    #[error("cannot create topic {0}: its name or id is already in use")]
    TopicExists(String),
    /// There is no such partition.
    #[error("{0} does not exist")]
    UnknownPartition(Place),
    /// The partition index leaves a gap. Indexes must be consecutive from 0.
    #[error("{0} is out of order: partition indexes must be consecutive")]
    PartitionOutOfOrder(Place),
    /// The directory count differs from the replica count.
    #[error("{place} has {replicas} replicas and {directories} directories")]
    Directories {
        /// The partition whose directory and replica counts differ.
        place: Place,
        /// The partition's replica count.
        replicas: usize,
        /// How many directories the record names.
        directories: usize,
    },
    /// A leader recovery state is unknown.
    #[error("{place} has the unknown leader recovery state {code}")]
    RecoveryState {
        /// The partition that the record refers to.
        place: Place,
        /// The unknown leader recovery state in the record.
        code: i8,
    },
    /// The leader epoch or partition epoch would overflow.
    #[error("leader epoch or partition epoch overflow in {0}")]
    EpochOverflow(Place),
    /// There is no such broker.
    #[error("broker {0} is not registered")]
    UnknownBroker(BrokerId),
    /// The record's broker epoch does not match the current registration.
    #[error("broker {id} is registered with epoch {known}, not {epoch}")]
    BrokerEpoch {
        /// The id of the broker that the record refers to.
        id: BrokerId,
        /// The epoch in the record.
        epoch: BrokerEpoch,
        /// The epoch of the broker's current registration.
        known: BrokerEpoch,
    },
    /// A registration change record contains an unknown value.
    #[error("registration change for broker {broker} has unknown {field} value {code}")]
    RegistrationChange {
        /// The id of the broker whose registration the record changes.
        broker: BrokerId,
        /// The name of the BrokerRegistrationChangeRecord field that has the unknown value.
        field: &'static str,
        /// The unknown value of the record's field.
        code: i8,
    },
    /// There is no such ACL.
    #[error("unknown ACL id {0}")]
    UnknownAcl(Uuid),
    /// An ACL has a code that this release does not know.
    #[error("the ACL {0} has a resource, pattern, operation or permission unknown to this release")]
    UnknownAclCode(Uuid),
    /// A SCRAM mechanism is unknown.
    #[error("SCRAM mechanism {0} is unknown to this release")]
    ScramMechanism(i8),
    /// A metadata transaction marker is out of place, such as an end marker without a begin marker.
    #[error("unexpected transaction marker {0} in the metadata log")]
    Transaction(&'static str),
}
