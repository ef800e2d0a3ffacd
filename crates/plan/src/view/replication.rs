//! The one diagnosis of replication: which followers do not fetch from which leaders.
//!
//! A *link* is a leader and one of its followers. It is stalled if all of these hold for a replica:
//!
//! 1. The replica lags: it is outside the ISR, or its log end offset differs from the leader's, or
//!    the high watermark of a full ISR is below the log end (`lag`).
//! 2. Its offset does not change for the [stall window](View::stall_window). A link that has
//!    already stalled needs less time for its other partitions, and a stall of the previous view
//!    holds at once if the offset is unchanged (`tracker`).
//! 3. If the replica is outside the ISR, no other such replica of the link advances or joins the
//!    ISR meanwhile (`tracker`).
//! 4. Its offset can be read, and no [harmless explanation](LagExplanation) applies. An
//!    explanation counts only for a broker that has records to copy. For an in-sync replica, it
//!    must be a follower throttle (`lag`). Kafka does not report whether a quota is used up, so any
//!    configured throttle counts, without a time limit. It is unproven if all followers have left
//!    the partition's ISR, unless a reassignment is adding the replica.
//! 5. No other fault explains it: the follower was usable when it was sampled (`lag`), the
//!    partition keeps its leader and both replicas stay online (`tracker`), and neither broker has
//!    become silent (`diagnosis`).
//!
//! `diagnosis` records the [`StalledLink`]s in a view. Checks, moves and rolls all read that set,
//! through the rules in this module. An unproven explanation makes a link unverified instead. Such
//! a link blocks elections like a stalled one, but refuses only a strict stop.

mod diagnosis;
mod lag;
mod sample;
mod tracker;

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use klamm_protocol::{BrokerId, SmallString};

pub use self::lag::{LagExplanation, ReplicaLag};
pub use self::sample::{OffsetResult, OffsetSample};
pub use self::tracker::LagTracker;
use crate::{Cause, Finding, FindingKind, Obstacle, Partition, PartitionId, View};

/// The shortest time without progress that counts as a stall. On an overloaded host, a healthy
/// follower has taken over six seconds.
const MIN_STALL_WINDOW: Duration = Duration::from_secs(10);

/// Kafka's default for `replica.fetch.backoff.ms`.
const DEFAULT_FETCH_BACKOFF: Duration = Duration::from_secs(1);

/// A follower that lags behind a leader, and has made no progress for the
/// [stall window](View::stall_window). The fault may be either broker's, or the network's.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StalledLink {
    /// The leader.
    pub leader: BrokerId,
    /// The follower, or `None` if only the leader's high watermark shows the stall.
    pub follower: Option<BrokerId>,
    /// The stalled partitions. Idle partitions of the same two brokers show no lag.
    pub partitions: BTreeSet<PartitionId>,
    /// Whether the follower is still in the ISR of one of them, and so blocks its commits.
    pub is_in_sync: bool,
    /// Whether the follower has received records of other partitions from this leader meanwhile.
    pub is_partial: bool,
    /// The observation for one of the partitions.
    pub reason: String,
}

impl StalledLink {
    /// Creates a link without partitions.
    pub fn new(leader: BrokerId, follower: Option<BrokerId>, reason: impl Into<String>) -> Self {
        Self {
            leader,
            follower,
            partitions: BTreeSet::new(),
            is_in_sync: false,
            is_partial: false,
            reason: reason.into(),
        }
    }

    /// Iterates over the leader and, if it is known, the follower.
    pub fn ends(&self) -> impl Iterator<Item = BrokerId> + use<> {
        [self.leader].into_iter().chain(self.follower)
    }

    /// Whether the link carries no records, and its follower is known.
    pub(crate) fn is_cut(&self) -> bool {
        self.follower.is_some() && !self.is_partial
    }

    /// Whether `follower` may be the broker that does not fetch from `leader`. If the link's
    /// follower is unknown, that may be any of them.
    pub(crate) fn separates(&self, leader: BrokerId, follower: BrokerId) -> bool {
        let may_be_follower = follower != leader && self.follower.is_none_or(|id| id == follower);
        self.leader == leader && may_be_follower
    }

    /// Whether `broker` is about to leave an ISR. Its disk may have hung, so its place in the other
    /// ISRs proves nothing either.
    pub(crate) fn is_dropping(&self, broker: BrokerId) -> bool {
        self.is_in_sync && self.follower == Some(broker)
    }

