//! The findings of a comparison.

use std::collections::BTreeSet;
use std::fmt;

use klamm_protocol::{BrokerId, SmallString};

use super::AdmissionStep;
use crate::limits::is_retention;
use crate::policy::{Evidence, Overrides, Rules};
use crate::{Expectation, Gap, PartitionId, Refusal, UnjudgedReplica, Unverified};

/// One result of comparing a broker with the present leaders.
#[derive(Clone, Debug)]
pub enum Finding {
    /// Under its value of `key`, the broker would delete or reject records.
    Setting {
        /// The compared broker.
        broker: BrokerId,
        /// The key in the broker's config.
        key: &'static str,
        /// Whether the broker compacts logs that the present leaders do not.
        enables_compaction: bool,
        /// The topics that it affects, each with the broker from which it differs.
        harmed: BTreeSet<(BrokerId, SmallString)>,
        /// The message.
        detail: String,
    },
    /// A listener that works on the present leaders is broken or missing.
    Listener {
        /// The compared broker.
        broker: BrokerId,
        /// The listener's name.
        name: String,
        /// The message.
        detail: String,
    },
    /// The broker lacks records of the partitions that it is to lead.
    Gaps {
        /// The compared broker.
        broker: BrokerId,
        /// Its gaps, sorted by partition.
        gaps: Vec<Gap>,
    },
    /// Some of those partitions may have a gap, which no request can show. This refuses nothing.
    Unjudged {
        /// The compared broker.
        broker: BrokerId,
        /// Its replicas in those partitions, sorted by partition.
        replicas: Vec<UnjudgedReplica>,
    },
    /// An earlier command has drained the broker after a failed trial.
    EarlierTrial {
        /// The compared broker.
        broker: BrokerId,
    },
    /// The broker has a recorded compaction.
    Compacted {
        /// The compared broker.
        broker: BrokerId,
        /// The replicas that it may have compacted, sorted.
        replicas: Vec<PartitionId>,
    },
    /// A part of the comparison has no result.
    Unverified {
        /// That part.
        part: Part,
        /// The row of the table of refusals.
        evidence: Evidence,
        /// The missing evidence. Except for the logs, it may name a leader.
        item: Unverified,
    },
    /// klamm cannot probe a listener on a present leader either, as behind a firewall, or has a
    /// doubt about a file.
    Inconclusive(Unverified),
}

/// What a comparison has not verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// All settings, including the retention.
    Settings,
    /// The settings other than the retention.
    RecordLimits,
    /// The listeners.
    Listeners,
    /// The records in the logs.
    Logs,
}

impl Finding {
    /// Whether this finding refuses the compared `broker`, or some of its replicas.
    pub fn refuses(&self, broker: BrokerId, rules: &Rules) -> bool {
        self.evidence()
            .is_some_and(|evidence| rules.refuses(evidence, broker))
    }

    /// Returns the row of the table of refusals, unless this finding can only warn.
    pub fn evidence(&self) -> Option<Evidence> {
        match self {
            Self::Setting { .. } => Some(Evidence::HarmfulSetting),
            Self::Listener { .. } => Some(Evidence::BrokenListener),
            Self::Gaps { .. } => Some(Evidence::Gap),
            Self::Compacted { .. } => Some(Evidence::RecordedCompaction),
            Self::EarlierTrial { .. } => Some(Evidence::FailedTrial),
            Self::Unverified { evidence, .. } => Some(*evidence),
            Self::Unjudged { .. } | Self::Inconclusive(_) => None,
        }
    }

    /// Adds this finding to the evidence that a file records, if it lasts.
    pub fn add_to(&self, refusal: &mut Refusal) {
        match self {
            Self::Setting {
                key,
                enables_compaction,
                ..
            } => {
                refusal.settings.insert((*key).to_owned());
                refusal.may_be_compacted |= enables_compaction;
            }
            Self::Gaps { .. } => refusal.has_gaps = true,
            Self::Compacted { .. } => refusal.may_be_compacted = true,
            Self::EarlierTrial { .. } => refusal.failed_trial = true,
            Self::Listener { .. }
            | Self::Unjudged { .. }
            | Self::Unverified { .. }
            | Self::Inconclusive(_) => {}
        }
    }

