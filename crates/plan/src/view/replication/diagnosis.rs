//! Decides what the replicas that still lag after the last sample show.
//!
//! | Observation | Result |
//! | --- | --- |
//! | A replica has not advanced for the stall window | A stalled link |
//! | The same, on several links that share one broker and carry no records | That broker is hung |
//! | The same, but remote storage or an unproven throttle may explain it | Not verified |
//! | The same, but the leader is unreachable, and the replica may be new | Not verified |
//! | An in-sync replica stays behind, but advances or is throttled | Its broker is slow |
//! | A replica keeps up with its leader, but stays outside the ISR | The leader's ISR is stuck |

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

use super::lag::Progress;
use super::{LagExplanation, LagTracker, ReplicaLag, StalledLink};
use crate::{BrokerStatus, Subject, Unverified, View};

impl LagTracker {
    /// Records the diagnosis in `view`, whose metadata must be no older than the last sample.
    pub fn conclude(mut self, view: &mut View) {
        self.review(&view.cluster);
        self.lags.retain(|lag| lag.counts_in(view));
        self.name_dropped_followers(view);

        self.record_lagging_brokers(view);
        self.record_slow_brokers(view);
        view.stalled_links = self.stalled_links(view);
        self.record_doubts(view);
        self.record_stuck_isrs(view);

        let culprit = find_culprit(&view.stalled_links);
        record_stalled_followers(view);
        if let Some(id) = culprit {
            mark_hung(view, id);
        }

        self.lags.retain(ReplicaLag::is_settled);
        view.settled_lags = self.lags;
    }

    /// An ISR that has shrunk during the samples shows which followers held up the high watermark.
    fn name_dropped_followers(&mut self, view: &View) {
        let tracked: BTreeSet<_> = self
            .iter()
            .filter_map(|lag| Some((&lag.partition, lag.follower?)))
            .collect();

        let mut dropped = Vec::new();
        for lag in self.iter() {
            let is_stalled_high_watermark = lag.follower.is_none() && lag.is_stalled();
            if !is_stalled_high_watermark {
                continue;
            }
            let Some(partition) = lag.locate(&view.cluster) else {
                continue;
            };

            for &id in &partition.replicas {
                let has_left_isr = !partition.reported_isr.contains(&id);
                if has_left_isr && !tracked.contains(&(&lag.partition, id)) {
                    dropped.push(lag.assigned_to(id));
                }
            }
        }

        self.lags.append(&mut dropped);
    }

    /// Records the brokers that are throttled, and those with an in-sync replica that was late.
    fn record_lagging_brokers(&self, view: &mut View) {
        for (id, broker) in &mut view.brokers {
            broker.is_throttled = self.throttled.contains(id);
        }

        for ((id, partition), &missing_offsets) in &self.late_replicas {
            let Some(broker) = view.brokers.get_mut(id) else {
                continue;
            };

            broker.is_lagging = true;
            if let Some(count) = missing_offsets {
                broker.lagging_replicas.insert(partition.clone(), count);
            }
        }
    }

    /// Marks a broker as slow if an in-sync replica is still behind, although it has not stalled.
    fn record_slow_brokers(&self, view: &mut View) {
        for lag in self.iter().filter(|lag| lag.is_behind()) {
            let is_throttled = lag.explanation == Some(LagExplanation::Throttled);
            let is_fetching = lag.progress == Progress::Advancing || is_throttled;

            // A broker that is faulty already keeps the evidence for that.
            if is_fetching
                && let Ok(end) = lag.offset
                && let Some(broker) = lag.follower.and_then(|id| view.brokers.get_mut(&id))
                && broker.status.is_usable()
            {
                let (name, index) = &lag.partition;
                let seconds = self.seconds_behind(lag);

                broker.status = BrokerStatus::Slow;
                broker.reason = format!(
                    "its replica of {name}-{index} was at offset {end}, {seconds} s after the \
                     leader, broker {}, was at {}",
                    lag.leader, lag.target
                );
            }
        }
    }

    fn record_stuck_isrs(&self, view: &mut View) {
        for lag in self.iter().filter(|lag| lag.progress == Progress::LeftOut) {
            if let Some(follower) = lag.follower {
                view.left_out
                    .insert((lag.leader, follower), lag.partition.clone());
            }
        }
    }

    fn seconds_behind(&self, lag: &ReplicaLag) -> u64 {
        match lag.progress {
            Progress::Stalled(time) => time.as_secs(),
            _ => self.elapsed.as_secs(),
        }
    }

    fn stalled_links(&self, view: &View) -> Vec<StalledLink> {
        let mut has_lagging_follower = BTreeSet::new();
        let mut known_links = BTreeSet::new();
        for lag in self.iter().filter(|lag| lag.follower.is_some()) {
            has_lagging_follower.insert(&lag.partition);
            if lag.is_stalled() {
                known_links.insert(lag.link());
            }
        }

        // A lagging follower explains its partition's high watermark, even if it has not stalled.
        let stalled = self.iter().filter(|lag| {
            let is_explained =
                lag.follower.is_none() && has_lagging_follower.contains(&lag.partition);
            lag.is_stalled() && !is_explained
        });

        // A stalled high watermark is attributed to the partition's only follower, or to one whose
        // link to the same leader has stalled elsewhere.
        let infer_follower = |lag: &ReplicaLag| {
            let replicas = &lag.locate(&view.cluster)?.replicas;
            replicas
                .iter()
                .copied()
                .filter(|&id| id != lag.leader)
                .find(|&id| replicas.len() == 2 || known_links.contains(&(lag.leader, Some(id))))
        };

        self.group_by_link(stalled, |lag| lag.follower.or_else(|| infer_follower(lag)))
    }

