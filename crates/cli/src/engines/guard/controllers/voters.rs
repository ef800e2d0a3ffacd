//! Asks the active controller which voters keep up with it.

use std::time::Duration;

use klamm_guard::Quorum;
use klamm_protocol::messages::describe_quorum::{
    DescribeQuorumRequest, ReplicaState, RequestPartitionData, RequestTopicData,
};
use klamm_protocol::{BrokerId, ErrorCode};
use klamm_raft::METADATA_TOPIC;

use crate::connect::metadata_log::{FetchError, Session};
use crate::engines::guard::tasks::now;

pub(super) async fn describe(session: &Session) -> Result<Quorum, FetchError> {
    let request = DescribeQuorumRequest {
        topics: vec![RequestTopicData {
            topic_name: METADATA_TOPIC.into(),
            partitions: vec![RequestPartitionData::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    let check = |code| ErrorCode(code).ok().map_err(FetchError::Server);
    let sent_at = now();
    let response = session.call(&request).await?;
    check(response.error_code)?;
    let mut partitions = response.topics.iter().flat_map(|it| &it.partitions);
    let quorum = partitions.next().ok_or(FetchError::NoData)?;
    check(quorum.error_code)?;

    // The leader reports its current time as its own last fetch, so the clocks need not agree.
    let voters = quorum.current_voters.iter();
    let leader = voters.clone().find(|it| it.replica_id == quorum.leader_id);
    let caught_up_at = |voter: &ReplicaState| {
        let leader_time = u64::try_from(leader?.last_fetch_timestamp).ok()?;
        let age = leader_time.checked_sub(voter.last_caught_up_timestamp.try_into().ok()?)?;
        sent_at.checked_sub(Duration::from_millis(age))
    };
    Ok(Quorum {
        leader: Some(BrokerId(quorum.leader_id)),
        voters: voters
            .map(|it| (BrokerId(it.replica_id), caught_up_at(it)))
            .collect(),
    })
}
