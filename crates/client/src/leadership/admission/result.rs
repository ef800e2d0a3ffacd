//! The result of an admission.

use std::collections::BTreeSet;
use std::fmt;

use klamm_plan::policy::Overrides;
use klamm_plan::{Gap, Partition, View};

use super::compare::{is_deleting, is_retention};
use crate::{BrokerId, TopicPartition};

/// What a run has found out about a new leader. A proven broker without a finding has none.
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
    /// The step that has found evidence against the broker, if that is why it was refused.
    pub step: Option<AdmissionStep>,
    /// The differences from the present leaders that have not deferred the broker, and the
    /// comparisons that had no result.
    pub warnings: Vec<String>,
    /// The keys of the settings under which the broker would delete or reject records.
    pub settings: Box<[&'static str]>,
    /// Whether the broker has appended an application's records in its trial. The growth of an
    /// internal or a transactional topic does not show that.
    pub has_accepted_records: bool,
    /// The evidence in the broker's logs, if that refuses a broker which is not forced.
    pub missing_records: Option<Box<MissingRecords>>,
    /// Set if the broker lacks records, but no run refuses it for that.
    /// [`Self::warnings`] names the partitions.
    pub possible_loss: Option<PossibleLoss>,
    /// Whether the broker's recorded refusal can only be ended by a command that reads topic
    /// configs.
    pub needs_topic_configs: bool,
    /// Whether the user may not read the brokers' settings, which a strict run requires.
    pub needs_broker_configs: bool,
    /// Whether the broker is refused only for a state of its logs that ends by itself if it is
    /// healthy.
    pub is_transient: bool,
    /// Whether another comparison may admit the broker, because it is refused only for a failed
    /// read or a [transient](Self::is_transient) state.
    pub(crate) may_pass_later: bool,
    /// What a run that is not strict needs to accept the findings of a comparison.
    pub(crate) overrides: Option<Overrides>,
    /// Whether the broker is deferred only because a read has failed before its trial.
    pub(crate) is_interrupted: bool,
}

/// The records that a broker lacks, although it is configured to retain them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MissingRecords {
    /// The gaps for which the broker is refused. Deleting their records ends that refusal.
    pub gaps: Vec<Gap>,
    /// The replicas that the broker must copy again. After a refusal, this includes those that it
    /// was not to lead.
    pub replicas: BTreeSet<TopicPartition>,
    /// Whether the broker has compacted topics by default. No offset shows that, or its repair.
    pub may_be_compacted: bool,
}

/// What would make the other replicas delete the records that an admitted broker lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum PossibleLoss {
    /// A later failover. The broker only follows those partitions, and can still copy them again.
    Failover,
    /// The election for which the broker was compared. Its [`Gap`]s are narrow, so that a raised
    /// retention may explain them, or the present leader is faulty.
    Election,
}

/// A step of an [`Admission`].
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
    /// The broker must have no wide [`Gap`], and after a
    /// [recorded refusal](klamm_plan::Refusals) none at all.
    Logs,
}

/// The decision of an [`Admission`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AdmissionResult {
    /// The broker committed records as the leader of one partition.
    Passed,
    /// The broker receives its leaderships without a result, for example because they are idle.
    Untested,
    /// The broker receives no leadership in this run, but is not drained. The fault may be another
    /// broker's, or a difference may be intended.
    Deferred,
    /// The broker failed as the leader of one partition, and receives no other.
    Failed,
    /// The election's plan file has a drain of the broker that has not been restored.
    Drained,
    /// The broker has had no trial, and its comparison has led only to warnings.
    Compared,
}

impl Admission {
    pub(crate) fn new(broker: BrokerId, result: AdmissionResult, detail: impl ToString) -> Self {
        Self {
            broker,
            result,
            detail: detail.to_string(),
            stranded: None,
            step: None,
            warnings: Vec::new(),
            settings: Box::default(),
            overrides: None,
            has_accepted_records: false,
            missing_records: None,
            possible_loss: None,
            needs_topic_configs: false,
            needs_broker_configs: false,
            is_transient: false,
            may_pass_later: false,
            is_interrupted: false,
        }
    }

    pub(crate) fn compared(broker: BrokerId) -> Self {
        Self::new(broker, AdmissionResult::Compared, "it had no trial")
    }

    pub(super) fn at(mut self, step: AdmissionStep) -> Self {
        self.step = Some(step);
        self
    }

    /// Adds this decision to those of a run, which has one for each broker.
    pub(crate) fn merge_into(mut self, admissions: &mut Vec<Self>) {
        let Some(known) = admissions
            .iter_mut()
            .find(|known| known.broker == self.broker)
        else {
            admissions.push(self);
            return;
        };

        // The later decision holds, unless it is a comparison that has led only to warnings.
        if self.result != AdmissionResult::Compared {
            std::mem::swap(known, &mut self);
        }

        // The findings of the other decision are kept.
        let mut other = self;
        known.missing_records = known.missing_records.take().or(other.missing_records);
        known.possible_loss = known.possible_loss.max(other.possible_loss);
        other
            .warnings
            .retain(|warning| !known.warnings.contains(warning));
        known.warnings.append(&mut other.warnings);
        let new_keys = other
            .settings
            .iter()
            .filter(|key| !known.settings.contains(key));
        known.settings = known.settings.iter().chain(new_keys).copied().collect();
    }

    /// Whether one of its [settings](Self::settings) makes the broker delete records even while it
    /// only follows.
    pub fn deletes_as_follower(&self) -> bool {
        self.settings.iter().copied().any(is_retention)
    }

    /// Whether the broker's election would delete records, which only an override accepts.
    pub fn deletes_as_leader(&self) -> bool {
        self.missing_records.is_some() || self.settings.iter().copied().any(is_deleting)
    }

    /// Whether this comparison keeps the broker from leading `partition`. Only a harmful setting
    /// keeps it from replacing a leader that [has failed](View::needs_new_leader).
    pub fn rules_out(&self, view: &View, partition: &Partition) -> bool {
        let is_harmful = self.step == Some(AdmissionStep::Settings);
        !self.is_admitted() && (is_harmful || !view.needs_new_leader(partition))
    }

    /// Returns the narrowest overrides that accept this refusal. There are none if the broker is
    /// admitted, or is refused only because the run is strict.
    pub fn needed_overrides(&self) -> Option<Overrides> {
        if self.is_admitted() {
            return None;
        }

        // Any other refusal comes from a trial, which a forced broker does not have.
        let Some(overrides) = self.overrides.clone() else {
            let mut forced = Overrides::default();
            forced.brokers.insert(self.broker);
            return Some(forced);
        };
        (overrides != Overrides::default()).then_some(overrides)
    }

    /// Whether the broker may receive leaderships.
    pub fn is_admitted(&self) -> bool {
        matches!(
            self.result,
            AdmissionResult::Passed | AdmissionResult::Untested | AdmissionResult::Compared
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
            Self::Compared => "compared",
        }
    }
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
        }
    }
}

impl fmt::Display for Admission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match self.result {
            AdmissionResult::Passed | AdmissionResult::Compared => "admitted",
            AdmissionResult::Untested => "not tested",
            _ => "not admitted",
        };
        let Self { broker, detail, .. } = self;
        write!(f, "broker {broker} was {state} as a leader: {detail}")
    }
}
