//! Follows the progress that followers owe, from one sample of offsets to the next.
//!
//! A follower has a *debt* if it is outside the ISR, or if its log end differs from its leader's.
//! An old leader that cannot reach the new one keeps its uncommitted records, so its log can look
//! complete. A high watermark below the log end of a full ISR is therefore a debt too, of an unknown
//! follower. A debt that stands unchanged for the stall window is a stall.
//!
//! The metadata alone shows the debt of a follower outside the ISR. That debt is therefore followed
//! even if this client cannot reach the leader, as when a firewall blocks all of the leader's ports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch, SmallString};

use crate::{BrokerStatus, Cluster, Partition, PartitionId, View};

/// In how many samples a replica must have the leader's whole log before it belongs in the ISR.
const MIN_LEVEL_SAMPLES: usize = 3;

/// An offset, and the leader epoch that the broker knows.
pub type OffsetResult = Result<(i64, Option<LeaderEpoch>), ErrorCode>;

/// The ListOffsets responses of one moment. A broker that did not respond has no results.
pub trait OffsetSample {
    /// Returns a replica's log end offset.
    fn log_end(&self, topic: &SmallString, index: i32, broker: BrokerId) -> Option<OffsetResult>;

    /// Returns a partition's high watermark, which must have been read after the log ends.
    fn high_watermark(
        &self,
        topic: &SmallString,
        index: i32,
        leader: BrokerId,
    ) -> Option<OffsetResult>;
}

/// The progress that a follower of one partition owes.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Debt {
    /// The partition.
    pub partition: PartitionId,
    /// Its leader.
    pub leader: BrokerId,
    /// The follower, or `None` if only the high watermark shows the debt.
    pub follower: Option<BrokerId>,
    /// Whether the follower is in the ISR.
    pub is_in_sync: bool,
    /// The follower's log end, or else the high watermark.
    pub(super) offset: Result<i64, ErrorCode>,
    /// The leader's log end, or `None` if this client cannot reach the leader.
    pub(super) leader_end: Option<i64>,
    /// The leader's log end in the first sample, or zero if that is unknown or of an earlier epoch.
    pub(super) target: i64,
    epoch: Option<LeaderEpoch>,
    pub(super) state: State,
    pub(super) excuse: Option<DebtExcuse>,
    /// Whether the link carried another partition while this one stood still.
    pub(super) is_alone: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The offset has not changed yet.
    Standing,
    /// The offset has not changed for this long, which is a fault.
    Stalled(Duration),
    /// An in-sync replica advances, but has not reached its target.
    Advancing,
    /// A replica outside the ISR has advanced to its target, and should join any moment.
    Joining { level_samples: usize },
    /// The replica has kept up with its leader for the whole window, and has not joined.
    LeftOut,
}

/// A harmless explanation for a replica that stands still.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DebtExcuse {
    /// Kafka copies a throttled replica in bursts, with pauses of ten seconds or more.
    Throttled,
    /// The throttles could not be read.
    MayBeThrottled,
    /// The replica may be rebuilding its state from remote storage.
    Tiered,
    /// The leader is unreachable, and a reassignment is adding the replica or could not be ruled out.
    MayBeAdded,
}

/// The open debts of a view.
#[derive(Clone, Debug, Default)]
pub struct Debts {
    pub(super) open: Vec<Debt>,
    /// How many offsets each in-sync replica lacked when it was first found late, if that is known.
    pub(super) lagging: BTreeMap<(BrokerId, PartitionId), Option<u64>>,
    /// The brokers with a throttled replica that is behind.
    pub(super) throttled: BTreeSet<BrokerId>,
    /// The time between the first and the latest sample.
    pub(super) elapsed: Duration,
    /// How long an in-sync replica has to reach its target.
    timeout: Duration,
}

type Link = (BrokerId, Option<BrokerId>);

impl Debts {
    /// An in-sync replica that is further behind than this is a poor choice as a leader.
    pub const MAX_DELAY: Duration = Duration::from_secs(1);

    /// Finds the debts of `partitions` in their first `sample`. `timeout` is the evidence timeout.
    pub fn new(
        view: &View,
        partitions: &[(&SmallString, &Partition)],
        sample: &impl OffsetSample,
        timeout: Duration,
    ) -> Self {
        let debts = partitions.iter().flat_map(|&(name, partition)| {
            let followers = partition.replicas.iter().copied().map(Some).chain([None]);
            followers.filter_map(move |id| Debt::find(view, name, partition, id, sample))
        });
        Self {
            open: debts.collect(),
            timeout,
            ..Self::default()
        }
    }

