//! Compares each voter's controller listeners before and after its restart. Firewalls often hide
//! these listeners from clients, so only those that responded before the roll must respond again.
//!
//! A certificate that changes from one untrusted CA to another causes only a note.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{ListenerFault, Listeners, RollNode, Subject, Unverified};
use klamm_protocol::BrokerId;

use super::{
    LISTENER_TIMEOUT, Rejection, Roll, RollEvent, RollWait, Run, WaitReason, Waiver, first,
};
use crate::ClientError;
use crate::leadership::LeadershipError;
use crate::leadership::read::view::forwarder;
use crate::leadership::read::voters::{probe_voters, remaining_voters};
use crate::raw::Deadline;

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Fails if a controller listener of a restarted voter has a new fault.
    pub(crate) async fn check_voter_listeners(
        &mut self,
        id: BrokerId,
    ) -> Result<(), LeadershipError> {
        let deadline = Deadline::after(self.roll.options.wait.min(LISTENER_TIMEOUT));
        loop {
            match self.roll.compare_voter_listeners(id).await {
                Ok(unverified) => {
                    for item in unverified {
                        self.emit(RollEvent::Inconclusive(item));
                    }
                    return Ok(());
                }
                Err(rejection) if rejection.is_transient && !deadline.is_over() => {
                    let wait = WaitReason::Listener.at(id, rejection.detail);
                    self.keep_watch(wait, deadline).await?;
                }
                Err(rejection) => return Err(self.fail(id, rejection.cause, rejection.detail)),
            }
        }
    }
}

impl Roll<'_> {
    /// Records the responding controller listeners of the selected voters that have not restarted.
    pub(crate) async fn record_voter_listeners(
        &mut self,
        is_selected: impl Fn(BrokerId) -> bool,
    ) -> Result<(), ClientError> {
        let voters = self.select(|node| {
            let has_baseline = self.plan.voter_listeners.of(node.id).is_some();
            node.is_controller && !node.is_touched() && !has_baseline && is_selected(node.id)
        });
        if voters.is_empty() {
            return Ok(());
        }

        for (id, mut listeners) in self.probe_voters(voters).await? {
            listeners
                .retain(|_, listener| !listener.faults.contains_key(&ListenerFault::Unreachable));
            if !listeners.is_empty() {
                self.plan.voter_listeners.record(id, listeners);
            }
        }
        Ok(())
    }

    /// Records the listeners of the voters in `step` that were down or faulty when the run began.
    pub(crate) async fn record_recovered_voters(
        &mut self,
        step: &BTreeSet<BrokerId>,
    ) -> Result<(), ClientError> {
        let mut recovered = self.select(|node| node.is_down(&self.view));
        recovered.extend(self.view.faulty_brokers().map(|(id, _)| id));
        self.record_voter_listeners(|id| step.contains(&id) && recovered.contains(&id))
            .await
    }

    /// Fails if the quorum would need a broken voter once `step` has stopped, and otherwise returns
    /// the doubtful ones. This sends no probe that would only wait for a firewall again.
    pub(crate) async fn check_remaining_voters(
        &self,
        step: &BTreeSet<BrokerId>,
    ) -> Result<Vec<Unverified>, RollWait> {
        let baselines = &self.plan.voter_listeners;
        let Some(listeners) = step.iter().find_map(|&id| baselines.of(id)) else {
            return Ok(Vec::new());
        };

        let voters = remaining_voters(self.admin, step, |name| self.checks_listener(name)).await;
        for id in voters.doubtful.iter().filter_map(|item| item.broker) {
            // Of two voters that await their repair, one must restart first.
            let is_repeat_pending =
                |id| self.plan.node(id).is_some_and(RollNode::is_repeat_pending);
            let are_both_repeated = is_repeat_pending(id) && is_repeat_pending(first(step));

            if let Some(fault) = voters.broken.get(&id)
                && !are_both_repeated
            {
                let detail = format!("controller {id} cannot vote: {}", fault.reason);
                let name = listeners.keys().find(|name| self.checks_listener(name));
                let wait = WaitReason::Listener.at(first(step), detail);
                return Err(wait.waived_by(name.cloned().map(Waiver::ExcludeListener)));
            }
        }
        Ok(voters.doubtful)
    }

    async fn compare_voter_listeners(&self, id: BrokerId) -> Result<Vec<Unverified>, Rejection> {
        let subject = Subject::ControllerListener(id);
        let baseline = &self.plan.voter_listeners;
        if baseline.of(id).is_none() {
            let reason = "klamm could not connect to it before the roll";
            return Ok(vec![Unverified::new(Some(id), subject, reason)]);
        }

        let unlisted = |error: ClientError| {
            Rejection::unlisted(Unverified::new(Some(id), subject, error.to_string()))
        };
        let probed = self.probe_voters([id].into()).await.map_err(unlisted)?;

        let mut unverified = Vec::new();
        for current in probed.into_values() {
            for name in current.keys().filter(|name| self.checks_listener(name)) {
                let compared = baseline.compare_voter(id, &current, name);
                unverified.extend(compared.map_err(|fault| Rejection::broken(name, fault))?);

                if current[name].protocol != "PLAINTEXT" {
                    let subject =
                        format!("that the controllers can authenticate on listener {name}");
                    let reason =
                        "klamm lacks their credentials, so only a verify command can test it";
                    unverified.push(Unverified::new(Some(id), subject, reason));
                }
            }
        }
        Ok(unverified)
    }

    async fn probe_voters(
        &self,
        ids: BTreeSet<BrokerId>,
    ) -> Result<BTreeMap<BrokerId, Listeners>, ClientError> {
        let quorum = forwarder(self.admin).describe_quorum().await?;
        Ok(probe_voters(self.admin, quorum, &ids).await)
    }
}
