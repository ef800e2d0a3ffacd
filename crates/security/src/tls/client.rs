//! The client side of TLS: server verification, and the diagnosis of failed handshakes.

mod inspect;
mod validity;

use std::io::{self, Read, Write};
use std::net::IpAddr;

use openssl::error::ErrorStack;
use openssl::ssl::{self, Ssl, SslContext, SslRef, SslStream, SslVerifyMode};
use openssl::x509::verify::X509CheckFlags;
use openssl::x509::{X509, X509Ref, X509VerifyResult};

use super::context::{self, Side};
use super::stores::{self, Stores};
use super::{ReloadableStores, diagnosis, reason};
use crate::SecurityError;
use crate::client::check_trust_store;
use crate::environment::Environment;
use crate::error::Invalid;
use crate::options::Options;

const IDENTIFICATION: &str = "ssl.endpoint.identification.algorithm";

// OpenSSL's X509_V_ERR codes.
const REJECTED_BY_CALLBACK: i32 = 50;
const HOSTNAME_MISMATCH: i32 = 62;
const IP_ADDRESS_MISMATCH: i32 = 64;

/// A client's TLS settings, with its stores loaded.
#[derive(Clone, Debug)]
pub struct TlsClient {
    context: ContextSource,
    host_check: HostCheck,
}

/// Whether the server's certificate must be valid for the host name.
#[derive(Clone, Copy, Debug, PartialEq)]
enum HostCheck {
    Required,
    /// Required unless [`IDENTIFICATION`] is emptied.
    Configurable,
    Skipped,
}

impl TlsClient {
    pub(crate) fn new(options: &Options, env: &Environment) -> Result<Self, Invalid> {
        Self::with_context(options, ContextSource::load(options, env)?)
    }

    /// A client for HTTPS. As in Java, [`IDENTIFICATION`] does not apply to it.
    pub(crate) fn for_https(options: &Options, env: &Environment) -> Result<Self, Invalid> {
        Ok(Self {
            context: ContextSource::load(options, env)?,
            host_check: HostCheck::Required,
        })
    }

    pub(crate) fn skip_host_check(&mut self) {
        self.host_check = HostCheck::Skipped;
    }

    /// Like [`TlsClient::new`], but reloads the stores when their files change.
    pub(crate) fn reloading(options: &Options, env: &Environment) -> Result<Self, Invalid> {
        let env = env.clone();
        let load_trusted = move |options: &Options| {
            check_trust_store(options)?;
            context::trust_store(options, &env)
        };
        let stores = ReloadableStores::new(options, load_trusted, build)?;
        Self::with_context(options, ContextSource::Reloading(stores))
    }

    /// The stores, if they are reloadable.
    pub fn stores(&self) -> Option<&ReloadableStores> {
        match &self.context {
            ContextSource::Fixed(..) => None,
            ContextSource::Reloading(stores) => Some(stores),
        }
    }

    /// Reloads the stores if they have changed, and returns settings whose handshakes access no
    /// file.
    pub fn snapshot(&self) -> Self {
        Self {
            // Only `inspect` needs the certificates, and the guard does not call it.
            context: ContextSource::Fixed(self.context.current(), None),
            host_check: self.host_check,
        }
    }

    fn with_context(options: &Options, context: ContextSource) -> Result<Self, Invalid> {
        let algorithm = options
            .one_of(IDENTIFICATION, &["https", ""])
            .map_err(|_| {
                Invalid::new(
                    IDENTIFICATION,
                    "the value must be https, or empty to skip the host name check",
                )
            })?;
        Ok(Self {
            context,
            host_check: match algorithm {
                Some("") => HostCheck::Skipped,
                _ => HostCheck::Configurable,
            },
        })
    }

    /// Creates the OpenSSL state for one connection to `host`.
    pub fn session(&self, host: &str) -> Result<Ssl, SecurityError> {
        let host = host.trim_end_matches('.');
        // OpenSSL would skip the check for an empty name, and match any subdomain for a leading dot.
        if host.is_empty() || host.starts_with('.') || host.contains('\0') {
            return Err(SecurityError::Tls(format!("invalid host name {host:?}")));
        }
        self.configure(host)
            .map_err(|error| SecurityError::Tls(reason(&error).to_owned()))
    }

    fn configure(&self, host: &str) -> Result<Ssl, ErrorStack> {
        let mut ssl = Ssl::new(&self.context.current())?;
        let verify_host = self.host_check != HostCheck::Skipped;
        if let Ok(address) = host.parse::<IpAddr>() {
            if verify_host {
                ssl.param_mut().set_ip(address)?;
            }
            return Ok(ssl);
        }
        ssl.set_hostname(host)?;
        if verify_host {
            // OpenSSL 4 ignores the common name without this flag. With it, the common name also
            // overrules DNS names that do not match, so the callback rejects that case.
            ssl.param_mut()
                .set_hostflags(X509CheckFlags::ALWAYS_CHECK_SUBJECT);
            ssl.param_mut().set_host(host)?;
            let host = host.to_ascii_lowercase();
            ssl.set_verify_callback(SslVerifyMode::PEER, move |verified, chain| {
                if verified
                    && chain.error_depth() == 0
                    && !chain
                        .current_cert()
                        .is_some_and(|leaf| dns_names_allow(leaf, &host))
                {
                    chain.set_error(X509VerifyResult::APPLICATION_VERIFICATION);
                    return false;
                }
                verified
            });
        }
        Ok(ssl)
    }

