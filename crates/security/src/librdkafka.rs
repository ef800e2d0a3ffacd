//! Translates librdkafka's security settings into those of Kafka's Java client.
//!
//! A file may serve both kinds of client. Java's trust store, key store and login then win, with a
//! warning, and only values that provably differ are a conflict.
//!
//! The settings of a layer that `security.protocol` does not enable stay unread, so they cause the
//! usual warning.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use crate::environment::Environment;
use crate::error::Invalid;
use crate::options::Options;
use crate::sasl::{PASSWORD_MECHANISMS, PLAIN_MODULE};
use crate::{files, jaas};

pub(crate) const VERIFICATION: &str = "enable.ssl.certificate.verification";
const UNSECURED_JWT: &str = "enable.sasl.oauthbearer.unsecure.jwt";
pub(crate) const USERNAME: &str = "sasl.username";
pub(crate) const PASSWORD: &str = "sasl.password";
const MECHANISMS: &str = "sasl.mechanisms";
const CA: &str = "ssl.ca.location";
const CERTIFICATE: &str = "ssl.certificate.location";
const KEY: &str = "ssl.key.location";

const JAVA_MECHANISM: &str = "sasl.mechanism";
const JAVA_TRUST_STORE: &str = "ssl.truststore.location";
const JAVA_TRUSTED: &str = "ssl.truststore.certificates";
const JAVA_CHAIN: &str = "ssl.keystore.certificate.chain";
const JAVA_KEY: &str = "ssl.keystore.key";
const IDENTIFICATION: &str = "ssl.endpoint.identification.algorithm";

/// The secrets whose names do not show it.
pub(crate) const SECRET_KEYS: &[&str] = &["ssl.key.pem", "sasl.oauthbearer.config"];
const INLINE_PEM: &[&str] = &["ssl.ca.pem", "ssl.certificate.pem", "ssl.key.pem"];
const UNSUPPORTED_TLS: &[&str] = &[
    "ssl.ca.certificate.stores",
    "ssl.crl.location",
    "ssl.curves.list",
    "ssl.engine.id",
    "ssl.engine.location",
    "ssl.providers",
    "ssl.sigalgs.list",
];
const UNSUPPORTED_SASL: &[&str] = &[
    "sasl.kerberos.keytab",
    "sasl.kerberos.principal",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.secret",
    "sasl.oauthbearer.config",
    "sasl.oauthbearer.extensions",
    "sasl.oauthbearer.method",
];

/// Whether only librdkafka has this security setting.
pub(crate) fn is_own_key(key: &str) -> bool {
    let translated = [
        VERIFICATION,
        UNSECURED_JWT,
        USERNAME,
        PASSWORD,
        MECHANISMS,
        CA,
        CERTIFICATE,
        KEY,
    ];
    let groups = [&translated, INLINE_PEM, UNSUPPORTED_TLS, UNSUPPORTED_SASL];
    groups.iter().any(|keys| keys.contains(&key))
}

/// What became of librdkafka's keys.
#[derive(Default)]
pub(crate) struct Translation {
    /// The librdkafka key behind each added Java key.
    origins: BTreeMap<&'static str, &'static str>,
    unsupported: Vec<Invalid>,
    warnings: BTreeMap<&'static str, String>,
}

impl Translation {
    /// Adds the Java equivalents of the TLS settings to `options`.
    pub(crate) fn add_tls(&mut self, options: &mut Options) -> Result<(), Invalid> {
        let has_own_key = options.unused().any(is_own_key);
        let unsupported = "klamm does not support this setting of librdkafka; remove it from a \
                           copy of the file";
        self.note_unsupported(options, UNSUPPORTED_TLS, unsupported);
        let inline = format!("save the PEM text in a file, and set {CA}, {CERTIFICATE} or {KEY}");
        self.note_unsupported(options, INLINE_PEM, &inline);
        if flag(options, VERIFICATION)? == Some(false) {
            let message = format!("klamm always verifies certificates; remove this, and set {CA}");
            self.note_unsupported(options, &[VERIFICATION], &message);
        }
        // In a file for Java alone, this value is a mistake.
        let identification = options.get(IDENTIFICATION).filter(|_| has_own_key);
        if identification.is_some_and(|it| it.eq_ignore_ascii_case("none")) {
            options.insert(IDENTIFICATION, String::new());
            let warning = "is none, so the servers' host names are not verified";
            self.warnings.insert(IDENTIFICATION, warning.to_owned());
        }
        match first_set(options, &[JAVA_TRUST_STORE, JAVA_TRUSTED]) {
            Some(java) => self.supersede(&[CA], java),
            None => self.add_trust_store(options)?,
        }
        match first_set(options, &["ssl.keystore.location", JAVA_KEY, JAVA_CHAIN]) {
            Some(java) => self.supersede(&[KEY, CERTIFICATE], java),
            None => self.add_key_store(options)?,
        }
        Ok(())
    }

