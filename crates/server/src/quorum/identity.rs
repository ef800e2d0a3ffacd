//! Start-up checks for two operator mistakes that Raft cannot tolerate: two processes with the same
//! voter id, and a second quorum for the same cluster. The checks query the running controllers, so
//! they miss a conflict with a controller that is down.

use klamm_protocol::messages::vote::{
    RequestPartitionData, RequestTopicData, ResponsePartitionData, VoteRequest,
};
use klamm_protocol::{BrokerId, Offset};
use klamm_raft::{ControlRecord, Endpoint, METADATA_TOPIC, ReplicaKey, Settings, Start, VoterSet};
use thiserror::Error;

use super::Transport;

#[derive(Debug, Error)]
pub(crate) enum IdentityError {
    #[error("voter {0} is already running at {1}; give each controller a unique node.id")]
    DuplicateVoter(BrokerId, Endpoint),
    #[error(
        "the directory was formatted to start a new quorum, but the controller at {0} already \
         belongs to a quorum of this cluster; empty the directory, and format it with \
         --no-initial-controllers"
    )]
    SecondQuorum(Endpoint),
}

/// Checks that this controller does not duplicate a running voter or start a second quorum for the
/// cluster. Must be called before the controller binds its listeners.
pub(crate) async fn check_identity(
    settings: &Settings,
    start: &Start,
    transport: &Transport,
) -> Result<(), IdentityError> {
    let voters = voters(start);
    let Some(voter) = voters
        .iter()
        .find(|voter| voter.key.stands_for(settings.replica()))
    else {
        return Ok(());
    };
    let own = voter.endpoints.endpoint(&settings.listener);
    let probe = |endpoint, epoch| pre_vote(transport, settings, endpoint, voter.key, epoch);
    if voters.len() > 1 {
        // A node checks the voter key only in its current epoch, which the first response reveals.
        if let Some(own) = own
            && let Some(first) = probe(own, 0).await
            && let Some(second) = probe(own, first.leader_epoch).await
            && second.error_code == 0
        {
            return Err(IdentityError::DuplicateVoter(settings.id, own.clone()));
        }
    } else if dynamic_voters(start).is_some() && start.log.end() == Offset(0) {
        for server in &settings.bootstrap {
            // Controllers that are waiting to join this node are still in epoch 0.
            if Some(server) != own
                && let Some(response) = probe(server, 0).await
                && response.leader_epoch > 0
            {
                return Err(IdentityError::SecondQuorum(server.clone()));
            }
        }
    }
    Ok(())
}

/// The voter set with which Raft starts.
pub(crate) fn voters(start: &Start) -> &VoterSet {
    dynamic_voters(start).unwrap_or(&start.static_voters)
}

fn dynamic_voters(start: &Start) -> Option<&VoterSet> {
    start
        .control
        .iter()
        .rev()
        .find_map(|(_, record)| match record {
            ControlRecord::Voters(voters) => Some(voters),
            _ => None,
        })
}

/// Sends a pre-vote, which changes no persistent state. Returns `None` unless a controller of this
/// cluster responds.
async fn pre_vote(
    transport: &Transport,
    settings: &Settings,
    endpoint: &Endpoint,
    voter: ReplicaKey,
    epoch: i32,
) -> Option<ResponsePartitionData> {
    let partition = RequestPartitionData {
        replica_epoch: epoch,
        replica_id: settings.id.0,
        replica_directory_id: settings.directory,
        voter_directory_id: voter.directory_or_zero(),
        pre_vote: true,
        ..Default::default()
    };
    let request = VoteRequest {
        cluster_id: Some(settings.cluster_id.as_str().into()),
        voter_id: voter.id.0,
        topics: vec![RequestTopicData {
            topic_name: METADATA_TOPIC.into(),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    };
    let mut response = transport.call_once(endpoint, request).await.ok()?;
    response.topics.pop()?.partitions.pop()
}
