//! The SASL state of a connection: authentication, session expiry and re-authentication (KIP-368).

use std::time::Duration;

use bytes::Bytes;
use klamm_protocol::messages::api_versions::ApiVersionsRequest;
use klamm_protocol::messages::sasl_authenticate::{
    SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use klamm_protocol::messages::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use klamm_protocol::{ApiKey, ErrorCode, Request, Segments, frame};
use klamm_security::server::{
    Challenge, ClientFirst, Credential, Mechanism, Rejection, SaslServer, ScramHash, Verifier,
};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::{
    Account, AccountQuery, ErrorResponse, Origin, RequestError, Response, Service, decode, respond,
};
use crate::os::{Clock, joined, random_bytes};

/// Authenticates one connection of a SASL listener.
pub(super) struct Authenticator<'a> {
    config: &'a SaslServer,
    state: State<'a>,
    /// The last successful login.
    session: Option<Session>,
}

enum State<'a> {
    /// The server is waiting for SaslHandshake. The client may send one ApiVersions request first.
    Handshake {
        allows_api_versions: bool,
    },
    Exchange(Box<Exchange<'a>>),
    Authenticated,
}

struct Exchange<'a> {
    mechanism: &'a Mechanism,
    /// Whether SASL messages are raw frames without a Kafka request header. This is the case if the
    /// client sent SaslHandshake v0.
    is_headerless: bool,
    /// The SCRAM challenge that awaits the client's proof, and the identity that the client gets if
    /// the proof is correct.
    pending: Option<(Challenge, Login)>,
}

struct Login {
    principal: String,
    /// The expiry timestamp of the client's delegation token; `None` if it did not use a token.
    token_expiry_ms: Option<i64>,
}

struct Session {
    mechanism: &'static str,
    expires: Option<Instant>,
}

/// A failed authentication, which closes the connection.
pub(super) struct Failure {
    pub(super) reason: String,
    /// The error response to send before the connection is closed, if the protocol defines one.
    pub(super) response: Option<Box<Response>>,
}

type Outcome = Result<Option<Response>, Failure>;

impl<'a> Authenticator<'a> {
    pub(super) fn new(config: &'a SaslServer) -> Self {
        Self {
            config,
            state: State::Handshake {
                allows_api_versions: true,
            },
            session: None,
        }
    }

    pub(super) fn is_authenticated(&self) -> bool {
        matches!(self.state, State::Authenticated)
    }

    /// Whether a frame must go to [`Authenticator::handle`] instead of the service.
    pub(super) fn intercepts(&self, frame: &Bytes) -> bool {
        let expires = self.session.as_ref().and_then(|session| session.expires);
        !self.is_authenticated()
            || expires.is_some_and(|expires| {
                expires <= Instant::now()
                    || frame::peek_request(frame).is_ok_and(|api| api.key == ApiKey::SASL_HANDSHAKE)
            })
    }

    /// Handles a frame for which `intercepts` returned true. When a login succeeds, stores the
    /// authenticated identity in `origin.client`.
    pub(super) async fn handle(
        &mut self,
        service: &impl Service,
        origin: &mut Origin,
        frame: Bytes,
    ) -> Outcome {
        let outcome = self.advance(service, origin, frame).await;
        if outcome.is_err() {
            sleep(self.config.failure_delay).await;
        }
        outcome
    }

    async fn advance(
        &mut self,
        service: &impl Service,
        origin: &mut Origin,
        frame: Bytes,
    ) -> Outcome {
        if matches!(&self.state, State::Exchange(exchange) if exchange.is_headerless) {
            let message = self.step(service, origin, &frame).await?.auth_bytes;
            let framed = Segments::write_framed(|mut writer| {
                writer.raw(&message);
                writer
            });
            return Ok(Some(framed.map_err(|error| error.to_string())?.into()));
        }
        let api = frame::peek_request(&frame).map_err(RequestError::NoHeader)?;
        match (&mut self.state, api.key) {
            (
                State::Handshake {
                    allows_api_versions,
                },
                ApiKey::API_VERSIONS,
            ) if *allows_api_versions => {
                // After UNSUPPORTED_VERSION, the client retries with a lower version.
                *allows_api_versions = !ApiVersionsRequest::STABLE.contains(api.version);
                Ok(service.serve(origin.clone(), frame).await?)
            }
            (State::Handshake { .. } | State::Authenticated, ApiKey::SASL_HANDSHAKE) => {
                self.handshake(&frame)
            }
            (State::Exchange(_), ApiKey::SASL_AUTHENTICATE) => {
                let (header, request) = decode::<SaslAuthenticateRequest>(&frame)?;
                let respond = |response| respond::<SaslAuthenticateRequest>(&header, &response);
                match self.step(service, origin, &request.auth_bytes).await {
                    Ok(response) => Ok(respond(response)?),
                    Err(reason) => {
                        let (code, text) = (
                            ErrorCode::SASL_AUTHENTICATION_FAILED,
                            format!("Authentication failed: {reason}"),
                        );
                        let response =
                            respond(request.error_response(api.version, code, Some(&text)))?;
                        Err(Failure {
                            reason,
                            response: response.map(Box::new),
                        })
                    }
                }
            }
            (State::Authenticated, _) => {
                Err(format!("received {api} after the SASL session expired").into())
            }
            _ => Err(format!(
                "received {api} before SASL authentication; check the client's security.protocol"
            )
            .into()),
        }
    }

