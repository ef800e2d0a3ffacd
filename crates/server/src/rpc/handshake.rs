//! Handlers for the connection setup APIs, ApiVersions and SASL. Brokers and controllers share
//! these handlers.

use bytes::Bytes;
use klamm_metadata::{Feature, Features, MetadataVersion};
use klamm_protocol::messages::api_versions::{
    ApiVersion, ApiVersionsRequest, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey,
};
use klamm_protocol::messages::request_header::RequestHeader;
use klamm_protocol::{ApiKey, DecodeError, ErrorCode, Offset, Request, VersionRange, frame};

use super::{Authorization, ErrorResponse, RequestError, RequestResult, Route, decode, respond};

/// The first ApiVersions version whose response may list a feature with minimum level 0. Clients
/// that use an older version reject such a feature.
const ALLOWS_LEVEL_ZERO: i16 = 4;

/// The versions that a node reports in ApiVersions.
pub(crate) struct NodeVersions {
    /// The served APIs, sorted by key.
    pub(crate) apis: Vec<(ApiKey, VersionRange)>,
    /// The supported levels of each feature.
    pub(crate) supported: Vec<(&'static str, VersionRange)>,
    /// The level of `kraft.version`, which is not part of the metadata image.
    pub(crate) kraft_version: i16,
    /// The last committed metadata offset, which is reported as the finalized features epoch.
    pub(crate) last: Offset,
}

impl NodeVersions {
    /// Builds the ApiVersions response. `features` holds the cluster's finalized feature levels.
    pub(crate) fn response(self, version: i16, features: &Features) -> ApiVersionsResponse {
        let supported = self
            .supported
            .into_iter()
            .filter(|(_, range)| range.min > 0 || version >= ALLOWS_LEVEL_ZERO);
        let supported = supported.map(|(name, range)| SupportedFeatureKey {
            name: name.into(),
            min_version: range.min,
            max_version: range.max,
            ..SupportedFeatureKey::default()
        });
        let version = features.metadata_version();
        let version = version.map(|version| (MetadataVersion::FEATURE, version.level()));
        let kraft_version = (Feature::KRAFT_VERSION.name, self.kraft_version);
        let finalized = version
            .into_iter()
            .chain((kraft_version.1 > 0).then_some(kraft_version))
            .chain(features.levels())
            .map(|(name, level)| FinalizedFeatureKey {
                name: name.into(),
                min_version_level: level,
                max_version_level: level,
                ..FinalizedFeatureKey::default()
            });
        ApiVersionsResponse {
            api_keys: self.apis.into_iter().map(served).collect(),
            supported_features: supported.collect(),
            finalized_features: finalized.collect(),
            finalized_features_epoch: self.last.0,
            ..ApiVersionsResponse::default()
        }
    }
}

fn served((key, versions): (ApiKey, VersionRange)) -> ApiVersion {
    ApiVersion {
        api_key: key.0,
        min_version: versions.min,
        max_version: versions.max,
        ..ApiVersion::default()
    }
}

/// Responds to an unsupported version of ApiVersions with the supported range, encoded in version
/// 0, which every client can read (KIP-511).
pub(super) fn unsupported_version(frame: &Bytes, known: VersionRange) -> RequestResult {
    // All header versions start with the same fields.
    let header = RequestHeader {
        request_api_key: ApiVersionsRequest::KEY.0,
        request_api_version: 0,
        correlation_id: correlation_id(frame).map_err(RequestError::NoHeader)?,
        ..RequestHeader::default()
    };
    let response = ApiVersionsResponse {
        error_code: ErrorCode::UNSUPPORTED_VERSION.0,
        api_keys: vec![served((ApiKey::API_VERSIONS, known))],
        ..ApiVersionsResponse::default()
    };
    respond::<ApiVersionsRequest>(&header, &response)
}

fn correlation_id(frame: &Bytes) -> Result<i32, DecodeError> {
    // It follows the API key and version.
    frame::peek_correlation_id(&frame.slice(4.min(frame.len())..))
}

/// Builds a route that rejects a SASL API with `ILLEGAL_SASL_STATE`. The connection handles valid
/// SASL requests itself, so only unexpected ones reach the route table.
pub(crate) const fn reject_sasl<R: ErrorResponse, C>() -> Route<C> {
    Route::new::<R>(Authorization::Open, |_, frame| {
        Box::pin(async move {
            let (header, request) = decode::<R>(&frame)?;
            let (version, error) = (header.request_api_version, ErrorCode::ILLEGAL_SASL_STATE);
            let text = "this listener does not use SASL, or the client has already authenticated";
            respond::<R>(&header, &request.error_response(version, error, Some(text)))
        })
    })
}
