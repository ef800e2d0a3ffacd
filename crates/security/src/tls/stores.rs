//! Key stores and trust stores: JKS, PKCS#12 and PEM.
//!
//! The format is detected from the content, because keytool writes PKCS#12 into files named `.jks`
//! and Kafka reads them under the type `JKS`.

use std::sync::OnceLock;

use base64::prelude::{BASE64_STANDARD, Engine};
use openssl::error::ErrorStack;
use openssl::pkcs12::Pkcs12;
use openssl::pkey::{PKey, Private};
use openssl::provider::Provider;
use openssl::sha::sha1;
use openssl::x509::X509;
use p12_keystore::Pkcs12Archive;

use super::{is_issuer, reason};
use crate::error::Invalid;
use crate::files;
use crate::jks::{Jks, KeyEntry};
use crate::options::Options;

const KEY_PASSWORD: &str = "ssl.key.password";
const INLINE_CHAIN: &str = "ssl.keystore.certificate.chain";

/// The names of the `ssl.*` properties that configure either the key store or the trust store.
struct Keys {
    location: &'static str,
    inline: &'static str,
    password: &'static str,
    format: &'static str,
}

const TRUSTSTORE: Keys = Keys {
    location: "ssl.truststore.location",
    inline: "ssl.truststore.certificates",
    password: "ssl.truststore.password",
    format: "ssl.truststore.type",
};

const KEYSTORE: Keys = Keys {
    location: "ssl.keystore.location",
    inline: "ssl.keystore.key",
    password: "ssl.keystore.password",
    format: "ssl.keystore.type",
};

/// A private key and its certificate chain.
#[derive(Clone)]
pub(super) struct Identity {
    pub(super) key: PKey<Private>,
    pub(super) leaf: X509,
    pub(super) issuers: Vec<X509>,
    /// The property that supplied the key.
    pub(super) origin: &'static str,
}

/// The contents of a key store and a trust store.
#[derive(Clone)]
pub(super) struct Stores {
    pub(super) identity: Option<Identity>,
    pub(super) trusted: Option<Vec<X509>>,
}

/// Loads the trust store, if one is configured.
pub(super) fn trusted(options: &Options) -> Result<Option<Vec<X509>>, Invalid> {
    let Some(store) = Store::open(options, &TRUSTSTORE)? else {
        return Ok(None);
    };
    let certificates = match store.parse()? {
        Contents::Jks(jks) => {
            // Java also trusts the leaf of each key entry.
            let leaves = jks.keys.iter().filter_map(|key| key.chain.first());
            store.certificates(jks.certificates.iter().chain(leaves))?
        }
        Contents::Pkcs12 {
            key,
            mut certificates,
        } => store.pkcs12_trusted().unwrap_or_else(|| {
            // Without a key, no certificate is there only as part of a chain.
            if let Some(key) = key {
                certificates.retain(|it| certifies(it, &key) || has_entry_name(it));
            }
            certificates
        }),
        Contents::Pem(text) => pem_certificates(&text, store.origin)?,
    };
    if certificates.is_empty() {
        return Err(store.invalid("the trust store contains no certificate"));
    }
    tracing::debug!(certificates = certificates.len(), "loaded the trust store");
    Ok(Some(certificates))
}

