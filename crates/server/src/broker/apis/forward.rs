//! Forwards admin requests to the active controller in an Envelope (KIP-590).
//!
//! If a voter change reaches a former quorum leader, the broker retries it at the new one. Apache
//! Kafka returns NOT_LEADER_OR_FOLLOWER to the client.

use std::net::IpAddr;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use klamm_metadata::Image;
use klamm_protocol::data::clients::DefaultPrincipalData;
use klamm_protocol::frame::decode_response;
use klamm_protocol::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse,
};
use klamm_protocol::messages::create_topics::{
    CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};
use klamm_protocol::messages::delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse};
use klamm_protocol::messages::envelope::EnvelopeRequest;
use klamm_protocol::{ApiKey, EncodeError, ErrorCode, Segments, Uuid, encode as encode_message};
use tokio::time::{Instant, timeout_at};

use super::call::Call;
use crate::rpc::{
    Authorization, Client, ErrorResponse, RequestError, RequestResult, Route, decode,
    is_forwardable, respond,
};

/// The longest wait for a committed change to become visible, which normally takes milliseconds.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(10);
/// The forwarded requests that change nothing.
const READS: [ApiKey; 2] = [
    ApiKey::DESCRIBE_QUORUM,
    ApiKey::LIST_PARTITION_REASSIGNMENTS,
];
/// The only version of the principal format.
const PRINCIPAL_VERSION: i16 = 0;

/// Builds a route that forwards a request to the active controller and relays its response.
pub(super) const fn forwarded<R: ErrorResponse>() -> Route<Call> {
    Route::new::<R>(Authorization::ByController, |call, frame| {
        Box::pin(forward::<R>(call, frame))
    })
}

pub(super) async fn forward<R: ErrorResponse>(call: Call, frame: Bytes) -> RequestResult {
    // A malformed request closes the client's connection, not the one to the controller.
    let (header, request) = decode::<R>(&frame)?;
    match send(&call, &request, frame).await? {
        Forwarded::Response(bytes) => relay::<R>(&call, &bytes),
        Forwarded::Failed(response) => respond::<R>(&header, &response),
    }
}

/// Like [`forwarded`], but delays the response until the change is visible on this broker, in any
/// cluster. Some clients look up a topic right after creating it. If it is missing, they assume
/// that it was deleted.
pub(super) const fn forwarded_and_awaited<R: Change>() -> Route<Call> {
    Route::new::<R>(Authorization::ByController, |call: Call, frame| {
        Box::pin(async move {
            let (header, request) = decode::<R>(&frame)?;
            let before = call.broker.published().image;
            let bytes = match send(&call, &request, frame).await? {
                Forwarded::Response(bytes) => bytes,
                Forwarded::Failed(response) => return respond::<R>(&header, &response),
            };
            let deadline = Instant::now() + VISIBILITY_TIMEOUT;
            let mut throttle_time_ms = 0;
            if let Ok((_, response)) = decode_response::<R>(&bytes, call.version) {
                throttle_time_ms = R::throttle_time_ms(&response.value);
                let mut published = call.broker.published.clone();
                let visible = published
                    .wait_for(|now| request.is_visible(&response.value, &before, &now.image));
                // The change is committed even if this times out.
                let _ = timeout_at(deadline, visible).await;
            }
            // The controller cannot throttle its connection, which all clients share.
            let response = relay::<R>(&call, &bytes)?;
            Ok(response.map(|response| response.with_throttle(throttle_time_ms)))
        })
    })
}

/// The result of forwarding a request.
pub(super) enum Forwarded<R: ErrorResponse> {
    /// The controller's encoded response, with its header.
    Response(Bytes),
    /// An error response built by this broker, because forwarding failed or the controller rejected
    /// the Envelope request.
    Failed(R::Response),
}

