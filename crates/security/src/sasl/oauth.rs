//! OAUTHBEARER (RFC 7628), with the token sources of Kafka's and Strimzi's login handlers.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use serde_json::{Map, Value};

use super::{Cache, LOGIN_HANDLER, Mechanism, SaslExchange, UNKNOWN_CLASS, check_class, unix_time};
use crate::environment::Environment;
use crate::error::Invalid;
use crate::http::{self, Endpoint};
use crate::jaas::LoginModule;
use crate::options::Options;
use crate::{SecurityError, files};

const ENDPOINT_URL: &str = "sasl.oauthbearer.token.endpoint.url";
const ADVICE: &str =
    "check the token's expiry, audience and scope, and the extensions in sasl.jaas.config";
const UNSUPPORTED_GRANT: &str =
    "this OAuth flow is not supported; use a client secret or a token file";

pub(super) struct OAuth {
    source: TokenSource,
    /// SASL extensions (KIP-342), encoded for the initial response.
    extensions: String,
}

enum TokenSource {
    Endpoint(Box<ClientCredentials>),
    /// A token file, read for every authentication so that a rotated token is picked up.
    File(String),
    Fixed(String),
    /// Kafka's unsigned tokens for development.
    Unsecured {
        claims: Map<String, Value>,
        lifetime_seconds: u32,
    },
}

impl OAuth {
    pub(super) fn new(
        options: &Options,
        module: &LoginModule,
        env: &Environment,
    ) -> Result<Self, Invalid> {
        let (source, extension_prefix) = match options.get(LOGIN_HANDLER) {
            Some(
                "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler"
                | "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerLoginCallbackHandler",
            ) => (kafka_source(options, module, env)?, "extension_"),
            Some("io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler") => (
                module.read(|jaas| strimzi_source(jaas, env))?,
                "oauth.sasl.extension.",
            ),
            Some(_) => {
                let message = format!(
                    "{UNKNOWN_CLASS}; write the token to a file, and use Kafka's OAuthBearerLoginCallbackHandler \
                     with {ENDPOINT_URL}=file:PATH"
                );
                return Err(Invalid::new(LOGIN_HANDLER, message));
            }
            None => (unsecured_source(module)?, "unsecuredLoginExtension_"),
        };
        let mut extensions = String::new();
        for (name, value) in module.options.with_prefix(extension_prefix) {
            let name_is_valid =
                !matches!(name, "" | "auth") && name.bytes().all(|byte| byte.is_ascii_alphabetic());
            if !name_is_valid || !value.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
                return Err(module.invalid(format!(
                    "extension {name:?} must have a letters-only name that is not \"auth\", and a printable ASCII value"
                )));
            }
            extensions.extend([name, "=", value, "\x01"]);
        }
        Ok(Self { source, extensions })
    }
}

fn kafka_source(
    options: &Options,
    module: &LoginModule,
    env: &Environment,
) -> Result<TokenSource, Invalid> {
    check_class(
        options,
        "sasl.oauthbearer.jwt.retriever.class",
        &[
            "org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever",
            "org.apache.kafka.common.security.oauthbearer.ClientCredentialsJwtRetriever",
            "org.apache.kafka.common.security.oauthbearer.FileJwtRetriever",
        ],
    )?;
    options.reject(
        &[
            "sasl.oauthbearer.assertion.file",
            "sasl.oauthbearer.assertion.private.key.file",
        ],
        UNSUPPORTED_GRANT,
    )?;
    let url = options.require(ENDPOINT_URL)?;
    if let Some(path) = url.strip_prefix("file:") {
        return Ok(TokenSource::File(
            path.strip_prefix("//").unwrap_or(path).to_owned(),
        ));
    }
    let mut endpoint = Endpoint::new(url, &module.options, env)
        .map_err(|message| Invalid::new(ENDPOINT_URL, message))?;
    endpoint.set_timeouts(
        options,
        [
            "sasl.login.connect.timeout.ms",
            "sasl.login.read.timeout.ms",
        ],
        Duration::from_millis(1),
    )?;
    let encode = options.flag("sasl.oauthbearer.header.urlencode", false)?;
    let credential = |property, option| {
        let value = options
            .get(property)
            .map_or_else(|| module.read(|jaas| jaas.require(option)), Ok)?;
        Ok::<_, Invalid>(if encode {
            http::percent_encode(value)
        } else {
            value.to_owned()
        })
    };
    let id = credential("sasl.oauthbearer.client.credentials.client.id", "clientId")?;
    let secret = credential(
        "sasl.oauthbearer.client.credentials.client.secret",
        "clientSecret",
    )?;
    let scope = options
        .get("sasl.oauthbearer.scope")
        .or_else(|| module.options.get("scope"));
    // Kafka sends the scope as written by default, so it may be encoded already.
    let scope = scope.map(str::trim).map(|scope| {
        if encode {
            http::percent_encode(scope)
        } else {
            scope.replace(' ', "%20")
        }
    });
    Ok(ClientCredentials::source(
        endpoint, &id, &secret, scope, None,
    ))
}