/// Loads the private key and certificate chain from the key store. Returns `None` if no store is
/// configured, or if a JKS or PKCS#12 store has no private key. As in Kafka, a PEM store must have
/// one.
pub(super) fn identity(options: &Options) -> Result<Option<Identity>, Invalid> {
    let Some(store) = Store::open(options, &KEYSTORE)? else {
        options.reject(&[INLINE_CHAIN], "ssl.keystore.key must be set too")?;
        return Ok(None);
    };
    let (key, chain) = match store.parse()? {
        Contents::Jks(jks) => match jks.keys.first() {
            Some(entry) => (store.jks_key(entry)?, store.certificates(&entry.chain)?),
            None => return Ok(None),
        },
        Contents::Pkcs12 { key: None, .. } => return Ok(None),
        Contents::Pkcs12 {
            key: Some(key),
            certificates,
        } => {
            if options
                .get(KEY_PASSWORD)
                .is_some_and(|password| Some(password) != options.get(KEYSTORE.password))
            {
                let message =
                    "the password is incorrect: this key is encrypted with ssl.keystore.password";
                return Err(Invalid::new(KEY_PASSWORD, message));
            }
            (key, own_chain(certificates))
        }
        Contents::Pem(text) if store.origin == KEYSTORE.inline => (
            store.pem_key(&text)?,
            pem_certificates(options.require(INLINE_CHAIN)?, INLINE_CHAIN)?,
        ),
        Contents::Pem(text) => (
            store.pem_key(&text)?,
            pem_certificates(&text, store.origin)?,
        ),
    };
    let mut chain = chain.into_iter();
    let leaf = chain.next().filter(|leaf| certifies(leaf, &key));
    let leaf = leaf.ok_or_else(|| {
        store.invalid("the certificate chain must start with the private key's certificate")
    })?;
    tracing::debug!(subject = ?leaf.subject_name(), expires = %leaf.not_after(), "loaded the key store");
    Ok(Some(Identity {
        key,
        leaf,
        issuers: chain.collect(),
        origin: store.origin,
    }))
}

fn certifies(certificate: &X509, key: &PKey<Private>) -> bool {
    certificate
        .public_key()
        .is_ok_and(|public| public.public_eq(key))
}

/// Whether a certificate of a PKCS#12 file is an entry of its own, rather than an issuer in a key's
/// chain. keytool names an issuer after its subject, and other tools leave it without a name.
fn has_entry_name(certificate: &X509) -> bool {
    let name = certificate.alias();
    name.is_some_and(|name| !name.is_empty() && !name.contains(&b'='))
}

/// Selects the chain of the first certificate. PKCS#12 keeps the certificates of all entries in one
/// list, and links them only by their issuers.
fn own_chain(mut others: Vec<X509>) -> Vec<X509> {
    let mut chain = Vec::from_iter(others.drain(..others.len().min(1)));
    while let Some(last) = chain.last().filter(|last| !is_issuer(last, last))
        && let Some(index) = others.iter().position(|other| is_issuer(other, last))
    {
        let issuer = others.remove(index);
        // A CA that is also a trusted entry occurs twice.
        others.retain(|other| *other != issuer);
        chain.push(issuer);
    }
    chain
}

struct Store<'a> {
    bytes: Vec<u8>,
    origin: &'static str,
    keys: &'static Keys,
    options: &'a Options,
}

enum Contents<'a> {
    Jks(Jks<'a>),
    Pkcs12 {
        key: Option<PKey<Private>>,
        certificates: Vec<X509>,
    },
    Pem(String),
}

impl<'a> Store<'a> {
    fn open(options: &'a Options, keys: &'static Keys) -> Result<Option<Self>, Invalid> {
        if options.get(keys.format).is_some() {
            options.one_of(keys.format, &["JKS", "PKCS12", "PEM"])?;
        }
        let (origin, bytes) = match (options.get(keys.location), options.get(keys.inline)) {
            (None, None) => return Ok(None),
            (None, Some(text)) => (keys.inline, text.into()),
            (Some(path), None) => {
                let unreadable = |error| {
                    Invalid::new(keys.location, format!("failed to read the file: {error}"))
                };
                (keys.location, files::read(path).map_err(unreadable)?)
            }
            (Some(_), Some(_)) => {
                return Err(Invalid::new(
                    keys.location,
                    format!("{} is set too; remove one of them", keys.inline),
                ));
            }
        };
        Ok(Some(Self {
            bytes,
            origin,
            keys,
            options,
        }))
    }

