//! Decides whether a broker may be given leadership, from the evidence that `klamm-client` reads.
//!
//! | Evidence | Decided by |
//! | --- | --- |
//! | A comparison with the present leaders | [`Finding::refuses`] |
//! | The samples of a partition during its trial | [`Judge`] |
//! | The log ends of the partitions that could test the producers | [`SteadyProof`] |

mod finding;
mod judge;
mod steady;

pub use self::finding::{Finding, Part};
pub use self::judge::{Conditions, Judge, MAX_SILENCE, Observation, Sample, Traffic};
pub use self::steady::{MAX_GAP, SteadyProof};

/// A step of a broker's admission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AdmissionStep {
    /// The broker must not delete or reject records that the present leaders keep or accept.
    Settings,
    /// The broker must respond on the listeners that work on the present leaders.
    Listeners,
    /// The broker's followers must fetch from it.
    Replication,
    /// A partition that was written steadily must still receive records under the broker.
    Producers,
    /// The broker must have no [recorded compaction](crate::Refusals), and its replica no
    /// [`Gap`](crate::Gap).
    Logs,
    /// No default file of a drain may record a failed trial of the broker.
    EarlierTrial,
}

impl AdmissionStep {
    /// Returns a stable identifier for use in reports, such as `settings`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Settings => "settings",
            Self::Listeners => "listeners",
            Self::Replication => "replication",
            Self::Producers => "producers",
            Self::Logs => "logs",
            Self::EarlierTrial => "earlier_trial",
        }
    }
}
