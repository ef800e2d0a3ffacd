//! Reads the nodes' profiles before their restarts, and refuses an expectation that could not be
//! verified.

use std::collections::BTreeSet;

use klamm_plan::{Controllers, PlanError, RollNode, RollState, View};
use klamm_protocol::BrokerId;

use super::{Roll, RollPart, RollWait, WaitReason};
use crate::leadership::read::profile::{ProfileError, Profiles, read_profiles};
use crate::leadership::read::view::forwarder;

impl Roll<'_> {
    /// Records the baselines, because a node may also crash into the change before its step. Fails
    /// if an expectation is invalid, or if the roll could not prove it for every node.
    pub(super) async fn record_baselines(&mut self) -> Result<(), PlanError> {
        // A node that is down now is read before its step.
        let running = self.select(|node| node.absence(&self.view).is_none());
        let current = self.read_profiles(&self.view, &running).await;

        if self.options.expect.is_empty() {
            self.require_no_declared_change()?;
        } else {
            self.new_keys = self.validate_expectations(&current)?;
        }

        for (id, profile) in current {
            if !self.is_touched(id) {
                self.plan.record_profile(id, profile.as_ref().ok());
            }
        }
        Ok(())
    }

    /// Returns the expected keys that no node has yet.
    fn validate_expectations(&self, current: &Profiles) -> Result<Vec<String>, PlanError> {
        let expect = &self.options.expect;
        if expect.has_requirement() {
            self.require_comparable_nodes(current)?;
        }

        let baselines = self.nodes().iter().filter_map(RollNode::baseline);
        let profiles: Vec<_> = current.values().flatten().chain(baselines).collect();
        let new_keys = expect.validate(&profiles).map_err(PlanError::Expectation)?;
        self.require_finished_nodes_to_match(current)?;
        Ok(new_keys)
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
        let needs_proof = options.expect.has_requirement() && !is_revert;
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
                Some(Err(reason)) if needs_proof && !node.has_declared_change() => {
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
                Err(reason) if self.needs_baseline(id, &reason) => {
                    let wait = WaitReason::Unreadable.at(id, unreadable(id, &reason));
                    let may_force = !self.options.expect.has_requirement();
                    return Err(wait.waived_by(self.waive_broker(id).filter(|_| may_force)));
                }
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// Whether node `id` must not stop before another attempt to read its profile.
    fn needs_baseline(&self, id: BrokerId, error: &ProfileError) -> bool {
        if self.is_touched(id) {
            return false;
        }

        let is_forced = self.options.forced_brokers.contains(&id);
        let is_accepted = is_forced || self.is_ruled_out(id, error);
        self.options.expect.has_requirement() || !is_accepted
    }

    /// Whether the comparison of node `id` waits. That node was readable before its restart, so
    /// forcing it accepts nothing.
    pub(super) fn must_read_again(&self, id: BrokerId, error: &ProfileError) -> bool {
        self.options.expect.has_requirement() || !self.is_ruled_out(id, error)
    }

    /// Whether a permission, a version or this client's network explains `error`.
    fn is_ruled_out(&self, id: BrokerId, error: &ProfileError) -> bool {
        let node = self.plan.node(id).expect("only planned nodes are read");
        match error {
            // A dedicated controller often rejects the security settings that suit the brokers.
            ProfileError::Request(_) if !node.is_broker => true,
            // The network has let this client read that broker before.
            ProfileError::Unreachable if node.is_broker && node.baseline().is_some() => false,
            error => error.is_denied() || error.is_ruled_out(),
        }
    }

    pub(super) async fn read_profiles(&self, view: &View, nodes: &BTreeSet<BrokerId>) -> Profiles {
        let mut quorum = match view.controllers {
            Controllers::Unknown | Controllers::Denied(_) => None,
            // Without the directory ids, a node that has lost its data would pass.
            _ => match forwarder(self.admin).describe_quorum().await {
                Ok(quorum) => Some(quorum),
                Err(error) => {
                    return nodes
                        .iter()
                        .map(|&id| (id, Err(error.clone().into())))
                        .collect();
                }
            },
        };

        // A listener that did not respond before the roll would only cost another timeout.
        if !self.options.expect.has_requirement()
            && let Some(quorum) = &mut quorum
        {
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
