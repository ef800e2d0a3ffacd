//! Connection limits per listener, per address and per process.

use std::collections::HashMap;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use super::RequestMemory;
use crate::metrics::ListenerStats;
use crate::os::{Descriptors, joined};
use crate::settings::{ConnectionLimits, ConnectionSettings};

/// Connections reserved for each listener, so that brokers can reach a controller even when clients
/// have used up the process's file descriptors.
const RESERVED_CONNECTIONS: usize = 8;

/// A listener may accept the connections of this period at once, as with Kafka's quota window.
const RATE_BURST: Duration = Duration::from_secs(10);
/// The longest delay of one connection, as in Kafka.
const MAX_RATE_DELAY: Duration = Duration::from_secs(1);

/// The limits and connection counts of a listener.
#[derive(Debug)]
pub(crate) struct Limits {
    quotas: Mutex<Arc<Quotas>>,
    /// Connection permits: first those reserved for this listener, then those shared by the whole
    /// process.
    permits: [Arc<Semaphore>; 2],
    counts: Mutex<Counts>,
    /// The request memory limit, shared by all listeners of the same broker or controller.
    pub(super) memory: RequestMemory,
}

#[derive(Debug, Default)]
struct Counts {
    all: usize,
    accepted: u64,
    refused: u64,
    failed_authentications: u64,
    by_ip: HashMap<IpAddr, usize>,
    /// When the connections so far would have been accepted, at exactly the maximum rate.
    paced_until: Option<Instant>,
}

/// [`ConnectionLimits`] whose host names are resolved.
#[derive(Debug)]
struct Quotas {
    limits: ConnectionLimits,
    overrides: HashMap<IpAddr, usize>,
}

impl Quotas {
    /// Blocks for the lookups.
    fn resolve(limits: ConnectionLimits) -> Arc<Self> {
        let mut overrides = HashMap::new();
        for (host, max) in &limits.max_per_ip_overrides {
            overrides.extend(addresses(host).into_iter().map(|ip| (ip, *max)));
        }
        Arc::new(Self { limits, overrides })
    }
}

/// The listeners of a node, for metrics and dynamic limits. Clones share the list.
#[derive(Clone, Debug, Default)]
pub(crate) struct ListenerRegistry(Arc<Mutex<Listeners>>);

#[derive(Debug, Default)]
struct Listeners {
    all: Vec<Registered>,
    /// The limits that replace those with which the listeners were created.
    quotas: Option<Arc<Quotas>>,
}

#[derive(Debug)]
struct Registered {
    listener: Arc<str>,
    limits: Arc<Limits>,
}

impl ListenerRegistry {
    pub(crate) fn add(&self, listener: &Arc<str>, limits: &Arc<Limits>) {
        let mut listeners = lock(&self.0);
        if let Some(quotas) = &listeners.quotas {
            *lock(&limits.quotas) = Arc::clone(quotas);
        }
        listeners.all.push(Registered {
            listener: Arc::clone(listener),
            limits: Arc::clone(limits),
        });
    }

    /// Applies each value of `limits` to the new connections of all listeners, until its sender is
    /// dropped.
    pub(crate) async fn follow(self, mut limits: watch::Receiver<ConnectionLimits>) {
        limits.mark_changed();
        while limits.changed().await.is_ok() {
            let limits = limits.borrow_and_update().clone();
            let quotas = joined(tokio::task::spawn_blocking(|| Quotas::resolve(limits))).await;
            let mut listeners = lock(&self.0);
            for listener in &listeners.all {
                *lock(&listener.limits.quotas) = Arc::clone(&quotas);
            }
            listeners.quotas = Some(quotas);
        }
    }

    /// Returns the current statistics of each listener.
    pub(crate) fn all(&self) -> Vec<(Arc<str>, ListenerStats)> {
        let stats = |it: &Registered| (Arc::clone(&it.listener), it.limits.stats());
        lock(&self.0).all.iter().map(stats).collect()
    }
}

/// Counts a connection against the limits until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionPermit {
    limits: Arc<Limits>,
    ip: IpAddr,
    _permit: OwnedSemaphorePermit,
}

impl ConnectionPermit {
    pub(super) fn record_failed_authentication(&self) {
        lock(&self.limits.counts).failed_authentications += 1;
    }
}

impl Limits {
    pub(crate) fn new(settings: &ConnectionSettings, memory: RequestMemory) -> Arc<Self> {
        let of_process = &Descriptors::of_process().connections;
        Self::within(Arc::clone(of_process), settings, memory)
    }

    fn within(
        of_process: Arc<Semaphore>,
        settings: &ConnectionSettings,
        memory: RequestMemory,
    ) -> Arc<Self> {
        let limits = settings.limits.clone();
        Arc::new(Self {
            quotas: Mutex::new(Quotas::resolve(limits)),
            permits: [Arc::new(Semaphore::new(RESERVED_CONNECTIONS)), of_process],
            counts: Mutex::default(),
            memory,
        })
    }

    /// Counts a new connection against the creation rate, and returns how long it must wait.
    pub(super) fn throttle(&self, now: Instant) -> Duration {
        let Some(rate) = lock(&self.quotas).limits.max_rate else {
            return Duration::ZERO;
        };
        let Some(interval) = Duration::from_secs(1).checked_div(rate) else {
            return MAX_RATE_DELAY;
        };
        let mut counts = lock(&self.counts);
        let until = counts.paced_until.map_or(now, |until| until.max(now)) + interval;
        counts.paced_until = Some(until);
        (until - now).saturating_sub(RATE_BURST).min(MAX_RATE_DELAY)
    }

