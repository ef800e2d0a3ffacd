//! Ports for servers that run in other processes, and that may restart.
//!
//! A test cannot hold such a port, because the server must bind it. So each test process reserves
//! blocks of ports, and takes its ports only from its own blocks. The reservation is a UDP socket on
//! the first port of the block. The kernel releases that socket even if the process is killed.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;

/// Below Linux's usual range of ephemeral ports (32768 and up): while a broker is down, no outgoing
/// connection of another process takes its port by chance.
const RANGE: Range<u16> = 12_000..32_000;
const BLOCK_SIZE: u16 = 100;

/// A process that has this many blocks uses its oldest block again, so that a long campaign leaves
/// enough blocks for other processes.
const MAX_BLOCKS: usize = 30;

/// Far more tries than a machine with any free port needs.
const TRIES: usize = 1_000;

/// Returns distinct ports of 127.0.0.1 that are free, and that this function returns to no other
/// process until this process exits.
///
/// # Panics
/// If too few ports are free.
pub fn free_ports(count: usize) -> Vec<u16> {
    static POOL: Mutex<Pool> = Mutex::new(Pool::new());

    let ports = POOL.lock().expect("the pool does not panic").take(count);
    assert!(
        ports.len() == count,
        "failed to find {count} free ports in {RANGE:?} after {TRIES} tries"
    );
    ports
}

/// The ports of one process.
struct Pool {
    /// The block in use is the last one.
    blocks: VecDeque<Block>,
    /// Ports are used in sequence, so that a cluster does not take the ports of a stopped node of
    /// another cluster in this process.
    unused: Range<u16>,
}

struct Block {
    ports: Range<u16>,
    _reservation: UdpSocket,
}

impl Pool {
    const fn new() -> Self {
        Self {
            blocks: VecDeque::new(),
            unused: 0..0,
        }
    }

    /// Returns up to `count` ports on which nothing listens.
    fn take(&mut self, count: usize) -> Vec<u16> {
        std::iter::from_fn(|| self.next_port())
            .take(TRIES)
            .filter(|&port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok())
            .take(count)
            .collect()
    }

    fn next_port(&mut self) -> Option<u16> {
        if self.unused.is_empty() {
            let block = if self.blocks.len() < MAX_BLOCKS {
                Block::reserve()?
            } else {
                self.blocks.pop_front()?
            };
            self.unused = block.ports.clone();
            self.blocks.push_back(block);
        }

        self.unused.next()
    }
}

impl Block {
    fn reserve() -> Option<Self> {
        // The servers of a process that has just exited may still be stopping on its ports.
        let mut starts: Vec<_> = RANGE.step_by(BLOCK_SIZE.into()).collect();
        fastrand::shuffle(&mut starts);

        starts.into_iter().find_map(|start| {
            let reservation = UdpSocket::bind((Ipv4Addr::LOCALHOST, start)).ok()?;
            Some(Self {
                ports: start + 1..start + BLOCK_SIZE,
                _reservation: reservation,
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Like processes, these pools share only the kernel's sockets.
    #[test]
    fn pools_share_no_port() {
        let mut pools: Vec<_> = std::iter::repeat_with(Pool::new).take(20).collect();

        let ports: BTreeSet<_> = pools.iter_mut().flat_map(|pool| pool.take(150)).collect();
        assert_eq!(ports.len(), 20 * 150);
    }

    #[test]
    fn long_campaign_reuses_its_own_blocks() {
        let mut pool = Pool::new();

        for _ in RANGE {
            assert_eq!(pool.take(1).len(), 1);
        }
        assert_eq!(pool.blocks.len(), MAX_BLOCKS);
    }

    #[test]
    fn port_with_a_listener_is_left_out() {
        let mut pool = Pool::new();
        let port = pool.take(1)[0];
        let _listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("the port is free");

        pool.unused.start = port;
        assert_ne!(pool.take(1), [port]);
    }
}
