//! Generates certificates for a development cluster.

use std::io;
use std::net::IpAddr;

use openssl::asn1::Asn1Time;
use openssl::bn::{BigNum, MsbOption};
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::pkey::{PKey, Private};
use openssl::x509::extension::{
    AuthorityKeyIdentifier, BasicConstraints, KeyUsage, SubjectAlternativeName,
    SubjectKeyIdentifier,
};
use openssl::x509::{X509, X509Builder, X509Name};

use crate::sasl::unix_time;

const DAY_SECONDS: i64 = 86_400;

/// A new CA, and a certificate from it for `localhost` and 127.0.0.1. The CA's key is discarded.
pub struct LoopbackCertificates {
    /// The CA's certificate, in PEM.
    pub trust_store: Vec<u8>,
    /// The private key and its certificate, in PEM.
    pub key_store: Vec<u8>,
}

impl LoopbackCertificates {
    /// Generates certificates that expire in `days` days, and are also valid for `other_host`.
    pub fn generate(common_name: &str, other_host: Option<&str>, days: i32) -> io::Result<Self> {
        let (mut ca, ca_key) = template(&format!("{common_name} CA"), days)?;
        ca.append_extension(BasicConstraints::new().critical().ca().build()?)?;
        ca.append_extension(KeyUsage::new().critical().key_cert_sign().build()?)?;
        ca.sign(&ca_key, MessageDigest::sha256())?;
        let ca = ca.build();

        let (mut leaf, key) = template(common_name, days)?;
        leaf.set_issuer_name(ca.subject_name())?;
        let context = leaf.x509v3_context(Some(&ca), None);
        let mut hosts = SubjectAlternativeName::new();
        for host in ["localhost", "127.0.0.1"].into_iter().chain(other_host) {
            match host.parse::<IpAddr>() {
                Ok(_) => hosts.ip(host),
                Err(_) => hosts.dns(host),
            };
        }
        let hosts = hosts.build(&context)?;
        let authority = AuthorityKeyIdentifier::new().keyid(true).build(&context)?;
        leaf.append_extension(hosts)?;
        leaf.append_extension(authority)?;
        leaf.sign(&ca_key, MessageDigest::sha256())?;
        Ok(Self {
            trust_store: ca.to_pem()?,
            key_store: [key.private_key_to_pem_pkcs8()?, leaf.build().to_pem()?].concat(),
        })
    }
}

/// Generates a private key and starts building a certificate for it. The certificate is not signed
/// yet, and its issuer is initially its own subject.
fn template(common_name: &str, days: i32) -> Result<(X509Builder, PKey<Private>), ErrorStack> {
    const X509_V3: i32 = 2;
    let key = PKey::ec_gen("P-256")?;
    let mut name = X509Name::builder()?;
    name.append_entry_by_text("CN", common_name)?;
    let name = name.build();
    let mut serial = BigNum::new()?;
    serial.rand(127, MsbOption::ONE, false)?;
    let after =
        |days: i32| Asn1Time::from_unix(unix_time().cast_signed() + i64::from(days) * DAY_SECONDS);

    let mut builder = X509::builder()?;
    builder.set_version(X509_V3)?;
    builder.set_serial_number(&*serial.to_asn1_integer()?)?;
    builder.set_subject_name(&name)?;
    builder.set_issuer_name(&name)?;
    builder.set_pubkey(&key)?;
    // Backdated, for clients whose clock is behind.
    builder.set_not_before(&*after(-1)?)?;
    builder.set_not_after(&*after(days)?)?;
    builder.append_extension(
        SubjectKeyIdentifier::new().build(&builder.x509v3_context(None, None))?,
    )?;
    Ok((builder, key))
}
