//! Runs the [trial](crate::leadership::admission) of a restarted broker. Unlike other commands, a
//! roll also tests a broker that already leads, and waits for idle and silent partitions.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{PartitionId, Plan, RollNode, RollPhase, Unverified, View};
use klamm_protocol::BrokerId;

use super::execute::Setback;
use super::run::Run;
use super::{Roll, RollEvent, StopCause, WaitReason};
use crate::TopicPartition;
use crate::leadership::admission::{
    Supervisor, Traffic, TrafficWatch, Trial, Verdict, choose_partition,
};

/// The limits of the search for a partition that is being written.
const MIN_SEARCH: Duration = Duration::from_millis(500);
const MAX_SEARCH: Duration = Duration::from_secs(3);

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Begins to watch the traffic of the restarted brokers, which have just been found in sync.
    pub(super) fn watch_traffic(&mut self) {
        let roll = &*self.roll;
        if roll.options.is_hurried() {
            return;
        }
        for id in roll.select(|it| it.is_broker && it.phase() == RollPhase::Starting) {
            let start = || roll.start_traffic_watch(&self.view, id);
            self.traffic.entry(id).or_insert_with(start);
        }
    }

    /// Fails if broker `id` cannot lead, and reports a trial without a result.
    pub(super) async fn run_trial(&mut self, view: View, id: BrokerId) -> Result<(), Setback> {
        // If an earlier run has left this state, a trial would make another partition unwritable.
        if let Some(evidence) = self.roll.plan.missing_follower(id, &view) {
            return Err(Setback::Retry(evidence));
        }
        if self.roll.is_drained_elsewhere(id) {
            let subject = format!("that broker {id} works as a leader");
            let reason = "it was drained outside this roll, so restore that drain and test it";
            return Ok(self.warn_or_stop(id, vec![Unverified::new(Some(id), subject, reason)])?);
        }
        // An idle partition takes long to test, and a bad change shows on the first broker.
        let tests_idle = !self.has_tested_change || self.node_mut(id).failure.is_some();
        let verdict = match self.prepare_trial(&view, id, tests_idle).await {
            Ok(trial) => self.try_leader(&view, &trial, tests_idle).await?,
            Err(reason) => Verdict::Untested(reason),
        };
        match verdict {
            Verdict::Passed => {
                self.require_followers_back(id).await?;
                self.has_tested_change = true;
            }
            Verdict::Untested(reason) => {
                let subject = format!("that followers can fetch from broker {id}");
                let note = Unverified::new(Some(id), subject, reason);
                self.emit(RollEvent::Inconclusive(note));
            }
            Verdict::NotReplicating(evidence) => {
                return Err(self.fail(id, StopCause::NotReplicating, evidence).into());
            }
            Verdict::NotWritten(evidence) => {
                return Err(self.fail(id, StopCause::NotWritten, evidence).into());
            }
            // A deleted topic or a network fault explains this once. The broker has responded since.
            Verdict::NotLeading(cause) if self.silent_leaders.contains(&id) => {
                return Err(self.fail(id, StopCause::NodeFailed, cause).into());
            }
            Verdict::NotLeading(cause) => {
                self.silent_leaders.insert(id);
                return Err(Setback::Retry(cause));
            }
            Verdict::FollowerFailed(cause) => {
                return Err(Setback::Retry(cause));
            }
        }
        Ok(())
    }

    /// A trial tests only the in-sync followers, but an earlier failure of broker `id` may have
    /// removed from the ISR the very follower that cannot fetch from it.
    async fn require_followers_back(&mut self, id: BrokerId) -> Result<(), Setback> {
        if self.roll.plan.node(id).is_some_and(is_suspect) {
            self.settle(id, Duration::ZERO).await?;
            if let Some(evidence) = self.roll.plan.missing_follower(id, &self.view) {
                return Err(Setback::Retry(evidence));
            }
        }
        Ok(())
    }

    async fn prepare_trial(
        &mut self,
        view: &View,
        id: BrokerId,
        tests_idle: bool,
    ) -> Result<Trial, &'static str> {
        let steady = self.steady_partitions(view, id).await;
        let admin = self.roll.admin;
        let candidates = self.roll.partitions_of(view, id);
        let timeout = self.roll.options.settle.clamp(MIN_SEARCH, MAX_SEARCH);
        match choose_partition(admin, view, id, candidates, &steady, timeout).await? {
            (_, Traffic::Idle) if !tests_idle => Err("its partitions are idle"),
            (name, traffic) => Trial::new(admin, view, id, name, traffic).await,
        }
    }

    /// This takes time only for a repeated trial, or if the watch during the settling has failed.
    async fn steady_partitions(&mut self, view: &View, id: BrokerId) -> BTreeSet<TopicPartition> {
        if self.roll.options.is_hurried() {
            return BTreeSet::new();
        }
        if let Some(watch) = self.traffic.remove(&id)
            && let Some(steady) = watch.finish().await
        {
            return steady;
        }
        let watch = self.roll.start_traffic_watch(view, id);
        watch.finish().await.unwrap_or_default()
    }

    async fn try_leader(
        &mut self,
        view: &View,
        trial: &Trial,
        tests_idle: bool,
    ) -> Result<Verdict, Setback> {
        if trial.before.leader != Some(trial.broker()) {
            // The executor ends with a view of the whole cluster, which can outlast the ISR.
            let partition = (trial.name.topic.clone(), trial.before.index);
            tokio::select! {
                biased;
                () = trial.wait_until_elected() => {}
                result = self.return_partition(trial.broker(), &partition) => result?,
            }
        }
        let min_duration = match tests_idle {
            true => self.roll.options.shorten(trial.isr_hold()),
            false => Duration::ZERO,
        };
        let mut supervisor = RollSupervisor { run: self, view };
        let verdict = trial.run(min_duration, &mut supervisor).await;
        self.has_tested_change |= tests_idle && matches!(verdict, Verdict::Untested(_));
        Ok(verdict)
    }
}

