//! Describes the controller quorum and changes its voters (KIP-853).

use std::collections::BTreeMap;

use klamm_net::ServerAddress;
use klamm_protocol::messages::add_raft_voter::{AddRaftVoterRequest, Listener};
use klamm_protocol::messages::describe_quorum::{Node, ReplicaState, ResponsePartitionData};
use klamm_protocol::messages::remove_raft_voter::RemoveRaftVoterRequest;
use klamm_protocol::messages::unregister_controller::UnregisterControllerRequest;
use klamm_protocol::{BrokerId, ErrorCode, SmallString, Uuid};

use super::Admin;
use crate::ClientError;
use crate::api::ClientRequest;
use crate::call::{Call, Effect, Verdict};
use crate::client::Route;
use crate::metadata::describe_quorum_request;

/// The maximum time for which a replica may lag behind the leader and still count as caught up. It
/// equals the default of `controller.quorum.fetch.timeout.ms`.
const MAX_LAG_MS: i64 = 2_000;

/// The controller quorum, as its leader reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuorumDescription {
    /// The quorum leader, which is the active controller.
    pub leader: BrokerId,
    /// The leader's epoch.
    pub leader_epoch: i32,
    /// The high watermark of the metadata log; `None` until a new leader has committed a record.
    pub high_watermark: Option<i64>,
    /// The voters, sorted by id.
    pub voters: Vec<QuorumReplica>,
    /// The brokers and non-voting controllers that have fetched recently, sorted by id.
    pub observers: Vec<QuorumReplica>,
}

/// A replica of the metadata log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuorumReplica {
    /// The node id.
    pub id: BrokerId,
    /// The id of the metadata log directory; `None` for the voters of a static quorum.
    pub directory_id: Option<Uuid>,
    /// The log end offset; `None` if the replica has not fetched from this leader.
    pub log_end_offset: Option<i64>,
    /// When the replica last had the leader's whole log, in Unix milliseconds on the leader's clock.
    /// For the leader itself, this is the time of the response, unless it is a klamm controller
    /// that is waiting for its disk.
    pub last_caught_up_ms: Option<i64>,
    /// When the replica last fetched, on the same clock. For the leader itself, this is the time of
    /// the response.
    pub last_fetch_ms: Option<i64>,
    /// A voter's endpoints by listener name. Empty for observers, and before Kafka 3.9.
    pub endpoints: BTreeMap<SmallString, ServerAddress>,
}

impl QuorumDescription {
    /// Iterates over the voters and then the observers.
    pub fn replicas(&self) -> impl Iterator<Item = &QuorumReplica> {
        self.voters.iter().chain(&self.observers)
    }

    /// Returns the replica state of the quorum leader. Observers are searched too, because a leader
    /// that is being removed from the voter set is listed as an observer.
    pub fn leader_replica(&self) -> Option<&QuorumReplica> {
        self.replicas().find(|replica| replica.id == self.leader)
    }

    /// Returns the time of the response on the leader's clock, in Unix milliseconds.
    pub fn time_ms(&self) -> Option<i64> {
        let leader = self.leader_replica()?;
        leader.last_fetch_ms.max(leader.last_caught_up_ms)
    }

    /// Whether `replica` is caught up: it reached the leader's log end offset at some time in the
    /// last two seconds. If the server reports no timestamps, the replica must have reached the
    /// high watermark instead.
    pub fn is_caught_up(&self, replica: &QuorumReplica) -> bool {
        match self.time_ms() {
            Some(now) => replica.last_caught_up_ms >= Some(now - MAX_LAG_MS),
            None => replica.log_end_offset >= self.high_watermark,
        }
    }

    fn new(log: &ResponsePartitionData, nodes: &[Node]) -> Self {
        Self {
            leader: BrokerId(log.leader_id),
            leader_epoch: log.leader_epoch,
            high_watermark: known(log.high_watermark),
            voters: replicas(&log.current_voters, nodes),
            observers: replicas(&log.observers, &[]),
        }
    }
}

impl Admin {
    /// Describes the controller quorum. Requires DESCRIBE on the cluster.
    pub async fn describe_quorum(&self) -> Result<QuorumDescription, ClientError> {
        let request = |_timeout_ms| describe_quorum_request();
        let response = self.call_leader(Effect::Read, request, |response| {
            match response
                .topics
                .first()
                .and_then(|topic| topic.partitions.first())
            {
                _ if response.error_code != 0 => {
                    (response.error_code, response.error_message.clone())
                }
                Some(log) => (log.error_code, log.error_message.clone()),
                None => (
                    ErrorCode::UNKNOWN_SERVER_ERROR.0,
                    Some("the response is empty".into()),
                ),
            }
        });
        let response = response.await?;
        Ok(QuorumDescription::new(
            &response.topics[0].partitions[0],
            &response.nodes,
        ))
    }

