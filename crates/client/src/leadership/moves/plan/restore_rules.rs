//! How a restore differs after a handover.

use std::time::Duration;

use klamm_plan::Plan;

use super::ExecuteOptions;

/// What a restore must expect of the other hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RestoreRules {
    /// The other brokers keep running. Every plan that is no restore assumes this too.
    Ordinary,
    /// The plan is a handover, so other hosts may be restarting at the same time.
    AmidRestarts,
}

impl RestoreRules {
    pub(super) fn of(plan: &Plan) -> Self {
        if plan.is_handover() {
            Self::AmidRestarts
        } else {
            Self::Ordinary
        }
    }

    /// Returns how long a cluster that has got worse may take to recover.
    pub(super) fn recovery_wait(self, options: &ExecuteOptions) -> Duration {
        match self {
            Self::Ordinary => options.recovery_wait,
            Self::AmidRestarts => options.recovery_wait.max(options.wait),
        }
    }

    /// Whether the run compares a broker's settings as soon as the broker responds. A handover has
    /// left it preferred, so Kafka's rebalancer can elect it once it is in one ISR.
    pub(super) fn refuses_early(self) -> bool {
        self == Self::AmidRestarts
    }

    /// Whether a demotion waits for the offline partitions that still prefer the refused broker. They
    /// return as the other hosts start.
    pub(super) fn awaits_offline_partitions(self) -> bool {
        self == Self::AmidRestarts
    }

    /// Whether a disturbed trial is repeated although no replica list has changed. The stop of
    /// another host changes none.
    pub(super) fn repeats_any_disturbed_trial(self) -> bool {
        self == Self::AmidRestarts
    }
}
