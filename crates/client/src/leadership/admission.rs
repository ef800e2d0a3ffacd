//! Tests a broker as the leader of one partition, before it receives any other. Joining the ISRs
//! shows only that it can reach the other brokers, because a follower opens the connection.
//!
//! `standing` finds the brokers that need a trial, and `traffic` a partition that is being written.
//! The caller elects that partition. `trial` then takes `sample`s of it, until `judge` decides:
//!
//! | Observation | Verdict |
//! | --- | --- |
//! | The high watermark rises, and the ISR is unchanged | passed |
//! | No responding follower fetches | failed |
//! | Only some followers stall | failed if they resume once another follower leads |
//! | A steadily written partition receives no record for a minute | failed |
//! | Nothing is being written | untested |
//!
//! The partition of a failed trial is taken back at once. After `replica.lag.time.max.ms`, the
//! broker would be alone in its ISR, and no other replica could be elected.

mod judge;
mod sample;
pub(super) mod standing;
mod steady;
mod traffic;
mod trial;

use std::fmt;
use std::time::Duration;

pub(super) use self::steady::TrafficWatch;
pub(super) use self::traffic::{Traffic, choose_partition};
pub(super) use self::trial::{Supervisor, Trial, Verdict};
use crate::{BrokerId, TopicPartition};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// What a paced run found out about a broker whose ISRs did not show that it works as a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Admission {
    /// The broker.
    pub broker: BrokerId,
    /// The decision.
    pub result: AdmissionResult,
    /// The evidence for the decision, or the reason why there is none.
    pub detail: String,
    /// The partition of the trial, if the broker should have lost it again but still leads it.
    /// Writes to it fail until the broker is drained or repaired.
    pub stranded: Option<TopicPartition>,
}

/// The decision of an [`Admission`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AdmissionResult {
    /// The broker committed records as the leader of one partition.
    Passed,
    /// The broker receives its leaderships without a result, for example because they are idle.
    Untested,
    /// The broker receives no leadership in this run, but the fault may be another broker's.
    Deferred,
    /// The broker failed as the leader of one partition, and receives no other.
    Failed,
    /// The election's plan file has a drain of the broker that has not been restored.
    Drained,
}

impl Admission {
    pub(super) fn new(broker: BrokerId, result: AdmissionResult, detail: impl ToString) -> Self {
        Self {
            broker,
            result,
            detail: detail.to_string(),
            stranded: None,
        }
    }

    /// Whether the broker may receive leaderships.
    pub fn is_admitted(&self) -> bool {
        matches!(
            self.result,
            AdmissionResult::Passed | AdmissionResult::Untested
        )
    }
}

impl AdmissionResult {
    /// Returns a stable identifier for use in reports, such as `passed`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Untested => "untested",
            Self::Deferred => "deferred",
            Self::Failed => "failed",
            Self::Drained => "drained",
        }
    }
}

impl fmt::Display for Admission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match self.result {
            AdmissionResult::Passed => "admitted",
            AdmissionResult::Untested => "not tested",
            _ => "not admitted",
        };
        let Self { broker, detail, .. } = self;
        write!(f, "broker {broker} was {state} as a leader: {detail}")
    }
}
