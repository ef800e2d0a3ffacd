//! The meanings of [`BrokerStatus::Hung`], which two flags of [`BrokerState`] distinguish.
//!
//! | `serves_no_follower` | `is_unconfirmed` | [`Hang`] |
//! | --- | --- | --- |
//! | false | true | `Unresponsive` |
//! | false | false | `AsFollower` |
//! | true | false | `AsLeader` |
//!
//! A rule about hung brokers matches on [`Hang`]. It is not a field of the status, because
//! `is_unconfirmed` also qualifies a silent or an unreachable broker.

use klamm_protocol::BrokerId;

use crate::{BrokerState, BrokerStatus, View};

/// The evidence that a broker is hung, which decides what the broker may still be doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hang {
    /// The broker fetches the metadata log, but a request of this client timed out. A proxy or a
    /// firewall can cause that too, so the broker may still serve its followers and producers.
    Unresponsive,
    /// The broker is on each of several stalled links, and is the leader of at most one. It may
    /// still commit records as a leader.
    AsFollower,
    /// The broker is the leader of several stalled links. It can shrink its ISRs to itself at any
    /// moment.
    AsLeader,
}

impl BrokerState {
    /// Returns how the broker is hung, if it is.
    pub(crate) fn hang(&self) -> Option<Hang> {
        if self.status != BrokerStatus::Hung {
            return None;
        }

        Some(match (self.serves_no_follower, self.is_unconfirmed) {
            (false, true) => Hang::Unresponsive,
            (false, false) => Hang::AsFollower,
            (true, _) => Hang::AsLeader,
        })
    }
}

impl View {
    /// Returns how a live broker is hung, if it is.
    pub(crate) fn hang(&self, id: BrokerId) -> Option<Hang> {
        self.brokers.get(&id)?.hang()
    }
}
