//! SCRAM (RFC 5802) as Kafka uses it: no channel binding, no SASLprep, and a `tokenauth` extension
//! for delegation tokens.

use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, PoisonError};

use base64::prelude::{BASE64_STANDARD, Engine};
use hmac::{EagerHash, Hmac, KeyInit, Mac};
use pbkdf2::pbkdf2_hmac_array;
use sha2::{Digest, Sha256, Sha512};

use super::{Mechanism, SaslExchange};
use crate::SecurityError;
use crate::error::Invalid;
use crate::options::Options;

/// The SCRAM iteration counts that the client accepts. Fewer would make the proof cheap to crack,
/// and more would let a server stall the client. Kafka stores 4,096 to 16,384.
pub(crate) const ITERATIONS: RangeInclusive<u32> = 4096..=1_000_000;

#[derive(Clone)]
pub(super) struct Scram {
    username: String,
    password: String,
    is_delegation_token: bool,
    hash: ScramHash,
    /// The keys derived from the password at the last login, cached to avoid repeating PBKDF2. All
    /// nodes of a cluster send the same salt, so the keys can also be reused after a failover.
    keys: Arc<Mutex<Option<Keys>>>,
}

impl Scram {
    pub(super) fn new(hash: ScramHash, jaas: &Options) -> Result<Self, Invalid> {
        Ok(Self {
            username: jaas.require("username")?.to_owned(),
            password: jaas.require("password")?.to_owned(),
            is_delegation_token: jaas.flag("tokenauth", false)?,
            hash,
            keys: Arc::default(),
        })
    }

    fn prove(&self, server: &ServerFirst<'_>, transcript: &str) -> Proofs {
        let hash = self.hash;
        let mut cached = self.keys.lock().unwrap_or_else(PoisonError::into_inner);
        cached.take_if(|keys| keys.salt != server.salt || keys.iterations != server.iterations);
        let keys = cached.get_or_insert_with(|| {
            hash.derive_keys(&self.password, &server.salt, server.iterations)
        });
        Proofs {
            client: xor(
                &keys.client,
                &hash.hmac(&hash.digest(&keys.client), transcript),
            ),
            server: hash.hmac(&keys.server, transcript),
        }
    }

    fn exchange(&self, nonce: String) -> Exchange {
        Exchange {
            scram: self.clone(),
            nonce,
            state: State::Initial,
        }
    }
}

impl Mechanism for Scram {
    fn start(&self, _: &str) -> Result<Box<dyn SaslExchange>, SecurityError> {
        let mut nonce = [0; 24];
        getrandom::fill(&mut nonce).map_err(|error| {
            SecurityError::Login(format!("failed to generate a nonce: {error}"))
        })?;
        Ok(Box::new(self.exchange(BASE64_STANDARD.encode(nonce))))
    }
}

struct Exchange {
    scram: Scram,
    nonce: String,
    state: State,
}

enum State {
    Initial,
    SentFirst { client_first: String },
    SentFinal { server_signature: Vec<u8> },
}

impl SaslExchange for Exchange {
    fn step(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, SecurityError> {
        let challenge = str::from_utf8(challenge).map_err(|_| invalid("it is not UTF-8"))?;
        let Self {
            scram,
            nonce,
            state,
        } = self;
        let message;
        *state = match state {
            State::Initial => {
                let username = scram.username.replace('=', "=3D").replace(',', "=2C");
                let extension = if scram.is_delegation_token {
                    ",tokenauth=true"
                } else {
                    ""
                };
                let client_first = format!("n={username},r={nonce}{extension}");
                message = format!("n,,{client_first}");
                State::SentFirst { client_first }
            }
            State::SentFirst { client_first } => {
                let server_first = ServerFirst::parse(challenge, nonce)?;
                let client_final = format!("c=biws,r={}", server_first.nonce);
                let transcript = format!("{client_first},{challenge},{client_final}");
                let proofs = scram.prove(&server_first, &transcript);
                message = format!("{client_final},p={}", BASE64_STANDARD.encode(proofs.client));
                State::SentFinal {
                    server_signature: proofs.server,
                }
            }
            // The signature is compared once per nonce, so timing reveals nothing reusable.
            State::SentFinal { server_signature }
                if parse_server_final(challenge)? == *server_signature =>
            {
                return Ok(None);
            }
            State::SentFinal { .. } => {
                return Err(invalid(
                    "its signature does not prove knowledge of the password",
                ));
            }
        };
        Ok(Some(message.into()))
    }
}

/// The server's first message.
pub struct ServerFirst<'a> {
    /// The client's nonce followed by the server's.
    pub nonce: &'a str,
    /// The salt of the stored credential.
    pub salt: Vec<u8>,
    /// The PBKDF2 iteration count.
    pub iterations: u32,
}

impl<'a> ServerFirst<'a> {
    /// Parses and validates the SCRAM server-first message, whose nonce must extend `client_nonce`.
    pub fn parse(message: &'a str, client_nonce: &str) -> Result<Self, SecurityError> {
        let mut attributes = message.split(',');
        let mut next = |name: &str| attributes.next()?.strip_prefix(name);
        Ok(Self {
            nonce: next("r=")
                .filter(|nonce| nonce.starts_with(client_nonce) && *nonce != client_nonce)
                .ok_or_else(|| invalid("its nonce does not extend the client's"))?,
            salt: next("s=")
                .and_then(|salt| BASE64_STANDARD.decode(salt).ok())
                .ok_or_else(|| invalid("its salt is malformed"))?,
            iterations: next("i=")
                .and_then(|count| count.parse().ok())
                .filter(|count| ITERATIONS.contains(count))
                .ok_or_else(|| invalid("its iteration count is out of range"))?,
        })
    }
}

