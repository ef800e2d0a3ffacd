use std::collections::HashMap;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::RequestMemory;
use crate::metrics::Tally;
use crate::os::Descriptors;
use crate::settings::ConnectionSettings;

/// Places that a listener has to itself: brokers reach a controller whatever clients take of the
/// process.
const OWN_PLACES: usize = 8;

/// How many connections there are, and may be.
#[derive(Debug)]
pub(crate) struct Limits {
    max: usize,
    max_per_ip: usize,
    /// Addresses with a limit of their own.
    overrides: HashMap<IpAddr, usize>,
    /// Its own places, and those that all listeners of the process share.
    places: [Arc<Semaphore>; 2],
    counts: Mutex<Counts>,
    /// Shared by all listeners of the same broker or controller.
    pub(super) memory: RequestMemory,
}

#[derive(Debug, Default)]
struct Counts {
    all: usize,
    accepted: u64,
    refused: u64,
    by_ip: HashMap<IpAddr, usize>,
}

/// What became of the connections of a node, by listener. Clones are of the same node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tallies(Arc<Mutex<Vec<Counted>>>);

/// A listener that serves.
#[derive(Debug)]
struct Counted {
    listener: Arc<str>,
    limits: Arc<Limits>,
}

impl Tallies {
    /// Another listener serves.
    pub(crate) fn add(&self, listener: &Arc<str>, limits: &Arc<Limits>) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.push(Counted {
            listener: Arc::clone(listener),
            limits: Arc::clone(limits),
        });
    }

    /// Each listener's.
    pub(crate) fn all(&self) -> Vec<(Arc<str>, Tally)> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let tally = |it: &Counted| (Arc::clone(&it.listener), it.limits.tally());
        all.iter().map(tally).collect()
    }
}

/// The right to have a connection, as long as this value lives.
#[derive(Debug)]
pub(crate) struct Place {
    limits: Arc<Limits>,
    ip: IpAddr,
    _place: OwnedSemaphorePermit,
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
            places: [Arc::new(Semaphore::new(OWN_PLACES)), of_process],
            counts: Mutex::default(),
            memory,
        })
    }

    /// A place for a connection from an address, if there is one left.
    pub(crate) fn admit(self: &Arc<Self>, ip: IpAddr) -> Option<Place> {
        let mut counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        let of_ip = counts.by_ip.get(&ip).copied().unwrap_or(0);
        let max_of_ip = self.overrides.get(&ip).copied().unwrap_or(self.max_per_ip);
        let free = || {
            let mut places = self.places.iter().cloned();
            places.find_map(|places| places.try_acquire_owned().ok())
        };
        let is_full = counts.all >= self.max || of_ip >= max_of_ip;
        let Some(place) = (!is_full).then(free).flatten() else {
            counts.refused += 1;
            return None;
        };
        counts.all += 1;
        counts.accepted += 1;
        counts.by_ip.insert(ip, of_ip + 1);
        let limits = Arc::clone(self);
        Some(Place {
            limits,
            ip,
            _place: place,
        })
    }

    pub(crate) fn tally(&self) -> Tally {
        let counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        Tally {
            open: counts.all,
            accepted: counts.accepted,
            refused: counts.refused,
            request_bytes: self.memory.reserved_bytes(),
        }
    }
}

/// The addresses of a host; none where the name has none, which is warned of.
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

impl Drop for Place {
    fn drop(&mut self) {
        let counts = self.limits.counts.lock();
        let mut counts = counts.unwrap_or_else(PoisonError::into_inner);
        counts.all -= 1;
        if let Some(of_ip) = counts.by_ip.get_mut(&self.ip) {
            *of_ip -= 1;
            if *of_ip == 0 {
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
    fn listeners_share_the_places_of_the_process() {
        let of_process = Arc::new(Semaphore::new(3));
        let listeners = [(); 2].map(|()| limits_within(&of_process, 99, 99, &[]));
        let ip: IpAddr = "10.0.0.1".parse().unwrap();
        let admitted = |listener: &Arc<Limits>| -> Vec<Place> {
            std::iter::from_fn(|| listener.admit(ip)).collect()
        };
        let first = admitted(&listeners[0]);
        let second = admitted(&listeners[1]);
        assert_eq!((first.len(), second.len()), (OWN_PLACES + 3, OWN_PLACES));
        drop(first);
        assert_eq!(admitted(&listeners[1]).len(), 3);
    }

    #[test]
    fn an_address_may_have_a_limit_of_its_own() {
        let limits = limits(9, 0, &[("10.0.0.1", 1)]);
        let [a, b]: [IpAddr; 2] = ["10.0.0.1", "10.0.0.2"].map(|ip| ip.parse().unwrap());
        assert!(limits.admit(b).is_none());
        let place = limits.admit(a);
        assert!(place.is_some() && limits.admit(a).is_none());
    }

    #[test]
    fn places_are_limited_by_address_and_in_all() {
        let limits = limits(3, 2, &[]);
        let [a, b]: [IpAddr; 2] = ["10.0.0.1", "10.0.0.2"].map(|ip| ip.parse().unwrap());
        let first = limits.admit(a);
        let second = limits.admit(a);
        assert!(first.is_some() && second.is_some());
        assert!(limits.admit(a).is_none(), "two from one address");
        let third = limits.admit(b);
        assert!(third.is_some());
        assert!(limits.admit(b).is_none(), "three in all");
        let tally = |open, accepted, refused| Tally {
            open,
            accepted,
            refused,
            request_bytes: 0,
        };
        assert_eq!(limits.tally(), tally(3, 3, 2));
        drop(first);
        assert!(limits.admit(a).is_some());
        drop((second, third));
        assert_eq!(limits.counts.lock().unwrap().by_ip.len(), 0);
    }
}
