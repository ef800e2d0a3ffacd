//! The first half of a step: waits until its nodes can stop, and restarts them.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{Finding, RollNode, RollState, Unverified, View};
use klamm_protocol::BrokerId;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::exit_proof::Watch;
use super::rivals::QUIET_PERIODS;
use super::run::{REPORT_INTERVAL, Run};
use super::{RestartError, Roll, RollEvent, RollWait, Topics, WaitReason};
use crate::ClientError;
use crate::leadership::read::view::{confirm_voters, forwarder, read_broker_view};
use crate::leadership::{LeadershipError, Poller};

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Returns a node that is to be restarted again and is down. Other nodes may be unable to
    /// finish without it.
    pub(super) async fn find_repair(&mut self) -> Result<Option<Watch>, LeadershipError> {
        let roll = &*self.roll;
        if !roll
            .plan
            .in_state(RollState::Pending)
            .any(RollNode::is_touched)
        {
            return Ok(None);
        }
        let view = roll.read(Topics::Checked).await?;
        Ok(match roll.plan.next_repair(&view) {
            Some(node) => {
                Some(Watch::start(roll.admin, node, roll.addresses.get(&node.id), &view).await)
            }
            None => None,
        })
    }

    /// Waits until the nodes of the next step can stop, and begins to watch them.
    pub(super) async fn wait_for_safe_stop(&mut self) -> Result<Vec<Watch>, LeadershipError> {
        let mut poller = Poller::new(self.roll.options.wait);
        let first = self
            .roll
            .forecast()
            .first()
            .and_then(|it| it.first().copied());
        let first = first.expect("a node is pending or restarting");
        loop {
            let check = |roll: &Roll<'_>, view: &View| roll.safe_step(view).map(drop);
            let view = self.wait_until(&mut poller, first, Topics::Checked, Duration::ZERO, check);
            let mut view = view.await?;
            if let Some(left) = self.rivals.remaining(self.roll.options.settle) {
                let left = klamm_net::seconds(left);
                let detail = format!("no node may restart and no leader change for another {left}");
                self.report(WaitReason::OtherRoll.at(first, detail));
                if poller.tick().await {
                    continue;
                }
                // Leader changes alone must not fail the roll, so only a restart counts now.
                let quiet = self.roll.options.settle.saturating_mul(QUIET_PERIODS);
                view = self
                    .wait_until(&mut poller, first, Topics::Checked, quiet, check)
                    .await?;
            }
            match self.watch(first, &view).await {
                Ok(watches) => return Ok(watches),
                Err(wait) => self.retry(&mut poller, wait).await?,
            }
        }
    }

    async fn watch(&mut self, first: BrokerId, view: &View) -> Result<Vec<Watch>, RollWait> {
        let unreadable = |error: &dyn std::error::Error| WaitReason::Unreadable.at(first, error);
        let located = self.roll.locate_nodes(view).await;
        located.map_err(|error| unreadable(&error))?;
        let (step, mut unverified) = self.roll.safe_step(view)?;
        unverified.extend(
            self.roll
                .record_listeners(view, |id| step.contains(&id))
                .await,
        );
        let nodes = self.roll.nodes().iter().filter(|it| step.contains(&it.id));
        let has_voter = nodes.clone().any(|node| node.is_controller);
        let (admin, addresses) = (self.roll.admin, &self.roll.addresses);
        let watches = nodes.map(|node| Watch::start(admin, node, addresses.get(&node.id), view));
        let watches = JoinSet::from_iter(watches).join_all().await;
        for watch in watches.iter().filter(|watch| !watch.is_connected()) {
            let subject = format!("that the process of node {} ends", watch.node);
            let reason = "klamm cannot connect to it, and only sees it leave the cluster";
            unverified.push(Unverified::new(Some(watch.node), subject, reason));
        }
        self.roll.require_evidence(first, &unverified)?;
        // The view and the connections took time, during which another node may have failed.
        let latest = read_broker_view(self.roll.admin, false, Some(view)).await;
        let latest = latest.map_err(|error| unreadable(&error))?;
        if let Some(finding) = latest.regression(view, &BTreeSet::new()) {
            return Err(WaitReason::Degraded.at(first, finding));
        }
        if has_voter {
            let quorum = confirm_voters(&forwarder(admin)).await;
            let mut quorum = (quorum.map_err(|error| unreadable(&error))?).unwrap_or_default();
            quorum.caught_up.retain(|id| !step.contains(id));
            quorum
                .require_majority()
                .map_err(|it| cannot_stop(first, &it))?;
        }
        let warnings = unverified.into_iter().map(RollEvent::Unverified);
        warnings.for_each(&mut self.notify);
        Ok(watches)
    }

    /// Restarts the watched nodes together. A failure is returned once all commands have ended.
    pub(super) async fn restart<F>(
        &mut self,
        watches: Vec<Watch>,
        restart: &mut impl FnMut(&RollNode) -> F,
    ) -> Result<(), LeadershipError>
    where
        F: Future<Output = Result<(), RestartError>> + Send + 'static,
    {
        let (wait, now) = (self.roll.options.wait, self.unix_time_ms());
        for watch in &watches {
            let node = self.node_mut(watch.node);
            // An earlier command that has not stopped the node within the limit never will.
            let is_outstanding = |at: &u64| Duration::from_millis(now.abs_diff(*at)) < wait;
            let is_interrupted = node.state == RollState::Restarting;
            let first = node
                .requested_at_ms
                .filter(|at| is_interrupted && is_outstanding(at));
            let first = first.unwrap_or(now);
            (node.requested_at_ms, node.repeated_after_ms) = (Some(first), now.abs_diff(first));
            (node.state, node.failure) = (RollState::Restarting, None);
            node.is_reachable |= watch.is_connected();
        }
        self.save()?;
        let step = watches.iter().map(|watch| watch.node);
        (self.notify)(RollEvent::Restarting(step.collect()));
        let mut restarts = JoinSet::new();
        for watch in watches {
            let (id, admin) = (watch.node, forwarder(self.roll.admin));
            let command = restart(self.node_mut(id));
            restarts.spawn(async move { (id, watch.supervise(command, admin, wait).await) });
        }
        let mut result = Ok(());
        loop {
            match timeout(REPORT_INTERVAL, restarts.join_next()).await {
                Ok(None) => return result,
                Ok(Some(Ok((id, Ok(stop))))) => {
                    let node = self.node_mut(id);
                    node.state = RollState::Restarted;
                    if !stop.is_after_command {
                        node.repeated_after_ms = 0;
                    }
                    result = result.and(self.save());
                    (self.notify)(RollEvent::Restarted(id));
                    if let Some(cause) = stop.disconnect {
                        let cause = format!("{cause}, but the node has stopped, as in a reboot");
                        result = result.and(Err(self.fail(id, cause)));
                    }
                }
                Ok(Some(Ok((node, Err(cause))))) => {
                    result = result.and(Err(self.fail(node, cause)));
                }
                Ok(Some(Err(_))) => return Err(ClientError::Stopped.into()),
                Err(_) => {
                    let reason = "the restart command has not returned, or the node still runs";
                    let node = self.roll.plan.in_state(RollState::Restarting).next();
                    let node = node.expect("a restart is running").id;
                    self.report(WaitReason::Restart.at(node, reason));
                }
            }
        }
    }
}

