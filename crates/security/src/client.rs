//! A client's security settings.

use klamm_config::{ConfigError, Problem, Properties, Property, Warning, is_secret};

use crate::environment::Environment;
use crate::error::Invalid;
use crate::librdkafka::{self, Translation};
use crate::options::Options;
use crate::tls::cipher_suite_warning;
use crate::{SaslClient, TlsClient, jaas};

const PROTOCOL: &str = "security.protocol";

/// How a client encrypts and authenticates its connections. The default is `PLAINTEXT`.
///
/// Clones share the TLS context and cached tokens. `Debug` output contains no secrets.
#[derive(Clone, Debug, Default)]
pub struct ClientSecurity {
    pub(crate) tls: Option<TlsClient>,
    pub(crate) sasl: Option<SaslClient>,
}

impl ClientSecurity {
    /// Whether `key` is a security property, which [`ClientSecurity::from_properties`] handles.
    pub fn reads_key(key: &str) -> bool {
        key == PROTOCOL
            || librdkafka::is_own_key(key)
            || key.starts_with("ssl.")
            || key.starts_with("sasl.")
    }

    /// Whether `key` is a security property of librdkafka that Kafka's Java code does not have.
    pub fn is_librdkafka_key(key: &str) -> bool {
        librdkafka::is_own_key(key)
    }

    /// Reads `security.protocol`, `ssl.*` and `sasl.*`, and loads the files that they and
    /// `KAFKA_OPTS` name. Also returns a warning for each of these settings that has no effect.
    ///
    /// librdkafka's keys for PEM files, and for PLAIN and SCRAM credentials, work too.
    pub fn from_properties(properties: &Properties) -> Result<(Self, Vec<Warning>), ConfigError> {
        Self::load(properties, &Environment::of_process())
    }

    /// The TLS settings, for `SSL` and `SASL_SSL`.
    pub fn tls(&self) -> Option<&TlsClient> {
        self.tls.as_ref()
    }

    /// Replaces the TLS settings.
    pub fn with_tls(self, tls: Option<TlsClient>) -> Self {
        Self { tls, ..self }
    }

    /// The SASL settings, for `SASL_PLAINTEXT` and `SASL_SSL`.
    pub fn sasl(&self) -> Option<&SaslClient> {
        self.sasl.as_ref()
    }