    fn handshake(&mut self, frame: &Bytes) -> Outcome {
        let (header, request) = decode::<SaslHandshakeRequest>(frame)?;
        let enabled = &self.config.mechanisms;
        let respond = |code: ErrorCode| {
            let response = SaslHandshakeResponse {
                error_code: code.0,
                mechanisms: enabled
                    .iter()
                    .map(|mechanism| mechanism.name.into())
                    .collect(),
            };
            respond::<SaslHandshakeRequest>(&header, &response)
        };
        let name = &*request.mechanism;
        let Some(mechanism) = enabled.iter().find(|mechanism| mechanism.name == name) else {
            return Err(Failure {
                reason: format!("mechanism '{name:.20}' is not in sasl.enabled.mechanisms"),
                response: respond(ErrorCode::UNSUPPORTED_SASL_MECHANISM)?.map(Box::new),
            });
        };
        self.state = State::Exchange(Box::new(Exchange {
            mechanism,
            is_headerless: header.request_api_version == 0,
            pending: None,
        }));
        Ok(respond(ErrorCode::NONE)?)
    }

    /// Handles one SASL message. The error is safe to send to the client.
    async fn step(
        &mut self,
        service: &impl Service,
        origin: &mut Origin,
        message: &[u8],
    ) -> Result<SaslAuthenticateResponse, String> {
        let State::Exchange(exchange) = &mut self.state else {
            unreachable!("SASL messages are accepted only after a handshake");
        };
        if message.len() > self.config.max_request_bytes {
            return Err("the message exceeds sasl.server.max.receive.size".into());
        }
        let mechanism = exchange.mechanism;
        let stepped = exchange.step(service, message).await;
        let (reply, login) = stepped.map_err(|error| format!("{error} ({})", mechanism.name))?;
        let lifetime = match login {
            Some(login) => self.start_session(mechanism, login, origin)?,
            None => None,
        };
        Ok(SaslAuthenticateResponse {
            auth_bytes: reply.into(),
            session_lifetime_ms: lifetime
                .unwrap_or_default()
                .as_millis()
                .try_into()
                .unwrap_or(i64::MAX),
            ..SaslAuthenticateResponse::default()
        })
    }

    /// Starts a SASL session after a successful login. Returns the session's lifetime, or `None` if
    /// it never expires.
    fn start_session(
        &mut self,
        mechanism: &Mechanism,
        login: Login,
        origin: &mut Origin,
    ) -> Result<Option<Duration>, String> {
        if let Some(session) = &self.session
            && (session.mechanism != mechanism.name || origin.client.principal != login.principal)
        {
            return Err("re-authentication must not change the principal or the mechanism".into());
        }
        let now_ms = Clock::start().now().timestamp_ms;
        let token_lifetime = match login.token_expiry_ms {
            Some(expiry_ms) if expiry_ms <= now_ms => {
                return Err("the delegation token has expired".into());
            }
            expiry_ms => {
                expiry_ms.map(|expiry_ms| Duration::from_millis(expiry_ms.abs_diff(now_ms)))
            }
        };
        let lifetime = token_lifetime
            .into_iter()
            .chain(mechanism.max_session)
            .min();
        origin.client.principal = login.principal;
        origin.client.by_token = token_lifetime.is_some();
        self.state = State::Authenticated;
        self.session = Some(Session {
            mechanism: mechanism.name,
            expires: lifetime.and_then(|lifetime| Instant::now().checked_add(lifetime)),
        });
        tracing::debug!(
            principal = origin.client.principal,
            mechanism = mechanism.name,
            "authenticated"
        );
        Ok(lifetime)
    }
}

type StepError = Box<dyn std::error::Error + Send + Sync>;

impl Exchange<'_> {
    /// Returns the server's next message, and the login if the exchange is complete.
    async fn step(
        &mut self,
        service: &impl Service,
        message: &[u8],
    ) -> Result<(String, Option<Login>), StepError> {
        Ok(match (&self.mechanism.verifier, self.pending.take()) {
            (Verifier::Plain(users), _) => {
                (String::new(), Some(Login::user(users.verify(message)?)))
            }
            (Verifier::Scram(hash), None) => {
                let (challenge, _) = self
                    .pending
                    .insert(scram_challenge(service, *hash, message).await?);
                (challenge.message(), None)
            }
            (Verifier::Scram(_), Some((challenge, login))) => {
                (challenge.verify(message)?, Some(login))
            }
        })
    }
}

async fn scram_challenge(
    service: &impl Service,
    hash: ScramHash,
    message: &[u8],
) -> Result<(Challenge, Login), StepError> {
    let first = ClientFirst::parse(message)?;
    let account = service.account(AccountQuery::new(hash, &first)).await;
    let (credential, login) = match account.ok_or(Rejection::InvalidCredentials)? {
        Account::User(credential) => (credential, Login::user(&first.username)),
        Account::Token {
            owner,
            password,
            expiry_ms,
        } => {
            // A token's id is random, so it serves as the salt.
            let id = first.username.clone();
            let derived =
                spawn_blocking(move || Credential::derive(hash, &password, id.as_bytes()));
            (
                joined(derived).await,
                Login {
                    principal: owner,
                    token_expiry_ms: Some(expiry_ms),
                },
            )
        }
    };
    Ok((
        first.challenge(hash, credential, &random_bytes::<24>()?),
        login,
    ))
}

impl Login {
    fn user(name: &str) -> Self {
        Self {
            principal: format!("User:{name}"),
            token_expiry_ms: None,
        }
    }
}

impl From<String> for Failure {
    fn from(reason: String) -> Self {
        Self {
            reason,
            response: None,
        }
    }
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        error.to_string().into()
    }
}
