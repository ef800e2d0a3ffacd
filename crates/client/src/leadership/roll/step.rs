//! The three phases of one step of a roll.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use klamm_plan::{Obstacle, Plan, RollNode, RollState, Unverified, View};
use klamm_protocol::BrokerId;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::watch::{Watch, connect};
use super::{Roll, RollEvent, Topics};
use crate::ClientError;
use crate::leadership::view::{confirm_voters, forwarder, read_broker_view};
use crate::leadership::{Executor, LeadershipError, Outcome, Poller, RollFile};

/// The pause between the checks of a cluster that is settling.
const SETTLE_INTERVAL: Duration = Duration::from_secs(1);

/// How often a restart that takes its time is reported.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// A node, and the reason why the roll cannot continue with it yet.
type Obstruction = (BrokerId, String);

/// A running [`Roll`].
pub(super) struct Run<'a, 'b, N> {
    pub(super) roll: &'a mut Roll<'b>,
    pub(super) file: &'a mut RollFile,
    pub(super) notify: N,
}

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Waits until the nodes of the next step can stop, and begins to watch them.
    pub(super) async fn wait_for_safe_stop(&mut self) -> Result<Vec<Watch>, LeadershipError> {
        let mut poller = Poller::new(self.roll.options.wait);
        loop {
            let first = self
                .roll
                .forecast()
                .first()
                .and_then(|it| it.first().copied());
            let first = first.expect("a node is pending or restarting");
            let check = |roll: &Roll<'_>, view: &View| roll.safe_step(view).map(drop);
            let view = self.wait_until(&mut poller, first, Topics::Checked, Duration::ZERO, check);
            let view = view.await?;
            match self.watch(first, &view).await {
                Ok(watches) => return Ok(watches),
                Err(obstruction) => self.retry(&mut poller, obstruction).await?,
            }
        }
    }

    async fn watch(&mut self, first: BrokerId, view: &View) -> Result<Vec<Watch>, Obstruction> {
        let unreadable = |error: &dyn std::error::Error| (first, error.to_string());
        let located = self.roll.locate_nodes(view).await;
        located.map_err(|error| unreadable(&error))?;
        let (step, mut unverified) = self.roll.safe_step(view)?;
        let nodes = self.roll.nodes().iter().filter(|it| step.contains(&it.id));
        let has_voter = nodes.clone().any(|node| node.is_controller);
        let (admin, addresses) = (self.roll.admin, &self.roll.addresses);
        let watches = nodes.map(|node| Watch::start(admin, node, addresses.get(&node.id), view));
        let watches = JoinSet::from_iter(watches).join_all().await;
        for watch in watches.iter().filter(|watch| !watch.is_connected()) {
            let subject = format!("that the process of node {} ends", watch.node);
            let reason = "klamm cannot connect to it, and only sees it leave the cluster";
            let item = Unverified::new(Some(watch.node), subject, reason);
            if self.roll.options.strict {
                return Err((watch.node, format!("not verified: {item}")));
            }
            unverified.push(item);
        }
        // The view and the connections took time, during which another node may have failed.
        let latest = read_broker_view(self.roll.admin, false, Some(view)).await;
        let latest = latest.map_err(|error| unreadable(&error))?;
        if let Some(finding) = latest.regression(view, &BTreeSet::new()) {
            return Err((first, finding.to_string()));
        }
        if has_voter {
            let quorum = confirm_voters(&forwarder(admin)).await;
            let mut quorum = (quorum.map_err(|error| unreadable(&error))?).unwrap_or_default();
            quorum.caught_up.retain(|id| !step.contains(id));
            let cannot_stop = |finding| (first, format!("node {first} cannot stop: {finding}"));
            quorum.require_majority().map_err(cannot_stop)?;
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
        F: Future<Output = Result<(), String>> + Send + 'static,
    {
        let (wait, now) = (self.roll.options.wait, SystemTime::UNIX_EPOCH.elapsed());
        let now = u64::try_from(now.unwrap_or_default().as_millis()).unwrap_or(u64::MAX);
        for watch in &watches {
            let node = self.node_mut(watch.node);
            // An earlier command that has not stopped the node within the limit never will.
            let is_outstanding = |at: &u64| Duration::from_millis(now.abs_diff(*at)) < wait;
            let first = node.requested_at_ms.filter(is_outstanding).unwrap_or(now);
            (node.requested_at_ms, node.repeated_after_ms) = (Some(first), now.abs_diff(first));
            (node.state, node.is_reachable) = (RollState::Restarting, watch.is_connected());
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
                }
                Ok(Some(Ok((node, Err(cause))))) => {
                    result = result.and(Err(LeadershipError::Roll { node, cause }));
                }
                Ok(Some(Err(_))) => return Err(ClientError::Stopped.into()),
                Err(_) => {
                    let reason = "the restart command has not returned, or the node still runs";
                    (self.notify)(RollEvent::Waiting(reason.to_owned()));
                }
            }
        }
    }

    /// Waits until the restarted nodes are in sync and the cluster is stable, and returns their
    /// leadership.
    pub(super) async fn finish_restarted(&mut self) -> Result<(), LeadershipError> {
        let nodes = Vec::from_iter(self.roll.plan.in_state(RollState::Restarted).cloned());
        let Some(first) = nodes.first().map(|node| node.id) else {
            return Ok(());
        };
        let mut poller = Poller::new(self.roll.options.wait);
        // A controller that is shutting down closes its listener before it leaves the quorum.
        for node in nodes.iter().filter(|it| it.is_reachable && !it.is_broker) {
            while let Some(address) = self.roll.addresses.get(&node.id)
                && let Err(error) = connect(address).await
            {
                let reason = format!("failed to connect to controller {}: {error}", node.id);
                self.retry(&mut poller, (node.id, reason)).await?;
            }
        }
        let repeated = nodes.iter().map(|node| node.repeated_after_ms).max();
        let repeated = Duration::from_millis(repeated.unwrap_or_default());
        let settle = self.roll.options.settle.saturating_add(repeated);
        let are_in_sync = |_: &Roll<'_>, view: &View| {
            let lag = nodes.iter().find_map(|it| Some((it.id, it.lag(view)?)));
            lag.map_or(Ok(()), Err)
        };
        loop {
            let view = self.wait_until(&mut poller, first, Topics::Awaited, settle, are_in_sync);
            let view = view.await?;
            match self.return_leadership(view, &nodes).await {
                Ok(()) => break,
                Err(reason) => self.retry(&mut poller, (first, reason)).await?,
            }
        }
        for node in &nodes {
            self.node_mut(node.id).state = RollState::Finished;
        }
        self.save()?;
        let finished = nodes.iter().map(|node| RollEvent::Finished(node.id));
        finished.for_each(&mut self.notify);
        Ok(())
    }

    /// Elects `nodes` where they are the preferred leaders.
    async fn return_leadership(&self, view: View, nodes: &[RollNode]) -> Result<(), String> {
        let mut plan = plan_elections(&view, nodes)?;
        if plan.moves().is_empty() {
            return Ok(());
        }
        plan.begin_apply(&view.cluster)
            .map_err(|it| election_error(&it))?;
        let read_at = std::time::Instant::now();
        let mut executor = Executor::with_view(self.roll.admin, plan, view, read_at);
        let result = executor.run(Default::default(), |_| {}).await;
        result.map_err(|error| election_error(&error))?;
        let mut outcomes = executor.finish().outcomes.into_iter();
        outcomes.try_for_each(|outcome| match outcome {
            Outcome::Changed | Outcome::NotNeeded => Ok(()),
            Outcome::Skipped(Obstacle::TopicDeleted) => Ok(()),
            Outcome::Skipped(obstacle) => Err(election_error(&obstacle)),
            Outcome::Failed(error) => Err(election_error(&error)),
            Outcome::Unknown | Outcome::Pending => {
                Err(election_error(&"an election was not observed"))
            }
        })
    }

    /// Returns the view once `check` has passed for `settle` without the cluster getting worse.
    /// After a failure, it must pass for at least the roll's settling time.
    async fn wait_until(
        &mut self,
        poller: &mut Poller,
        node: BrokerId,
        topics: Topics,
        mut settle: Duration,
        check: impl Fn(&Roll<'_>, &View) -> Result<(), Obstruction>,
    ) -> Result<View, LeadershipError> {
        let mut passing: Option<(Instant, View)> = None;
        loop {
            let earlier = passing.take();
            let view = self.roll.read(topics).await;
            let checked = view.map_err(|it| (node, it.to_string())).and_then(|view| {
                check(self.roll, &view)?;
                let earlier = earlier.as_ref().map(|(_, view)| view);
                match earlier.and_then(|earlier| view.regression(earlier, &BTreeSet::new())) {
                    Some(finding) => Err((node, finding.to_string())),
                    None => Ok(view),
                }
            });
            match checked {
                Ok(view) => {
                    let since = earlier.map_or_else(Instant::now, |(since, _)| since);
                    let left = settle.saturating_sub(since.elapsed());
                    if left.is_zero() {
                        return Ok(view);
                    }
                    passing = Some((since, view));
                    let left_s = klamm_net::seconds(left);
                    let reason = format!("the cluster must be stable for another {left_s}");
                    (self.notify)(RollEvent::Waiting(reason));
                    sleep(left.min(SETTLE_INTERVAL)).await;
                }
                Err(obstruction) => {
                    settle = settle.max(self.roll.options.settle);
                    self.retry(poller, obstruction).await?;
                }
            }
        }
    }

    /// Reports an obstruction and pauses, or ends the roll if the wait has expired.
    async fn retry(
        &mut self,
        poller: &mut Poller,
        (node, reason): Obstruction,
    ) -> Result<(), LeadershipError> {
        (self.notify)(RollEvent::Waiting(reason.clone()));
        if poller.tick().await {
            return Ok(());
        }
        let waited = klamm_net::seconds(self.roll.options.wait);
        let cause = format!("after {waited}, {reason}");
        Err(LeadershipError::Roll { node, cause })
    }

    pub(super) fn save(&mut self) -> Result<(), LeadershipError> {
        (self.file.save(&self.roll.plan)).map_err(LeadershipError::Journal)
    }

    fn node_mut(&mut self, id: BrokerId) -> &mut RollNode {
        let node = self.roll.plan.nodes.iter_mut().find(|node| node.id == id);
        node.expect("a step has only planned nodes")
    }
}