    /// Returns the debts of `previous` that the metadata of `view` has not ended.
    pub fn carried(previous: &View, view: &View) -> Self {
        let mut debts = Self::default();
        debts.open.clone_from(&previous.debts);
        debts.open.retain(|debt| {
            let states = (debt.locate(&previous.cluster)).zip(debt.locate(&view.cluster));
            states.is_some_and(|(old, new)| has_kept_leader(old, new))
        });
        debts.review(&view.cluster);
        debts
    }

    /// Adopts the results of `previous` that the first `sample` confirms, so that a run waits for
    /// each fault only once. A hung broker is not sampled again, and keeps its links.
    pub fn resume(&mut self, previous: &View, view: &View, sample: &impl OffsetSample) {
        let mut known = Self::carried(previous, view);
        let is_hung = |id| view.status(id) == Some(BrokerStatus::Hung);
        let unsampled = known.open.extract_if(.., |it| it.ends().any(is_hung));
        self.open.extend(unsampled);
        known.compare(view, sample);
        known.open.retain(Debt::is_settled);
        let known = BTreeMap::from_iter(known.iter().map(|it| ((&it.partition, it.follower), it)));
        for debt in &mut self.open {
            if let Some(known) = known.get(&(&debt.partition, debt.follower)) {
                (debt.state, debt.is_alone) = (known.state, known.is_alone);
            }
        }
        self.record_lag();
    }

    /// Records another `sample` of the open debts' partitions, `elapsed` after the first.
    pub fn update(&mut self, view: &View, sample: &impl OffsetSample, elapsed: Duration) {
        self.elapsed = elapsed;
        self.compare(view, sample);
        let window = view.stall_window(self.timeout);
        // A link that has already stalled needs less proof for each further partition.
        let short_window = window.min(Self::MAX_DELAY + 2 * view.longest_backoff());
        let stalled = self.open.iter().filter(|it| it.is_stalled());
        let stalled = BTreeSet::from_iter(stalled.flat_map(|it| [it.link(), (it.leader, None)]));
        for debt in &mut self.open {
            let limit = match debt.state {
                State::Standing if debt.is_unreadable() => self.timeout,
                State::Standing if stalled.contains(&debt.link()) => short_window,
                _ => window,
            };
            debt.state = match debt.state {
                state if elapsed < limit => state,
                State::Standing => State::Stalled(limit),
                State::Joining { level_samples } if level_samples >= MIN_LEVEL_SAMPLES => {
                    State::LeftOut
                }
                state => state,
            };
        }
        self.record_lag();
    }

    /// Returns the leaders of the debts that have stalled, unless no sample was awaited for that.
    pub fn stalled_leaders(&self) -> BTreeSet<BrokerId> {
        let has_waited = self.elapsed > Self::MAX_DELAY;
        let stalled = self.iter().filter(|it| has_waited && it.is_stalled());
        stalled.map(|it| it.leader).collect()
    }

    /// Finds the links that have carried records of other `partitions` between two samples. A
    /// corrupt record stops only its own partition, and is no reason to stop a broker.
    pub fn compare_siblings<S: OffsetSample>(
        &mut self,
        partitions: &[(&SmallString, &Partition)],
        first: &S,
        last: &S,
    ) {
        let mut working = BTreeSet::new();
        for &(name, it) in partitions {
            let end = |sample: &S, id| Some(sample.log_end(name, it.index, id)?.ok()?.0);
            let Some(leader) = it.leader else { continue };
            let before = it.replicas.iter().filter_map(|&id| end(first, id)).max();
            let advanced = it.replicas.iter().filter(|&&id| end(last, id) > before);
            working.extend(advanced.map(|&id| (leader, Some(id))));
        }
        for debt in &mut self.open {
            debt.is_alone = working.contains(&debt.link());
        }
    }

    fn compare(&mut self, view: &View, sample: &impl OffsetSample) {
        let mut advanced = BTreeSet::new();
        self.open.retain_mut(|debt| {
            let (name, partition) = (&debt.partition.0, debt.locate(&view.cluster));
            let latest = partition.and_then(|it| Debt::find(view, name, it, debt.follower, sample));
            let Some(latest) = latest else {
                return (debt.ends()).any(|id| view.status(id) == Some(BrokerStatus::Hung));
            };
            if !debt.is_in_sync && latest.offset != debt.offset {
                advanced.insert(debt.link());
            }
            debt.advance(&latest)
        });
        // The out-of-sync replicas of one link take turns.
        self.open.retain(|debt| {
            let stands = matches!(debt.state, State::Standing | State::Stalled(_));
            debt.is_in_sync || !stands || !advanced.contains(&debt.link())
        });
    }