impl Roll<'_> {
    /// Returns the next step and the evidence that it lacks, if its nodes run and can stop now.
    fn safe_step(&self, view: &View) -> Result<(BTreeSet<BrokerId>, Vec<Unverified>), RollWait> {
        let step = (self.plan).next_step(view, self.active_controller, self.options.parallel);
        if let Some((node, detail)) = self.plan.obstacle(&step, view, &self.view) {
            return Err(WaitReason::UnsafeStop.at(node, detail));
        }
        let first = *step.first().expect("a node is pending or restarting");
        let assessment = view.check_stop(&step);
        if let Some((_, finding)) = assessment.problems.first() {
            return Err(cannot_stop(first, finding));
        }
        self.require_evidence(first, &assessment.unverified)?;
        Ok((step, assessment.unverified))
    }

    /// Fails in a strict roll if evidence is missing. A node that is to be restarted again is
    /// exempt, because its fault may be the cause.
    fn require_evidence(&self, node: BrokerId, unverified: &[Unverified]) -> Result<(), RollWait> {
        let repeated = self
            .plan
            .in_state(RollState::Pending)
            .filter(|it| it.is_touched());
        let counts = |item: &&Unverified| repeated.clone().all(|it| item.broker != Some(it.id));
        match unverified
            .iter()
            .find(counts)
            .filter(|_| self.options.strict)
        {
            Some(item) => Err(WaitReason::Unverified.at(node, format!("not verified: {item}"))),
            None => Ok(()),
        }
    }
}

fn cannot_stop(node: BrokerId, finding: &Finding) -> RollWait {
    WaitReason::UnsafeStop.at(node, format!("node {node} cannot stop: {finding}"))
}