fn strimzi_source(jaas: &Options, env: &Environment) -> Result<TokenSource, Invalid> {
    const URI: &str = "oauth.token.endpoint.uri";
    if let Some(path) = jaas.owned("oauth.access.token.location") {
        return Ok(TokenSource::File(path));
    }
    if let Some(token) = jaas.owned("oauth.access.token") {
        return Ok(TokenSource::Fixed(token));
    }
    let other_flows = [
        "oauth.refresh.token",
        "oauth.refresh.token.location",
        "oauth.client.assertion",
        "oauth.client.assertion.location",
        "oauth.password.grant.username",
    ];
    jaas.reject(&other_flows, UNSUPPORTED_GRANT)?;
    let url = jaas.require(URI)?;
    let mut endpoint = jaas
        .scoped("oauth.", |tls| Endpoint::new(url, tls, env))
        .map_err(|message| Invalid::new(URI, message))?;
    if jaas.one_of(
        "oauth.ssl.endpoint.identification.algorithm",
        &["https", ""],
    )? == Some("")
    {
        endpoint.skip_host_check();
    }
    endpoint.set_timeouts(
        jaas,
        [
            "oauth.connect.timeout.seconds",
            "oauth.read.timeout.seconds",
        ],
        Duration::from_secs(1),
    )?;
    let (id, secret) = (
        jaas.require("oauth.client.id")?,
        jaas.require("oauth.client.secret")?,
    );
    Ok(ClientCredentials::source(
        endpoint,
        id,
        secret,
        jaas.get("oauth.scope").map(http::percent_encode),
        jaas.get("oauth.audience").map(http::percent_encode),
    ))
}

fn unsecured_source(module: &LoginModule) -> Result<TokenSource, Invalid> {
    let mut claims = Map::new();
    for (name, value) in module.options.with_prefix("unsecuredLoginStringClaim_") {
        claims.insert(name.into(), Value::String(value.into()));
    }
    if claims.is_empty() {
        return Err(Invalid::new(
            LOGIN_HANDLER,
            "OAUTHBEARER requires this property, or the JAAS option unsecuredLoginStringClaim_sub",
        ));
    }
    for (name, value) in module.options.with_prefix("unsecuredLoginNumberClaim_") {
        let number = serde_json::from_str::<f64>(value)
            .map_err(|_| module.invalid(format!("claim {name} must be a number")))?;
        claims.insert(name.into(), number.into());
    }
    for (name, value) in module.options.with_prefix("unsecuredLoginListClaim_") {
        // The first character is the delimiter.
        let items = value.split(|c| value.starts_with(c)).skip(1);
        claims.insert(
            name.into(),
            Value::Array(items.map(|item| Value::String(item.into())).collect()),
        );
    }
    let lifetime_seconds = module
        .read(|jaas| jaas.positive("unsecuredLoginLifetimeSeconds"))?
        .unwrap_or(3600);
    Ok(TokenSource::Unsecured {
        claims,
        lifetime_seconds,
    })
}

impl Mechanism for OAuth {
    fn start(&self, _: &str) -> Result<Box<dyn SaslExchange>, SecurityError> {
        let token = match &self.source {
            TokenSource::Endpoint(grant) => grant.token.fresh(|| grant.fetch())?,
            TokenSource::File(path) => files::read_text(path).map_err(SecurityError::Login)?,
            TokenSource::Fixed(token) => token.clone(),
            TokenSource::Unsecured {
                claims,
                lifetime_seconds,
            } => {
                let (mut claims, now) = (claims.clone(), unix_time());
                for (name, time) in [("iat", now), ("exp", now + u64::from(*lifetime_seconds))] {
                    claims.insert(name.into(), time.into());
                }
                [r#"{"alg":"none"}"#, &Value::Object(claims).to_string(), ""]
                    .map(|part| BASE64_URL_SAFE_NO_PAD.encode(part))
                    .join(".")
            }
        };
        exchange(token.trim(), &self.extensions)
    }

    fn advice(&self) -> &'static str {
        ADVICE
    }
}

