//! Paced elections, which keep the stall of applications independent of the number of partitions.
//!
//! A broker applies leader changes one after another, with an fsync for each. A follower that
//! fetches a partition before its new leader has applied the change backs off for
//! `replica.fetch.backoff.ms`, and the waiting Produce request blocks its whole connection. A paced
//! run therefore elects in *rounds* of one partition per new leader, and starts the next round only
//! when each of those brokers serves its partition.
//!
//! Rounds are grouped into waves, which share one read of the cluster. A plan reorders the replicas
//! of a whole wave just after that read, because a replica list that was sent later could revert
//! another tool's reassignment. A wave ends early if a round shows that the view is outdated.

mod probe;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_plan::{BrokerStatus, Partition, Unverified, View};
use tokio::time::{Instant, sleep};

use self::probe::{NOT_LIVE, Probe, probe_leaders};
use super::batched::Work;
use super::find;
use super::health::{HealthCheck, Stage};
use super::request::{Outcome, elect};
use crate::leadership::read::view::evidence_timeout;
use crate::leadership::{Event, LeadershipError};
use crate::{Admin, BrokerId, ElectionType, TopicPartition};

/// The minimum pause after a round, in which the leader and the followers fsync the new epoch.
const MIN_GAP: Duration = Duration::from_millis(30);
/// The maximum additional pause after a round whose leaders were slow to serve.
const MAX_EXTRA_GAP: Duration = Duration::from_secs(1);
/// The additional pause after a round with a leader that cannot be probed.
const UNVERIFIED_GAP: Duration = Duration::from_millis(100);

/// The maximum number of elections between two reads, however slow those are.
const MAX_WAVE: usize = 1_000;

/// Changes that [`run_paced`] can make.
pub(super) trait PacedWork: Work {
    /// Whether the last view shows that `change` replaces a working leader.
    fn must_wait(&self, change: &Self::Change) -> bool;

    /// Like [`Work::apply`], but elects through `pacer`. Returns the changes that are still open
    /// because the wave ended early.
    async fn apply_paced<'c>(
        &mut self,
        wave: &[&'c Self::Change],
        pacer: &mut Pacer<impl FnMut(Event)>,
    ) -> Result<Vec<&'c Self::Change>, LeadershipError>;
}

/// Like [`run_waves`](super::batched::run_waves), but paces the changes that replace a working
/// leader. The other changes are made first. The view is read even without a `health` check.
pub(super) async fn run_paced<W: PacedWork>(
    work: &mut W,
    changes: &[&W::Change],
    (batch_size, pause): (NonZeroUsize, Duration),
    mut health: Option<HealthCheck>,
    notify: impl FnMut(Event),
) -> Result<(), LeadershipError> {
    let mut pacer = Pacer::new(notify);
    let mut remaining = changes.to_vec();
    loop {
        // This read also follows the last wave, because a leader that answers ListOffsets can
        // still fail to replicate.
        let started = Instant::now();
        let view = work.observe(Stage::BeforeWave).await?;
        let size = pacer.next_wave_size(view.cluster.partitions().count(), started.elapsed());
        pacer.verify_leaders(&view)?;
        if let Some(health) = &mut health {
            health.check(view)?;
        }
        if remaining.is_empty() {
            break;
        }
        remaining.sort_by_cached_key(|change| work.must_wait(change));
        let urgent = remaining.partition_point(|change| !work.must_wait(change));
        let size = if urgent > 0 { urgent } else { size };
        let size = size.min(batch_size.get()).min(remaining.len());
        if urgent > 0 {
            work.apply(&remaining[..size]).await?;
            remaining.drain(..size);
        } else {
            pacer.total = pacer.done + remaining.len();
            pacer.advance(0);
            let open = work.apply_paced(&remaining[..size], &mut pacer).await?;
            remaining.splice(..size, open);
        }
        if !remaining.is_empty() {
            sleep(pause).await;
        }
    }
    match &mut health {
        Some(health) => health.run(work, Stage::Final).await,
        None => Ok(()),
    }
}

