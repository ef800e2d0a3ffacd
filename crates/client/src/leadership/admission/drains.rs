//! The drains that an election or a roll makes on its own. A failed broker is drained, so that
//! neither a later election nor Kafka's automatic rebalancer gives it a leadership.
//!
//! If a drained broker is still a preferred replica, for example after a crash of klamm, a later
//! election demotes it there.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::time::{Duration, SystemTime};

use klamm_plan::{
    BrokerStatus, Cluster, DrainReason, Partition, PartitionId, Plan, PlanError, Refusals,
    RollPlan, View,
};
use tokio::time::{Instant, timeout};

use super::{Policy, Role, Strictness, Terms, compare, incoming, logs};
use crate::leadership::{
    BoxFuture, ExecuteOptions, Execution, Executor, LeadershipError, PlanFile, RollFile,
    ViewOptions, read_view,
};
use crate::{Admin, BrokerId, TopicPartition};

/// How long the drain of a failed broker waits for the logs of its successors.
const MAX_LOG_COMPARISON: Duration = Duration::from_secs(1);

/// The file in which a command records its drains, each before its first request.
pub(crate) enum DrainRecord<'a> {
    Election(&'a mut PlanFile),
    Roll(&'a mut RollPlan, &'a mut RollFile),
}

impl DrainRecord<'_> {
    pub(crate) fn plan(&self) -> Option<&Plan> {
        match self {
            Self::Election(file) => file.plan(),
            Self::Roll(roll, _) => roll.drain(),
        }
    }

    /// Whether `broker` has been refused because it deletes records.
    fn has_refusal(&self, broker: BrokerId) -> bool {
        match self {
            Self::Election(file) => file.plan().is_some_and(|it| it.refusals().contains(broker)),
            Self::Roll(roll, _) => roll.refusals.contains(broker),
        }
    }

    /// Returns the partitions of the drains that no restore has begun to undo.
    pub(crate) fn listed(&self) -> BTreeSet<PartitionId> {
        let moves = self.plan().filter(|it| !it.is_restore()).map(Plan::moves);
        let moves = moves.into_iter().flatten();
        moves.map(|it| (it.topic.clone(), it.partition)).collect()
    }

    /// Records and returns a drain of the selected partitions.
    pub(crate) fn begin(
        &mut self,
        cluster: &Cluster,
        brokers: &BTreeSet<BrokerId>,
        reason: DrainReason,
        is_selected: impl Fn(&str, i32) -> bool,
    ) -> Result<Plan, LeadershipError> {
        let (drain, record) =
            Plan::record_drain(self.plan(), cluster, brokers, reason, is_selected)?;
        self.save(record)?;
        Ok(drain)
    }

    /// Forgets the drains since the record was `earlier`. They must have been undone.
    pub(crate) fn reset(
        &mut self,
        earlier: Option<Plan>,
        cluster: &Cluster,
    ) -> Result<(), LeadershipError> {
        match earlier {
            _ if earlier.as_ref() == self.plan() => Ok(()),
            Some(plan) => self.save(plan),
            None => self.save(klamm_plan::elect(cluster, [])?),
        }
    }

    /// Stores the refusals of an election in its plan.
    pub(crate) fn save_refusals(
        &mut self,
        refusals: Refusals,
        cluster: &Cluster,
    ) -> Result<(), LeadershipError> {
        let mut plan = match self.plan() {
            Some(plan) => plan.clone(),
            None => klamm_plan::elect(cluster, [])?,
        };
        plan.set_refusals(refusals);
        self.save(plan)
    }

    fn save(&mut self, plan: Plan) -> Result<(), LeadershipError> {
        let saved = match self {
            Self::Election(file) => file.save(&plan),
            Self::Roll(roll, file) => {
                roll.set_drain(plan);
                file.save(roll)
            }
        };
        saved.map_err(LeadershipError::Journal)
    }
}

/// The drain of failed brokers. It is not paced, because clients may be failing.
pub(crate) struct Evacuation {
    pub(crate) brokers: BTreeSet<BrokerId>,
    pub(crate) reason: DrainReason,
    /// Whether to ignore lag, because the brokers will soon remove the other replicas from their
    /// ISRs.
    pub(crate) is_urgent: bool,
    /// The brokers that have not caught up as followers, although no view shows a fault.
    pub(crate) lagging: BTreeSet<BrokerId>,
    pub(crate) clock: fn() -> SystemTime,
}

