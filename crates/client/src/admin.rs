mod cluster;
mod configs;
mod divergence;
mod elect_leaders;
mod quorum;
mod reassignments;
mod replica_logs;
mod topic_changes;
mod topic_partitions;
mod topics;

use std::sync::Arc;
use std::time::Duration;

use klamm_net::{Connector, TcpConnector};

pub use cluster::{
    ApiVersionsOptions, BrokerDescription, ClusterDescription, DescribeClusterOptions,
};
pub use configs::{
    AlterConfigsOptions, ConfigChange, ConfigEntry, ConfigOperation, ConfigResource,
    ConfigResourceKind, ConfigSource, ConfigSynonym, DescribeConfigsOptions,
};
pub use elect_leaders::{
    ElectLeadersError, ElectLeadersOptions, ElectLeadersResult, ElectionScope, ElectionType,
    MAX_ELECTIONS_PER_REQUEST,
};
pub use quorum::{QuorumDescription, QuorumReplica};
pub use reassignments::{AlterReassignmentsOptions, ListReassignmentsOptions, OngoingReassignment};
pub use replica_logs::{ReplicaLog, ReplicaOffset, ReplicaOffsetKind};
pub use topic_changes::{
    CreatePartitionsOptions, CreateTopicsOptions, CreatedTopic, DeleteTopicsOptions, NewPartitions,
    NewTopic, Placement,
};
pub use topic_partitions::DescribeTopicPartitionsOptions;
pub use topics::{
    ClusterMetadata, DescribeTopicsOptions, PartitionDescription, TopicDescription, TopicSelection,
};

pub(crate) use topics::metadata_from;

use crate::client::Client;
use crate::retry::Deadline;
use crate::{ClientConfig, ClientError};

/// A client for Kafka's admin APIs. Clones share connections.
///
/// A top-level failure is a [`ClientError`]. APIs that report an error for each topic, partition or
/// resource return one result per item.
#[derive(Clone)]
pub struct Admin {
    pub(crate) client: Client,
}

impl Admin {
    /// Connects over TCP to the first working bootstrap server, tried in random order. The list is
    /// retried a few times within `default_api_timeout`; the error then gives each server's
    /// failure.
    ///
    /// For the default settings, pass `"localhost:9092".parse()?`.
    pub async fn connect(config: ClientConfig) -> Result<Self, ClientError> {
        let connector = TcpConnector {
            timeout: config.connect_timeout,
        };
        Self::connect_with(config, Arc::new(connector)).await
    }

    /// Like [`Admin::connect`], with a custom [`Connector`].
    pub async fn connect_with(
        config: ClientConfig,
        connector: Arc<dyn Connector>,
    ) -> Result<Self, ClientError> {
        Ok(Self {
            client: Client::connect(config, connector).await?,
        })
    }

    pub(crate) fn deadline(&self, timeout: Option<Duration>) -> Deadline {
        Deadline::after(timeout.unwrap_or(self.client.config().default_api_timeout))
    }
}

impl std::fmt::Debug for Admin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Admin")
            .field("config", self.client.config())
            .finish_non_exhaustive()
    }
}
