//! The names under which the KDC may know a service.

use std::net::IpAddr;

/// A name for which to request a service ticket.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Candidate {
    /// The principal of the service on exactly this host, as in Java.
    Exact(String),
    /// The principal on the host that MIT Kerberos derives from the configured name, by default
    /// through DNS.
    Canonical,
}

/// Lists the names to try for `host`, in order. `reverse_lookup` finds the name of an address.
pub(crate) fn candidates(
    host: &str,
    reverse_lookup: impl FnOnce(IpAddr) -> Option<String>,
) -> Vec<Candidate> {
    let exact = |host: &str| Candidate::Exact(host.trim_end_matches('.').to_ascii_lowercase());
    match host.parse() {
        // Kafka's client passes the name of the address to Kerberos.
        Ok(address) => {
            let name = reverse_lookup(address).map(|name| exact(&name));
            name.into_iter().chain([Candidate::Canonical]).collect()
        }
        Err(_) if host.contains('.') => vec![exact(host), Candidate::Canonical],
        // Java also qualifies a short name.
        Err(_) => vec![Candidate::Canonical, exact(host)],
    }
}

/// Formats a service principal. With an empty realm, the client's KDC refers to the right one.
pub(crate) fn principal(service: &str, host: &str, realm: &str) -> String {
    let escape = |text: &str| {
        text.replace('\\', r"\\")
            .replace('/', r"\/")
            .replace('@', r"\@")
    };
    format!("{}/{}@{}", escape(service), escape(host), escape(realm))
}

#[cfg(test)]
mod tests {
    use super::Candidate::{Canonical, Exact};
    use super::*;

    #[test]
    fn kerberos_client_tries_the_java_clients_service_principal_host_name_first() {
        let of = |host| candidates(host, |_| Some("reverse.test".into()));
        assert_eq!(of("Alias.test."), [Exact("alias.test".into()), Canonical]);
        assert_eq!(of("192.0.2.1"), [Exact("reverse.test".into()), Canonical]);
        assert_eq!(of("short"), [Canonical, Exact("short".into())]);
        assert_eq!(candidates("192.0.2.1", |_| None), [Canonical]);
    }

    #[test]
    fn host_name_is_escaped_in_the_kerberos_service_principal() {
        assert_eq!(principal("kafka", r"a/b@C\", "R"), r"kafka/a\/b\@C\\@R");
    }
}
