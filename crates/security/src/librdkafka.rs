//! Translates librdkafka's security settings into those of Kafka's Java client.
//!
//! The settings of a layer that `security.protocol` does not enable stay unread, so they cause the
//! usual warning.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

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

/// The librdkafka key behind each Java key that a translation has added.
#[derive(Default)]
pub(crate) struct Translation(BTreeMap<&'static str, &'static str>);

impl Translation {
    /// Adds the Java equivalents of the TLS settings to `options`.
    pub(crate) fn add_tls(&mut self, options: &mut Options) -> Result<(), Invalid> {
        let unsupported = "klamm does not support this setting of librdkafka; to connect without \
                           it, remove it from a copy of the file";
        options.reject(UNSUPPORTED_TLS, unsupported)?;
        let inline = format!("save the PEM text in a file, and set {CA}, {CERTIFICATE} or {KEY}");
        options.reject(INLINE_PEM, &inline)?;
        if flag(options, VERIFICATION)? == Some(false) {
            let message = format!("klamm always verifies certificates; remove this, and set {CA}");
            return Err(Invalid::new(VERIFICATION, message));
        }
        if (options.get(IDENTIFICATION)).is_some_and(|it| it.eq_ignore_ascii_case("none")) {
            options.insert(IDENTIFICATION, String::new());
        }
        self.add_trust_store(options)?;
        self.add_key_store(options)
    }

    /// Adds the Java equivalents of the SASL settings to `options`.
    pub(crate) fn add_sasl(&mut self, options: &mut Options) -> Result<(), Invalid> {
        let unsupported = "klamm reads only PLAIN and SCRAM credentials in librdkafka's form; for \
                           Kerberos and OAuth, use the settings of Kafka's Java client";
        options.reject(UNSUPPORTED_SASL, unsupported)?;
        if flag(options, UNSECURED_JWT)? == Some(true) {
            return Err(Invalid::new(UNSECURED_JWT, unsupported));
        }
        if let Some(mechanism) = options.raw(MECHANISMS).map(str::to_owned) {
            self.set(options, MECHANISMS, JAVA_MECHANISM, mechanism)?;
        }
        if options.raw(USERNAME).or(options.raw(PASSWORD)).is_some() {
            self.add_login(options)?;
        }
        Ok(())
    }

    /// Rewrites an error about added Java keys, so that it names the keys of the file.
    pub(crate) fn attribute(&self, Invalid { key, mut message }: Invalid) -> Invalid {
        for (java, origin) in &self.0 {
            message = message.replace(java, origin);
        }
        Invalid::new(self.0.get(key).unwrap_or(&key), message)
    }

    fn add_trust_store(&mut self, options: &mut Options) -> Result<(), Invalid> {
        let Some(path) = options.raw(CA).map(str::to_owned) else {
            return Ok(());
        };
        exclude(options, CA, JAVA_TRUSTED)?;
        // This value selects the system's roots, which are the default.
        if path == "probe" {
            return exclude(options, CA, JAVA_TRUST_STORE);
        }
        if !Path::new(&path).is_dir() {
            return self.set(options, CA, JAVA_TRUST_STORE, path);
        }
        exclude(options, CA, JAVA_TRUST_STORE)?;
        let certificates = read_ca_directory(&path)
            .map_err(|error| Invalid::new(CA, format!("failed to read the directory: {error}")))?;
        self.set(options, CA, JAVA_TRUSTED, certificates)
    }

    fn add_key_store(&mut self, options: &mut Options) -> Result<(), Invalid> {
        let Some(given) = [KEY, CERTIFICATE]
            .into_iter()
            .find(|it| options.raw(it).is_some())
        else {
            return Ok(());
        };
        exclude(options, given, "ssl.keystore.location")?;
        for (key, java) in [(KEY, JAVA_KEY), (CERTIFICATE, JAVA_CHAIN)] {
            exclude(options, given, java)?;
            let bytes = files::read(options.require(key)?)
                .map_err(|error| Invalid::new(key, format!("failed to read the file: {error}")))?;
            let text = klamm_config::decode(&bytes);
            if !text.contains("-----BEGIN ") {
                return Err(Invalid::new(key, "the file must be in PEM format"));
            }
            self.set(options, key, java, text.into_owned())?;
        }
        Ok(())
    }

    fn add_login(&mut self, options: &mut Options) -> Result<(), Invalid> {
        if let Some(text) = options.get(jaas::KEY) {
            // A file that serves both kinds of client repeats its credentials.
            let module = jaas::parse_inline(text).map_err(|it| Invalid::new(jaas::KEY, it))?;
            for (key, option) in [(USERNAME, "username"), (PASSWORD, "password")] {
                if (options.raw(key)).is_some_and(|it| Some(it) != module.options.raw(option)) {
                    return Err(conflict(key, jaas::KEY));
                }
            }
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
        self.set(options, PASSWORD, jaas::KEY, login)
    }

    fn set(
        &mut self,
        options: &mut Options,
        origin: &'static str,
        java: &'static str,
        value: String,
    ) -> Result<(), Invalid> {
        if options.raw(java).is_some_and(|given| given != value) {
            return Err(conflict(origin, java));
        }
        options.insert(java, value);
        self.0.insert(java, origin);
        Ok(())
    }
}

fn exclude(options: &Options, key: &'static str, java: &str) -> Result<(), Invalid> {
    options
        .get(java)
        .map_or(Ok(()), |_| Err(conflict(key, java)))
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
            text += &klamm_config::decode(&files::read(entry.path())?);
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
