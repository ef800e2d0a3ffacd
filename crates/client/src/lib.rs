//! A Kafka client: admin calls, records, metadata, retries and deadlines.
//!
//! This crate is meant for applications.
//!
//! [`Producer`] writes records, [`Consumer`] reads them, and [`Admin`] inspects and changes
//! clusters. [`ClientBuilder`] creates any of them from a Kafka properties file, including TLS and
//! SASL.
//!
//! ```no_run
//! use klamm_client::{Admin, ElectionScope, ElectionType};
//!
//! # async fn elect() -> Result<(), Box<dyn std::error::Error>> {
//! let admin = Admin::connect("localhost:9092".parse()?).await?;
//! let outcomes = admin
//!     .elect_leaders(ElectionType::Preferred, ElectionScope::All, Default::default())
//!     .await?;
//! for (partition, outcome) in outcomes {
//!     match outcome {
//!         Ok(()) => println!("{partition} has its preferred leader"),
//!         Err(error) => println!("{partition}: {error}"),
//!     }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Every call has a deadline: the timeout in its options, or `default_api_timeout`. Until then,
//! transient failures are retried with exponential backoff and jitter, reconnecting as needed. A
//! non-idempotent request is not retried once it may have reached a server; the error then reports
//! an unknown outcome. [`Admin::elect_leaders`] retries both kinds of election. A repeated unclean
//! election can choose a worse replica, so the toolkit's `Recovery` sends its request only once.
//!
//! # Cargo features
//!
//! No feature is enabled by default.
//!
//! - `leadership`: the toolkit in the `leadership` module, with cluster views, paced elections,
//!   plan execution, rolling restarts and recovery.
//! - `tls`: `SSL` and `SASL_SSL`, with the system's OpenSSL.
//! - `tls-vendored`: the same, with an OpenSSL that is built from source and linked statically.

mod admin;
mod api;
mod blocked;
mod builder;
mod call;
mod canonical_names;
mod client;
mod config;
mod consumer;
mod error;
mod leaders;
#[cfg(feature = "leadership")]
pub mod leadership;
mod metadata;
mod pool;
mod producer;
pub mod properties;
#[cfg(feature = "leadership")]
mod raw;
mod retry;
mod single_flight;
#[cfg(all(test, feature = "leadership"))]
mod testing;
mod types;

pub use admin::{
    Admin, AlterConfigsOptions, AlterReassignmentsOptions, ApiVersionsOptions, BrokerDescription,
    ClusterDescription, ClusterMetadata, ConfigChange, ConfigEntry, ConfigOperation,
    ConfigResource, ConfigResourceKind, ConfigSource, ConfigSynonym, CreatePartitionsOptions,
    CreateTopicsOptions, CreatedTopic, DeleteTopicsOptions, DescribeClusterOptions,
    DescribeConfigsOptions, DescribeTopicPartitionsOptions, DescribeTopicsOptions,
    ElectLeadersError, ElectLeadersOptions, ElectLeadersResult, ElectionScope, ElectionType,
    ListReassignmentsOptions, MAX_ELECTIONS_PER_REQUEST, NewPartitions, NewTopic,
    OngoingReassignment, PartitionDescription, Placement, QuorumDescription, QuorumReplica,
    ReplicaLog, ReplicaOffset, ReplicaOffsetKind, TopicDescription, TopicSelection,
};
pub use builder::{BuildError, ClientBuilder};
pub use config::{Bootstrap, ClientConfig};
pub use consumer::{
    ConsumeError, Consumer, ConsumerOptions, IsolationLevel, OffsetReset, PartitionRecords, SeekTo,
};
pub use error::{ClientError, ItemError, PartitionError};
pub use klamm_net::{
    Cause, Connector, NetError, ParseAddressError, ServerAddress, ServerVersions, TcpConnector,
    Transport,
};
pub use klamm_protocol::records::{Codec, Compression, Header, Headers, Record, RecordsError};
pub use klamm_protocol::{
    ApiKey, BrokerId, Bytes, EpochEnd, ErrorCode, LeaderEpoch, Offset, PartitionIndex, SmallString,
    Uuid, VersionRange,
};
pub use klamm_security::{ClientSecurity, SecurityError};
pub use producer::{
    Acks, Delivery, ProduceError, Producer, ProducerOptions, ProducerRecord, RecordMetadata,
};
pub use types::TopicPartition;
