mod policy;

use std::time::Duration;

use klamm_net::{Cause, NetError, ServerAddress};
use klamm_protocol::{ErrorCode, VersionRange};
use tokio::time::{Instant, sleep_until};

use crate::ClientError;
use crate::api::ClientRequest;
use crate::blocked::may_block;
use crate::client::{Client, Route};
use crate::retry::{Backoff, Deadline, server_timeout_ms};

pub(crate) use policy::{AttemptTracker, CallPolicy};

/// A sleep can last this much longer. A retry at the deadline would only hide the last result.
const TIMER_RESOLUTION: Duration = Duration::from_millis(1);

/// A request's side effect, which decides whether it is retried after a lost response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The request is read-only, and safe to retry.
    Read,
    /// The request is idempotent, and safe to retry.
    Repeatable,
    /// The request is not idempotent. It is not retried if it may have reached the server.
    Once,
}

/// The routing, version requirements and retry policy of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    pub(crate) route: Route,
    pub(crate) effect: Effect,
    pub(crate) deadline: Deadline,
    pub(crate) needed: VersionRange,
    pub(crate) reason: Option<&'static str>,
    /// Whether the caller polls, so that its timeouts must be [limited](crate::blocked).
    pub(crate) is_polled: bool,
}

/// What to do with a response: return it to the caller, or retry the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Return the response to the caller without retrying.
    Take,
    /// Retry if the deadline allows.
    Retry(ErrorCode),
}

impl Verdict {
    /// Retries on any retriable error code.
    pub(crate) fn of(code: i16) -> Self {
        let code = ErrorCode(code);
        if code.is_retriable() {
            Self::Retry(code)
        } else {
            Self::Take
        }
    }

    /// Retries only on NOT_CONTROLLER. Other per-item errors are returned to the caller.
    pub(crate) fn of_items(codes: impl IntoIterator<Item = i16>) -> Self {
        let moved = codes
            .into_iter()
            .any(|code| ErrorCode(code) == ErrorCode::NOT_CONTROLLER);
        if moved {
            Self::Retry(ErrorCode::NOT_CONTROLLER)
        } else {
            Self::Take
        }
    }
}

/// A response, with its version and the server that sent it.
#[derive(Debug)]
pub(crate) struct Answer<T> {
    pub(crate) response: T,
    pub(crate) version: i16,
    pub(crate) server: ServerAddress,
}

impl Call {
    pub(crate) fn new(route: Route, effect: Effect, deadline: Deadline) -> Self {
        let needed = VersionRange::new(0, i16::MAX);
        Self {
            route,
            effect,
            deadline,
            needed,
            reason: None,
            is_polled: false,
        }
    }

    /// Requires at least `version`. `reason` names the feature that needs it.
    pub(crate) fn needing(mut self, version: i16, reason: &'static str) -> Self {
        if version > self.needed.min {
            self.needed.min = version;
            self.reason = Some(reason);
        }
        self
    }

