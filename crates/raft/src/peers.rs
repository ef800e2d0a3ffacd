//! Request timeouts and retry backoff.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_protocol::BrokerId;

use crate::time::Now;
use crate::{Node, RequestId};

/// In-flight requests and retry backoff per node. A node has at most one request in flight.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    states: BTreeMap<BrokerId, Peer>,
    next_id: u64,
    /// The end of a backoff that applies to every node.
    paused_until: Option<Duration>,
}

#[derive(Debug)]
enum Peer {
    Waiting { id: RequestId, until: Duration },
    BackingOff { until: Duration },
}

impl Peers {
    /// Whether a request may be sent to the node: none is in flight and no backoff is pending.
    pub(crate) fn is_ready(&self, node: BrokerId) -> bool {
        self.paused_until.is_none() && !self.states.contains_key(&node)
    }

    /// Holds back new requests to every node until `until`, or until the role changes.
    pub(crate) fn pause(&mut self, until: Duration) {
        self.paused_until = Some(until);
    }

    /// Whether a node is in retry backoff.
    pub(crate) fn is_backing_off(&self, node: BrokerId) -> bool {
        matches!(self.states.get(&node), Some(Peer::BackingOff { .. }))
    }

    /// Whether any request is in flight.
    pub(crate) fn any_waiting(&self) -> bool {
        self.states
            .values()
            .any(|peer| matches!(peer, Peer::Waiting { .. }))
    }

    /// Registers an in-flight request that times out at `until`, and returns its id.
    pub(crate) fn sent(&mut self, node: &Node, until: Duration) -> RequestId {
        let id = RequestId(self.next_id);
        self.next_id += 1;
        self.states.insert(node.id, Peer::Waiting { id, until });
        id
    }

    /// The destination of the request, if it is still in flight.
    pub(crate) fn waiting(&self, request: RequestId) -> Option<BrokerId> {
        self.states.iter().find_map(|(node, peer)| match peer {
            Peer::Waiting { id, .. } if *id == request => Some(*node),
            _ => None,
        })
    }

    /// Completes a request. After a failure, `backoff` is the earliest retry time.
    pub(crate) fn finished(&mut self, request: RequestId, backoff: Option<Duration>) {
        let Some(node) = self.waiting(request) else {
            return;
        };
        match backoff {
            None => self.states.remove(&node),
            Some(until) => self.states.insert(node, Peer::BackingOff { until }),
        };
    }

    /// Processes the expired per-node timers. A node whose retry backoff has ended can be contacted
    /// again. A node whose request has timed out enters retry backoff.
    pub(crate) fn expire(&mut self, now: Now, backoff: Duration) {
        self.paused_until.take_if(|until| now.is_past(*until));
        self.states.retain(|_, peer| match peer {
            Peer::BackingOff { until } => !now.is_past(*until),
            Peer::Waiting { .. } => true,
        });
        for peer in self.states.values_mut() {
            if matches!(peer, Peer::Waiting { until, .. } if now.is_past(*until)) {
                let until = now.after(backoff);
                *peer = Peer::BackingOff { until };
            }
        }
    }

    /// Drops all in-flight requests after a role change, so that their responses are ignored.
    pub(crate) fn reset(&mut self) {
        self.states.clear();
        self.paused_until = None;
    }

    /// When to call [`Peers::expire`] next.
    pub(crate) fn deadline(&self) -> Option<Duration> {
        self.states
            .values()
            .map(|peer| match peer {
                Peer::Waiting { until, .. } | Peer::BackingOff { until } => *until,
            })
            .chain(self.paused_until)
            .min()
    }
}