    /// Whether this finding concerns the replica of partition `name`, which was compared with that
    /// of `peer`.
    pub fn concerns(&self, name: &PartitionId, peer: BrokerId) -> bool {
        match self {
            Self::Setting { harmed, .. } => harmed.contains(&(peer, name.0.clone())),
            Self::Gaps { gaps, .. } => gaps.binary_search_by(|gap| gap.partition.cmp(name)).is_ok(),
            Self::Compacted { replicas, .. } => replicas.binary_search(name).is_ok(),
            _ => true,
        }
    }

    /// Adds the narrowest override that accepts this refusal of `broker`.
    pub fn add_override(&self, broker: BrokerId, overrides: &mut Overrides) {
        match self {
            Self::Setting { key, .. } => {
                let known = overrides.keys.iter().cloned();
                overrides.keys = known.chain([Expectation::Key((*key).to_owned())]).collect();
            }
            Self::Listener { name, .. } => overrides.listeners.extend([name.clone()]),
            _ => overrides.brokers.extend([broker]),
        }
    }

    /// Returns the step at which this finding proves a fault, if it does.
    pub fn step(&self) -> Option<AdmissionStep> {
        match self {
            Self::Setting { .. } => Some(AdmissionStep::Settings),
            Self::Listener { .. } => Some(AdmissionStep::Listeners),
            Self::Gaps { .. } | Self::Compacted { .. } => Some(AdmissionStep::Logs),
            Self::EarlierTrial { .. } => Some(AdmissionStep::EarlierTrial),
            Self::Unjudged { .. } | Self::Unverified { .. } | Self::Inconclusive(_) => None,
        }
    }

    /// Returns the broker that this finding shows to delete records too early, even as a follower,
    /// and whether it does so by compaction.
    pub fn deleting_broker(&self) -> Option<(BrokerId, bool)> {
        match *self {
            Self::Setting {
                broker,
                key,
                enables_compaction,
                ..
            } if is_retention(key) => Some((broker, enables_compaction)),
            _ => None,
        }
    }

    /// Returns the broker whose settings a permission, a version or this client's network hides.
    pub fn hidden_broker(&self) -> Option<BrokerId> {
        match self {
            Self::Unverified {
                part: Part::Settings,
                evidence: Evidence::DeniedSettings | Evidence::RuledOut,
                item,
            } => item.broker,
            _ => None,
        }
    }

    /// Whether a read has failed, so that another comparison may have a result.
    pub fn is_failed_read(&self) -> bool {
        matches!(
            self,
            Self::Unverified {
                evidence: Evidence::Unreadable,
                ..
            }
        )
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Setting { detail, .. } | Self::Listener { detail, .. } => f.write_str(detail),
            Self::Gaps { gaps, .. } => f.write_str(&Gap::describe(gaps)),
            Self::Unjudged { broker, replicas } => {
                let item = UnjudgedReplica::describe(*broker, replicas);
                write!(f, "not verified: {item}")
            }
            Self::EarlierTrial { broker } => write!(
                f,
                "broker {broker} has failed its trial in an earlier command, and has not been \
                 restored"
            ),
            Self::Compacted { broker, replicas } => {
                let count = replicas.len();
                write!(
                    f,
                    "under another cleanup policy, broker {broker} may have compacted {count} of its \
                     partitions"
                )?;
                if let Some((topic, index)) = replicas.first() {
                    write!(f, ", such as {topic}-{index}")?;
                }
                f.write_str("; as their leader, it would not serve the removed records")
            }
            Self::Unverified { item, .. } | Self::Inconclusive(item) => {
                write!(f, "not verified: {item}")
            }
        }
    }
}
