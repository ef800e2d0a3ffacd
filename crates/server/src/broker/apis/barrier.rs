//! Makes a forwarded change visible on all brokers of an embedded cluster, so that a test reads its
//! own writes through any of them.
//!
//! The wait is for an offset of the metadata log and not for the changed values, which another
//! client may overwrite before a broker has applied them.

use std::fmt::Debug;
use std::pin::Pin;

use klamm_protocol::messages::describe_quorum::{
    DescribeQuorumRequest, RequestPartitionData, RequestTopicData,
};
use klamm_protocol::{BrokerId, Offset};
use klamm_raft::METADATA_TOPIC;
use tokio::time::{Instant, timeout_at};

use super::ApiContext;

/// Waits for the brokers of an embedded cluster.
pub(crate) trait MetadataBarrier: Debug + Send + Sync {
    /// Completes when every running broker has applied the metadata log up to `end`, or cannot
    /// reach the active `controller`.
    fn wait(
        &self,
        controller: BrokerId,
        end: Offset,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + '_>>;
}

impl ApiContext {
    /// In an embedded cluster, waits until the brokers have applied all committed metadata. Gives
    /// up at the deadline, because the change that the caller forwarded is committed either way.
    pub(super) async fn wait_for_embedded_brokers(&self, deadline: Instant) {
        let Some(barrier) = &self.barrier else {
            return;
        };

        let request = DescribeQuorumRequest {
            topics: vec![RequestTopicData {
                topic_name: METADATA_TOPIC.into(),
                partitions: vec![RequestPartitionData::default()],
                ..RequestTopicData::default()
            }],
            ..DescribeQuorumRequest::default()
        };
        let Ok(response) = self.forwarding.send(&request, deadline).await else {
            return;
        };

        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        if let Some(log) = partitions.find(|partition| partition.error_code == 0) {
            let applied = barrier.wait(BrokerId(log.leader_id), Offset(log.high_watermark));
            let _ = timeout_at(deadline, applied).await;
        }
    }
}
