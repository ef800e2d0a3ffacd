//! Delegation tokens (KIP-48), which let a client authenticate on a user's behalf. A token's HMAC
//! is derived from its id and the cluster's secret key, and is not stored.

mod create;
mod describe;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use klamm_metadata::{DelegationToken, Record};
use klamm_protocol::data::metadata::{DelegationTokenRecord, RemoveDelegationTokenRecord};
use klamm_protocol::messages::expire_delegation_token::{
    ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
};
use klamm_protocol::messages::renew_delegation_token::{
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use klamm_protocol::{ErrorCode, SmallString};
use sha2::Sha512;

use crate::{Decision, View};

pub use create::CreateDelegationToken;
pub use describe::DescribeDelegationToken;

/// The type of principals that may renew tokens.
const USER: &str = "User";
/// The sentinel for an absent timestamp.
const NO_TIMESTAMP: i64 = -1;
/// The maximum number of expired tokens removed in one pass.
const MAX_REMOVED_AT_A_TIME: usize = 1000;

/// The node's delegation token settings.
#[derive(Clone, PartialEq, Eq)]
pub struct DelegationTokenConfig {
    /// `delegation.token.secret.key`. Tokens are disabled if it is unset.
    pub secret_key: Option<Box<str>>,
    /// `delegation.token.max.lifetime.ms`: a token's maximum lifetime.
    pub max_lifetime_ms: i64,
    /// `delegation.token.expiry.time.ms`: how long a token is valid without renewal.
    pub expiry_time_ms: i64,
}

impl DelegationTokenConfig {
    /// Kafka's defaults: tokens disabled, a maximum lifetime of one week, and expiry after one day.
    pub fn new() -> Self {
        const DAY_MS: i64 = 24 * 60 * 60 * 1000;
        Self {
            secret_key: None,
            max_lifetime_ms: 7 * DAY_MS,
            expiry_time_ms: DAY_MS,
        }
    }

    /// The HMAC of a token, which is its password; `None` if tokens are disabled.
    pub fn hmac(&self, token_id: &str) -> Option<Bytes> {
        let mac = self.mac(token_id)?.finalize();
        Some(Bytes::copy_from_slice(&mac.into_bytes()))
    }

    /// Verifies a token's HMAC in constant time.
    fn is_hmac_of(&self, token_id: &str, hmac: &[u8]) -> bool {
        self.mac(token_id)
            .is_some_and(|mac| mac.verify_slice(hmac).is_ok())
    }

    fn mac(&self, token_id: &str) -> Option<Hmac<Sha512>> {
        let key = self.secret_key.as_ref()?;
        let mac = Hmac::<Sha512>::new_from_slice(key.as_bytes());
        let mac = mac.expect("HMAC accepts keys of any length");
        Some(mac.chain_update(token_id.as_bytes()))
    }
}

impl Default for DelegationTokenConfig {
    fn default() -> Self {
        Self::new()
    }
}

impl std::fmt::Debug for DelegationTokenConfig {
    /// Omits the secret key.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut debug = f.debug_struct("DelegationTokenConfig");
        debug
            .field("max_lifetime_ms", &self.max_lifetime_ms)
            .field("expiry_time_ms", &self.expiry_time_ms)
            .finish_non_exhaustive()
    }
}

/// The sender and time of a token request.
#[derive(Clone, Copy, Debug)]
pub struct TokenRequester<'a> {
    /// The client's principal, such as `User:alice`.
    pub principal: &'a str,
    /// Whether the client may send delegation token requests. The client must be authenticated, and
    /// not with a delegation token.
    pub is_allowed: bool,
    /// The current time in Unix milliseconds.
    pub now_ms: i64,
}

/// Renews a delegation token. The requester must be the token's owner or one of its renewers.
pub fn renew_delegation_token(
    view: &View<'_>,
    request: &RenewDelegationTokenRequest,
    requester: &TokenRequester<'_>,
    config: &DelegationTokenConfig,
) -> Decision<RenewDelegationTokenResponse> {
    let renewed = || {
        let (id, token) = find(view, &request.hmac, requester, config)?;
        if has_expired(token, requester.now_ms) {
            return Err(ErrorCode::DELEGATION_TOKEN_EXPIRED);
        }
        check_renewer(token, requester)?;
        let period = match request.renew_period_ms {
            requested @ 1.. => requested.min(config.expiry_time_ms),
            _ => config.expiry_time_ms,
        };
        let until = requester.now_ms.saturating_add(period);
        let until = until.min(token.max_timestamp_ms);
        Ok((until, expiry_record(id, token, until)))
    };
    let answer = |error_code: i16, expiry_timestamp_ms| RenewDelegationTokenResponse {
        error_code,
        expiry_timestamp_ms,
        ..Default::default()
    };
    match renewed() {
        Ok((until, record)) => with_record(answer(0, until), record),
        Err(code) => Decision::answer(answer(code.0, timestamp_of(code))),
    }
}

