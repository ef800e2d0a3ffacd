//! The `ssl.*` settings that mean the same on both sides of a connection.

use std::sync::LazyLock;

use openssl::error::ErrorStack;
use openssl::ex_data::Index;
use openssl::ssl::{
    SslContext, SslContextBuilder, SslContextRef, SslMethod, SslMode, SslVersion, cipher_name,
};
use openssl::x509::X509;
use openssl::x509::verify::X509VerifyFlags;

use super::reason;
use super::stores::{self, Identity, Stores};
use crate::classes;
use crate::environment::Environment;
use crate::error::Invalid;
use crate::options::Options;

const PROTOCOLS: &str = "ssl.enabled.protocols";
const CIPHER_SUITES: &str = "ssl.cipher.suites";

/// Where a context keeps its certificate's issuers. `SslContextRef::extra_chain_certs` is no
/// substitute, because it panics if there are none.
static ISSUERS: LazyLock<Option<Index<SslContext, Vec<X509>>>> =
    LazyLock::new(|| SslContext::new_ex_index().ok());

/// One end of a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Client,
    Server,
}

/// Builds an OpenSSL context with the configured protocol versions, cipher suites and key store.
/// It trusts the system's roots if there is no trust store.
pub(super) fn builder(
    side: Side,
    options: &Options,
    stores: Stores,
) -> Result<SslContextBuilder, Invalid> {
    classes::reject_custom(
        options,
        &["ssl.engine.factory.class"],
        "klamm cannot load Java classes",
    )?;
    let method = match side {
        Side::Client => SslMethod::tls_client(),
        Side::Server => SslMethod::tls_server(),
    };
    let mut context = SslContextBuilder::new(method).map_err(rejected("security.protocol"))?;
    // Non-blocking writes are retried from a different address.
    context.set_mode(SslMode::ACCEPT_MOVING_WRITE_BUFFER | SslMode::ENABLE_PARTIAL_WRITE);
    // Java's minimum of 1,024-bit RSA, whatever default this OpenSSL was built with.
    context.set_security_level(1);
    set_protocols(&mut context, side, options)?;

    set_trust(&mut context, stores.trusted).map_err(rejected("ssl.truststore.location"))?;
    if let Some(identity) = stores.identity {
        set_identity(&mut context, &identity).map_err(rejected(identity.origin))?;
    }
    Ok(context)
}

fn set_protocols(
    context: &mut SslContextBuilder,
    side: Side,
    options: &Options,
) -> Result<(), Invalid> {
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
    // As in Java, `ssl.protocol` limits only clients.
    let allows_tls13 = side == Side::Server || newest != Some("TLSv1.2");
    let mut tls13 = enabled.contains(&"TLSv1.3") && allows_tls13;

    if let Some(suites) = options.get(CIPHER_SUITES) {
        let (for_tls12, for_tls13) = cipher_names(suites)?;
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

/// Splits the cipher suites that OpenSSL implements into its names for TLS 1.2 and for TLS 1.3.
/// Java knows further suites, and skipping them never allows more than the list does.
fn cipher_names(suites: &str) -> Result<(Vec<&'static str>, Vec<&'static str>), Invalid> {
    let (mut for_tls12, mut for_tls13) = (Vec::new(), Vec::new());
    for suite in list(suites) {
        if !suite.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
            // The text may belong to another property and be secret, so it is not shown.
            let message = "the value must be a comma-separated list of IANA cipher suite names";
            return Err(Invalid::new(CIPHER_SUITES, message));
        }
        match openssl_name(suite) {
            Some(name) if suite.contains("_WITH_") => for_tls12.push(name),
            Some(name) => for_tls13.push(name),
            None => {}
        }
    }
    if for_tls12.is_empty() && for_tls13.is_empty() {
        let message = "none of these cipher suites is supported";
        return Err(Invalid::new(CIPHER_SUITES, message));
    }
    Ok((for_tls12, for_tls13))
}

fn openssl_name(suite: &str) -> Option<&'static str> {
    let name = (!is_signal(suite)).then(|| cipher_name(suite));
    // OpenSSL also knows the names of TLS 1.2 suites that it was built without.
    let is_available = |name| {
        let context = SslContextBuilder::new(SslMethod::tls());
        context.is_ok_and(|mut context| context.set_cipher_list(name).is_ok())
    };
    name.filter(|&name| name != "(NONE)" && (!suite.contains("_WITH_") || is_available(name)))
}

/// Whether `suite` is a signalling value. OpenSSL decides by itself when to send those.
fn is_signal(suite: &str) -> bool {
    suite.ends_with("_SCSV")
}

/// The warning for a setting in use, if it lists cipher suites that were skipped.
pub(crate) fn cipher_suite_warning(key: &str, value: &str) -> Option<String> {
    if !key.ends_with(CIPHER_SUITES) {
        return None;
    }
    let is_skipped = |suite: &&str| !is_signal(suite) && openssl_name(suite).is_none();
    let skipped = Vec::from_iter(list(value).filter(is_skipped)).join(", ");
    (!skipped.is_empty()).then(|| format!("lists unsupported suites, which are ignored: {skipped}"))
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
    if let Some(index) = *ISSUERS {
        context.set_ex_data(index, identity.issuers.clone());
    }
    identity
        .issuers
        .iter()
        .try_for_each(|issuer| context.add_extra_chain_cert(issuer.clone()))
}

/// The CA certificates that `context` sends after its own certificate.
pub(super) fn issuers(context: &SslContextRef) -> &[X509] {
    let issuers = ISSUERS.and_then(|index| context.ex_data(index));
    issuers.map_or(&[], Vec::as_slice)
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
