//! SCRAM (RFC 5802) as Kafka uses it: no channel binding, no SASLprep, and a `tokenauth` extension
//! for delegation tokens.

use std::ops::RangeInclusive;

use base64::prelude::{BASE64_STANDARD, Engine};
use hmac::{EagerHash, Hmac, KeyInit, Mac};
use sha2::Digest;

use super::{Mechanism, SaslExchange};
use crate::SecurityError;
use crate::error::Invalid;
use crate::options::Options;

/// The SCRAM iteration counts that the client accepts. Fewer would make the proof cheap to crack,
/// and more would let a server stall the client. Kafka stores 4,096 to 16,384.
const ITERATIONS: RangeInclusive<u32> = 4096..=1_000_000;

#[derive(Clone)]
pub(super) struct Scram {
    username: String,
    password: String,
    is_delegation_token: bool,
    prove: fn(&str, &ServerFirst<'_>, &str) -> Proofs,
}

impl Scram {
    pub(super) fn new<H: EagerHash + Digest>(jaas: &Options) -> Result<Self, Invalid> {
        Ok(Self {
            username: jaas.require("username")?.to_owned(),
            password: jaas.require("password")?.to_owned(),
            is_delegation_token: jaas.flag("tokenauth", false)?,
            prove: prove::<H>,
        })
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
                let proofs = (scram.prove)(&scram.password, &server_first, &transcript);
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

fn prove<H: EagerHash + Digest>(
    password: &str,
    server: &ServerFirst<'_>,
    transcript: &str,
) -> Proofs {
    let mut salted = vec![0; <H as Digest>::output_size()];
    pbkdf2::pbkdf2_hmac::<H>(
        password.as_bytes(),
        &server.salt,
        server.iterations,
        &mut salted,
    );
    let client_key = hmac::<H>(&salted, "Client Key");
    let signature = hmac::<H>(&H::digest(&client_key), transcript);
    Proofs {
        client: client_key
            .iter()
            .zip(signature)
            .map(|(a, b)| a ^ b)
            .collect(),
        server: hmac::<H>(&hmac::<H>(&salted, "Server Key"), transcript),
    }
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
        let scram = Scram::new::<sha2::Sha256>(&jaas).expect("valid");
        let mut exchange = scram.exchange("rOprNGfwEbeRWgbNEkqO".into());
        assert_eq!(
            exchange.step(b""),
            Ok(Some(b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO".into()))
        );
        exchange
    }

    #[test]
    fn only_the_correct_server_signature_completes_the_exchange() {
        let mut exchange = started();
        let client_final = exchange
            .step(SERVER_FIRST.as_bytes())
            .expect("valid")
            .expect("a proof");
        assert!(client_final.ends_with(b",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
        for wrong in [
            "",
            "v=",
            "v=6rri",
            "e=invalid-proof",
            &SERVER_FINAL.replace('6', "7"),
        ] {
            assert!(exchange.step(wrong.as_bytes()).is_err(), "{wrong}");
        }
        assert_eq!(exchange.step(SERVER_FINAL.as_bytes()), Ok(None));
    }

    #[test]
    fn no_proof_is_sent_for_an_invalid_challenge() {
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
                "{to}"
            );
        }
    }
}
