//! Detects a node that still runs its old process, and decides whether it may keep it.
//!
//! Deployment tools restart only the nodes that they have changed. A repeated deployment must
//! nevertheless get past the nodes that already have the change.
//!
//! Before a run fails for a missed restart, it restores the broker's leaders, unless the broker has
//! failed a check or has an unverified change.

use std::collections::BTreeSet;

use klamm_plan::{
    ChangeKind, DrainReason, Expectation, Expectations, RollNode, RollPhase, Subject,
};

use super::exit_proof::{Mark, Probe};
use super::run::Run;
use super::{RollEvent, StopCause, WaitReason};
use crate::leadership::{LeadershipError, Poller};

/// What has become of the fetch session that marks a node's old process.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OldSession {
    /// It has survived, as after a mere pause.
    Found,
    /// It is gone, or klamm has none.
    Missing,
    /// It is gone, but the cache is full. A new process starts with an empty one.
    MaybeEvicted,
}

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Fails unless `node`, which is in sync, has a new process or needs none.
    pub(super) async fn check_process(&mut self, node: &RollNode) -> Result<(), LeadershipError> {
        let session = self.find_old_session(node).await?;

        let has_old_process = session == OldSession::Found || self.has_old_epochs(node);
        if has_old_process {
            self.excuse_old_process(node).await?;
        } else {
            self.note_unconfirmed_restart(node, session);
        }

        let node = self.node_mut(node.id);
        node.old_session = None;
        node.external = None;
        Ok(())
    }

    /// Fails unless another tool was to restart `node`, and had no reason to.
    async fn excuse_old_process(&mut self, node: &RollNode) -> Result<(), LeadershipError> {
        let id = node.id;
        if node.external.is_none() {
            let detail = format!("broker {id} has returned with its old process");
            return Err(self.reject_old_process(node, detail));
        }

        let role = if node.is_broker {
            "broker"
        } else {
            "controller"
        };
        if let Some(reason) = self.reason_to_keep_process(node).await? {
            self.note(id, format!("a restart of {role} {id}"), reason);
            return Ok(());
        }

        self.undo_maintenance_drain(node).await?;
        let detail = format!("{role} {id} still runs its old process, so it has not restarted");
        Err(self.reject_old_process(node, detail))
    }

    async fn find_old_session(&mut self, node: &RollNode) -> Result<OldSession, LeadershipError> {
        if node.old_session.is_none() {
            return Ok(OldSession::Missing);
        }

        let id = node.id;
        let mut poller = Poller::new(self.roll.options.wait);
        let known = self.roll.addresses.get(&id).cloned();
        let address = if node.is_reachable { known } else { None };

        while let Some(mut probe) =
            Probe::new(self.roll.admin, id, address.as_ref(), node.old_session).await
        {
            let was_full = self.monitor.has_found_full_cache(id);
            match probe.poll().await {
                Mark::Lost if !was_full && probe.grants_session().await => break,
                Mark::Lost => return Ok(OldSession::MaybeEvicted),
                Mark::Found => return Ok(OldSession::Found),
                Mark::Unreachable | Mark::Unknown => {
                    let detail = format!("broker {id} does not serve Fetch requests");
                    self.retry(&mut poller, WaitReason::NotInSync.at(id, detail))
                        .await?;
                }
            }
        }

        Ok(OldSession::Missing)
    }

    /// Whether the leader epochs disprove a restart that nothing has watched.
    fn has_old_epochs(&self, node: &RollNode) -> bool {
        let external = node.external.as_ref();
        !self.was_down(node) && external.is_some_and(|restart| restart.has_old_epochs(&self.view))
    }

    /// Whether `node` was down before its external restart, or when this run began.
    fn was_down(&self, node: &RollNode) -> bool {
        node.external
            .as_ref()
            .is_some_and(|restart| restart.was_down)
            || node.is_down(&self.roll.view)
    }

    /// Reports a restart that nothing proves, although nothing disproves it either.
    ///
    /// A full cache evicts an idle fetch session, so its loss alone does not prove a restart that
    /// nothing has watched. The cluster must have lost the broker too, or a setting have changed.
    fn note_unconfirmed_restart(&mut self, node: &RollNode, session: OldSession) {
        if self.has_previewed_change(node.id) {
            return;
        }

        // While the cache is full, only a setting counts: a broker can be fenced without a restart.
        let may_be_evicted = session == OldSession::MaybeEvicted;
        let external = node.external.as_ref();
        let was_lost = self.was_down(node)
            || external.is_none_or(|restart| restart.has_new_epochs(&self.view));
        if was_lost && !may_be_evicted {
            return;
        }

        let reason = if may_be_evicted {
            "its fetch session is gone, but it granted no new one, so its cache may be full"
        } else if node.old_session.is_some() {
            "its fetch session is gone, but no leader epoch confirms the restart"
        } else {
            "klamm has no fetch session by which to recognize the old one"
        };
        let subject = Subject::NewNodeProcess(node.id);
        self.note(node.id, subject, reason);
    }

    /// Says why the old process needs no restart, if so. It must still pass all other checks.
    async fn reason_to_keep_process(
        &mut self,
        node: &RollNode,
    ) -> Result<Option<&'static str>, LeadershipError> {
        if node.was_verified() {
            let reason = "it still runs the process that this roll has already verified";
            return Ok(Some(reason));
        }
        if node.has_failed_check() {
            return Ok(None);
        }

        // An expected value requires nothing of a dedicated controller.
        let declared = &self.roll.options.expect;
        let applies =
            |item: &&Expectation| node.is_broker || !matches!(item, Expectation::Value(..));
        let expect: Expectations = declared.iter().filter(applies).cloned().collect();
        if expect.is_empty() && !declared.is_empty() {
            let reason = "it still runs its old process, but only brokers need the expected values";
            return Ok(Some(reason));
        }

        let profile = self.await_profile(node.id).await?;
        if !profile.is_ok_and(|profile| expect.are_proven_by(&profile)) {
            return Ok(None);
        }

        let expects_release = expect
            .iter()
            .any(|expectation| matches!(expectation, Expectation::Release(_)));
        let reason = if expects_release {
            "it still runs its old process, which already has the expected change; klamm cannot \
             verify its patch version"
        } else {
            "it still runs its old process, which already has the expected change"
        };
        Ok(Some(reason))
    }

    /// Restores a broker that was drained only for the restart that it has missed.
    ///
    /// An earlier run may have restarted the broker without checking it. It therefore stays drained
    /// if a restart has changed its settings, and otherwise gets the usual tests.
    async fn undo_maintenance_drain(&mut self, node: &RollNode) -> Result<(), LeadershipError> {
        let is_maintenance = self.roll.plan.drain_reason(node.id) == Some(DrainReason::Maintenance);
        let changes = node.changes().unwrap_or_default();
        let has_changed = changes
            .iter()
            .any(|change| change.kind != ChangeKind::Dynamic);
        if !is_maintenance || has_changed {
            return Ok(());
        }

        let step = BTreeSet::from([node.id]);
        self.test(&step).await?;
        self.return_leadership(&step).await
    }

    /// Ends the run, and returns `node` to `Stopping`, because it still needs its restart.
    fn reject_old_process(&mut self, node: &RollNode, detail: String) -> LeadershipError {
        self.node_mut(node.id).enter(RollPhase::Stopping);
        self.fail(node.id, StopCause::Restart, detail)
    }
}
