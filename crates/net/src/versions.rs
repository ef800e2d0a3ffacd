use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use klamm_protocol::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use klamm_protocol::{ApiKey, DecodeError, ErrorCode, Request, SmallString, VersionRange, frame};
use klamm_security::{ClientSecurity, SaslClient, SecurityError};
use thiserror::Error;
use tokio::time::Instant;

use crate::{Cause, Connection, ConnectionOptions, Connector, NetError, ServerAddress};

/// The first version of ApiVersions in which the client must wait out the throttle time (KIP-219).
const CLIENT_PAUSES_SINCE: i16 = 2;

/// The API versions and features from a server's ApiVersions response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerVersions {
    /// The server.
    pub server: ServerAddress,
    /// The supported versions of each API, including APIs that klamm does not know.
    pub apis: BTreeMap<ApiKey, VersionRange>,
    /// The feature levels that the server supports.
    pub supported_features: BTreeMap<SmallString, VersionRange>,
    /// The cluster's finalized feature levels.
    pub finalized_features: BTreeMap<SmallString, VersionRange>,
}

/// Version negotiation failed.
#[derive(Clone, Debug, Error)]
pub enum VersionsError {
    /// The connection failed.
    #[error(transparent)]
    Net(#[from] NetError),
    /// The server returned an error.
    #[error("{server}: ApiVersions failed with {code}")]
    Refused {
        /// The server.
        server: ServerAddress,
        /// The error code.
        code: ErrorCode,
    },
}

impl ServerVersions {
    /// The server's versions of an API. The range is empty if the API is unsupported.
    pub fn offered(&self, api: ApiKey) -> VersionRange {
        self.apis.get(&api).copied().unwrap_or(VersionRange::NONE)
    }

    /// The latest stable version within `needed` that both sides support.
    pub fn latest<R: Request>(&self, needed: VersionRange) -> Option<i16> {
        let needed = R::STABLE.intersect(needed);
        let common = needed.intersect(self.offered(R::KEY));
        (!common.is_empty()).then_some(common.max)
    }