    /// Makes a caught-up observer a voter, and waits for the change to commit. `endpoints` are its
    /// advertised controller listeners. Requires ALTER on the cluster.
    ///
    /// A retry after a lost response fails with DUPLICATE_VOTER.
    pub async fn add_raft_voter(
        &self,
        id: BrokerId,
        directory_id: Uuid,
        endpoints: &BTreeMap<SmallString, ServerAddress>,
    ) -> Result<(), ClientError> {
        let listener = |(name, address): (&SmallString, &ServerAddress)| Listener {
            name: name.clone(),
            host: address.host().into(),
            port: address.port(),
            ..Default::default()
        };
        let request = |timeout_ms| AddRaftVoterRequest {
            cluster_id: None,
            timeout_ms,
            voter_id: id.0,
            voter_directory_id: directory_id,
            listeners: endpoints.iter().map(listener).collect(),
            ..Default::default()
        };
        let response = self.call_leader(Effect::Repeatable, request, |response| {
            (response.error_code, response.error_message.clone())
        });
        response.await.map(drop)
    }

    /// Removes a voter, and waits for the change to commit. The caller must check that a majority of
    /// the remaining voters is running. Requires ALTER on the cluster.
    ///
    /// A retry after a lost response fails with VOTER_NOT_FOUND.
    pub async fn remove_raft_voter(
        &self,
        id: BrokerId,
        directory_id: Uuid,
    ) -> Result<(), ClientError> {
        let request = |_timeout_ms| RemoveRaftVoterRequest {
            cluster_id: None,
            voter_id: id.0,
            voter_directory_id: directory_id,
            ..Default::default()
        };
        let response = self.call_leader(Effect::Repeatable, request, |response| {
            (response.error_code, response.error_message.clone())
        });
        response.await.map(drop)
    }

    /// Deletes the registration of a controller that is no longer a voter (KIP-1312). Requires
    /// `metadata.version` 4.4 and ALTER on the cluster.
    pub async fn unregister_controller(&self, id: BrokerId) -> Result<(), ClientError> {
        let request = |_timeout_ms| UnregisterControllerRequest {
            controller_id: id.0,
            ..Default::default()
        };
        let response = self.call_leader(Effect::Repeatable, request, |response| {
            (response.error_code, response.error_message.clone())
        });
        response.await.map(drop)
    }

    /// Sends a request to the quorum leader. `error` extracts a response's error code and message.
    async fn call_leader<R: ClientRequest>(
        &self,
        effect: Effect,
        request: impl Fn(i32) -> R,
        error: impl Fn(&R::Response) -> (i16, Option<SmallString>),
    ) -> Result<R::Response, ClientError> {
        let reply = Call::new(Route::Controller, effect, self.deadline(None))
            .make(
                &self.client,
                |_version, timeout_ms| request(timeout_ms),
                |_version, response| Verdict::of(error(response).0),
            )
            .await?;
        let (code, message) = error(&reply.response);
        ClientError::check::<R>(&reply.server, code, message)?;
        Ok(reply.response)
    }
}

fn replicas(states: &[ReplicaState], nodes: &[Node]) -> Vec<QuorumReplica> {
    let replica = |state: &ReplicaState| QuorumReplica {
        id: BrokerId(state.replica_id),
        directory_id: Some(state.replica_directory_id).filter(|&id| id != Uuid::default()),
        log_end_offset: known(state.log_end_offset),
        last_caught_up_ms: known(state.last_caught_up_timestamp),
        last_fetch_ms: known(state.last_fetch_timestamp),
        endpoints: nodes
            .iter()
            .filter(|node| node.node_id == state.replica_id)
            .flat_map(|node| &node.listeners)
            .map(|listener| {
                (
                    listener.name.clone(),
                    ServerAddress::new(&*listener.host, listener.port),
                )
            })
            .collect(),
    };
    let mut replicas: Vec<_> = states.iter().map(replica).collect();
    replicas.sort_by_key(|replica| replica.id);
    replicas
}

fn known(value: i64) -> Option<i64> {
    (value >= 0).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_leader_is_reported_as_lagging_if_its_last_caught_up_timestamp_is_old() {
        let voter = |replica_id, last_caught_up_timestamp| ReplicaState {
            replica_id,
            last_fetch_timestamp: 9_000,
            last_caught_up_timestamp,
            ..Default::default()
        };
        let log = ResponsePartitionData {
            leader_id: 1,
            current_voters: vec![voter(1, 5_000), voter(2, 8_900), voter(3, 5_000)],
            ..Default::default()
        };
        let quorum = QuorumDescription::new(&log, &[]);
        let caught_up = quorum.voters.iter().map(|voter| quorum.is_caught_up(voter));
        assert_eq!(caught_up.collect::<Vec<_>>(), [false, true, false]);
    }
}