/// The client credentials grant (RFC 6749, section 4.4).
struct ClientCredentials {
    endpoint: Endpoint,
    authorization: String,
    form: String,
    token: Cache<String>,
}

impl ClientCredentials {
    /// `scope` and `audience` must be URL-encoded.
    fn source(
        endpoint: Endpoint,
        id: &str,
        secret: &str,
        scope: Option<String>,
        audience: Option<String>,
    ) -> TokenSource {
        let mut form = "grant_type=client_credentials".to_owned();
        form.extend(scope.map(|scope| format!("&scope={scope}")));
        form.extend(audience.map(|audience| format!("&audience={audience}")));
        TokenSource::Endpoint(Box::new(Self {
            endpoint,
            authorization: format!("Basic {}", BASE64_STANDARD.encode(format!("{id}:{secret}"))),
            form,
            token: Cache::new(),
        }))
    }

    fn fetch(&self) -> Result<(String, Duration), SecurityError> {
        let response = self.endpoint.send(
            "POST",
            "",
            &[
                ("Accept", "application/json"),
                ("Authorization", &self.authorization),
            ],
            &self.form,
        )?;
        let (token, lifetime) = parse_token_response(response.status, &response.body, unix_time())?;
        // Refreshed before connections re-authenticate, which they do at 85% of their session.
        Ok((token, lifetime / 5 * 4))
    }
}

/// Extracts the token and its remaining lifetime from a token endpoint's response. The lifetime is
/// zero if it is unknown.
pub fn parse_token_response(
    status: u16,
    body: &[u8],
    unix_time: u64,
) -> Result<(String, Duration), SecurityError> {
    let json = parse_json(body);
    let token = json["access_token"].as_str().or(json["id_token"].as_str());
    let (200..300, Some(token)) = (status, token) else {
        // Only the error code is shown, because a description may echo the secret.
        let code = json["error"].as_str().unwrap_or("no access_token");
        return Err(SecurityError::Login(format!(
            "the token endpoint returned HTTP {status} ({}); check {ENDPOINT_URL}, the client ID, the client secret and the scope",
            code.escape_debug()
        )));
    };
    let until_expiry = jwt_expiry(token).map(|expiry| expiry.saturating_sub(unix_time));
    let seconds = until_expiry
        .into_iter()
        .chain(json["expires_in"].as_u64())
        .min();
    Ok((token.to_owned(), Duration::from_secs(seconds.unwrap_or(0))))
}

fn jwt_expiry(token: &str) -> Option<u64> {
    let claims = BASE64_URL_SAFE_NO_PAD
        .decode(token.split('.').nth(1)?)
        .ok()?;
    parse_json(&claims)["exp"].as_u64()
}

pub(super) fn exchange(
    token: &str,
    extensions: &str,
) -> Result<Box<dyn SaslExchange>, SecurityError> {
    if token.is_empty()
        || !token
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-._~+/=".contains(&byte))
    {
        return Err(SecurityError::Login(format!(
            "the bearer token is empty or malformed; check {ENDPOINT_URL}"
        )));
    }
    Ok(Box::new(Exchange(Some(
        format!("n,,\x01auth=Bearer {token}\x01{extensions}\x01").into(),
    ))))
}

struct Exchange(Option<Vec<u8>>);

impl SaslExchange for Exchange {
    fn step(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, SecurityError> {
        // The server sends a challenge only to report an error.
        if challenge.is_empty() {
            return Ok(self.0.take());
        }
        let error = parse_json(challenge);
        let status = error["status"]
            .as_str()
            .unwrap_or("no status")
            .escape_debug();
        Err(SecurityError::Authentication(format!(
            "the server rejected the bearer token ({status}); {ADVICE}"
        )))
    }
}

/// Parses a response. Anything but JSON becomes `null`, which has no fields.
fn parse_json(bytes: &[u8]) -> Value {
    serde_json::from_slice(bytes).unwrap_or_default()
}
