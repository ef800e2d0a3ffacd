//! Selects the proxy for a URL, from Java's system properties or else the environment.
//!
//! `HTTP_PROXY` is deliberately not read: a setting that is meant for other programs must not
//! expose plaintext credentials to a proxy. HTTPS is tunnelled, so a proxy sees only the address.

use std::net::IpAddr;

use ureq::{Proxy, ProxyProtocol};

use super::Url;
use crate::environment::Environment;

/// Returns the proxy for `url`, or `None` for a direct connection. An error never quotes the
/// setting, which may contain a password.
pub(super) fn select(url: &Url, env: &Environment) -> Result<Option<Proxy>, String> {
    let non_proxy_hosts = env.java_property("http.nonProxyHosts").unwrap_or_default();
    let mut patterns = non_proxy_hosts.split('|');
    if is_local(&url.host) || patterns.any(|pattern| matches_java_pattern(pattern, &url.host)) {
        return Ok(None);
    }
    match from_properties(url.scheme(), env)? {
        None if url.is_https => from_variables(url, env),
        proxy => Ok(proxy),
    }
}

fn from_properties(scheme: &str, env: &Environment) -> Result<Option<Proxy>, String> {
    let property = |name| {
        let value = env.java_property(&format!("{scheme}.{name}"));
        value.filter(|value| !value.is_empty())
    };
    let Some(host) = property("proxyHost") else {
        return Ok(None);
    };
    let port = property("proxyPort").unwrap_or(if scheme == "https" { "443" } else { "80" });
    let address = match host.parse() {
        Ok(IpAddr::V6(host)) => format!("http://[{host}]:{port}"),
        _ => format!("http://{host}:{port}"),
    };
    let proxy = parse(&address).filter(|proxy| port.parse() == Ok(proxy.port()));
    proxy.map(Some).ok_or_else(|| {
        format!("{scheme}.proxyHost must be a host name, and {scheme}.proxyPort a port number")
    })
}

fn from_variables(url: &Url, env: &Environment) -> Result<Option<Proxy>, String> {
    let variable = |name: &str| env.variable(&name.to_lowercase()).or(env.variable(name));
    let mut exclusions = variable("NO_PROXY").unwrap_or_default().split([',', ' ']);
    match variable("HTTPS_PROXY") {
        Some(proxy) if !exclusions.any(|entry| matches_no_proxy(entry, url)) => {
            parse(proxy).map(Some).ok_or_else(|| {
                format!(
                    "HTTPS_PROXY must have the form http://[user:password@]host[:port]; correct \
                     it, or add {} to NO_PROXY",
                    url.host
                )
            })
        }
        _ => Ok(None),
    }
}

fn parse(address: &str) -> Option<Proxy> {
    let proxy = Proxy::new(address).ok()?;
    // ureq would replace an invalid port with the default.
    let authority = proxy.uri().authority()?;
    let has_valid_port = authority.port().is_some() || authority.as_str().ends_with(proxy.host());
    // A password with an unescaped `/`, `?` or `#` ends the authority, and the user becomes the host.
    let has_whole_password =
        address.matches('@').count() == authority.as_str().matches('@').count();
    let is_valid = has_valid_port && has_whole_password && !proxy.host().is_empty();
    (is_valid && proxy.protocol() == ProxyProtocol::Http).then_some(proxy)
}

/// Whether `host` would mean another machine to a proxy: a loopback or link-local address.
fn is_local(host: &str) -> bool {
    match host.parse().map(|address: IpAddr| address.to_canonical()) {
        Ok(IpAddr::V4(address)) => address.is_loopback() || address.is_link_local(),
        Ok(IpAddr::V6(address)) => address.is_loopback() || address.is_unicast_link_local(),
        Err(_) => host == "localhost",
    }
}

/// Matches an entry of `http.nonProxyHosts`: a host, with an optional `*` at either end.
fn matches_java_pattern(pattern: &str, host: &str) -> bool {
    let pattern = pattern.to_ascii_lowercase();
    let fixed = pattern.trim_matches(['*', '[', ']']);
    match (pattern.starts_with('*'), pattern.ends_with('*')) {
        (true, true) => host.contains(fixed),
        (true, false) => host.ends_with(fixed),
        (false, true) => host.starts_with(fixed),
        (false, false) => host == fixed,
    }
}

