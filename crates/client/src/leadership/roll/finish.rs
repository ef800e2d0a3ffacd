//! The second half of a step: checks the new processes, and returns their leadership.

use std::pin::pin;
use std::time::Duration;

use klamm_plan::{ListenerFault, Obstacle, Plan, RollNode, RollState, View};
use klamm_protocol::BrokerId;
use tokio::time::{Instant, sleep, timeout};

use super::exit_proof::connect;
use super::run::{REPORT_INTERVAL, Run, SETTLE_INTERVAL};
use super::{RollEvent, Topics, WaitReason, listeners};
use crate::leadership::{Event, ExecuteOptions, Executor, LeadershipError, Outcome, Poller};

/// How long a listener may stay unreachable. A load balancer needs several health checks before it
/// forwards connections to a restarted broker.
const LISTENER_TIMEOUT: Duration = Duration::from_secs(60);

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Takes the restarted nodes to [`RollState::Finished`], once no repeated restart is pending.
    pub(super) async fn finish_restarted<V>(
        &mut self,
        verify: &mut impl FnMut(&RollNode) -> V,
    ) -> Result<(), LeadershipError>
    where
        V: Future<Output = Result<(), String>>,
    {
        let nodes = Vec::from_iter(self.roll.plan.in_state(RollState::Restarted).cloned());
        let Some(first) = nodes.first().map(|node| node.id) else {
            return Ok(());
        };
        let mut view = self.wait_for_start(&nodes).await?;
        if nodes.iter().any(|node| node.is_broker) {
            self.return_leadership(view, &nodes).await?;
            // Some faults appear only once the broker serves clients.
            view = self.settle(first, self.roll.options.settle).await?;
        }
        // A test of the whole cluster fails until the last node has its correction or revert.
        if self
            .roll
            .plan
            .in_state(RollState::Pending)
            .any(RollNode::is_touched)
        {
            return Ok(());
        }
        let settled_at = Instant::now();
        self.check_listeners(&view, &nodes).await?;
        self.roll.locate_brokers(&view);
        for node in &nodes {
            let verification = verify(self.node_mut(node.id));
            self.verify(node.id, verification).await?;
        }
        if settled_at.elapsed() >= SETTLE_INTERVAL {
            self.settle(first, Duration::ZERO).await?;
        }
        let now = self.unix_time_ms();
        for node in &nodes {
            let node = self.node_mut(node.id);
            (node.state, node.failure) = (RollState::Finished, None);
            node.finished_at_ms = Some(now);
        }
        self.save()?;
        let finished = nodes.iter().map(|node| RollEvent::Finished(node.id));
        finished.for_each(&mut self.notify);
        Ok(())
    }

    /// Waits until the new processes are in sync, and the cluster is stable.
    async fn wait_for_start(&mut self, nodes: &[RollNode]) -> Result<View, LeadershipError> {
        for node in nodes
            .iter()
            .filter(|it| it.is_broker && it.repeated_after_ms == 0)
        {
            self.monitor.connect(self.roll.admin, node, None);
        }
        let mut poller = Poller::new(self.roll.options.wait);
        // A controller that is shutting down closes its listener before it leaves the quorum.
        for node in nodes.iter().filter(|it| it.is_reachable && !it.is_broker) {
            while let Some(address) = self.roll.addresses.get(&node.id)
                && let Err(error) = connect(self.roll.admin, address).await
            {
                let detail = format!("failed to connect to controller {}: {error}", node.id);
                self.retry(&mut poller, WaitReason::NotInSync.at(node.id, detail))
                    .await?;
                // Its address may have changed. The quorum can be without a leader for a moment.
                let _ = self.roll.locate_voters().await;
            }
        }
        let repeated = nodes.iter().map(|node| node.repeated_after_ms).max();
        let repeated = Duration::from_millis(repeated.unwrap_or_default());
        let settle = self.roll.options.settle.saturating_add(repeated);
        let view = self.settle(nodes[0].id, settle).await?;
        for node in nodes {
            self.node_mut(node.id).repeated_after_ms = 0;
            self.monitor
                .connect(self.roll.admin, node, self.roll.addresses.get(&node.id));
        }
        Ok(view)
    }

    async fn settle(&mut self, node: BrokerId, time: Duration) -> Result<View, LeadershipError> {
        let mut poller = Poller::new(self.roll.options.wait);
        self.wait_until(&mut poller, node, Topics::Awaited, time, |_, _| Ok(()))
            .await
    }

    async fn check_listeners(
        &mut self,
        view: &View,
        nodes: &[RollNode],
    ) -> Result<(), LeadershipError> {
        let deadline = Instant::now() + self.roll.options.wait.min(LISTENER_TIMEOUT);
        for id in nodes.iter().filter(|it| it.is_broker).map(|it| it.id) {
            let unverified = loop {
                let excluded = &self.roll.options.excluded_listeners;
                let is_checked =
                    |name: &str| !excluded.iter().any(|it| it.eq_ignore_ascii_case(name));
                let compared = match listeners::probe(self.roll.admin, view, id).await {
                    Ok(current) => {
                        let baseline = &mut self.roll.plan.listeners;
                        let compared = baseline.compare(id, &current, is_checked);
                        if compared.is_ok() && baseline.of(id).is_some() {
                            baseline.record(id, current);
                        }
                        compared
                    }
                    Err(unlisted) if !unlisted.is_transient => Ok(vec![unlisted.item]),
                    Err(unlisted) => Err((
                        ListenerFault::Unreachable,
                        format!("failed to list {}", unlisted.item),
                    )),
                };
                match compared {
                    Ok(unverified) => break unverified,
                    Err((ListenerFault::Unreachable, detail)) if Instant::now() < deadline => {
                        self.report(WaitReason::Listener.at(id, detail));
                        sleep(SETTLE_INTERVAL).await;
                    }
                    Err((_, cause)) => return Err(self.fail(id, cause)),
                }
            };
            if let Some(item) = unverified.first().filter(|_| self.roll.options.strict) {
                return Err(self.fail(id, format!("not verified: {item}")));
            }
            let warnings = unverified.into_iter().map(RollEvent::Unverified);
            warnings.for_each(&mut self.notify);
        }
        Ok(())
    }

    /// Elects `nodes` where they are the preferred leaders, if their listeners work.
    async fn return_leadership(
        &mut self,
        mut view: View,
        nodes: &[RollNode],
    ) -> Result<(), LeadershipError> {
        let (first, mut left) = (nodes[0].id, self.roll.options.wait);
        loop {
            let read_at = Instant::now().into_std();
            self.check_listeners(&view, nodes).await?;
            let detail = match self.elect(view, read_at, nodes).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(detail)) => detail,
                Err(error @ LeadershipError::NotServing { broker, .. }) => {
                    return Err(self.fail(broker, error.to_string()));
                }
                Err(error) => election_error(&error),
            };
            // Only the time between the attempts counts, because paced elections can take long.
            let (started, mut poller) = (Instant::now(), Poller::new(left));
            self.retry(&mut poller, WaitReason::Election.at(first, detail))
                .await?;
            let settle = self.roll.options.settle.max(SETTLE_INTERVAL);
            let settled =
                self.wait_until(&mut poller, first, Topics::Awaited, settle, |_, _| Ok(()));
            view = settled.await?;
            left = left.saturating_sub(started.elapsed());
        }
    }

    /// The inner error says why an election must be tried again.
    async fn elect(
        &mut self,
        view: View,
        read_at: std::time::Instant,
        nodes: &[RollNode],
    ) -> Result<Result<(), String>, LeadershipError> {
        let mut plan = match plan_elections(&view, nodes) {
            Ok(plan) if !plan.moves().is_empty() => plan,
            result => return Ok(result.map(drop)),
        };
        let total = plan.moves().len();
        plan.begin_apply(&view.cluster)?;
        (self.notify)(RollEvent::Electing { done: 0, total });
        let mut executor = Executor::with_view(self.roll.admin, plan, view, read_at);
        let options = ExecuteOptions {
            pace: self.roll.options.pace,
            ..Default::default()
        };
        let result = executor.run(options, |event| {
            if let Event::Paced { done, total, .. } = event
                && done > 0
            {
                (self.notify)(RollEvent::Electing { done, total });
            }
        });
        result.await?;
        let execution = executor.finish();
        let warnings = execution
            .view
            .unverified
            .into_iter()
            .map(RollEvent::Unverified);
        warnings.for_each(&mut self.notify);
        let mut outcomes = execution.outcomes.into_iter();
        Ok(outcomes.try_for_each(|outcome| match outcome {
            Outcome::Changed | Outcome::NotNeeded => Ok(()),
            Outcome::Skipped(Obstacle::TopicDeleted) => Ok(()),
            Outcome::Skipped(obstacle) => Err(election_error(&obstacle)),
            Outcome::Failed(error) => Err(election_error(&error)),
            Outcome::Unknown | Outcome::Pending => {
                Err(election_error(&"an election was not observed"))
            }
        }))
    }

    async fn verify(
        &mut self,
        node: BrokerId,
        verification: impl Future<Output = Result<(), String>>,
    ) -> Result<(), LeadershipError> {
        let wait = self.roll.options.wait;
        let running = format!("the verification of node {node} still runs");
        let mut verification = pin!(timeout(wait, verification));
        let cause = loop {
            match timeout(REPORT_INTERVAL, &mut verification).await {
                Ok(Ok(Ok(()))) => return Ok(()),
                Ok(Ok(Err(cause))) => break cause,
                Ok(Err(_)) => break format!("{running} after {}", klamm_net::seconds(wait)),
                Err(_) => self.report(WaitReason::Verification.at(node, &running)),
            }
        };
        Err(self.fail(node, cause))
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
