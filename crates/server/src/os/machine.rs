//! Looks up the machine's host name, and generates random ids.

use std::io;
use std::net::IpAddr;
use std::sync::LazyLock;

use klamm_metadata::directory;
use klamm_protocol::Uuid;

/// The canonical host name, which is advertised for a listener without a host. The first call
/// blocks on the system's resolver.
pub(crate) fn host_name() -> String {
    static NAME: LazyLock<String> = LazyLock::new(|| {
        let system = rustix::system::uname();
        let name = system.nodename().to_string_lossy();
        let canonical = canonical_name(
            &name,
            |host| {
                dns_lookup::lookup_host(host)
                    .into_iter()
                    .flatten()
                    .collect()
            },
            |address| dns_lookup::lookup_addr(&address).ok(),
        );
        canonical.unwrap_or_else(|| name.into_owned())
    });
    NAME.clone()
}

/// Finds the canonical host name as Java's `getCanonicalHostName` does, by a reverse lookup of the
/// host's first address (IPv4 preferred). Returns `None` if the name does not resolve back to that
/// address, or if it is `localhost`, which peers cannot use.
fn canonical_name(
    host: &str,
    resolve: impl Fn(&str) -> Vec<IpAddr>,
    reverse: impl Fn(IpAddr) -> Option<String>,
) -> Option<String> {
    let address = resolve(host).into_iter().min_by_key(IpAddr::is_ipv6)?;
    let name = reverse(address)?;
    let is_localhost = name.split('.').next() == Some("localhost");
    (!is_localhost && resolve(&name).contains(&address)).then_some(name)
}

/// Cryptographically secure random bytes.
pub(crate) fn random_bytes<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(io::Error::other)?;
    Ok(bytes)
}

/// Generates a cluster or directory id from the system's secure random source.
pub fn random_uuid() -> io::Result<Uuid> {
    loop {
        if let Some(id) = uuid(random_bytes()?) {
            return Ok(id);
        }
    }
}

/// Generates an id, such as a topic or incarnation id, from a fast, non-cryptographic source.
pub(crate) fn random_id() -> Uuid {
    std::iter::repeat_with(|| uuid(fastrand::u128(..).to_be_bytes()))
        .flatten()
        .next()
        .expect("the iterator is infinite")
}

/// Builds a version 4 UUID, which is never one of Kafka's reserved ids. Returns `None` if its
/// base64 form starts with a dash, which command-line tools would parse as an option.
fn uuid(mut bytes: [u8; 16]) -> Option<Uuid> {
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    let id = Uuid::from_bytes(bytes);
    assert!(!directory::is_reserved(id), "a v4 UUID is never reserved");
    (!id.to_string().starts_with('-')).then_some(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_uuids_are_unique_and_do_not_start_with_a_dash() {
        let ids: std::collections::BTreeSet<String> = (0..1_000)
            .flat_map(|_| [random_uuid().unwrap(), random_id()])
            .map(|id| id.to_string())
            .collect();
        assert_eq!(ids.len(), 2_000);
        assert!(ids.iter().all(|id| !id.starts_with('-')));
    }

    #[test]
    fn canonical_host_name_uses_forward_confirmed_reverse_dns() {
        let v4 = IpAddr::from([127, 0, 1, 1]);
        let resolve = |host: &str| match host {
            "unknown" => Vec::new(),
            _ => vec![std::net::Ipv6Addr::LOCALHOST.into(), v4],
        };
        for (host, reversed, expected) in [
            ("kafka", Some("kafka.example"), Some("kafka.example")),
            ("kafka", Some("unknown"), None),
            ("kafka", Some("localhost"), None),
            ("kafka", Some("localhost.localdomain"), None),
            ("kafka", None, None),
            ("unknown", Some("kafka.example"), None),
        ] {
            let reverse = |address| reversed.filter(|_| address == v4).map(str::to_owned);
            let name = canonical_name(host, resolve, reverse);
            assert_eq!(
                name.as_deref(),
                expected,
                "wrong canonical name for {host} with reverse DNS result {reversed:?}"
            );
        }
    }
}
