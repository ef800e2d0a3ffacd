//! The progress of elections and plans.

use std::time::Duration;

use klamm_plan::{FindingKind, Obstacle};

use super::Pacing;
use crate::BrokerId;

/// A progress notification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// Execution is waiting for replicas to catch up and join the ISR. Holds the number of affected
    /// partitions.
    Waiting(usize),
    /// The partitions were divided into waves: groups that are changed together.
    Scheduled {
        /// The number of waves. A wave is a group of partitions that are changed together.
        waves: usize,
        /// The total number of partitions to change.
        partitions: usize,
    },
    /// Execution pauses for this long before it changes the next group of partitions.
    Pausing(Duration),
    /// Execution has started to change the next group of partitions.
    WaveStarted,
    /// Execution has finished with the current group of partitions.
    WaveFinished {
        /// The number of partitions in the group that just finished.
        partitions: usize,
        /// The number of partitions in the finished group that did not reach the requested state.
        failed: usize,
    },
    /// The progress of paced elections, which report no waves.
    #[non_exhaustive]
    Paced {
        /// The number of elections that have finished, successfully or not.
        done: usize,
        /// The total number of elections. It falls if partitions no longer need to wait.
        total: usize,
        /// The brokers' backoff, which decides the size of the rounds.
        pacing: Pacing,
        /// The expected duration of the other elections, apart from waits and admissions.
        time_left: Duration,
    },
    /// Execution is waiting for brokers that [may not lead](klamm_plan::View::may_lead) yet.
    #[non_exhaustive]
    Held {
        /// The number of partitions whose elections wait.
        partitions: usize,
        /// The obstacle of one of them.
        obstacle: Obstacle,
    },
    /// The cluster has got worse, and execution waits briefly for it to recover.
    #[non_exhaustive]
    Degraded {
        /// The kind of one new problem.
        kind: FindingKind,
    },
    /// A large cluster is being read.
    #[non_exhaustive]
    Reading {
        /// The number of bytes that the read has downloaded so far.
        bytes: u64,
    },
    /// A comparison of logs waits for lookups by timestamp.
    #[non_exhaustive]
    Comparing {
        /// The number of replicas that are left.
        replicas: usize,
    },
    /// A broker's [admission](super::Admission) has begun. It changes nothing before
    /// [`Self::Trial`].
    #[non_exhaustive]
    Admitting {
        /// The broker.
        broker: BrokerId,
    },
    /// A broker is [tested](super::Admission) as the leader of one partition. A run that is
    /// cancelled before [`Self::TrialEnded`] can leave that partition with a broken leader.
    #[non_exhaustive]
    Trial {
        /// The broker.
        broker: BrokerId,
    },
    /// A broker has been admitted or refused, and the run can be cancelled safely.
    TrialEnded,
    /// The settings or the logs of a new leader cannot be verified yet, and execution waits to
    /// compare them again.
    #[non_exhaustive]
    AwaitingLogs {
        /// The broker.
        broker: BrokerId,
    },
}
