//! Tests a restarted broker as the leader of one partition. Joining the ISRs shows only that it can
//! reach the other brokers, because a follower opens the connection.

mod judge;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{BrokerStatus, Partition, PartitionId, Plan, Unverified, View};
use klamm_protocol::{BrokerId, ErrorCode, Offset};
use tokio::time::{Instant, sleep};

use self::judge::{Judge, Sample, Verdict};
use super::leaders::Setback;
use super::run::Run;
use super::{Roll, RollEvent, StopCause, WaitReason};
use crate::ReplicaOffsetKind::{HighWatermark, LogEnd};
use crate::leadership::observe;
use crate::leadership::read::view::{Brokers, forwarder, read_setting};
use crate::{Admin, ReplicaOffset, TopicPartition, TopicSelection};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest search for a partition that is being written.
const MAX_SEARCH: Duration = Duration::from_secs(3);
/// The longest time for which a leader's followers may fetch nothing.
const MAX_STALL: Duration = Duration::from_secs(10);
/// Kafka's default of `replica.lag.time.max.ms`.
const DEFAULT_MAX_LAG: Duration = Duration::from_secs(30);

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Fails if broker `id` cannot lead, and reports a trial without a result.
    pub(super) async fn run_trial(&mut self, view: View, id: BrokerId) -> Result<(), Setback> {
        // If an earlier run has left this state, a trial would make another partition unwritable.
        if let Some(evidence) = self.roll.plan.missing_follower(id, &view) {
            return Err(Setback::Retry(evidence));
        }
        // An idle partition takes long to test, and a bad change shows on the first broker.
        let tests_idle =
            self.passed.is_empty() && !self.has_tested_idle || self.node_mut(id).failure.is_some();
        match self.try_leader(&view, id, tests_idle).await? {
            Verdict::Passed => {
                self.passed.insert(id);
            }
            Verdict::Failed(evidence) => {
                let detail = format!("no follower fetches from broker {id}: {evidence}");
                return Err(self.fail(id, StopCause::NotReplicating, detail).into());
            }
            Verdict::Inconclusive(reason) => {
                let subject = format!("that followers can fetch from broker {id}");
                (self.notify)(RollEvent::Inconclusive(Unverified::new(
                    Some(id),
                    subject,
                    reason,
                )));
            }
        }
        Ok(())
    }

    async fn try_leader(
        &mut self,
        view: &View,
        id: BrokerId,
        tests_idle: bool,
    ) -> Result<Verdict, Setback> {
        let mut followers = Brokers::responding(self.roll.admin, view);
        let Some(address) = followers.addresses.remove(&id) else {
            return Ok(Verdict::Inconclusive("klamm cannot connect to it"));
        };
        let client = forwarder(self.roll.admin).client.pinned_to(address.clone());
        let leader = Admin { client };
        let Some((name, partition, is_busy)) = self.roll.choose_partition(view, &leader, id).await
        else {
            return Ok(Verdict::Inconclusive(
                "it has no replicated partition to lead",
            ));
        };
        if !is_busy && !tests_idle {
            return Ok(Verdict::Inconclusive("its partitions are idle"));
        }
        let max_lag = read_setting(leader.clone(), id, "replica.lag.time.max.ms").await;
        let max_lag = max_lag
            .and_then(|it| it.parse().ok())
            .map_or(DEFAULT_MAX_LAG, Duration::from_millis);
        // A leader looks for lagging followers twice in that time.
        let (max_stall, isr_hold) = (MAX_STALL.min(max_lag / 2), max_lag * 3 / 2 + READ_TIMEOUT);
        let durations = [
            is_busy.then_some(max_stall),
            tests_idle.then(|| self.roll.options.shorten(isr_hold)),
        ];
        let duration = durations.into_iter().flatten().max().unwrap_or_default();

        if partition.leader != Some(id) {
            // The executor ends with a view of the whole cluster, which can outlast the ISR.
            let partition = (name.topic.clone(), partition.index);
            tokio::select! {
                biased;
                () = wait_until_leader(&leader, id, &name) => {}
                result = self.return_partition(id, &partition) => result?,
            }
        }
        followers
            .addresses
            .retain(|id, _| partition.isr.contains(id));
        // A partition whose writes stop at the election must not pass as an idle one.
        let isr_hold = if is_busy { Duration::MAX } else { isr_hold };
        let mut judge = Judge::new(name.clone(), &partition.isr, max_stall, isr_hold);
        judge.are_followers_firewalled = (partition.isr.iter())
            .all(|&it| it == id || view.status(it) == Some(BrokerStatus::Unreachable));
        let started = Instant::now();
        loop {
            let elapsed = started.elapsed();
            let sample = sample(&leader, id, &followers, &name).await;
            let is_not_leader = matches!(sample, Err(Miss::NotLeader));
            if let Some(mut verdict) = sample.ok().and_then(|it| judge.observe(elapsed, it)) {
                if let Verdict::Failed(evidence) = &mut verdict {
                    // If this fails, the drain of the whole broker tries again, and reports why.
                    let _ = self
                        .take_back(view, id, &name, |it| judge.has_follower(it))
                        .await;
                    if let [a, b] = partition.isr[..] {
                        let follower = if a == id { b } else { a };
                        *evidence +=
                            &format!("; its only follower, broker {follower}, may be at fault");
                    }
                }
                return Ok(verdict);
            }
            // A stall that has begun gets the time to become a failure.
            if elapsed >= duration && (!judge.is_stalled() || elapsed >= duration + 2 * max_stall) {
                // The topic may have been deleted, or the address may lead to another broker.
                if is_not_leader {
                    leader.client.pool().disconnect(&address);
                    return Err(Setback::Retry(format!(
                        "broker {id} does not respond at {address} as the leader of {name}"
                    )));
                }
                self.has_tested_idle |= tests_idle;
                return Ok(Verdict::Inconclusive(match is_busy {
                    true => {
                        "its first partition was being written, but has committed no record \
                             since; check that producers can write to the broker"
                    }
                    false => "no record was committed to its first partition",
                }));
            }
            let detail = format!("testing whether followers fetch {name} from broker {id}");
            self.report(WaitReason::Trial.at(id, detail));
            sleep(POLL_INTERVAL).await;
        }
    }
}

