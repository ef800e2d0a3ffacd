//! Reports every fault of a server's certificate, instead of failing at the first. The connection
//! is closed after the handshake, so an unverified server receives no data.

use std::io::{Read, Write};
use std::sync::{LazyLock, mpsc};

use openssl::ssl::{SslStream, SslVerifyMode};
use openssl::x509::{X509, X509Ref};

use super::{
    ContextSource, HOSTNAME_MISMATCH, HostCheck, IP_ADDRESS_MISMATCH, TlsClient, build,
    dns_names_allow,
};
use crate::options::Options;
use crate::tls::diagnosis::{self, EXPIRED, NOT_YET_VALID};
use crate::tls::stores::Stores;
use crate::tls::{is_issuer, reason};
use crate::{CertificateReport, SecurityError};

/// Parsing the system's roots costs far more than a handshake.
static SYSTEM: LazyLock<Result<TlsClient, SecurityError>> =
    LazyLock::new(|| TlsClient::anonymous(None));

impl TlsClient {
    /// Performs a blocking handshake without a client certificate. It uses the trust store of
    /// `client`, or else the system's roots.
    pub fn inspect(
        client: Option<&Self>,
        host: &str,
        stream: impl Read + Write,
    ) -> Result<CertificateReport, SecurityError> {
        let anonymous = match client.map(|client| &client.context) {
            Some(ContextSource::Fixed(_, Some(trusted))) => Self::anonymous(Some(trusted.clone()))?,
            _ => SYSTEM.clone()?,
        };
        let mut ssl = anonymous.session(host)?;
        let (sender, errors) = mpsc::channel();
        ssl.set_verify_callback(SslVerifyMode::PEER, move |is_verified, chain| {
            is_verified || sender.send(chain.error().as_raw()).is_ok()
        });
        let mut stream = SslStream::new(ssl, stream)
            .map_err(|error| SecurityError::Tls(reason(&error).to_owned()))?;
        let error = stream.connect().err();
        let cause = error.as_ref().and_then(|it| it.ssl_error()).map(reason);
        // In TLS 1.2, a server that requires a client certificate aborts after sending its own.
        let is_sound = cause.is_none_or(|it| it.contains("alert") || it.contains("unexpected eof"));
        let ssl = stream.ssl();
        let chain = Vec::from_iter(ssl.peer_cert_chain().into_iter().flatten());
        let Some(&leaf) = chain.first().filter(|_| is_sound) else {
            let cause = cause.unwrap_or("the server sent no certificate");
            return Err(SecurityError::Tls(cause.to_owned()));
        };
        let mut report = CertificateReport {
            issuer: anchor(chain[chain.len() - 1]),
            is_trusted: true,
            is_current: true,
            is_self_signed: is_issuer(leaf, leaf),
            matches_host: host.parse::<std::net::IpAddr>().is_ok()
                || dns_names_allow(leaf, &host.trim_end_matches('.').to_ascii_lowercase()),
        };
        for code in errors.try_iter() {
            match code {
                NOT_YET_VALID | EXPIRED => report.is_current = false,
                HOSTNAME_MISMATCH | IP_ADDRESS_MISMATCH => report.matches_host = false,
                _ => report.is_trusted = false,
            }
        }
        // Java's clients accept these wildcards.
        report.matches_host |= diagnosis::unsupported_wildcard(ssl, host).is_some();
        Ok(report)
    }

    fn anonymous(trusted: Option<Vec<X509>>) -> Result<Self, SecurityError> {
        let stores = Stores {
            identity: None,
            trusted,
        };
        let context = build(&Options::default(), stores);
        let context = context.map_err(|invalid| SecurityError::Tls(invalid.message))?;
        Ok(Self {
            context: ContextSource::Fixed(context, None),
            host_check: HostCheck::Required,
        })
    }
}

/// Identifies the issuer of a chain's last certificate. A new CA often keeps the old one's name.
fn anchor(last: &X509Ref) -> String {
    let name = diagnosis::name(last.issuer_name());
    let key = match is_issuer(last, last) {
        true => last.subject_key_id(),
        false => last.authority_key_id(),
    };
    let Some(key) = key else {
        return name;
    };
    let key = key.as_slice().iter().take(8);
    let key = key.fold(0, |id, &byte| id << 8 | u64::from(byte));
    format!("{name} with key {key:016x}")
}
