//! Parses listeners, their advertised addresses and their security protocols.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use klamm_config::Reading;
use klamm_net::ServerAddress;

pub(super) const PROTOCOL_MAP: &str = "listener.security.protocol.map";

/// A security protocol. Its discriminant is its ID in a node's registration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SecurityProtocol {
    /// Neither TLS nor SASL.
    #[default]
    Plaintext = 0,
    /// TLS.
    Ssl = 1,
    /// SASL without TLS.
    SaslPlaintext = 2,
    /// SASL over TLS.
    SaslSsl = 3,
}

impl SecurityProtocol {
    const ALL: [Self; 4] = [
        Self::Plaintext,
        Self::Ssl,
        Self::SaslPlaintext,
        Self::SaslSsl,
    ];

    /// The name in Kafka's configs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    pub(crate) fn id(self) -> i16 {
        self as i16
    }

    pub(crate) fn from_id(id: i16) -> Option<Self> {
        Self::ALL.into_iter().find(|protocol| protocol.id() == id)
    }
}

/// A listener of the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The listener name, in upper case.
    pub name: String,
    /// The host to bind; `None` binds all interfaces.
    pub host: Option<String>,
    /// The port to bind; 0 selects a free port.
    pub port: u16,
    /// The advertised host; `None` uses the machine's host name.
    pub advertised_host: Option<String>,
    /// The advertised port; 0 uses the bound port.
    pub advertised_port: u16,
    /// The listener's security protocol.
    pub security_protocol: SecurityProtocol,
}

impl Listener {
    pub(crate) fn is_plaintext(&self) -> bool {
        self.security_protocol == SecurityProtocol::Plaintext
    }

    /// Whether this listener and a socket at `address` certainly cannot both be bound.
    pub(super) fn overlaps(&self, address: &ServerAddress) -> bool {
        let (own, other) = (self.host.as_deref().unwrap_or("0.0.0.0"), address.host());
        // Only IPv6 addresses contain colons.
        let is_same_family = own.contains(':') == other.contains(':');
        let has_wildcard = is_same_family && (is_wildcard(own) || is_wildcard(other));
        self.port != 0 && self.port == address.port() && (own == other || has_wildcard)
    }
}

/// One entry of `listeners` or `advertised.listeners`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    name: String,
    host: Option<String>,
    port: u16,
}

/// Parses the listeners in file order, with their advertised addresses.
///
/// `voter` is the first controller listener's name and this node's address in
/// `controller.quorum.voters`. That listener advertises the address if it binds all interfaces and
/// is not in `advertised.listeners`. Peers prefer the advertised address to their own list of
/// voters, and may be unable to resolve the machine's host name.
pub(super) fn listeners(
    reading: &mut Reading<'_>,
    voter: Option<(&String, &ServerAddress)>,
) -> Vec<Listener> {
    let protocols = protocols(reading);
    let advertised = entries(reading, "advertised.listeners");
    let entries = entries(reading, "listeners");
    let mut listeners = Vec::new();
    for entry in entries {
        let Entry { name, host, port } = entry;
        let Some(security_protocol) = protocols.get(&name).copied() else {
            let what = format!("listener.security.protocol.map has no entry for {name}");
            reading.wrong("listeners", what);
            continue;
        };
        let host = host.filter(|host| !is_wildcard(host));
        let advertised = advertised.iter().find(|entry| entry.name == name);
        let voter = voter.filter(|(listener, address)| {
            **listener == name && host.is_none() && !is_wildcard(address.host())
        });
        let (advertised_host, advertised_port) = match (advertised, voter) {
            (Some(entry), _) => (entry.host.clone(), entry.port),
            // The list of voters cannot name a port that is chosen at start-up.
            (None, Some((_, address))) if port == 0 => (Some(address.host().to_owned()), 0),
            (None, Some((_, address))) => (Some(address.host().to_owned()), address.port()),
            (None, None) => (host.clone(), port),
        };
        if advertised_host.as_deref().is_some_and(is_wildcard) {
            let what = format!("{name} must advertise a routable address");
            reading.wrong("advertised.listeners", what);
        }
        listeners.push(Listener {
            name,
            host,
            port,
            advertised_host,
            advertised_port,
            security_protocol,
        });
    }
    listeners
}

