//! The server side of PLAIN (RFC 4616).

use std::collections::BTreeMap;
use std::fmt;

use hmac::digest::CtOutput;
use sha2::Sha256;

use super::{Rejection, check_authorization_id, secret_digest};
use crate::encoding::as_latin1;

/// The users of a PLAIN listener, with the digests of their passwords.
pub struct PlainUsers {
    users: BTreeMap<String, CtOutput<Sha256>>,
    /// The same users as a Java client reads them from a UTF-8 properties file.
    latin1_users: BTreeMap<String, CtOutput<Sha256>>,
}

impl PlainUsers {
    /// Builds the user table from `(username, password)` pairs.
    pub fn new<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let pairs: BTreeMap<_, _> = pairs.into_iter().collect();
        let (mut users, mut latin1_users) = (BTreeMap::new(), BTreeMap::new());
        for (&name, &password) in &pairs {
            users.insert(name.to_owned(), secret_digest(password));
            // One user's password must never authenticate another listed user.
            let alias = as_latin1(name);
            if alias == name || !pairs.contains_key(&*alias) {
                latin1_users.insert(alias, secret_digest(as_latin1(password)));
            }
        }
        Self {
            users,
            latin1_users,
        }
    }

    /// Verifies the client's only message, and returns the username.
    pub fn verify<'a>(&self, message: &'a [u8]) -> Result<&'a str, Rejection> {
        let message = str::from_utf8(message).map_err(|_| Rejection::Malformed)?;
        let fields: Vec<_> = message.splitn(4, '\0').collect();
        let [authorization_id, username, password] = fields[..] else {
            return Err(Rejection::Malformed);
        };
        let digest = secret_digest(password);
        let tables = [&self.users, &self.latin1_users];
        let is_correct = tables
            .iter()
            .any(|users| users.get(username) == Some(&digest));
        if !is_correct || username.is_empty() || password.is_empty() {
            return Err(Rejection::InvalidCredentials);
        }
        check_authorization_id(authorization_id, username)?;
        Ok(username)
    }
}

impl fmt::Debug for PlainUsers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.users.keys()).finish()
    }
}