    /// Adds the Java equivalents of the SASL settings to `options`.
    pub(crate) fn add_sasl(
        &mut self,
        options: &mut Options,
        env: &Environment,
    ) -> Result<(), Invalid> {
        if let Some(mechanism) = options.raw(MECHANISMS).map(str::to_owned) {
            match options.raw(JAVA_MECHANISM) {
                None => self.set(options, MECHANISMS, JAVA_MECHANISM, mechanism),
                Some(java) if java == mechanism => self.supersede(&[MECHANISMS], JAVA_MECHANISM),
                Some(_) => return Err(conflict(MECHANISMS, JAVA_MECHANISM)),
            }
        }
        let jaas_file = env
            .java_property(jaas::FILE_PROPERTY)
            .map(|_| jaas::FILE_PROPERTY);
        let Some(java) = first_set(options, &[jaas::KEY]).or(jaas_file) else {
            return self.add_login(options);
        };
        self.supersede(&[USERNAME, PASSWORD, UNSECURED_JWT], java);
        self.supersede(UNSUPPORTED_SASL, java);
        require_same_credentials(options)
    }

    /// Fails if the connection relies on librdkafka's keys, but cannot honour all of them.
    pub(crate) fn require_support(&mut self) -> Result<(), Invalid> {
        match self.unsupported.pop() {
            Some(invalid) if !self.origins.is_empty() => Err(invalid),
            _ => Ok(()),
        }
    }

    /// Returns the warning for a key of the file.
    pub(crate) fn warning(&self, key: &str) -> Option<String> {
        self.warnings.get(key).cloned()
    }

    /// Rewrites an error about added Java keys, so that it names the keys of the file.
    pub(crate) fn attribute(&self, Invalid { key, mut message }: Invalid) -> Invalid {
        for (java, origin) in &self.origins {
            message = message.replace(java, origin);
        }
        Invalid::new(self.origins.get(key).unwrap_or(&key), message)
    }

    fn add_trust_store(&mut self, options: &mut Options) -> Result<(), Invalid> {
        // The value "probe" selects the system's roots, which are the default.
        let Some(path) = options
            .raw(CA)
            .filter(|&it| it != "probe")
            .map(str::to_owned)
        else {
            return Ok(());
        };
        if Path::new(&path).is_dir() {
            let certificates = read_ca_directory(&path).map_err(|error| {
                Invalid::new(CA, format!("failed to read the directory: {error}"))
            })?;
            self.set(options, CA, JAVA_TRUSTED, certificates);
        } else {
            self.set(options, CA, JAVA_TRUST_STORE, path);
        }
        Ok(())
    }

    fn add_key_store(&mut self, options: &mut Options) -> Result<(), Invalid> {
        if options.raw(KEY).or(options.raw(CERTIFICATE)).is_none() {
            return Ok(());
        }
        for (key, java) in [(KEY, JAVA_KEY), (CERTIFICATE, JAVA_CHAIN)] {
            let bytes = files::read(options.require(key)?)
                .map_err(|error| Invalid::new(key, format!("failed to read the file: {error}")))?;
            let text = klamm_config::decode_lossy(&bytes);
            if !text.contains("-----BEGIN ") {
                return Err(Invalid::new(key, "the file must be in PEM format"));
            }
            self.set(options, key, java, text.into_owned());
        }
        Ok(())
    }