    /// The value of `security.protocol`.
    pub fn protocol(&self) -> &'static str {
        match (&self.sasl, &self.tls) {
            (None, None) => "PLAINTEXT",
            (None, Some(_)) => "SSL",
            (Some(_), None) => "SASL_PLAINTEXT",
            (Some(_), Some(_)) => "SASL_SSL",
        }
    }

    pub(crate) fn load(
        properties: &Properties,
        env: &Environment,
    ) -> Result<(Self, Vec<Warning>), ConfigError> {
        let entries = || {
            properties
                .effective()
                .filter(|entry| Self::reads_key(&entry.key))
        };
        let mut options: Options = entries()
            .map(|entry| match entry.key.as_str() {
                librdkafka::USERNAME | librdkafka::PASSWORD => {
                    (&entry.key, entry.value.trim_ascii())
                }
                _ => (&entry.key, entry.value.trim()),
            })
            .collect();
        let mut translation = Translation::default();
        let built = Self::build(&mut options, &mut translation, env);
        let built = built.and_then(|built| translation.require_support().map(|()| built));
        let built = built.map_err(|invalid| translation.attribute(invalid));
        check_resolved(properties, &options)?;
        let (security, unused_jaas_options) =
            built.map_err(|invalid| config_error(properties, invalid.key, invalid.message))?;

        let warning = |entry: &Property, what| Warning {
            file: properties.file().to_owned(),
            line: entry.line,
            key: entry.key.clone(),
            what,
        };
        let mut warnings: Vec<_> = entries()
            .filter_map(|entry| {
                let unused = (!options.is_used(&entry.key)).then(|| security.ignored(&entry.key));
                Some(warning(entry, translation.warning(&entry.key).or(unused)?))
            })
            .collect();
        let used = entries().filter(|entry| options.is_used(&entry.key));
        warnings.extend(used.filter_map(|entry| {
            cipher_suite_warning(&entry.key, &entry.value).map(|what| warning(entry, what))
        }));
        if !unused_jaas_options.is_empty()
            && let Some(entry) = properties.get(jaas::KEY).or(properties.get(PROTOCOL))
        {
            let names = unused_jaas_options.join(", ");
            warnings.push(warning(
                entry,
                format!("uses JAAS options that are ignored: {names}"),
            ));
        }
        Ok((security, warnings))
    }

    /// Builds the TLS and SASL settings, and returns them with the names of any unused JAAS
    /// options.
    fn build(
        options: &mut Options,
        translation: &mut Translation,
        env: &Environment,
    ) -> Result<(Self, Vec<String>), Invalid> {
        let protocols = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
        let protocol = options.one_of(PROTOCOL, &protocols)?.unwrap_or("PLAINTEXT");
        let mut tls = None;
        if protocol.ends_with("SSL") {
            translation.add_tls(options)?;
            tls = Some(TlsClient::new(options, env)?);
            check_trust_store(options)?;
        }
        if !protocol.starts_with("SASL") {
            return Ok((Self { tls, sasl: None }, Vec::new()));
        }
        translation.add_sasl(options, env)?;
        let modules = jaas::load(options, env, "KafkaClient")?;
        let sasl = Some(SaslClient::new(options, &modules, env)?);
        let unused = modules.iter().flat_map(|module| module.options.unused());
        Ok((Self { tls, sasl }, unused.map(str::to_owned).collect()))
    }

    fn ignored(&self, key: &str) -> String {
        let layer_is_enabled = if key.starts_with("ssl.") || key == librdkafka::VERIFICATION {
            self.tls.is_some()
        } else {
            self.sasl.is_some()
        };
        if layer_is_enabled {
            "is ignored: it is unknown, or has no effect with the other settings".to_owned()
        } else {
            format!("is ignored: connections are {}", self.protocol())
        }
    }
}

/// Fails if a setting in use has an unresolved config provider reference, such as `${file:...}`.
/// This error takes priority over other errors about the setting. Those would be misleading,
/// because they treat the reference as a literal value.
pub(crate) fn check_resolved(
    properties: &Properties,
    options: &Options,
) -> Result<(), ConfigError> {
    for entry in properties
        .effective()
        .filter(|entry| options.is_used(&entry.key))
    {
        if let Some(cause) = properties.resolution_error(&entry.key) {
            return Err(config_error(
                properties,
                &entry.key,
                format!("cannot be resolved: {cause}"),
            ));
        }
    }
    Ok(())
}

/// Rejects an incomplete trust store configuration, as Kafka does. Otherwise a misspelled key or an
/// unset template variable would select the system's roots.
pub(crate) fn check_trust_store(options: &Options) -> Result<(), Invalid> {
    const SOURCES: [&str; 2] = ["ssl.truststore.location", "ssl.truststore.certificates"];
    if SOURCES.iter().any(|key| options.get(key).is_some()) {
        return Ok(());
    }
    if let Some(key) = SOURCES.iter().find(|key| options.raw(key).is_some()) {
        return Err(Invalid::new(
            key,
            "the value must not be empty; remove the key to use the system's root certificates",
        ));
    }
    options.reject(
        &["ssl.truststore.password"],
        "ssl.truststore.location must be set too",
    )
}

pub(crate) fn config_error(properties: &Properties, key: &str, what: String) -> ConfigError {
    let entry = properties.get(key);
    // Inline PEM is too long to show, and may contain a private key. A value with '=' may have
    // absorbed a secret property through a stray backslash or a missing line break.
    let is_shown = |entry: &&Property| {
        !is_secret(key)
            && !librdkafka::SECRET_KEYS.contains(&key)
            && !entry.value.contains("-----")
            && !entry.value.contains('=')
    };
    let as_written = |entry: &Property| properties.template(key).unwrap_or(&entry.value).to_owned();
    ConfigError::Problems(vec![Problem {
        file: properties.file().to_owned(),
        line: entry.map(|entry| entry.line),
        key: key.to_owned(),
        value: entry.filter(is_shown).map(as_written),
        what,
    }])
}

#[cfg(test)]
pub(crate) mod tests;
