//! Elects leaders in an embedded cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata::{Image, Partition, Topic};
use klamm_protocol::messages::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use klamm_protocol::{ErrorCode, PartitionIndex};
use thiserror::Error;
use tokio::time::Instant;

use super::{EmbeddedCluster, REQUEST_TIMEOUT_MS};

/// The values of `ElectLeadersRequest.election_type`.
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

/// How long a reopened cluster waits for full ISRs. An offline partition never gets one.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of each election, by topic and partition.
type Results = BTreeMap<(String, PartitionIndex), ErrorCode>;

/// An election in an embedded cluster failed as a whole.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ElectionError {
    /// The controller rejected the request.
    #[error("the controller rejected the election: {0}")]
    Rejected(ErrorCode),
    /// A node is stopped, paused or unreachable.
    #[error("the cluster is unavailable: {0}")]
    Unavailable(String),
}

impl EmbeddedCluster {
    /// Elects the preferred leader of every partition that has another leader. Returns the result
    /// for each such partition, once the brokers that reach the controllers know the new leaders.
    pub async fn elect_preferred_leaders(&self) -> Result<Results, ElectionError> {
        self.elect_leaders(PREFERRED, None).await
    }

    /// Like [`elect_preferred_leaders`](Self::elect_preferred_leaders), but elects any live replica
    /// of every leaderless partition. Records that the new leader lacks are lost.
    ///
    /// If a leader was killed, this first waits until the controller has fenced it.
    pub async fn elect_unclean_leaders(&self) -> Result<Results, ElectionError> {
        self.elect_leaders(UNCLEAN, None).await
    }

    /// Like [`elect_preferred_leaders`](Self::elect_preferred_leaders), for one topic.
    pub async fn elect_preferred_leaders_of(&self, topic: &str) -> Result<Results, ElectionError> {
        self.elect_leaders(PREFERRED, Some(topic)).await
    }

    /// Like [`elect_unclean_leaders`](Self::elect_unclean_leaders), for one topic.
    pub async fn elect_unclean_leaders_of(&self, topic: &str) -> Result<Results, ElectionError> {
        self.elect_leaders(UNCLEAN, Some(topic)).await
    }

    /// Undoes the effects of a shutdown, after which the last broker is the leader and the only
    /// in-sync replica of all its partitions.
    pub(super) async fn restore_preferred_leaders(&self) {
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        let caught_up = self.wait_for_metadata(deadline, |image| unready_count(image) == 0);
        if caught_up.await.is_err() {
            tracing::warn!(
                partitions = unready_count(&self.metadata.latest()),
                "starting with offline or under-replicated partitions; klamm check lists them"
            );
        }

        if let Err(error) = self.elect_preferred_leaders().await {
            tracing::warn!(%error, "failed to elect the preferred leaders");
        }
    }

    async fn elect_leaders(
        &self,
        election_type: i8,
        topic: Option<&str>,
    ) -> Result<Results, ElectionError> {
        use ElectionError::{Rejected, Unavailable};

        let deadline = Instant::now() + Duration::from_millis(REQUEST_TIMEOUT_MS.into());
        let channel = self.controller_channel().map_err(Unavailable)?;
        if election_type == UNCLEAN {
            self.wait_for_fencing(topic, deadline).await?;
        }
        let before = self.metadata.latest();
        let partitions_of = |name| {
            let topic = before.topics().by_name(name);
            let topic = topic.ok_or(Rejected(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))?;
            Ok(vec![TopicPartitions {
                topic: name.into(),
                partitions: topic.partitions().map(|(index, _)| index.0).collect(),
                ..Default::default()
            }])
        };
        let request = ElectLeadersRequest {
            election_type,
            topic_partitions: topic.map(partitions_of).transpose()?,
            timeout_ms: REQUEST_TIMEOUT_MS.into(),
            ..Default::default()
        };
        let response = channel.send(&request, deadline).await;
        let response = response.map_err(|error| Unavailable(error.to_string()))?;
        if response.error_code != ErrorCode::NONE.0 {
            return Err(Rejected(ErrorCode(response.error_code)));
        }
        let mut results = Results::new();
        for topic in response.replica_election_results {
            for partition in topic.partition_result {
                let index = PartitionIndex(partition.partition_id);
                let code = ErrorCode(partition.error_code);
                if code != ErrorCode::ELECTION_NOT_NEEDED {
                    results.insert((topic.topic.to_string(), index), code);
                }
            }
        }
        let epoch = |image: &Image, (topic, index): &(String, PartitionIndex)| {
            let partition = image.topics().by_name(topic)?.partition(*index);
            partition.map(Partition::leader_epoch)
        };
        let has_new_leaders = |image: &Image| {
            let mut elected = results.iter().filter(|(_, code)| **code == ErrorCode::NONE);
            elected.all(|(partition, _)| epoch(image, partition) > epoch(&before, partition))
        };
        let applied = self.wait_for_metadata(deadline, has_new_leaders).await;
        applied.map_err(Unavailable)?;
        Ok(results)
    }

    /// Waits until no stopped broker is a leader. Until then, the controller sees no need for an
    /// unclean election of its partitions.
    async fn wait_for_fencing(
        &self,
        topic: Option<&str>,
        deadline: Instant,
    ) -> Result<(), ElectionError> {
        let stopped_leader = |image: &Image| {
            let topics = image.topics().iter();
            let topics = topics.filter(|it| topic.is_none_or(|name| it.name() == name));
            topics
                .flat_map(Topic::partitions)
                .filter_map(|(_, partition)| partition.leader().known())
                .find(|id| !self.is_running_broker(*id))
        };
        let Some(id) = stopped_leader(&self.metadata.latest()) else {
            return Ok(());
        };
        let fenced = self.wait_for_metadata(deadline, |image| stopped_leader(image).is_none());
        fenced.await.map_err(|_| {
            ElectionError::Unavailable(format!(
                "broker {id} is stopped, but remains a leader until its session expires; retry then"
            ))
        })
    }
}

/// Counts the partitions that are offline or under-replicated.
fn unready_count(image: &Image) -> usize {
    let is_ready = |partition: &Partition| {
        partition.leader().known().is_some() && partition.isr().len() == partition.replicas().len()
    };
    image
        .topics()
        .iter()
        .flat_map(Topic::partitions)
        .filter(|(_, partition)| !is_ready(partition))
        .count()
}
