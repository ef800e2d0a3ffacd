//! Routes a request to its handler.
//!
//! A controller and a broker each have one table of [`Route`]s, sorted by API key. ApiVersions is
//! generated from the same table, so a node announces only the APIs that it serves.

use std::pin::Pin;

use bytes::Bytes;
use klamm_metadata::Operation;
use klamm_protocol::messages::request_header::RequestHeader;
use klamm_protocol::wire::Gapped;
use klamm_protocol::{
    ApiKey, ApiVersion, DecodeError, EncodeError, ErrorCode, Request, Segments, SmallString,
    VersionRange, frame,
};
use thiserror::Error;

use super::{ErrorResponse, Response, handshake};

/// A response, or `None` for a request that expects none.
pub(crate) type RequestResult = Result<Option<Response>, RequestError>;

/// A request in progress.
pub(crate) type ResponseFuture = Pin<Box<dyn Future<Output = RequestResult> + Send>>;

/// Why a request gets no response. This closes the connection, unless the request is in an
/// Envelope.
#[derive(Debug, Error)]
pub(crate) enum RequestError {
    #[error("failed to decode the request header: {0}")]
    NoHeader(DecodeError),
    #[error("failed to decode a request for {api}: {error}")]
    Decode { api: ApiVersion, error: DecodeError },
    #[error("{0} is not supported on this listener")]
    Unsupported(ApiVersion),
    #[error("a request for {api} must not exceed {limit} bytes on this listener")]
    TooLarge { api: ApiVersion, limit: usize },
    /// The handler's response is invalid in the request's version, which is a bug.
    #[error("failed to encode the response to {api}: {error}")]
    Encode { api: ApiVersion, error: EncodeError },
    /// The Envelope itself was rejected. The error goes to the forwarding broker, not to its
    /// client.
    #[error("forwarded request rejected with {0}")]
    Envelope(ErrorCode),
    /// The node is shutting down, or closing the connection is the only way to report a failure.
    #[error("the server closed the connection")]
    Close,
}

/// The header fields by which an injected fault selects and records a request.
#[derive(Debug)]
pub(crate) struct RequestLabel {
    pub(crate) api: ApiKey,
    /// Empty if the client id is null.
    pub(crate) client_id: SmallString,
}

impl RequestLabel {
    /// Reads a frame's header. The dispatcher reports a malformed one, so this does not fail.
    pub(crate) fn of(frame: &Bytes) -> Self {
        // Later header versions only append tagged fields.
        let header = klamm_protocol::decode::<RequestHeader>(frame, 1);
        let header = header.map(|it| it.value).unwrap_or_default();
        Self {
            api: ApiKey(header.request_api_key),
            // A long id would share the frame's buffer, and keep it in memory.
            client_id: header.client_id.as_deref().unwrap_or_default().into(),
        }
    }
}

/// How the requests of an API are authorized. Every [`Route`] must specify this.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Authorization {
    /// Any client may send the request.
    Open,
    /// The client needs permission for this operation on the cluster resource, which is checked
    /// before the handler runs.
    Cluster(Operation),
    /// The handler authorizes each resource that the request names.
    InHandler,
    /// The broker forwards the request with the client's principal, and the controller authorizes
    /// it.
    ByController,
}

impl Authorization {
    /// Returns an error response if the client lacks the required permission on the cluster
    /// resource.
    pub(crate) fn denial<R: ErrorResponse>(
        self,
        request: &R,
        version: i16,
        is_allowed: impl FnOnce(Operation) -> bool,
    ) -> Option<R::Response> {
        let Self::Cluster(operation) = self else {
            return None;
        };
        let error = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        (!is_allowed(operation)).then(|| request.error_response(version, error, None))
    }
}

/// An API that a node serves. `C` is the context that the node's handlers take.
pub(crate) struct Route<C> {
    pub(crate) key: ApiKey,
    pub(crate) versions: VersionRange,
    pub(crate) authorization: Authorization,
    handler: fn(C, Bytes) -> ResponseFuture,
}

impl<C> Route<C> {
    /// Routes all stable versions of `R` to `handler`.
    pub(crate) const fn new<R: Request>(
        authorization: Authorization,
        handler: fn(C, Bytes) -> ResponseFuture,
    ) -> Self {
        Self {
            key: R::KEY,
            versions: R::STABLE,
            authorization,
            handler,
        }
    }