impl Roll<'_> {
    /// Chooses a replicated partition that broker `id` leads or is to lead, and returns whether it
    /// is being written.
    async fn choose_partition<'v>(
        &self,
        view: &'v View,
        broker: &Admin,
        id: BrokerId,
    ) -> Option<(TopicPartition, &'v Partition, bool)> {
        let moves = self.plan.drain().into_iter().flat_map(Plan::moves);
        let drained: BTreeSet<PartitionId> = moves
            .filter(|it| it.original[0] == id)
            .map(|it| (it.topic.clone(), it.partition))
            .collect();
        let mut candidates = BTreeMap::new();
        for (name, topic, it) in view.cluster.partitions() {
            let is_own = [it.leader, it.preferred_leader()].contains(&Some(id))
                || drained.contains(&(name.clone(), it.index));
            // Below the min ISR, no high watermark advances.
            let min_isr = view.cluster.min_isr(topic, it, Some(id)).max(2);
            if is_own && !it.reassigning && it.isr.contains(&id) && it.isr.len() >= min_isr {
                candidates.insert(TopicPartition::new(name.clone(), it.index), it);
            }
        }
        let names = Vec::from_iter(candidates.keys().cloned());
        let search = self.options.settle.clamp(2 * POLL_INTERVAL, MAX_SEARCH);
        let (started, mut first, mut growth) = (Instant::now(), BTreeMap::new(), BTreeMap::new());
        while !names.is_empty() {
            for (name, end) in log_ends(broker, id, &names).await {
                let end = end.offset.0;
                let written = end.saturating_sub(*first.entry(name.clone()).or_insert(end));
                growth.extend((written > 0).then_some((name, written)));
            }
            if !growth.is_empty() || started.elapsed() >= search {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        // A failure on an internal topic would affect the most applications.
        let (name, partition) = candidates.into_iter().max_by_key(|(name, it)| {
            let written = growth.get(name);
            (
                written.is_some(),
                // The stall of a sole follower may be its own fault.
                it.isr.len() > 2,
                it.leader == Some(id),
                !name.topic.starts_with("__"),
                written,
            )
        })?;
        let is_busy = growth.contains_key(&name);
        Some((name, partition, is_busy))
    }
}

async fn wait_until_leader(broker: &Admin, id: BrokerId, name: &TopicPartition) {
    while high_watermark(broker, id, name).await.is_err() {
        sleep(POLL_INTERVAL).await;
    }
}

/// Reads the state of a partition, if broker `id` responds as its leader.
async fn sample(
    leader: &Admin,
    id: BrokerId,
    followers: &Brokers<'_>,
    name: &TopicPartition,
) -> Result<Sample, Miss> {
    let names = [name.clone()];
    let ends = followers.spawn(|id, follower| {
        let names = names.clone();
        async move { log_ends(&follower, id, &names).await.into_values().next() }
    });
    let ends = ends.join_all().await.into_iter();
    let log_end = log_ends(leader, id, &names).await.remove(name);
    let high_watermark = high_watermark(leader, id, name).await?;
    let log_end = log_end.ok_or(Miss::Unreadable)?;
    // The ISR comes last, because its shrinking also raises the high watermark.
    let cluster = observe(leader, &TopicSelection::named([name.topic.clone()]))
        .await
        .map_err(|_| Miss::Unreadable)?;
    // A follower with stale metadata has not tried to fetch from the new leader.
    let followers = ends.filter_map(|(id, end)| {
        let end = end.filter(|it| it.leader_epoch >= log_end.leader_epoch)?;
        cluster
            .brokers
            .contains_key(&id)
            .then_some((id, end.offset))
    });
    // An unverified address may lead to the previous leader, whose progress proves nothing.
    let partition = cluster
        .partition(&name.topic, name.partition.0)
        .filter(|it| it.leader == Some(id))
        .ok_or(Miss::NotLeader)?;
    Ok(Sample {
        isr: BTreeSet::from_iter(partition.isr.clone()),
        high_watermark,
        log_end: log_end.offset,
        followers: followers.collect(),
    })
}

/// Why a broker has not responded as a partition's leader.
enum Miss {
    NotLeader,
    Unreadable,
}

/// Reads [`Sample::high_watermark`].
async fn high_watermark(
    broker: &Admin,
    id: BrokerId,
    name: &TopicPartition,
) -> Result<Option<Offset>, Miss> {
    let names = std::slice::from_ref(name);
    let offsets = broker
        .replica_offsets(id, names, HighWatermark, READ_TIMEOUT)
        .await;
    match offsets.ok().and_then(|mut it| it.remove(name)) {
        Some(Ok(found)) => Ok(Some(found.offset)),
        Some(Err(error)) => match error.code {
            ErrorCode::OFFSET_NOT_AVAILABLE => Ok(None),
            ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
                Err(Miss::NotLeader)
            }
            _ => Err(Miss::Unreadable),
        },
        None => Err(Miss::Unreadable),
    }
}

/// Returns those log end offsets that could be read.
async fn log_ends(
    broker: &Admin,
    id: BrokerId,
    names: &[TopicPartition],
) -> BTreeMap<TopicPartition, ReplicaOffset> {
    let offsets = broker
        .replica_offsets(id, names, LogEnd, READ_TIMEOUT)
        .await;
    offsets
        .into_iter()
        .flatten()
        .filter_map(|(name, it)| Some((name, it.ok()?)))
        .collect()
}