impl Roll<'_> {
    /// Returns the next step and the evidence that it lacks, if its nodes run and can stop now.
    fn safe_step(&self, view: &View) -> Result<(BTreeSet<BrokerId>, Vec<Unverified>), Obstruction> {
        let step = (self.plan).next_step(view, self.active_controller, self.options.parallel);
        if let Some(obstruction) = self.plan.obstacle(&step, view, &self.view) {
            return Err(obstruction);
        }
        let first = *step.first().expect("a node is pending or restarting");
        let assessment = view.check_stop(&step);
        if let Some((_, finding)) = assessment.problems.first() {
            return Err((first, format!("node {first} cannot stop: {finding}")));
        }
        match assessment.unverified.first() {
            Some(item) if self.options.strict => Err((first, format!("not verified: {item}"))),
            _ => Ok((step, assessment.unverified)),
        }
    }
}

/// Plans the preferred leader elections of the restarted `nodes`, or says why they must wait.
fn plan_elections(view: &View, nodes: &[RollNode]) -> Result<Plan, String> {
    let displaced = view.cluster.partitions().filter(|(_, _, partition)| {
        let is_restarted = |id| nodes.iter().any(|node| node.id == id);
        partition.preferred_leader().is_some_and(is_restarted)
            && partition.leader.is_some()
            && !partition.is_led_by_preferred()
            && !partition.reassigning
    });
    let displaced = displaced.map(|(name, _, partition)| (name.as_str(), partition.index));
    let plan = klamm_plan::elect(&view.cluster, displaced).map_err(|it| election_error(&it))?;
    // An election would discard the `acks=1` records that the new leader lacks.
    let is_lagging = |id: &BrokerId| view.brokers.get(id).is_some_and(|it| it.is_lagging);
    let lagging = nodes.iter().map(|node| node.id).find(is_lagging);
    match lagging.filter(|_| !plan.moves().is_empty()) {
        Some(id) => Err(format!("broker {id} is over a second behind its leaders")),
        None => Ok(plan),
    }
}

