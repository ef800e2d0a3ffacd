use std::time::Duration;

use klamm_net::ServerAddress;
use klamm_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use klamm_protocol::messages::metadata::{MetadataRequest, MetadataResponse};
use klamm_protocol::{BrokerId, SmallString};

use super::Admin;
use crate::call::{Call, Effect, Verdict};
use crate::client::Route;
use crate::metadata::{CONTROLLER_ENDPOINTS, NAMES_CONTROLLER, no_topics};
use crate::retry::Deadline;
use crate::{Bootstrap, ClientError, ServerVersions};

/// Options of [`Admin::describe_cluster`].
#[derive(Clone, Debug, Default)]
pub struct DescribeClusterOptions {
    /// The call's timeout; `default_api_timeout` if `None`.
    pub timeout: Option<Duration>,
    /// Whether to include fenced brokers, if the server supports it (Kafka 4.0 and later).
    pub include_fenced: bool,
}

/// A cluster and its nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterDescription {
    /// The cluster id, if the server reports it.
    pub cluster_id: Option<SmallString>,
    /// The active controller when connected to controllers; otherwise a broker that accepts
    /// controller requests.
    pub controller: Option<BrokerId>,
    /// The brokers, or the controllers when connected to controllers, sorted by id.
    pub brokers: Vec<BrokerDescription>,
}

/// A node and its advertised endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerDescription {
    /// The node's id.
    pub id: BrokerId,
    /// The node's advertised host name or IP address.
    pub host: SmallString,
    /// The node's advertised port.
    pub port: i32,
    /// The rack, if configured.
    pub rack: Option<SmallString>,
    /// Whether the node is fenced; `None` if the server does not report it.
    pub fenced: Option<bool>,
}

/// Options of [`Admin::api_versions`].
#[derive(Clone, Debug, Default)]
pub struct ApiVersionsOptions {
    /// The call's timeout; `default_api_timeout` if `None`.
    pub timeout: Option<Duration>,
    /// The node to query; any node if `None`.
    pub node: Option<BrokerId>,
}

impl Admin {
    /// Describes the cluster: its id, controller and nodes.
    pub async fn describe_cluster(
        &self,
        options: DescribeClusterOptions,
    ) -> Result<ClusterDescription, ClientError> {
        let deadline = self.deadline(options.timeout);
        match self.client.config().bootstrap {
            Bootstrap::Controllers(_) => self.describe_nodes(&options, true, deadline).await,
            Bootstrap::Brokers(_) => match self.describe_nodes(&options, false, deadline).await {
                // Brokers before Kafka 2.8 lack DescribeCluster, but Metadata has the same
                // information.
                Err(ClientError::Unsupported { offered, .. }) if offered.is_empty() => {
                    self.describe_by_metadata(deadline).await
                }
                result => result,
            },
        }
    }

    /// Returns the API versions and features that a server supports.
    pub async fn api_versions(
        &self,
        options: ApiVersionsOptions,
    ) -> Result<ServerVersions, ClientError> {
        let deadline = self.deadline(options.timeout);
        let route = options.node.map_or(Route::Any, Route::Node);
        let peer = self.client.peer(route, &mut Vec::new(), &deadline).await?;
        Ok(peer.versions.clone())
    }

    async fn describe_nodes(
        &self,
        options: &DescribeClusterOptions,
        controllers: bool,
        deadline: Deadline,
    ) -> Result<ClusterDescription, ClientError> {
        let mut call = Call::new(Route::Any, Effect::Read, deadline);
        if controllers {
            call = call.needing(1, "describing controllers");
        }
        let reply = call
            .make(
                &self.client,
                |version, _timeout_ms| {
                    let mut request = DescribeClusterRequest {
                        include_fenced_brokers: version >= 2 && options.include_fenced,
                        ..Default::default()
                    };
                    if controllers {
                        request.endpoint_type = CONTROLLER_ENDPOINTS;
                    }
                    request
                },
                |_version, response| Verdict::of(response.error_code),
            )
            .await?;
        let response = reply.response;
        let message = response.error_message.clone();
        ClientError::check::<DescribeClusterRequest>(&reply.server, response.error_code, message)?;
        Ok(from_cluster(response, reply.version))
    }

    async fn describe_by_metadata(
        &self,
        deadline: Deadline,
    ) -> Result<ClusterDescription, ClientError> {
        let call = Call::new(Route::Any, Effect::Read, deadline)
            .needing(NAMES_CONTROLLER.min, "identifying the controller");
        let reply = call
            .make(
                &self.client,
                |version, _timeout_ms| no_topics(version),
                |_version, response| Verdict::of(response.error_code),
            )
            .await?;
        let response = reply.response;
        ClientError::check::<MetadataRequest>(&reply.server, response.error_code, None)?;
        Ok(response.into())
    }
}

fn from_cluster(response: DescribeClusterResponse, version: i16) -> ClusterDescription {
    let brokers = response
        .brokers
        .into_iter()
        .map(|broker| BrokerDescription {
            id: BrokerId(broker.broker_id),
            host: broker.host,
            port: broker.port,
            rack: broker.rack,
            fenced: (version >= 2).then_some(broker.is_fenced),
        });
    ClusterDescription {
        cluster_id: Some(response.cluster_id),
        controller: BrokerId(response.controller_id).known(),
        brokers: sorted_by_id(brokers.collect()),
    }
}

impl From<MetadataResponse> for ClusterDescription {
    fn from(response: MetadataResponse) -> Self {
        let brokers = response
            .brokers
            .into_iter()
            .map(|broker| BrokerDescription {
                id: BrokerId(broker.node_id),
                host: broker.host,
                port: broker.port,
                rack: broker.rack,
                fenced: None,
            });
        Self {
            cluster_id: response.cluster_id,
            controller: BrokerId(response.controller_id).known(),
            brokers: sorted_by_id(brokers.collect()),
        }
    }
}

fn sorted_by_id(mut brokers: Vec<BrokerDescription>) -> Vec<BrokerDescription> {
    brokers.sort_by_key(|broker| broker.id);
    brokers
}

impl BrokerDescription {
    /// Returns the advertised address, or `None` if its port is out of range.
    pub fn address(&self) -> Option<ServerAddress> {
        let port = u16::try_from(self.port).ok()?;
        Some(ServerAddress::new(&*self.host, port))
    }
}