/// Forwards a request. In an embedded cluster, a change returns once all brokers have applied it.
pub(super) async fn send<R: ErrorResponse>(
    call: &Call,
    request: &R,
    frame: Bytes,
) -> Result<Forwarded<R>, RequestError> {
    const { assert!(is_forwardable(R::KEY), "the API must be forwardable") };
    let envelope = envelope(&call.origin.client, frame);
    let deadline = Instant::now() + call.broker.settings.request_timeout;
    let fail = |code, text: Option<&str>| {
        Ok(Forwarded::Failed(request.error_response(
            call.version,
            code,
            text,
        )))
    };
    match call.broker.forwarding.send(&envelope, deadline).await {
        Ok(response) => match (ErrorCode(response.error_code), response.response_data) {
            (ErrorCode::NONE, Some(bytes)) => {
                if !READS.contains(&R::KEY) {
                    let deadline = Instant::now() + VISIBILITY_TIMEOUT;
                    call.broker.wait_for_embedded_brokers(deadline).await;
                }
                Ok(Forwarded::Response(bytes))
            }
            // Like Apache Kafka, close the connection so that the client renegotiates versions.
            (ErrorCode::UNSUPPORTED_VERSION, _) => {
                Err(RequestError::Unsupported(R::api_version(call.version)))
            }
            (code, _) => {
                tracing::warn!(api = %R::KEY, %code, "the controller rejected a forwarded request");
                fail(ErrorCode::UNKNOWN_SERVER_ERROR, None)
            }
        },
        Err(error) => {
            tracing::warn!(api = %R::KEY, %error, "failed to forward request to the controller");
            fail(ErrorCode::REQUEST_TIMED_OUT, Some(&error.to_string()))
        }
    }
}

fn relay<R: ErrorResponse>(call: &Call, response: &Bytes) -> RequestResult {
    let api = R::api_version(call.version);
    framed(response)
        .map(|frame| Some(frame.into()))
        .map_err(|error| RequestError::Encode { api, error })
}

/// A forwarded request that changes topics. Clients expect to see the change as soon as they
/// receive the response.
pub(super) trait Change: ErrorResponse {
    /// Whether the metadata in `image` already includes every change that `response` reports as
    /// successful. `before` is the metadata as it was before the request was forwarded.
    fn is_visible(&self, response: &Self::Response, before: &Image, image: &Image) -> bool;

    /// How long `controller_mutation_rate` throttles the client.
    fn throttle_time_ms(response: &Self::Response) -> i32;
}

impl Change for CreateTopicsRequest {
    fn throttle_time_ms(response: &CreateTopicsResponse) -> i32 {
        response.throttle_time_ms
    }

    fn is_visible(&self, response: &CreateTopicsResponse, _: &Image, image: &Image) -> bool {
        let created = response.topics.iter().filter(|topic| topic.error_code == 0);
        let exists = |topic: &CreatableTopicResult| image.topics().by_name(&topic.name).is_some();
        self.validate_only || created.into_iter().all(exists)
    }
}

impl Change for DeleteTopicsRequest {
    fn throttle_time_ms(response: &DeleteTopicsResponse) -> i32 {
        response.throttle_time_ms
    }

    fn is_visible(&self, response: &DeleteTopicsResponse, before: &Image, image: &Image) -> bool {
        let mut gone = response
            .responses
            .iter()
            .filter(|topic| topic.error_code == 0);
        let topics = image.topics();
        gone.all(|topic| match (&topic.name, topic.topic_id) {
            // Older versions return no id. A topic with another id than before was re-created.
            (Some(name), Uuid::ZERO) => {
                let deleted = before.topics().by_name(name);
                deleted.is_none_or(|topic| topics.by_id(topic.id()).is_none())
            }
            (_, id) => topics.by_id(id).is_none(),
        })
    }
}

impl Change for CreatePartitionsRequest {
    fn throttle_time_ms(response: &CreatePartitionsResponse) -> i32 {
        response.throttle_time_ms
    }

