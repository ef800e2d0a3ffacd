//! The controller's handlers for API versions, features and controller registration.

use klamm_controller::{UpdateFeatures, register_controller, unregister_controller};
use klamm_protocol::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use klamm_protocol::messages::controller_registration::ControllerRegistrationRequest;
use klamm_protocol::messages::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};
use klamm_protocol::messages::unregister_controller::UnregisterControllerRequest;
use klamm_protocol::messages::update_features::UpdateFeaturesRequest;
use klamm_protocol::{BrokerId, ErrorCode};

use super::ROUTES;
use super::call::{Call, ReadHandler};
use super::queued::{Context, Decided, Handler};
use crate::controller::Controller;
use crate::controller::decisions::{KRaftUpgrade, Proposal};
use crate::rpc::{ErrorResponse, NodeVersions};
use crate::settings::supported_features;

/// The endpoint type of controllers (KIP-919).
const CONTROLLERS: i8 = 2;

impl ReadHandler for DescribeClusterRequest {
    fn handle(&self, call: &Call, controller: &Controller) -> DescribeClusterResponse {
        if self.endpoint_type != CONTROLLERS {
            let error = match self.endpoint_type {
                // Version 0 has neither endpoint types nor their error codes.
                1 if call.version == 0 => ErrorCode::INVALID_REQUEST,
                1 => ErrorCode::MISMATCHED_ENDPOINT_TYPE,
                _ => ErrorCode::UNSUPPORTED_ENDPOINT_TYPE,
            };
            let text = "a controller can only describe controller endpoints";
            return self.error_response(call.version, error, Some(text));
        }
        let version = controller.image().features().metadata_version();
        if let Some(version) = version.filter(|it| !it.allows_controller_registration()) {
            let text = format!(
                "metadata.version {version} does not let clients connect to controllers; connect \
                 to a broker, or upgrade it to 3.7"
            );
            return self.error_response(call.version, ErrorCode::UNSUPPORTED_VERSION, Some(&text));
        }
        let controllers = controller.image().cluster().controllers();
        let known = controllers.filter_map(|known| {
            let endpoint = known.listeners.get(&*call.origin.listener)?;
            Some(DescribeClusterBroker {
                broker_id: known.id.0,
                host: (&*endpoint.host).into(),
                port: i32::from(endpoint.port),
                ..DescribeClusterBroker::default()
            })
        });
        let leader = controller.quorum().raft().leader();
        let access = controller.access(&call.origin.client);
        let operations = access.cluster_operations(self.include_cluster_authorized_operations);
        DescribeClusterResponse {
            endpoint_type: CONTROLLERS,
            cluster_id: controller.node().cluster_id.as_str().into(),
            controller_id: leader.unwrap_or(BrokerId::NONE).0,
            brokers: known.collect(),
            cluster_authorized_operations: operations,
            ..DescribeClusterResponse::default()
        }
    }
}

impl ReadHandler for ApiVersionsRequest {
    const READS_UNCOMMITTED: bool = false;

    fn handle(&self, call: &Call, controller: &Controller) -> ApiVersionsResponse {
        let (features, last) = controller.committed_features();
        let node = NodeVersions {
            apis: ROUTES
                .iter()
                .map(|route| (route.key, route.versions))
                .collect(),
            supported: supported_features(controller.node().settings.node.unstable_features)
                .collect(),
            kraft_version: controller.quorum().raft().kraft_version().0,
            last,
        };
        node.response(call.version, features)
    }
}

impl Handler for UpdateFeaturesRequest {
    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        let update = UpdateFeatures {
            request: self,
            version: context.call.version,
            kraft_version: context.kraft_version(),
        };
        let decision = update.decide(&context.view);
        let is_valid = decision.response.error_code == 0;
        let level = update.kraft_upgrade().filter(|_| is_valid);
        Ok(Proposal {
            kraft_upgrade: level.map(|level| KRaftUpgrade {
                level,
                validate_only: self.validate_only,
            }),
            ..decision.into()
        })
    }
}

impl Handler for ControllerRegistrationRequest {
    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        Ok(register_controller(&context.view, self).into())
    }
}

impl Handler for UnregisterControllerRequest {
    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        Ok(unregister_controller(&context.view, self).into())
    }
}