    fn parse(&self) -> Result<Contents<'_>, Invalid> {
        if self.bytes.starts_with(&Jks::MAGIC) {
            return self.jks().map(Contents::Jks);
        }
        if let Ok(archive) = Pkcs12::from_der(&self.bytes) {
            return self.pkcs12(&archive);
        }
        let text = klamm_config::decode_lossy(&self.bytes);
        if pem_blocks(&text).next().is_none() {
            return Err(self.invalid(
                "the content is not valid JKS, PKCS#12 or PEM; convert other formats with keytool -importkeystore",
            ));
        }
        Ok(Contents::Pem(text.into_owned()))
    }

    fn jks(&self) -> Result<Jks<'_>, Invalid> {
        /// The fixed string that the JKS format includes in its integrity digest.
        const DIGEST_SALT: &[u8] = b"Mighty Aphrodite";
        let jks = Jks::parse(&self.bytes)
            .ok_or_else(|| self.invalid("the JKS file is truncated or corrupt"))?;
        // Without a password, Java skips the integrity check too.
        if let Some(password) = self.options.get(self.keys.password)
            && sha1(&[&utf16(password), DIGEST_SALT, jks.body].concat()) != *jks.digest
        {
            return Err(self.wrong_password(self.keys.password));
        }
        Ok(jks)
    }

    /// Decrypts a JKS private key by XOR with a key stream. Each block of the stream is the SHA-1
    /// digest of the password and the previous block, starting from the salt.
    fn jks_key(&self, entry: &KeyEntry<'_>) -> Result<PKey<Private>, Invalid> {
        let password = match self.options.get(KEY_PASSWORD) {
            Some(password) => utf16(password),
            None => utf16(self.options.require(self.keys.password)?),
        };
        let digest = |data: &[u8]| sha1(&[&password, data].concat());
        let key_stream =
            std::iter::successors(Some(digest(entry.salt)), |block| Some(digest(block)));
        let der: Vec<u8> = entry
            .ciphertext
            .iter()
            .zip(key_stream.flatten())
            .map(|(a, b)| a ^ b)
            .collect();
        if digest(&der) != *entry.digest {
            return Err(self.wrong_password(KEY_PASSWORD));
        }
        PKey::private_key_from_pkcs8(&der)
            .map_err(|error| self.undecodable("the private key", &error))
    }

    fn pkcs12(&self, archive: &Pkcs12) -> Result<Contents<'_>, Invalid> {
        load_legacy_ciphers();
        // Newer JDKs ship an unprotected cacerts, which Java opens with any password.
        let parsed = archive
            .parse2(self.password(self.keys.password)?)
            .or_else(|error| archive.parse2("").map_err(|_| error))
            .map_err(|error| match reason(&error) {
                "mac verify failure" => self.wrong_password(self.keys.password),
                _ => self.undecodable(
                    "the PKCS#12 file, which must use one password for the store and its keys",
                    &error,
                ),
            })?;
        let certificates = parsed
            .cert
            .into_iter()
            .chain(parsed.ca.into_iter().flatten())
            .collect();
        Ok(Contents::Pkcs12 {
            key: parsed.pkey,
            certificates,
        })
    }

    /// The certificates that Java trusts in a PKCS#12 file: the trusted certificate entries, and
    /// the leaf of each key entry. OpenSSL drops the attribute that marks the former, so another
    /// parser reads the file again. Returns `None` if it finds neither, or cannot read the file: it
    /// lacks BER and several ciphers.
    fn pkcs12_trusted(&self) -> Option<Vec<X509>> {
        let decode = |password| Pkcs12Archive::from_pkcs12(&self.bytes, password).ok();
        let archive = decode(self.password(self.keys.password).ok()?).or_else(|| decode(""))?;
        let certificates = |is_trusted| {
            let bags = archive.certs.iter().filter(|bag| bag.trusted == is_trusted);
            let ders = Vec::from_iter(bags.map(|bag| bag.cert.as_der()));
            self.certificates(&ders).ok()
        };
        let (mut trusted, chains) = (certificates(true)?, certificates(false)?);
        for bag in &archive.keys {
            let key = PKey::private_key_from_pkcs8(bag.key.as_der()).ok()?;
            trusted.extend(chains.iter().find(|it| certifies(it, &key)).cloned());
        }
        (!trusted.is_empty()).then_some(trusted)
    }

    fn pem_key(&self, text: &str) -> Result<PKey<Private>, Invalid> {
        let Some((label, body)) =
            pem_blocks(text).find(|(label, _)| label.ends_with("PRIVATE KEY"))
        else {
            return Err(self.invalid("the PEM text contains no private key"));
        };
        let has_openssl_headers = body.contains("Proc-Type:");
        if !has_openssl_headers && !label.starts_with("ENCRYPTED") {
            return PKey::private_key_from_der(&pem_body(body, self.origin)?)
                .map_err(|error| self.undecodable("the private key", &error));
        }
        load_legacy_ciphers();
        let password = self.password(KEY_PASSWORD)?.as_bytes();
        let key = if has_openssl_headers {
            PKey::private_key_from_pem_passphrase(text.as_bytes(), password)
        } else {
            PKey::private_key_from_pkcs8_passphrase(&pem_body(body, self.origin)?, password)
        };
        key.map_err(|_| self.wrong_password(KEY_PASSWORD))
    }

    fn certificates<'b>(
        &self,
        ders: impl IntoIterator<Item = &'b &'b [u8]>,
    ) -> Result<Vec<X509>, Invalid> {
        let decoded: Result<_, _> = ders.into_iter().map(|der| X509::from_der(der)).collect();
        decoded.map_err(|error| self.undecodable("a certificate", &error))
    }

    /// The password in the property `key`. NUL is rejected, because OpenSSL takes C strings.
    fn password(&self, key: &'static str) -> Result<&str, Invalid> {
        Some(self.options.get(key).unwrap_or_default())
            .filter(|password| !password.contains('\0'))
            .ok_or_else(|| Invalid::new(key, "the password must not contain NUL"))
    }

    fn wrong_password(&self, key: &'static str) -> Invalid {
        let origin = self.origin;
        Invalid::new(
            key,
            match self.options.get(key) {
                Some(_) => {
                    format!("the password is incorrect, or the content of {origin} is corrupt")
                }
                None => format!("a password is required to decrypt {origin}"),
            },
        )
    }

    fn undecodable(&self, item: &str, error: &ErrorStack) -> Invalid {
        self.invalid(&format!("failed to decode {item}: {}", reason(error)))
    }

    fn invalid(&self, message: &str) -> Invalid {
        Invalid::new(self.origin, message)
    }
}

