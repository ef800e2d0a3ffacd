//! Compares each restarted node with its baseline, before it leads.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{BrokerStatus, Change, NodeProfile, RollNode, RollPhase, Unverified, View};
use klamm_protocol::BrokerId;

use super::baseline::{NO_BASELINE, unreadable};
use super::run::Run;
use super::{Roll, RollEvent, StopCause, WaitReason};
use crate::leadership::{LeadershipError, Poller};

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Takes `step` to [`RollPhase::Compared`].
    pub(super) async fn compare(
        &mut self,
        step: &BTreeSet<BrokerId>,
    ) -> Result<(), LeadershipError> {
        self.compared.clear();
        for &id in step {
            match self.await_profile(id).await? {
                Ok(profile) => {
                    self.record(id, &profile)?;
                    self.judge(id, &profile)?;
                    self.note_unverifiable(id, &profile);
                }
                Err(reason) => {
                    if self.previews.get(&id) != Some(&true) {
                        self.roll.plan.record_profile(id, None);
                    }
                    self.note(id, format!("what the restart changed on node {id}"), reason);
                }
            }
            self.screen_repaired(id).await?;
        }
        Ok(())
    }

    /// Previews the brokers that respond in `view`. They can take hours to catch up, whereas a
    /// shorter retention deletes records within a minute.
    pub(super) async fn preview_brokers(&mut self, view: &View) -> Result<(), LeadershipError> {
        self.preview(view, |it| {
            view.status(it.id) == Some(BrokerStatus::Responding)
        })
        .await
    }

    /// Compares each selected node once while it is starting. The old process may still be the one
    /// that responds, so only a new difference is judged.
    pub(super) async fn preview(
        &mut self,
        view: &View,
        is_selected: impl Fn(&RollNode) -> bool,
    ) -> Result<(), LeadershipError> {
        let mut nodes = (self.roll).select(|it| {
            it.phase() == RollPhase::Starting && it.baseline().is_some() && is_selected(it)
        });
        nodes.retain(|id| !self.previews.contains_key(id));
        if nodes.is_empty() {
            return Ok(());
        }
        for (id, profile) in self.roll.read_profiles(view, &nodes).await {
            let Ok(profile) = profile else { continue };
            let is_new = self.node_mut(id).has_new_changes(&profile);
            self.previews.insert(id, is_new);
            if is_new {
                self.record(id, &profile)?;
                self.judge(id, &profile)?;
            }
        }
        Ok(())
    }

    /// Reads a profile. Only a roll without expectations proceeds with the reason for its absence.
    pub(super) async fn await_profile(
        &mut self,
        id: BrokerId,
    ) -> Result<Result<NodeProfile, String>, LeadershipError> {
        if self.node_mut(id).baseline().is_none() {
            return Ok(Err(NO_BASELINE.to_owned()));
        }
        let mut poller = Poller::new(self.roll.options.wait);
        loop {
            let mut profiles = self.roll.read_profiles(&self.view, &[id].into()).await;
            match profiles.remove(&id).expect("each node has a result") {
                Err(reason) if !self.roll.options.expect.is_empty() => {
                    self.retry_comparison(&mut poller, id, unreadable(id, &reason))
                        .await?;
                }
                result => return Ok(result),
            }
        }
    }

    fn record(&mut self, id: BrokerId, profile: &NodeProfile) -> Result<(), LeadershipError> {
        self.roll.plan.record_profile(id, Some(profile));
        let changes = self.node_mut(id).changes().unwrap_or_default().to_vec();
        self.save()?;
        self.emit(RollEvent::Compared(id, changes));
        Ok(())
    }

    fn judge(&mut self, id: BrokerId, profile: &NodeProfile) -> Result<(), LeadershipError> {
        let roll = &*self.roll;
        let node = roll.plan.node(id).expect("a step has only planned nodes");
        let changes = node.changes().unwrap_or_default();
        if let Err(mismatch) = roll.options.expect.judge(profile, changes, node.is_broker) {
            let detail = mismatch.to_string();
            return Err(self.fail(id, StopCause::Mismatch(mismatch), detail));
        }
        let unconfirmed = node.hazards().find(|it| roll.needs_confirmation(it.1));
        if let Some((hazard, change)) = unconfirmed {
            let detail = format!("node {id} has returned with {hazard} ({change})");
            return Err(self.fail(id, StopCause::Hazard(change.clone()), detail));
        }
        Ok(())
    }

    fn note_unverifiable(&mut self, id: BrokerId, profile: &NodeProfile) {
        let baseline = self.roll.plan.node(id).and_then(RollNode::baseline);
        let subjects = baseline.map(|it| self.roll.options.expect.unverifiable(it, profile));
        for subject in subjects.unwrap_or_default() {
            self.note(
                id,
                format!("the {subject} of node {id}"),
                "Kafka does not report it",
            );
        }
        let hidden = Vec::from_iter(profile.hidden_keys()).join(", ");
        if !hidden.is_empty() && !self.roll.options.expect.is_empty() {
            // The subject names no node, so that nodes with the same keys share one note.
            let subject = format!("the values of {hidden}");
            let reason =
                "Kafka hides secrets and the settings of plugins, so klamm cannot compare them";
            self.emit(RollEvent::Inconclusive(Unverified::new(
                None, subject, reason,
            )));
        }
    }

    pub(super) fn note(&mut self, id: BrokerId, subject: String, reason: impl ToString) {
        self.emit(RollEvent::Inconclusive(Unverified::new(
            Some(id),
            subject,
            reason,
        )));
    }

    pub(super) async fn retry_comparison(
        &mut self,
        poller: &mut Poller,
        id: BrokerId,
        detail: String,
    ) -> Result<(), LeadershipError> {
        self.retry(poller, WaitReason::Comparison.at(id, detail))
            .await?;
        self.settle(id, Duration::ZERO).await
    }
}

impl Roll<'_> {
    /// A change is confirmed once: by the caller, or by an earlier run that has let a node pass.
    fn needs_confirmation(&self, change: &Change) -> bool {
        let passed = self
            .nodes()
            .iter()
            .filter(|it| it.phase() >= RollPhase::Compared);
        let passed = passed.flat_map(RollNode::hazards).map(|it| it.1);
        self.options.confirm_hazards
            && self.options.expect.is_empty()
            && !passed.chain(&self.confirmed).any(|it| it.is_like(change))
    }
}
