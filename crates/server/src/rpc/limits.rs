//! Connection limits per listener, per address and per process.

use std::collections::HashMap;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::RequestMemory;
use crate::metrics::ListenerStats;
use crate::os::Descriptors;
use crate::settings::ConnectionSettings;

/// Connections reserved for each listener, so that brokers can reach a controller even when clients
/// have used up the process's file descriptors.
const RESERVED_CONNECTIONS: usize = 8;

/// The limits and connection counts of a listener.
#[derive(Debug)]
pub(crate) struct Limits {
    max: usize,
    max_per_ip: usize,
    /// `max.connections.per.ip.overrides`, with host names resolved to addresses.
    overrides: HashMap<IpAddr, usize>,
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
}

/// The listeners of a node, for metrics. Clones share the list.
#[derive(Clone, Debug, Default)]
pub(crate) struct ListenerRegistry(Arc<Mutex<Vec<Registered>>>);

#[derive(Debug)]
struct Registered {
    listener: Arc<str>,
    limits: Arc<Limits>,
}

impl ListenerRegistry {
    pub(crate) fn add(&self, listener: &Arc<str>, limits: &Arc<Limits>) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.push(Registered {
            listener: Arc::clone(listener),
            limits: Arc::clone(limits),
        });
    }

    /// Returns the current statistics of each listener.
    pub(crate) fn all(&self) -> Vec<(Arc<str>, ListenerStats)> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let stats = |it: &Registered| (Arc::clone(&it.listener), it.limits.stats());
        all.iter().map(stats).collect()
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
        let counts = self.limits.counts.lock();
        counts
            .unwrap_or_else(PoisonError::into_inner)
            .failed_authentications += 1;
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
        let mut overrides = HashMap::new();
        for (host, max) in &settings.max_per_ip_overrides {
            for ip in addresses(host) {
                overrides.insert(ip, *max);
            }
        }
        Arc::new(Self {
            max: settings.max,
            max_per_ip: settings.max_per_ip,
            overrides,
            permits: [Arc::new(Semaphore::new(RESERVED_CONNECTIONS)), of_process],
            counts: Mutex::default(),
            memory,
        })
    }

    /// Admits a connection, unless a limit is reached.
    pub(crate) fn admit(self: &Arc<Self>, ip: IpAddr) -> Option<ConnectionPermit> {
        let mut counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        let from_ip = counts.by_ip.get(&ip).copied().unwrap_or(0);
        let max_from_ip = self.overrides.get(&ip).copied().unwrap_or(self.max_per_ip);
        let free = || {
            let mut permits = self.permits.iter().cloned();
            permits.find_map(|permits| permits.try_acquire_owned().ok())
        };
        let is_full = counts.all >= self.max || from_ip >= max_from_ip;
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
        let counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        ListenerStats {
            open: counts.all,
            accepted: counts.accepted,
            refused: counts.refused,
            failed_authentications: counts.failed_authentications,
            request_bytes: self.memory.reserved_bytes(),
        }
    }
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
        let counts = self.limits.counts.lock();
        let mut counts = counts.unwrap_or_else(PoisonError::into_inner);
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
            max,
            max_per_ip,
            max_per_ip_overrides: overrides.collect(),
            max_request_bytes: 1,
            listen_backlog: 1,
        };
        Limits::within(Arc::clone(of_process), &settings, RequestMemory::new(1))
    }

    #[test]
    fn listeners_share_the_process_limit() {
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
    fn override_replaces_the_per_ip_limit() {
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
        assert!(limits.admit(a).is_none(), "two from one address");
        let third = limits.admit(b);
        assert!(third.is_some());
        assert!(limits.admit(b).is_none(), "three in all");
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