impl Evacuation {
    /// Drains the selected partitions, except those that [need their leader](Self::kept). `latest`
    /// is the command's last view. Returns `None` if the cluster no longer has any of the brokers.
    pub(crate) async fn run(
        &self,
        admin: &Admin,
        mut record: DrainRecord<'_>,
        latest: &View,
        is_selected: impl Fn(&str, &Partition) -> bool,
    ) -> Result<Option<Execution>, LeadershipError> {
        let view = self.read_view(admin, latest).await?;
        // This includes a broker that is down, because its service manager may start it again.
        let brokers = &self.brokers & &view.cluster.broker_ids();
        if brokers.is_empty() {
            return Ok(None);
        }
        let kept = self.kept(latest);
        // A broker that has failed earlier, or has been refused, is no better as the leader.
        let mut failed = record.plan().map(Plan::failed_leaders).unwrap_or_default();
        failed.extend(view.brokers.keys().filter(|&&id| record.has_refusal(id)));
        let cluster = &with_fit_successors(admin, &view, &brokers, &failed, self.clock).await;
        let falls_to_failed = |it: &Partition| {
            let mut successors = it.isr.iter().filter(|id| !brokers.contains(id)).peekable();
            it.leader.is_some_and(|id| brokers.contains(&id))
                && successors.peek().is_some()
                && successors.all(|id| failed.contains(id))
        };
        let plan = record.begin(cluster, &brokers, self.reason, |topic, index| {
            let partition = cluster.partition(topic, index);
            partition.is_some_and(|it| is_selected(topic, it) && !falls_to_failed(it))
                && !kept.contains(&(topic.into(), index))
        })?;
        let executor = Executor::with_view(admin, plan, view, Instant::now().into_std());
        self.execute(executor).await.map(Some)
    }

    fn execute<'a>(
        &self,
        mut executor: Executor<'a>,
    ) -> BoxFuture<'a, Result<Execution, LeadershipError>> {
        let options = ExecuteOptions {
            batch_size: NonZeroUsize::MAX,
            leader_wait: (!self.is_urgent).then_some(Duration::ZERO),
            recovery_wait: Duration::ZERO,
            ..Default::default()
        };
        let terms = Terms {
            is_take_back: true,
            ..Default::default()
        };
        Box::pin(async move {
            executor.run_with(options, terms, |_| {}).await?;
            Ok(executor.finish())
        })
    }

    /// Returns the writable partitions that a drain would make unwritable. That takes a broker
    /// which works as their leader, but would leave their ISRs as a follower.
    pub(crate) fn kept(&self, latest: &View) -> BTreeSet<PartitionId> {
        let cannot_follow = |id: &&BrokerId| {
            latest.brokers.get(id).is_some_and(|it| match it.status {
                BrokerStatus::Hung | BrokerStatus::Slow => !it.serves_no_follower,
                BrokerStatus::Unreachable if it.is_refusing => false,
                _ => it.stalled_behind.is_some() || self.lagging.contains(id),
            })
        };
        let brokers = self.brokers.iter().filter(cannot_follow);
        brokers.flat_map(|&id| latest.drain_blockers(id)).collect()
    }

    /// An urgent drain cannot wait for the offsets, so it keeps the faults that `latest` shows.
    async fn read_view(&self, admin: &Admin, latest: &View) -> Result<View, LeadershipError> {
        let mut view = match self.is_urgent {
            true => read_view(admin, ViewOptions::METADATA).await?,
            false => read_view(admin, ViewOptions::default()).await?,
        };
        if view.cluster.id != latest.cluster.id {
            let (planned, actual) = (latest.cluster.id.clone(), view.cluster.id);
            return Err(PlanError::ForeignCluster { planned, actual }.into());
        }
        for (id, fault) in latest.faulty_brokers() {
            if self.is_urgent {
                view.brokers.entry(id).and_modify(|it| it.clone_from(fault));
            }
        }
        Ok(view.for_moves())
    }
}

/// Returns the cluster for which the drain of `brokers` is planned. Where a partition has a better
/// successor, its ISR lacks the followers that have `failed`, and those that would delete records.
async fn with_fit_successors(
    admin: &Admin,
    view: &View,
    brokers: &BTreeSet<BrokerId>,
    failed: &BTreeSet<BrokerId>,
    clock: fn() -> SystemTime,
) -> Cluster {
    let mut led = Vec::from_iter(view.cluster.partitions());
    led.retain(|(.., it)| it.leader.is_some_and(|id| brokers.contains(&id)) && it.isr.len() > 2);
    let elections = led.iter().flat_map(|&(name, _, it)| {
        let followers = it.isr.iter().copied().filter(|id| !brokers.contains(id));
        followers.map(|id| (TopicPartition::new(name.clone(), it.index), id))
    });
    let incoming = incoming(view, elections);
    let policy = Policy::at(Strictness::Override, clock);
    let comparison = Box::pin(compare(admin, view, &incoming, &policy, Role::Leader)).await;
    let mut deleting = BTreeSet::from_iter(comparison.deleting.into_keys());

    let reports = timeout(
        MAX_LOG_COMPARISON,
        logs::read_gaps(admin, view, &incoming, &policy),
    );
    for (broker, report) in reports.await.unwrap_or_default() {
        if report.gaps.iter().any(|gap| gap.is_wide) {
            deleting.insert(broker);
        }
    }

    let mut cluster = view.cluster.clone();
    for (name, _, it) in led {
        let partition = cluster.partition_mut(name, it.index);
        let isr = &mut partition.expect("the copy has the same partitions").isr;
        for unfit in [failed, &deleting] {
            if (isr.iter()).any(|id| !brokers.contains(id) && !unfit.contains(id)) {
                isr.retain(|id| brokers.contains(id) || !unfit.contains(id));
            }
        }
    }
    cluster
}