/// Extracts the signature from the server's final message.
pub fn parse_server_final(message: &str) -> Result<Vec<u8>, SecurityError> {
    match message
        .split(',')
        .next()
        .and_then(|first| first.split_once('='))
    {
        Some(("v", signature)) => BASE64_STANDARD
            .decode(signature)
            .map_err(|_| invalid("its signature is malformed")),
        Some(("e", error)) => Err(SecurityError::Authentication(format!(
            "the server reported {error:?}; check sasl.jaas.config"
        ))),
        _ => Err(invalid("its signature is missing")),
    }
}

fn invalid(reason: &str) -> SecurityError {
    SecurityError::Authentication(format!(
        "the server's SCRAM message is invalid: {reason}; check the address"
    ))
}

struct Proofs {
    client: Vec<u8>,
    server: Vec<u8>,
}

/// The keys that a password yields for one salt and iteration count.
pub(crate) struct Keys {
    pub(crate) salt: Vec<u8>,
    iterations: u32,
    pub(crate) client: Vec<u8>,
    pub(crate) server: Vec<u8>,
}

/// The hash function of a SCRAM mechanism.
#[derive(Clone, Copy, Debug)]
pub enum ScramHash {
    /// SCRAM-SHA-256.
    Sha256,
    /// SCRAM-SHA-512.
    Sha512,
}

impl ScramHash {
    pub(crate) fn of_mechanism(name: &str) -> Option<Self> {
        match name {
            "SCRAM-SHA-256" => Some(Self::Sha256),
            "SCRAM-SHA-512" => Some(Self::Sha512),
            _ => None,
        }
    }

    pub(crate) fn digest(self, bytes: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha256 => Sha256::digest(bytes).to_vec(),
            Self::Sha512 => Sha512::digest(bytes).to_vec(),
        }
    }

    pub(crate) fn hmac(self, key: &[u8], message: &str) -> Vec<u8> {
        match self {
            Self::Sha256 => hmac::<Sha256>(key, message),
            Self::Sha512 => hmac::<Sha512>(key, message),
        }
    }

    /// Computes `SaltedPassword` with PBKDF2, which blocks for milliseconds.
    pub fn salted_password(self, password: &str, salt: &[u8], iterations: u32) -> Vec<u8> {
        let password = password.as_bytes();
        match self {
            Self::Sha256 => pbkdf2_hmac_array::<Sha256, 32>(password, salt, iterations).to_vec(),
            Self::Sha512 => pbkdf2_hmac_array::<Sha512, 64>(password, salt, iterations).to_vec(),
        }
    }

    pub(crate) fn derive_keys(self, password: &str, salt: &[u8], iterations: u32) -> Keys {
        let salted = self.salted_password(password, salt, iterations);
        Keys {
            salt: salt.to_vec(),
            iterations,
            client: self.hmac(&salted, "Client Key"),
            server: self.hmac(&salted, "Server Key"),
        }
    }
}

pub(crate) fn xor(a: &[u8], b: &[u8]) -> Vec<u8> {
    a.iter().zip(b).map(|(a, b)| a ^ b).collect()
}

pub(crate) fn hmac<H: EagerHash>(key: &[u8], message: &str) -> Vec<u8> {
    let mac = Hmac::<H>::new_from_slice(key).expect("HMAC accepts keys of any length");
    mac.chain_update(message).finalize().into_bytes().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    // The test vector of RFC 7677.
    const SERVER_FIRST: &str =
        "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
    const SERVER_FINAL: &str = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";

    fn started() -> Exchange {
        let jaas = Options::from_iter([("username", "user"), ("password", "pencil")]);
        let scram =
            Scram::new(ScramHash::Sha256, &jaas).expect("SCRAM credentials should be valid");
        let mut exchange = scram.exchange("rOprNGfwEbeRWgbNEkqO".into());
        assert_eq!(
            exchange.step(b""),
            Ok(Some(b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO".into()))
        );
        exchange
    }

    #[test]
    fn only_the_correct_server_signature_completes_the_scram_exchange() {
        let mut exchange = started();
        let client_final = exchange
            .step(SERVER_FIRST.as_bytes())
            .expect("SCRAM server-first message should be accepted")
            .expect("client should send a SCRAM proof");
        assert!(client_final.ends_with(b",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
        for wrong in [
            "",
            "v=",
            "v=6rri",
            "e=invalid-proof",
            &SERVER_FINAL.replace('6', "7"),
        ] {
            assert!(
                exchange.step(wrong.as_bytes()).is_err(),
                "invalid server-final message must be rejected: {wrong}"
            );
        }
        assert_eq!(exchange.step(SERVER_FINAL.as_bytes()), Ok(None));
    }

    #[test]
    fn scram_client_sends_no_proof_for_an_invalid_server_first_message() {
        for (from, to) in [
            ("r=r", "r=x"),
            ("r=", "m=x,r="),
            ("4096", "4095"),
            ("4096", "4000000000"),
            ("s=W", "s=!"),
        ] {
            assert!(
                started()
                    .step(SERVER_FIRST.replace(from, to).as_bytes())
                    .is_err(),
                "server-first message with {to} must be rejected"
            );
        }
    }
}
