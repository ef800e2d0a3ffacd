//! The server side of TLS: client certificates, and the user names that they map to.

use openssl::ssl::{
    self, Ssl, SslContext, SslMethod, SslOptions, SslRef, SslSessionCacheMode, SslVerifyMode,
};
use openssl::x509::X509VerifyResult;

use super::context::{self, rejected};
use super::reason;
use super::reload::ContextSource;
use crate::SecurityError;
use crate::environment::Environment;
use crate::error::Invalid;
use crate::options::Options;
use crate::server::{PrincipalRules, distinguished_name};

/// A listener's TLS settings, with its stores loaded.
#[derive(Debug)]
pub struct TlsServer {
    context: ContextSource,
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
        let context = ContextSource::reloading(options, env, move |options, env| {
            build(options, env, verify)
        })?;
        Ok(Self { context, rules })
    }

    /// Creates the OpenSSL state for one connection.
    pub fn session(&self) -> Result<Ssl, SecurityError> {
        Ssl::new(&self.context.current())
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
                "the client certificate was rejected ({result}); check it and ssl.truststore.location"
            )),
        }
    }
}

fn build(
    options: &Options,
    env: &Environment,
    verify: SslVerifyMode,
) -> Result<SslContext, Invalid> {
    const TRUST_STORE: &str = "ssl.truststore.location";
    // A listener never uses the system's roots: anyone can get a certificate from a public CA.
    let trusted = context::trust_store(options, env)?.unwrap_or_default();
    if verify != SslVerifyMode::NONE && trusted.is_empty() {
        return Err(Invalid::new(
            TRUST_STORE,
            "ssl.client.auth requires a trust store with the clients' CA",
        ));
    }
    let mut context = context::builder(SslMethod::tls_server(), options, Some(trusted.clone()))?;
    context.set_verify(verify);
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
