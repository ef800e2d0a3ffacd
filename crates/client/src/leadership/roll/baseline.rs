//! Reads the nodes' profiles before their restarts, and refuses an expectation that could not be
//! verified.

use std::collections::BTreeSet;

use klamm_plan::{Controllers, PlanError, RollNode, RollState, View};
use klamm_protocol::BrokerId;

use super::{Roll, RollOptions, RollPart, RollWait, WaitReason};
use crate::leadership::read::profile::{Profiles, read_profiles};
use crate::leadership::read::view::forwarder;

impl Roll<'_> {
    /// Fails if an expectation is invalid, or if the roll could not prove it for every node.
    /// Records the baselines, because a node may also crash into the change before its step.
    pub(super) async fn validate_expectations(&mut self) -> Result<(), PlanError> {
        let expect = &self.options.expect;
        if expect.is_empty() {
            let declared = self.select(|it| {
                it.has_declared_change() && it.is_touched() && it.state != RollState::Finished
            });
            return declared
                .first()
                .map_or(Ok(()), |&id| Err(PlanError::Undeclared(id)));
        }
        // A node that is down now is read before its step.
        let running = self.select(|it| it.absence(&self.view).is_none());
        let current = self.read_profiles(&self.view, &running).await;
        let mut profiles = Vec::from_iter(current.values().flatten());
        profiles.extend(self.nodes().iter().filter_map(RollNode::baseline));
        for node in self
            .nodes()
            .iter()
            .filter(|it| it.state != RollState::Finished)
        {
            let reason = match current.get(&node.id) {
                Some(Err(reason)) if !node.is_touched() => reason,
                // A revert must stay possible.
                _ if node.is_repeated() && *expect == expect.reverted() => continue,
                _ if node.is_touched() && node.baseline().is_none() => NO_BASELINE,
                _ => continue,
            };
            return Err(PlanError::Incomparable(node.id, reason.to_owned()));
        }
        let new_keys = expect.validate(&profiles).map_err(PlanError::Expectation)?;
        self.require_finished_nodes_to_match(&current)?;
        self.new_keys = new_keys;
        for (id, profile) in current {
            if !self.is_touched(id) {
                self.plan.record_profile(id, profile.as_ref().ok());
            }
        }
        Ok(())
    }

    /// An earlier run may have had other expectations, or none.
    fn require_finished_nodes_to_match(&self, current: &Profiles) -> Result<(), PlanError> {
        let RollOptions {
            expect,
            nodes,
            part,
            ..
        } = &self.options;
        let is_selected =
            |id: &BrokerId| *part == RollPart::Whole && (nodes.is_empty() || nodes.contains(id));
        for node in self
            .plan
            .in_state(RollState::Finished)
            .filter(|it| is_selected(&it.id))
        {
            if let Some(Ok(profile)) = current.get(&node.id) {
                let judged =
                    expect.judge(profile, node.changes().unwrap_or_default(), node.is_broker);
                judged.map_err(|it| PlanError::FinishedWithout(node.id, it.to_string()))?;
            }
        }
        Ok(())
    }

    /// Records the profiles of the nodes that are about to stop. Before a repeated restart, this
    /// finds a change that an interrupted run has not compared.
    pub(super) async fn record_profiles(
        &mut self,
        view: &View,
        step: &BTreeSet<BrokerId>,
    ) -> Result<(), RollWait> {
        let profiles = self.read_profiles(view, step).await;
        for node in &mut self.plan.nodes {
            if step.contains(&node.id) && !self.options.expect.is_empty() {
                node.declare_change();
            }
        }

        for (id, profile) in profiles {
            match profile {
                Ok(profile) => self.plan.record_profile(id, Some(&profile)),
                Err(reason) if !self.is_touched(id) && !self.options.expect.is_empty() => {
                    return Err(WaitReason::Unreadable.at(id, unreadable(id, &reason)));
                }
                _ => {}
            }
        }
        Ok(())
    }

    pub(super) async fn read_profiles(&self, view: &View, nodes: &BTreeSet<BrokerId>) -> Profiles {
        let mut quorum = match view.controllers {
            Controllers::Unknown | Controllers::Denied(_) => None,
            _ => match forwarder(self.admin).describe_quorum().await {
                Ok(quorum) => Some(quorum),
                Err(_) if self.options.expect.is_empty() => None,
                Err(error) => {
                    return nodes
                        .iter()
                        .map(|&id| (id, Err(error.to_string())))
                        .collect();
                }
            },
        };
        // A listener that did not respond before the roll would only cost another timeout.
        for voter in quorum.iter_mut().flat_map(|it| &mut it.voters) {
            if self.options.expect.is_empty() && self.plan.voter_listeners.of(voter.id).is_none() {
                voter.endpoints.clear();
            }
        }
        read_profiles(self.admin, view, quorum.as_ref(), nodes).await
    }
}

pub(super) const NO_BASELINE: &str = "klamm could not read its settings before its restart";

pub(super) fn unreadable(id: BrokerId, reason: &str) -> String {
    format!("failed to read the settings of node {id}: {reason}")
}