    pub(crate) fn find(routes: &[Self], key: ApiKey) -> Option<&Self> {
        routes.get(routes.binary_search_by_key(&key, |route| route.key).ok()?)
    }
}

/// Runs the handler for an encoded request. `context` builds the handler's context from the
/// request's version and the route's authorization.
pub(crate) async fn dispatch<C>(
    routes: &[Route<C>],
    frame: Bytes,
    context: impl FnOnce(i16, Authorization) -> C,
) -> RequestResult {
    let api = frame::peek_request(&frame).map_err(RequestError::NoHeader)?;
    match Route::find(routes, api.key) {
        Some(route) if route.versions.contains(api.version) => {
            (route.handler)(context(api.version, route.authorization), frame).await
        }
        Some(route) if api.key == ApiKey::API_VERSIONS => {
            handshake::unsupported_version(&frame, route.versions)
        }
        _ => Err(RequestError::Unsupported(api)),
    }
}

/// Whether a broker may send the API to the controller in an Envelope (KIP-590).
pub(crate) const fn is_forwardable(key: ApiKey) -> bool {
    matches!(
        key,
        ApiKey::ADD_RAFT_VOTER
            | ApiKey::ALLOCATE_PRODUCER_IDS
            | ApiKey::ALTER_CLIENT_QUOTAS
            | ApiKey::ALTER_CONFIGS
            | ApiKey::ALTER_PARTITION_REASSIGNMENTS
            | ApiKey::ALTER_USER_SCRAM_CREDENTIALS
            | ApiKey::CREATE_ACLS
            | ApiKey::CREATE_DELEGATION_TOKEN
            | ApiKey::CREATE_PARTITIONS
            | ApiKey::CREATE_TOPICS
            | ApiKey::DELETE_ACLS
            | ApiKey::DELETE_TOPICS
            | ApiKey::DESCRIBE_QUORUM
            | ApiKey::ELECT_LEADERS
            | ApiKey::EXPIRE_DELEGATION_TOKEN
            | ApiKey::INCREMENTAL_ALTER_CONFIGS
            | ApiKey::LIST_PARTITION_REASSIGNMENTS
            | ApiKey::REMOVE_RAFT_VOTER
            | ApiKey::RENEW_DELEGATION_TOKEN
            | ApiKey::UNREGISTER_BROKER
            | ApiKey::UNREGISTER_CONTROLLER
            | ApiKey::UPDATE_FEATURES
    )
}

/// Decodes a request. Trailing bytes are ignored, as in Apache Kafka.
pub(crate) fn decode<R: Request>(frame: &Bytes) -> Result<(RequestHeader, R), RequestError> {
    let api = frame::peek_request(frame).map_err(RequestError::NoHeader)?;
    match frame::decode_request::<R>(frame) {
        Ok((header, decoded)) => Ok((header, decoded.value)),
        Err(error) => Err(RequestError::Decode { api, error }),
    }
}

/// Encodes the response to a request.
pub(crate) fn encode<R: Request>(
    header: &RequestHeader,
    response: &R::Response,
) -> Result<Segments, RequestError> {
    let api = R::api_version(header.request_api_version);
    frame::encode_response::<R>(header.correlation_id, api.version, response)
        .map_err(|error| RequestError::Encode { api, error })
}

/// Encodes a response as the result of a handler.
pub(crate) fn respond<R: Request>(header: &RequestHeader, response: &R::Response) -> RequestResult {
    Ok(Some(encode::<R>(header, response)?.into()))
}

/// Encodes a response, but omits the record bytes that will be sent directly from files. `gaps` has
/// one entry for each non-null `records` field of the response. `Some(n)` omits that field's `n`
/// bytes, and `None` encodes the field normally.
pub(crate) fn encode_around<R: Request>(
    header: &RequestHeader,
    response: &R::Response,
    gaps: &[Option<usize>],
) -> Result<Gapped, RequestError> {
    let (id, version) = (header.correlation_id, header.request_api_version);
    let frame = frame::encode_response_around::<R>(id, version, response, gaps);
    let api = R::api_version(version);
    frame.map_err(|error| RequestError::Encode { api, error })
}
