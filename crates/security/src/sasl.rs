//! SASL mechanisms, and their selection from Kafka's properties.
//!
//! Java class names act as switches: a known class selects the equivalent built-in behavior, and
//! any other is rejected.

pub(crate) mod gssapi;
mod iam;
pub(crate) mod oauth;
mod plain;
pub(crate) mod scram;

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use crate::SecurityError;
use crate::encoding::as_latin1;
use crate::environment::Environment;
use crate::error::Invalid;
use crate::jaas::LoginModule;
use crate::options::Options;

const MECHANISM: &str = "sasl.mechanism";
pub(crate) const LOGIN_HANDLER: &str = "sasl.login.callback.handler.class";
pub(crate) const CLIENT_HANDLER: &str = "sasl.client.callback.handler.class";
const UNKNOWN_CLASS: &str =
    "klamm cannot load Java classes, and has no built-in equivalent of this one for the mechanism";

pub(crate) const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
pub(crate) const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";

/// Each login module, with the mechanisms that can use its credentials.
const LOGIN_MODULES: &[(&str, &[&str])] = &[
    (PLAIN_MODULE, PASSWORD_MECHANISMS),
    (SCRAM_MODULE, PASSWORD_MECHANISMS),
    (
        "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule",
        &["OAUTHBEARER"],
    ),
    ("com.sun.security.auth.module.Krb5LoginModule", &["GSSAPI"]),
    (
        "software.amazon.msk.auth.iam.IAMLoginModule",
        &["AWS_MSK_IAM"],
    ),
];
pub(crate) const PASSWORD_MECHANISMS: &[&str] = &["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"];

/// The client side of one SASL authentication: a sequence of challenges and responses.
pub trait SaslExchange: Send {
    /// Takes the server's last message, which is empty in the first call. Returns the next message
    /// to send, or `None` once authentication is complete. May block.
    fn step(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, SecurityError>;
}

/// A mechanism with its credentials.
trait Mechanism: Send + Sync {
    fn start(&self, host: &str) -> Result<Box<dyn SaslExchange>, SecurityError>;

    /// The troubleshooting advice for the error message when the server rejects the credentials.
    fn advice(&self) -> &'static str {
        "check the username and password in sasl.jaas.config, or sasl.username and sasl.password"
    }
}

/// A client's SASL mechanism and credentials. Clones share cached tokens.
#[derive(Clone)]
pub struct SaslClient {
    name: &'static str,
    /// The mechanism with each reading of the credentials. Only non-ASCII ones have two.
    variants: Arc<[Box<dyn Mechanism>]>,
    /// The index of the variant that this value uses.
    selected: usize,
    /// The index of the variant that a server last accepted.
    last_accepted: Arc<AtomicUsize>,
}

impl SaslClient {
    /// Creates a client from the first of `modules` that supports the mechanism. Kerberos tries
    /// all that do.
    pub(crate) fn new(
        options: &Options,
        modules: &[LoginModule],
        env: &Environment,
    ) -> Result<Self, Invalid> {
        let is_usable = |module: &&LoginModule| mechanism_name(options, module).is_ok();
        let usable: Vec<_> = modules.iter().filter(is_usable).collect();
        let module = usable.first().copied().unwrap_or(&modules[0]);
        let name = mechanism_name(options, module)?;
        let variants: Vec<Box<dyn Mechanism>> = match name {
            _ if PASSWORD_MECHANISMS.contains(&name) => password_variants(name, module)?,
            "GSSAPI" => vec![Box::new(gssapi::Kerberos::new(options, &usable, env)?)],
            "OAUTHBEARER" if options.get(LOGIN_HANDLER) != Some(iam::OAUTH_HANDLER) => {
                vec![Box::new(oauth::OAuth::new(options, module, env)?)]
            }
            _ => vec![Box::new(iam::Iam::new(name, options, module, env)?)],
        };
        // A mechanism reads the class settings for which it knows a class.
        for key in [LOGIN_HANDLER, CLIENT_HANDLER, "sasl.login.class"] {
            if !options.is_used(key) {
                crate::classes::reject_custom(options, &[key], UNKNOWN_CLASS)?;
            }
        }
        Ok(Self::with_variants(name, variants))
    }

    /// Creates a client for one of [`PASSWORD_MECHANISMS`].
    pub(crate) fn with_password(name: &'static str, module: &LoginModule) -> Result<Self, Invalid> {
        Ok(Self::with_variants(name, password_variants(name, module)?))
    }

    fn with_variants(name: &'static str, variants: Vec<Box<dyn Mechanism>>) -> Self {
        Self {
            name,
            variants: variants.into(),
            selected: 0,
            last_accepted: Arc::default(),
        }
    }

    /// The clients to try in turn, each on a new connection, while the server rejects them. There
    /// are two if the username or password is not ASCII, because Kafka decodes its properties files
    /// differently.
    pub fn attempts(&self) -> Vec<Self> {
        let (first, count) = (
            self.last_accepted.load(Ordering::Relaxed),
            self.variants.len(),
        );
        let attempt = |index| Self {
            selected: index % count,
            ..self.clone()
        };
        (first..first + count).map(attempt).collect()
    }

    /// Makes this client the first of later [`attempts`](Self::attempts).
    pub fn record_success(&self) {
        self.last_accepted.store(self.selected, Ordering::Relaxed);
    }