    /// Returns the tracker of this call's attempts, if it is a change that is sent only once.
    fn attempt_tracker<'a>(&self, client: &'a Client) -> Option<&'a dyn AttemptTracker> {
        client
            .policy()?
            .attempt_tracker()
            .filter(|_| self.effect != Effect::Read)
    }

    /// Runs the call with retries. `build` receives the version and the server-side `timeout_ms` of
    /// each attempt, and `judge` decides whether to retry. When time or retries run out, the final
    /// attempt's response is returned even if `judge` asked for a retry.
    pub(crate) async fn make<R: ClientRequest>(
        &self,
        client: &Client,
        build: impl Fn(i16, i32) -> R,
        mut judge: impl FnMut(i16, &R::Response) -> Verdict,
    ) -> Result<Answer<R::Response>, ClientError> {
        let backoff = Backoff::between_retries(client.config());
        let tracker = self.attempt_tracker(client);
        let is_sent_once = tracker.is_some();
        let mut attempts = 0;
        let mut outcome_unknown = false;
        let mut failed = Vec::new();
        if self.deadline.is_over() {
            return Err(ClientError::GaveUp {
                api: R::KEY,
                after: self.deadline.total(),
                attempts,
                out_of_retries: false,
                last: None,
                outcome_unknown,
            });
        }
        loop {
            let sent_at = tracker.map(|tracker| tracker.begin(R::KEY));
            let result = self.once(client, &mut failed, &build).await;
            let verdict = match &result {
                Ok(answer) => judge(answer.version, &answer.response),
                Err(_) => Verdict::Take,
            };

            let sent = matches!(&result, Err(ClientError::Net(NetError { sent: true, .. })));
            let has_timed_out = verdict == Verdict::Retry(ErrorCode::REQUEST_TIMED_OUT);
            if let Some((tracker, sent_at)) = tracker.zip(sent_at) {
                tracker.end(R::KEY, sent_at, sent || has_timed_out);
                if has_timed_out {
                    return result;
                }
            }

            if let Ok(answer) = &result
                && verdict == Verdict::Retry(ErrorCode::NOT_CONTROLLER)
                && client.not_controller(&answer.server)
            {
                continue;
            }
            attempts += 1;
            let out_of_retries = attempts > client.config().retries;
            let next = self
                .deadline
                .at
                .min(Instant::now() + backoff.after(attempts));
            let ends = out_of_retries || next + TIMER_RESOLUTION > self.deadline.at;
            match result {
                Ok(answer) => match verdict {
                    Verdict::Retry(code) if !ends => {
                        if code.is_invalid_metadata() {
                            client.invalidate_cluster();
                        }
                        // This broker may be cut off from the controller, so another is tried next.
                        if has_timed_out {
                            failed.push(answer.server);
                        }
                    }
                    _ => return Ok(answer),
                },
                Err(error) => {
                    let is_final = !error.is_retriable();
                    match error {
                        // An undecodable response counts as lost.
                        ClientError::Net(cause)
                            if sent
                                && (self.effect == Effect::Once
                                    || is_sent_once
                                    || is_final && self.effect == Effect::Repeatable) =>
                        {
                            return Err(ClientError::OutcomeUnknown { api: R::KEY, cause });
                        }
                        error if is_final && !outcome_unknown => return Err(error),
                        _ => outcome_unknown |= sent && self.effect != Effect::Read,
                    }
                    if ends || is_final {
                        return Err(ClientError::GaveUp {
                            api: R::KEY,
                            after: self.deadline.elapsed(),
                            attempts,
                            out_of_retries,
                            last: Some(Box::new(error)),
                            outcome_unknown,
                        });
                    }
                }
            }
            sleep_until(next).await;
        }
    }

    /// Sends the request once, without retries. `failed` holds the servers that have already failed
    /// this call; see [`Client::peer`].
    pub(crate) async fn once<R: ClientRequest>(
        &self,
        client: &Client,
        failed: &mut Vec<ServerAddress>,
        build: impl FnOnce(i16, i32) -> R,
    ) -> Result<Answer<R::Response>, ClientError> {
        let peer = client
            .peer_for(R::KEY, self.route, failed, &self.deadline)
            .await;
        let peer = peer.map_err(before_sending)?;
        let version = peer.choose::<R>(self.needed, self.reason)?;
        let at = self.deadline.within(client.config().request_timeout);
        let request = build(version, server_timeout_ms(at));
        let at = if self.attempt_tracker(client).is_some() {
            Deadline::after(client.config().reorder_timeout).at
        } else {
            at
        };
        let pause = move |response: &_| R::pause(version, response);
        let server = peer.connection.server().clone();
        let (api, blocked) = (R::KEY, &client.pool().blocked);
        let is_limited = self.is_polled && may_block(&peer, api);
        if is_limited && !blocked.allows(&server, api) {
            failed.push(server.clone());
            return Err(ClientError::Blocked { api, server });
        }
        let extends_timeouts = client.policy().is_some_and(CallPolicy::extends_timeouts);
        let connection = peer.connection.extending_by(match extends_timeouts {
            true => client.config().request_timeout.min(self.deadline.total()),
            false => Duration::ZERO,
        });
        match connection.call(version, &request, at, pause).await {
            Ok(response) => {
                client.pool().record_response();
                if is_limited {
                    blocked.record_response(&server, api);
                }
                Ok(Answer {
                    response,
                    version,
                    server,
                })
            }
            Err(error) => {
                // A stuck request blocks all later responses, so its connection is replaced. A
                // throttled connection is kept, because reconnecting would evade the quota.
                if error.sent || peer.connection.is_closed() {
                    client.pool().retire(&peer);
                    client.invalidate_cluster();
                    failed.push(server.clone());
                }
                if is_limited && error.sent && matches!(error.cause, Cause::Timeout { .. }) {
                    blocked.record_timeout(peer, api);
                    return Err(ClientError::Blocked { api, server });
                }
                Err(self.deadline.round_up_elapsed(error).into())
            }
        }
    }
}

/// Marks a network error as having occurred before the request was sent. Used for errors during
/// connection setup, when only handshake requests can have been sent.
fn before_sending(error: ClientError) -> ClientError {
    match error {
        ClientError::Net(error) => ClientError::Net(NetError {
            sent: false,
            ..error
        }),
        error => error,
    }
}