fn election_error(cause: &dyn std::fmt::Display) -> String {
    format!("failed to return leadership: {cause}")
}

#[cfg(test)]
mod tests {
    use klamm_plan::{Cluster, Partition, RollPlan, Topic};

    use super::*;

    #[test]
    fn restarted_broker_is_not_elected_while_it_lags() {
        let (one, two) = (BrokerId(1), BrokerId(2));
        let elections = |leader, lagging| {
            let mut cluster = Cluster::new("test");
            cluster.brokers.extend([(one, None), (two, None)]);
            let mut partition = Partition::new(0, vec![one, two]);
            partition.leader = Some(leader);
            (cluster.topics).insert("t".into(), Topic::new(None, vec![partition]));
            let mut view = View::new(cluster);
            view.brokers.get_mut(&lagging).unwrap().is_lagging = true;
            let roll = RollPlan::new(&view, &[one].into(), false, None).unwrap();
            plan_elections(&view, &roll.nodes).map(|plan| plan.moves().len())
        };
        let reason = "broker 1 is over a second behind its leaders";
        assert_eq!(elections(two, one), Err(reason.to_owned()));
        assert_eq!(
            elections(two, two),
            Ok(1),
            "the restarted broker should be elected if only another broker lags"
        );
        assert_eq!(
            elections(one, one),
            Ok(0),
            "a lagging broker that is already the leader should need no election"
        );
    }
}
