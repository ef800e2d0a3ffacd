//! ListConfigResources.

use klamm_metadata::ConfigResourceKind;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::list_config_resources::{
    ConfigResource, ListConfigResourcesRequest, ListConfigResourcesResponse,
};

use super::call::{Call, Handler, Outcome};
use super::cluster_view::ClusterView;

/// The ListConfigResources version that lists only client metrics resources (KIP-714). Later
/// versions list every resource type (KIP-1142).
const CLIENT_METRICS_ONLY: i16 = 0;

const KINDS: [ConfigResourceKind; 5] = [
    ConfigResourceKind::GROUP,
    ConfigResourceKind::CLIENT_METRICS,
    ConfigResourceKind::BROKER_LOGGER,
    ConfigResourceKind::BROKER,
    ConfigResourceKind::TOPIC,
];

impl Handler for ListConfigResourcesRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        let known = match call.version {
            CLIENT_METRICS_ONLY => &[ConfigResourceKind::CLIENT_METRICS][..],
            _ => &KINDS,
        };
        let requested = self
            .resource_types
            .iter()
            .map(|kind| ConfigResourceKind(*kind));
        let requested: Vec<_> = requested.collect();
        if requested.iter().any(|kind| !known.contains(kind)) {
            return Ok(ListConfigResourcesResponse {
                error_code: ErrorCode::UNSUPPORTED_VERSION.0,
                ..ListConfigResourcesResponse::default()
            });
        }
        let published = call.broker.published();
        let view = ClusterView {
            image: &published.image,
            listener: &call.origin.listener,
        };
        let wanted = known
            .iter()
            .filter(|kind| requested.is_empty() || requested.contains(kind));
        let resources = wanted.flat_map(|kind| resources(view, *kind));
        Ok(ListConfigResourcesResponse {
            config_resources: resources.collect(),
            ..ListConfigResourcesResponse::default()
        })
    }
}

/// Lists all topics or brokers. For other types, lists the resources that have a configuration.
fn resources(view: ClusterView<'_>, kind: ConfigResourceKind) -> Vec<ConfigResource> {
    let named = |name: &str| ConfigResource {
        resource_name: name.into(),
        resource_type: kind.0,
        ..ConfigResource::default()
    };
    match kind {
        ConfigResourceKind::TOPIC => {
            let topics = view.image.topics().iter_by_name();
            topics.map(|topic| named(topic.name())).collect()
        }
        ConfigResourceKind::BROKER | ConfigResourceKind::BROKER_LOGGER => {
            let brokers = view.all().map(|(broker, _)| broker.id);
            brokers.map(|id| named(&id.to_string())).collect()
        }
        _ => view.image.configs().names(kind).map(named).collect(),
    }
}
