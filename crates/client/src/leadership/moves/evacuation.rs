//! Drains a failed broker, so that neither a later election nor Kafka's automatic rebalancer gives
//! it a leadership.
//!
//! If a drained broker is still a preferred replica, for example after a crash of klamm, a later
//! election demotes it there.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_plan::policy::Rules;
use klamm_plan::{
    BrokerStatus, Cluster, DrainReason, Partition, PartitionId, Plan, PlanError, View,
};
use tokio::time::Instant;

use super::paced::PacedWork;
use crate::leadership::admission::{DrainRecord, Policy, Role, Terms, compare, incoming, logs};
use crate::leadership::read::retention::TopicConfigs;
use crate::leadership::{
    BoxFuture, ExecuteOptions, Execution, Executor, LeadershipError, ViewOptions, read_view,
};
use crate::{Admin, BrokerId, TopicPartition};

/// How long the drain of a failed broker waits for the logs of its successors.
const MAX_LOG_COMPARISON: Duration = Duration::from_secs(1);

/// The drain of failed brokers. It is not paced, because clients may be failing.
pub(crate) struct Evacuation {
    pub(crate) brokers: BTreeSet<BrokerId>,
    pub(crate) reason: DrainReason,
    /// Whether to ignore lag, because the brokers will soon remove the other replicas from their
    /// ISRs.
    pub(crate) is_urgent: bool,
    /// The brokers that have not caught up as followers, although no view shows a fault.
    pub(crate) lagging: BTreeSet<BrokerId>,
    /// The brokers that may have the same fault, because their checks are unfinished.
    pub(crate) unverified: BTreeSet<BrokerId>,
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

        // A broker that has failed earlier, or has been refused, is no better as the leader.
        let mut failed = record.plan().map(Plan::failed_leaders).unwrap_or_default();
        failed.extend(view.brokers.keys().filter(|&&id| record.has_refusal(id)));
        let cluster = &with_fit_successors(admin, &view, self, &failed).await;

        // Only the replacement of a leader that does not work justifies the loss of records.
        let would_delete = |topic: &str, partition: &Partition| {
            let is_unfit = |id| !cluster.is_complete(&topic.into(), partition, id);
            let may_lose =
                self.reason == DrainReason::FailedTrial || view.needs_new_leader(partition);
            !may_lose && has_only_successors(partition, &brokers, is_unfit)
        };

        let kept = self.kept(latest);
        let plan = record.begin(cluster, &brokers, self.reason, |topic, index| {
            let Some(partition) = cluster.partition(topic, index) else {
                return false;
            };
            is_selected(topic, partition)
                && !has_only_successors(partition, &brokers, |id| failed.contains(&id))
                && !would_delete(topic, partition)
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
            leader_wait: Some(Duration::ZERO),
            recovery_wait: Duration::ZERO,
            ..Default::default()
        };
        let mut terms = Terms {
            is_take_back: true,
            ..Default::default()
        };
        if self.is_urgent {
            terms.forced = executor.view().brokers.keys().copied().collect();
        }
        Box::pin(async move {
            let start = executor.begin_run(options, terms, &mut drop).await?;
            executor.continue_unchecked(start, drop).await?;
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

/// Returns the cluster for which the `evacuation` is planned. Where a partition has a better
/// successor, its ISR lacks the followers that have `failed`, those whose settings would delete
/// records, and the unverified ones. The replicas with gaps are marked.
async fn with_fit_successors(
    admin: &Admin,
    view: &View,
    evacuation: &Evacuation,
    failed: &BTreeSet<BrokerId>,
) -> Cluster {
    let brokers = &evacuation.brokers;
    let led: Vec<_> = view
        .cluster
        .partitions()
        .filter(|(.., partition)| is_led_by(partition, brokers))
        .collect();

    let mut elections = Vec::new();
    for &(topic, _, partition) in &led {
        for &follower in partition.isr.iter().filter(|id| !brokers.contains(id)) {
            let name = TopicPartition::new(topic.clone(), partition.index);
            elections.push((name, follower));
        }
    }
    let incoming = incoming(view, elections);

    let policy = Policy::new(Rules::default(), TopicConfigs::AfterProbe);
    let comparison = Box::pin(compare(admin, view, &incoming, &policy, Role::Leader)).await;
    let deleting = comparison.deleting().into_keys().collect();
    let gaps = logs::read_gaps_within(admin, view, &incoming, MAX_LOG_COMPARISON).await;

    let mut cluster = view.cluster.clone();
    cluster.mark_incomplete(&gaps);
    for (topic, _, partition) in led {
        let copy = cluster.partition_mut(topic, partition.index);
        let isr = &mut copy.expect("the copy has the same partitions").isr;

        // The failed brokers are ruled out first, so they are the last resort. A mere doubt must
        // not favour an incomplete replica.
        let incomplete: BTreeSet<_> = gaps
            .iter()
            .filter(|gap| gap.partition == (topic.clone(), partition.index))
            .map(|gap| gap.broker)
            .collect();
        let doubtful = &evacuation.unverified | &incomplete;
        for unfit in [failed, &deleting, &doubtful] {
            let has_fit_successor = isr
                .iter()
                .any(|id| !brokers.contains(id) && !unfit.contains(id));
            if has_fit_successor {
                isr.retain(|id| brokers.contains(id) || !unfit.contains(id));
            }
        }
    }
    cluster
}

/// Whether the drain of `brokers` could give `partition` only to a broker that `is_unfit`.
fn has_only_successors(
    partition: &Partition,
    brokers: &BTreeSet<BrokerId>,
    is_unfit: impl Fn(BrokerId) -> bool,
) -> bool {
    let mut successors = partition
        .isr
        .iter()
        .copied()
        .filter(|id| !brokers.contains(id))
        .peekable();
    is_led_by(partition, brokers) && successors.peek().is_some() && successors.all(is_unfit)
}

fn is_led_by(partition: &Partition, brokers: &BTreeSet<BrokerId>) -> bool {
    partition.leader.is_some_and(|id| brokers.contains(&id))
}
