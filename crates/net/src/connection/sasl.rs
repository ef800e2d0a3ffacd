//! SASL authentication and re-authentication (KIP-368).
//!
//! The connection's writer runs the exchange. No other request can therefore be sent in the middle of
//! it, and a caller that is cancelled cannot leave it half done.

use std::time::Duration;

use bytes::Bytes;
use klamm_protocol::messages::sasl_authenticate::{
    SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use klamm_protocol::messages::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use klamm_protocol::{ErrorCode, Request, frame};
use klamm_security::{SaslClient, SecurityError};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};

use super::{Command, Connection, Pending, Writer};
use crate::{Cause, NetError, ServerVersions};

/// The first SaslHandshake version that wraps SASL messages in SaslAuthenticate (Kafka 1.0).
const HANDSHAKE_VERSION: i16 = 1;

/// The percentage of a SASL session's lifetime after which a request triggers re-authentication.
const REAUTHENTICATE_AT_PERCENT: u32 = 85;
const REAUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(30);

/// The minimum time between re-authentications; brokers reject more frequent ones.
const MIN_REAUTHENTICATION_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Authenticator {
    sasl: SaslClient,
    /// The version of SaslAuthenticate.
    version: i16,
}

impl Connection {
    pub(crate) async fn authenticate(
        &self,
        sasl: &SaslClient,
        versions: &ServerVersions,
        deadline: Instant,
    ) -> Result<(), NetError> {
        let Some(version) =
            versions.latest::<SaslAuthenticateRequest>(SaslAuthenticateRequest::STABLE)
        else {
            let cause =
                failure("the server does not support SaslAuthenticate; check security.protocol");
            return Err(self.error(cause, false));
        };
        let authenticator = Authenticator {
            sasl: sasl.clone(),
            version,
        };
        let (done, authenticated) = oneshot::channel();
        // A failure closes the connection and drops `done`.
        let _ = self.commands.send(Command::Authenticate {
            authenticator,
            deadline,
            done,
        });
        authenticated
            .await
            .map_err(|_| self.closed_error(SaslAuthenticateRequest::api_version(version), true))
    }

    /// Fails if the listener requires SASL. Call it on a new, unauthenticated connection.
    ///
    /// A SASL listener responds to ApiVersions, but closes the connection without an error on the
    /// next unauthenticated request. That looks like a broker restart, so this method sends a
    /// SaslHandshake to tell the two apart.
    pub async fn check_sasl_is_not_required(
        &self,
        versions: &ServerVersions,
        deadline: Instant,
    ) -> Result<(), NetError> {
        if !versions
            .offered(SaslHandshakeRequest::KEY)
            .contains(HANDSHAKE_VERSION)
        {
            return Ok(());
        }
        let request = SaslHandshakeRequest::default();
        let response = self
            .call(HANDSHAKE_VERSION, &request, deadline, |_| Duration::ZERO)
            .await?;
        if ErrorCode(response.error_code) != ErrorCode::UNSUPPORTED_SASL_MECHANISM
            || response.mechanisms.is_empty()
        {
            return Ok(());
        }
        let message = format!(
            "this listener requires SASL; set security.protocol to SASL_SSL or SASL_PLAINTEXT, and sasl.mechanism to one of: {}",
            mechanisms(&response)
        );
        Err(self.error(failure(message), false))
    }
}