/// Loads OpenSSL's legacy provider, which supplies RC2 and DES. Older keytool and openssl releases
/// encrypted key stores with these ciphers. A missing provider is not an error, because other key
/// stores do not need it.
pub(super) fn load_legacy_ciphers() {
    static PROVIDER: OnceLock<Option<Provider>> = OnceLock::new();
    PROVIDER.get_or_init(|| Provider::try_load(None, "legacy", true).ok());
}

fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

/// Returns the label and body of each PEM block. OpenSSL's PEM reader is not used, because it
/// requires line breaks. PEM text in a properties file usually has none.
fn pem_blocks(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let blocks = text.split("-----BEGIN ").skip(1);
    blocks.filter_map(|block| block.split("-----END ").next()?.split_once("-----"))
}

fn pem_body(body: &str, origin: &'static str) -> Result<Vec<u8>, Invalid> {
    let base64: String = body.split_whitespace().collect();
    BASE64_STANDARD
        .decode(base64)
        .map_err(|_| Invalid::new(origin, "a PEM block is not valid base64"))
}

fn pem_certificates(text: &str, origin: &'static str) -> Result<Vec<X509>, Invalid> {
    let undecodable = |error| {
        Invalid::new(
            origin,
            format!("failed to decode a certificate: {}", reason(&error)),
        )
    };
    pem_blocks(text)
        .filter(|(label, _)| *label == "CERTIFICATE")
        .map(|(_, body)| X509::from_der(&pem_body(body, origin)?).map_err(undecodable))
        .collect()
}
