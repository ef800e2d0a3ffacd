//! Finds the coordinators of groups and transactional ids in an embedded cluster.

use klamm_coordinator::partition_for;
use klamm_protocol::{BrokerId, PartitionIndex};

use super::{CreateTopicError, EmbeddedCluster};
use crate::settings::{BrokerSettings, OFFSETS_TOPIC, TRANSACTIONS_TOPIC};

/// The internal partition that stores a group or a transactional id. Its leader is the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CoordinatorLocation {
    /// `__consumer_offsets` or `__transaction_state`.
    pub topic: &'static str,
    /// The partition of that topic.
    pub partition: PartitionIndex,
    /// The partition's leader in the latest metadata; `None` unless that broker is running.
    pub broker: Option<BrokerId>,
}

impl EmbeddedCluster {
    /// Finds the coordinator of a group, which need not exist. Like FindCoordinator, this creates
    /// the internal topic if it is missing.
    pub async fn group_coordinator(
        &self,
        group: &str,
    ) -> Result<CoordinatorLocation, CreateTopicError> {
        self.coordinator(OFFSETS_TOPIC, group).await
    }

    /// Like [`group_coordinator`](Self::group_coordinator), for a transactional id.
    pub async fn transaction_coordinator(
        &self,
        transactional_id: &str,
    ) -> Result<CoordinatorLocation, CreateTopicError> {
        self.coordinator(TRANSACTIONS_TOPIC, transactional_id).await
    }

    async fn coordinator(
        &self,
        topic: &'static str,
        key: &str,
    ) -> Result<CoordinatorLocation, CreateTopicError> {
        if self.metadata.latest().topics().by_name(topic).is_none() {
            self.create_internal_topic(topic).await?;
        }
        let image = self.metadata.latest();
        let deleted = || CreateTopicError::Unavailable(format!("{topic} was deleted"));
        let found = image.topics().by_name(topic).ok_or_else(deleted)?;
        let partition = partition_for(key, found.partition_count());
        let leader = found.partition(partition).map(|it| it.leader());
        Ok(CoordinatorLocation {
            topic,
            partition,
            broker: leader.filter(|id| self.is_running_broker(*id)),
        })
    }

    async fn create_internal_topic(&self, topic: &str) -> Result<(), CreateTopicError> {
        use CreateTopicError::Unavailable;

        let properties = self.broker_properties(BrokerId(1));
        let properties = properties.map_err(|error| Unavailable(error.to_string()))?;
        let read = BrokerSettings::read_secured(&properties);
        let (settings, _) = read.map_err(|error| Unavailable(error.to_string()))?;
        let definition = settings.auto_creation.definition(topic);
        self.create_if_missing(definition.expect("a coordinator's topic has a definition"))
            .await
    }
}
