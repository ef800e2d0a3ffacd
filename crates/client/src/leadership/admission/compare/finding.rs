//! The findings of a comparison.

use std::collections::BTreeSet;
use std::fmt;

use klamm_plan::policy::{Evidence, Overrides, Rules};
use klamm_plan::{Expectation, Gap, Refusal, UntimedReplica, Unverified};
use klamm_protocol::SmallString;

use super::is_retention;
use crate::leadership::admission::AdmissionStep;
use crate::{BrokerId, TopicPartition};

/// One result of comparing a broker with the present leaders.
#[derive(Clone, Debug)]
pub(crate) enum Finding {
    /// Under its value of `key`, the broker would delete or reject records.
    Setting {
        broker: BrokerId,
        key: &'static str,
        enables_compaction: bool,
        /// The topics that it affects, each with the broker from which it differs.
        harmed: BTreeSet<(BrokerId, SmallString)>,
        detail: String,
    },
    /// A listener that works on the present leaders is broken or missing.
    Listener {
        broker: BrokerId,
        name: String,
        detail: String,
    },
    /// The broker lacks records of the partitions that it is to lead.
    Gaps { broker: BrokerId, gaps: Vec<Gap> },
    /// Some of those partitions may have a gap, which no lookup can show. This refuses nothing.
    Untimed {
        broker: BrokerId,
        replicas: Vec<UntimedReplica>,
    },
    /// An earlier command has drained the broker after a failed trial.
    EarlierTrial { broker: BrokerId },
    /// The broker has a recorded compaction, which may have affected these replicas.
    Compacted {
        broker: BrokerId,
        replicas: Vec<TopicPartition>,
    },
    /// A part of the comparison has no result. Except for the logs, `item` may name a leader.
    Unverified {
        part: Part,
        evidence: Evidence,
        item: Unverified,
    },
    /// klamm cannot probe a listener on a present leader either, as behind a firewall, or has a
    /// doubt about a file.
    Inconclusive(Unverified),
}

/// What a comparison has not verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// All settings, including the retention.
    Settings,
    /// The settings other than the retention.
    RecordLimits,
    Listeners,
    Logs,
}

impl Finding {
    /// Whether this finding refuses the compared `broker`, or some of its replicas.
    pub(crate) fn refuses(&self, broker: BrokerId, rules: &Rules) -> bool {
        self.evidence()
            .is_some_and(|evidence| rules.refuses(evidence, broker))
    }

    /// Returns the row of the table of refusals, unless this finding can only warn.
    pub(super) fn evidence(&self) -> Option<Evidence> {
        match self {
            Self::Setting { .. } => Some(Evidence::HarmfulSetting),
            Self::Listener { .. } => Some(Evidence::BrokenListener),
            Self::Gaps { .. } => Some(Evidence::Gap),
            Self::Compacted { .. } => Some(Evidence::RecordedCompaction),
            Self::EarlierTrial { .. } => Some(Evidence::FailedTrial),
            Self::Unverified { evidence, .. } => Some(*evidence),
            Self::Untimed { .. } | Self::Inconclusive(_) => None,
        }
    }

    /// Adds this finding to the evidence that a file records, if it lasts.
    pub(super) fn add_to(&self, refusal: &mut Refusal) {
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
            | Self::Untimed { .. }
            | Self::Unverified { .. }
            | Self::Inconclusive(_) => {}
        }
    }

    /// Whether this finding concerns the replica of partition `name`, which was compared with that
    /// of `peer`.
    pub(super) fn concerns(&self, name: &TopicPartition, peer: BrokerId) -> bool {
        match self {
            Self::Setting { harmed, .. } => harmed.contains(&(peer, name.topic.clone())),
            Self::Gaps { gaps, .. } => {
                let partition = (name.topic.clone(), name.partition.0);
                gaps.binary_search_by(|gap| gap.partition.cmp(&partition))
                    .is_ok()
            }
            Self::Compacted { replicas, .. } => replicas.binary_search(name).is_ok(),
            _ => true,
        }
    }

    /// Adds the narrowest override that accepts this refusal of `broker`.
    pub(crate) fn add_override(&self, broker: BrokerId, overrides: &mut Overrides) {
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
    pub(crate) fn step(&self) -> Option<AdmissionStep> {
        match self {
            Self::Setting { .. } => Some(AdmissionStep::Settings),
            Self::Listener { .. } => Some(AdmissionStep::Listeners),
            Self::Gaps { .. } | Self::Compacted { .. } => Some(AdmissionStep::Logs),
            Self::EarlierTrial { .. } => Some(AdmissionStep::EarlierTrial),
            Self::Untimed { .. } | Self::Unverified { .. } | Self::Inconclusive(_) => None,
        }
    }

    /// Returns the broker that this finding shows to delete records too early, even as a follower,
    /// and whether it does so by compaction.
    pub(crate) fn deleting_broker(&self) -> Option<(BrokerId, bool)> {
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
    pub(super) fn hidden_broker(&self) -> Option<BrokerId> {
        match self {
            Self::Unverified {
                part: Part::Settings,
                evidence: Evidence::DeniedSettings | Evidence::RuledOut,
                item,
            } => item.broker,
            _ => None,
        }
    }

    pub(super) fn is_failed_read(&self) -> bool {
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
            Self::Untimed { broker, replicas } => {
                let item = UntimedReplica::describe(*broker, replicas);
                write!(f, "not verified: {item}")
            }
            Self::EarlierTrial { broker } => write!(
                f,
                "broker {broker} has failed its trial in an earlier command, and has not been \
                 restored"
            ),
            Self::Compacted { broker, replicas } => write!(
                f,
                "under another cleanup policy, broker {broker} may have compacted {} of its \
                 partitions, such as {}; as their leader, it would not serve the removed records",
                replicas.len(),
                replicas[0],
            ),
            Self::Unverified { item, .. } | Self::Inconclusive(item) => {
                write!(f, "not verified: {item}")
            }
        }
    }
}
