//! `client.dns.lookup`, which can replace bootstrap aliases with the servers' canonical names.
//! Certificates and Kerberos principals often contain only those.

use std::net::IpAddr;

use klamm_net::ServerAddress;

use crate::Bootstrap;

/// Replaces the servers in `bootstrap`. Blocks on the system's resolver.
pub(crate) fn resolve(bootstrap: &mut Bootstrap) {
    let (Bootstrap::Brokers(servers) | Bootstrap::Controllers(servers)) = bootstrap;
    *servers = expand(
        servers,
        |host| Vec::from_iter(dns_lookup::lookup_host(host).into_iter().flatten()),
        |address| dns_lookup::lookup_addr(&address).ok(),
    );
}

/// Replaces each server with the canonical names of its addresses. As in Java, a name counts only
/// if it resolves back to the address; otherwise the address itself is used.
fn expand(
    servers: &[ServerAddress],
    resolve: impl Fn(&str) -> Vec<IpAddr>,
    reverse: impl Fn(IpAddr) -> Option<String>,
) -> Vec<ServerAddress> {
    let mut expanded = Vec::new();
    for server in servers {
        let addresses = resolve(server.host());
        if addresses.is_empty() {
            // Connecting reports the resolver's error.
            expanded.push(server.clone());
        }
        for address in addresses {
            let name = reverse(address).filter(|name| resolve(name).contains(&address));
            let host = name.unwrap_or_else(|| address.to_string());
            let canonical = ServerAddress::new(&*host, server.port());
            if !expanded.contains(&canonical) {
                expanded.push(canonical);
            }
        }
    }
    expanded
}

#[cfg(test)]
mod tests {
    use klamm_config::{CANONICAL_LOOKUP, Properties};

    use super::*;
    use crate::ClientBuilder;

    #[test]
    fn bootstrap_dns_alias_expands_to_canonical_names_that_resolve_to_the_same_ip() {
        let address = |last| IpAddr::from([192, 0, 2, last]);
        let expanded = expand(
            &ServerAddress::parse_list("alias:1,unknown:2").unwrap(),
            |host| match host {
                "alias" => vec![address(1), address(1), address(2)],
                "b1" => vec![address(1)],
                _ => Vec::new(),
            },
            |_| Some("b1".to_owned()),
        );
        let expected = ServerAddress::parse_list("b1:1,192.0.2.2:1,unknown:2").unwrap();
        assert_eq!(expanded, expected);
    }

    #[test]
    fn client_dns_lookup_config_controls_canonical_resolution_of_bootstrap_servers() {
        let host = |value: &str| {
            let text = format!("bootstrap.servers=127.0.0.1:1\nclient.dns.lookup={value}");
            let properties = Properties::parse("f", &text).unwrap();
            let builder = ClientBuilder::from_properties(&properties, None).ok()?;
            assert_eq!(builder.warnings, []);
            Some(builder.config.bootstrap.servers()[0].host().to_owned())
        };
        let loopback = dns_lookup::lookup_addr(&IpAddr::from([127, 0, 0, 1])).unwrap();
        assert_eq!(host(CANONICAL_LOOKUP), Some(loopback));
        assert_eq!(host("use_all_dns_ips").as_deref(), Some("127.0.0.1"));
        assert_eq!(host("canonical"), None);
    }
}
