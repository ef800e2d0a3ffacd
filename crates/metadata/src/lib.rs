//! An in-memory model of a Kafka cluster's metadata, built by replaying the metadata log.
//!
//! This crate is internal to klamm, and its API changes freely. Applications use `klamm-client`.
//!
//! This crate is pure: no clock, socket, file or randomness.
//!
//! - [`Record`] is a metadata log record. [`MetadataVersion`] selects its encoding version, and
//!   [`Feature`] describes the other cluster features.
//! - [`Image`] is the state. [`Image::apply`] applies a record and updates the indexes.
//!   [`Image::snapshot`] returns records that recreate it, and [`Image::freeze`] lets another
//!   thread do so. [`Loader`] replays a log that contains transactions, and [`SnapshotLoader`]
//!   loads a snapshot.
//! - [`Authorizer`] evaluates ACLs, and [`placement`] assigns new replicas to brokers.
//!
//! Property tests check on random record histories that snapshots round-trip and that the indexes
//! match a full scan.
//!
//! ```
//! use klamm_metadata::{Image, Record};
//! use klamm_protocol::data::metadata::FeatureLevelRecord;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mut image = Image::new();
//! let record = Record::from(FeatureLevelRecord {
//!     name: "metadata.version".into(),
//!     feature_level: 33,
//!     ..Default::default()
//! });
//! image.apply(&record)?;
//!
//! let version = image.features().metadata_version().ok_or("no version")?;
//! assert_eq!(version.to_string(), "4.4-IV2");
//! let value = record.encode(record.version(version))?;
//! assert_eq!(Record::decode(&value)?, record);
//! assert_eq!(image.snapshot().collect::<Vec<_>>(), [record]);
//! # Ok(())
//! # }
//! ```

mod acls;
mod cluster;
pub mod config_keys;
mod configs;
mod credentials;
mod error;
mod features;
mod image;
mod loader;
mod partition;
pub mod placement;
mod quotas;
mod record;
mod replicas;
mod snapshot_loader;
mod topics;
mod version;

pub use acls::{
    Acl, AclFilter, Acls, Action, Authorizer, AuthorizerConfig, CLUSTER_NAME, Operation,
    PatternType, Permission, ResourceType, UnknownFilter, WireFilter,
};
pub use cluster::{Broker, Cluster, Controller, Endpoint};
pub use configs::{ConfigResource, ConfigResourceKind, Configs};
pub use credentials::{
    DelegationToken, DelegationTokens, ScramCredential, ScramCredentials, ScramMechanism,
};
pub use error::ApplyError;
pub use features::{Feature, Features};
pub use image::{BrokerEpoch, Frozen, Image};
pub use loader::Loader;
pub use partition::{
    LeaderRecoveryState, NO_LEADER_CHANGE, NO_RECOVERY_CHANGE, Partition, Place, directory,
};
pub use quotas::{ClientQuotas, QuotaEntity};
pub use record::{Record, RecordError};
pub use replicas::Replicas;
pub use snapshot_loader::SnapshotLoader;
pub use topics::{Topic, Topics, is_internal_topic};
pub use version::{MetadataVersion, ParseMetadataVersionError};

/// A sorted copy-on-write map, for state that grows with the number of topics. A clone shares all
/// entries, and a change copies one chunk of them.
type SharedMap<K, V> = immutable_chunkmap::map::Map<K, V, 32>;