    pub(crate) fn connect_blocking<S: Read + Write>(
        &self,
        host: &str,
        stream: S,
    ) -> Result<SslStream<S>, SecurityError> {
        let mut stream = SslStream::new(self.session(host)?, stream)
            .map_err(|error| SecurityError::Tls(reason(&error).to_owned()))?;
        match stream.connect() {
            Ok(()) => Ok(stream),
            Err(error) => Err(self.handshake_error(host, stream.ssl(), &error)),
        }
    }

    /// Converts a failed TLS handshake to an error that names the likely cause and what to check.
    pub fn handshake_error(&self, host: &str, ssl: &SslRef, error: &ssl::Error) -> SecurityError {
        if ssl.verify_result() != X509VerifyResult::OK {
            return SecurityError::Tls(verification_failure(host, ssl, self.host_check));
        }
        // TLS 1.2 has no alert for a missing client certificate, so OpenSSL sends a generic one.
        const GENERIC_ALERT: &str = "handshake failure";
        if ssl.peer_cert_chain().is_some()
            && ssl.certificate().is_none()
            && error
                .ssl_error()
                .is_some_and(|stack| reason(stack).ends_with(GENERIC_ALERT))
        {
            return SecurityError::Tls(self.client_certificate_failure(GENERIC_ALERT));
        }
        self.protocol_error(error).unwrap_or_else(|| {
            // A server that has sent its certificate does use TLS.
            let advice = match ssl.peer_cert_chain() {
                Some(_) => "it may require another client certificate: check ssl.keystore.location",
                None => "the listener may not use TLS: check security.protocol and the port",
            };
            SecurityError::Unavailable(format!(
                "the server closed the connection during the TLS handshake; {advice}"
            ))
        })
    }

    /// Converts an error from the first read after the handshake to a descriptive TLS error. In TLS
    /// 1.3, a client learns only at that read that the server rejected its certificate. Returns
    /// `None` for ordinary I/O errors.
    pub fn first_read_error(&self, error: &io::Error) -> Option<SecurityError> {
        self.protocol_error(error.get_ref()?.downcast_ref()?)
    }

    fn protocol_error(&self, error: &ssl::Error) -> Option<SecurityError> {
        let reason = reason(error.ssl_error()?);
        let message = match reason.split_once("alert ") {
            Some((_, alert)) if alert.contains("certificate") || alert == "unknown ca" => {
                self.client_certificate_failure(alert)
            }
            Some((_, "protocol version")) => {
                "no TLS version in common with the server; check ssl.enabled.protocols".to_owned()
            }
            Some((_, alert)) => format!(
                "the server sent the alert \"{alert}\"; check ssl.cipher.suites, ssl.enabled.protocols and ssl.keystore.location"
            ),
            None if reason.contains("unexpected eof") => return None,
            None => {
                format!("{reason}; check security.protocol, ssl.enabled.protocols and the port")
            }
        };
        Some(SecurityError::Tls(message))
    }

    fn client_certificate_failure(&self, alert: &str) -> String {
        diagnosis::client_certificate_rejection(&self.context.current(), alert)
    }
}

/// The source of the OpenSSL context for new connections.
#[derive(Clone, Debug)]
enum ContextSource {
    /// A context, and the certificates of its trust store.
    Fixed(SslContext, Option<Vec<X509>>),
    Reloading(ReloadableStores),
}

impl ContextSource {
    fn load(options: &Options, env: &Environment) -> Result<Self, Invalid> {
        let stores = Stores {
            trusted: context::trust_store(options, env)?,
            identity: stores::identity(options)?,
        };
        let trusted = stores.trusted.clone();
        Ok(Self::Fixed(build(options, stores)?, trusted))
    }

    fn current(&self) -> SslContext {
        match self {
            Self::Fixed(context, _) => context.clone(),
            Self::Reloading(stores) => stores.current(),
        }
    }
}

fn build(options: &Options, stores: Stores) -> Result<SslContext, Invalid> {
    let mut context = context::builder(Side::Client, options, stores)?;
    context.set_verify(SslVerifyMode::PEER);
    Ok(context.build())
}

fn verification_failure(host: &str, ssl: &SslRef, host_check: HostCheck) -> String {
    let result = ssl.verify_result();
    match result.as_raw() {
        REJECTED_BY_CALLBACK | HOSTNAME_MISMATCH | IP_ADDRESS_MISMATCH => {
            let advice = diagnosis::unsupported_wildcard(ssl, host).unwrap_or_else(|| {
                let mut advice = "connect with a name that it lists".to_owned();
                if host_check == HostCheck::Configurable {
                    advice += &format!(", or leave {IDENTIFICATION} empty to skip this check");
                }
                advice
            });
            format!("the server's certificate is not valid for {host}; {advice}")
        }
        _ => diagnosis::verification_failure(ssl, Side::Server).unwrap_or_else(|| {
            format!(
                "the server's certificate is not trusted ({result}); check that \
                 ssl.truststore.location or ssl.ca.location contains its CA"
            )
        }),
    }
}

/// Whether one of the certificate's DNS subject alternative names matches `host`, which must be in
/// lower case. Also returns true if the certificate has no DNS names.
fn dns_names_allow(certificate: &X509Ref, host: &str) -> bool {
    let alternatives = certificate.subject_alt_names();
    let mut names = alternatives
        .iter()
        .flatten()
        .filter_map(|name| name.dnsname())
        .peekable();
    names.peek().is_none() || names.any(|name| name_matches(&name.to_ascii_lowercase(), host))
}

fn name_matches(pattern: &str, host: &str) -> bool {
    let Some((prefix, suffix)) = pattern.split_once('*') else {
        return pattern == host;
    };
    let wildcard = host
        .strip_prefix(prefix)
        .and_then(|rest| rest.strip_suffix(suffix));
    wildcard.is_some_and(|label| !label.contains('.'))
}

#[cfg(test)]
mod tests;
