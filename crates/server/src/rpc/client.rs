//! Client identity.

use std::net::IpAddr;

/// The principal of an unauthenticated client.
const ANONYMOUS: &str = "User:ANONYMOUS";

/// The identity that a request is authorized for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Client {
    /// The client's principal, such as `User:alice`.
    pub(crate) principal: String,
    pub(crate) host: IpAddr,
    /// Whether the client authenticated with a delegation token.
    pub(crate) by_token: bool,
}

impl Client {
    /// Whether the client may send delegation token requests. Anonymous clients may not. A client
    /// that logged in with a token may not either, because it could renew that token forever.
    pub(crate) fn may_manage_tokens(&self) -> bool {
        self.principal != ANONYMOUS && !self.by_token
    }

    /// A client of a listener without authentication.
    pub(crate) fn anonymous(host: IpAddr) -> Self {
        Self {
            principal: ANONYMOUS.into(),
            host,
            by_token: false,
        }
    }
}
