//! Decides when to fence a broker.
//!
//! A broker is fenced when its session expires, or earlier when all its connections have been
//! closed for the grace period. Three rules keep the controller from blaming brokers for its own
//! problems:
//!
//! - Time during which the controller was stalled counts against no broker.
//! - A timeout expires only after every request that arrived before it has been handled.
//! - If more than half of the unfenced brokers are disconnected, the controller's own network is the
//!   likely cause, and early fencing is suspended.

use std::time::Duration;

use klamm_metadata::{Broker, Cluster};
use klamm_protocol::{BrokerId, Offset};

use super::Config;
use super::connections::Connections;
use crate::{Lost, Now, Sessions, Why};

#[cfg(test)]
mod tests;

/// How often the detector runs while any broker is registered, so that it can notice stalls.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The longest normal interval between two broker liveness checks. Only the excess is treated as a
/// controller stall, so an overloaded controller still fences a dead broker eventually.
const MAX_CHECK_GAP: Duration = Duration::from_millis(150);
/// The longest reconnect backoff of Apache Kafka's Raft client: 500 ms plus 20% jitter.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(600);

/// The active controller's view of broker liveness.
#[derive(Debug)]
pub(super) struct FailureDetector {
    pub(super) sessions: Sessions,
    pub(super) connections: Connections,
    /// Brokers that were fenced before their sessions expired.
    pub(super) early_fenced: Lost,
    session_timeout: Duration,
    grace: Option<Duration>,
    /// The broker in the controller's process, which is alive whatever its connections do.
    local_broker: Option<BrokerId>,
    last_check: Now,
    majority_disconnected: bool,
    /// When fencing on connection loss resumes, after a majority of brokers was disconnected.
    suspended_until: Now,
}

impl FailureDetector {
    /// Creates the detector of a newly active controller. Every broker gets a full session.
    pub(super) fn new(config: &Config, cluster: &Cluster, last_offset: Offset, now: Now) -> Self {
        let (session_timeout, grace) = (config.session_timeout, config.connection_loss_grace);
        Self {
            sessions: Sessions::new(session_timeout, cluster, last_offset, now),
            connections: Connections::default(),
            // The previous controller may have fenced any of the fenced brokers early.
            early_fenced: match grace {
                Some(_) => Lost::new(cluster, now.after(session_timeout)),
                None => Lost::default(),
            },
            session_timeout,
            grace,
            local_broker: config.local_broker,
            last_check: now,
            majority_disconnected: false,
            suspended_until: now,
        }
    }

    /// Extends every timeout by the time the controller has been stalled since the previous call,
    /// and returns that time. Must be called before any other use of `now`.
    pub(super) fn discount_stall(&mut self, cluster: &Cluster, now: Now) -> Duration {
        let stall = now.0.saturating_sub(self.last_check.after(MAX_CHECK_GAP).0);
        self.last_check = now;
        // Without brokers no check was scheduled, so the gap was idle time.
        if stall.is_zero() || cluster.brokers().next().is_none() {
            return Duration::ZERO;
        }
        self.sessions.extend(stall);
        self.early_fenced.extend(stall);
        self.connections.extend(stall);
        self.suspended_until = self.suspended_until.after(stall);
        stall
    }

    /// Suspends fencing on connection loss while more than half of the unfenced brokers are
    /// disconnected. Returns true if this call starts the suspension.
    pub(super) fn check_majority(&mut self, cluster: &Cluster, now: Now) -> bool {
        self.connections.prune(cluster);
        let unfenced = cluster.brokers().filter(|broker| !broker.fenced).count();
        let is_majority = 2 * self.suspects(cluster).count() > unfenced;
        let was_majority = std::mem::replace(&mut self.majority_disconnected, is_majority);
        if was_majority {
            self.suspended_until = now.after(RECONNECT_BACKOFF);
        }
        is_majority && !was_majority
    }

    /// The next broker to fence, and the reason. The caller must have handled all requests that
    /// arrived before `handled_until`. Brokers are fenced one at a time, so that each election sees
    /// the results of the previous ones.
    pub(super) fn next_failed<'a>(
        &self,
        cluster: &'a Cluster,
        handled_until: Now,
    ) -> Option<(&'a Broker, Why)> {
        if let Some(broker) = self.sessions.stale(cluster, handled_until) {
            return Some((broker, Why::SessionTimedOut));
        }
        let (broker, at) = self.next_early_fencing(cluster)?;
        (at <= handled_until).then_some((broker, Why::ConnectionLost))
    }

    /// Records that a broker was fenced on connection loss. Unclean elections that would discard
    /// its data are then deferred for one session timeout.
    pub(super) fn fenced_early(&mut self, broker: BrokerId, now: Now) {
        self.early_fenced
            .add(broker, now.after(self.session_timeout));
    }

    /// When the detector must run next.
    pub(super) fn deadline(&self, cluster: &Cluster) -> Option<Now> {
        let has_brokers = cluster.brokers().next().is_some();
        let deadlines = [
            has_brokers.then(|| self.last_check.after(CHECK_INTERVAL)),
            self.sessions.next_deadline(cluster),
            self.early_fenced.next_deadline(),
            self.next_early_fencing(cluster).map(|(_, at)| at),
        ];
        deadlines.into_iter().flatten().min()
    }

    fn next_early_fencing<'a>(&self, cluster: &'a Cluster) -> Option<(&'a Broker, Now)> {
        let (broker, at) = self.suspects(cluster).min_by_key(|(_, at)| *at)?;
        (!self.majority_disconnected).then_some((broker, at.max(self.suspended_until)))
    }

    /// The unfenced, disconnected brokers, each with the end of its grace period.
    fn suspects<'a>(&self, cluster: &'a Cluster) -> impl Iterator<Item = (&'a Broker, Now)> {
        self.connections.disconnected().filter_map(|(id, since)| {
            let broker = cluster.broker(id)?;
            let is_suspect = !broker.fenced && self.local_broker != Some(id);
            is_suspect.then_some((broker, since.after(self.grace?)))
        })
    }
}
