//! GSSAPI (RFC 4752): Kerberos with a keytab or a ticket cache.

use std::sync::{Mutex, PoisonError};

use klamm_gssapi::{Context, CredentialSource};

use super::{MECHANISM, Mechanism, SaslExchange};
use crate::SecurityError;
use crate::environment::Environment;
use crate::error::Invalid;
use crate::jaas::LoginModule;
use crate::options::Options;

const SERVICE_NAME: &str = "sasl.kerberos.service.name";
const KRB5_PROPERTY: &str = "java.security.krb5.conf";
const ADVICE: &str =
    "check sasl.kerberos.service.name, krb5.conf, and the principal and keyTab in sasl.jaas.config";

/// Returns the path that the caller must set as the `KRB5_CONFIG` environment variable, or `None`
/// if no change is needed. `KAFKA_OPTS` can name a `krb5.conf`, but the system's Kerberos library
/// finds it only through `KRB5_CONFIG`. This crate does not set the variable, because that is
/// unsafe in a multi-threaded process.
pub fn required_krb5_config() -> Option<String> {
    conflicting_config(&Environment::of_process()).map(str::to_owned)
}

fn conflicting_config(env: &Environment) -> Option<&str> {
    let current = env.variable("KRB5_CONFIG").unwrap_or("/etc/krb5.conf");
    env.java_property(KRB5_PROPERTY)
        .filter(|&path| !path.is_empty() && path != current)
}

pub(super) struct Kerberos {
    service: String,
    /// The Kerberos credential sources with their principals, tried in order. They are locked
    /// during a login, so that concurrent connections share one ticket.
    sources: Mutex<Vec<(CredentialSource, Option<String>)>>,
}

impl Kerberos {
    pub(super) fn new(
        options: &Options,
        modules: &[&LoginModule],
        env: &Environment,
    ) -> Result<Self, Invalid> {
        // A static musl binary has no dynamic loader for the Kerberos library.
        if cfg!(all(target_env = "musl", target_feature = "crt-static")) {
            return Err(Invalid::new(
                MECHANISM,
                "this static build does not support Kerberos (GSSAPI); \
                 use the glibc build (linux-gnu), or another mechanism",
            ));
        }
        if let Some(path) = conflicting_config(env) {
            return Err(Invalid::new(
                KRB5_PROPERTY,
                format!("set KRB5_CONFIG={path} in the environment too"),
            ));
        }
        let in_jaas = modules
            .iter()
            .find_map(|module| module.options.get("serviceName"));
        let service = match (in_jaas, options.get(SERVICE_NAME)) {
            (Some(jaas), Some(property)) if jaas != property => {
                return Err(Invalid::new(
                    SERVICE_NAME,
                    "the value must equal the JAAS option serviceName",
                ));
            }
            (Some(service), _) => service,
            (None, _) => options.require(SERVICE_NAME)?,
        };
        let mut all_sources = Vec::new();
        for module in modules {
            for source in module.read(sources)? {
                all_sources.push((source, module.options.owned("principal")));
            }
        }
        Ok(Self {
            service: service.to_owned(),
            sources: Mutex::new(all_sources),
        })
    }
}

fn sources(jaas: &Options) -> Result<Vec<CredentialSource>, Invalid> {
    // These control JVM internals, and have no effect on the authentication itself.
    for key in ["storeKey", "doNotPrompt", "refreshKrb5Config"] {
        jaas.flag(key, false)?;
    }
    let mut sources = Vec::new();
    if jaas.flag("useTicketCache", false)? {
        sources.push(CredentialSource::TicketCache(jaas.owned("ticketCache")));
    }
    // Java turns to the keytab only if the cache is empty, so it may then be incomplete.
    let has_keytab = || jaas.get("principal").is_some() && jaas.get("keyTab").is_some();
    if jaas.flag("useKeyTab", false)? && (sources.is_empty() || has_keytab()) {
        jaas.require("principal")?;
        let path = jaas
            .require("keyTab")?
            .trim_start_matches("file:")
            .trim_start_matches("FILE:");
        if sources.is_empty()
            && let Err(error) = std::fs::File::open(path)
        {
            return Err(Invalid::new(
                "keyTab",
                format!("failed to read the file: {error}"),
            ));
        }
        sources.push(CredentialSource::Keytab(path.to_owned()));
    }
    if sources.is_empty() {
        return Err(Invalid::new(
            "useKeyTab",
            "either useKeyTab or useTicketCache must be true",
        ));
    }
    Ok(sources)
}

impl Mechanism for Kerberos {
    fn start(&self, host: &str) -> Result<Box<dyn SaslExchange>, SecurityError> {
        let target = format!("{}@{host}", self.service);
        let mut failures = Vec::new();
        for (source, principal) in self
            .sources
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .iter()
        {
            tracing::debug!(service = target, "requesting a Kerberos service ticket");
            match Context::initiate(source, principal.as_deref(), &target) {
                Ok((context, token)) => {
                    return Ok(Box::new(Exchange {
                        context,
                        first_token: Some(token),
                        is_complete: false,
                    }));
                }
                Err(error) => failures.push(error.to_string()),
            }
        }
        Err(SecurityError::Login(format!(
            "no Kerberos ticket for {target} ({}); {ADVICE}, or run kinit",
            failures.join("; ")
        )))
    }

    fn advice(&self) -> &'static str {
        ADVICE
    }
}

struct Exchange {
    context: Context,
    first_token: Option<Vec<u8>>,
    is_complete: bool,
}

impl SaslExchange for Exchange {
    fn step(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, SecurityError> {
        const NO_SECURITY_LAYER: u8 = 1;
        let failed = |error| SecurityError::Authentication(format!("{error}; {ADVICE}"));
        if self.first_token.is_some() || self.is_complete {
            return Ok(self.first_token.take());
        }
        if !self.context.is_established() {
            return self.context.step(challenge).map(Some).map_err(failed);
        }
        // The server offers a bit mask of security layers and a buffer size.
        let offer = self.context.unwrap_message(challenge).map_err(failed)?;
        if !matches!(offer[..], [layers, _, _, _] if layers & NO_SECURITY_LAYER != 0) {
            return Err(SecurityError::Authentication(
                "the server requires a GSSAPI security layer, which Kafka does not use".into(),
            ));
        }
        self.is_complete = true;
        // Kafka requires the authorization ID to equal the authenticated principal.
        let principal = self.context.initiator().map_err(failed)?;
        let selection = [&[NO_SECURITY_LAYER, 0, 0, 0], &principal[..]].concat();
        self.context
            .wrap_message(&selection)
            .map(Some)
            .map_err(failed)
    }
}
