//! Keeps a hung broker fenced until it has made progress.
//!
//! A fenced broker keeps fetching, and asks to be unfenced in every heartbeat. A hold is not in the
//! metadata log, which has no record for it. A new active controller therefore holds every fenced
//! broker until it has seen whether that broker's replicas are behind.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_metadata::{Broker, BrokerEpoch, Cluster, Partition, Place};
use klamm_protocol::{BrokerId, Offset, Uuid};

use super::Readmission;
use super::links::Links;
use crate::{Now, View};

/// The most stalled replicas that a hold waits for.
const MAX_STALLED: usize = 16;
/// The longest minimum hold of a flapping broker, the longest inherited hold, and how long a broker
/// that applies metadata is held after its minimum hold.
const MAX_HOLD: Duration = Duration::from_secs(300);
/// A broker is flapping if it hangs again within this time after its minimum hold.
const FLAP_WINDOW: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(super) struct Holds {
    holds: BTreeMap<BrokerId, Hold>,
    /// The length and the end of each broker's last minimum hold.
    previous: BTreeMap<BrokerId, (Duration, Now)>,
}

#[derive(Debug)]
struct Hold {
    epoch: BrokerEpoch,
    /// The partitions whose replicas must catch up. `None` until an inherited hold has found them.
    stalled: Option<BTreeSet<Place>>,
    /// The metadata offset that the broker must have applied.
    offset: Offset,
    not_before: Now,
    /// The end of an inherited hold, whose broker may have been fenced for another reason.
    expires: Option<Now>,
    /// Until when such a broker is not reported as hung.
    doubt_until: Option<Now>,
}

impl Holds {
    pub(super) fn inherit(cluster: &Cluster, session_timeout: Duration, now: Now) -> Self {
        let hold = |broker: &Broker| Hold {
            epoch: broker.epoch,
            stalled: None,
            // The heartbeat handler already requires the offset of the activation.
            offset: Offset(-1),
            not_before: now,
            expires: Some(now.after(session_timeout)),
            doubt_until: Some(now.after(session_timeout)),
        };
        let fenced = cluster.brokers().filter(|broker| broker.fenced);
        Self {
            holds: fenced.map(|broker| (broker.id, hold(broker))).collect(),
            previous: BTreeMap::new(),
        }
    }

    /// Holds a broker that was fenced at the metadata `offset`, for at least `min_hold`.
    pub(super) fn add(
        &mut self,
        (id, epoch): (BrokerId, BrokerEpoch),
        stalled: &[Place],
        offset: Offset,
        min_hold: Duration,
        now: Now,
    ) {
        self.previous
            .retain(|_, (_, end)| now < end.after(FLAP_WINDOW));
        let previous = self.previous.get(&id);
        let length = previous.map_or(min_hold, |(length, _)| *length * 2);
        let length = length.min(MAX_HOLD);
        self.previous.insert(id, (length, now.after(length)));
        let hold = Hold {
            epoch,
            stalled: Some(stalled.iter().copied().take(MAX_STALLED).collect()),
            offset,
            not_before: now.after(length),
            expires: None,
            doubt_until: None,
        };
        self.holds.insert(id, hold);
    }

    pub(super) fn contains(&self, broker: BrokerId) -> bool {
        self.holds.contains_key(&broker)
    }

    /// Whether the broker is held because it was seen to be stalled.
    pub(super) fn is_stalled(&self, broker: BrokerId) -> bool {
        self.holds.get(&broker).is_some_and(|hold| {
            hold.expires.is_none() || hold.stalled.as_ref().is_some_and(|it| !it.is_empty())
        })
    }

    /// Whether the broker is held, and has been stalled for long enough to be reported.
    pub(super) fn is_hung(&self, broker: BrokerId) -> bool {
        self.is_stalled(broker) && self.holds[&broker].doubt_until.is_none()
    }

    /// Whether the broker's readmission depends on its replica of this partition.
    pub(super) fn awaits(&self, broker: BrokerId, place: Place) -> bool {
        let stalled = self.holds.get(&broker).and_then(|it| it.stalled.as_ref());
        stalled.is_some_and(|stalled| stalled.contains(&place))
    }

    /// The held brokers.
    pub(super) fn brokers(&self) -> impl Iterator<Item = BrokerId> {
        self.holds.keys().copied()
    }

    /// The partitions whose offsets decide about readmission.
    pub(super) fn partitions(&self) -> BTreeSet<Place> {
        let stalled = self.holds.values().filter_map(|it| it.stalled.as_ref());
        stalled.flatten().copied().collect()
    }

    /// Ends the holds of restarted brokers, and stops waiting for replicas that cannot catch up.
    pub(super) fn update(&mut self, view: &View<'_>, links: &Links, now: Now) {
        self.holds.retain(|id, hold| {
            let broker = view.image().cluster().broker(*id);
            hold.doubt_until.take_if(|until| *until <= now);
            if let Some(stalled) = &mut hold.stalled {
                stalled.retain(|place| {
                    let partition = view.image().topics().partition(*place);
                    partition.is_some_and(|partition| can_follow(view, links, *id, partition))
                });
            }
            broker.is_some_and(|broker| broker.fenced && broker.epoch == hold.epoch)
                && hold.expires.is_none_or(|at| now < at)
        });
    }

