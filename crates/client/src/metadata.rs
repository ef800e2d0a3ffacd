use std::collections::BTreeMap;

use klamm_net::ServerAddress;
use klamm_protocol::messages::describe_cluster::DescribeClusterRequest;
use klamm_protocol::messages::describe_quorum::{
    DescribeQuorumRequest, RequestPartitionData, RequestTopicData,
};
use klamm_protocol::messages::metadata::{MetadataRequest, MetadataResponse};
use klamm_protocol::{BrokerId, ErrorCode, SmallString, VersionRange};
use tokio::time::Instant;

use crate::api::ClientRequest;
use crate::pool::Peer;
use crate::{Bootstrap, ClientError};

/// The DescribeCluster `endpoint_type` that requests controllers instead of brokers (KIP-919).
pub(crate) const CONTROLLER_ENDPOINTS: i8 = 2;

/// The Metadata versions that report the controller id and can request an empty list of topics.
/// Version 0 does neither.
pub(crate) const NAMES_CONTROLLER: VersionRange = VersionRange::new(1, i16::MAX);

/// The cluster's nodes, as reported by one server.
#[derive(Clone, Debug)]
pub(crate) struct Cluster {
    /// The server that supplied this metadata.
    pub(crate) server: ServerAddress,
    /// The cluster id, if a broker reported it.
    #[cfg_attr(
        not(feature = "leadership"),
        expect(dead_code, reason = "only the view reads it")
    )]
    pub(crate) id: Option<SmallString>,
    /// The node to send controller requests to: the active controller, or the broker that a KRaft
    /// cluster reports as the controller in Metadata responses.
    pub(crate) controller: Option<BrokerId>,
    /// The address of each broker, or of each controller if the client uses
    /// `bootstrap.controllers`.
    pub(crate) nodes: BTreeMap<BrokerId, ServerAddress>,
}

impl Cluster {
    /// Fetches the list of the cluster's brokers from `peer`, or the list of its controllers if the
    /// client uses `bootstrap.controllers`.
    pub(crate) async fn fetch(
        peer: &Peer,
        bootstrap: &Bootstrap,
        at: Instant,
    ) -> Result<Self, ClientError> {
        match bootstrap {
            Bootstrap::Brokers(_) => Self::fetch_brokers(peer, at).await,
            Bootstrap::Controllers(_) => Self::fetch_controllers(peer, at).await,
        }
    }

    async fn fetch_brokers(peer: &Peer, at: Instant) -> Result<Self, ClientError> {
        let version = peer.choose::<MetadataRequest>(NAMES_CONTROLLER, None)?;
        let request = no_topics(version);
        let pause = move |response: &_| MetadataRequest::pause(version, response);
        let response = peer.connection.call(version, &request, at, pause).await?;
        let server = peer.connection.server();
        ClientError::check::<MetadataRequest>(server, response.error_code, None)?;
        Ok(Self::from_response(server, &response))
    }

    /// Extracts the brokers and the controller id from a Metadata response. The response must be
    /// version 1 or later ([`NAMES_CONTROLLER`]).
    pub(crate) fn from_response(server: &ServerAddress, response: &MetadataResponse) -> Self {
        let nodes = response.brokers.iter();
        Self {
            server: server.clone(),
            id: response.cluster_id.clone(),
            controller: BrokerId(response.controller_id).known(),
            nodes: nodes
                .filter_map(|node| address(node.node_id, &node.host, node.port))
                .collect(),
        }
    }

    async fn fetch_controllers(peer: &Peer, at: Instant) -> Result<Self, ClientError> {
        let needed = VersionRange::new(1, i16::MAX);
        let reason = Some("finding the active controller");
        let version = peer.choose::<DescribeClusterRequest>(needed, reason)?;
        let request = DescribeClusterRequest {
            endpoint_type: CONTROLLER_ENDPOINTS,
            ..Default::default()
        };
        let pause = move |response: &_| DescribeClusterRequest::pause(version, response);
        let response = peer.connection.call(version, &request, at, pause).await?;
        let server = peer.connection.server();
        if ErrorCode(response.error_code) == ErrorCode::CLUSTER_AUTHORIZATION_FAILED
            && let Some(cluster) = Self::fetch_quorum_leader(peer, at).await?
        {
            return Ok(cluster);
        }
        ClientError::check::<DescribeClusterRequest>(
            server,
            response.error_code,
            response.error_message,
        )?;
        let nodes = response.brokers.into_iter();
        Ok(Self {
            server: server.clone(),
            id: None,
            controller: BrokerId(response.controller_id).known(),
            nodes: nodes
                .filter_map(|node| address(node.broker_id, &node.host, node.port))
                .collect(),
        })
    }

    /// Checks whether `peer` is the active controller, which requires only DESCRIBE on the cluster.
    /// A controller's DescribeCluster requires ALTER. Returns `None` if this is denied too.
    async fn fetch_quorum_leader(peer: &Peer, at: Instant) -> Result<Option<Self>, ClientError> {
        let Ok(version) =
            peer.choose::<DescribeQuorumRequest>(VersionRange::new(0, i16::MAX), None)
        else {
            return Ok(None);
        };
        let request = describe_quorum_request();
        let pause = move |response: &_| DescribeQuorumRequest::pause(version, response);
        let response = peer.connection.call(version, &request, at, pause).await?;
        let Some(log) = response
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .next()
        else {
            return Ok(None);
        };
        let server = peer.connection.server();
        // A follower's response does not name the leader.
        let advice = "without ALTER on the cluster, the bootstrap list must include the active \
                      controller";
        ClientError::check::<DescribeQuorumRequest>(server, log.error_code, Some(advice.into()))?;
        let leader = BrokerId(log.leader_id);
        Ok(Some(Self {
            server: server.clone(),
            id: None,
            controller: Some(leader),
            nodes: BTreeMap::from([(leader, server.clone())]),
        }))
    }

    /// The address for controller requests, if known.
    pub(crate) fn controller(&self) -> Option<&ServerAddress> {
        self.nodes.get(&self.controller?)
    }
}

/// Builds a Metadata request with an empty topic list, to fetch only the list of brokers.
pub(crate) fn no_topics(version: i16) -> MetadataRequest {
    MetadataRequest {
        topics: Some(Vec::new()),
        // Older versions cannot disable auto-creation, which is harmless without topics.
        allow_auto_topic_creation: version < 4,
        ..Default::default()
    }
}

/// Builds a DescribeQuorum request for the metadata log.
pub(crate) fn describe_quorum_request() -> DescribeQuorumRequest {
    DescribeQuorumRequest {
        topics: vec![RequestTopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![RequestPartitionData::default()],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// A node and its advertised address, or `None` if the port is invalid.
pub(crate) fn address(node: i32, host: &str, port: i32) -> Option<(BrokerId, ServerAddress)> {
    let port = u16::try_from(port).ok().filter(|port| *port > 0)?;
    Some((BrokerId(node), ServerAddress::new(host, port)))
}
