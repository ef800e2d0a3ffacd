//! Tracks the lagging replicas from one sample of offsets to the next, until each has caught up,
//! made progress or stalled.
//!
//! The caller creates a [`LagTracker`] from a first sample, and updates it while any replica is
//! [undecided](LagTracker::undecided). [`LagTracker::conclude`] then records the result in a view.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_protocol::{BrokerId, SmallString};

use super::lag::LagExplanation::{Throttled, ThrottledOrCutOff};
use super::lag::{LagExplanation, Link, Progress, ReplicaLag};
use super::sample::{OffsetSample, readable_log_end};
use crate::{Cluster, Partition, PartitionId, View};

/// The lagging replicas of a view, while their offsets are sampled.
#[derive(Clone, Debug, Default)]
pub struct LagTracker {
    pub(super) lags: Vec<ReplicaLag>,
    /// The in-sync replicas that were behind for more than [`Self::MAX_DELAY`]. Each has the number
    /// of offsets that it lacked then, if that is known, and stays here after it has caught up.
    pub(super) late_replicas: BTreeMap<(BrokerId, PartitionId), Option<u64>>,
    /// The brokers with a throttled replica that is behind.
    pub(super) throttled: BTreeSet<BrokerId>,
    /// The time between the first and the latest sample.
    pub(super) elapsed: Duration,
    /// How long an in-sync replica has to reach its target.
    timeout: Duration,
}

impl LagTracker {
    /// An in-sync replica that is further behind than this is a poor choice as a leader.
    pub const MAX_DELAY: Duration = Duration::from_secs(1);

    /// Finds the lagging replicas of `partitions` in their first `sample`. `timeout` is the
    /// evidence timeout.
    pub fn new(
        view: &View,
        partitions: &[(&SmallString, &Partition)],
        sample: &impl OffsetSample,
        timeout: Duration,
    ) -> Self {
        let mut lags = Vec::new();
        for &(name, partition) in partitions {
            let find = |follower| ReplicaLag::find(view, name, partition, follower, sample);
            for &follower in &partition.replicas {
                lags.extend(find(Some(follower)));
            }
            lags.extend(find(None));
        }

        Self {
            lags,
            timeout,
            ..Self::default()
        }
    }

    /// Returns the settled replicas of `previous` that the metadata of `view` has not made
    /// obsolete.
    pub fn carried(previous: &View, view: &View) -> Self {
        let has_same_leader = |lag: &&ReplicaLag| {
            let old = lag.locate(&previous.cluster);
            let new = lag.locate(&view.cluster);
            old.zip(new)
                .is_some_and(|(old, new)| has_kept_leader(old, new))
        };

        let mut tracker = Self {
            lags: previous
                .settled_lags
                .iter()
                .filter(has_same_leader)
                .cloned()
                .collect(),
            ..Self::default()
        };
        tracker.review(&view.cluster);
        tracker
    }

    /// Adopts the results of `previous` that the first `sample` confirms, so that a run waits for
    /// each fault only once.
    pub fn resume(&mut self, previous: &View, view: &View, sample: &impl OffsetSample) {
        let mut earlier = Self::carried(previous, view);

        // A hung broker is not sampled again, and keeps its links.
        let unsampled = earlier.lags.extract_if(.., |lag| lag.has_hung_end(view));
        self.lags.extend(unsampled);

        earlier.compare(view, sample);
        let confirmed: BTreeMap<_, _> = earlier
            .iter()
            .filter(|lag| lag.is_settled())
            .map(|lag| ((&lag.partition, lag.follower), lag))
            .collect();

        for lag in &mut self.lags {
            if let Some(confirmed) = confirmed.get(&(&lag.partition, lag.follower)) {
                lag.progress = confirmed.progress;
                lag.link_carries_others = confirmed.link_carries_others;
            }
        }
        self.record_late_replicas();
    }

    /// Records another `sample` of the tracked partitions, `elapsed` after the first.
    pub fn update(&mut self, view: &View, sample: &impl OffsetSample, elapsed: Duration) {
        self.elapsed = elapsed;
        self.compare(view, sample);
        self.apply_time_limits(view);
        self.record_late_replicas();
    }

