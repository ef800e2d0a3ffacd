//! FindCoordinator, which also creates the coordinators' internal topics on first use.

use std::time::Duration;

use klamm_metadata::{Operation, ResourceType};
use klamm_protocol::messages::find_coordinator::{
    Coordinator, FindCoordinatorRequest, FindCoordinatorResponse,
};
use klamm_protocol::{ErrorCode, SmallString};
use tokio::time::timeout;

use super::call::{Call, Handler, Outcome};
use crate::broker::Published;
use crate::broker::coordinator::coordinator_of;
use crate::settings::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};

/// The first FindCoordinator version that can look up several coordinator keys in one request.
const BATCHED: i16 = 4;

/// How long a coordinator waits for the metadata of its new internal topic.
const NEW_TOPIC_WAIT: Duration = Duration::from_secs(1);

pub(super) const GROUP: i8 = 0;
pub(super) const TRANSACTION: i8 = 1;

impl Handler for FindCoordinatorRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        let found = find_all(&call, self.key_type, requested_keys(self, call.version)).await;
        Ok(to_response(found, call.version))
    }
}

pub(super) fn requested_keys(request: FindCoordinatorRequest, version: i16) -> Vec<SmallString> {
    match version >= BATCHED {
        true => request.coordinator_keys,
        false => vec![request.key],
    }
}

/// Builds the response from the result for each of the [`requested_keys`].
pub(super) fn to_response(
    mut coordinators: Vec<Coordinator>,
    version: i16,
) -> FindCoordinatorResponse {
    if version >= BATCHED {
        return FindCoordinatorResponse {
            coordinators,
            ..Default::default()
        };
    }
    let found = coordinators.remove(0);
    FindCoordinatorResponse {
        error_code: found.error_code,
        // In these versions, Apache Kafka sends a message on success too.
        error_message: match ErrorCode(found.error_code) {
            ErrorCode::NONE => Some("NONE".into()),
            _ => found.error_message,
        },
        node_id: found.node_id,
        host: found.host,
        port: found.port,
        ..Default::default()
    }
}

async fn find_all(call: &Call, key_type: i8, keys: Vec<SmallString>) -> Vec<Coordinator> {
    let (topic, resource, denied) = match key_type {
        GROUP => (
            OFFSETS_TOPIC,
            ResourceType::Group,
            ErrorCode::GROUP_AUTHORIZATION_FAILED,
        ),
        TRANSACTION => (
            TRANSACTIONS_TOPIC,
            ResourceType::TransactionalId,
            ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        ),
        _ => {
            let unsupported = |key| Coordinator {
                error_message: Some("only group and transaction coordinators are supported".into()),
                ..not_found(key, ErrorCode::INVALID_REQUEST)
            };
            return keys.into_iter().map(unsupported).collect();
        }
    };
    let access = call.access();
    let mut image = call.broker.published().image;
    let may_describe =
        |key: &SmallString| access.allows_quietly(Operation::Describe, resource, key);
    if image.topics().by_name(topic).is_none() && keys.iter().any(may_describe) {
        if call.broker.has_startup_errors {
            call.broker.start_auto_create(&[topic], None);
        } else {
            call.broker.auto_create(&[topic], None).await;
            image = call.broker.published().image;
        }
    }
    let find = |key: SmallString| {
        if !access.allows(Operation::Describe, resource, &key) {
            return not_found(key, denied);
        }
        if let Some(id) = coordinator_of(&image, topic, &key)
            && let Some(broker) = image.cluster().broker(id).filter(|it| !it.fenced)
            && let Some(endpoint) = broker.listeners.get(&*call.origin.listener)
        {
            return Coordinator {
                key,
                node_id: id.0,
                host: (&*endpoint.host).into(),
                port: endpoint.port.into(),
                ..Default::default()
            };
        }
        not_found(key, ErrorCode::COORDINATOR_NOT_AVAILABLE)
    };
    keys.into_iter().map(find).collect()
}

/// Creates an internal topic if it is missing, and waits briefly for it to appear in the metadata.
pub(super) async fn create_if_missing(call: &Call, topic: &str) {
    if call
        .broker
        .published()
        .image
        .topics()
        .by_name(topic)
        .is_none()
    {
        call.broker.auto_create(&[topic], None).await;
    }
}

/// Waits briefly for an internal topic that this broker does not know yet. The broker that created
/// it can name this one as coordinator before the topic's metadata arrives here.
pub(super) async fn wait_if_missing(call: &Call, topic: &str) {
    let has_topic = |published: &Published| published.image.topics().by_name(topic).is_some();
    if !call.broker.has_startup_errors && !has_topic(&call.broker.published.borrow()) {
        let mut published = call.broker.published.clone();
        let _ = Box::pin(timeout(NEW_TOPIC_WAIT, published.wait_for(has_topic))).await;
    }
}

pub(super) fn not_found(key: SmallString, error: ErrorCode) -> Coordinator {
    Coordinator {
        key,
        error_code: error.0,
        node_id: -1,
        port: -1,
        ..Default::default()
    }
}
