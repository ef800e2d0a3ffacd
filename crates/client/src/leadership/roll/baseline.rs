//! Reads the nodes' profiles before their restarts, and refuses an expectation that could not be
//! verified.

use std::collections::BTreeSet;

use klamm_plan::{Controllers, PlanError, RollNode, RollState, View};
use klamm_protocol::BrokerId;

use super::{Roll, RollPart, RollWait, WaitReason};
use crate::leadership::read::profile::{ProfileError, Profiles, read_profiles};
use crate::leadership::read::view::forwarder;

impl Roll<'_> {
    /// Fails if an expectation is invalid, or if the roll could not prove it for every node.
    /// Records the baselines, because a node may also crash into the change before its step.
    pub(super) async fn validate_expectations(&mut self) -> Result<(), PlanError> {
        let expect = &self.options.expect;
        if expect.is_empty() {
            return self.require_no_declared_change();
        }

        // A node that is down now is read before its step.
        let running = self.select(|node| node.absence(&self.view).is_none());
        let current = self.read_profiles(&self.view, &running).await;
        self.require_comparable_nodes(&current)?;

        let baselines = self.nodes().iter().filter_map(RollNode::baseline);
        let profiles: Vec<_> = current.values().flatten().chain(baselines).collect();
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

    /// A run without expectations must not finish a node that was restarted with some.
    fn require_no_declared_change(&self) -> Result<(), PlanError> {
        let declared = self.select(|node| {
            node.has_declared_change() && node.is_touched() && node.state != RollState::Finished
        });

        match declared.first() {
            Some(&id) => Err(PlanError::Undeclared(id)),
            None => Ok(()),
        }
    }

    /// Fails if an unfinished node lacks the baseline for its comparison.
    fn require_comparable_nodes(&self, current: &Profiles) -> Result<(), PlanError> {
        let expect = &self.options.expect;
        for node in self.nodes() {
            if node.state == RollState::Finished {
                continue;
            }

            if !node.is_touched()
                && let Some(Err(reason)) = current.get(&node.id)
            {
                return Err(PlanError::Incomparable(node.id, reason.to_string()));
            }

            // A revert must stay possible.
            let is_revert = node.is_repeated() && *expect == expect.reverted();
            if node.is_touched() && node.baseline().is_none() && !is_revert {
                return Err(PlanError::Incomparable(node.id, NO_BASELINE.to_owned()));
            }
        }
        Ok(())
    }

    /// Fails if a selected node has finished without the expected change. An earlier run may have
    /// had other expectations, or none.
    fn require_finished_nodes_to_match(&self, current: &Profiles) -> Result<(), PlanError> {
        let options = &self.options;
        if options.part != RollPart::Whole {
            return Ok(());
        }

        let is_revert = options.expect == options.expect.reverted();
        for node in self.plan.in_state(RollState::Finished) {
            if !options.nodes.is_empty() && !options.nodes.contains(&node.id) {
                continue;
            }

            match current.get(&node.id) {
                Some(Ok(profile)) => {
                    let changes = node.changes().unwrap_or_default();
                    options
                        .expect
                        .judge(profile, changes, node.is_broker)
                        .map_err(|mismatch| {
                            PlanError::FinishedWithout(node.id, mismatch.to_string())
                        })?;
                }
                // No run has compared this node. A revert must stay possible all the same.
                Some(Err(reason)) if !node.has_declared_change() && !is_revert => {
                    return Err(PlanError::Incomparable(node.id, reason.to_string()));
                }
                _ => {}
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
        let has_expectations = !self.options.expect.is_empty();
        let profiles = self.read_profiles(view, step).await;

        for node in &mut self.plan.nodes {
            if has_expectations && step.contains(&node.id) {
                node.declare_change();
            }
        }

        for (id, profile) in profiles {
            match profile {
                Ok(profile) => self.plan.record_profile(id, Some(&profile)),
                // After the first restart, it would be too late to read a baseline.
                Err(reason) if has_expectations && !self.is_touched(id) => {
                    return Err(WaitReason::Unreadable.at(id, unreadable(id, &reason)));
                }
                Err(_) => {}
            }
        }
        Ok(())
    }

    pub(super) async fn read_profiles(&self, view: &View, nodes: &BTreeSet<BrokerId>) -> Profiles {
        let has_expectations = !self.options.expect.is_empty();
        let mut quorum = match view.controllers {
            Controllers::Unknown | Controllers::Denied(_) => None,
            _ => match forwarder(self.admin).describe_quorum().await {
                Ok(quorum) => Some(quorum),
                Err(error) if has_expectations => {
                    return nodes
                        .iter()
                        .map(|&id| (id, Err(error.clone().into())))
                        .collect();
                }
                Err(_) => None,
            },
        };

        // A listener that did not respond before the roll would only cost another timeout.
        if !has_expectations && let Some(quorum) = &mut quorum {
            for voter in &mut quorum.voters {
                if self.plan.voter_listeners.of(voter.id).is_none() {
                    voter.endpoints.clear();
                }
            }
        }

        read_profiles(self.admin, view, quorum.as_ref(), nodes).await
    }
}

pub(super) const NO_BASELINE: &str = "klamm could not read its settings before its restart";

pub(super) fn unreadable(id: BrokerId, reason: &ProfileError) -> String {
    format!("failed to read the settings of node {id}: {reason}")
}
