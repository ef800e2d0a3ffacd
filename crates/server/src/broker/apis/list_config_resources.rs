use klamm_metadata::ConfigResourceKind;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::list_config_resources::{
    ConfigResource, ListConfigResourcesRequest, ListConfigResourcesResponse,
};

use super::call::{Call, Handler, Outcome};
use super::cluster_view::ClusterView;

/// In this version clients know of client metrics alone (KIP-714), later of every kind (KIP-1142).
const CLIENT_METRICS_ALONE: i16 = 0;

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
            CLIENT_METRICS_ALONE => &[ConfigResourceKind::CLIENT_METRICS][..],
            _ => &KINDS,
        };
        let asked = self
            .resource_types
            .iter()
            .map(|kind| ConfigResourceKind(*kind));
        let asked: Vec<_> = asked.collect();
        if asked.iter().any(|kind| !known.contains(kind)) {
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
            .filter(|kind| asked.is_empty() || asked.contains(kind));
        let resources = wanted.flat_map(|kind| resources(view, *kind));
        Ok(ListConfigResourcesResponse {
            config_resources: resources.collect(),
            ..ListConfigResourcesResponse::default()
        })
    }
}

/// What may have configs: every topic and broker, and of the other kinds what has some.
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
