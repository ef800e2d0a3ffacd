//! Decisions that need more than heartbeats: fencing hung brokers, and comparing logs before an
//! unclean election.
//!
//! The active controller reads replica positions from brokers with [`ReplicaProbe`]s. Where it has
//! no access, it follows Apache Kafka's rules.
//!
//! | Module | Job |
//! | --- | --- |
//! | `brokers` | Access to each broker, its heartbeats, and its one outstanding probe |
//! | `sample` | A bounded set of active partitions, and their latest offsets |
//! | `stalls` | Finds hung and slow brokers in the sample |
//! | `holds` | Keeps a hung broker fenced until it has made progress |
//! | `elections` | Runs the unclean elections that wait for a comparison of logs |
//!
//! All times in these modules exclude the periods in which the controller was stalled.

mod actions;
mod brokers;
mod elections;
mod event;
mod holds;
mod probe;
mod sample;
mod stalls;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_metadata::{Broker, Image};
use klamm_protocol::{BrokerId, LeaderEpoch};

pub use actions::HUNG_BROKER_TRANSACTION;
pub use event::{BrokerHealth, LogComparison, Obstacle, Readmission, ReplicaEvent};
pub use probe::{ProbeFailure, ProbedReplica, ReplicaProbe, ReplicaQuery, ReplicaReading};

use super::Config;
use crate::{Now, View};
use brokers::ProbedBrokers;
use elections::{DeferredElections, WaitPolicy};
use holds::Holds;
use sample::Sample;
use stalls::Stalls;

/// How often pending unclean elections are examined, and their probes retried.
const STEP_INTERVAL: Duration = Duration::from_millis(100);
/// The longest interval between two readings of the sample.
const MAX_ROUND_INTERVAL: Duration = Duration::from_millis(500);

/// The active controller's knowledge of replica positions.
#[derive(Debug)]
pub(super) struct ReplicaMonitor {
    /// `None` if hung brokers are not fenced. The sample then stays empty.
    stall_timeout: Option<Duration>,
    /// `None` if logs are not compared.
    elections: Option<DeferredElections>,
    brokers: ProbedBrokers,
    sample: Sample,
    stalls: Stalls,
    holds: Holds,
    /// The total time for which the controller was stalled.
    stalled: Duration,
    last_step: Now,
    next_step: Now,
    next_round: Now,
}

impl ReplicaMonitor {
    /// Creates the monitor of a controller that became active in the Raft epoch `term`. Returns
    /// `None` if no setting needs replica probes.
    pub(super) fn new(config: &Config, image: &Image, term: LeaderEpoch, now: Now) -> Option<Self> {
        config.stall_timeout.or(config.unclean_recovery_timeout)?;
        let cluster = image.cluster();
        let policy = config.unclean_recovery_timeout.map(|timeout| WaitPolicy {
            timeout,
            includes_unclean: config.unclean_elections_wait,
        });
        Some(Self {
            stall_timeout: config.stall_timeout,
            elections: policy.map(|policy| DeferredElections::new(policy, image.topics(), now)),
            brokers: ProbedBrokers::new(cluster, term, config.session_timeout, now),
            sample: Sample::default(),
            stalls: Stalls::default(),
            holds: match config.stall_timeout {
                Some(_) => Holds::inherit(cluster, config.session_timeout, now),
                None => Holds::default(),
            },
            stalled: Duration::ZERO,
            last_step: now,
            next_step: now,
            next_round: now,
        })
    }

    /// Excludes a stall of the controller from all timeouts. The brokers may have been stalled too,
    /// for example by a pause of the same virtual machine.
    pub(super) fn discount_stall(&mut self, stall: Duration) {
        self.stalled += stall;
    }

    fn clock(&self, now: Now) -> Now {
        Now(now.0.saturating_sub(self.stalled))
    }

    /// The brokers whose logs are compared before an unclean election.
    pub(super) fn comparable(&self) -> BTreeSet<BrokerId> {
        let accessible = self.brokers.accessible();
        accessible.filter(|_| self.elections.is_some()).collect()
    }

    /// Looks for deferred unclean elections. Call this wherever Kafka would run them.
    pub(super) fn resume_elections(&mut self, now: Now) {
        // With fewer brokers, no election is deferred.
        if let Some(elections) = &mut self.elections
            && self.brokers.accessible().nth(1).is_some()
        {
            elections.scan(now);
        }
    }

    /// The number of partitions that wait for a comparison of their logs.
    pub(super) fn pending_elections(&self) -> usize {
        self.elections.as_ref().map_or(0, DeferredElections::len)
    }

    pub(super) fn health(&self, broker: BrokerId) -> BrokerHealth {
        BrokerHealth {
            is_inaccessible: self
                .brokers
                .get(broker)
                .is_some_and(|probed| probed.lacks_access()),
            is_slow: self.stalls.is_slow(broker),
            is_hung: self.stalls.is_hung(broker) || self.holds.is_hung(broker, self.last_step),
        }
    }

    /// Starts the probes that are due. `wanted` has the queries of pending elections, and
    /// `reads_sample` adds those of the sample.
    fn probes(
        &mut self,
        view: &View<'_>,
        mut wanted: BTreeMap<BrokerId, Vec<ProbedReplica>>,
        reads_sample: bool,
        now: Now,
    ) -> Vec<ReplicaProbe> {
        let cluster = view.image().cluster();
        // A single broker has no replica to be compared with.
        if cluster.brokers().nth(1).is_none() {
            return Vec::new();
        }
        let mut sampled = match reads_sample {
            true => self.sample.queries(view, &self.holds),
            false => BTreeMap::new(),
        };
        let has_pending_elections = self.pending_elections() > 0;
        let probe = |broker: &Broker| {
            let probed = self.brokers.get(broker.id)?;
            // The address in an outdated registration may belong to another process by now.
            let is_serving = !broker.fenced && probed.is_in_session(now);
            if !probed.is_ready(now) || !(is_serving || self.holds.contains(broker.id)) {
                return None;
            }
            let repeat = |&(place, query)| ProbedReplica::new(view, place, query);
            let mut replicas: Vec<_> = probed.denied.iter().filter_map(repeat).collect();
            if replicas.is_empty() {
                replicas = wanted.remove(&broker.id).unwrap_or_default();
                replicas.extend(sampled.remove(&broker.id).into_iter().flatten());
            }
            if replicas.is_empty() {
                if !probed.is_check_due(has_pending_elections, now) {
                    return None;
                }
                // Any partition shows whether ACLs allow the request.
                let any = view.image().topics().of_broker(broker.id).take(1);
                let query = |(place, _)| ProbedReplica::new(view, place, ReplicaQuery::LogEnd);
                replicas.extend(any.filter_map(query));
            }
            self.brokers.start(broker, replicas, now)
        };
        cluster.brokers().filter_map(probe).collect()
    }
}

/// The time between two readings of the sample.
fn round_interval(stall_timeout: Duration) -> Duration {
    (stall_timeout / 8).clamp(STEP_INTERVAL, MAX_ROUND_INTERVAL)
}