    fn record_lag(&mut self) {
        for debt in self.open.iter().filter(|it| it.is_behind()) {
            if let Some(follower) = debt.follower
                && (self.elapsed > Self::MAX_DELAY || debt.is_settled())
            {
                let lag = debt.offset.ok().map(|end| end.abs_diff(debt.target));
                let key = (follower, debt.partition.clone());
                self.lagging.entry(key).or_insert(lag);
            }
        }
    }

    /// Ends the debts that newer metadata makes obsolete. `cluster` may lack some topics.
    pub fn review(&mut self, cluster: &Cluster) {
        let mut joined = BTreeSet::new();
        self.open.retain_mut(|debt| {
            let Some(partition) = debt.locate(cluster) else {
                return true;
            };
            let hosts = |id| partition.replicas.contains(&id) && cluster.is_online(partition, id);
            if partition.leader != Some(debt.leader) || !debt.ends().all(hosts) {
                return false;
            }
            let is_in_sync = (debt.follower).is_none_or(|id| partition.reported_isr.contains(&id));
            joined.extend((is_in_sync && !debt.is_in_sync).then(|| debt.link()));
            debt.is_in_sync &= is_in_sync;
            true
        });
        (self.open).retain(|debt| debt.is_in_sync || !joined.contains(&debt.link()));
    }

    /// Records the excuses that `find` returns. They explain nothing about a broker whose excused
    /// replicas lack no record.
    pub fn excuse(&mut self, find: impl Fn(&Debt) -> Option<DebtExcuse>) {
        let copying = self.iter().filter(|debt| debt.may_lack_records());
        let copying = copying.filter_map(|it| find(it).and(it.follower));
        let copying = BTreeSet::from_iter(copying);
        self.open.retain_mut(|debt| {
            if debt.follower.is_some_and(|id| copying.contains(&id)) {
                debt.excuse = find(debt).or(debt.excuse);
            }
            let is_throttled = debt.excuse == Some(DebtExcuse::Throttled);
            (self.throttled).extend(debt.follower.filter(|_| is_throttled));
            debt.is_in_sync || !is_throttled
        });
    }

    /// Iterates over the open debts.
    pub fn iter(&self) -> impl Iterator<Item = &Debt> {
        self.open.iter()
    }

    /// Iterates over the debts that need another sample.
    pub fn undecided(&self) -> impl Iterator<Item = &Debt> {
        self.iter().filter(|debt| match debt.state {
            State::Advancing => self.elapsed < self.timeout,
            _ => !debt.is_settled(),
        })
    }

    /// Ends the debts of the replicas that may have caught up, and only wait to join the ISR.
    pub fn forgive_joins(&mut self) {
        self.open.retain(|debt| {
            let may_be_level = debt.leader_end.is_none_or(|end| debt.offset == Ok(end));
            let may_wait_to_join = may_be_level || debt.state == State::LeftOut;
            debt.is_in_sync || !may_wait_to_join
        });
    }

    /// Keeps only the in-sync replicas that have not reached their targets.
    pub fn retain_behind(&mut self) {
        self.open.retain(Debt::is_behind);
    }
}

impl Debt {
    fn find(
        view: &View,
        name: &SmallString,
        partition: &Partition,
        follower: Option<BrokerId>,
        sample: &impl OffsetSample,
    ) -> Option<Self> {
        let leader = partition.leader.filter(|&id| Some(id) != follower)?;
        let is_in_sync = follower.is_none_or(|id| partition.reported_isr.contains(&id));

        // Any other leader that does not respond has a fault of its own, which explains the debt.
        let is_leader_unreachable = view.status(leader) == Some(BrokerStatus::Unreachable);
        let leader_log = if is_leader_unreachable && !is_in_sync {
            None
        } else {
            Some(sample.log_end(name, partition.index, leader)?.ok()?)
        };
        let leader_end = leader_log.map(|(end, _)| end);

        let offset = match follower {
            Some(id) => {
                let end = sample
                    .log_end(name, partition.index, id)?
                    .map(|(end, _)| end);
                let owes = match is_in_sync {
                    true => Some(end.unwrap_or(0)) != leader_end,
                    false => end.is_ok(),
                };
                // An earlier view has already waited for a slow broker.
                (owes && view.is_usable(id) && !partition.offline.contains(&id)).then_some(end)?
            }
            None => pending_high_watermark(view, name, partition, sample)?,
        };

        Some(Self {
            partition: (name.clone(), partition.index),
            leader,
            follower,
            is_in_sync,
            offset,
            leader_end,
            target: leader_end.unwrap_or(0),
            epoch: leader_log.and_then(|(_, epoch)| epoch),
            state: State::Standing,
            excuse: None,
            is_alone: false,
        })
    }