    /// Adopts the offsets of `sample`, and drops the replicas whose links are seen to work.
    fn compare(&mut self, view: &View, sample: &impl OffsetSample) {
        let mut copying_links = BTreeSet::new();
        self.lags.retain_mut(|lag| {
            let (name, _) = &lag.partition;
            let latest = lag.locate(&view.cluster).and_then(|partition| {
                ReplicaLag::find(view, name, partition, lag.follower, sample)
            });

            // The replica has caught up or was not sampled. A hung broker keeps its links.
            let Some(latest) = latest else {
                return lag.has_hung_end(view);
            };

            if !lag.is_in_sync && latest.offset != lag.offset {
                copying_links.insert(lag.link());
            }
            lag.advance(&latest)
        });

        // The out-of-sync replicas of one link take turns, so the progress of one clears the
        // others.
        self.lags.retain(|lag| {
            let is_waiting = !lag.is_in_sync && !lag.has_moved();
            !(is_waiting && copying_links.contains(&lag.link()))
        });
    }

    /// Settles the replicas that have had their time. This is the only place where one stalls.
    fn apply_time_limits(&mut self, view: &View) {
        let window = view.stall_window(self.timeout);
        let short_window = window.min(Self::MAX_DELAY + 2 * view.longest_backoff());

        let mut stalled_links = BTreeSet::<Link>::new();
        for lag in self.iter().filter(|lag| lag.is_stalled()) {
            stalled_links.insert(lag.link());
            stalled_links.insert((lag.leader, None));
        }

        for lag in &mut self.lags {
            let time_limit = match lag.progress {
                // An error is never evidence of a stall, so the whole window would prove no more.
                Progress::Unchanged if lag.is_unreadable() => self.timeout,
                // A link that has already stalled needs less proof for each further partition, and
                // so do its leader's high watermarks.
                Progress::Unchanged if stalled_links.contains(&lag.link()) => short_window,
                _ => window,
            };

            if self.elapsed >= time_limit {
                lag.time_out(time_limit);
            }
        }
    }

    fn record_late_replicas(&mut self) {
        for lag in self.lags.iter().filter(|lag| lag.is_behind()) {
            // A settled replica was already late in the previous view.
            let is_late = self.elapsed > Self::MAX_DELAY || lag.is_settled();

            if is_late && let Some(follower) = lag.follower {
                let missing = lag.offset.ok().map(|end| end.abs_diff(lag.target));
                let replica = (follower, lag.partition.clone());
                self.late_replicas.entry(replica).or_insert(missing);
            }
        }
    }

    /// Returns the leaders of the stalled replicas, for [`Self::compare_siblings`]. Returns none if
    /// the samples are too close together for that comparison.
    pub fn stalled_leaders(&self) -> BTreeSet<BrokerId> {
        if self.elapsed <= Self::MAX_DELAY {
            return BTreeSet::new();
        }

        self.iter()
            .filter(|lag| lag.is_stalled())
            .map(|lag| lag.leader)
            .collect()
    }

    /// Finds the links that have carried records of other `partitions` between two samples. A
    /// corrupt record stops only its own partition, and is no reason to stop a broker.
    pub fn compare_siblings<S: OffsetSample>(
        &mut self,
        partitions: &[(&SmallString, &Partition)],
        first: &S,
        last: &S,
    ) {
        let mut working_links = BTreeSet::new();
        for &(name, partition) in partitions {
            let Some(leader) = partition.leader else {
                continue;
            };

            let log_end = |sample: &S, id| readable_log_end(sample, name, partition.index, id);
            let replicas = &partition.replicas;
            let longest_before = replicas.iter().filter_map(|&id| log_end(first, id)).max();

            // Only a record that no replica had in the first sample has surely crossed the link
            // since.
            for &id in replicas {
                if log_end(last, id) > longest_before {
                    working_links.insert((leader, Some(id)));
                }
            }
        }

        for lag in &mut self.lags {
            lag.link_carries_others = working_links.contains(&lag.link());
        }
    }