/// Expires a delegation token, immediately or after the requested period. The requester must be the
/// token's owner or one of its renewers.
pub fn expire_delegation_token(
    view: &View<'_>,
    request: &ExpireDelegationTokenRequest,
    requester: &TokenRequester<'_>,
    config: &DelegationTokenConfig,
) -> Decision<ExpireDelegationTokenResponse> {
    let expired = || {
        let (id, token) = find(view, &request.hmac, requester, config)?;
        check_renewer(token, requester)?;
        if request.expiry_time_period_ms < 0 {
            return Ok((requester.now_ms, removal(id)));
        }
        if has_expired(token, requester.now_ms) {
            return Err(ErrorCode::DELEGATION_TOKEN_EXPIRED);
        }
        let until = requester
            .now_ms
            .saturating_add(request.expiry_time_period_ms);
        let until = until.min(token.max_timestamp_ms);
        Ok((until, expiry_record(id, token, until)))
    };
    let answer = |error_code: i16, expiry_timestamp_ms| ExpireDelegationTokenResponse {
        error_code,
        expiry_timestamp_ms,
        ..Default::default()
    };
    match expired() {
        Ok((until, record)) => with_record(answer(0, until), record),
        Err(code) => Decision::answer(answer(code.0, timestamp_of(code))),
    }
}

/// Removes a batch of expired delegation tokens. The decision's response is true if more remain.
pub(crate) fn remove_expired_tokens(view: &View<'_>, now_ms: i64) -> Decision<bool> {
    let tokens = view.image().delegation_tokens().iter();
    let mut expired = tokens.filter(|(_, token)| has_expired(token, now_ms));
    let records = expired.by_ref().take(MAX_REMOVED_AT_A_TIME);
    let records: Vec<Record> = records.map(|(id, _)| removal(id)).collect();
    let mut decision = Decision::answer(expired.next().is_some());
    decision.records = records;
    decision
}

/// Checks that token requests are allowed, then returns the id and the token that match `hmac`.
fn find<'a>(
    view: &View<'a>,
    hmac: &[u8],
    requester: &TokenRequester<'_>,
    config: &DelegationTokenConfig,
) -> Result<(&'a str, &'a DelegationToken), ErrorCode> {
    check_requests(view, requester, config)?;
    let mut tokens = view.image().delegation_tokens().iter();
    let found = tokens.find(|(id, _)| config.is_hmac_of(id, hmac));
    found.ok_or(ErrorCode::DELEGATION_TOKEN_NOT_FOUND)
}

/// Checks that tokens are enabled and that the client may send token requests.
fn check_requests(
    view: &View<'_>,
    requester: &TokenRequester<'_>,
    config: &DelegationTokenConfig,
) -> Result<(), ErrorCode> {
    if !requester.is_allowed {
        return Err(ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED);
    }
    if config.secret_key.is_none() {
        return Err(ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED);
    }
    match view.metadata_version().allows_delegation_tokens() {
        true => Ok(()),
        false => Err(ErrorCode::UNSUPPORTED_VERSION),
    }
}

fn check_renewer(token: &DelegationToken, requester: &TokenRequester<'_>) -> Result<(), ErrorCode> {
    let mut renewers = token.renewers.iter().chain([&token.owner]);
    match renewers.any(|renewer| **renewer == *requester.principal) {
        true => Ok(()),
        false => Err(ErrorCode::DELEGATION_TOKEN_OWNER_MISMATCH),
    }
}

fn has_expired(token: &DelegationToken, now_ms: i64) -> bool {
    token.max_timestamp_ms < now_ms || token.expiration_timestamp_ms < now_ms
}

/// Returns the timestamp to put in a delegation token error response. As in Kafka, it is -1 for
/// DELEGATION_TOKEN_REQUEST_NOT_ALLOWED and 0 for any other error.
fn timestamp_of(code: ErrorCode) -> i64 {
    match code {
        ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED => NO_TIMESTAMP,
        _ => 0,
    }
}

fn expiry_record(id: &str, token: &DelegationToken, until_ms: i64) -> Record {
    DelegationTokenRecord {
        owner: (&*token.owner).into(),
        requester: (&*token.requester).into(),
        renewers: token
            .renewers
            .iter()
            .map(|renewer| (&**renewer).into())
            .collect(),
        issue_timestamp: token.issue_timestamp_ms,
        max_timestamp: token.max_timestamp_ms,
        expiration_timestamp: until_ms,
        token_id: id.into(),
        ..Default::default()
    }
    .into()
}

fn removal(id: &str) -> Record {
    RemoveDelegationTokenRecord {
        token_id: id.into(),
        ..Default::default()
    }
    .into()
}

fn with_record<R>(response: R, record: Record) -> Decision<R> {
    let mut decision = Decision::answer(response);
    decision.records.push(record);
    decision
}

/// Splits a principal such as `User:alice` into its type and name. The default type is `User`.
fn parts(principal: &str) -> (SmallString, SmallString) {
    let (kind, name) = principal.split_once(':').unwrap_or((USER, principal));
    (kind.into(), name.into())
}
