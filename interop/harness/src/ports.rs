use std::net::{Ipv4Addr, TcpListener};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Below Linux's usual range of ephemeral ports (32768 and up): while a broker is down, no outgoing
/// connection of another process takes its port by chance.
const RANGE: std::ops::Range<u16> = 12_000..32_000;
/// Far more tries than a machine with any free port needs.
const TRIES: usize = 1_000;

/// Ports are tried in sequence from a random start, so that a cluster does not take the ports of a
/// stopped node of another cluster in this process.
static CURSOR: LazyLock<AtomicUsize> = LazyLock::new(|| fastrand::usize(..RANGE.len()).into());

/// Returns distinct ports of 127.0.0.1 that are currently free.
///
/// Another process may take a port before the server binds it. The caller then retries with new
/// ports.
///
/// # Panics
/// If too few ports are free.
pub fn free_ports(count: usize) -> Vec<u16> {
    let mut held: Vec<(u16, TcpListener)> = Vec::new();
    for _ in 0..TRIES {
        if held.len() == count {
            break;
        }
        let port = RANGE.start + (CURSOR.fetch_add(1, Ordering::Relaxed) % RANGE.len()) as u16;
        if let Ok(listener) = TcpListener::bind((Ipv4Addr::LOCALHOST, port)) {
            held.push((port, listener));
        }
    }
    assert!(
        held.len() == count,
        "failed to find {count} free ports in {RANGE:?} after {TRIES} tries"
    );
    held.into_iter().map(|(port, _)| port).collect()
}
