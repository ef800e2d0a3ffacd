//! The result of an admission.

use std::fmt;

use klamm_plan::admission::AdmissionStep;
use klamm_plan::limits::{is_deleting, is_retention};
use klamm_plan::policy::{Evidence, Overrides, Rules};
use klamm_plan::{Gap, Ground, Obstacle, Refusal, Unfit, UnjudgedReplica, Unverified, View};

use super::find;
use crate::leadership::DrainFile;
use crate::{BrokerId, TopicPartition};

/// What a comparison or a trial has found out about a broker. A proven broker without a finding
/// has none.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Admission {
    /// The broker.
    pub broker: BrokerId,
    /// The decision.
    pub result: AdmissionResult,
    /// The evidence for the decision, or the reason why there is none.
    pub detail: String,
    /// The part of the detail that a program may test, if it has one.
    pub ground: Option<Ground>,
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
    /// The gaps that keep the broker from leading their partitions, sorted by partition. It can
    /// still be admitted to the others.
    pub gaps: Vec<Gap>,
    /// The compared replicas that may be healthy or have a gap, sorted by partition. They may lead.
    pub unjudged: Vec<UnjudgedReplica>,
    /// The replicas that a refused broker must copy again, because of a recorded compaction.
    pub compacted: Vec<TopicPartition>,
    /// Whether the broker lacks records and may lead anyway, because it is forced or replaces a
    /// leader that does not work. [`Self::warnings`] names the partitions.
    pub accepts_loss: bool,
    /// What is missing, if that contributes to a refusal.
    pub deferral: Option<Deferral>,
    /// The compared replicas that lasting evidence refuses.
    pub unfit: Unfit,
    /// The restore that returns the broker's leadership, if this run or an earlier one has demoted
    /// or drained it.
    pub saved_in: Option<DrainFile>,
    /// The lasting evidence for which a comparison has refused the broker or its replicas.
    pub(super) compared: Box<Refusal>,
    /// The comparisons that had no result.
    pub(crate) unverified: Vec<Unverified>,
    /// What a run that is not strict needs to accept the findings of a comparison.
    pub(crate) overrides: Option<Overrides>,
}

