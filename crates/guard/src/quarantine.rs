//! Keeps resetting a broker that runs again, until it knows that it was fenced.
//!
//! Before that it takes itself for the leader, and would acknowledge `acks=1` writes that it later
//! truncates.

use std::time::Duration;

use klamm_protocol::Offset;

use crate::guard::Context;
use crate::{Decision, Responsiveness};

/// How long a heartbeat that does not show in the metadata may still take effect.
const MAX_IN_FLIGHT: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(crate) struct Quarantine {
    /// When the guard sent a heartbeat that has not taken effect yet.
    heartbeat_at: Option<Duration>,
    /// A metadata offset at which the broker was fenced, and which it has not reached yet.
    fenced_at: Option<Offset>,
}

impl Quarantine {
    /// Extends the resets of `decision`.
    pub(crate) fn step(&mut self, cx: &Context<'_>, decision: &mut Decision) {
        let (seen, process) = (cx.seen, &cx.seen.process);
        self.heartbeat_at = decision.fence.map(|_| seen.now).or(self.heartbeat_at);
        self.heartbeat_at
            .take_if(|at| seen.age(*at) > MAX_IN_FLIGHT);
        let membership = cx.membership_since(self.heartbeat_at.unwrap_or_default());
        let is_involved = decision.reset || self.heartbeat_at.is_some();
        if is_involved && membership.is_some_and(|it| it.broker.fenced) {
            let offset = seen.metadata.as_ref().and_then(|it| it.offset);
            (self.heartbeat_at, self.fenced_at) = (None, self.fenced_at.or(offset));
        }

        // When in doubt about the broker's offset, the guard lets go.
        let is_behind = process.probe != Responsiveness::Rejected
            && process
                .metadata_offset
                .is_some_and(|it| Some(it) < self.fenced_at);
        if !is_behind {
            self.fenced_at = None;
        }
        decision.read_metadata |= self.heartbeat_at.is_some();
        decision.reset |= self.heartbeat_at.is_some() || self.fenced_at.is_some();
    }
}