    /// Records the replicas that cannot be read, or whose explanation is not proven.
    fn record_doubts(&self, view: &mut View) {
        let doubtful = self.iter().filter(|lag| lag.may_be_stalled());
        view.unverified_links = self.group_by_link(doubtful, |lag| lag.follower);

        let example_by_follower: BTreeMap<_, _> = self
            .iter()
            .filter(|lag| lag.is_unreadable() || lag.may_be_stalled())
            .filter_map(|lag| Some((lag.follower?, lag)))
            .collect();

        for (id, lag) in example_by_follower {
            let subject = Subject::Replicates(id);
            let unverified = Unverified::new(Some(id), subject, self.describe(lag));
            view.unverified.push(unverified);
        }
    }

    fn group_by_link<'a>(
        &self,
        lags: impl Iterator<Item = &'a ReplicaLag>,
        follower_of: impl Fn(&ReplicaLag) -> Option<BrokerId>,
    ) -> Vec<StalledLink> {
        let mut links = BTreeMap::new();
        for lag in lags {
            let follower = follower_of(lag);
            let link = links
                .entry((lag.leader, follower))
                .or_insert_with(|| StalledLink::new(lag.leader, follower, self.describe(lag)));

            link.partitions.insert(lag.partition.clone());
            link.is_in_sync |= lag.is_in_sync;
            link.is_partial |= lag.link_carries_others;
        }

        links.into_values().collect()
    }

    fn describe(&self, lag: &ReplicaLag) -> String {
        let (name, index) = &lag.partition;
        let seconds = self.seconds_behind(lag);

        let observation = match (lag.follower, lag.offset, lag.leader_end) {
            (None, ..) => {
                format!("{name}-{index} committed none of its pending records for {seconds} s")
            }
            (_, Err(code), _) => format!("ListOffsets for {name}-{index} failed with {code}"),
            (_, Ok(end), None) => format!(
                "its replica of {name}-{index} stayed outside the ISR at offset {end} for \
                 {seconds} s, while klamm could not connect to broker {}",
                lag.leader
            ),
            (_, Ok(end), Some(leader_end)) if end == leader_end => format!(
                "its replica of {name}-{index} is outside the ISR, and stayed at the leader's \
                 offset {end} for {seconds} s"
            ),
            (_, Ok(end), Some(leader_end)) => format!(
                "its replica of {name}-{index} stayed at offset {end} for {seconds} s, while the \
                 leader was at {leader_end}"
            ),
        };
        let doubt = match lag.explanation {
            Some(LagExplanation::MayBeThrottled) => ", and the throttles could not be read",
            Some(LagExplanation::Tiered) => ", but it may be rebuilding from remote storage",
            Some(LagExplanation::MayBeAdded) => ", but a reassignment may be adding that replica",
            Some(LagExplanation::ThrottledOrCutOff) => {
                "; the cause may be its throttle, or the leader's inter-broker listener"
            }
            Some(LagExplanation::Throttled) | None => "",
        };

        observation + doubt
    }
}

impl ReplicaLag {
    /// Whether the lag is still evidence. A broker that has failed during the samples explains it.
    fn counts_in(&self, view: &View) -> bool {
        let Some(partition) = self.locate(&view.cluster) else {
            return false;
        };

        let is_silent = |id| view.status(id) == Some(BrokerStatus::Silent);
        if self.ends().any(is_silent) {
            return false;
        }
        if self.follower.is_some() {
            return true;
        }

        // Any faulty follower can hold up the high watermark.
        partition
            .replicas
            .iter()
            .filter(|&&id| id != self.leader)
            .all(|&id| view.is_usable(id))
    }
}

fn cut_links(links: &[StalledLink]) -> impl Iterator<Item = &StalledLink> {
    links.iter().filter(|link| link.is_cut())
}

/// Returns the broker that alone explains all `links`, which takes several of them.
fn find_culprit(links: &[StalledLink]) -> Option<BrokerId> {
    let is_on_all = |&id: &BrokerId| cut_links(links).all(|link| link.ends().any(|end| end == id));
    let shared: Vec<_> = cut_links(links).next()?.ends().filter(is_on_all).collect();
    let [id] = shared[..] else {
        return None;
    };

    // A fault of the whole cluster, such as a wrong ACL, may show only in the high watermarks of
    // the other leaders until their ISRs shrink.
    let has_other_stalls = links
        .iter()
        .any(|link| link.follower.is_none() && link.leader != id);

    (!has_other_stalls).then_some(id)
}

/// Records the leader of each broker that follows in exactly one stalled link.
fn record_stalled_followers(view: &mut View) {
    for (&id, broker) in &mut view.brokers {
        let followed: Vec<_> = view
            .stalled_links
            .iter()
            .filter(|link| link.follower == Some(id))
            .collect();

        if let [link] = followed[..] {
            broker.stalled_behind = Some(link.leader);
        }
    }
}

fn mark_hung(view: &mut View, id: BrokerId) {
    let Some(broker) = view.brokers.get_mut(&id) else {
        return;
    };

    // A broker that was hung before keeps the evidence for that.
    if broker.hang().is_some() {
        return;
    }

    let cut: Vec<_> = cut_links(&view.stalled_links).collect();
    let count = cut.len();
    let led = cut.iter().filter(|link| link.leader == id).count();
    let summary = match led {
        0 => format!("it receives no records from {count} leaders"),
        _ if led == count => format!("{count} followers receive no records from it"),
        _ => format!("it is on each of {count} stalled links"),
    };

    broker.status = BrokerStatus::Hung;
    broker.reason = format!("{summary}; {}", cut[0]);
    broker.serves_no_follower = led > 1;
    // The other brokers are witnesses, so this client's own network cannot be the cause.
    broker.is_unconfirmed = false;
}