    /// The value of `sasl.mechanism`.
    pub fn mechanism(&self) -> &'static str {
        self.name
    }

    /// Starts an authentication with `host`. Blocks if it has to fetch a token or credentials.
    pub fn start(&self, host: &str) -> Result<Box<dyn SaslExchange>, SecurityError> {
        self.variants[self.selected].start(host)
    }

    /// Builds the error for credentials that the server rejected. `message` is the server's error
    /// message.
    pub fn rejection(&self, message: &str) -> SecurityError {
        let report = format!(
            "the server rejected the {} credentials ({message:?})",
            self.name
        );
        // Amazon MSK reports its connection rate limit as an authentication failure.
        if message.contains("Too many connects") {
            return SecurityError::Unavailable(report);
        }
        let advice = self.variants[self.selected].advice();
        SecurityError::Authentication(format!("{report}; {advice}"))
    }
}

impl fmt::Debug for SaslClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SaslClient")
            .field("mechanism", &self.name)
            .finish_non_exhaustive()
    }
}

/// Builds one of [`PASSWORD_MECHANISMS`] with the credentials as klamm reads them, and as Kafka
/// does if that differs.
fn password_variants(name: &str, module: &LoginModule) -> Result<Vec<Box<dyn Mechanism>>, Invalid> {
    let build = |jaas: &Options| -> Result<Box<dyn Mechanism>, Invalid> {
        Ok(match scram::ScramHash::of_mechanism(name) {
            Some(hash) => Box::new(scram::Scram::new(hash, jaas)?),
            None => Box::new(plain::Plain::new(jaas)?),
        })
    };
    module.read(|jaas| {
        let mut variants = vec![build(jaas)?];
        let credentials = [
            ("username", jaas.require("username")?),
            ("password", jaas.require("password")?),
        ];
        if credentials.iter().any(|(_, value)| !value.is_ascii()) {
            let latin1 = credentials.map(|(key, value)| (key, as_latin1(value)));
            variants.push(build(&latin1.into_iter().collect())?);
        }
        Ok(variants)
    })
}

fn mechanism_name(options: &Options, module: &LoginModule) -> Result<&'static str, Invalid> {
    let class = &module.class;
    let Some((_, mechanisms)) = LOGIN_MODULES.iter().find(|(known, _)| known == class) else {
        return Err(module.invalid(format!(
            "unsupported login module {class}: klamm cannot load Java classes"
        )));
    };
    let name = options.raw(MECHANISM).unwrap_or("GSSAPI");
    mechanisms
        .iter()
        .copied()
        .find(|&known| known == name)
        .ok_or_else(|| {
            Invalid::new(
                MECHANISM,
                format!("the value must be {} for {class}", mechanisms.join(" or ")),
            )
        })
}

/// Fails if `key` names a class that is not in `known`.
fn check_class(options: &Options, key: &'static str, known: &[&str]) -> Result<(), Invalid> {
    match options.get(key) {
        Some(class) if !known.contains(&class) => Err(Invalid::new(key, UNKNOWN_CLASS)),
        _ => Ok(()),
    }
}

/// An exchange of one message, which the server accepts or rejects with an error code.
struct SingleMessage(Option<Vec<u8>>);

impl SaslExchange for SingleMessage {
    fn step(&mut self, _: &[u8]) -> Result<Option<Vec<u8>>, SecurityError> {
        Ok(self.0.take())
    }
}

/// A fetched credential that connections share until it is due for a refresh.
struct Cache<T>(Mutex<Option<(T, Instant)>>);

impl<T: Clone> Cache<T> {
    fn new() -> Self {
        Self(Mutex::new(None))
    }

    /// Returns the cached credential, or calls `fetch` if it is missing or due for a refresh.
    /// `fetch` returns a value and how long to reuse it. Concurrent callers wait for one fetch.
    fn fresh(
        &self,
        fetch: impl FnOnce() -> Result<(T, Duration), SecurityError>,
    ) -> Result<T, SecurityError> {
        let mut cached = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        if let Some((value, _)) = cached.as_ref().filter(|(_, refresh_at)| now < *refresh_at) {
            return Ok(value.clone());
        }
        let (value, reuse) = fetch()?;
        *cached = now
            .checked_add(reuse)
            .map(|refresh_at| (value.clone(), refresh_at));
        Ok(value)
    }
}

pub(crate) fn unix_time() -> u64 {
    SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_credential_is_reused_until_its_refresh_time() {
        let cache = Cache::new();
        let fetch = |value: u8, seconds| cache.fresh(|| Ok((value, Duration::from_secs(seconds))));
        assert_eq!(
            [fetch(1, 0), fetch(2, 86_400), fetch(3, 0)],
            [Ok(1), Ok(2), Ok(2)]
        );
    }

    #[test]
    fn oauth_token_lifetime_is_the_shorter_of_the_exp_claim_and_expires_in() {
        // The claims are {"exp":100}.
        let body = br#"{"access_token":"e30.eyJleHAiOjEwMH0.","expires_in":60}"#;
        for (now, seconds) in [(0, 60), (90, 10), (200, 0)] {
            let (_, lifetime) =
                oauth::parse_token_response(200, body, now).expect("token response should parse");
            assert_eq!(lifetime.as_secs(), seconds);
        }
    }
}
