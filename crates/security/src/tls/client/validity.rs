//! Reads the validity periods of a server's certificates from a completed handshake.

use std::time::Duration;

use openssl::asn1::{Asn1Time, Asn1TimeRef};
use openssl::ssl::SslRef;
use openssl::x509::X509Ref;

use crate::CertificateValidity;
use crate::tls::diagnosis;

const DAY_SECONDS: i64 = 86_400;

impl CertificateValidity {
    /// Describes the certificates that the server has sent, and that the verification has used. A
    /// key store often has further ones, whose expiry does no harm.
    pub fn of_server(ssl: &SslRef) -> Vec<Self> {
        let sent: Vec<_> = ssl.peer_cert_chain().into_iter().flatten().collect();

        ssl.verified_chain()
            .into_iter()
            .flatten()
            .filter(|certificate| sent.contains(certificate))
            .filter_map(Self::of)
            .collect()
    }

    fn of(certificate: &X509Ref) -> Option<Self> {
        let now = Asn1Time::days_from_now(0).ok()?;

        Some(Self {
            subject: diagnosis::name(certificate.subject_name()),
            lifetime: time_between(certificate.not_before(), certificate.not_after())?,
            remaining: time_between(&now, certificate.not_after())?,
        })
    }
}

fn time_between(start: &Asn1TimeRef, end: &Asn1TimeRef) -> Option<Duration> {
    let difference = start.diff(end).ok()?;
    let seconds = i64::from(difference.days) * DAY_SECONDS + i64::from(difference.secs);
    Some(Duration::from_secs(seconds.max(0).unsigned_abs()))
}
