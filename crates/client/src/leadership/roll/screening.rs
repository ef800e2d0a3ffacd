//! Applies the [policy for records](screen) to a roll. Comparing a restarted broker with its own
//! past says nothing about its successors, or about a difference that it had before.

use std::collections::BTreeSet;

use klamm_plan::{Change, Expectation, Expectations, RollNode, RollState, View};
use klamm_protocol::BrokerId;

use super::execute::Setback;
use super::run::Run;
use super::{Roll, RollEvent, StopCause, Waiver};
use crate::TopicPartition;
use crate::leadership::admission::{
    Accepted, Incoming, Policy, Strictness, incoming, incoming_of, is_retention, screen,
};
use crate::leadership::{Admission, AdmissionStep};

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Stops the roll if a broker must not receive its `incoming` partitions. `stopping` is the
    /// node that they are taken from, unless leadership is returning.
    pub(super) async fn screen(
        &mut self,
        view: &View,
        incoming: &Incoming,
        stopping: Option<BrokerId>,
    ) -> Result<(), Setback> {
        let (policy, mut refusals) = (self.roll.policy(), self.roll.plan.refusals.clone());
        let screening = screen(self.roll.admin, view, incoming, &policy, &mut refusals);
        let admissions = Box::pin(screening).await;
        let mut is_changed = refusals != self.roll.plan.refusals;
        self.roll.plan.refusals = refusals;
        for it in &admissions {
            // Its correction must not count as a change of its later restart.
            if it.step == Some(AdmissionStep::Settings) && self.roll.plan.node(it.broker).is_some()
            {
                self.node_mut(it.broker).discard_unused_baseline();
                is_changed = true;
            }
        }
        if is_changed {
            self.save()?;
        }
        let refused = admissions.iter().filter(|it| !it.is_admitted());
        let Some(refusal) = refused.min_by_key(|it| it.step.is_none()).cloned() else {
            for admission in admissions {
                self.emit(RollEvent::Screened(admission));
            }
            return Ok(());
        };
        if refusal.step.is_none() {
            return Err(Setback::Retry(refusal.detail));
        }
        let (broker, detail) = (refusal.broker, refusal.detail.clone());
        let cause = StopCause::Refused(Box::new(refusal));
        let error = match self.roll.plan.node(broker).map(|it| it.state) {
            // It is drained, so that no other election returns its leadership either.
            Some(RollState::Restarted) if stopping.is_none() => self.fail(broker, cause, detail),
            _ => self.stop(stopping.unwrap_or(broker), cause, detail),
        };
        Err(error.into())
    }

    /// Screens the brokers that the controller will elect when `step` stops.
    pub(super) async fn screen_stop(&mut self, step: &BTreeSet<BrokerId>) -> Result<(), Setback> {
        let view = self.roll.latest_view().clone();
        (self.screen(&view, &successors(&view, step), step.first().copied())).await
    }
}

impl Roll<'_> {
    /// Compares the brokers that would take over in the remaining steps with the present leaders,
    /// and returns the refusals and warnings. This changes nothing.
    pub async fn compare_leaders(&self) -> Vec<Admission> {
        let (view, mut all) = (self.view.clone().for_moves(), Incoming::new());
        for step in self.forecast() {
            let brokers = &step & &view.cluster.broker_ids();
            let drain = (self.needs_drain(&step))
                .then(|| klamm_plan::drain(&view.cluster, &brokers, &[].into(), None));
            let elections = match drain {
                Some(Ok(plan)) => incoming_of(&plan, &view),
                _ => successors(&view, &step),
            };
            for (broker, names) in elections {
                all.entry(broker).or_default().extend(names);
            }
        }
        let refusals = &mut self.plan.refusals.clone();
        screen(self.admin, &view, &all, &self.policy(), refusals).await
    }

    /// Returns how to accept the settings for which a broker was refused.
    pub(super) fn waive_settings(&self, refusal: &Admission) -> Option<Waiver> {
        if refusal.settings.is_empty() {
            return None;
        }
        if self.options.expect.is_empty() {
            return Some(Waiver::OmitStrict);
        }
        let keys = refusal.settings.iter().copied();
        Some(Waiver::Expect(self.expecting(keys)))
    }

    /// A roll accepts the keys that it expects, and those that it has changed itself.
    fn policy(&self) -> Policy {
        let changes = self.nodes().iter().filter_map(RollNode::changes).flatten();
        let changes = changes.filter(|it| !self.is_repair(it));
        Policy {
            strictness: match (self.options.strict, !self.options.expect.is_empty()) {
                (false, false) => Strictness::Logs,
                // Only a roll with expectations requires DESCRIBE_CONFIGS.
                (true, true) => Strictness::MissingEvidence,
                _ => Strictness::Differences,
            },
            accepted: Accepted {
                keys: self.expecting(changes.map(|it| it.key.as_str())),
                ..Default::default()
            },
            clock: self.options.clock,
        }
    }

    /// Whether `change` gives a broker the longer retention that another already had. That excuses
    /// no broker which still lacks it.
    fn is_repair(&self, change: &Change) -> bool {
        let brokers = self.nodes().iter().filter(|it| it.is_broker);
        let mut baselines = brokers.filter_map(RollNode::baseline);
        is_retention(&change.key)
            && change.hazard().is_none()
            && baselines.any(|it| it.value(&change.key) == Some(&change.after))
    }

    /// Returns the roll's expectations, extended by `keys`.
    fn expecting<'k>(&self, keys: impl Iterator<Item = &'k str>) -> Expectations {
        let declared = self.options.expect.iter().cloned();
        let all = declared.chain(keys.map(|it| Expectation::Key(it.to_owned())));
        all.filter(|it| *it != Expectation::Nothing).collect()
    }
}

/// The controller replaces a stopped leader with the first in-sync replica.
fn successors(view: &View, step: &BTreeSet<BrokerId>) -> Incoming {
    let elections = view.cluster.partitions().filter_map(|(name, _, it)| {
        it.leader.filter(|id| step.contains(id))?;
        let mut replicas = it.replicas.iter().copied();
        let successor = replicas.find(|id| it.isr.contains(id) && !step.contains(id))?;
        Some((TopicPartition::new(name.clone(), it.index), successor))
    });
    incoming(view, elections)
}
