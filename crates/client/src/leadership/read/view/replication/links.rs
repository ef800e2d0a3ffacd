//! Tracks the replicas that are behind their leaders, and decides which broker is at fault.
//!
//! | Observation | Result |
//! | --- | --- |
//! | Two followers stall behind a leader that serves none, and neither is hung | The leader is hung |
//! | An in-sync replica stands still, and its broker copies nothing else | The follower is hung |
//! | A broker that leads partitions stands still behind two leaders | The follower is hung |
//! | An in-sync replica stays behind, but its broker advances or is throttled | The follower is slow |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{BrokerState, BrokerStatus};
use klamm_protocol::BrokerId;

use super::EndOffset;
use crate::{ReplicaOffset, TopicPartition};

/// A leader and one of its followers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Link {
    pub(super) leader: BrokerId,
    pub(super) follower: BrokerId,
}

/// A replica that has not reached its target.
pub(super) struct Behind {
    pub(super) partition: TopicPartition,
    pub(super) is_in_sync: bool,
    pub(super) is_throttled: bool,
    /// The leader's end offset in the first sample.
    pub(super) target: ReplicaOffset,
    /// The replica's end offset in the latest sample.
    pub(super) end: EndOffset,
}

/// A replica that had reached its target around the time of the first sample.
pub(super) struct Delivery {
    pub(super) partition: TopicPartition,
    /// The replica's end offset at that time.
    pub(super) end: ReplicaOffset,
}

#[derive(Default)]
pub(super) struct Links {
    pub(super) behind: BTreeMap<Link, Vec<Behind>>,
    /// The brokers that lead a partition.
    pub(super) leaders: BTreeSet<BrokerId>,
    /// The links that carried records shortly before or after the first sample.
    pub(super) recent: BTreeMap<Link, Delivery>,
    /// The links that have carried records since the first sample.
    advanced: BTreeSet<Link>,
}

/// The links on which a replica should have advanced and none has, counted for each broker.
#[derive(Default)]
struct Stalls {
    /// The number of leaders behind which each follower stalls.
    by_follower: BTreeMap<BrokerId, usize>,
    /// The leaders that serve no follower, while two followers without a fault wait for records.
    hung_leaders: BTreeSet<BrokerId>,
}

impl Links {
    pub(super) fn replicas(&self) -> impl Iterator<Item = (Link, &Behind)> {
        let links = self.behind.iter();
        links.flat_map(|(&link, replicas)| replicas.iter().map(move |replica| (link, replica)))
    }

