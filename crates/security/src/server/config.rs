//! Reads the security keys of `server.properties`.
//!
//! `listener.name.NAME.KEY` overrides `KEY` for one listener, and
//! `listener.name.NAME.MECHANISM.KEY` overrides both for one of its SASL mechanisms.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_config::{ConfigError, Properties, Property, Warning};

use super::{
    ListenerSecurity, Mechanism, PlainUsers, PrincipalRules, SaslServer, ScramHash, TlsServer,
    Verifier,
};
use crate::classes::reject_custom;
use crate::client::{check_resolved, config_error};
use crate::environment::Environment;
use crate::error::Invalid;
use crate::jaas::{self, LoginModule};
use crate::options::Options;
use crate::sasl::{CLIENT_HANDLER, LOGIN_HANDLER, PASSWORD_MECHANISMS, PLAIN_MODULE, SCRAM_MODULE};
use crate::tls::cipher_suite_warning;
use crate::{ClientSecurity, SaslClient, TlsClient};

const CLIENT_AUTH: &str = "ssl.client.auth";
const FAILURE_DELAY: &str = "connection.failed.authentication.delay.ms";
const MAPPING_RULES: &str = "ssl.principal.mapping.rules";
const MAX_REAUTH: &str = "connections.max.reauth.ms";
const MECHANISMS: &str = "sasl.enabled.mechanisms";
const PRINCIPAL_BUILDER: &str = "principal.builder.class";
const NO_CLASSES: &str = "klamm cannot load Java classes; remove the key";

/// The default of `sasl.server.max.receive.size`. Kafka's default is larger (512 KiB) to fit
/// Kerberos tickets, which klamm's listeners do not accept.
const DEFAULT_MAX_REQUEST_BYTES: u32 = 32 << 10;

/// Builds the security settings of a node's listeners and outgoing connections, and loads the files
/// that they name.
pub struct SecurityReader<'a> {
    properties: &'a Properties,
    options: Options,
    env: Environment,
    /// The JAAS options that have no effect, kept for warnings. Each entry holds the key of the
    /// JAAS setting and the name of the option.
    ignored_jaas_options: BTreeSet<(String, String)>,
}

impl<'a> SecurityReader<'a> {
    /// Whether `key` is a security setting, which this reader either applies or reports as unused.
    pub fn reads_key(key: &str) -> bool {
        ["ssl.", "sasl.", "listener.name."]
            .iter()
            .any(|prefix| key.starts_with(prefix))
            || [FAILURE_DELAY, MAX_REAUTH, PRINCIPAL_BUILDER].contains(&key)
    }

    /// Reads from `properties` and `KAFKA_OPTS`.
    pub fn new(properties: &'a Properties) -> Self {
        Self::with_environment(properties, Environment::of_process())
    }

    pub(super) fn with_environment(properties: &'a Properties, env: Environment) -> Self {
        let entries = properties
            .effective()
            .filter(|entry| Self::reads_key(&entry.key));
        Self {
            properties,
            options: entries
                .map(|entry| (&entry.key, entry.value.trim()))
                .collect(),
            env,
            ignored_jaas_options: BTreeSet::new(),
        }
    }

    /// The settings of one of the node's listeners.
    pub fn listener(
        &mut self,
        listener: &str,
        protocol: &str,
    ) -> Result<ListenerSecurity, ConfigError> {
        let has_sasl = protocol.starts_with("SASL");
        if protocol != "PLAINTEXT" {
            self.read(&[listener], |options| {
                reject_custom(options, &[PRINCIPAL_BUILDER], NO_CLASSES)
            })?;
        }
        Ok(ListenerSecurity {
            tls: protocol
                .ends_with("SSL")
                .then(|| self.tls(listener, has_sasl))
                .transpose()?,
            sasl: has_sasl.then(|| self.sasl(listener)).transpose()?,
        })
    }

    /// The settings for connecting to other nodes on `listener`. `mechanism_key` is the key that
    /// selects the SASL mechanism.
    pub fn outgoing(
        &mut self,
        listener: &str,
        protocol: &str,
        mechanism_key: &'static str,
    ) -> Result<ClientSecurity, ConfigError> {
        let tls = |options: &Options| TlsClient::reloading(options, &self.env);
        Ok(ClientSecurity {
            tls: protocol
                .ends_with("SSL")
                .then(|| self.read(&[listener], tls))
                .transpose()?,
            sasl: protocol
                .starts_with("SASL")
                .then(|| self.login(listener, mechanism_key))
                .transpose()?,
        })
    }