    fn is_visible(&self, response: &CreatePartitionsResponse, _: &Image, image: &Image) -> bool {
        let succeeded = response
            .results
            .iter()
            .filter(|topic| topic.error_code == 0);
        let wanted = |name: &str| {
            let topic = self.topics.iter().find(|topic| *topic.name == *name);
            topic.map_or(0, |topic| usize::try_from(topic.count).unwrap_or(0))
        };
        let has_partitions = |name: &str| {
            let topic = image.topics().by_name(name);
            topic.is_none_or(|topic| topic.partition_count() >= wanted(name))
        };
        self.validate_only
            || succeeded
                .into_iter()
                .all(|topic| has_partitions(&topic.name))
    }
}

/// Wraps an encoded request in an envelope.
pub(super) fn envelope(client: &Client, frame: Bytes) -> EnvelopeRequest {
    EnvelopeRequest {
        request_data: frame,
        request_principal: Some(principal(client)),
        client_host_address: match client.host {
            IpAddr::V4(address) => Bytes::copy_from_slice(&address.octets()),
            IpAddr::V6(address) => Bytes::copy_from_slice(&address.octets()),
        },
        ..EnvelopeRequest::default()
    }
}

/// Serializes the client's principal as Apache Kafka does: a 16-bit version, then
/// `DefaultPrincipalData`.
fn principal(client: &Client) -> Bytes {
    let (kind, name) = client.principal.split_once(':').unwrap_or_default();
    let data = DefaultPrincipalData {
        r#type: kind.into(),
        name: name.into(),
        token_authenticated: client.by_token,
        ..DefaultPrincipalData::default()
    };
    let data = encode_message(&data, PRINCIPAL_VERSION)
        .expect("a principal's type and name fit in protocol strings");
    let mut bytes = BytesMut::with_capacity(2 + data.len());
    bytes.put_i16(PRINCIPAL_VERSION);
    bytes.put(data);
    bytes.freeze()
}

/// Adds the size prefix to a response.
fn framed(response: &Bytes) -> Result<Segments, EncodeError> {
    Segments::write_framed(|mut writer| {
        writer.raw(response);
        writer
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use klamm_protocol::data::metadata::TopicRecord;
    use klamm_protocol::decode as decode_message;
    use klamm_protocol::messages::delete_topics::DeletableTopicResult;

    #[test]
    fn forwarded_delete_topics_response_is_not_delayed_if_the_topic_was_already_recreated() {
        let [old, new] = [7, 8].map(|byte| Uuid::from_bytes([byte; 16]));
        let [before, recreated] = [old, new].map(|topic_id| {
            let record = TopicRecord {
                name: "orders".into(),
                topic_id,
                ..Default::default()
            };
            let mut image = Image::new();
            image.apply(&record.into()).unwrap();
            image
        });
        for topic_id in [Uuid::ZERO, old] {
            let result = DeletableTopicResult {
                name: Some("orders".into()),
                topic_id,
                ..Default::default()
            };
            let response = DeleteTopicsResponse {
                responses: vec![result],
                ..Default::default()
            };
            let request = DeleteTopicsRequest::default();
            assert!(!request.is_visible(&response, &before, &before));
            assert!(request.is_visible(&response, &before, &Image::new()));
            assert!(request.is_visible(&response, &before, &recreated));
        }
    }

    #[test]
    fn envelope_request_carries_the_client_address_and_principal() {
        let host: IpAddr = "10.0.0.1".parse().unwrap();
        let envelope = envelope(&Client::anonymous(host), Bytes::from_static(b"frame"));
        assert_eq!(&envelope.client_host_address[..], [10, 0, 0, 1]);
        let principal = envelope
            .request_principal
            .expect("the envelope should carry a principal");
        assert_eq!(principal[..2], [0, 0]);
        let data = decode_message::<DefaultPrincipalData>(&principal.slice(2..), 0).unwrap();
        assert_eq!(data.left, 0);
        assert_eq!(
            (&*data.value.r#type, &*data.value.name),
            ("User", "ANONYMOUS")
        );
        assert!(!data.value.token_authenticated);
    }

    #[test]
    fn forwarded_response_is_framed_with_a_4_byte_length_prefix() {
        let framed = framed(&Bytes::from_static(b"abc")).unwrap().into_bytes();
        assert_eq!(&framed[..], b"\0\0\0\x03abc");
    }
}