impl Roll<'_> {
    /// Whether another plan has drained a broker since the roll stopped for its repair.
    fn is_drained_elsewhere(&self, id: BrokerId) -> bool {
        let view = self.latest_view();
        let lists = view.cluster.partitions().map(|(.., it)| &it.replicas);
        let mut lists = lists
            .filter(|it| it.len() > 1 && it.contains(&id))
            .peekable();
        self.plan
            .node(id)
            .is_some_and(|it| !it.led_nothing && is_suspect(it))
            && lists.peek().is_some()
            && lists.all(|it| it.ends_with(&[id]))
            && self.partitions_of(view, id).is_empty()
    }

    fn start_traffic_watch(&self, view: &View, id: BrokerId) -> TrafficWatch {
        TrafficWatch::start(self.admin, view, id, self.partitions_of(view, id))
    }

    /// Returns the partitions that broker `id` leads or is to lead.
    pub(super) fn partitions_of(&self, view: &View, id: BrokerId) -> Vec<TopicPartition> {
        let moves = self.plan.drain().into_iter().flat_map(Plan::moves);
        let drained: BTreeSet<PartitionId> = moves
            .filter(|it| it.original[0] == id)
            .map(|it| (it.topic.clone(), it.partition))
            .collect();
        let own = view.cluster.partitions().filter(|&(name, _, it)| {
            [it.leader, it.preferred_leader()].contains(&Some(id))
                || drained.contains(&(name.clone(), it.index))
        });
        Vec::from_iter(own.map(|(name, _, it)| TopicPartition::new(name.clone(), it.index)))
    }
}

/// Whether a node has failed, or has needed another restart.
fn is_suspect(node: &RollNode) -> bool {
    node.failure.is_some() || node.is_repeated()
}

struct RollSupervisor<'s, R> {
    run: &'s mut R,
    view: &'s View,
}

impl<N: FnMut(RollEvent)> Supervisor for RollSupervisor<'_, Run<'_, '_, N>> {
    async fn take_back(&mut self, trial: &Trial, successor: BrokerId) -> bool {
        // If this fails, the drain of the whole broker tries again, and reports why.
        let works = |it| it == successor;
        let moved = (self.run).take_back(self.view, trial.broker(), &trial.name, works);
        moved.await.is_ok()
    }

    fn report_wait(&mut self, trial: &Trial) {
        let (id, name) = (trial.broker(), &trial.name);
        let detail = format!("testing whether followers fetch {name} from broker {id}");
        self.run.report(WaitReason::Trial.at(id, detail));
    }
}
