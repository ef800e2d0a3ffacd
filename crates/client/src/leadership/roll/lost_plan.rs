//! Recognizes the retry of a stopped roll whose plan is lost, as in a Kubernetes Job without a
//! volume.
//!
//! With the failed broker's bad settings as its baseline, each retry would accept one more broker.
//! But that broker is drained, so a drained broker's risky settings and its limits are compared
//! with those of the others. A failed trial or verification shows in no setting. A strict roll then
//! stops if the drained broker is ahead of the others with the expected change. A drain alone is
//! often deliberate, and only warns.

use std::collections::BTreeSet;

use klamm_plan::{Expectation, View, drained_by_order};
use klamm_protocol::BrokerId;

use super::run::Run;
use super::{Roll, RollEvent, StopCause};
use crate::leadership::LeadershipError;

impl Roll<'_> {
    /// The brokers that appear drained before a new plan has begun. An earlier roll may have
    /// stopped at one of them. A continued roll returns none.
    pub fn already_drained(&self) -> BTreeSet<BrokerId> {
        if !self.is_new {
            return BTreeSet::new();
        }

        // The earlier roll may not have drained the excluded topics.
        let mut checked = self.view.clone();
        checked.retain_topics(&self.is_checked);
        drained_with_replicas(&checked)
    }

    /// [Infers the baseline](klamm_plan::RollNode::infer_baseline) of each untouched broker that
    /// something else has drained. `view` has only the checked topics.
    pub(super) async fn infer_baselines(&mut self, view: &View) {
        let drained = &drained_with_replicas(view) - &self.plan.drained();
        let untouched = self.select(|node| drained.contains(&node.id) && !node.is_touched());
        if untouched.is_empty() {
            return;
        }

        // The broker may have been down when the plan was made.
        self.record_listeners(view, |id| untouched.contains(&id))
            .await;
        for &id in &untouched {
            self.plan.infer_listeners(id);
        }

        // A peer that this roll has restarted counts with its settings from before.
        let baseline = |id| self.plan.node(id)?.baseline().cloned();
        let peers = &view.cluster.broker_ids() - &drained;
        let mut profiles: Vec<_> = peers.iter().filter_map(|&id| baseline(id)).collect();

        // A peer may be outside the plan, and any broker may have been down when it was made.
        let mut unread = &peers | &untouched;
        unread.retain(|&id| baseline(id).is_none() && !self.is_touched(id));
        if !unread.is_empty() {
            for (id, profile) in self.read_profiles(view, &unread).await {
                let Ok(profile) = profile else { continue };
                if untouched.contains(&id) {
                    self.plan.record_profile(id, Some(&profile));
                } else {
                    profiles.push(profile);
                }
            }
        }

        let profiles: Vec<_> = profiles.iter().collect();
        for node in &mut self.plan.nodes {
            if untouched.contains(&node.id) {
                node.infer_baseline(&profiles);
            }
        }
    }

    /// Finds a drained broker with an expected value that another broker lacks, and describes it.
    async fn find_broker_ahead(&self, view: &View) -> Option<(BrokerId, String)> {
        let expect = &self.options.expect;
        let has_values = expect
            .iter()
            .any(|item| matches!(item, Expectation::Value(..)));
        let drained = drained_with_replicas(view);
        if !has_values || drained.is_empty() {
            return None;
        }

        // Either broker may be outside the plan, or may have been down when the baselines were
        // read.
        let brokers = view.cluster.broker_ids();
        let latest = self.read_profiles(view, &brokers).await;
        let profile = |id| match latest.get(&id) {
            Some(Ok(profile)) => Some(profile),
            _ => self.plan.node(id)?.baseline(),
        };

        let compare = |id, other| {
            let value = expect.value_ahead(profile(id)?, profile(other)?)?;
            let detail = format!(
                "broker {id} appears drained, and already has {value}, which broker {other} lacks"
            );
            Some((id, detail))
        };
        drained
            .into_iter()
            .find_map(|id| brokers.iter().find_map(|&other| compare(id, other)))
    }
}

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Stops a strict roll once, before its first drain. This follows the wait for a safe stop,
    /// because a retry can begin while the broker is still restarting.
    pub(super) async fn require_no_lost_plan(&mut self) -> Result<(), LeadershipError> {
        let is_new = std::mem::take(&mut self.roll.is_new);
        if !is_new || !self.roll.options.strict {
            return Ok(());
        }

        match self.roll.find_broker_ahead(&self.view).await {
            Some((id, detail)) => Err(self.stop(id, StopCause::LostPlan, detail)),
            None => Ok(()),
        }
    }
}

/// A broker without a replicated partition is first in no replica list either, but is not drained.
fn drained_with_replicas(view: &View) -> BTreeSet<BrokerId> {
    let hosts: BTreeSet<_> = view
        .cluster
        .partitions()
        .filter(|(.., partition)| partition.replicas.len() > 1)
        .flat_map(|(.., partition)| partition.replicas.iter().copied())
        .collect();

    &drained_by_order(&view.cluster, None) & &hosts
}
