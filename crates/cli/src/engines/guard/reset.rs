//! Finds the broker's listeners, and resets their connections. Every function here blocks.
//!
//! A reset connection keeps its place in the listener's accept queue, which holds 50 by default.
//! When the queue is full the kernel ignores new connections, and a client with stale metadata
//! waits for its connection timeout. So the guard also drains the queue, if it may copy the
//! listener's descriptor. It leaves the queue to a broker that runs, because Apache Kafka's
//! acceptor logs a `NullPointerException` if a connection disappears before it is accepted.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::RawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use rustix::fs::{OFlags, fcntl_getfl, fstat};
use rustix::process::{PidfdGetfdFlags, pidfd_getfd};
use tokio::sync::watch;

use super::probe::ProbeState;
use super::process::Process;
use super::sockets::{Socket, SocketTable};
use super::tasks::now;

/// The interval between two passes over the connections.
const SWEEP_INTERVAL: Duration = Duration::from_millis(50);
/// The interval between two passes over the accept queues.
const DRAIN_INTERVAL: Duration = Duration::from_millis(2);
/// The timeout of each step of the proof.
const PROOF_TIMEOUT: Duration = Duration::from_secs(2);

/// A listening socket of the broker.
#[derive(Clone, Debug)]
pub(super) struct Listener {
    pub(super) socket: Socket,
    /// The descriptor in the broker's process.
    descriptor: RawFd,
}

/// The resetting of the broker's connections.
pub(super) struct Reset {
    pub(super) process: Arc<Process>,
    pub(super) ports: BTreeSet<u16>,
    /// The guard's own connection, which is spared.
    pub(super) probe: watch::Receiver<ProbeState>,
    /// Whether to drain the accept queues.
    pub(super) drain: Arc<AtomicBool>,
    /// Counts the connections.
    pub(super) count: Arc<AtomicU64>,
}

/// When the latest successful pass began, or why the passes have stopped.
pub(super) type Progress = Result<Option<Duration>, String>;

/// The listeners of `process` on any of `ports`.
pub(super) fn listeners(process: &Process, ports: &BTreeSet<u16>) -> io::Result<Vec<Listener>> {
    let mut sockets = SocketTable::open()?.listeners()?;
    sockets.retain(|socket| ports.contains(&socket.local().port()));
    // A broker has several descriptors per partition, so they are listed only when needed.
    if sockets.is_empty() {
        return Ok(Vec::new());
    }
    let descriptors = process.sockets()?;
    let owned = sockets.into_iter().filter_map(|socket| {
        let descriptor = *descriptors.get(&socket.inode)?;
        Some(Listener { socket, descriptor })
    });
    Ok(owned.collect())
}

/// Like [`Listener::prove_reset`], on a listener of the guard's own.
pub(super) fn prove_without_broker() -> Result<(), String> {
    let prove = || -> io::Result<_> {
        let socket = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let guard = Process::open(std::process::id().cast_signed())?;
        let found = listeners(&guard, &[socket.local_addr()?.port()].into())?;
        Ok(found.first().ok_or(io::ErrorKind::NotFound)?.prove_reset())
    };
    prove().map_err(|error| format!("failed to open a test listener: {error}"))?
}

/// The time since `process` last sent data on any connection. `None` if it has no connection, or is
/// only starved of CPU.
pub(super) fn silence(process: &Process) -> io::Result<Option<Duration>> {
    if process.has_runnable_thread()? {
        return Ok(None);
    }
    let descriptors = process.sockets()?;
    let connections = SocketTable::open()?.connections()?.into_iter();
    let owned = connections.filter(|it| descriptors.contains_key(&it.inode));
    Ok(owned.map(|it| it.silence).min().flatten())
}

impl Listener {
    /// The address at which the guard reaches the listener without leaving the host.
    pub(super) fn address(&self) -> SocketAddr {
        match self.socket.local() {
            // A socket on the IPv6 wildcard also accepts IPv4.
            local if local.ip().is_unspecified() => (Ipv4Addr::LOCALHOST, local.port()).into(),
            local => local,
        }
    }

    /// Proves that the guard can reset this listener's connections, on a connection of its own.
    pub(super) fn prove_reset(&self) -> Result<(), String> {
        self.reset_test_connection()
            .map_err(|error| match error.kind() {
                io::ErrorKind::PermissionDenied => {
                    "permission denied; grant it CAP_NET_ADMIN".to_owned()
                }
                io::ErrorKind::Unsupported => {
                    "the kernel lacks CONFIG_INET_DIAG_DESTROY; use a kernel that has it".to_owned()
                }
                _ => error.to_string(),
            })
    }

