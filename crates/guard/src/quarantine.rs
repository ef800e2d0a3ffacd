//! Keeps resetting a broker that runs again, until it has applied its fencing.
//!
//! Before that it still acts as a leader, and would acknowledge `acks=1` writes that it later
//! truncates. Apache Kafka reports a metadata offset before it applies the leader changes up to
//! it, which can block on a hung disk. Only the next offset proves that it has applied them.

use std::time::Duration;

use klamm_protocol::Offset;

use crate::context::Context;
use crate::{Decision, Observation, Responsiveness};

/// How long a heartbeat that does not show in the metadata may still take effect.
const MAX_IN_FLIGHT: Duration = Duration::from_secs(3);
/// How long the resets continue without a sign that they are needed. The proof may never arrive,
/// for example if the metadata log has no later record or the broker rejects the probe.
const MAX_UNPROVEN: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct Quarantine {
    /// When the guard sent a heartbeat that has not taken effect yet.
    heartbeat_at: Option<Duration>,
    fencing: Option<Fencing>,
    /// When the broker last had a fault, or reported stale metadata.
    needed_at: Duration,
}

/// A fencing that the broker is not known to have applied.
#[derive(Debug)]
struct Fencing {
    /// A metadata offset at which the broker was fenced.
    offset: Offset,
    /// The first offset from there on that the broker reported.
    reached: Option<Offset>,
}

impl Quarantine {
    /// Extends the resets of `decision`.
    pub(crate) fn step(&mut self, cx: &Context<'_>, decision: &mut Decision) {
        let seen = cx.seen;
        self.heartbeat_at = decision.fence.map(|_| seen.now).or(self.heartbeat_at);
        self.heartbeat_at
            .take_if(|at| seen.age(*at) > MAX_IN_FLIGHT);
        let membership = cx.membership_since(self.heartbeat_at.unwrap_or_default());
        let is_new = self.heartbeat_at.is_some() || decision.reset && self.fencing.is_none();
        if is_new && membership.is_some_and(|it| it.broker.fenced) {
            self.heartbeat_at = None;
            self.fencing = seen.latest_offset().map(|offset| Fencing {
                offset,
                reached: None,
            });
        }
        let is_stale = seen.process.probe != Responsiveness::Rejected
            && cx.peers.is_behind(seen.process.metadata_offset);
        if decision.fault.is_some() || is_stale {
            self.needed_at = seen.now;
        }
        let is_overdue = seen.age(self.needed_at) > MAX_UNPROVEN;
        self.fencing
            .take_if(|it| is_overdue || !it.is_pending(seen));
        decision.read_metadata |= self.heartbeat_at.is_some();
        decision.reset |= self.heartbeat_at.is_some() || self.fencing.is_some();
    }
}

impl Fencing {
    /// Records the broker's offset, and returns whether the resets must continue.
    fn is_pending(&mut self, seen: &Observation) -> bool {
        let reported = seen.process.metadata_offset;
        reported.is_some_and(|it| it < self.offset || it == *self.reached.get_or_insert(it))
    }
}