/// Matches an entry of `NO_PROXY`: `*`, a CIDR block, or an address or domain with an optional
/// port. A domain includes its subdomains.
fn matches_no_proxy(entry: &str, url: &Url) -> bool {
    if let Some((network, prefix)) = entry.split_once('/') {
        return is_in_network(&url.host, network, prefix).unwrap_or(false);
    }
    let name = entry
        .strip_suffix(&format!(":{}", url.port))
        .unwrap_or(entry);
    let name = name.trim_matches(['*', '.', '[', ']']).to_ascii_lowercase();
    entry == "*"
        || url.host == name
        || (!name.is_empty() && url.host.ends_with(&format!(".{name}")))
}

fn is_in_network(host: &str, network: &str, prefix: &str) -> Option<bool> {
    let common_bits = match (host.parse().ok()?, network.parse().ok()?) {
        (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        _ => return None,
    };
    Some(common_bits >= prefix.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The selected proxy's address, "direct", or the error. Opens no connection.
    fn route(url: &str, variables: &[(&str, &str)]) -> String {
        let url = Url::parse(url).expect("URL should parse");
        match select(&url, &Environment::for_test(variables)) {
            Ok(Some(proxy)) => format!("{}:{}", proxy.host(), proxy.port()),
            Ok(None) => "direct".to_owned(),
            Err(error) => error,
        }
    }

    const VARIABLE: (&str, &str) = ("HTTPS_PROXY", "http://env.test:3128");

    #[test]
    fn java_proxy_properties_take_precedence_over_environment_variables() {
        for (url, options, expected) in [
            ("https://idp.test", "", "env.test:3128"),
            ("https://idp.test", "-Dhttps.proxyHost=p.test", "p.test:443"),
            (
                "https://idp.test",
                "-Dhttps.proxyHost=::2 -Dhttps.proxyPort=1",
                "[::2]:1",
            ),
            ("http://idp.test", "-Dhttp.proxyHost=p.test", "p.test:80"),
            ("http://idp.test", "-Dhttps.proxyHost=p.test", "direct"),
        ] {
            let variables = [
                VARIABLE,
                ("HTTP_PROXY", VARIABLE.1),
                ("KAFKA_OPTS", options),
            ];
            assert_eq!(
                route(url, &variables),
                expected,
                "wrong proxy for {url} with JVM options {options}"
            );
        }
    }

    #[test]
    fn local_hosts_and_hosts_in_no_proxy_or_non_proxy_hosts_bypass_the_proxy() {
        let variables = [
            VARIABLE,
            ("no_proxy", "a.test, .b.test,c.test:8443,192.0.2.0/25,"),
            ("KAFKA_OPTS", "-Dhttp.nonProxyHosts=*.D.test|e-*|f.test"),
        ];
        let direct = "A.test x.a.test x.b.test c.test:8443 192.0.2.127 x.d.test e-1.test f.test \
                      localhost 127.0.0.2 [::1] 169.254.0.1 [fe80::1]";
        for host in direct.split(' ') {
            assert_eq!(
                route(&format!("https://{host}"), &variables),
                "direct",
                "{host} must bypass the proxy"
            );
        }
        for host in [
            "xa.test",
            "c.test",
            "192.0.2.128",
            "d.test",
            "x.f.test",
            "g.test.",
        ] {
            assert_eq!(
                route(&format!("https://{host}"), &variables),
                "env.test:3128",
                "{host} must use the proxy"
            );
        }
        assert_eq!(
            route("https://idp.test", &[VARIABLE, ("NO_PROXY", "*")]),
            "direct"
        );
    }

    #[test]
    fn user_name_in_a_malformed_proxy_url_is_never_parsed_as_the_host() {
        for password in ["123#x", "123/x", "123?x", "x@y#z"] {
            let proxy = format!("http://user:{password}@p.test");
            let error = route("https://idp.test", &[("HTTPS_PROXY", &proxy)]);
            assert!(
                error.starts_with("HTTPS_PROXY must"),
                "malformed proxy URL must be rejected: {error}"
            );
        }
    }

    #[test]
    fn invalid_proxy_error_omits_the_password() {
        for (name, value, expected) in [
            (
                "HTTPS_PROXY",
                "socks5://u:hunter2@p.test",
                "HTTPS_PROXY must",
            ),
            (
                "HTTPS_PROXY",
                "http://u:hunter2@p.test:99999",
                "HTTPS_PROXY must",
            ),
            (
                "KAFKA_OPTS",
                "-Dhttps.proxyHost=p.test -Dhttps.proxyPort=x",
                "proxyPort",
            ),
            (
                "KAFKA_OPTS",
                "-Dhttps.proxyHost=http://p.test",
                "proxyHost must",
            ),
        ] {
            let error = route("https://idp.test", &[(name, value)]);
            assert!(
                error.contains(expected) && !error.contains("hunter2"),
                "error must name the setting and omit the password: {error}"
            );
        }
    }
}