    /// Drops the replicas that newer metadata makes obsolete. `cluster` may lack some topics.
    pub fn review(&mut self, cluster: &Cluster) {
        let mut joined_links = BTreeSet::new();
        self.lags.retain_mut(|lag| {
            let Some(partition) = lag.locate(cluster) else {
                return true;
            };

            let is_hosted =
                |id| partition.replicas.contains(&id) && cluster.is_online(partition, id);
            if partition.leader != Some(lag.leader) || !lag.ends().all(is_hosted) {
                return false;
            }

            let is_in_sync_now = lag
                .follower
                .is_none_or(|id| partition.reported_isr.contains(&id));
            if !is_in_sync_now {
                lag.is_in_sync = false;
            } else if !lag.is_in_sync {
                joined_links.insert(lag.link());
            }
            true
        });

        // A follower joins an ISR only by fetching. That clears all out-of-sync replicas of its
        // link.
        self.lags
            .retain(|lag| lag.is_in_sync || !joined_links.contains(&lag.link()));
    }

    /// Records the harmless explanations that `find` returns.
    pub fn explain(&mut self, find: impl Fn(&ReplicaLag) -> Option<LagExplanation>) {
        // No throttle delays a broker that has nothing to copy.
        let copying_brokers: BTreeSet<_> = self
            .iter()
            .filter(|lag| lag.may_lack_records() && find(lag).is_some())
            .filter_map(|lag| lag.follower)
            .collect();

        self.lags.retain_mut(|lag| {
            if lag.follower.is_some_and(|id| copying_brokers.contains(&id)) {
                lag.explanation = find(lag).or(lag.explanation);
            }

            if let Some(Throttled | ThrottledOrCutOff) = lag.explanation {
                self.throttled.extend(lag.follower);
            }

            // A throttled replica never counts as stalled, but one in the ISR can still be slow.
            lag.explanation != Some(Throttled) || lag.is_in_sync
        });
    }

    /// Iterates over the tracked replicas.
    pub fn iter(&self) -> impl Iterator<Item = &ReplicaLag> {
        self.lags.iter()
    }

    /// Returns the partitions of the tracked replicas.
    pub fn partitions(&self) -> BTreeSet<PartitionId> {
        self.iter().map(|lag| lag.partition.clone()).collect()
    }

    /// Iterates over the replicas that need another sample.
    pub fn undecided(&self) -> impl Iterator<Item = &ReplicaLag> {
        self.iter().filter(|lag| match lag.progress {
            Progress::Unchanged | Progress::Joining { .. } => true,
            Progress::Advancing => self.elapsed < self.timeout,
            Progress::Stalled(_) | Progress::LeftOut => false,
        })
    }

    /// Drops the replicas that may have caught up, and only wait to join the ISR.
    pub fn ignore_pending_joins(&mut self) {
        self.lags.retain(|lag| {
            let may_have_caught_up = lag.leader_end.is_none_or(|end| lag.offset == Ok(end));
            let may_wait_to_join = may_have_caught_up || lag.progress == Progress::LeftOut;
            lag.is_in_sync || !may_wait_to_join
        });
    }

    /// Keeps only the in-sync replicas that have not reached their targets.
    pub fn retain_behind(&mut self) {
        self.lags.retain(ReplicaLag::is_behind);
    }

    /// Like [`Self::retain_behind`], but also drops the replicas that `earlier` has found to be
    /// late.
    pub fn retain_newly_behind(&mut self, earlier: &Self) {
        self.lags.retain(|lag| {
            let was_late = |id| {
                earlier
                    .late_replicas
                    .contains_key(&(id, lag.partition.clone()))
            };
            lag.is_behind() && !lag.follower.is_some_and(was_late)
        });
    }

    /// Adds the replicas that `other` has found to be late.
    pub fn add_late_replicas(&mut self, other: Self) {
        self.late_replicas.extend(other.late_replicas);
    }
}

impl View {
    /// Returns the partitions that the next view must sample to confirm this one's stalls.
    pub fn partitions_to_resample(&self) -> BTreeSet<PartitionId> {
        // The metadata can have changed since the diagnosis, as when a failed disk was found.
        LagTracker::carried(self, self).partitions()
    }
}

/// Whether the leader epochs rule out an election in between. Before Kafka 3.6, each follower that
/// leaves the ISR can start an epoch too.
fn has_kept_leader(old: &Partition, new: &Partition) -> bool {
    let Some((old_epoch, new_epoch)) = old.leader_epoch.zip(new.leader_epoch) else {
        return true;
    };

    let new_epochs = new_epoch.0.abs_diff(old_epoch.0) as usize;
    let dropped_followers = old
        .reported_isr
        .len()
        .saturating_sub(new.reported_isr.len());
    new_epochs <= dropped_followers
}