    fn new(server: &ServerAddress, response: ApiVersionsResponse) -> Self {
        let apis = response.api_keys.iter();
        let supported = response.supported_features.into_iter();
        let finalized = response.finalized_features.into_iter();
        Self {
            server: server.clone(),
            apis: apis
                .map(|api| {
                    let offered = VersionRange::new(api.min_version, api.max_version);
                    (ApiKey(api.api_key), offered)
                })
                .collect(),
            supported_features: supported
                .map(|feature| {
                    let levels = VersionRange::new(feature.min_version, feature.max_version);
                    (feature.name, levels)
                })
                .collect(),
            finalized_features: finalized
                .map(|feature| {
                    let (min, max) = (feature.min_version_level, feature.max_version_level);
                    (feature.name, VersionRange::new(min, max))
                })
                .collect(),
        }
    }
}

impl Connection {
    /// Connects, negotiates API versions, and authenticates if the connector has SASL settings, all
    /// before `deadline`. Falls back to version 0 of ApiVersions for old servers.
    pub async fn open_negotiated(
        connector: &dyn Connector,
        server: &ServerAddress,
        options: &ConnectionOptions,
        deadline: Instant,
    ) -> Result<(Self, ServerVersions), VersionsError> {
        let open = || Self::open_unauthenticated(connector, server, options, deadline);
        let sasl = connector.security().and_then(ClientSecurity::sasl);
        let mut attempts = sasl.map_or_else(Vec::new, SaslClient::attempts).into_iter();
        loop {
            let (connection, versions) = open().await?;
            let Some(sasl) = attempts.next() else {
                return Ok((connection, versions));
            };
            match connection.authenticate(&sasl, &versions, deadline).await {
                Ok(()) => {
                    sasl.record_success();
                    return Ok((connection, versions));
                }
                Err(NetError {
                    cause: Cause::Security(SecurityError::Authentication(_)),
                    ..
                }) if attempts.len() > 0 => {
                    tracing::debug!(%server, "retrying with the credentials in another encoding");
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn open_unauthenticated(
        connector: &dyn Connector,
        server: &ServerAddress,
        options: &ConnectionOptions,
        deadline: Instant,
    ) -> Result<(Self, ServerVersions), VersionsError> {
        let open = async |version| {
            let options = options.clone();
            let connection = Self::open(connector, server, options, deadline).await?;
            let versions = negotiate(&connection, version, deadline).await?;
            Ok((connection, versions))
        };
        let opened = match open(ApiVersionsRequest::STABLE.max).await {
            Err(error) if may_need_version_0(&error) => open(0).await,
            opened => opened,
        };
        let security = connector.security();
        let (connection, versions) = opened.map_err(|error| explain_tls_alert(security, error))?;
        tracing::debug!(%server, apis = versions.apis.len(), "negotiated API versions");
        Ok((connection, versions))
    }
}

fn explain_tls_alert(security: Option<&ClientSecurity>, mut error: VersionsError) -> VersionsError {
    if let VersionsError::Net(NetError { cause, .. }) = &mut error
        && let Cause::Io(io) = cause
        && let Some(alert) = security.and_then(|security| security.tls()?.first_read_error(io))
    {
        *cause = Cause::Security(alert);
    }
    error
}

/// Whether to retry with version 0. Servers before KIP-511 may close the connection on an unknown
/// version of ApiVersions, and some others reject it in a format that KIP-511 does not allow.
fn may_need_version_0(error: &VersionsError) -> bool {
    let VersionsError::Net(NetError {
        cause, sent: true, ..
    }) = error
    else {
        return false;
    };
    matches!(cause, Cause::Closed { .. } | Cause::Decode { .. })
}

/// Sends ApiVersions, starting at `version` and downgrading until the server accepts it.
async fn negotiate(
    connection: &Connection,
    mut version: i16,
    deadline: Instant,
) -> Result<ServerVersions, VersionsError> {
    let request = ApiVersionsRequest {
        client_software_name: SmallString::from_static("klamm"),
        client_software_version: SmallString::from_static(env!("CARGO_PKG_VERSION")),
        ..Default::default()
    };
    let server = connection.server();
    loop {
        let decode = move |bytes: &Bytes| decode_response(bytes, version);
        let response = connection
            .call_decoding(version, &request, deadline, decode)
            .await?;
        match ErrorCode(response.error_code) {
            ErrorCode::NONE => return Ok(ServerVersions::new(server, response)),
            ErrorCode::UNSUPPORTED_VERSION if version > 0 => {
                version = next_version(&response, version);
            }
            code => {
                let server = server.clone();
                return Err(VersionsError::Refused { server, code });
            }
        }
    }
}

/// The latest version below `version` that the server supports, or 0.
fn next_version(response: &ApiVersionsResponse, version: i16) -> i16 {
    let own = response
        .api_keys
        .iter()
        .find(|api| api.api_key == ApiVersionsRequest::KEY.0);
    own.map(|api| VersionRange::new(api.min_version, api.max_version))
        .map(|offered| offered.intersect(VersionRange::new(0, version - 1)))
        .filter(|common| !common.is_empty())
        .map_or(0, |common| common.max)
}

fn decode_response(
    bytes: &Bytes,
    version: i16,
) -> Result<(ApiVersionsResponse, Duration), DecodeError> {
    // UNSUPPORTED_VERSION responses always use version 0 (KIP-511). The error code is the first
    // field in every version.
    let code = bytes
        .get(4..6)
        .and_then(|code| code.try_into().ok())
        .map(i16::from_be_bytes);
    let refused = code == Some(ErrorCode::UNSUPPORTED_VERSION.0);
    let version = if refused { 0 } else { version };
    let (_header, decoded) = frame::decode_response::<ApiVersionsRequest>(bytes, version)?;
    let millis = u64::try_from(decoded.value.throttle_time_ms).unwrap_or(0);
    let pauses = version >= CLIENT_PAUSES_SINCE;
    let pause = Duration::from_millis(if pauses { millis } else { 0 });
    Ok((decoded.value, pause))
}