    /// Records a new sample. Removes the replicas that have reached their targets, and those whose
    /// target is no longer valid, because the leader has changed or a broker has failed.
    pub(super) fn update<'a>(
        &mut self,
        is_late: bool,
        end_of: impl Fn(BrokerId, &TopicPartition) -> Option<&'a EndOffset>,
    ) {
        self.behind.retain(|&link, replicas| {
            replicas.retain_mut(|replica| {
                let ends = [link.leader, link.follower].map(|id| end_of(id, &replica.partition));
                let [Some(Ok(leader)), Some(end)] = ends else {
                    return false;
                };
                let before = std::mem::replace(&mut replica.end, end.clone());
                let has_reached = (end.as_ref()).is_ok_and(|it| it.offset >= replica.target.offset);
                if has_reached || matches!((&before, end), (Ok(a), Ok(b)) if a.offset != b.offset) {
                    self.advanced.insert(link);
                }
                match end {
                    Ok(end) if has_reached && !is_late => {
                        let (partition, end) = (replica.partition.clone(), *end);
                        self.recent.insert(link, Delivery { partition, end });
                    }
                    _ if has_reached => drop(self.recent.remove(&link)),
                    _ => {}
                }
                !has_reached
                    && leader.leader_epoch == replica.target.leader_epoch
                    && leader.offset >= replica.target.offset
            });
            !replicas.is_empty()
        });
    }

    /// Returns the recent deliveries that speak for a leader whose other followers are behind.
    pub(super) fn contested(&self) -> impl Iterator<Item = (Link, &Delivery)> {
        let leaders = BTreeSet::from_iter(self.behind.keys().map(|link| link.leader));
        let recent = self.recent.iter().map(|(&link, it)| (link, it));
        recent.filter(move |(link, _)| {
            leaders.contains(&link.leader) && !self.behind.contains_key(link)
        })
    }

    /// Forgets each [contested](Self::contested) delivery after which the follower has copied none
    /// of the leader's newer records. It may have been the last one before the leader was cut off.
    pub(super) fn drop_outdated<'a>(
        &mut self,
        end_of: impl Fn(BrokerId, &TopicPartition) -> Option<&'a EndOffset>,
    ) {
        let outdated = self
            .contested()
            .filter_map(|(link, Delivery { partition, end })| {
                let offset = |id| Some(end_of(id, partition)?.as_ref().ok()?.offset);
                (offset(link.follower)? == end.offset && offset(link.leader)? > end.offset)
                    .then_some(link)
            });
        for link in Vec::from_iter(outdated) {
            self.recent.remove(&link);
            self.advanced.remove(&link);
        }
    }

    /// Removes the replicas outside the ISR that can no longer show a fault. They only wait for
    /// their turn.
    pub(super) fn drop_inconclusive(&mut self) {
        let stalls = self.stalls();
        let links = self.behind.keys().copied();
        let conclusive = links.filter(|link| {
            stalls.hung_leaders.contains(&link.leader) || self.stands_still(link.follower, &stalls)
        });
        let conclusive: BTreeSet<_> = conclusive.collect();
        self.behind.retain(|link, replicas| {
            replicas.retain(|it| it.is_in_sync || conclusive.contains(link) && !it.is_throttled);
            !replicas.is_empty()
        });
    }

    /// Returns the brokers that are at fault for the replicas that are behind after `waited`.
    /// The `serving` brokers have worked as leaders during that time.
    pub(super) fn blame(
        &self,
        waited: Duration,
        serving: &BTreeSet<BrokerId>,
    ) -> BTreeMap<BrokerId, BrokerState> {
        let (stalls, waited) = (self.stalls(), klamm_net::seconds(waited));
        let mut faults = BTreeMap::new();
        for &leader in &stalls.hung_leaders {
            let reason = format!("its followers received no records for {waited}");
            let mut state = BrokerState::new(BrokerStatus::Hung, reason);
            state.serves_no_follower = true;
            faults.insert(leader, state);
        }
        for (Link { leader, follower }, replica) in self.replicas() {
            let counts = replica.is_in_sync || self.stands_still(follower, &stalls);
            let Ok(end) = &replica.end else { continue };
            if !counts || stalls.hung_leaders.contains(&leader) || faults.contains_key(&follower) {
                continue;
            }
            let (partition, end) = (&replica.partition, end.offset.0);
            let target = replica.target.offset.0;
            let mut state = if replica.is_throttled || self.has_advanced(follower) {
                let reason = format!(
                    "its replica of {partition} was at offset {end}, {waited} after the leader, \
                     broker {leader}, was at {target}"
                );
                BrokerState::new(BrokerStatus::Slow, reason)
            } else {
                let reason = format!(
                    "its replica of {partition} stayed at offset {end} for {waited}, while the \
                     leader, broker {leader}, was at {target}"
                );
                let mut state = BrokerState::new(BrokerStatus::Hung, reason);
                // If both brokers serve other followers, only the link between them may be broken.
                let is_proven = stalls.by_follower.get(&follower) > Some(&1)
                    || self.serves(leader) && !serving.contains(&follower);
                state.suspect = (!is_proven).then_some(leader);
                state
            };
            if stalls.by_follower.get(&follower) == Some(&1) {
                let link = self.stalled().find(|it| it.follower == follower);
                state.stalled_behind = link.map(|it| it.leader);
            }
            faults.insert(follower, state);
        }
        faults
    }

    /// Returns the followers that stand still behind exactly one leader, which serves others.
    pub(super) fn stalled_on_one_link(&self) -> BTreeSet<BrokerId> {
        let counts = self.stalls().by_follower;
        let links = self.behind.keys().filter(|it| self.serves(it.leader));
        let followers = links.map(|it| it.follower);
        followers.filter(|id| counts.get(id) == Some(&1)).collect()
    }

    /// Iterates over the links on which a replica should have advanced, and none has.
    fn stalled(&self) -> impl Iterator<Item = &Link> {
        let is_due = |replica: &Behind| replica.end.is_ok() && !replica.is_throttled;
        self.behind.iter().filter_map(move |(link, replicas)| {
            (!self.advanced.contains(link) && replicas.iter().any(is_due)).then_some(link)
        })
    }

    fn stalls(&self) -> Stalls {
        let mut stalls = Stalls::default();
        for link in self.stalled() {
            *stalls.by_follower.entry(link.follower).or_default() += 1;
        }
        let mut witnesses: BTreeMap<BrokerId, usize> = BTreeMap::new();
        for &Link { leader, follower } in self.stalled() {
            if stalls.by_follower[&follower] == 1 || self.has_advanced(follower) {
                *witnesses.entry(leader).or_default() += 1;
            }
        }
        witnesses.retain(|&leader, count| *count > 1 && !self.serves(leader));
        stalls.hung_leaders = witnesses.into_keys().collect();
        stalls
    }

    /// Whether a broker copies nothing from any of several leaders. One without leaderships may
    /// just have started.
    fn stands_still(&self, follower: BrokerId, stalls: &Stalls) -> bool {
        stalls.by_follower.get(&follower) > Some(&1)
            && self.leaders.contains(&follower)
            && !self.has_advanced(follower)
    }

    fn has_advanced(&self, follower: BrokerId) -> bool {
        self.advanced.iter().any(|link| link.follower == follower)
    }

    /// Whether a leader has delivered records, on a link that has not stalled since.
    fn serves(&self, leader: BrokerId) -> bool {
        let recent = (self.recent.keys()).filter(|link| !self.behind.contains_key(link));
        recent.chain(&self.advanced).any(|it| it.leader == leader)
    }
}