/// Parses `listener.security.protocol.map`. If it is unset, controller listeners that are not named
/// after a protocol use PLAINTEXT.
fn protocols(reading: &mut Reading<'_>) -> BTreeMap<String, SecurityProtocol> {
    let mut protocols = mapped_protocols(reading);
    if !reading.has(PROTOCOL_MAP) {
        for name in reading.values().list("controller.listener.names") {
            protocols.entry(name.to_uppercase()).or_default();
        }
    }
    protocols
}

/// The entries of `listener.security.protocol.map` or of its default.
pub(super) fn mapped_protocols(reading: &mut Reading<'_>) -> BTreeMap<String, SecurityProtocol> {
    let mut protocols = BTreeMap::new();
    for item in reading.values().list(PROTOCOL_MAP).to_vec() {
        let known = item.split_once(':').and_then(|(name, protocol)| {
            let is_it =
                |known: &SecurityProtocol| known.name().eq_ignore_ascii_case(protocol.trim());
            let protocol = SecurityProtocol::ALL.into_iter().find(is_it)?;
            Some((name.trim().to_uppercase(), protocol))
        });
        match known {
            Some((name, protocol)) => {
                protocols.insert(name, protocol);
            }
            None => reading.wrong(
                PROTOCOL_MAP,
                format!(
                    "{item:?} must be NAME:PROTOCOL, with one of {}",
                    SecurityProtocol::ALL.map(SecurityProtocol::name).join(", ")
                ),
            ),
        }
    }
    protocols
}

fn entries(reading: &mut Reading<'_>, key: &str) -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    if reading.has(key) && reading.values().list(key).is_empty() {
        reading.wrong(key, "must have NAME://host:port");
    }
    for item in reading.values().list(key).to_vec() {
        let entry = match parse(&item) {
            Ok(entry) => entry,
            Err(problem) => {
                let what = format!(
                    "{item:?} {problem}; a listener is NAME://host:port, such as \
                                    CONTROLLER://:9093"
                );
                reading.wrong(key, what);
                continue;
            }
        };
        if entries.iter().any(|other| other.name == entry.name) {
            reading.wrong(key, format!("duplicate listener {}", entry.name));
        } else if let Some(other) = entries.iter().find(|other| clash(other, &entry))
            && key == "listeners"
        {
            let what = format!("{} and {} have the same port", other.name, entry.name);
            reading.wrong(key, what);
        } else {
            entries.push(entry);
        }
    }
    entries
}

fn parse(item: &str) -> Result<Entry, &'static str> {
    let (name, rest) = item.split_once("://").ok_or("has no name")?;
    let (host, port) = rest.rsplit_once(':').ok_or("has no port")?;
    if name.is_empty() {
        return Err("has no name");
    }
    let port = port.parse().map_err(|_| "has no port from 0 to 65535")?;
    let host = host
        .strip_prefix('[')
        .map_or(Some(host), |host| host.strip_suffix(']'))
        .ok_or("has a bracket that is not closed")?;
    let allowed = |c: char| c.is_ascii_alphanumeric() || "-%._:".contains(c);
    if !host.chars().all(allowed) {
        return Err("has no host name or address");
    }
    Ok(Entry {
        name: name.to_uppercase(),
        host: (!host.is_empty()).then(|| host.to_owned()),
        port,
    })
}

/// Whether two listeners conflict. They may share a port only if one is IPv4 and the other IPv6.
fn clash(one: &Entry, other: &Entry) -> bool {
    let address = |entry: &Entry| entry.host.as_deref()?.parse::<IpAddr>().ok();
    let kinds = address(one).zip(address(other));
    let differ = kinds.is_some_and(|(one, other)| one.is_ipv4() != other.is_ipv4());
    one.port != 0 && one.port == other.port && !differ
}

fn is_wildcard(host: &str) -> bool {
    match host.parse() {
        Ok(IpAddr::V4(address)) => address == Ipv4Addr::UNSPECIFIED,
        Ok(IpAddr::V6(address)) => address == Ipv6Addr::UNSPECIFIED,
        Err(_) => false,
    }
}
