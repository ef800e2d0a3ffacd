//! Resolves host names, and tolerates slow or failing name servers.
//!
//! Every connection attempt starts a lookup, or joins the one that is running for its host, so an
//! address change takes effect at once. A lookup outlives the attempt: the system's resolver waits
//! five seconds for a dead name server, which is longer than most request timeouts. While lookups
//! are slow or fail, attempts use the host's last known addresses. Only a name server's response
//! that the name does not exist discards them.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use dns_lookup::{AddrInfoHints, LookupErrorKind, SockType, getaddrinfo};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::{ServerAddress, seconds};

/// How long a lookup may run before attempts use the last known addresses.
const FALLBACK_DELAY: Duration = Duration::from_millis(200);
/// The duration from which a lookup is logged as slow.
const SLOW_LOOKUP: Duration = Duration::from_secs(2);
/// The maximum number of concurrent lookups, each of which blocks a thread. Others are queued.
const MAX_THREADS: usize = 32;
/// The maximum number of hosts to remember. The least recently used one is forgotten first.
const MAX_HOSTS: usize = 4_096;
/// The maximum length of a DNS name with its final dot.
const MAX_HOST_LEN: usize = 254;

/// The process-wide resolver. `TcpConnector` cannot own it, because it is `Copy`.
pub(crate) static RESOLVER: LazyLock<Arc<Resolver>> =
    LazyLock::new(|| Resolver::new(FALLBACK_DELAY, system_lookup));

type LookupResult = Result<Vec<SocketAddr>, Arc<io::Error>>;
/// A blocking lookup. It fails with [`io::ErrorKind::NotFound`] if the name does not exist.
type LookupFn = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// Runs lookups on background threads, and remembers their results.
pub(crate) struct Resolver {
    fallback_delay: Duration,
    lookup: Box<LookupFn>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    hosts: BTreeMap<String, Host>,
    /// The lookups that wait for a thread.
    queue: VecDeque<(String, watch::Sender<Option<LookupResult>>)>,
    threads: usize,
}

#[derive(Clone)]
struct Host {
    /// The last known addresses, without ports; empty if there are none.
    addresses: Vec<SocketAddr>,
    /// The result of the latest lookup; `None` while it is queued or running.
    result: watch::Receiver<Option<LookupResult>>,
    started: Instant,
    /// Whether the last completed lookup was slow, or failed and left the addresses in use.
    is_degraded: bool,
}

