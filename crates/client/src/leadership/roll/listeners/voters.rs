//! Compares each voter's controller listeners before and after its restart.
//!
//! A voter fetches from the quorum leader, so it catches up even if its own listener is broken. The
//! fault shows only in the next election, in which it receives no Vote request. Firewalls often hide
//! these listeners from clients, so only those that responded before the roll are compared.

use std::collections::BTreeSet;

use klamm_plan::{ListenerFault, Listeners, Unverified, View};
use klamm_protocol::BrokerId;
use tokio::task::JoinSet;

use super::probe::probe_voter;
use super::{LISTENER_TIMEOUT, Rejection, Roll, RollEvent, Run, WaitReason};
use crate::ClientError;
use crate::leadership::LeadershipError;
use crate::leadership::read::view::forwarder;
use crate::retry::Deadline;

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Fails if a controller listener of a restarted voter has a new fault. Returns the latest view.
    pub(crate) async fn check_voter_listeners(
        &mut self,
        mut view: View,
        id: BrokerId,
    ) -> Result<View, LeadershipError> {
        let deadline = Deadline::after(self.roll.options.wait.min(LISTENER_TIMEOUT));
        loop {
            match self.roll.compare_voter_listeners(id).await {
                Ok(unverified) => {
                    let notes = unverified.into_iter().map(RollEvent::Inconclusive);
                    notes.for_each(&mut self.notify);
                    return Ok(view);
                }
                Err(it) if it.is_transient && !deadline.is_over() => {
                    let wait = WaitReason::Listener.at(id, it.detail);
                    view = self.keep_watch(wait, deadline).await?;
                }
                Err(it) => return Err(self.fail(id, it.cause, it.detail)),
            }
        }
    }
}

impl Roll<'_> {
    /// Records the responding controller listeners of the voters that are yet to restart.
    pub(crate) async fn record_voter_listeners(&mut self) -> Result<(), ClientError> {
        let voters = self.nodes().iter().filter(|it| {
            it.is_controller && !it.is_touched() && self.plan.voter_listeners.of(it.id).is_none()
        });
        let voters = BTreeSet::from_iter(voters.map(|it| it.id));
        if voters.is_empty() {
            return Ok(());
        }
        for (id, mut listeners) in self.probe_voters(voters).await? {
            listeners.retain(|_, it| !it.faults.contains_key(&ListenerFault::Unreachable));
            if !listeners.is_empty() {
                self.plan.voter_listeners.record(id, listeners);
            }
        }
        Ok(())
    }

    async fn compare_voter_listeners(&self, id: BrokerId) -> Result<Vec<Unverified>, Rejection> {
        let subject = format!("the controller listener of node {id}");
        let baseline = &self.plan.voter_listeners;
        let Some(before) = baseline.of(id) else {
            let reason = "klamm could not connect to it before the roll";
            return Ok(vec![Unverified::new(Some(id), subject, reason)]);
        };
        let unlisted = |error: ClientError| {
            Rejection::unlisted(Unverified::new(Some(id), subject, error.to_string()))
        };
        let mut unverified = Vec::new();
        for (_, current) in self.probe_voters([id].into()).await.map_err(unlisted)? {
            for name in before.keys().filter(|it| self.checks_listener(it)) {
                let compared = baseline.compare_as("controller", id, &current, |it| it == name);
                unverified.extend(compared.map_err(|it| Rejection::broken(name, it))?);
            }
        }
        Ok(unverified)
    }

    /// Probes the endpoints that the quorum leader knows. It reports none before Kafka 3.9.
    async fn probe_voters(
        &self,
        ids: BTreeSet<BrokerId>,
    ) -> Result<Vec<(BrokerId, Listeners)>, ClientError> {
        let quorum = forwarder(self.admin).describe_quorum().await?;
        let voters = quorum.voters.into_iter().filter(|it| ids.contains(&it.id));
        let probes = voters.map(|voter| {
            let admin = self.admin.clone();
            async move {
                let mut listeners = Listeners::new();
                for (name, address) in voter.endpoints {
                    listeners.insert(name.to_uppercase(), probe_voter(&admin, &address).await);
                }
                (voter.id, listeners)
            }
        });
        Ok(JoinSet::from_iter(probes).join_all().await)
    }
}
