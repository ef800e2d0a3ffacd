//! Detects a node that still runs its old process, and decides whether it may keep it.
//!
//! Deployment tools restart only the nodes that they have changed. A repeated deployment must
//! nevertheless get past the nodes that already have the change.
//!
//! Before a run fails for a missed restart, it restores the broker's leaders, unless the broker has
//! failed a check or has an unverified change.

use std::collections::BTreeSet;

use klamm_plan::{ChangeKind, DrainReason, Expectation, RollNode, RollPhase, Unverified};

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
        let id = node.id;
        let session = self.find_old_session(node).await?;
        if session != OldSession::Found && !self.has_old_epochs(node) {
            self.note_unconfirmed_restart(node, session);
        } else if node.external.is_none() {
            let detail = format!("broker {id} has returned with its old process");
            return Err(self.reject_old_process(node, detail));
        } else if let Some(reason) = self.reason_to_keep_process(node).await? {
            let note = Unverified::new(Some(id), format!("a restart of broker {id}"), reason);
            self.emit(RollEvent::Inconclusive(note));
        } else {
            self.undo_maintenance_drain(node).await?;
            let detail = format!("broker {id} still runs its old process, so it has not restarted");
            return Err(self.reject_old_process(node, detail));
        }
        let node = self.node_mut(id);
        node.old_session = None;
        node.external = None;
        Ok(())
    }

    async fn find_old_session(&mut self, node: &RollNode) -> Result<OldSession, LeadershipError> {
        if node.old_session.is_none() {
            return Ok(OldSession::Missing);
        }
        let (id, mut poller) = (node.id, Poller::new(self.roll.options.wait));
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
        !self.was_down(node)
            && (node.external.as_ref()).is_some_and(|it| it.has_old_epochs(&self.view))
    }

    fn was_down(&self, node: &RollNode) -> bool {
        node.external.as_ref().is_some_and(|it| it.was_down) || node.is_down(&self.roll.view)
    }

    /// A full cache evicts an idle fetch session, so its loss alone does not prove a restart that
    /// nothing has watched. The cluster must have lost the broker too, or a setting have changed.
    /// While the cache is full, only the setting counts: a broker can be fenced without a restart.
    fn note_unconfirmed_restart(&mut self, node: &RollNode, session: OldSession) {
        if self.previews.get(&node.id) == Some(&true) {
            return;
        }
        let was_lost = self.was_down(node)
            || (node.external.as_ref()).is_none_or(|it| it.has_new_epochs(&self.view));
        let reason = if session == OldSession::MaybeEvicted {
            "its fetch session is gone, but it granted no new one, so its cache may be full"
        } else if was_lost {
            return;
        } else if node.old_session.is_some() {
            "its fetch session is gone, but no leader epoch confirms the restart"
        } else {
            "klamm has no fetch session by which to recognize the old one"
        };
        let subject = format!("that node {} has a new process", node.id);
        let note = Unverified::new(Some(node.id), subject, reason);
        self.emit(RollEvent::Inconclusive(note));
    }

    /// Says why the old process needs no restart, if so. It must still pass all other checks.
    async fn reason_to_keep_process(
        &mut self,
        node: &RollNode,
    ) -> Result<Option<&'static str>, LeadershipError> {
        if node.was_verified() {
            return Ok(Some(
                "it still runs the process that this roll has already verified",
            ));
        }
        if !node.has_failed_check()
            && let Ok(profile) = self.await_profile(node.id).await?
            && self.roll.options.expect.are_proven_by(&profile)
        {
            let mut expected = self.roll.options.expect.iter();
            return Ok(Some(
                match expected.any(|it| matches!(it, Expectation::Release(_))) {
                    true => {
                        "it still runs its old process, which already has the expected change; \
                         klamm cannot verify its patch version"
                    }
                    false => "it still runs its old process, which already has the expected change",
                },
            ));
        }
        Ok(None)
    }

    /// Restores a broker that was drained only for the restart that it has missed.
    ///
    /// An earlier run may have restarted the broker without checking it. It therefore stays drained
    /// if a restart has changed its settings, and otherwise gets the usual tests.
    async fn undo_maintenance_drain(&mut self, node: &RollNode) -> Result<(), LeadershipError> {
        let changes = node.changes().unwrap_or_default();
        let has_changed = changes.iter().any(|it| it.kind != ChangeKind::Dynamic);
        if self.roll.plan.drain_reason(node.id) != Some(DrainReason::Maintenance) || has_changed {
            return Ok(());
        }
        let step = BTreeSet::from([node.id]);
        self.test(&step).await?;
        self.return_leadership(&step).await
    }

    fn reject_old_process(&mut self, node: &RollNode, detail: String) -> LeadershipError {
        self.node_mut(node.id).enter(RollPhase::Stopping);
        self.fail(node.id, StopCause::Restart, detail)
    }
}
