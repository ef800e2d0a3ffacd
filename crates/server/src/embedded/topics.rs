//! Creates topics in an embedded cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata::{ConfigResource, Image, Topic};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use thiserror::Error;
use tokio::time::Instant;

use super::{EmbeddedCluster, REQUEST_TIMEOUT_MS};

/// [`EmbeddedCluster::create_topic`] failed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum CreateTopicError {
    /// The controller rejected the topic.
    #[error("{message} ({code})")]
    Rejected {
        /// The controller's error code.
        code: ErrorCode,
        /// The controller's error message.
        message: String,
    },
    /// The topic already exists with a different partition count. Contains the existing count.
    #[error("the topic already exists with a partition count of {0}")]
    PartitionCount(usize),
    /// The topic already exists with a different value of a config. Contains the config's key.
    #[error("the topic already exists with another value of {0}")]
    Config(String),
    /// A node is stopped, paused or unreachable.
    #[error("the cluster is unavailable: {0}")]
    Unavailable(String),
}

impl EmbeddedCluster {
    /// Creates a topic unless it exists, and waits until every broker that reaches the controllers
    /// has its metadata. A `replication_factor` of `None` selects `default.replication.factor`.
    pub async fn create_topic(
        &self,
        name: &str,
        partitions: u16,
        replication_factor: Option<i16>,
    ) -> Result<(), CreateTopicError> {
        let configs = BTreeMap::new();
        self.create_topic_with_configs(name, partitions, replication_factor, &configs)
            .await
    }

    /// Like [`create_topic`](Self::create_topic), with topic configs such as `min.insync.replicas`.
    pub async fn create_topic_with_configs(
        &self,
        name: &str,
        partitions: u16,
        replication_factor: Option<i16>,
        configs: &BTreeMap<String, String>,
    ) -> Result<(), CreateTopicError> {
        let config = |(key, value): (&String, &String)| CreatableTopicConfig {
            name: key.as_str().into(),
            value: Some(value.as_str().into()),
            ..Default::default()
        };
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions: partitions.into(),
            replication_factor: replication_factor.unwrap_or(-1),
            configs: configs.iter().map(config).collect(),
            ..Default::default()
        };
        self.create_if_missing(topic).await?;
        let (image, resource) = (self.metadata.latest(), ConfigResource::topic(name));
        let count = image
            .topics()
            .by_name(name)
            .map_or(0, Topic::partition_count);
        if count != usize::from(partitions) {
            return Err(CreateTopicError::PartitionCount(count));
        }
        for (key, value) in configs {
            if image.configs().value(&resource, key) != Some(value) {
                return Err(CreateTopicError::Config(key.clone()));
            }
        }
        Ok(())
    }

    /// Creates a topic unless it exists, and waits for its metadata.
    pub(super) async fn create_if_missing(
        &self,
        topic: CreatableTopic,
    ) -> Result<(), CreateTopicError> {
        use CreateTopicError::{Rejected, Unavailable};

        let deadline = Instant::now() + Duration::from_millis(REQUEST_TIMEOUT_MS.into());
        let name = topic.name.clone();
        let request = CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms: REQUEST_TIMEOUT_MS.into(),
            ..Default::default()
        };
        let channel = self.controller_channel().map_err(Unavailable)?;
        let response = channel.send(&request, deadline).await;
        let response = response.map_err(|error| Unavailable(error.to_string()))?;
        for topic in response.topics {
            let code = ErrorCode(topic.error_code);
            if !matches!(code, ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS) {
                let message = topic.error_message.unwrap_or_default().to_string();
                return Err(Rejected { code, message });
            }
        }
        let exists = |image: &Image| image.topics().by_name(&name).is_some();
        self.wait_for_metadata(deadline, exists)
            .await
            .map_err(Unavailable)
    }
}