/// Whether a partition has a leader that may be serving clients. If not, waiting would only prolong
/// its outage.
pub(super) fn has_working_leader(view: &View, partition: &Partition) -> bool {
    let works = |id| {
        let status = view.status(id);
        !matches!(status, Some(BrokerStatus::Hung | BrokerStatus::Silent))
            && !partition.offline.contains(&id)
    };
    partition.leader.is_some_and(works) || partition.has_unlisted_leader()
}

/// Runs preferred elections in rounds, and reports their progress.
pub(super) struct Pacer<N> {
    notify: N,
    done: usize,
    total: usize,
    /// The number of leaders that were elected, and the time that their rounds took.
    elected: usize,
    elapsed: Duration,
    /// The brokers that have responded during this run, which rules out a firewall.
    reachable: BTreeSet<BrokerId>,
    /// The brokers that this run has elected.
    leaders: BTreeSet<BrokerId>,
    last_read_time: Duration,
}

impl<N: FnMut(Event)> Pacer<N> {
    fn new(notify: N) -> Self {
        Self {
            notify,
            done: 0,
            total: 0,
            elected: 0,
            elapsed: Duration::ZERO,
            reachable: BTreeSet::new(),
            leaders: BTreeSet::new(),
            last_read_time: Duration::ZERO,
        }
    }

    /// Elects the preferred leaders that `view` shows for `partitions`. The confirmed leaders and
    /// the missing evidence are recorded in `view` at once, so that they survive a cancellation.
    /// Returns the partitions that must wait for a new view.
    pub(super) async fn elect(
        &mut self,
        admin: &Admin,
        view: &mut View,
        partitions: Vec<TopicPartition>,
        outcomes: &mut BTreeMap<TopicPartition, Outcome>,
    ) -> Result<BTreeSet<TopicPartition>, LeadershipError> {
        // The partitions that the user may not describe share the queue of `None`.
        let mut queues: BTreeMap<Option<BrokerId>, VecDeque<_>> = BTreeMap::new();
        for id in partitions {
            let leader = preferred_leader(view, &id);
            queues.entry(leader).or_default().push_back(id);
        }
        for &broker in queues.keys().flatten() {
            self.require_still_reachable(view, broker)?;
        }
        // Any broker may forward the request, even one that has just hung.
        let timeout = evidence_timeout(admin);
        let client = admin.client.configured(|config| {
            config.request_timeout = config.request_timeout.min(timeout);
        });
        let forwarder = Admin { client };
        let mut needs_view = false;
        while !needs_view {
            let mut round = Vec::from_iter(queues.values_mut().filter_map(VecDeque::pop_front));
            if round.is_empty() {
                break;
            }
            round.sort();
            let (started, requested) = (Instant::now(), round.len());
            elect(&forwarder, ElectionType::Preferred, &round, false, outcomes).await?;
            needs_view = started.elapsed() >= timeout;
            round.retain(|id| outcomes.get(id) == Some(&Outcome::Changed));
            if !round.is_empty() {
                let leaders = round.iter().filter_map(|id| preferred_leader(view, id));
                self.leaders.extend(leaders);
                needs_view |= wait_for_leaders(admin, view, &round, outcomes).await?;
                self.elected += round.len();
                self.elapsed += started.elapsed();
            }
            self.advance(requested);
        }
        Ok(queues.into_values().flatten().collect())
    }

