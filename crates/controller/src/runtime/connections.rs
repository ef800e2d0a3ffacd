//! Tracks which brokers are connected to the active controller.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata::{BrokerEpoch, Cluster};
use klamm_protocol::BrokerId;

use crate::{EarlierRun, Now};

/// Identifies an inbound connection. The driver must not reuse an id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// The open connections of each broker.
///
/// A Fetch request names a broker but not its incarnation, whereas a heartbeat or registration
/// carries the broker epoch. After activation, and after a broker has lost all its connections, a
/// Fetch may therefore come from a new incarnation.
#[derive(Debug, Default)]
pub(super) struct Connections {
    owners: BTreeMap<ConnectionId, BrokerId>,
    brokers: BTreeMap<BrokerId, BrokerConnections>,
}

#[derive(Debug)]
struct BrokerConnections {
    /// Each open connection, with the broker epoch of its latest heartbeat or registration, if any.
    open: BTreeMap<ConnectionId, Option<BrokerEpoch>>,
    /// When the last connection closed, unless the broker has reconnected.
    disconnected_at: Option<Now>,
    /// The connection state to assume for the registered broker incarnation when a connection names
    /// the broker but has not presented a broker epoch.
    without_epoch: EarlierRun,
}

impl Connections {
    /// Attributes an open connection to the broker that a request on it names.
    pub(super) fn identify(
        &mut self,
        id: ConnectionId,
        broker: BrokerId,
        epoch: Option<BrokerEpoch>,
    ) {
        if let Some(previous) = self.owners.insert(id, broker)
            && previous != broker
        {
            self.remove(id, previous, None);
        }
        let state = self.brokers.entry(broker).or_insert(BrokerConnections {
            open: BTreeMap::new(),
            disconnected_at: None,
            without_epoch: EarlierRun::Unknown,
        });
        state.disconnected_at = None;
        let presented = state.open.entry(id).or_default();
        if epoch.is_some() {
            *presented = epoch;
            state.without_epoch = EarlierRun::Connected;
        }
    }

    /// Records that a connection has closed.
    pub(super) fn close(&mut self, id: ConnectionId, now: Now) {
        if let Some(broker) = self.owners.remove(&id) {
            self.remove(id, broker, Some(now));
        }
    }

    fn remove(&mut self, id: ConnectionId, broker: BrokerId, closed_at: Option<Now>) {
        if let Some(state) = self.brokers.get_mut(&broker) {
            state.open.remove(&id);
            if state.open.is_empty() {
                state.disconnected_at = closed_at;
                state.without_epoch = EarlierRun::Gone;
            }
        }
    }

    /// The connection state of the broker incarnation that registered with `epoch`.
    pub(super) fn incarnation(&self, broker: BrokerId, epoch: BrokerEpoch) -> EarlierRun {
        let Some(state) = self.brokers.get(&broker) else {
            return EarlierRun::Gone;
        };
        let has = |epoch| state.open.values().any(|presented| *presented == epoch);
        if has(Some(epoch)) {
            EarlierRun::Connected
        } else if has(None) {
            state.without_epoch
        } else {
            EarlierRun::Gone
        }
    }

    /// The brokers whose connections have all closed, and when the last one did.
    pub(super) fn disconnected(&self) -> impl Iterator<Item = (BrokerId, Now)> {
        let brokers = self.brokers.iter();
        brokers.filter_map(|(id, state)| Some((*id, state.disconnected_at?)))
    }

    /// Excludes a controller stall from the time that brokers have been disconnected.
    pub(super) fn extend(&mut self, stall: Duration) {
        for state in self.brokers.values_mut() {
            state.disconnected_at = state.disconnected_at.map(|at| at.after(stall));
        }
    }

    /// Drops brokers that are neither connected nor registered. Peers choose the ids, so the map
    /// would otherwise grow without bound.
    pub(super) fn prune(&mut self, cluster: &Cluster) {
        self.brokers
            .retain(|id, state| !state.open.is_empty() || cluster.broker(*id).is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BROKER: BrokerId = BrokerId(1);
    const EPOCH: BrokerEpoch = BrokerEpoch(5);
    const NOW: Now = Now(Duration::from_secs(1));

    #[test]
    fn broker_is_disconnected_from_its_last_close_until_it_reconnects() {
        let mut connections = Connections::default();
        connections.identify(ConnectionId(1), BROKER, None);
        connections.identify(ConnectionId(2), BROKER, Some(EPOCH));
        connections.close(ConnectionId(1), Now::default());
        assert_eq!(connections.disconnected().count(), 0);
        connections.close(ConnectionId(2), NOW);
        connections.close(ConnectionId(2), NOW.after(NOW.0));
        assert!(connections.disconnected().eq([(BROKER, NOW)]));
        connections.identify(ConnectionId(3), BROKER, None);
        assert_eq!(connections.disconnected().count(), 0);
    }

    #[test]
    fn fetch_alone_does_not_identify_the_incarnation() {
        let mut connections = Connections::default();
        let state = |connections: &Connections| connections.incarnation(BROKER, EPOCH);
        assert_eq!(state(&connections), EarlierRun::Gone);
        connections.identify(ConnectionId(1), BROKER, None);
        assert_eq!(state(&connections), EarlierRun::Unknown);
        connections.close(ConnectionId(1), NOW);
        connections.identify(ConnectionId(2), BROKER, None);
        assert_eq!(state(&connections), EarlierRun::Gone);
        connections.identify(ConnectionId(3), BROKER, Some(EPOCH));
        assert_eq!(state(&connections), EarlierRun::Connected);
        connections.close(ConnectionId(3), NOW);
        assert_eq!(state(&connections), EarlierRun::Connected);
        connections.close(ConnectionId(2), NOW);
        assert_eq!(state(&connections), EarlierRun::Gone);
    }

    #[test]
    fn connection_belongs_to_the_broker_it_named_last() {
        let mut connections = Connections::default();
        connections.identify(ConnectionId(1), BROKER, None);
        connections.identify(ConnectionId(1), BrokerId(2), None);
        assert_eq!(connections.incarnation(BROKER, EPOCH), EarlierRun::Gone);
        connections.close(ConnectionId(1), NOW);
        assert!(connections.disconnected().eq([(BrokerId(2), NOW)]));
    }

    #[test]
    fn unregistered_ids_are_kept_only_while_connected() {
        let mut connections = Connections::default();
        for id in 0..100 {
            connections.identify(ConnectionId(1), BrokerId(id), None);
        }
        connections.prune(&Cluster::default());
        assert!(connections.brokers.keys().eq([&BrokerId(99)]));
    }
}