impl Writer<'_> {
    /// Renews the SASL session before a request, if renewal is due. Idle connections need no
    /// renewal, because brokers allow re-authentication after a session has expired.
    pub(super) async fn reauthenticate_if_due(&mut self) -> Result<(), Cause> {
        match self
            .reauthentication
            .take_if(|(_, due)| *due <= Instant::now())
        {
            Some((authenticator, _)) => {
                tracing::debug!(server = %self.shared.server, "re-authenticating");
                self.authenticate(authenticator, Instant::now() + REAUTHENTICATION_TIMEOUT)
                    .await
            }
            None => Ok(()),
        }
    }

    pub(super) async fn authenticate(
        &mut self,
        authenticator: Authenticator,
        deadline: Instant,
    ) -> Result<(), Cause> {
        let server = &self.shared.server;
        let mechanism = authenticator.sasl.mechanism();
        let request = SaslHandshakeRequest {
            mechanism: mechanism.into(),
        };
        self.call(HANDSHAKE_VERSION, &request, deadline, move |response| {
            check_handshake(mechanism, response)
        })
        .await?;
        tracing::debug!(%server, mechanism, "SASL handshake completed");

        let (sasl, host) = (authenticator.sasl.clone(), server.host().to_owned());
        let mut exchange = blocking(deadline, move || sasl.start(&host)).await?;
        let mut response = SaslAuthenticateResponse::default();
        loop {
            let challenge = response.auth_bytes.clone();
            let message;
            (message, exchange) =
                blocking(deadline, move || Ok((exchange.step(&challenge)?, exchange))).await?;
            let Some(message) = message else { break };
            let request = SaslAuthenticateRequest {
                auth_bytes: message.into(),
                ..Default::default()
            };
            let sasl = authenticator.sasl.clone();
            response = self
                .call(authenticator.version, &request, deadline, move |response| {
                    check_authenticate(&sasl, response)
                })
                .await?;
        }

        let session_lifetime_ms = response.session_lifetime_ms;
        tracing::debug!(%server, mechanism, session_lifetime_ms, "authenticated");
        if let Ok(millis @ 1..) = u64::try_from(session_lifetime_ms) {
            let delay = Duration::from_millis(millis) / 100 * REAUTHENTICATE_AT_PERCENT;
            let due = Instant::now().checked_add(delay.max(MIN_REAUTHENTICATION_INTERVAL));
            self.reauthentication = due.map(|due| (authenticator, due));
        }
        Ok(())
    }

    /// Sends a SASL request and waits for its response.
    ///
    /// `check` validates the response as soon as it is read, before the next read from the socket.
    /// The server disconnects right after an error response, so a later check would report the
    /// disconnect instead of the SASL error.
    async fn call<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        deadline: Instant,
        check: impl FnOnce(&R::Response) -> Result<(), Cause> + Send + 'static,
    ) -> Result<R::Response, Cause> {
        let api = R::api_version(version);
        let (correlation_id, segments) = self.shared.encode(version, request)?;
        let (sender, response) = oneshot::channel();
        let deliver = Box::new(move |bytes: &Bytes| {
            let (_header, decoded) = frame::decode_response::<R>(bytes, version)
                .map_err(|error| Cause::Decode { api, error })?;
            check(&decoded.value)?;
            let _ = sender.send(decoded.value);
            Ok(Duration::ZERO)
        });
        let round_trip = async {
            self.send(
                &segments,
                Pending {
                    correlation_id,
                    api,
                    deliver,
                    _slot: None,
                },
            )
            .await?;
            response.await.map_err(|_| Cause::ClosedHere)
        };
        let start = Instant::now();
        timeout_at(deadline, round_trip)
            .await
            .map_err(|_| Cause::Timeout {
                api,
                after: start.elapsed(),
            })?
    }
}

fn check_handshake(mechanism: &str, response: &SaslHandshakeResponse) -> Result<(), Cause> {
    Err(match ErrorCode(response.error_code) {
        ErrorCode::NONE => return Ok(()),
        ErrorCode::UNSUPPORTED_SASL_MECHANISM => failure(format!(
            "{mechanism} is not enabled on this listener; set sasl.mechanism to one of: {}",
            mechanisms(response)
        )),
        ErrorCode::ILLEGAL_SASL_STATE => {
            failure("this listener does not use SASL; check security.protocol and the port")
        }
        code => failure(format!(
            "SaslHandshake failed with {code}; check the server's log"
        )),
    })
}

fn check_authenticate(sasl: &SaslClient, response: &SaslAuthenticateResponse) -> Result<(), Cause> {
    match (ErrorCode(response.error_code), &response.error_message) {
        (ErrorCode::NONE, _) => Ok(()),
        (_, Some(message)) => Err(Cause::Security(sasl.rejection(message))),
        (code, None) => Err(Cause::Security(sasl.rejection(&code.to_string()))),
    }
}

fn mechanisms(response: &SaslHandshakeResponse) -> String {
    let names = response
        .mechanisms
        .iter()
        .map(|name| name.escape_debug().to_string());
    names.collect::<Vec<_>>().join(", ")
}

fn failure(message: impl Into<String>) -> Cause {
    Cause::Security(SecurityError::Authentication(message.into()))
}

/// Runs a SASL step that may block to derive a key or contact an identity provider.
async fn blocking<T: Send + 'static>(
    deadline: Instant,
    step: impl FnOnce() -> Result<T, SecurityError> + Send + 'static,
) -> Result<T, Cause> {
    match timeout_at(deadline, spawn_blocking(step)).await {
        Ok(Ok(result)) => result.map_err(Cause::Security),
        Ok(Err(_)) => Err(Cause::ClosedHere),
        Err(_) => Err(Cause::Security(SecurityError::Unavailable(
            "the SASL login timed out; check that the token endpoint or KDC is reachable".into(),
        ))),
    }
}
