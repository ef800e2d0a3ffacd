//! Decides whether evidence against a new leader refuses that broker, or only causes a warning.
//!
//! One table holds for every command that gives a broker leadership or approves a stop. "What klamm
//! refuses" in `docs/guides/safety.md` states it for operators.

use std::collections::BTreeSet;

use klamm_protocol::BrokerId;

use crate::Expectations;

/// What the operator has accepted for one run. The default accepts nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Overrides {
    /// The settings in which a new leader may differ from the present one, as with `--expect`.
    pub keys: Expectations,
    /// The listeners that may be broken or missing, as with `--exclude-listener`.
    pub listeners: BTreeSet<String>,
    /// The brokers that may lead despite a gap, a lag, a stalled link, a failed trial or a failed
    /// read, as with `--force-broker`. They have no trial, and no run waits for them to recover.
    pub brokers: BTreeSet<BrokerId>,
}

/// How a run applies the table.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// Whether a read that is ruled out refuses the broker too.
    pub strict: bool,
    /// What the operator has accepted.
    pub overrides: Overrides,
    /// Whether the present leaders [must be replaced](crate::View::needs_new_leader), so that a
    /// refusal would prolong an outage.
    pub is_urgent: bool,
}

/// What a comparison with the present leaders has found out about a broker. A comparison omits the
/// settings and the listeners that the [`Overrides`] name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// Its defaults would delete or reject records.
    HarmfulSetting,
    /// A listener that works on the present leaders is broken or missing.
    BrokenListener,
    /// One of its replicas has a [`Gap`](crate::Gap). This refuses only that replica.
    Gap,
    /// It has a [recorded compaction](crate::Refusals), and no copy has been confirmed.
    RecordedCompaction,
    /// It has failed its trial as a leader, in this run or in a recorded one.
    FailedTrial,
    /// A request for settings or logs keeps failing on a broker that responds.
    Unreadable,
    /// The user may not read the brokers' settings.
    DeniedSettings,
    /// Another permission, the brokers' version or this client's network rules out a read.
    RuledOut,
}

impl Evidence {
    /// Whether this evidence lasts until a repair, so that a refused replica is
    /// [unfit](crate::Unfit).
    pub fn is_lasting(self) -> bool {
        matches!(
            self,
            Self::HarmfulSetting | Self::Gap | Self::RecordedCompaction | Self::FailedTrial
        )
    }
}

impl Rules {
    /// Whether `evidence` refuses `broker`. Otherwise, it causes a warning.
    pub fn refuses(&self, evidence: Evidence, broker: BrokerId) -> bool {
        match evidence {
            // This is the only refusal that holds during an outage.
            Evidence::HarmfulSetting => true,
            _ if self.is_urgent => false,
            Evidence::BrokenListener => true,
            Evidence::Gap
            | Evidence::RecordedCompaction
            | Evidence::FailedTrial
            | Evidence::Unreadable => !self.overrides.brokers.contains(&broker),
            Evidence::DeniedSettings | Evidence::RuledOut => self.strict,
        }
    }
}
