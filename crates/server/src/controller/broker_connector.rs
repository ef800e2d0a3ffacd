//! Connects replica probes to brokers, and verifies which broker has responded.
//!
//! A registered address need not lead to its broker: `localhost`, or a load balancer, can lead to
//! another one. That broker's log must never be mistaken for the registered broker's.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use klamm_client::{Admin, Bootstrap, ClientBuilder, ClientConfig, ClientError};
use klamm_controller::runtime::{ProbeFailure, ReplicaProbe};
use klamm_metadata::{Broker, Cluster, ConfigResourceKind, Endpoint};
use klamm_net::{
    Cause, Connection, ConnectionOptions, Connector, NetError, SecureConnector, ServerAddress,
    Transport,
};
use klamm_protocol::messages::api_versions::ApiVersionsRequest;
use klamm_protocol::messages::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use klamm_protocol::{BrokerId, ErrorCode, Request, VersionRange};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::settings::SecurityProtocol;

const CLIENT_ID: &str = "klamm-replica-probe";
/// How long a broker's other listeners may take once one has failed. A firewall may drop their
/// packets, and the failed one may be about to open.
const OTHER_LISTENERS_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of a TCP connection attempt. It is shorter than the stall timeout, so that a
/// firewall that drops packets is not reported as a slow broker.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The ApiVersions versions in which a broker checks the expected cluster and node id (KIP-1242).
const CHECKS_IDENTITY: VersionRange = VersionRange::new(5, i16::MAX);

/// Connects to brokers as `klamm.broker.client.config` describes. It needs no running controller.
#[derive(Clone)]
pub(crate) struct BrokerConnector {
    cluster_id: Arc<str>,
    config: ClientConfig,
    protocol: &'static str,
    connector: Arc<dyn Connector>,
}

impl BrokerConnector {
    /// Without `client`, only PLAINTEXT listeners are used. `connector` must not add TLS or SASL.
    pub(crate) fn new(
        cluster_id: &str,
        client: Option<ClientBuilder>,
        connector: &Arc<dyn Connector>,
    ) -> Self {
        let plaintext = || ClientConfig::new(Bootstrap::Brokers(Vec::new())).into();
        let ClientBuilder {
            mut config,
            security,
            ..
        } = client.unwrap_or_else(plaintext);
        config.client_id.get_or_insert_with(|| CLIENT_ID.to_owned());
        config.request_timeout = ReplicaProbe::TIMEOUT;
        config.default_api_timeout = ReplicaProbe::TIMEOUT;
        let connector = WithConnectTimeout(Arc::clone(connector));
        Self {
            cluster_id: cluster_id.into(),
            config,
            protocol: security.protocol(),
            connector: Arc::new(SecureConnector::new(connector, security)),
        }
    }

    /// The addresses of the broker's listeners that have the client's security protocol, and that
    /// no other broker has registered.
    pub(crate) fn addresses(
        &self,
        broker: &Broker,
        cluster: &Cluster,
    ) -> Result<Vec<ServerAddress>, ProbeFailure> {
        let mut reason = format!("the broker has no {} listener", self.protocol);
        let mut addresses = Vec::new();
        for endpoint in broker.listeners.values() {
            let protocol = SecurityProtocol::from_id(endpoint.security_protocol);
            if protocol.map(SecurityProtocol::name) != Some(self.protocol) {
                continue;
            }
            let address = ServerAddress::new(&*endpoint.host, endpoint.port);
            match shared_with(cluster, broker.id, endpoint) {
                Some(other) => reason = format!("broker {other} advertises {address} too"),
                None => addresses.push(address),
            }
        }
        match addresses.is_empty() {
            true => Err(ProbeFailure::Denied(reason)),
            false => Ok(addresses),
        }
    }

    /// Connects and logs in to the first of the `addresses` that leads to `broker`.
    pub(super) async fn connect(
        &self,
        broker: BrokerId,
        addresses: Vec<ServerAddress>,
    ) -> Result<Admin, ProbeFailure> {
        let attempt = |address| self.clone().connect_to(broker, address);
        let mut attempts = JoinSet::from_iter(addresses.into_iter().map(attempt));
        let mut failure = match attempts.join_next().await {
            Some(Ok(Ok(admin))) => return Ok(admin),
            Some(Ok(Err(failure))) => failure,
            _ => ProbeFailure::Disconnected("the connection attempt was cancelled".to_owned()),
        };
        while let Ok(Some(Ok(result))) =
            timeout(OTHER_LISTENERS_TIMEOUT, attempts.join_next()).await
        {
            match result {
                Ok(admin) => return Ok(admin),
                // A denial is final only if no other listener may still open.
                Err(other) if matches!(failure, ProbeFailure::Denied(_)) => failure = other,
                Err(_) => {}
            }
        }
        Err(failure)
    }