impl Resolver {
    fn new(
        fallback_delay: Duration,
        lookup: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            fallback_delay,
            lookup: Box::new(lookup),
            state: Mutex::default(),
        })
    }

    /// Returns the server's addresses. Cancelling the call does not cancel its lookup.
    pub(super) async fn resolve(self: &Arc<Self>, server: &ServerAddress) -> LookupResult {
        if let Ok(ip) = server.host().parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(ip, server.port())]);
        }
        let mut host = self.start_lookup(server.host())?;
        let finished = async {
            let result = host.result.wait_for(Option::is_some).await;
            let result = result.ok().and_then(|result| result.clone());
            result.unwrap_or_else(|| Err(io::Error::other("the lookup was abandoned").into()))
        };
        let mut addresses = if host.addresses.is_empty() {
            finished.await?
        } else {
            let wait = self.fallback_delay.saturating_sub(host.started.elapsed());
            timeout(wait, finished)
                .await
                .unwrap_or(Ok(host.addresses))?
        };
        for address in &mut addresses {
            address.set_port(server.port());
        }
        Ok(addresses)
    }

    /// Starts a lookup for the server, so that its addresses are known before they are needed.
    pub(super) fn prefetch(self: &Arc<Self>, server: &ServerAddress) {
        if server.host().parse::<IpAddr>().is_err() {
            // A connection attempt reports the error.
            let _ = self.start_lookup(server.host());
        }
    }

    /// Whether attempts to connect to the server are waiting for its first addresses.
    pub(crate) fn is_resolving(&self, server: &ServerAddress) -> bool {
        let state = self.lock();
        let host = state.hosts.get(server.host());
        host.is_some_and(|host| host.addresses.is_empty() && host.is_pending())
    }

    /// Starts a lookup unless one is pending, and returns the host's state.
    fn start_lookup(self: &Arc<Self>, name: &str) -> io::Result<Host> {
        if name.len() > MAX_HOST_LEN {
            return Err(io::Error::other("the name is too long for DNS"));
        }
        let mut state = self.lock();
        let (addresses, is_degraded) = match state.hosts.get(name) {
            Some(host) if host.is_pending() => return Ok(host.clone()),
            Some(host) => (host.addresses.clone(), host.is_degraded),
            None => {
                state.make_room()?;
                (Vec::new(), false)
            }
        };
        if state.threads < MAX_THREADS {
            // A thread of the runtime's blocking pool would delay the runtime's shutdown.
            let resolver = Arc::clone(self);
            let thread = thread::Builder::new().name("klamm-dns".into());
            thread.spawn(move || resolver.run_lookups())?;
            state.threads += 1;
        }
        let (sender, result) = watch::channel(None);
        let host = Host {
            addresses,
            result,
            started: Instant::now(),
            is_degraded,
        };
        state.queue.push_back((name.to_owned(), sender));
        state.hosts.insert(name.to_owned(), host.clone());
        Ok(host)
    }

    /// Runs queued lookups until none is left.
    fn run_lookups(&self) {
        let mut state = self.lock();
        while let Some((name, sender)) = state.queue.pop_front() {
            drop(state);
            let result = (self.lookup)(&name);
            state = self.lock();
            if let Some(host) = state.hosts.get_mut(&name) {
                sender.send_replace(Some(host.finish_lookup(&name, result)));
            }
        }
        state.threads -= 1;
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Makes room for one more host.
    fn make_room(&mut self) -> io::Result<()> {
        if self.hosts.len() >= MAX_HOSTS {
            let idle = self.hosts.iter().filter(|(_, host)| !host.is_pending());
            let oldest = idle.min_by_key(|(_, host)| host.started);
            let (name, _) = oldest.ok_or_else(|| io::Error::other("too many pending lookups"))?;
            self.hosts.remove(&name.clone());
        }
        Ok(())
    }
}

impl Host {
    fn is_pending(&self) -> bool {
        self.result.borrow().is_none()
    }

    /// Records the result of a lookup, and returns the result for the attempts that wait for it.
    fn finish_lookup(&mut self, host: &str, result: io::Result<Vec<SocketAddr>>) -> LookupResult {
        let took = self.started.elapsed();
        let problem = match result {
            Ok(addresses) => {
                self.addresses = addresses;
                (took >= SLOW_LOOKUP).then(|| format!("the lookup took {}", seconds(took)))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound || self.addresses.is_empty() => {
                self.addresses.clear();
                return Err(error.into());
            }
            Err(error) => Some(error.to_string()),
        };
        if let (Some(problem), false) = (&problem, self.is_degraded) {
            tracing::warn!(
                host,
                problem,
                "DNS is slow or failing; using the last known addresses; check the name servers"
            );
        }
        self.is_degraded = problem.is_some();
        Ok(self.addresses.clone())
    }
}

/// Calls the system's resolver. The standard library's wrapper does not tell an unknown name from
/// a failed name server.
fn system_lookup(host: &str) -> io::Result<Vec<SocketAddr>> {
    let hints = AddrInfoHints {
        socktype: SockType::Stream.into(),
        ..AddrInfoHints::default()
    };
    match getaddrinfo(Some(host), None, Some(hints)) {
        Ok(found) => found.map(|info| Ok(info?.sockaddr)).collect(),
        Err(error) => Err(match error.kind() {
            LookupErrorKind::NoName | LookupErrorKind::NoData => {
                io::Error::new(io::ErrorKind::NotFound, error)
            }
            _ => error.into(),
        }),
    }
}

#[cfg(test)]
mod tests;