    /// Returns a warning for each security setting that has had no effect.
    pub fn finish(self) -> Vec<Warning> {
        let warning = |key: &str, what| Warning {
            file: self.properties.file().to_owned(),
            line: self.properties.get(key).map_or(0, |entry| entry.line),
            key: key.to_owned(),
            what,
        };
        let unused = self.options.unused().map(|key| {
            let what = match key {
                CLIENT_AUTH => "has no effect here: a SASL_SSL listener reads only listener.name.NAME.ssl.client.auth",
                jaas::KEY => "has no effect here: a node reads only listener.name.NAME.MECHANISM.sasl.jaas.config",
                _ => "has no effect here: ignored",
            };
            warning(key, what.to_owned())
        });
        let jaas = self.ignored_jaas_options.iter();
        let jaas = jaas.map(|(key, option)| {
            warning(key, format!("has a JAAS option that is ignored: {option}"))
        });
        let used = self.properties.effective();
        let used = used.filter(|entry| self.options.is_used(&entry.key));
        let suites = used.filter_map(|entry| {
            cipher_suite_warning(&entry.key, &entry.value).map(|what| warning(&entry.key, what))
        });
        unused.chain(jaas).chain(suites).collect()
    }

    fn tls(&self, listener: &str, has_sasl: bool) -> Result<TlsServer, ConfigError> {
        // As in Kafka (KIP-684), the node-wide key does not apply to SASL_SSL listeners.
        let reads_client_auth = !has_sasl || self.entry(&[listener], CLIENT_AUTH).is_some();
        self.read(&[listener], |options| {
            let client_auth = match reads_client_auth {
                true => options.one_of(CLIENT_AUTH, &["required", "requested", "none"])?,
                false => None,
            };
            // With SASL, the principal comes from the login.
            let rules = (!has_sasl)
                .then(|| PrincipalRules::parse(options.raw(MAPPING_RULES).unwrap_or("DEFAULT")));
            let rules = rules
                .transpose()
                .map_err(|message| Invalid::new(MAPPING_RULES, message))?;
            TlsServer::new(options, &self.env, client_auth.unwrap_or("none"), rules)
        })
    }

    fn sasl(&mut self, listener: &str) -> Result<SaslServer, ConfigError> {
        let names: Vec<_> = self.read(&[listener], |options| {
            let names = options.raw(MECHANISMS).unwrap_or_default().split(',');
            names
                .map(|name| supported_mechanism(MECHANISMS, name.trim()))
                .collect()
        })?;
        let mechanisms = names
            .into_iter()
            .map(|name| self.mechanism(listener, name))
            .collect::<Result<_, _>>()?;
        self.read(&[listener], |options| {
            let max_request_bytes = options.positive("sasl.server.max.receive.size")?;
            Ok(SaslServer {
                mechanisms,
                max_request_bytes: max_request_bytes.unwrap_or(DEFAULT_MAX_REQUEST_BYTES) as usize,
                failure_delay: options
                    .millis(FAILURE_DELAY)?
                    .unwrap_or(Duration::from_millis(100)),
            })
        })
    }

    fn mechanism(&mut self, listener: &str, name: &'static str) -> Result<Mechanism, ConfigError> {
        let scope = [listener, name];
        let max_session = self.read(&scope, |options| {
            reject_custom(options, &["sasl.server.callback.handler.class"], NO_CLASSES)?;
            Ok(options.millis(MAX_REAUTH)?.filter(|limit| !limit.is_zero()))
        })?;
        let modules = self.login_modules(scope)?;
        let verifier = match ScramHash::of_mechanism(name) {
            Some(hash) => Verifier::Scram(hash),
            None => {
                let modules = modules.iter().filter(|module| module.class == PLAIN_MODULE);
                let users: Vec<_> = modules
                    .flat_map(|module| module.options.with_prefix("user_"))
                    .collect();
                if users.is_empty() {
                    return Err(self.jaas_error(
                        scope,
                        "a PlainLoginModule with user_NAME=\"PASSWORD\" options",
                    ));
                }
                Verifier::Plain(PlainUsers::new(users))
            }
        };
        Ok(Mechanism {
            name,
            verifier,
            max_session,
        })
    }

