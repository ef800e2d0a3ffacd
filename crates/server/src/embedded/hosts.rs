//! The addresses that embedded brokers bind and advertise.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use klamm_net::ServerAddress;
use klamm_protocol::BrokerId;

use super::EmbeddedError;

#[derive(Clone, Debug)]
pub(super) struct Hosts {
    pub(super) bind: IpAddr,
    pub(super) advertised: Option<String>,
}

impl Default for Hosts {
    fn default() -> Self {
        Self {
            bind: Ipv4Addr::LOCALHOST.into(),
            advertised: None,
        }
    }
}

impl Hosts {
    pub(super) fn validate(&self) -> Result<(), EmbeddedError> {
        let host = self.advertised_host();
        let is_name_char = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
        let is_valid = match host.parse::<IpAddr>() {
            Ok(address) => !address.is_unspecified(),
            Err(_) => !host.is_empty() && host.chars().all(is_name_char),
        };
        if is_valid {
            return Ok(());
        }
        let what = "must be a host name or a routable IP address, without a port".to_owned();
        Err(EmbeddedError::invalid_option(
            BrokerId(1),
            "advertised host",
            host,
            what,
        ))
    }

    /// The address at which this process reaches the brokers.
    pub(super) fn local(&self) -> IpAddr {
        match self.bind {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
            address => address,
        }
    }

    pub(super) fn advertised_host(&self) -> String {
        let host = self.advertised.clone();
        host.unwrap_or_else(|| self.local().to_string())
    }

    pub(super) fn bind_address(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.bind, port)
    }

    pub(super) fn advertised_address(&self, port: u16) -> ServerAddress {
        ServerAddress::new(self.advertised_host(), port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn embedded_cluster_never_advertises_a_wildcard_or_malformed_host() {
        for (bind, advertised, expected) in [
            ("0.0.0.0", None, Some("127.0.0.1:1")),
            ("::", None, Some("[::1]:1")),
            ("10.0.0.1", None, Some("10.0.0.1:1")),
            ("0.0.0.0", Some("kafka"), Some("kafka:1")),
            ("0.0.0.0", Some("kafka:9092"), None),
            ("0.0.0.0", Some("0.0.0.0"), None),
            ("0.0.0.0", Some(""), None),
        ] {
            let hosts = Hosts {
                bind: bind.parse().unwrap(),
                advertised: advertised.map(str::to_owned),
            };
            let address = hosts.advertised_address(1).to_string();
            assert_eq!(hosts.validate().is_ok().then_some(&*address), expected);
        }
    }
}
