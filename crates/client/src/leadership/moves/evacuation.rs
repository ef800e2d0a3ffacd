//! Drains a failed broker, so that neither a later election nor Kafka's automatic rebalancer gives
//! it a leadership.
//!
//! If a drained broker is still a preferred replica, for example after a crash of klamm, a later
//! election demotes it there.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_plan::policy::{Evidence, Rules};
use klamm_plan::{BrokerStatus, Move, Partition, PartitionId, Plan, PlanError, Unfit, View};
use tokio::time::Instant;

use super::paced::PacedWork;
use super::plan::Purpose;
use crate::leadership::admission::followers::MAX_DELAY;
use crate::leadership::admission::{DrainRecord, Policy, Terms};
use crate::leadership::read::retention::TopicConfigs;
use crate::leadership::{
    BoxFuture, Drain, ExecuteOptions, Execution, Executor, LeadershipError, ViewOptions, boxed,
    read_view,
};
use crate::{Admin, BrokerId};

/// The drain of failed brokers. It is not paced, because clients may be failing.
pub(crate) struct Evacuation {
    pub(crate) brokers: BTreeSet<BrokerId>,
    /// Whether they have just failed as leaders, so that their partitions cannot commit.
    pub(crate) has_stalled: bool,
    /// Whether to ignore lag, because the brokers will soon remove the other replicas from their
    /// ISRs.
    pub(crate) is_urgent: bool,
    /// The brokers that have not caught up as followers, although no view shows a fault.
    pub(crate) lagging: BTreeSet<BrokerId>,
    /// The brokers that may have the same fault, because their checks are unfinished.
    pub(crate) unverified: BTreeSet<BrokerId>,
    /// The command's policy, which decides which successors are unfit.
    pub(crate) policy: Policy,
}

impl Evacuation {
    /// Plans the drain of the selected partitions, except those that [need their leader](Self::kept).
    /// `latest` is the command's last view. Returns the plan with its view, or `None` if the cluster
    /// no longer has any of the brokers.
    pub(crate) async fn plan(
        &self,
        admin: &Admin,
        record: Option<&DrainRecord<'_>>,
        latest: &View,
        is_selected: impl Fn(&str, &Partition) -> bool + Send + Sync,
    ) -> Result<Option<(Plan, View)>, LeadershipError> {
        let view = self.read_view(admin, latest).await?;

        // This includes a broker that is down, because its service manager may start it again.
        let brokers = &self.brokers & &view.cluster.broker_ids();
        if brokers.is_empty() {
            return Ok(None);
        }

        let kept = self.kept(latest);
        let mut drain = Drain::of_selected(brokers, |topic, index| {
            let partition = view.cluster.partition(topic, index);
            partition.is_some_and(|partition| is_selected(topic, partition))
                && !kept.contains(&(topic.into(), index))
        });
        drain.avoided = &self.unverified & &view.cluster.broker_ids();

        let policy = Policy {
            zookeeper_topic_configs: TopicConfigs::AfterProbe,
            until: Some(Instant::now() + MAX_DELAY),
            ..self.policy.clone()
        };
        let previous = record.and_then(DrainRecord::plan);
        let refusals = record.map(DrainRecord::refusals).unwrap_or_default();
        let planning = drain.plan_with(admin, &view, previous, policy, refusals);
        let mut plan = boxed(planning).await?;
        plan.retain_moves(|change| !self.refuses_successor(change, &view, drain.unfit()));
        drop(drain);
        Ok(Some((plan, view)))
    }

    /// Whether `change` would promote an unfit replica that the table of refusals rules out.
    fn refuses_successor(&self, change: &Move, view: &View, unfit: &Unfit) -> bool {
        let successor = change.target[0];
        let Some(evidence) = unfit.evidence(&change.topic, change.partition, successor) else {
            return false;
        };

        // A leader whose followers have stalled does not work either. A broker that has failed or
        // compacted is no better than such a leader, so only a gap can be accepted.
        let partition = view.cluster.partition(&change.topic, change.partition);
        let is_failing =
            self.has_stalled || partition.is_some_and(|found| view.needs_new_leader(found));
        let rules = Rules {
            is_urgent: is_failing && evidence == Evidence::Gap,
            ..self.policy.rules.clone()
        };
        rules.refuses(evidence, successor)
    }

    /// Executes the result of [`Self::plan`], which the caller has begun and recorded.
    pub(crate) fn execute<'a>(
        &self,
        admin: &'a Admin,
        plan: Plan,
        view: View,
    ) -> BoxFuture<'a, Result<Execution, LeadershipError>> {
        let mut executor = Executor::with_view(admin, plan, view, Instant::now().into_std());
        let options = ExecuteOptions {
            batch_size: NonZeroUsize::MAX,
            leader_wait: Some(Duration::ZERO),
            recovery_wait: Duration::ZERO,
            ..Default::default()
        };
        let mut terms = Terms::default();
        if self.is_urgent {
            terms.forced = executor.view().brokers.keys().copied().collect();
        }
        Box::pin(async move {
            executor
                .execute(Purpose::Evacuate, options, terms, drop)
                .await?;
            Ok(executor.finish())
        })
    }

    /// Returns the writable partitions that a drain would make unwritable. That takes a broker
    /// which works as their leader, but would leave their ISRs as a follower.
    pub(crate) fn kept(&self, latest: &View) -> BTreeSet<PartitionId> {
        let cannot_follow = |id: &&BrokerId| {
            let Some(state) = latest.brokers.get(id) else {
                return false;
            };
            match state.status {
                BrokerStatus::Hung | BrokerStatus::Slow => !state.serves_no_follower,
                BrokerStatus::Unreachable if state.is_refusing => false,
                _ => state.stalled_behind.is_some() || self.lagging.contains(id),
            }
        };

        let brokers = self.brokers.iter().filter(cannot_follow);
        brokers.flat_map(|&id| latest.drain_blockers(id)).collect()
    }

    /// An urgent drain cannot wait for the offsets, so it keeps the faults that `latest` shows.
    async fn read_view(&self, admin: &Admin, latest: &View) -> Result<View, LeadershipError> {
        let options = if self.is_urgent {
            ViewOptions::METADATA
        } else {
            ViewOptions::default()
        };
        let mut view = read_view(admin, options).await?;
        if view.cluster.id != latest.cluster.id {
            let planned = latest.cluster.id.clone();
            let actual = view.cluster.id;
            return Err(PlanError::ForeignCluster { planned, actual }.into());
        }

        if self.is_urgent {
            for (id, fault) in latest.faulty_brokers() {
                view.brokers
                    .entry(id)
                    .and_modify(|state| state.clone_from(fault));
            }
        }
        Ok(view.for_moves())
    }
}