    /// Whether this link keeps a partition of its leader from committing.
    fn blocks(&self, topic: &SmallString, partition: &Partition, min_isr: usize) -> bool {
        let is_seen_stalled = self.partitions.contains(&(topic.clone(), partition.index));

        // Without a known follower, the only evidence is the partition's own high watermark.
        let Some(follower) = self.follower else {
            return is_seen_stalled;
        };

        // The high watermark waits for every member of the ISR.
        let isr = &partition.reported_isr;
        if is_seen_stalled && isr.contains(&follower) {
            return true;
        }

        // An idle partition shows no lag, and neither does a hung broker's new one. A link that
        // carries no records is therefore assumed to stall all of its partitions.
        let is_assumed_stalled = !self.is_partial && partition.replicas.contains(&follower);
        if !is_seen_stalled && !is_assumed_stalled {
            return false;
        }

        let isr_without_follower = isr.iter().filter(|&&id| id != follower).count();
        isr_without_follower < min_isr
    }

    pub(crate) fn obstacle(&self) -> Obstacle {
        Obstacle::LinkStalled {
            leader: self.leader,
            follower: self.follower,
        }
    }

    pub(crate) fn cause(&self) -> Cause {
        let leader = self.leader;
        match self.follower {
            Some(follower) => Cause::ReplicationStalled { leader, follower },
            None => Cause::CommitsStalled(leader),
        }
    }

    pub(crate) fn finding(&self) -> Finding {
        Finding::general(FindingKind::LinkStalled, self.to_string())
    }
}

impl fmt::Display for StalledLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.obstacle(), self.reason)
    }
}

impl View {
    /// Returns how long a follower or a coordinator may make no progress before that is a fault:
    /// the longest of 10 s, two fetch backoffs and the client's `evidence_timeout`.
    pub fn stall_window(&self, evidence_timeout: Duration) -> Duration {
        MIN_STALL_WINDOW
            .max(evidence_timeout)
            .max(2 * self.longest_backoff())
    }

    fn longest_backoff(&self) -> Duration {
        self.brokers
            .values()
            .filter_map(|broker| broker.fetch_backoff)
            .max()
            .unwrap_or(DEFAULT_FETCH_BACKOFF)
    }

    /// Returns the link behind which a partition cannot commit: the follower blocks it from within
    /// the ISR, or is needed for its `min_isr`.
    pub fn blocking_link(
        &self,
        topic: &SmallString,
        partition: &Partition,
        min_isr: usize,
    ) -> Option<&StalledLink> {
        let leader = partition.leader?;
        self.stalled_links
            .iter()
            .find(|link| link.leader == leader && link.blocks(topic, partition, min_isr))
    }

    /// Iterates over the stalled links that `before` lacks.
    pub fn new_stalled_links(&self, before: &Self) -> impl Iterator<Item = &StalledLink> {
        self.stalled_links.iter().filter(move |new| {
            let is_same_link = |old: &StalledLink| old.ends().eq(new.ends());
            !before.stalled_links.iter().any(is_same_link)
        })
    }

    /// Iterates over the stalled links that `partition` would depend on once `nodes` have stopped:
    /// those between its next leader and a remaining in-sync replica, and those that are about to
    /// take such a replica's broker out of any ISR.
    pub(crate) fn links_after_stop(
        &self,
        partition: &Partition,
        nodes: &BTreeSet<BrokerId>,
    ) -> impl Iterator<Item = &StalledLink> {
        let remaining_isr = || partition.in_sync().filter(|id| !nodes.contains(id));

        // A failover elects the first remaining in-sync replica.
        let remaining_leader = partition.leader.filter(|id| !nodes.contains(id));
        let next_leader = remaining_leader.or(remaining_isr().next());

        self.stalled_links.iter().filter(move |link| {
            let is_cut_off = |id| next_leader.is_some_and(|leader| link.separates(leader, id));
            remaining_isr().any(|id| is_cut_off(id) || link.is_dropping(id))
        })
    }

    /// Describes the followers that keep up with their leaders, but stay outside the ISR.
    pub(crate) fn stuck_isrs(&self) -> impl Iterator<Item = (Cause, Finding)> {
        self.left_out
            .iter()
            .map(|(&(leader, follower), (name, index))| {
                let detail = format!(
                    "broker {leader} does not add broker {follower} to the ISR of {name}-{index}, \
                 although that replica keeps up with it"
                );
                let finding = Finding::general(FindingKind::IsrStuck, detail);
                (Cause::IsrStuck(leader), finding)
            })
    }

    /// Returns the hung broker that explains a link.
    pub(crate) fn hung_end(&self, link: &StalledLink) -> Option<BrokerId> {
        link.ends().find(|&id| self.hang(id).is_some())
    }
}
