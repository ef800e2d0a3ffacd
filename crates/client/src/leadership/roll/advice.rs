//! The ways to continue a roll that has stopped.

use std::collections::BTreeSet;

use klamm_plan::{Expectation, Expectations, PlanError, RollNode, RollPhase};
use klamm_protocol::BrokerId;

use super::{Roll, RollOptions, RollPart, StopCause, WaitReason};
use crate::leadership::{Admission, AdmissionStep};

/// What an operator can do after a run has failed, or was cancelled.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RollAdvice {
    /// The nodes whose latest restart has failed. If there are none, the cause lies elsewhere.
    pub failed: BTreeSet<BrokerId>,
    /// The failed brokers that still run their process from before the roll, and are in sync, after
    /// the restart command has returned. That command is at fault, and they lack the change.
    pub not_restarted: BTreeSet<BrokerId>,
    /// The alternatives, of which the operator chooses one.
    pub choices: Vec<RollChoice>,
    /// How to accept the cause of the stop, if it may be intended.
    pub waiver: Option<Waiver>,
}

/// A way to continue with the same plan file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RollChoice {
    /// If the change is good and the nodes are running: check them again, and continue.
    Continue,
    /// After correcting the change: restart these nodes again, and continue.
    Correct(BTreeSet<BrokerId>),
    /// After reverting the change: restart only these nodes again.
    Revert(BTreeSet<BrokerId>),
    /// Once the drained brokers work: only restore them, by opening the plan as a
    /// [`PlanFile`](crate::leadership::PlanFile).
    Restore,
    /// After stopping this broker, deleting its [compacted](Admission::compacted) replicas and
    /// starting it: wait until it has copied them, and continue. The caller must also set
    /// [`RollOptions::recopied`].
    Recopy(BrokerId),
    /// Replaces [`Self::Continue`] if this node has failed during [`RollPart::Before`] of another.
    /// If the node is running: check it again, and then repeat the stopped run.
    Recheck(BrokerId),
}

/// A check that the next run can omit.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Waiver {
    /// Add this name to [`RollOptions::excluded_listeners`].
    ExcludeListener(String),
    /// Do not check these topics. Committed records may be lost if their leader does not return.
    ExcludeTopics(BTreeSet<String>),
    /// Add this broker to [`RollOptions::forced_brokers`].
    ForceBroker(BrokerId),
    /// Clear [`RollOptions::drain`].
    NoDrain,
    /// Replace [`RollOptions::expect`] with this.
    Expect(Expectations),
}

impl RollChoice {
    /// Derives the options of the next run from those of the `stopped` one, unless this choice
    /// needs no run.
    pub fn options(&self, stopped: &RollOptions) -> Option<RollOptions> {
        let mut options = RollOptions {
            again: BTreeSet::new(),
            verify_each: false,
            recopied: BTreeSet::new(),
            ..stopped.clone()
        };

        match self {
            Self::Continue | Self::Recopy(_) => {}
            Self::Recheck(id) => options.part = RollPart::After(*id),
            Self::Correct(nodes) if stopped.part != RollPart::Whole => {
                options.part = RollPart::Before(*nodes.first()?);
            }
            Self::Correct(nodes) => {
                options.again.clone_from(nodes);
                options.verify_each = nodes.len() > 1 && options.is_revert();
            }
            Self::Revert(nodes) => {
                options.again.clone_from(nodes);
                options.nodes.clone_from(nodes);
                options.controllers = false;
                options.expect = stopped.expect.reverted();
            }
            Self::Restore => return None,
        }
        Some(options)
    }
}

