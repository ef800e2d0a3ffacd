//! The structure of a Java KeyStore (JKS) file. Its cryptography is in `tls::stores`.
//!
//! A file holds a magic number, a version, an entry count, the entries, and a SHA-1 digest. An
//! entry holds a tag, an alias, a timestamp, and then a certificate or a protected key with its
//! chain. Integers are big-endian, strings have a 16-bit length and blobs a 32-bit length.

/// A parsed JKS file. Certificates are DER.
pub struct Jks<'a> {
    /// The trusted certificate entries.
    pub certificates: Vec<&'a [u8]>,
    /// The private key entries.
    pub keys: Vec<KeyEntry<'a>>,
    /// The bytes that the digest covers.
    pub body: &'a [u8],
    /// The digest of the store password and the body.
    pub digest: &'a [u8; 20],
}

/// An encrypted private key and its certificate chain.
pub struct KeyEntry<'a> {
    /// The salt that is hashed with the key password to derive the decryption key stream.
    pub salt: &'a [u8; 20],
    /// The encrypted PKCS#8 key.
    pub ciphertext: &'a [u8],
    /// The SHA-1 digest of the key password and the decrypted key, used to detect a wrong password.
    pub digest: &'a [u8; 20],
    /// The DER certificate chain, leaf first.
    pub chain: Vec<&'a [u8]>,
}

impl<'a> Jks<'a> {
    /// The first bytes of every JKS file.
    pub const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];

    /// Parses a JKS file without verifying its digest. Returns `None` if it is truncated or
    /// malformed.
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        const PRIVATE_KEY: usize = 1;
        const CERTIFICATE: usize = 2;
        let mut reader = Reader(bytes.strip_prefix(&Self::MAGIC)?);
        let version = reader
            .integer(4)
            .filter(|version| matches!(version, 1 | 2))?;
        let (mut certificates, mut keys) = (Vec::new(), Vec::new());
        for _ in 0..reader.integer(4)? {
            let tag = reader.integer(4)?;
            let _alias = reader.prefixed(2)?;
            let _timestamp = reader.take(8)?;
            match tag {
                PRIVATE_KEY => keys.push(reader.key_entry(version)?),
                CERTIFICATE => certificates.push(reader.certificate(version)?),
                _ => return None,
            }
        }
        let body = &bytes[..bytes.len() - reader.0.len()];
        Some(Self {
            certificates,
            keys,
            body,
            digest: reader.0.first_chunk()?,
        })
    }
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn key_entry(&mut self, version: usize) -> Option<KeyEntry<'a>> {
        const SEQUENCE: usize = 0x30;
        const OCTET_STRING: usize = 0x04;
        let mut key_info = Reader(Reader(self.prefixed(4)?).der(SEQUENCE)?);
        let _algorithm = key_info.der(SEQUENCE)?;
        let (salt, rest) = key_info.der(OCTET_STRING)?.split_first_chunk()?;
        let (ciphertext, digest) = rest.split_last_chunk()?;
        let chain = (0..self.integer(4)?)
            .map(|_| self.certificate(version))
            .collect::<Option<_>>()?;
        Some(KeyEntry {
            salt,
            ciphertext,
            digest,
            chain,
        })
    }

    fn certificate(&mut self, version: usize) -> Option<&'a [u8]> {
        if version == 2 {
            let _type = self.prefixed(2)?;
        }
        self.prefixed(4)
    }

    /// Reads the contents of a DER element.
    fn der(&mut self, tag: usize) -> Option<&'a [u8]> {
        self.integer(1).filter(|&found| found == tag)?;
        match self.integer(1)? {
            length @ 0..=0x7f => self.take(length),
            long_form @ 0x81..=0x84 => self.prefixed(long_form - 0x80),
            _ => None,
        }
    }

    fn prefixed(&mut self, width: usize) -> Option<&'a [u8]> {
        let length = self.integer(width)?;
        self.take(length)
    }

    fn integer(&mut self, width: usize) -> Option<usize> {
        Some(
            self.take(width)?
                .iter()
                .fold(0, |value, &byte| value << 8 | usize::from(byte)),
        )
    }

    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }
}
