//! ApiVersions.

use klamm_protocol::messages::api_versions::ApiVersionsRequest;
use klamm_protocol::{ApiKey, ErrorCode, Offset, VersionRange};

use super::ROUTES;
use super::call::{Call, Handler, Outcome};
use crate::rpc::{Authorization, ErrorResponse, NodeVersions, Route};
use crate::settings::supported_features;

impl Handler for ApiVersionsRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        // A client can name the broker that it means to reach (KIP-1242).
        let error = match (self.cluster_id.as_deref(), self.node_id) {
            (None, -1) => None,
            (None, _) | (_, -1) => Some(ErrorCode::INVALID_REQUEST),
            (Some(cluster), node) => (cluster != call.broker.cluster_id
                || node != call.broker.id.0)
                .then_some(ErrorCode::REBOOTSTRAP_REQUIRED),
        };
        if let Some(error) = error {
            return Ok(self.error_response(call.version, error, None));
        }
        let published = call.broker.published();
        let offered = |route: &Route<Call>| {
            let versions = announced(route, call.broker.forwarding.offered(route.key));
            (!versions.is_empty()).then_some((route.key, versions))
        };
        let node = NodeVersions {
            apis: ROUTES.iter().filter_map(offered).collect(),
            supported: supported_features(call.broker.settings.node.unstable_features).collect(),
            kraft_version: published.kraft_version,
            last: Offset(published.end.0 - 1),
        };
        Ok(node.response(call.version, published.image.features()))
    }
}

/// Returns the version range that ApiVersions advertises for an API. `by_controller` is the
/// controller's range for that API, if known. A forwarded API is limited to that range.
pub(super) fn announced(route: &Route<Call>, by_controller: Option<VersionRange>) -> VersionRange {
    match by_controller {
        Some(offered) if route.authorization == Authorization::ByController => {
            route.versions.intersect(offered)
        }
        // Older librdkafka releases disable compression unless Produce v0 is announced. Like
        // Apache Kafka, the broker announces v0 to v2 but rejects such requests.
        _ if route.key == ApiKey::PRODUCE => VersionRange::new(0, route.versions.max),
        _ => route.versions,
    }
}