impl Roll<'_> {
    /// Returns the ways to continue after the latest run.
    pub fn advice(&self) -> RollAdvice {
        let failed =
            self.select(|node| node.failure.is_some() && node.phase() != RollPhase::Waiting);

        // No restart brings records back.
        let mut choices = match self.stop_cause() {
            Some(StopCause::IncompleteReplicas) => vec![self.continuation()],
            Some(StopCause::Refused(refusal)) if !refusal.compacted.is_empty() => {
                vec![RollChoice::Recopy(refusal.broker)]
            }
            _ => [vec![self.continuation()], self.further_restarts(&failed)].concat(),
        };

        // A broker that may have the change must pass the roll's checks before it leads.
        let has_unverified_node = self
            .nodes()
            .iter()
            .any(|node| node.is_touched() && node.phase() != RollPhase::Verified);
        // Once any node has the change, a restore could refuse a broker for lacking it.
        let may_restore = !has_unverified_node || self.has_restarted_no_node();
        if !self.drained().is_empty() && may_restore {
            choices.push(RollChoice::Restore);
        }

        RollAdvice {
            failed,
            not_restarted: self.not_restarted.clone(),
            choices,
            waiver: self.waiver(),
        }
    }

    /// Returns the choices that restart nodes again, after a correction or a revert.
    fn further_restarts(&self, failed: &BTreeSet<BrokerId>) -> Vec<RollChoice> {
        // The caller restarts one node at a time, and chooses the others itself.
        if self.options.part != RollPart::Whole {
            let restarted = self.select(|node| self.options.part == RollPart::After(node.id));
            let nodes = if failed.is_empty() {
                &restarted
            } else {
                failed
            };
            return nodes
                .iter()
                .map(|&id| RollChoice::Correct([id].into()))
                .collect();
        }

        if self.has_restarted_no_node() {
            return Vec::new();
        }
        let changed = self.select(RollNode::is_touched);

        // No node may keep the faulty change. After a mismatch, a verified node is known to lack
        // it.
        let is_mismatch = matches!(self.stop_cause(), Some(StopCause::Mismatch(_)));
        let unaffected = self.select(|node| is_mismatch && node.phase() == RollPhase::Verified);
        vec![
            RollChoice::Correct(&changed - &unaffected),
            RollChoice::Revert(changed),
        ]
    }

    fn has_restarted_no_node(&self) -> bool {
        let touched = self.select(RollNode::is_touched);
        touched.is_subset(&self.not_restarted)
    }

    fn continuation(&self) -> RollChoice {
        if let RollPart::Before(id) = self.options.part
            && let Err(PlanError::Unfinished(other)) = self.plan.clone().begin_external_restart(id)
        {
            return RollChoice::Recheck(other);
        }
        RollChoice::Continue
    }

    fn waiver(&self) -> Option<Waiver> {
        let Some(cause) = self.stop_cause() else {
            return self.waive_too_few_replicas();
        };
        match cause {
            StopCause::Expired(WaitReason::UnsafeStop) => self
                .waive_too_few_replicas()
                .or(self.expired_waiver.clone()),
            StopCause::ListenerBroken(name) | StopCause::ListenerRemoved(name) => {
                Some(Waiver::ExcludeListener(name.clone()))
            }
            StopCause::Refused(refusal) => self.waive_refusal(refusal),
            StopCause::IncompleteReplicas => self.waive_gaps(),
            StopCause::NotAdmitted(id) => self.waive_broker(*id),
            StopCause::Mismatch(mismatch) => self.waive_changes(mismatch.accepted_by.clone()?),
            StopCause::DrainRejected => Some(Waiver::NoDrain),
            StopCause::Expired(WaitReason::NoSuccessor) => self.waive_missing_successors(),
            StopCause::Expired(_) => self.expired_waiver.clone(),
            _ => None,
        }
    }

    fn waive_refusal(&self, refusal: &Admission) -> Option<Waiver> {
        if refusal.step != Some(AdmissionStep::Settings) {
            return self.waive_broker(refusal.broker);
        }

        let keys = refusal.settings.iter();
        let added = keys.map(|&key| Expectation::Key(key.to_owned()));
        self.waive_changes(self.options.expect.iter().cloned().chain(added).collect())
    }

    /// Any expectation rejects the undeclared changes, so `expect` must also allow the harmless
    /// ones that the nodes already have.
    fn waive_changes(&self, mut expect: Expectations) -> Option<Waiver> {
        for node in self.nodes() {
            let changes = node.changes().unwrap_or_default();
            let harmless = changes
                .iter()
                .filter(|&change| node.hazards().all(|(_, risky)| risky != change));
            expect = expect.allowing(harmless, node.is_broker)?;
        }
        Some(Waiver::Expect(expect))
    }

    /// Forces the first broker with gaps. The next run no longer counts it as resumed.
    fn waive_gaps(&self) -> Option<Waiver> {
        let id = self.gaps.first()?.broker;
        (!self.is_restarted_before(id, RollPhase::Verified)).then_some(Waiver::ForceBroker(id))
    }

    /// Forces broker `id`, unless it is forced already, or its restart may be the cause.
    pub(super) fn waive_broker(&self, id: BrokerId) -> Option<Waiver> {
        let would_apply = !self.options.forced_brokers.contains(&id)
            && !self.is_restarted_before(id, RollPhase::Verified);
        would_apply.then_some(Waiver::ForceBroker(id))
    }

    /// Excludes the topics that lack a successor for a leader which is to restart again.
    fn waive_missing_successors(&self) -> Option<Waiver> {
        let view = self.views.view()?;
        let topics = self
            .nodes()
            .iter()
            .flat_map(|node| self.without_successor(node.id, view))
            .map(|(name, _)| name.to_string())
            .filter(|name| (self.is_checked)(name))
            .collect();

        Some(Waiver::ExcludeTopics(topics))
    }

    /// Excludes the topics that have too few replicas for one of the remaining stops. They have
    /// been created or changed since the roll was planned.
    pub(super) fn waive_too_few_replicas(&self) -> Option<Waiver> {
        let to_stop = self.select(|node| node.phase() <= RollPhase::Stopping);
        let topics: BTreeSet<_> = self
            .latest_view()
            .roll_blockers(&to_stop)
            .into_keys()
            .filter(|name| (self.is_checked)(name))
            .map(|name| name.to_string())
            .collect();

        (!topics.is_empty()).then_some(Waiver::ExcludeTopics(topics))
    }
}