    fn add_login(&mut self, options: &mut Options) -> Result<(), Invalid> {
        let unsupported = "klamm reads only PLAIN and SCRAM credentials in librdkafka's form; for \
                           Kerberos and OAuth, use the settings of Kafka's Java client";
        options.reject(UNSUPPORTED_SASL, unsupported)?;
        if flag(options, UNSECURED_JWT)? == Some(true) {
            return Err(Invalid::new(UNSECURED_JWT, unsupported));
        }
        if options.raw(USERNAME).or(options.raw(PASSWORD)).is_none() {
            return Ok(());
        }
        if !(options.get(JAVA_MECHANISM)).is_some_and(|it| PASSWORD_MECHANISMS.contains(&it)) {
            let names = PASSWORD_MECHANISMS.join(", ");
            let message = format!("with {USERNAME}, the value must be one of {names}");
            return Err(Invalid::new(JAVA_MECHANISM, message));
        }
        let username = jaas_string(options.require(USERNAME)?);
        let password = jaas_string(options.require(PASSWORD)?);
        // This module's credentials serve SCRAM too.
        let login = format!("{PLAIN_MODULE} required username={username} password={password};");
        self.set(options, PASSWORD, jaas::KEY, login);
        Ok(())
    }

    fn set(
        &mut self,
        options: &mut Options,
        origin: &'static str,
        java: &'static str,
        value: String,
    ) {
        options.insert(java, value);
        self.origins.insert(java, origin);
    }

    fn supersede(&mut self, keys: &[&'static str], java: &str) {
        let warning = format!("is ignored: klamm uses {java} instead");
        self.warnings
            .extend(keys.iter().map(|&key| (key, warning.clone())));
    }

    fn note_unsupported(&mut self, options: &Options, keys: &[&'static str], reason: &str) {
        for &key in keys.iter().filter(|key| options.get(key).is_some()) {
            self.warnings.insert(key, format!("is ignored: {reason}"));
            self.unsupported.push(Invalid::new(key, reason));
        }
    }
}

fn first_set(options: &Options, keys: &[&'static str]) -> Option<&'static str> {
    keys.iter().copied().find(|key| options.get(key).is_some())
}

fn require_same_credentials(options: &Options) -> Result<(), Invalid> {
    let Some(text) = options.get(jaas::KEY) else {
        return Ok(());
    };
    let module = jaas::parse_inline(text).map_err(|it| Invalid::new(jaas::KEY, it))?;
    for (key, option) in [(USERNAME, "username"), (PASSWORD, "password")] {
        let values = options.get(key).zip(module.options.raw(option));
        if values.is_some_and(|(own, java)| own != java) {
            return Err(conflict(key, jaas::KEY));
        }
    }
    Ok(())
}

fn conflict(key: &'static str, java: &str) -> Invalid {
    Invalid::new(key, format!("conflicts with {java}; remove one of them"))
}

fn flag(options: &Options, key: &'static str) -> Result<Option<bool>, Invalid> {
    let word = options.one_of(key, &["true", "false", "t", "f", "1", "0"])?;
    Ok(word.map(|word| matches!(word, "true" | "t" | "1")))
}

fn jaas_string(text: &str) -> String {
    let escaped = text.replace('\\', r"\\").replace('"', r#"\""#);
    format!("\"{}\"", escaped.replace('\n', r"\n").replace('\r', r"\r"))
}

/// Reads the certificates that OpenSSL trusts in a directory: those with a name like `5ad8a5d6.0`.
fn read_ca_directory(path: &str) -> io::Result<String> {
    let is_hashed = |(hash, number): (&str, &str)| {
        hash.len() == 8 && u32::from_str_radix(hash, 16).is_ok() && number.parse::<u32>().is_ok()
    };
    let mut text = String::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let name = entry.file_name();
        if name
            .to_string_lossy()
            .split_once('.')
            .is_some_and(is_hashed)
            && entry.path().is_file()
        {
            text += &klamm_config::decode_lossy(&files::read(entry.path())?);
            text.push('\n');
        }
        if text.len() > files::MAX_BYTES {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
    }
    if text.is_empty() {
        return Err(io::Error::other(
            "no certificate has a hashed name; run 'openssl rehash' on it",
        ));
    }
    Ok(text)
}