    /// Returns how many elections follow a read of `partitions` that took `read_time`.
    fn next_wave_size(&mut self, partitions: usize, read_time: Duration) -> usize {
        // A fixed share of the cluster keeps the cost of the reads per election constant.
        let share = (partitions / 20).clamp(25, 250);
        // A single slow read is a sign of trouble, which must not postpone the next check.
        let read_time = read_time.min(std::mem::replace(&mut self.last_read_time, read_time));
        if self.elected == 0 {
            return share;
        }
        // Reads take at most a tenth of the time.
        let elections = (9 * read_time).div_duration_f64(self.elapsed) * self.elected as f64;
        (elections as usize).clamp(share, MAX_WAVE)
    }

    /// Fails if a broker that this run has elected no longer works.
    fn verify_leaders(&mut self, view: &View) -> Result<(), LeadershipError> {
        let responds = |id: &&BrokerId| view.status(**id) == Some(BrokerStatus::Responding);
        self.reachable.extend(view.brokers.keys().filter(responds));
        for &broker in &self.leaders {
            if let Some(finding) = view.fault(broker) {
                return Err(LeadershipError::Degraded(finding));
            }
            self.require_still_reachable(view, broker)?;
        }
        Ok(())
    }

    fn require_still_reachable(
        &self,
        view: &View,
        broker: BrokerId,
    ) -> Result<(), LeadershipError> {
        let cause = match view.brokers.get(&broker) {
            _ if !self.reachable.contains(&broker) => return Ok(()),
            Some(it) if it.status == BrokerStatus::Unreachable => it.reason.clone(),
            Some(_) => return Ok(()),
            None => NOT_LIVE.to_owned(),
        };
        Err(LeadershipError::NotServing { broker, cause })
    }

    fn advance(&mut self, partitions: usize) {
        self.done += partitions;
        let (done, total) = (self.done, self.total);
        (self.notify)(Event::Paced { done, total });
    }
}

/// Waits until the next round can begin, or fails if a new leader does not serve its partition.
/// Returns whether the health check must run first, because of a concurrent change or because more
/// evidence is missing.
async fn wait_for_leaders(
    admin: &Admin,
    view: &mut View,
    round: &[TopicPartition],
    outcomes: &mut BTreeMap<TopicPartition, Outcome>,
) -> Result<bool, LeadershipError> {
    // Pausing first usually makes one probe enough, and keeps its evidence fresh.
    sleep(MIN_GAP).await;
    let started = Instant::now();
    let probes = probe_leaders(admin, view, round).await;
    let (mut result, mut needs_view) = (Ok(()), false);
    // If a leader needed longer, its followers probably do too.
    let mut gap = started.elapsed().min(MAX_EXTRA_GAP);
    for (id, probe) in round.iter().zip(probes) {
        let partition = view.cluster.partition_mut(&id.topic, id.partition.0);
        match (probe, partition) {
            (Probe::Serving, Some(partition)) => partition.leader = partition.preferred_leader(),
            (Probe::Serving, None) => {}
            (Probe::Superseded, _) => {
                outcomes.insert(id.clone(), Outcome::Unknown);
                needs_view = true;
            }
            (Probe::Failed(error), _) => {
                outcomes.insert(id.clone(), Outcome::Unknown);
                result = Err(error);
            }
            (Probe::Unverified(reason), partition) => {
                gap = gap.max(UNVERIFIED_GAP);
                let item = unverified(partition.and_then(|it| it.preferred_leader()), &reason);
                if view.unverified.iter().all(|it| it.subject != item.subject) {
                    view.unverified.push(item);
                    needs_view = true;
                }
            }
        }
    }
    result?;
    sleep(gap).await;
    Ok(needs_view)
}

fn preferred_leader(view: &View, id: &TopicPartition) -> Option<BrokerId> {
    find(&view.cluster, id)?.preferred_leader()
}

fn unverified(broker: Option<BrokerId>, reason: &str) -> Unverified {
    let subject = match broker {
        Some(id) => format!("that broker {id} serves its new partitions"),
        None => "that all new leaders serve their partitions".to_owned(),
    };
    let reason = format!("{reason}, so a fixed pause followed each election");
    Unverified::new(broker, subject, reason)
}
