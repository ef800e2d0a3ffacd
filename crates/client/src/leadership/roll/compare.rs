//! Compares each restarted node with its baseline, before it leads.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{BrokerStatus, NodeProfile, RollNode, RollPhase, Subject, Unverified, View};
use klamm_protocol::BrokerId;

use super::baseline::{NO_BASELINE, unreadable};
use super::run::Run;
use super::{Roll, RollEvent, RollPart, StopCause, WaitReason};
use crate::leadership::{LeadershipError, Poller};

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Takes `step` to [`RollPhase::Compared`].
    pub(super) async fn compare(
        &mut self,
        step: &BTreeSet<BrokerId>,
    ) -> Result<(), LeadershipError> {
        for &id in step {
            match self.await_profile(id).await? {
                Ok(profile) => {
                    self.record(id, &profile)?;
                    self.judge(id, &profile)?;
                    self.note_unverifiable(id, &profile);
                }
                Err(reason) => {
                    // The changes that a preview has recorded are still the best evidence.
                    if !self.has_previewed_change(id) {
                        self.roll.plan.record_profile(id, None);
                    }
                    self.note(id, Subject::RestartChanges(id), reason);
                }
            }
        }
        Ok(())
    }

    /// Previews the brokers that respond in `view`. They can take hours to catch up, whereas a
    /// shorter retention deletes records within a minute.
    pub(super) async fn preview_brokers(&mut self, view: &View) -> Result<(), LeadershipError> {
        let responds = |node: &RollNode| view.status(node.id) == Some(BrokerStatus::Responding);
        self.preview(view, responds).await
    }

    /// Compares each selected node once while it is starting. The old process may still be the one
    /// that responds, so only a new difference is judged.
    pub(super) async fn preview(
        &mut self,
        view: &View,
        is_selected: impl Fn(&RollNode) -> bool,
    ) -> Result<(), LeadershipError> {
        let nodes = self.roll.select(|node| {
            let is_comparable = node.phase() == RollPhase::Starting && node.baseline().is_some();
            is_comparable && is_selected(node) && !self.previews.contains_key(&node.id)
        });
        if nodes.is_empty() {
            return Ok(());
        }

        for (id, profile) in self.roll.read_profiles(view, &nodes).await {
            let Ok(profile) = profile else { continue };

            let has_new_changes = self.node(id).has_new_changes(&profile);
            self.previews.insert(id, has_new_changes);
            if has_new_changes {
                self.record(id, &profile)?;
                self.judge(id, &profile)?;
            }
        }
        Ok(())
    }

    /// Whether the preview of node `id` has found a change that only a restart explains.
    pub(super) fn has_previewed_change(&self, id: BrokerId) -> bool {
        self.previews.get(&id) == Some(&true)
    }

    /// Reads the profile of node `id`. The inner error says why it cannot be compared: it has no
    /// baseline, or no attempt could read it.
    pub(super) async fn await_profile(
        &mut self,
        id: BrokerId,
    ) -> Result<Result<NodeProfile, String>, LeadershipError> {
        if self.node(id).baseline().is_none() {
            return Ok(Err(NO_BASELINE.to_owned()));
        }

        let mut poller = Poller::new(self.roll.options.wait);
        loop {
            let mut profiles = self.roll.read_profiles(&self.view, &[id].into()).await;
            match profiles.remove(&id).expect("each node has a result") {
                Err(reason) if self.roll.must_read_again(id, &reason) => {
                    self.retry_comparison(&mut poller, id, unreadable(id, &reason))
                        .await?;
                }
                result => return Ok(result.map_err(|error| error.to_string())),
            }
        }
    }

    fn record(&mut self, id: BrokerId, profile: &NodeProfile) -> Result<(), LeadershipError> {
        self.roll.plan.record_profile(id, Some(profile));
        self.save()?;

        let changes = self.node(id).changes().unwrap_or_default().to_vec();
        self.emit(RollEvent::Compared(id, changes));
        Ok(())
    }

    /// Fails if node `id` differs from the expectations, or has a risky change without any.
    fn judge(&mut self, id: BrokerId, profile: &NodeProfile) -> Result<(), LeadershipError> {
        let node = self.node(id);
        let Err(mismatch) = node.judge(&self.roll.options.expect, profile) else {
            return Ok(());
        };

        let mut detail = mismatch.to_string();
        let is_earlier = |change| node.earlier_changes().contains(change);
        if mismatch.unexpected.iter().any(is_earlier) {
            detail += "; it had that value and appeared drained before this roll, so it was \
                       compared with the other brokers";
        }
        Err(self.fail(id, StopCause::Mismatch(mismatch), detail))
    }

    fn note_unverifiable(&mut self, id: BrokerId, profile: &NodeProfile) {
        if let Some(baseline) = self.node(id).baseline() {
            for subject in self.roll.options.expect.unverifiable(id, baseline, profile) {
                self.note(id, subject, "Kafka does not report it");
            }
        }

        let hidden: Vec<_> = profile.hidden_keys().map(str::to_owned).collect();
        if !hidden.is_empty() && !self.roll.options.expect.is_empty() {
            // The subject names no node, so that nodes with the same keys share one note.
            let subject = Subject::HiddenValues(hidden);
            let reason =
                "Kafka hides secrets and the settings of plugins, so klamm cannot compare them";
            let item = Unverified::new(None, subject, reason);
            self.emit(RollEvent::Inconclusive(item));
        }
    }

    /// Pauses before another attempt at a comparison, and checks the cluster meanwhile.
    async fn retry_comparison(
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
    /// Returns the verified nodes with a risky change or a removed listener that this run does not
    /// accept, and would spread. An earlier run may have accepted or not compared it.
    pub(super) fn finished_with_unaccepted_change(&self) -> BTreeSet<BrokerId> {
        let has_untouched_node = self.nodes().iter().any(|node| !node.is_touched());
        if self.options.part != RollPart::Whole || !has_untouched_node {
            return BTreeSet::new();
        }

        self.select(|node| {
            // A run with expectations has judged the finished nodes when it was planned.
            let is_risky = self.options.expect.is_empty() && node.hazards().next().is_some();
            let mut removed = self.plan.listeners.removed_from(node.id);
            let lacks_listener = removed.any(|name| self.checks_listener(name));

            node.phase() == RollPhase::Verified && (is_risky || lacks_listener)
        })
    }
}
