//! The server side of TLS and SASL, for `klamm-server`.

mod config;
mod plain;
mod principal;
mod scram;
mod subject;
#[cfg(test)]
mod tests;

use std::time::Duration;

use hmac::digest::CtOutput;
use sha2::{Digest, Sha256};

pub use crate::tls::{LoopbackCertificates, ReloadableStores, TlsServer};
pub use config::SecurityReader;
pub use plain::PlainUsers;
pub use principal::PrincipalRules;
pub use scram::{Challenge, ClientFirst, Credential, ScramHash};
pub use subject::distinguished_name;

/// How a listener encrypts connections and authenticates clients. The default is `PLAINTEXT`.
#[derive(Debug, Default)]
pub struct ListenerSecurity {
    /// The TLS settings, if the listener's protocol is `SSL` or `SASL_SSL`.
    pub tls: Option<TlsServer>,
    /// The SASL settings, if the listener's protocol is `SASL_PLAINTEXT` or `SASL_SSL`.
    pub sasl: Option<SaslServer>,
}

/// A listener's SASL settings.
#[derive(Debug)]
pub struct SaslServer {
    /// `sasl.enabled.mechanisms`.
    pub mechanisms: Vec<Mechanism>,
    /// `sasl.server.max.receive.size`: the maximum size of a request before authentication.
    pub max_request_bytes: usize,
    /// `connection.failed.authentication.delay.ms`.
    pub failure_delay: Duration,
}

/// A SASL mechanism that a listener has enabled.
#[derive(Debug)]
pub struct Mechanism {
    /// The name in SaslHandshake.
    pub name: &'static str,
    /// How passwords are verified.
    pub verifier: Verifier,
    /// `connections.max.reauth.ms`; `None` if sessions do not expire.
    pub max_session: Option<Duration>,
}

/// How a mechanism verifies passwords.
#[derive(Debug)]
pub enum Verifier {
    /// PLAIN: passwords are checked against the users in the JAAS configuration.
    Plain(PlainUsers),
    /// SCRAM: the client's proof is checked against a stored credential, which the caller looks up.
    Scram(ScramHash),
}

/// Why a SASL login was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Rejection {
    /// The message does not follow the mechanism's grammar.
    #[error("malformed SASL message")]
    Malformed,
    /// The user is unknown or the password is incorrect.
    #[error("invalid username or password")]
    InvalidCredentials,
    /// The client asked to act as another user.
    #[error("the authorization id must be empty or equal to the username")]
    Impersonation,
}

fn check_authorization_id(id: &str, username: &str) -> Result<(), Rejection> {
    match id.is_empty() || id == username {
        true => Ok(()),
        false => Err(Rejection::Impersonation),
    }
}

/// Hashes a secret into a value that compares in constant time.
fn secret_digest(secret: impl AsRef<[u8]>) -> CtOutput<Sha256> {
    CtOutput::new(Sha256::digest(secret))
}