    /// Ends an inherited hold that has no evidence, because the broker is not serving requests. It
    /// may have to be unfenced before it does.
    pub(super) fn drop_untested(&mut self, broker: BrokerId) {
        self.holds
            .retain(|id, hold| *id != broker || hold.stalled.is_some());
    }

    /// Records which of the broker's replicas have `reached` a recent end offset of their leaders,
    /// and which are `behind` it.
    pub(super) fn compared(
        &mut self,
        broker: BrokerId,
        reached: &[Place],
        behind: &[Place],
        now: Now,
    ) {
        let Some(hold) = self.holds.get_mut(&broker) else {
            return;
        };
        match &mut hold.stalled {
            Some(stalled) => stalled.retain(|place| !reached.contains(place)),
            None => {
                hold.stalled = Some(behind.iter().copied().take(MAX_STALLED).collect());
                hold.expires = Some(now.after(MAX_HOLD));
            }
        }
    }

    /// Stops waiting for the broker's replicas in the log `directories`, which have completed a
    /// write. A replica can also stand still because an append failed: Apache Kafka then does not
    /// fetch it again before the next election.
    pub(super) fn written(&mut self, view: &View<'_>, broker: BrokerId, directories: &[Uuid]) {
        let hold = self.holds.get_mut(&broker);
        if let Some(stalled) = hold.and_then(|hold| hold.stalled.as_mut()) {
            let is_working = |id| directories.contains(&id);
            stalled.retain(|place| !directory(view, broker, *place).is_some_and(is_working));
        }
    }

    /// Ends the hold of a broker that has applied the metadata up to `offset`, if it may be
    /// unfenced.
    pub(super) fn release(
        &mut self,
        view: &View<'_>,
        links: &Links,
        (broker, offset): (BrokerId, Offset),
        now: Now,
    ) -> Option<Readmission> {
        let hold = self.holds.get(&broker)?;
        let topics = view.image().topics();
        // An unclean election may need any replica, also one outside the ISR and ELR.
        let may_lead = |(_, partition): (_, &Partition)| {
            partition.leader().known().is_none() && partition.replicas().contains(&broker)
        };
        // Either list has all such partitions, so the search ends with the shorter one.
        let mut pairs = topics.leaderless().zip(topics.of_broker(broker));
        let is_needed = pairs.any(|(offline, own)| may_lead(offline) || may_lead(own));
        let follows = |(_, partition)| can_follow(view, links, broker, partition);
        let reason = match &hold.stalled {
            _ if is_needed => Readmission::OfflinePartition,
            _ if now < hold.not_before || offset < hold.offset => return None,
            Some(stalled) if stalled.is_empty() => Readmission::CaughtUp,
            None if !topics.of_broker(broker).any(follows) => Readmission::CaughtUp,
            _ if !links.is_accessible(broker) => Readmission::Expired,
            _ if hold.not_before.after(MAX_HOLD) <= now => Readmission::Expired,
            Some(stalled) if could_restore_min_isr(view, broker, stalled) => Readmission::MinIsr,
            _ => return None,
        };
        self.holds.remove(&broker);
        Some(reason)
    }
}

fn directory(view: &View<'_>, broker: BrokerId, place: Place) -> Option<Uuid> {
    view.image().topics().partition(place)?.directory(broker)
}

/// Whether a partition is below min ISR, and `broker`'s replica of it shares no log directory with
/// the `stalled` ones.
fn could_restore_min_isr(view: &View<'_>, broker: BrokerId, stalled: &BTreeSet<Place>) -> bool {
    let stalled = stalled.iter().map(|place| directory(view, broker, *place));
    let stalled: BTreeSet<_> = stalled.collect();
    let registered = view.image().cluster().broker(broker);
    let directories = registered.map_or(&[][..], |broker| &broker.log_dirs);
    // This spares a broker with one log directory the scan at every heartbeat.
    if directories.iter().all(|id| stalled.contains(&Some(*id))) {
        return false;
    }
    let topics = view.image().topics();
    topics.of_broker(broker).any(|(place, partition)| {
        let is_below_min_isr = |topic| partition.isr().len() < view.likely_min_isr(topic);
        !stalled.contains(&partition.directory(broker))
            && view.has_online_dir(partition, broker)
            && topics.by_id(place.topic).is_some_and(is_below_min_isr)
    })
}

/// Whether probes can show that `broker`'s replica catches up with the partition's leader.
fn can_follow(view: &View<'_>, links: &Links, broker: BrokerId, partition: &Partition) -> bool {
    view.has_online_dir(partition, broker) && links.is_accessible(partition.leader())
}