    fn reset_test_connection(&self) -> io::Result<()> {
        let mut stream = TcpStream::connect_timeout(&self.address(), PROOF_TIMEOUT)?;
        stream.set_read_timeout(Some(PROOF_TIMEOUT))?;
        let own = stream.local_addr()?;
        let mut table = SocketTable::open()?;
        let connections = table.connections_to(&self.socket)?;
        let connection = connections.iter().find(|it| it.peer() == own);
        table.destroy(connection.ok_or(io::Error::other("the test connection is not listed"))?)?;
        match stream.read(&mut [0]) {
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => Ok(()),
            _ => Err(io::Error::other("the test connection was not reset")),
        }
    }

    /// Copies the listener's descriptor, which needs the permission to trace the process.
    pub(super) fn copy(&self, process: &Process) -> io::Result<TcpListener> {
        let copy = pidfd_getfd(process, self.descriptor, PidfdGetfdFlags::empty())?;
        // The flags are shared with the broker, so the guard must not change them.
        let is_nonblocking = fcntl_getfl(&copy)?.contains(OFlags::NONBLOCK);
        match fstat(&copy)?.st_ino == self.socket.inode && is_nonblocking {
            true => Ok(copy.into()),
            false => Err(io::Error::other("not a non-blocking listener")),
        }
    }
}

impl Reset {
    /// Resets connections on another thread, until the returned receiver is dropped.
    pub(super) fn start(self) -> watch::Receiver<Progress> {
        let (progress, receiver) = watch::channel(Ok(None));
        tokio::task::spawn_blocking(move || {
            if let Err(error) = self.run(&progress) {
                progress.send_modify(|it| *it = Err(error.to_string()));
            }
        });
        receiver
    }

    fn run(&self, progress: &watch::Sender<Progress>) -> io::Result<()> {
        let listeners = listeners(&self.process, &self.ports)?;
        if listeners.is_empty() {
            return Err(io::Error::other("the process has no broker listener"));
        }
        let copies = listeners.iter().map(|it| it.copy(&self.process));
        let copies: Vec<_> = copies.flatten().collect();
        let mut table = SocketTable::open()?;
        while !progress.is_closed() {
            let began_at = now();
            for listener in &listeners {
                let mut connections = table.connections_to(&listener.socket)?;
                let spared = self.probe.borrow().local;
                connections.retain(|it| Some(it.peer()) != spared);
                connections.iter().try_for_each(|it| table.destroy(it))?;
                self.count
                    .fetch_add(connections.len() as u64, Ordering::Relaxed);
            }
            progress.send_modify(|it| *it = Ok(Some(began_at)));
            let next_sweep = now() + SWEEP_INTERVAL;
            while now() < next_sweep && !progress.is_closed() {
                for listener in &copies {
                    // The probe's connection must not be taken out of the queue.
                    while self.probe.borrow().is_accepted
                        && self.drain.load(Ordering::Relaxed)
                        && now() < next_sweep
                        && listener.accept().is_ok()
                    {
                        self.count.fetch_add(1, Ordering::Relaxed);
                    }
                }
                thread::sleep(DRAIN_INTERVAL);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::OwnedFd;
    use std::process::Command;

    use klamm_testkit::eventually_blocking;

    use super::*;

    /// A shell takes the thread's name, and spins for as long as the test's process exists.
    #[test]
    fn guard_does_not_consider_a_broker_frozen_while_a_request_thread_is_runnable() {
        const SCRIPT: &str =
            r#"printf %s "$0" >/proc/$$/comm; echo; while kill -0 $PPID; do :; done"#;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        for (runnable, is_silent) in [
            // A garbage collection keeps this thread busy, and stops the others.
            ("VM Thread", true),
            ("data-plane-kafka-network-thread-1", false),
            ("data-plane-kafka-request-handler-0", false),
            ("ReplicaFetcherThread-0-2", false),
        ] {
            let connection = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let mut shell = Command::new("sh");
            shell.args(["-c", SCRIPT, runnable]);
            let mut shell = shell.stdout(OwnedFd::from(connection)).spawn().unwrap();
            let (mut output, _) = listener.accept().unwrap();
            output.read_exact(&mut [0]).unwrap();
            let process = Process::open(shell.id().cast_signed()).unwrap();
            eventually_blocking(runnable, || {
                silence(&process).unwrap().is_some() == is_silent
            });
            shell.kill().unwrap();
            shell.wait().unwrap();
        }
    }
}