    async fn connect_to(
        self,
        broker: BrokerId,
        address: ServerAddress,
    ) -> Result<Admin, ProbeFailure> {
        let verdict = self.identify(broker, &address).await;
        let reason = match verdict.map_err(|error| classify(&error))? {
            ErrorCode::NONE => {
                let config = ClientConfig {
                    bootstrap: Bootstrap::Brokers(vec![address]),
                    ..self.config
                };
                let admin = Admin::connect_with(config, self.connector).await;
                return admin.map_err(|error| classify(&error));
            }
            ErrorCode::REBOOTSTRAP_REQUIRED | ErrorCode::INVALID_REQUEST => {
                format!("{address} leads to another broker")
            }
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
                "verifying the id of a broker before 4.4 needs DESCRIBE_CONFIGS on the cluster"
                    .into()
            }
            error => format!("failed to verify the broker's id: {error}"),
        };
        Err(ProbeFailure::Denied(reason))
    }

    /// Sends a request that only `broker` accepts, and returns the response's error code.
    async fn identify(
        &self,
        broker: BrokerId,
        address: &ServerAddress,
    ) -> Result<ErrorCode, ClientError> {
        let options = ConnectionOptions {
            client_id: self.config.client_id.as_deref().map(Into::into),
            ..ConnectionOptions::default()
        };
        let deadline = Instant::now() + ReplicaProbe::TIMEOUT;
        let (connection, versions) =
            Connection::open_negotiated(&*self.connector, address, &options, deadline).await?;
        if let Some(version) = versions.latest::<ApiVersionsRequest>(CHECKS_IDENTITY) {
            let request = ApiVersionsRequest {
                client_software_name: "klamm".into(),
                client_software_version: env!("CARGO_PKG_VERSION").into(),
                cluster_id: Some((*self.cluster_id).into()),
                node_id: broker.0,
                ..Default::default()
            };
            let response = connection
                .call(version, &request, deadline, |_| Duration::ZERO)
                .await?;
            return Ok(ErrorCode(response.error_code));
        }
        // A broker describes no other broker's configs.
        let Some(version) =
            versions.latest::<DescribeConfigsRequest>(DescribeConfigsRequest::STABLE)
        else {
            return Ok(ErrorCode::UNSUPPORTED_VERSION);
        };
        let request = DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type: ConfigResourceKind::BROKER.0,
                resource_name: broker.to_string().as_str().into(),
                configuration_keys: Some(vec!["node.id".into()]),
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = connection
            .call(version, &request, deadline, |_| Duration::ZERO)
            .await?;
        let error = response.results.first().map(|it| ErrorCode(it.error_code));
        Ok(error.unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR))
    }
}

/// Another broker that has registered the address of `broker`'s `endpoint`. A fenced broker does
/// not count, because its successor may have taken over its address.
pub(crate) fn shared_with(
    cluster: &Cluster,
    broker: BrokerId,
    endpoint: &Endpoint,
) -> Option<BrokerId> {
    let is_same = |it: &Endpoint| it.port == endpoint.port && it.host == endpoint.host;
    let mut others = cluster.brokers().filter(|it| it.id != broker && !it.fenced);
    Some(others.find(|it| it.listeners.values().any(is_same))?.id)
}

pub(super) fn classify(error: &ClientError) -> ProbeFailure {
    match error {
        ClientError::NoServer { failures } if failures.len() == 1 => classify(&failures[0]),
        ClientError::Net(NetError {
            cause: Cause::Timeout { .. },
            ..
        }) => ProbeFailure::TimedOut,
        ClientError::Net(net) if net.cause.is_retriable() => {
            ProbeFailure::Disconnected(error.to_string())
        }
        _ => ProbeFailure::Denied(error.to_string()),
    }
}

/// Limits each connection attempt to [`CONNECT_TIMEOUT`].
struct WithConnectTimeout(Arc<dyn Connector>);

impl Connector for WithConnectTimeout {
    fn connect<'a>(
        &'a self,
        server: &'a ServerAddress,
    ) -> Pin<Box<dyn Future<Output = Result<Box<dyn Transport>, Cause>> + Send + 'a>> {
        Box::pin(async move {
            let after = CONNECT_TIMEOUT;
            let result = timeout(after, self.0.connect(server)).await;
            result.unwrap_or(Err(Cause::ConnectTimeout { after }))
        })
    }
}

#[cfg(test)]
mod tests;
