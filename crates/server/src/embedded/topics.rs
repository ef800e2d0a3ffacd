//! Creates topics in an embedded cluster.

use std::time::Duration;

use klamm_metadata::{Image, Topic};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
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
        use CreateTopicError::{PartitionCount, Rejected, Unavailable};

        let deadline = Instant::now() + Duration::from_millis(REQUEST_TIMEOUT_MS.into());
        let request = CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: name.into(),
                num_partitions: partitions.into(),
                replication_factor: replication_factor.unwrap_or(-1),
                ..Default::default()
            }],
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
        let count = |image: &Image| {
            image
                .topics()
                .by_name(name)
                .map_or(0, Topic::partition_count)
        };
        let applied = self.wait_for_metadata(deadline, |image| count(image) > 0);
        applied.await.map_err(Unavailable)?;
        match count(&self.metadata.latest()) {
            count if count == usize::from(partitions) => Ok(()),
            count => Err(PartitionCount(count)),
        }
    }
}
