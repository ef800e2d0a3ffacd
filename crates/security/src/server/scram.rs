//! The server side of SCRAM (RFC 5802), with Kafka's `tokenauth` extension.

use base64::prelude::{BASE64_STANDARD, Engine};

use super::{Rejection, check_authorization_id, secret_digest};
pub use crate::sasl::scram::ScramHash;
use crate::sasl::scram::{ITERATIONS, xor};

/// What a server stores to verify a password. Holds secrets, so it is not `Debug`.
#[derive(Clone)]
pub struct Credential {
    /// The PBKDF2 salt.
    pub salt: Vec<u8>,
    /// The PBKDF2 iteration count.
    pub iterations: u32,
    /// SCRAM's `StoredKey`, which the server uses to verify the client's proof.
    pub stored_key: Vec<u8>,
    /// SCRAM's `ServerKey`, which the server uses to sign its final message.
    pub server_key: Vec<u8>,
}

impl Credential {
    /// Derives a SCRAM credential from a password, using the minimum iteration count. The PBKDF2
    /// computation blocks for a few milliseconds.
    pub fn derive(hash: ScramHash, password: &str, salt: &[u8]) -> Self {
        let iterations = *ITERATIONS.start();
        let keys = hash.derive_keys(password, salt, iterations);
        Self {
            salt: keys.salt,
            iterations,
            stored_key: hash.digest(&keys.client),
            server_key: keys.server,
        }
    }
}

/// The client's first message.
pub struct ClientFirst {
    /// The unescaped username, or the id of a delegation token.
    pub username: String,
    /// Whether the client logs in with a delegation token.
    pub is_token: bool,
    gs2_header: String,
    /// The message after the GS2 header.
    bare: String,
    nonce: String,
}

impl ClientFirst {
    /// Parses the message. Channel binding and mandatory extensions are rejected.
    pub fn parse(message: &[u8]) -> Result<Self, Rejection> {
        let (first, authorization_id) = Self::split(message).ok_or(Rejection::Malformed)?;
        check_authorization_id(&authorization_id, &first.username)?;
        Ok(first)
    }

    fn split(message: &[u8]) -> Option<(Self, String)> {
        let message = str::from_utf8(message).ok()?;
        let (authorization, bare) = message.strip_prefix("n,")?.split_once(',')?;
        let authorization_id = match authorization {
            "" => String::new(),
            attribute => unescape(attribute.strip_prefix("a=")?)?,
        };
        let is_nonce = |text: &&str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_graphic());
        let mut attributes = bare.split(',');
        let first = Self {
            username: unescape(attributes.next()?.strip_prefix("n=")?)?,
            nonce: attributes
                .next()?
                .strip_prefix("r=")
                .filter(is_nonce)?
                .to_owned(),
            is_token: attributes.any(|extension| extension.eq_ignore_ascii_case("tokenauth=true")),
            gs2_header: format!("n,{authorization},"),
            bare: bare.to_owned(),
        };
        Some((first, authorization_id))
    }

    /// Builds the server's challenge. `random` must be unpredictable and used only once.
    pub fn challenge(self, hash: ScramHash, credential: Credential, random: &[u8]) -> Challenge {
        Challenge {
            nonce: self.nonce.clone() + &BASE64_STANDARD.encode(random),
            first: self,
            hash,
            credential,
        }
    }
}

fn unescape(name: &str) -> Option<String> {
    let mut escapes = name.split('=').skip(1);
    escapes
        .all(|rest| rest.starts_with("2C") || rest.starts_with("3D"))
        .then(|| name.replace("=2C", ",").replace("=3D", "="))
}

/// A SCRAM exchange that waits for the client's proof.
pub struct Challenge {
    first: ClientFirst,
    /// The client's nonce followed by the server's.
    nonce: String,
    hash: ScramHash,
    credential: Credential,
}

impl Challenge {
    /// The server's first message.
    pub fn message(&self) -> String {
        let salt = BASE64_STANDARD.encode(&self.credential.salt);
        format!("r={},s={salt},i={}", self.nonce, self.credential.iterations)
    }

    /// Verifies the client's final message, and returns the server's.
    pub fn verify(self, message: &[u8]) -> Result<String, Rejection> {
        let (without_proof, proof) = self.split_final(message).ok_or(Rejection::Malformed)?;
        let transcript = format!("{},{},{without_proof}", self.first.bare, self.message());
        let Self {
            hash, credential, ..
        } = self;
        let signature = hash.hmac(&credential.stored_key, &transcript);
        let stored_key = hash.digest(&xor(&proof, &signature));
        if proof.len() != signature.len()
            || secret_digest(stored_key) != secret_digest(credential.stored_key)
        {
            return Err(Rejection::InvalidCredentials);
        }
        let signature = hash.hmac(&credential.server_key, &transcript);
        Ok(format!("v={}", BASE64_STANDARD.encode(signature)))
    }

    fn split_final<'a>(&self, message: &'a [u8]) -> Option<(&'a str, Vec<u8>)> {
        let (without_proof, proof) = str::from_utf8(message).ok()?.rsplit_once(",p=")?;
        let mut attributes = without_proof.split(',');
        let binding = attributes.next()?.strip_prefix("c=")?;
        let before_nonce = attributes
            .next()?
            .strip_prefix("r=")?
            .strip_suffix(&self.nonce)?;
        // Older releases of librdkafka repeat the client's nonce.
        let is_this_exchange = ["", &self.first.nonce].contains(&before_nonce)
            && binding == BASE64_STANDARD.encode(&self.first.gs2_header);
        is_this_exchange.then_some((without_proof, BASE64_STANDARD.decode(proof).ok()?))
    }
}
