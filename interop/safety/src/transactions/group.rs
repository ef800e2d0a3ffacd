//! The only member of a classic group.

use klamm_client::ErrorCode;
use klamm_protocol::SmallString;
use klamm_protocol::messages::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use klamm_protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use klamm_protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic};
use klamm_protocol::messages::sync_group::SyncGroupRequest;
use tokio::time::sleep;

use super::TOPICS;
use super::router::Target::GroupCoordinator;
use super::router::{BACKOFF, Router};

pub(super) struct Member {
    pub(super) id: SmallString,
    pub(super) generation: i32,
}

impl Member {
    /// Joins as a static member, which fences the previous member's delayed requests.
    pub(super) async fn join(router: &mut Router) -> Result<Self, ErrorCode> {
        let request = JoinGroupRequest {
            group_id: router.id.clone(),
            group_instance_id: Some(router.id.clone()),
            session_timeout_ms: 60_000,
            rebalance_timeout_ms: 10_000,
            protocol_type: "safety".into(),
            protocols: vec![JoinGroupRequestProtocol {
                name: "none".into(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let joined = router
            .retry(GroupCoordinator, 5, &request, |it| it.error_code)
            .await?;
        let request = SyncGroupRequest {
            group_id: request.group_id,
            group_instance_id: request.group_instance_id,
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            ..Default::default()
        };
        router
            .retry(GroupCoordinator, 3, &request, |it| it.error_code)
            .await?;
        Ok(Self {
            id: joined.member_id,
            generation: joined.generation_id,
        })
    }

    /// Commits an offset. It is not retried, because a delayed copy could overwrite a later commit.
    pub(super) async fn commit(
        &self,
        router: &mut Router,
        topic: &str,
        committed_offset: i64,
    ) -> Result<(), ErrorCode> {
        let partition = OffsetCommitRequestPartition {
            committed_offset,
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: router.id.clone(),
            generation_id_or_member_epoch: self.generation,
            member_id: self.id.clone(),
            topics: vec![OffsetCommitRequestTopic {
                name: topic.into(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        router
            .call(GroupCoordinator, 8, &request, |it| {
                it.topics[0].partitions[0].error_code
            })
            .await
            .map(drop)
    }
}

/// Fetches the stable offsets of [`TOPICS`] from the coordinator that acknowledged the last commit.
/// Another broker could be a deposed coordinator with stale offsets.
pub(super) async fn fetch_offsets(router: &mut Router) -> Result<[i64; 3], ErrorCode> {
    let topics = TOPICS.map(|name| OffsetFetchRequestTopic {
        name: name.into(),
        partition_indexes: [0][..].into(),
        ..Default::default()
    });
    let request = OffsetFetchRequest {
        group_id: router.id.clone(),
        topics: Some(topics.into()),
        require_stable: true,
        ..Default::default()
    };
    for _ in 0..100 {
        let response = router.call(GroupCoordinator, 7, &request, |response| {
            let mut errors = response
                .topics
                .iter()
                .map(|topic| topic.partitions[0].error_code);
            errors
                .find(|error| *error != 0)
                .unwrap_or(response.error_code)
        });
        match response.await {
            Ok(response) => {
                return Ok(
                    [0, 1, 2].map(|index| response.topics[index].partitions[0].committed_offset)
                );
            }
            Err(ErrorCode::UNSTABLE_OFFSET_COMMIT) => sleep(BACKOFF).await,
            Err(error) => return Err(error),
        }
    }
    Err(ErrorCode::UNSTABLE_OFFSET_COMMIT)
}
