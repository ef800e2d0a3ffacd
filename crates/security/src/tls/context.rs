//! The `ssl.*` settings that mean the same on both sides of a connection.

use openssl::error::ErrorStack;
use openssl::ssl::{SslContextBuilder, SslMethod, SslMode, SslVersion, cipher_name};
use openssl::x509::X509;
use openssl::x509::verify::X509VerifyFlags;

use super::reason;
use super::stores::{self, Identity};
use crate::environment::Environment;
use crate::error::Invalid;
use crate::options::Options;

const PROTOCOLS: &str = "ssl.enabled.protocols";
const CIPHER_SUITES: &str = "ssl.cipher.suites";

/// Builds an OpenSSL context with the configured protocol versions, cipher suites and key store.
/// It trusts the system's roots if `trusted` is `None`.
pub(super) fn builder(
    method: SslMethod,
    options: &Options,
    trusted: Option<Vec<X509>>,
) -> Result<SslContextBuilder, Invalid> {
    options.reject(
        &["ssl.engine.factory.class"],
        "klamm cannot load Java classes",
    )?;
    let mut context = SslContextBuilder::new(method).map_err(rejected("security.protocol"))?;
    // Non-blocking writes are retried from a different address.
    context.set_mode(SslMode::ACCEPT_MOVING_WRITE_BUFFER | SslMode::ENABLE_PARTIAL_WRITE);
    // Java's minimum of 1,024-bit RSA, whatever default this OpenSSL was built with.
    context.set_security_level(1);
    set_protocols(&mut context, options)?;

    set_trust(&mut context, trusted).map_err(rejected("ssl.truststore.location"))?;
    if let Some(identity) = stores::identity(options)? {
        set_identity(&mut context, &identity).map_err(rejected(identity.origin))?;
    }
    Ok(context)
}

fn set_protocols(context: &mut SslContextBuilder, options: &Options) -> Result<(), Invalid> {
    let enabled: Vec<_> = list(options.get(PROTOCOLS).unwrap_or("TLSv1.2,TLSv1.3")).collect();
    // Old files list obsolete versions, which the JDK accepts and never negotiates.
    let known = [
        "SSLv2Hello",
        "SSLv3",
        "TLSv1",
        "TLSv1.1",
        "TLSv1.2",
        "TLSv1.3",
    ];
    if !enabled.iter().all(|name| known.contains(name)) {
        return Err(Invalid::new(
            PROTOCOLS,
            "unknown protocol; use TLSv1.2 and TLSv1.3",
        ));
    }
    let newest = options.one_of("ssl.protocol", &["TLSv1.3", "TLSv1.2", "TLS", "SSL"])?;
    let mut tls12 = enabled.contains(&"TLSv1.2");
    let mut tls13 = enabled.contains(&"TLSv1.3") && newest != Some("TLSv1.2");

    if let Some(suites) = options.get(CIPHER_SUITES) {
        let (mut for_tls12, mut for_tls13) = (Vec::new(), Vec::new());
        for suite in list(suites) {
            match (!suite.contains('\0')).then(|| cipher_name(suite)) {
                None | Some("(NONE)") => {
                    // The text after '=' belongs to another property, and may be secret.
                    let suite = suite.split_once('=').map_or(suite, |(name, _)| name);
                    return Err(Invalid::new(
                        CIPHER_SUITES,
                        format!("unsupported cipher suite {suite:?}"),
                    ));
                }
                Some(name) if suite.contains("_WITH_") => for_tls12.push(name),
                Some(name) => for_tls13.push(name),
            }
        }
        tls12 &= !for_tls12.is_empty();
        tls13 &= !for_tls13.is_empty();
        if tls12 {
            let names = for_tls12.join(":") + ":!aNULL:!eNULL";
            context
                .set_cipher_list(&names)
                .map_err(rejected(CIPHER_SUITES))?;
        }
        if tls13 {
            context
                .set_ciphersuites(&for_tls13.join(":"))
                .map_err(rejected(CIPHER_SUITES))?;
        }
    }

    let (min, max) = match (tls12, tls13) {
        (true, true) => (SslVersion::TLS1_2, SslVersion::TLS1_3),
        (true, false) => (SslVersion::TLS1_2, SslVersion::TLS1_2),
        (false, true) => (SslVersion::TLS1_3, SslVersion::TLS1_3),
        (false, false) => {
            let message = "TLSv1.2 or TLSv1.3 must be enabled, and allowed by ssl.protocol and ssl.cipher.suites";
            return Err(Invalid::new(PROTOCOLS, message));
        }
    };
    context
        .set_min_proto_version(Some(min))
        .and_then(|()| context.set_max_proto_version(Some(max)))
        .map_err(rejected(PROTOCOLS))
}

/// Loads the trust store that the options or `KAFKA_OPTS` name, if any.
pub(super) fn trust_store(
    options: &Options,
    env: &Environment,
) -> Result<Option<Vec<X509>>, Invalid> {
    match stores::trusted(options)? {
        None => jvm_trust_store(env),
        configured => Ok(configured),
    }
}

/// The JVM-wide trust store, if `KAFKA_OPTS` names one.
fn jvm_trust_store(env: &Environment) -> Result<Option<Vec<X509>>, Invalid> {
    const PROPERTY: &str = "javax.net.ssl.trustStore";
    let options = [
        ("ssl.truststore.location", PROPERTY),
        (
            "ssl.truststore.password",
            "javax.net.ssl.trustStorePassword",
        ),
    ]
    .into_iter()
    .filter_map(|(key, property)| Some((key, env.java_property(property)?)));
    stores::trusted(&options.collect()).map_err(|invalid| Invalid::new(PROPERTY, invalid.message))
}

fn set_trust(
    context: &mut SslContextBuilder,
    trusted: Option<Vec<X509>>,
) -> Result<(), ErrorStack> {
    // Java treats every trusted certificate as an anchor, including intermediates and leaves.
    context
        .verify_param_mut()
        .set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
    if let Some(trusted) = trusted {
        return trusted
            .into_iter()
            .try_for_each(|certificate| context.cert_store_mut().add_cert(certificate));
    }
    // A vendored OpenSSL does not know where this system keeps its roots.
    let roots = openssl_probe::probe();
    tracing::debug!(file = ?roots.cert_file, directories = ?roots.cert_dir, "using the system's root certificates");
    // The bindings panic on paths that are not Unicode.
    if let Some(file) = roots.cert_file.filter(|path| path.to_str().is_some()) {
        context.set_ca_file(file)?;
    }
    let mut directories = roots.cert_dir.iter().filter(|path| path.to_str().is_some());
    directories.try_for_each(|directory| context.load_verify_locations(None, Some(directory)))
}

fn set_identity(context: &mut SslContextBuilder, identity: &Identity) -> Result<(), ErrorStack> {
    context.set_certificate(&identity.leaf)?;
    context.set_private_key(&identity.key)?;
    identity
        .issuers
        .iter()
        .try_for_each(|issuer| context.add_extra_chain_cert(issuer.clone()))
}

fn list(value: &str) -> impl Iterator<Item = &str> {
    value
        .split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
}

pub(super) fn rejected(key: &'static str) -> impl Fn(ErrorStack) -> Invalid {
    move |error| Invalid::new(key, format!("rejected by OpenSSL: {}", reason(&error)))
}
