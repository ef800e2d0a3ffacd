//! Finds the voters whose metadata differs from the quorum leader's.
//!
//! Raft takes two logs with the same epochs and offsets to be equal. They are not if empty voters
//! have formed a majority and begun a second history. Followers do not serve their logs, but each
//! lists the registered controllers, and the two histories begin with different registrations.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_net::ServerAddress;
use klamm_protocol::messages::describe_cluster::DescribeClusterRequest;
use klamm_protocol::{BrokerId, SmallString, VersionRange};

use super::{Admin, QuorumDescription};
use crate::Bootstrap;
use crate::api::ClientRequest;
use crate::api::api_versions_request;
use crate::client::Route;
use crate::metadata::{CONTROLLER_ENDPOINTS, address};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The time that a follower gets to apply the records that the leader has committed.
const APPLY_DELAY: Duration = Duration::from_secs(1);

/// The controllers that one node's metadata lists.
#[derive(PartialEq)]
struct Registrations {
    cluster_id: SmallString,
    controllers: BTreeMap<BrokerId, ServerAddress>,
}

impl Admin {
    /// Returns the caught-up voters that have provably applied other records than the leader.
    ///
    /// An empty result proves nothing: the comparison needs `bootstrap.controllers`, ALTER on the
    /// cluster and a connection to the voter, and sees only the controllers' registrations.
    pub async fn diverged_voters(&self, quorum: &QuorumDescription) -> Vec<BrokerId> {
        self.compare_voters(quorum).await.unwrap_or_default()
    }

    async fn compare_voters(&self, quorum: &QuorumDescription) -> Option<Vec<BrokerId>> {
        let Bootstrap::Controllers(_) = self.client.config().bootstrap else {
            return None;
        };
        let deadline = self.deadline(Some(REQUEST_TIMEOUT));
        let peer = self
            .client
            .peer(Route::Controller, &mut Vec::new(), &deadline)
            .await
            .ok()?;
        let leader = peer.connection.server();
        let expected = self.registrations(leader).await?;
        // The quorum's endpoints reach an unregistered voter, if they are of the listener in use.
        let mut endpoints = quorum.leader_replica()?.endpoints.iter();
        let listener = endpoints.find(|(_, it)| it.port() == leader.port());

        let mut diverged = Vec::new();
        for voter in &quorum.voters {
            let endpoint = listener.and_then(|(name, _)| voter.endpoints.get(name));
            if let Some(server) = expected.controllers.get(&voter.id).or(endpoint)
                && voter.id != quorum.leader
                && quorum.is_caught_up(voter)
                && self.has_diverged(server, leader, &expected).await == Some(true)
            {
                diverged.push(voter.id);
            }
        }
        Some(diverged)
    }

    async fn has_diverged(
        &self,
        voter: &ServerAddress,
        leader: &ServerAddress,
        expected: &Registrations,
    ) -> Option<bool> {
        let differs = async || {
            let own = self.registrations(voter).await?;
            let is_same = own.controllers.keys().eq(expected.controllers.keys());
            Some(own.cluster_id == expected.cluster_id && !is_same)
        };
        if !differs().await? {
            return Some(false);
        }
        // Rule out that the voter is still replaying, or that a controller has just registered.
        let committed = self.describe_quorum().await.ok()?.high_watermark?;
        tokio::time::sleep(APPLY_DELAY).await;
        let applied = self
            .call_node(voter, &api_versions_request(), 3)
            .await?
            .finalized_features_epoch;
        Some(
            applied >= committed - 1
                && differs().await?
                && self.registrations(leader).await? == *expected,
        )
    }

    async fn registrations(&self, server: &ServerAddress) -> Option<Registrations> {
        let request = DescribeClusterRequest {
            endpoint_type: CONTROLLER_ENDPOINTS,
            ..Default::default()
        };
        let response = self.call_node(server, &request, 1).await?;
        let nodes = response.brokers.iter();
        let nodes = nodes.filter_map(|node| address(node.broker_id, &node.host, node.port));
        (response.error_code == 0).then(|| Registrations {
            cluster_id: response.cluster_id.clone(),
            controllers: nodes.collect(),
        })
    }

    /// Sends one request, in exactly this version, without retries.
    async fn call_node<R: ClientRequest>(
        &self,
        server: &ServerAddress,
        request: &R,
        version: i16,
    ) -> Option<R::Response> {
        let deadline = self.deadline(Some(REQUEST_TIMEOUT));
        let peer = self.client.pool().peer(server, &deadline).await.ok()?;
        peer.choose::<R>(VersionRange::new(version, version), None)
            .ok()?;
        let pause = move |response: &_| R::pause(version, response);
        let at = deadline.within(REQUEST_TIMEOUT);
        peer.connection.call(version, request, at, pause).await.ok()
    }
}
