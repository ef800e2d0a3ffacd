//! Tracks which brokers are connected to the active controller.

use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata::BrokerEpoch;
use klamm_protocol::BrokerId;

/// Identifies an inbound connection. The caller assigns the ids, and must not reuse one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// Tracks each broker's open connections to the active controller.
///
/// Only a heartbeat or registration shows which incarnation of a broker is connected, because those
/// requests carry the broker epoch. A Fetch request identifies only the broker. After controller
/// activation, or after a broker has lost all its connections, a Fetch may therefore come from a
/// restarted broker instead of the registered incarnation.
#[derive(Debug, Default)]
pub(super) struct Connections {
    owners: BTreeMap<ConnectionId, BrokerId>,
    /// The connections of each broker. An entry is removed with its last connection, so that a peer
    /// cannot grow the map by sending arbitrary broker ids.
    brokers: BTreeMap<BrokerId, BrokerConnections>,
}

#[derive(Debug, Default)]
struct BrokerConnections {
    open: BTreeSet<ConnectionId>,
    /// The broker epoch from the broker's latest heartbeat or registration. `None` if the broker
    /// has sent only Fetch requests since it connected.
    epoch: Option<BrokerEpoch>,
}

impl Connections {
    /// Records that connection `id` belongs to `broker`, because a request on the connection
    /// carried that broker id.
    pub(super) fn identify(
        &mut self,
        id: ConnectionId,
        broker: BrokerId,
        epoch: Option<BrokerEpoch>,
    ) {
        if self.owners.get(&id) != Some(&broker) {
            self.close(id);
            self.owners.insert(id, broker);
        }
        let state = self.brokers.entry(broker).or_default();
        state.open.insert(id);
        state.epoch = epoch.or(state.epoch);
    }

    /// Removes a closed connection. If it was a broker's last connection, returns that broker's id.
    pub(super) fn close(&mut self, id: ConnectionId) -> Option<BrokerId> {
        let broker = self.owners.remove(&id)?;
        let open = &mut self.brokers.get_mut(&broker)?.open;
        open.remove(&id);
        if !open.is_empty() {
            return None;
        }
        self.brokers.remove(&broker);
        Some(broker)
    }

    /// Stops tracking a broker's connections, even if they are still open. A connection is tracked
    /// again when the broker sends another request on it.
    pub(super) fn forget(&mut self, broker: BrokerId) {
        for id in self.brokers.remove(&broker).unwrap_or_default().open {
            self.owners.remove(&id);
        }
    }

    /// Whether the broker incarnation that registered with `epoch` is known to be connected.
    pub(super) fn is_connected(&self, broker: BrokerId, epoch: BrokerEpoch) -> bool {
        self.brokers
            .get(&broker)
            .is_some_and(|state| state.epoch == Some(epoch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BROKER: BrokerId = BrokerId(1);
    const EPOCH: BrokerEpoch = BrokerEpoch(5);

    #[test]
    fn broker_is_connected_from_its_first_heartbeat_until_its_last_connection_closes() {
        let mut connections = Connections::default();
        connections.identify(ConnectionId(1), BROKER, None);
        assert!(!connections.is_connected(BROKER, EPOCH));
        connections.identify(ConnectionId(2), BROKER, Some(EPOCH));
        assert_eq!(connections.close(ConnectionId(2)), None);
        assert!(connections.is_connected(BROKER, EPOCH));
        assert_eq!(connections.close(ConnectionId(1)), Some(BROKER));
        assert_eq!(connections.close(ConnectionId(1)), None);
        connections.identify(ConnectionId(3), BROKER, None);
        assert!(!connections.is_connected(BROKER, EPOCH));
    }

    #[test]
    fn connection_that_sends_several_broker_ids_is_tracked_only_for_the_last_one() {
        let mut connections = Connections::default();
        for id in 0..100 {
            connections.identify(ConnectionId(1), BrokerId(id), None);
        }
        assert!(connections.brokers.keys().eq([&BrokerId(99)]));
        assert_eq!(connections.close(ConnectionId(1)), Some(BrokerId(99)));
    }
}
