//! The one diagnosis of replication: which followers do not fetch from which leaders.
//!
//! `debts` compares samples of the replicas' offsets, and `diagnosis` turns the result into the
//! [`StalledLink`]s of a view. Checks, moves and rolls all read that set, through the rules in this
//! module.

mod debts;
mod diagnosis;

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use klamm_protocol::{BrokerId, SmallString};

pub use self::debts::{Debt, DebtExcuse, Debts, OffsetResult, OffsetSample};
use crate::{BrokerStatus, Cause, Finding, FindingKind, Obstacle, Partition, PartitionId, View};

/// The shortest time for which a follower must stand still. On an overloaded host, a healthy one
/// has taken over six seconds.
const MIN_STALL_WINDOW: Duration = Duration::from_secs(10);

/// A follower that owes progress to a leader, and has made none for the
/// [stall window](View::stall_window). The fault may be either broker's, or the network's.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StalledLink {
    /// The leader.
    pub leader: BrokerId,
    /// The follower, or `None` if only the leader's high watermark shows the stall.
    pub follower: Option<BrokerId>,
    /// The partitions that stand still. Idle partitions of the same two brokers show nothing.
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

    /// Whether `follower` may be the broker that does not fetch from `leader`.
    pub(crate) fn separates(&self, leader: BrokerId, follower: BrokerId) -> bool {
        self.leader == leader && follower != leader && self.follower.is_none_or(|id| id == follower)
    }

    /// Whether `broker` is about to leave an ISR. Its disk may have hung, so its place in the other
    /// ISRs proves nothing either.
    pub(crate) fn is_losing(&self, broker: BrokerId) -> bool {
        self.is_in_sync && self.follower == Some(broker)
    }

    pub(crate) fn obstacle(&self) -> Obstacle {
        let (leader, follower) = (self.leader, self.follower);
        Obstacle::LinkStalled { leader, follower }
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
    /// Returns how long a follower or a coordinator must stand still before that is a fault: the
    /// longest of 10 s, two fetch backoffs and the client's `evidence_timeout`.
    pub fn stall_window(&self, evidence_timeout: Duration) -> Duration {
        (MIN_STALL_WINDOW.max(evidence_timeout)).max(2 * self.longest_backoff())
    }

    fn longest_backoff(&self) -> Duration {
        let backoffs = self.brokers.values().filter_map(|it| it.fetch_backoff);
        backoffs.max().unwrap_or(Duration::from_secs(1))
    }

    /// Returns the link behind which a partition cannot commit: the follower blocks it from within
    /// the ISR, or is needed for its `min_isr`. This method is only for `klamm-client`.
    #[doc(hidden)]
    pub fn blocking_link(
        &self,
        topic: &SmallString,
        partition: &Partition,
        min_isr: usize,
    ) -> Option<&StalledLink> {
        let isr = &partition.reported_isr;
        let mut links =
            (self.stalled_links.iter()).filter(|it| Some(it.leader) == partition.leader);
        links.find(|link| {
            let is_listed = link.partitions.contains(&(topic.clone(), partition.index));
            let Some(follower) = link.follower else {
                return is_listed;
            };
            // An idle partition shows no debt, and neither does a hung broker's new one.
            let is_cut_off =
                is_listed || !link.is_partial && partition.replicas.contains(&follower);
            is_listed && isr.contains(&follower)
                || is_cut_off && isr.iter().filter(|&&id| id != follower).count() < min_isr
        })
    }

    /// Iterates over the stalled links that `before` lacks. This method is only for `klamm-client`.
    #[doc(hidden)]
    pub fn new_stalled_links(&self, before: &Self) -> impl Iterator<Item = &StalledLink> {
        let is_known =
            |new: &StalledLink| (before.stalled_links.iter()).any(|old| old.ends().eq(new.ends()));
        self.stalled_links.iter().filter(move |it| !is_known(it))
    }

    /// Iterates over the links that `partition` would depend on once `nodes` have stopped.
    pub(crate) fn links_after_stop(
        &self,
        partition: &Partition,
        nodes: &BTreeSet<BrokerId>,
    ) -> impl Iterator<Item = &StalledLink> {
        let remaining = || partition.in_sync().filter(|id| !nodes.contains(id));
        let leader = partition.leader.filter(|id| !nodes.contains(id));
        let leader = leader.or(remaining().next());
        self.stalled_links.iter().filter(move |link| {
            let is_cut_off = |id| leader.is_some_and(|leader| link.separates(leader, id));
            remaining().any(|id| is_cut_off(id) || link.is_losing(id))
        })
    }

    /// Describes the followers that keep up with their leaders, but stay outside the ISR.
    pub(crate) fn stuck_isrs(&self) -> impl Iterator<Item = (Cause, Finding)> {
        (self.left_out.iter()).map(|(&(leader, follower), (name, index))| {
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
        (link.ends()).find(|&id| self.status(id) == Some(BrokerStatus::Hung))
    }
}
