//! The server side of PLAIN (RFC 4616).

use std::collections::BTreeMap;
use std::fmt;

use hmac::digest::CtOutput;
use sha2::Sha256;

use super::{Rejection, check_authorization_id, secret_digest};

/// The users of a PLAIN listener, with the digests of their passwords.
pub struct PlainUsers(BTreeMap<String, CtOutput<Sha256>>);

impl PlainUsers {
    /// Builds the user table from `(username, password)` pairs.
    pub fn new<'a>(users: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let entry = |(name, password): (&str, _)| (name.to_owned(), secret_digest(password));
        Self(users.into_iter().map(entry).collect())
    }

    /// Verifies the client's only message, and returns the username.
    pub fn verify<'a>(&self, message: &'a [u8]) -> Result<&'a str, Rejection> {
        let message = str::from_utf8(message).map_err(|_| Rejection::Malformed)?;
        let fields: Vec<_> = message.splitn(4, '\0').collect();
        let [authorization_id, username, password] = fields[..] else {
            return Err(Rejection::Malformed);
        };
        let is_correct = self.0.get(username) == Some(&secret_digest(password));
        if !is_correct || username.is_empty() || password.is_empty() {
            return Err(Rejection::InvalidCredentials);
        }
        check_authorization_id(authorization_id, username)?;
        Ok(username)
    }
}

impl fmt::Debug for PlainUsers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}
