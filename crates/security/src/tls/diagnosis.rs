//! Finds the certificate that made a handshake fail, for the error message.
//!
//! OpenSSL has already rejected the chain. Where Java would accept it, the message says so, because
//! the operator has probably seen the same files work with Apache Kafka.

use openssl::asn1::Asn1Time;
use openssl::ssl::{SslContextRef, SslRef};
use openssl::x509::{X509ExtendedKeyUsage, X509NameRef, X509Ref};

use super::context::{Side, issuers};
use super::is_issuer;
use crate::server::distinguished_name;

// OpenSSL's X509_V_ERR codes.
pub(super) const NOT_YET_VALID: i32 = 9;
pub(super) const EXPIRED: i32 = 10;
const SELF_SIGNED: i32 = 18;
const INVALID_PURPOSE: i32 = 26;

/// Explains why this process rejected the chain of `peer`. Returns `None` if there is nothing to
/// add to OpenSSL's own description.
pub(super) fn verification_failure(ssl: &SslRef, peer: Side) -> Option<String> {
    let chain = Vec::from_iter(ssl.verified_chain()?);
    match ssl.verify_result().as_raw() {
        NOT_YET_VALID | EXPIRED => outside_validity(&chain, peer),
        SELF_SIGNED => same_subject_as_issuer(chain.first()?),
        INVALID_PURPOSE => missing_usage(&chain, peer),
        _ => None,
    }
}

/// Explains a host name mismatch, if a wildcard that OpenSSL does not expand would cover `host`.
pub(super) fn unsupported_wildcard(ssl: &SslRef, host: &str) -> Option<String> {
    let covers_host = |pattern: &&str| {
        let (labels, actual) = (pattern.split('.'), host.split('.'));
        pattern.contains('*')
            && labels.clone().count() == actual.clone().count()
            && (labels.zip(actual)).all(|(a, b)| a == "*" || a.eq_ignore_ascii_case(b))
    };
    let names = ssl.verified_chain()?.get(0)?.subject_alt_names()?;
    let mut patterns = names.iter().filter_map(|name| name.dnsname());
    let pattern = patterns.find(covers_host)?;
    Some(format!(
        "unlike Java, klamm does not match its name {pattern}, because a wildcard must be the \
         first of at least three labels; connect with a longer name that it lists, or add this \
         name to the certificate"
    ))
}

/// Explains the `alert` with which a server rejected the client certificate in `context`.
pub(super) fn client_certificate_rejection(context: &SslContextRef, alert: &str) -> String {
    let Some(leaf) = context.certificate() else {
        return "the server requires a client certificate; set ssl.keystore.location to a store \
                with a private key"
            .to_owned();
    };
    if has_expired(leaf) {
        let expiry = leaf.not_after();
        return format!(
            "the client certificate expired on {expiry}; renew the one in ssl.keystore.location"
        );
    }
    let issuers = issuers(context).iter().map(|issuer| &**issuer);
    let chain = Vec::from_iter([leaf].into_iter().chain(issuers));
    let issuer = name(leaf.issuer_name());
    let cause = match alert {
        "certificate expired" => Some(match chain.iter().find(|ca| has_expired(ca)) {
            Some(ca) => format!("its CA {} has expired", subject(ca)),
            None => format!("the server's copy of {issuer} or of a CA above it may have expired"),
        }),
        "unsupported certificate" => missing_usage(&chain, Side::Client),
        _ => same_subject_as_issuer(leaf),
    };
    let cause = cause.unwrap_or_else(|| {
        format!(
            "its issuer is {issuer}, and unlike Java, klamm sends it even if the server did not \
             ask for that CA, so remove the key store if the listener requires no certificate"
        )
    });
    format!(
        "the server rejected the client certificate ({alert}): {cause}; check \
         ssl.keystore.location and the server's trust store"
    )
}

/// `chain` must be complete, so that its last certificate is the trusted one.
fn outside_validity(chain: &[&X509Ref], peer: Side) -> Option<String> {
    let now = Asn1Time::days_from_now(0).ok()?;
    // OpenSSL checks the trusted end first.
    let index = chain
        .iter()
        .rposition(|it| it.not_after() <= now || it.not_before() > now)?;
    let certificate = chain[index];
    let subject = subject(certificate);
    let state = match certificate.not_before() > now {
        true => format!("is not valid yet (until {})", certificate.not_before()),
        false => format!("has expired ({})", certificate.not_after()),
    };
    let owner = match peer {
        Side::Client => "client",
        Side::Server => "server",
    };
    Some(match index + 1 == chain.len() {
        true => format!(
            "the trusted certificate {subject} {state}; unlike Java, klamm checks the dates of \
             trusted certificates, so renew it in ssl.truststore.location or check this machine's \
             clock"
        ),
        false => format!(
            "the certificate {subject} in the {owner}'s chain {state}; renew it in the {owner}'s \
             ssl.keystore.location, or check this machine's clock"
        ),
    })
}

/// OpenSSL takes such a certificate for a self-signed one, and looks for no issuer.
fn same_subject_as_issuer(leaf: &X509Ref) -> Option<String> {
    let names = leaf.subject_name().try_cmp(leaf.issuer_name()).ok()?;
    (names.is_eq() && leaf.authority_key_id().is_none() && !is_issuer(leaf, leaf)).then(|| {
        format!(
            "the certificate {} has the same subject as its CA and no authority key identifier, \
             so unlike Java, klamm cannot link the two; reissue it with another subject or with \
             key identifiers",
            subject(leaf)
        )
    })
}

fn missing_usage(chain: &[&X509Ref], owner: Side) -> Option<String> {
    let (usage, usage_name) = match owner {
        Side::Client => (X509ExtendedKeyUsage::SSL_CLIENT, "clientAuth"),
        Side::Server => (X509ExtendedKeyUsage::SSL_SERVER, "serverAuth"),
    };
    let (index, listed) = chain.iter().enumerate().find_map(|(index, certificate)| {
        let listed = certificate.extended_key_usage()?;
        (!listed.contains(usage)).then_some((index, listed))
    })?;
    let difference = if listed.contains(X509ExtendedKeyUsage::ANYEKU) {
        " (unlike Java, klamm does not accept anyExtendedKeyUsage)"
    } else if index > 0 {
        " (unlike Java, klamm checks it for CAs too)"
    } else {
        ""
    };
    Some(format!(
        "the extended key usage of the certificate {} must include {usage_name}{difference}",
        subject(chain[index])
    ))
}

fn has_expired(certificate: &X509Ref) -> bool {
    Asn1Time::days_from_now(0).is_ok_and(|now| certificate.not_after() < now)
}

fn subject(certificate: &X509Ref) -> String {
    name(certificate.subject_name())
}

/// Quotes and escapes the name, because the peer chooses it.
pub(super) fn name(name: &X509NameRef) -> String {
    let der = name.to_der().unwrap_or_default();
    format!("{:?}", distinguished_name(&der).unwrap_or_default())
}
