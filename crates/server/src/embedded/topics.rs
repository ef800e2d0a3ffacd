//! Creates topics in an embedded cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_metadata::{ConfigResource, Image, Topic};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use thiserror::Error;
use tokio::time::Instant;

use super::{EmbeddedCluster, REQUEST_TIMEOUT_MS};

/// The most metadata records that a controller accepts in one request at every metadata version.
const MAX_BATCH_RECORDS: usize = 10_000;

/// A topic for [`EmbeddedCluster::create_topics`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicDefinition {
    /// The topic's name.
    pub name: String,
    /// The number of partitions.
    pub partitions: u16,
    /// `None` selects `default.replication.factor`.
    pub replication_factor: Option<i16>,
    /// Topic configs, such as `min.insync.replicas`.
    pub configs: BTreeMap<String, String>,
}

/// [`EmbeddedCluster::create_topic`] failed.
#[derive(Clone, Debug, Error)]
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
        let topic = TopicDefinition {
            name: name.to_owned(),
            partitions,
            replication_factor,
            configs: configs.clone(),
        };
        self.create_if_missing(topic.to_request()).await?;
        topic.compare(&self.metadata.latest())
    }

    /// Like [`create_topic`](Self::create_topic) for each topic, but with few requests. Returns
    /// their results in order. Once the cluster is unavailable, all remaining topics fail.
    pub async fn create_topics(
        &self,
        topics: &[TopicDefinition],
    ) -> Vec<Result<(), CreateTopicError>> {
        let mut results = Vec::with_capacity(topics.len());
        while results.len() < topics.len() {
            let batch = first_batch(&topics[results.len()..]);
            let request = batch.iter().map(TopicDefinition::to_request).collect();
            let mut rejected = match self.create_all_missing(request).await {
                Ok(rejected) => rejected,
                Err(error) => {
                    results.resize(topics.len(), Err(error));
                    break;
                }
            };

            let image = self.metadata.latest();
            results.extend(
                batch
                    .iter()
                    .map(|topic| match rejected.remove(&topic.name) {
                        Some(error) => Err(error),
                        None => topic.compare(&image),
                    }),
            );
        }
        results
    }

    /// Creates a topic unless it exists, and waits for its metadata.
    pub(super) async fn create_if_missing(
        &self,
        topic: CreatableTopic,
    ) -> Result<(), CreateTopicError> {
        let rejected = self.create_all_missing(vec![topic]).await?;
        rejected.into_values().next().map_or(Ok(()), Err)
    }

    /// Sends one request, and waits for the metadata of its topics. Returns the rejected ones.
    async fn create_all_missing(
        &self,
        topics: Vec<CreatableTopic>,
    ) -> Result<BTreeMap<String, CreateTopicError>, CreateTopicError> {
        use CreateTopicError::{Rejected, Unavailable};

        let deadline = Instant::now() + Duration::from_millis(REQUEST_TIMEOUT_MS.into());
        let request = CreateTopicsRequest {
            topics,
            timeout_ms: REQUEST_TIMEOUT_MS.into(),
            ..Default::default()
        };
        let channel = self.controller_channel().map_err(Unavailable)?;
        let response = channel.send(&request, deadline).await;
        let response = response.map_err(|error| Unavailable(error.to_string()))?;

        let mut rejected = BTreeMap::new();
        for topic in response.topics {
            let code = ErrorCode(topic.error_code);
            if !matches!(code, ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS) {
                let message = topic.error_message.unwrap_or_default().to_string();
                rejected.insert(topic.name.to_string(), Rejected { code, message });
            }
        }

        let names = request.topics.iter().map(|topic| &*topic.name);
        let accepted: Vec<_> = names.filter(|&name| !rejected.contains_key(name)).collect();
        let exist = |image: &Image| {
            accepted
                .iter()
                .all(|name| image.topics().by_name(name).is_some())
        };
        self.wait_for_metadata(deadline, exist)
            .await
            .map_err(Unavailable)?;
        Ok(rejected)
    }
}

impl TopicDefinition {
    fn to_request(&self) -> CreatableTopic {
        let config = |(key, value): (&String, &String)| CreatableTopicConfig {
            name: key.as_str().into(),
            value: Some(value.as_str().into()),
            ..Default::default()
        };
        CreatableTopic {
            name: self.name.as_str().into(),
            num_partitions: self.partitions.into(),
            replication_factor: self.replication_factor.unwrap_or(-1),
            configs: self.configs.iter().map(config).collect(),
            ..Default::default()
        }
    }

    /// Fails if the topic in `image` differs from this definition.
    fn compare(&self, image: &Image) -> Result<(), CreateTopicError> {
        let topic = image.topics().by_name(&self.name);
        let count = topic.map_or(0, Topic::partition_count);
        if count != usize::from(self.partitions) {
            return Err(CreateTopicError::PartitionCount(count));
        }

        let resource = ConfigResource::topic(self.name.as_str());
        for (key, value) in &self.configs {
            if image.configs().value(&resource, key) != Some(value) {
                return Err(CreateTopicError::Config(key.clone()));
            }
        }
        Ok(())
    }
}

/// The first topics that fit in one request, and at least one. A request must not repeat a name.
fn first_batch(topics: &[TopicDefinition]) -> &[TopicDefinition] {
    let mut names = BTreeSet::new();
    let mut records = 0;
    let fitting = topics.iter().take_while(|topic| {
        records += 1 + usize::from(topic.partitions) + topic.configs.len();
        records <= MAX_BATCH_RECORDS && names.insert(&topic.name)
    });

    &topics[..fitting.count().max(1)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_ends_at_the_record_limit_or_a_repeated_name() {
        for (topics, expected) in [
            (&[("a", 1), ("b", 1), ("c", 1)][..], 3),
            (&[("a", 1), ("b", 1), ("a", 1)], 2),
            (&[("a", 4_999), ("b", 4_999), ("c", 1)], 2),
            (&[("a", 20_000), ("b", 1)], 1),
        ] {
            let definitions = topics.iter().map(|&(name, partitions)| TopicDefinition {
                name: name.to_owned(),
                partitions,
                replication_factor: None,
                configs: BTreeMap::new(),
            });

            let len = first_batch(&Vec::from_iter(definitions)).len();
            assert_eq!(len, expected, "{topics:?}");
        }
    }
}
