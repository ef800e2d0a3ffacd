//! Elects leaders in an embedded cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata::{Image, Partition};
use klamm_protocol::messages::elect_leaders::ElectLeadersRequest;
use klamm_protocol::{ErrorCode, PartitionIndex};
use thiserror::Error;
use tokio::time::Instant;

use super::{EmbeddedCluster, REQUEST_TIMEOUT_MS};

/// The values of `ElectLeadersRequest.election_type`.
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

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
        self.elect_leaders(PREFERRED).await
    }

    /// Like [`elect_preferred_leaders`](Self::elect_preferred_leaders), but elects any live replica
    /// of every leaderless partition. Records that the new leader lacks are lost.
    pub async fn elect_unclean_leaders(&self) -> Result<Results, ElectionError> {
        self.elect_leaders(UNCLEAN).await
    }

    async fn elect_leaders(&self, election_type: i8) -> Result<Results, ElectionError> {
        use ElectionError::{Rejected, Unavailable};

        let deadline = Instant::now() + Duration::from_millis(REQUEST_TIMEOUT_MS.into());
        let request = ElectLeadersRequest {
            election_type,
            topic_partitions: None,
            timeout_ms: REQUEST_TIMEOUT_MS.into(),
            ..Default::default()
        };
        let before = self.metadata.latest();
        let channel = self.controller_channel().map_err(Unavailable)?;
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
                results.insert((topic.topic.to_string(), index), code);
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
}