    /// Admits a connection, unless a limit is reached.
    pub(crate) fn admit(self: &Arc<Self>, ip: IpAddr) -> Option<ConnectionPermit> {
        let quotas = Arc::clone(&lock(&self.quotas));
        let mut counts = lock(&self.counts);
        let from_ip = counts.by_ip.get(&ip).copied().unwrap_or(0);
        let max_from_ip = *quotas
            .overrides
            .get(&ip)
            .unwrap_or(&quotas.limits.max_per_ip);
        let free = || {
            let mut permits = self.permits.iter().cloned();
            permits.find_map(|permits| permits.try_acquire_owned().ok())
        };
        let is_full = counts.all >= quotas.limits.max || from_ip >= max_from_ip;
        let Some(permit) = (!is_full).then(free).flatten() else {
            counts.refused += 1;
            return None;
        };
        counts.all += 1;
        counts.accepted += 1;
        counts.by_ip.insert(ip, from_ip + 1);
        let limits = Arc::clone(self);
        Some(ConnectionPermit {
            limits,
            ip,
            _permit: permit,
        })
    }

    pub(crate) fn stats(&self) -> ListenerStats {
        let counts = lock(&self.counts);
        ListenerStats {
            open: counts.all,
            accepted: counts.accepted,
            refused: counts.refused,
            failed_authentications: counts.failed_authentications,
            request_bytes: self.memory.reserved_bytes(),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Resolves a host, logging a warning if that fails.
fn addresses(host: &str) -> Vec<IpAddr> {
    if let Ok(ip) = host.parse() {
        return vec![ip];
    }
    match (host, 0).to_socket_addrs() {
        Ok(found) => found.map(|address| address.ip().to_canonical()).collect(),
        Err(error) => {
            tracing::warn!(host, %error, "max.connections.per.ip.overrides: no such host");
            Vec::new()
        }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut counts = lock(&self.limits.counts);
        counts.all -= 1;
        if let Some(from_ip) = counts.by_ip.get_mut(&self.ip) {
            *from_ip -= 1;
            if *from_ip == 0 {
                counts.by_ip.remove(&self.ip);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(max: usize, max_per_ip: usize, overrides: &[(&str, usize)]) -> Arc<Limits> {
        limits_within(&Arc::new(Semaphore::new(0)), max, max_per_ip, overrides)
    }

    fn limits_within(
        of_process: &Arc<Semaphore>,
        max: usize,
        max_per_ip: usize,
        overrides: &[(&str, usize)],
    ) -> Arc<Limits> {
        let overrides = overrides
            .iter()
            .map(|(host, max)| ((*host).to_owned(), *max));
        let settings = ConnectionSettings {
            max_idle: None,
            limits: ConnectionLimits {
                max,
                max_per_ip,
                max_per_ip_overrides: overrides.collect(),
                max_rate: None,
            },
            max_request_memory: 1,
            max_request_bytes: 1,
            listen_backlog: 1,
        };
        Limits::within(Arc::clone(of_process), &settings, RequestMemory::new(1))
    }

    #[test]
    fn listeners_share_the_process_wide_connection_limit() {
        let of_process = Arc::new(Semaphore::new(3));
        let listeners = [(); 2].map(|()| limits_within(&of_process, 99, 99, &[]));
        let ip: IpAddr = "10.0.0.1".parse().unwrap();
        let admitted = |listener: &Arc<Limits>| -> Vec<ConnectionPermit> {
            std::iter::from_fn(|| listener.admit(ip)).collect()
        };
        let first = admitted(&listeners[0]);
        let second = admitted(&listeners[1]);
        assert_eq!(
            (first.len(), second.len()),
            (RESERVED_CONNECTIONS + 3, RESERVED_CONNECTIONS)
        );
        drop(first);
        assert_eq!(admitted(&listeners[1]).len(), 3);
    }

    #[test]
    fn connection_creation_rate_is_throttled_after_the_initial_burst() {
        let limits = limits(99, 99, &[]);
        let mut now = Instant::now();
        assert_eq!(limits.throttle(now), Duration::ZERO);
        let mut paced = lock(&limits.quotas).limits.clone();
        paced.max_rate = Some(2);
        *lock(&limits.quotas) = Quotas::resolve(paced);
        for index in 0..30 {
            let delay = limits.throttle(now);
            assert_eq!(delay.as_millis(), if index < 20 { 0 } else { 500 });
            now += delay;
        }
    }

    #[test]
    fn per_ip_override_replaces_the_default_per_ip_connection_limit() {
        let limits = limits(9, 0, &[("10.0.0.1", 1)]);
        let [a, b]: [IpAddr; 2] = ["10.0.0.1", "10.0.0.2"].map(|ip| ip.parse().unwrap());
        assert!(limits.admit(b).is_none());
        let permit = limits.admit(a);
        assert!(permit.is_some() && limits.admit(a).is_none());
    }

    #[test]
    fn connections_are_limited_per_ip_and_in_total() {
        let limits = limits(3, 2, &[]);
        let [a, b]: [IpAddr; 2] = ["10.0.0.1", "10.0.0.2"].map(|ip| ip.parse().unwrap());
        let first = limits.admit(a);
        let second = limits.admit(a);
        assert!(first.is_some() && second.is_some());
        assert!(
            limits.admit(a).is_none(),
            "a third connection from one IP address must be refused"
        );
        let third = limits.admit(b);
        assert!(third.is_some());
        assert!(
            limits.admit(b).is_none(),
            "a fourth connection must be refused by the total connection limit"
        );
        let stats = |open, accepted, refused| ListenerStats {
            open,
            accepted,
            refused,
            failed_authentications: 0,
            request_bytes: 0,
        };
        assert_eq!(limits.stats(), stats(3, 3, 2));
        drop(first);
        assert!(limits.admit(a).is_some());
        drop((second, third));
        assert_eq!(limits.counts.lock().unwrap().by_ip.len(), 0);
    }
}