    fn login(&mut self, listener: &str, key: &'static str) -> Result<SaslClient, ConfigError> {
        let name = self.read(&[], |options| {
            supported_mechanism(key, options.raw(key).unwrap_or_default())
        })?;
        let scope = [listener, name];
        let modules = self.login_modules(scope)?;
        let module = modules
            .iter()
            .find(|module| module.options.get("username").is_some());
        let module = module.ok_or_else(|| {
            self.jaas_error(
                scope,
                "a login module with this node's username and password",
            )
        })?;
        self.read(&scope, |options| {
            reject_custom(
                options,
                &[LOGIN_HANDLER, CLIENT_HANDLER, "sasl.login.class"],
                NO_CLASSES,
            )?;
            SaslClient::with_password(name, module)
        })
    }

    /// The login modules for a listener and mechanism, from the properties or else the JAAS file.
    fn login_modules(&mut self, scope: [&str; 2]) -> Result<Vec<LoginModule>, ConfigError> {
        let inline = self.entry(&scope, jaas::KEY);
        let modules = self.read(&scope, |options| {
            let modules = match inline {
                Some(_) => vec![
                    jaas::parse_inline(options.require(jaas::KEY)?)
                        .map_err(|message| Invalid::new(jaas::KEY, message))?,
                ],
                None => jaas::load_server(&self.env, scope[0])?,
            };
            match modules
                .iter()
                .find(|module| ![PLAIN_MODULE, SCRAM_MODULE].contains(&&*module.class))
            {
                Some(module) => Err(module.invalid(format!(
                    "unsupported login module {}: use {PLAIN_MODULE} or {SCRAM_MODULE}",
                    module.class
                ))),
                None => Ok(modules),
            }
        })?;
        let key = inline.map_or(jaas::FILE_PROPERTY, |entry| &entry.key);
        for module in &modules {
            let is_user =
                |option: &str| module.class == PLAIN_MODULE && option.starts_with("user_");
            let ignored = module.options.unused().filter(|option| {
                !is_user(option) && !["username", "password", "tokenauth"].contains(option)
            });
            self.ignored_jaas_options
                .extend(ignored.map(|option| (key.to_owned(), option.to_owned())));
        }
        Ok(modules)
    }

    fn jaas_error(&self, scope: [&str; 2], missing: &str) -> ConfigError {
        let what =
            format!("this key, or the KafkaServer section of the JAAS file, must have {missing}");
        config_error(self.properties, &(prefix(&scope) + jaas::KEY), what)
    }

    /// Looks up `key` under the `listener.name.` prefix for `scope`, which names a listener and
    /// optionally a SASL mechanism. Does not fall back to a less specific prefix.
    fn entry(&self, scope: &[&str], key: &str) -> Option<&'a Property> {
        self.properties.get(&(prefix(scope) + key))
    }

    /// Calls `read` with the effective settings for a node, listener or SASL mechanism. `scope` is
    /// `[]`, `[listener]` or `[listener, mechanism]` respectively. An error names the full property
    /// that has the invalid value, including any `listener.name.` prefix.
    fn read<T>(
        &self,
        scope: &[&str],
        read: impl FnOnce(&Options) -> Result<T, Invalid>,
    ) -> Result<T, ConfigError> {
        let listener = &scope[..scope.len().min(1)];
        let result = self.options.scoped(&prefix(listener), |options| {
            options.scoped(&prefix(scope), read)
        });
        check_resolved(self.properties, &self.options)?;
        result.map_err(|Invalid { key, message }| {
            match (
                self.entry(scope, key).or(self.entry(listener, key)),
                listener,
            ) {
                (Some(entry), _) => config_error(self.properties, &entry.key, message),
                (None, [name]) => {
                    config_error(self.properties, key, format!("{message} (listener {name})"))
                }
                (None, _) => config_error(self.properties, key, message),
            }
        })
    }
}

fn prefix(scope: &[&str]) -> String {
    match scope {
        [] => String::new(),
        _ => format!("listener.name.{}.", scope.join(".").to_lowercase()),
    }
}

fn supported_mechanism(key: &'static str, name: &str) -> Result<&'static str, Invalid> {
    let known = PASSWORD_MECHANISMS.iter().find(|known| **known == name);
    known.copied().ok_or_else(|| {
        Invalid::new(key, "must be set to PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512; klamm's nodes support no other mechanism")
    })
}
