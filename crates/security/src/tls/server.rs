//! The server side of TLS: client certificates, and the user names that they map to.

use openssl::bn::BigNum;
use openssl::dh::Dh;
use openssl::error::ErrorStack;
use openssl::ssl::{
    self, Ssl, SslContext, SslContextBuilder, SslOptions, SslRef, SslSessionCacheMode,
    SslVerifyMode,
};
use openssl::x509::X509VerifyResult;

use super::context::{self, Side, rejected};
use super::stores::Stores;
use super::{ReloadableStores, diagnosis, reason};
use crate::SecurityError;
use crate::environment::Environment;
use crate::error::Invalid;
use crate::options::Options;
use crate::server::{PrincipalRules, distinguished_name};

/// A listener's TLS settings, with its stores loaded.
#[derive(Debug)]
pub struct TlsServer {
    stores: ReloadableStores,
    /// The rules that map a client certificate's subject to a user name. `None` if this listener
    /// does not take the principal from the certificate.
    rules: Option<PrincipalRules>,
}

impl TlsServer {
    /// Builds a listener's TLS settings and loads its stores. `client_auth` is the validated value
    /// of `ssl.client.auth`.
    pub(crate) fn new(
        options: &Options,
        env: &Environment,
        client_auth: &str,
        rules: Option<PrincipalRules>,
    ) -> Result<Self, Invalid> {
        let verify = match client_auth {
            "none" => SslVerifyMode::NONE,
            "requested" => SslVerifyMode::PEER,
            _ => SslVerifyMode::PEER | SslVerifyMode::FAIL_IF_NO_PEER_CERT,
        };
        let env = env.clone();
        let stores = ReloadableStores::new(
            options,
            move |options| context::trust_store(options, &env),
            move |options, stores| build(options, stores, verify),
        )?;
        Ok(Self { stores, rules })
    }

    /// The listener's key store and trust store.
    pub fn stores(&self) -> &ReloadableStores {
        &self.stores
    }

    /// Creates the OpenSSL state for one connection.
    pub fn session(&self) -> Result<Ssl, SecurityError> {
        Ssl::new(&self.stores.current())
            .map_err(|error| SecurityError::Tls(reason(&error).to_owned()))
    }

    /// The user that a completed handshake has authenticated, if any.
    pub fn user(&self, ssl: &SslRef) -> Result<Option<String>, SecurityError> {
        let (Some(rules), Some(certificate)) = (&self.rules, ssl.peer_certificate()) else {
            return Ok(None);
        };
        let der = certificate.subject_name().to_der().ok();
        let subject = der.as_deref().and_then(distinguished_name);
        let subject = subject.ok_or_else(|| {
            SecurityError::Tls("the client certificate's subject is malformed".into())
        })?;
        rules.apply(&subject).map(Some).ok_or_else(|| {
            SecurityError::Authentication(format!(
                "no rule in ssl.principal.mapping.rules matches {subject:?}"
            ))
        })
    }

    /// Explains a failed handshake. The error is retriable if the client only disconnected.
    pub fn handshake_error(ssl: &SslRef, error: &ssl::Error) -> SecurityError {
        match (ssl.verify_result(), error.ssl_error().map(reason)) {
            (X509VerifyResult::OK, Some(reason)) if !reason.contains("unexpected eof") => {
                SecurityError::Tls(format!("{reason}; check the client's ssl.* settings"))
            }
            (X509VerifyResult::OK, _) => {
                SecurityError::Unavailable("the client closed the connection".into())
            }
            (result, _) => SecurityError::Tls(format!(
                "the client certificate was rejected ({result}); {}",
                diagnosis::verification_failure(ssl, Side::Client)
                    .unwrap_or_else(|| "check it and ssl.truststore.location".to_owned())
            )),
        }
    }
}

fn build(
    options: &Options,
    mut stores: Stores,
    verify: SslVerifyMode,
) -> Result<SslContext, Invalid> {
    const TRUST_STORE: &str = "ssl.truststore.location";
    // A listener never uses the system's roots: anyone can get a certificate from a public CA.
    let trusted = stores.trusted.get_or_insert_default().clone();
    if verify != SslVerifyMode::NONE && trusted.is_empty() {
        return Err(Invalid::new(
            TRUST_STORE,
            "ssl.client.auth requires a trust store with the clients' CA",
        ));
    }
    let mut context = context::builder(Side::Server, options, stores)?;
    context.set_verify(verify);
    set_dh_group(&mut context).map_err(rejected("ssl.cipher.suites"))?;
    // A client with several certificates selects one by these names.
    for authority in &trusted {
        context
            .add_client_ca(authority)
            .map_err(rejected(TRUST_STORE))?;
    }
    // Without session resumption, every connection verifies the client's certificate.
    context.set_options(
        SslOptions::NO_TICKET | SslOptions::NO_RENEGOTIATION | SslOptions::CIPHER_SERVER_PREFERENCE,
    );
    context.set_session_cache_mode(SslSessionCacheMode::OFF);
    context
        .set_num_tickets(0)
        .map_err(rejected("ssl.protocol"))?;
    let context = context.build();
    match context.certificate() {
        Some(_) => Ok(context),
        None => Err(Invalid::new(
            "ssl.keystore.location",
            "a TLS listener requires a key store with a private key",
        )),
    }
}

/// Sets the 2,048-bit group of RFC 3526. OpenSSL negotiates DHE cipher suites only with a group.
fn set_dh_group(context: &mut SslContextBuilder) -> Result<(), ErrorStack> {
    let (prime, generator) = (BigNum::get_rfc3526_prime_2048()?, BigNum::from_u32(2)?);
    context.set_tmp_dh(&*Dh::from_pqg(prime, None, generator)?)
}