/// Why the evidence about a refused broker is incomplete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Deferral {
    /// The user may not read the brokers' settings.
    MissingPermission,
    /// A failed read is the only reason, so another comparison may admit the broker.
    FailedRead,
    /// A read has failed before the broker's trial.
    Interrupted,
    /// The run was cancelled during the broker's trial.
    Unfinished,
    /// Something other than the broker may have disturbed its trial.
    Disturbed,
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
    /// An election's file has a drain or a demotion of the broker that has not been restored.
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
            ground: None,
            stranded: None,
            step: None,
            warnings: Vec::new(),
            settings: Box::default(),
            overrides: None,
            has_accepted_records: false,
            gaps: Vec::new(),
            unjudged: Vec::new(),
            compacted: Vec::new(),
            accepts_loss: false,
            deferral: None,
            unfit: Unfit::default(),
            saved_in: None,
            compared: Box::default(),
            unverified: Vec::new(),
        }
    }

    pub(crate) fn compared(broker: BrokerId) -> Self {
        Self::new(broker, AdmissionResult::Compared, "it had no trial")
    }

    /// Returns the refusal of the replicas of `broker` that have these sorted `gaps`.
    pub(crate) fn of_gaps(broker: BrokerId, gaps: Vec<Gap>) -> Self {
        let mut refusal = Self::compared(broker);
        for gap in &gaps {
            refusal
                .unfit
                .insert(gap.partition.clone(), broker, Evidence::Gap);
        }
        refusal.compared.has_gaps = !gaps.is_empty();
        refusal.gaps = gaps;
        refusal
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
        known.accepts_loss |= other.accepts_loss;
        known.unfit.add(&other.unfit);
        known.compared.add(&other.compared);
        known.unverified.append(&mut other.unverified);
        known.saved_in = known.saved_in.take().or(other.saved_in);
        known.gaps.append(&mut other.gaps);
        known.gaps.sort_by(|a, b| a.partition.cmp(&b.partition));
        known.gaps.dedup_by(|a, b| a.partition == b.partition);
        known.unjudged.append(&mut other.unjudged);
        known.unjudged.sort();
        known.unjudged.dedup();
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
        let lacks_records = !self.gaps.is_empty() || !self.compacted.is_empty();
        lacks_records || self.settings.iter().copied().any(is_deleting)
    }

    /// Returns why this comparison keeps the broker from leading partition `name`. Only a harmful
    /// setting keeps it from replacing a leader that [has failed](View::needs_new_leader).
    pub fn obstacle(&self, view: &View, name: &TopicPartition) -> Option<Obstacle> {
        let rules = Rules {
            is_urgent: view.needs_new_leader(find(&view.cluster, name)?),
            ..Rules::default()
        };
        if !self.is_admitted() && rules.refuses(self.row(), self.broker) {
            return Some(Obstacle::NotAdmitted(self.broker));
        }

        let partition = (name.topic.clone(), name.partition.0);
        let gap = self
            .gaps
            .binary_search_by(|gap| gap.partition.cmp(&partition));
        gap.is_ok().then_some(Obstacle::Gap(self.broker))
    }

    /// Returns the row of the table for which the whole broker was refused.
    fn row(&self) -> Evidence {
        match self.step {
            Some(AdmissionStep::Settings) => Evidence::HarmfulSetting,
            Some(AdmissionStep::Listeners) => Evidence::BrokenListener,
            Some(AdmissionStep::Logs) => Evidence::RecordedCompaction,
            Some(_) => Evidence::FailedTrial,
            None => Evidence::Unreadable,
        }
    }

    /// Returns the evidence that lasts until a repair, as a file records it.
    pub(crate) fn evidence(&self) -> Refusal {
        let mut evidence = Refusal::clone(&self.compared);
        evidence.failed_trial |= self.result == AdmissionResult::Failed;
        evidence
    }

    /// Whether the refusal lasts until a repair, so that the broker must go last.
    pub fn is_lasting(&self) -> bool {
        self.result == AdmissionResult::Drained || self.evidence() != Refusal::default()
    }

    /// Adds a warning, unless it is there already.
    pub(crate) fn warn(&mut self, warning: String) {
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    /// Names the [unjudged](Self::unjudged) replicas, if there are any. A note fails no command.
    pub fn note(&self) -> Option<Unverified> {
        let has_unjudged = !self.unjudged.is_empty();
        has_unjudged.then(|| UnjudgedReplica::describe(self.broker, &self.unjudged))
    }

    /// Whether the broker is refused, or one of its replicas is, or it is still demoted.
    pub fn has_objection(&self) -> bool {
        !self.is_admitted() || !self.gaps.is_empty() || self.saved_in.is_some()
    }

    /// Returns the warning that a command puts the broker's [unfit](Self::unfit) replicas last.
    pub fn sort_warning(&self) -> String {
        let broker = self.broker;
        let next = match self.step {
            Some(AdmissionStep::EarlierTrial) => "repair it, and restore it".to_owned(),
            Some(_) if !self.deletes_as_follower() => {
                "see docs/guides/refused-broker.md".to_owned()
            }
            _ => format!("run 'klamm check --gaps {broker}' for the repair"),
        };

        // The command may list other gaps of this broker too, and two counts would contradict.
        let evidence = if self.step.is_none() && !self.gaps.is_empty() {
            format!(
                "broker {broker} has deleted records of some partitions; as their leader, it would \
                 delete them on the other replicas too"
            )
        } else {
            self.describe_unfit()
        };
        format!("{evidence}. These replicas go last in their lists; {next}")
    }

    /// Describes why the broker has [unfit](Self::unfit) replicas.
    pub fn describe_unfit(&self) -> String {
        if self.step.is_some() {
            self.detail.clone()
        } else if self.gaps.is_empty() {
            // The gaps of a partition without a working leader have caused only warnings.
            self.warnings.join("; ")
        } else {
            Gap::describe(&self.gaps)
        }
    }

    /// Whether another comparison may admit this refused broker.
    pub(crate) fn may_pass_later(&self) -> bool {
        self.deferral == Some(Deferral::FailedRead)
    }

    /// Returns the narrowest overrides that accept this refusal. There are none without an
    /// objection, or if the broker is refused only because the run is strict.
    pub fn needed_overrides(&self) -> Option<Overrides> {
        // A refusal without overrides comes from a trial, which a forced broker does not have.
        let has_failed_trial = !self.is_admitted() && self.overrides.is_none();

        let mut overrides = self.overrides.clone().unwrap_or_default();
        if has_failed_trial || !self.gaps.is_empty() {
            overrides.brokers.insert(self.broker);
        }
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