    /// Adopts the offsets of `latest`, and returns whether the debt remains open.
    fn advance(&mut self, latest: &Self) -> bool {
        let has_moved = latest.offset != self.offset;
        let stands_still = !has_moved && matches!(self.state, State::Standing | State::Stalled(_));
        self.offset = latest.offset;
        self.leader_end = latest.leader_end;

        // Without the leader's offset, nothing shows whether a replica that moves should have joined.
        let Some(leader_end) = self.leader_end else {
            return stands_still;
        };
        // The leader may have truncated its log, so that no follower will reach the old target.
        if latest.epoch != self.epoch || leader_end < self.target {
            self.target = 0;
        }
        if stands_still {
            return true;
        }

        let end = self.offset.unwrap_or(0);
        match &mut self.state {
            State::Joining { level_samples } => *level_samples += usize::from(end >= leader_end),
            State::LeftOut => {}
            state if self.is_in_sync => {
                *state = State::Advancing;
                return self.is_behind();
            }
            state => *state = State::Joining { level_samples: 0 },
        }
        end >= self.target
    }

    /// Turns the debt of a high watermark into that of a `follower` which has left the ISR.
    pub(super) fn assigned_to(&self, follower: BrokerId) -> Self {
        Self {
            follower: Some(follower),
            is_in_sync: false,
            offset: self.leader_end.map_or(self.offset, Ok),
            ..self.clone()
        }
    }

    pub(super) fn locate<'a>(&self, cluster: &'a Cluster) -> Option<&'a Partition> {
        cluster.partition(&self.partition.0, self.partition.1)
    }

    /// Returns the leader and the follower.
    pub fn link(&self) -> Link {
        (self.leader, self.follower)
    }

    /// Iterates over the leader and, if it is known, the follower.
    pub fn ends(&self) -> impl Iterator<Item = BrokerId> + use<> {
        [self.leader].into_iter().chain(self.follower)
    }

    /// Whether this client cannot reach the leader, so that only the follower was sampled.
    pub fn has_unreachable_leader(&self) -> bool {
        self.leader_end.is_none()
    }

    /// Whether the follower is known, and its log is or may be shorter than its leader's.
    pub fn may_lack_records(&self) -> bool {
        let may_be_shorter = |end| self.leader_end.is_none_or(|leader_end| end < leader_end);
        self.follower.is_some() && self.offset.is_ok_and(may_be_shorter)
    }

    pub(super) fn is_behind(&self) -> bool {
        self.is_in_sync && self.follower.is_some() && self.offset.unwrap_or(0) < self.target
    }

    pub(super) fn is_unreadable(&self) -> bool {
        self.follower.is_some() && self.offset.is_err()
    }

    pub(super) fn is_settled(&self) -> bool {
        matches!(self.state, State::Stalled(_) | State::LeftOut)
    }

    pub(super) fn is_stalled(&self) -> bool {
        matches!(self.state, State::Stalled(_)) && self.excuse.is_none() && !self.is_unreadable()
    }
}

/// Whether the leader epochs rule out an election in between. Before Kafka 3.6, each follower that
/// leaves the ISR can start an epoch too.
fn has_kept_leader(old: &Partition, new: &Partition) -> bool {
    let dropped = old
        .reported_isr
        .len()
        .saturating_sub(new.reported_isr.len());
    let epochs = old.leader_epoch.zip(new.leader_epoch);
    epochs.is_none_or(|(old, new)| new.0.abs_diff(old.0) as usize <= dropped)
}

/// Returns a high watermark that must rise. It need not if the ISR may be below its minimum, or has
/// a member that is already known to have failed.
fn pending_high_watermark(
    view: &View,
    name: &SmallString,
    partition: &Partition,
    sample: &impl OffsetSample,
) -> Option<Result<i64, ErrorCode>> {
    let mark = sample.high_watermark(name, partition.index, partition.leader?)?;
    let mut longest = 0;
    for &id in &partition.replicas {
        if !partition.reported_isr.contains(&id) {
            return None;
        }
        match view.status(id)? {
            BrokerStatus::Responding => {
                longest = longest.max(sample.log_end(name, partition.index, id)?.ok()?.0);
            }
            BrokerStatus::Unreachable => {}
            _ => return None,
        }
    }
    match mark {
        Ok((mark, _)) => (mark < longest).then_some(Ok(mark)),
        // The high watermark is below the offset at which the leader's epoch began.
        Err(code) => (code == ErrorCode::OFFSET_NOT_AVAILABLE).then_some(Err(code)),
    }
}
