//! Keeps a hung broker fenced until it has made progress, and no longer.
//!
//! A fenced broker keeps fetching, and asks to be unfenced in every heartbeat. A hold is not in the
//! metadata log, which has no record for it. A new active controller therefore holds every fenced
//! broker until it has seen whether that broker's replicas are behind.
//!
//! A broker that hangs repeatedly gets no longer hold, because partitions may need it for min ISR.
//! The rebalancer already returns its leaderships slowly.
//!
//! The log gives one of these reasons for the end of a hold:
//!
//! | Reason | Meaning |
//! | --- | --- |
//! | `CaughtUp` | The stalled replicas have caught up, or their log directories complete writes |
//! | `OfflinePartition` | The broker has a replica of an offline partition |
//! | `MinIsr` | A partition below min ISR has a replica in a directory not known to be stalled |
//! | `Expired` | The broker cannot be read any more, or has shown no progress for five minutes |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_metadata::{Broker, BrokerEpoch, Cluster, Partition, Place};
use klamm_protocol::{BrokerId, Offset, Uuid};

use super::Readmission;
use super::brokers::ProbedBrokers;
use crate::{Now, View};

/// The most stalled replicas that a hold waits for.
const MAX_STALLED: usize = 16;
/// How long a hold waits for progress, which may never become visible: Apache Kafka stops fetching
/// a replica after a failed append, and a proxy can swallow the probes.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub(super) struct Holds {
    holds: BTreeMap<BrokerId, Hold>,
}

#[derive(Debug)]
struct Hold {
    epoch: BrokerEpoch,
    phase: Phase,
    /// The partitions whose replicas must catch up.
    stalled: BTreeSet<Place>,
    expires: Now,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// A previous controller fenced the broker, and its replicas have not been read yet.
    Inherited { report_at: Now },
    /// Its replicas were behind when they were first read, as they are after any outage. It is
    /// reported as hung only if it has made no progress by `report_at`.
    Suspected { report_at: Now },
    /// This controller fenced the broker as hung, with records up to the metadata `offset`.
    Fenced { offset: Offset },
}

impl Hold {
    fn is_inherited(&self) -> bool {
        matches!(self.phase, Phase::Inherited { .. })
    }

    /// Whether the broker was seen to be stalled.
    fn has_evidence(&self) -> bool {
        matches!(self.phase, Phase::Fenced { .. }) || !self.stalled.is_empty()
    }
}

impl Holds {
    pub(super) fn inherit(cluster: &Cluster, session_timeout: Duration, now: Now) -> Self {
        let session_end = now.after(session_timeout);
        let hold = |broker: &Broker| Hold {
            epoch: broker.epoch,
            phase: Phase::Inherited {
                report_at: session_end,
            },
            stalled: BTreeSet::new(),
            expires: session_end,
        };
        let fenced = cluster.brokers().filter(|broker| broker.fenced);
        Self {
            holds: fenced.map(|broker| (broker.id, hold(broker))).collect(),
        }
    }

    /// Holds a broker that the records up to the metadata `offset` have fenced.
    pub(super) fn add(&mut self, broker: &Broker, stalled: &[Place], offset: Offset, now: Now) {
        debug_assert!(broker.fenced, "only a fenced broker is held");
        let hold = Hold {
            epoch: broker.epoch,
            phase: Phase::Fenced { offset },
            stalled: stalled.iter().copied().take(MAX_STALLED).collect(),
            expires: now.after(PROGRESS_TIMEOUT),
        };
        self.holds.insert(broker.id, hold);
    }

    pub(super) fn contains(&self, broker: BrokerId) -> bool {
        self.holds.contains_key(&broker)
    }

    /// Whether the broker is held because it was seen to be stalled.
    pub(super) fn is_stalled(&self, broker: BrokerId) -> bool {
        self.holds.get(&broker).is_some_and(Hold::has_evidence)
    }

    /// Whether the broker is held, and has been stalled for long enough to be reported.
    pub(super) fn is_hung(&self, broker: BrokerId, now: Now) -> bool {
        self.holds
            .get(&broker)
            .is_some_and(|hold| match hold.phase {
                Phase::Inherited { .. } => false,
                Phase::Suspected { report_at } => hold.has_evidence() && report_at <= now,
                Phase::Fenced { .. } => true,
            })
    }

    /// Whether the broker's readmission depends on its replica of this partition.
    pub(super) fn awaits(&self, broker: BrokerId, place: Place) -> bool {
        let hold = self.holds.get(&broker);
        hold.is_some_and(|hold| hold.stalled.contains(&place))
    }

    /// The held brokers.
    pub(super) fn brokers(&self) -> impl Iterator<Item = BrokerId> {
        self.holds.keys().copied()
    }

    /// The partitions whose offsets decide about readmission.
    pub(super) fn partitions(&self) -> BTreeSet<Place> {
        let stalled = self.holds.values().flat_map(|hold| &hold.stalled);
        stalled.copied().collect()
    }

    /// Ends the holds of restarted brokers, and stops waiting for replicas that cannot catch up.
    pub(super) fn update(&mut self, view: &View<'_>, brokers: &ProbedBrokers, now: Now) {
        self.holds.retain(|id, hold| {
            hold.stalled.retain(|place| {
                let partition = view.image().topics().partition(*place);
                partition.is_some_and(|partition| can_follow(view, brokers, *id, partition))
            });
            let broker = view.image().cluster().broker(*id);
            // An expired hold of a broker that this controller fenced ends at a heartbeat.
            broker.is_some_and(|broker| broker.fenced && broker.epoch == hold.epoch)
                && (matches!(hold.phase, Phase::Fenced { .. }) || now < hold.expires)
        });
    }

    /// Ends an inherited hold, because the broker is not serving requests. It may have to be
    /// unfenced before it does.
    pub(super) fn drop_inherited(&mut self, broker: BrokerId) {
        self.holds
            .retain(|id, hold| *id != broker || !hold.is_inherited());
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
        if let Phase::Inherited { report_at } = hold.phase {
            hold.phase = Phase::Suspected { report_at };
            hold.stalled = behind.iter().copied().take(MAX_STALLED).collect();
            hold.expires = now.after(PROGRESS_TIMEOUT);
        }
        hold.stalled.retain(|place| !reached.contains(place));
    }

    /// Stops waiting for the broker's replicas in the log `directories`, which have completed a
    /// write. A replica can also stand still because an append failed: Apache Kafka then does not
    /// fetch it again before the next election.
    pub(super) fn written(&mut self, view: &View<'_>, broker: BrokerId, directories: &[Uuid]) {
        if let Some(hold) = self.holds.get_mut(&broker) {
            let is_working = |id| directories.contains(&id);
            hold.stalled
                .retain(|place| !directory(view, broker, *place).is_some_and(is_working));
        }
    }

    /// Ends the hold of a broker that has applied the metadata up to `applied`, if it may be
    /// unfenced.
    pub(super) fn release(
        &mut self,
        view: &View<'_>,
        brokers: &ProbedBrokers,
        broker: BrokerId,
        applied: Offset,
        now: Now,
    ) -> Option<Readmission> {
        let hold = self.holds.get(&broker)?;
        let mut replicas = view.image().topics().of_broker(broker);
        let follows = |(_, partition)| can_follow(view, brokers, broker, partition);
        let reason = match hold.phase {
            _ if has_offline_partition(view, broker) => Readmission::OfflinePartition,
            // Until then the broker believes that it is still a leader.
            Phase::Fenced { offset } if applied < offset => return None,
            Phase::Inherited { .. } if !replicas.any(follows) => Readmission::CaughtUp,
            _ if !hold.is_inherited() && hold.stalled.is_empty() => Readmission::CaughtUp,
            _ if !brokers.is_accessible(broker) || hold.expires <= now => Readmission::Expired,
            _ if could_restore_min_isr(view, broker, &hold.stalled) => Readmission::MinIsr,
            _ => return None,
        };
        self.holds.remove(&broker);
        Some(reason)
    }
}

fn directory(view: &View<'_>, broker: BrokerId, place: Place) -> Option<Uuid> {
    view.image().topics().partition(place)?.directory(broker)
}

/// Whether `broker` has a replica of an offline partition. An unclean election may need any
/// replica, also one outside the ISR and ELR.
fn has_offline_partition(view: &View<'_>, broker: BrokerId) -> bool {
    let may_lead = |(_, partition): (_, &Partition)| {
        partition.leader().known().is_none() && partition.replicas().contains(&broker)
    };
    let topics = view.image().topics();
    // Either list has all such partitions, so the search ends with the shorter one.
    let mut pairs = topics.leaderless().zip(topics.of_broker(broker));
    pairs.any(|(offline, own)| may_lead(offline) || may_lead(own))
}

/// Whether a partition is below min ISR, and `broker`'s replica of it shares no log directory with
/// the `stalled` ones.
fn could_restore_min_isr(view: &View<'_>, broker: BrokerId, stalled: &BTreeSet<Place>) -> bool {
    let stalled = stalled.iter().map(|place| directory(view, broker, *place));
    let stalled: BTreeSet<_> = stalled.collect();
    let registered = view.image().cluster().broker(broker);
    let directories = registered.map_or(&[][..], |broker| &broker.log_dirs);
    // This spares a broker with one log directory the scan at every heartbeat.
    if !stalled.is_empty() && directories.iter().all(|id| stalled.contains(&Some(*id))) {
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
fn can_follow(
    view: &View<'_>,
    brokers: &ProbedBrokers,
    broker: BrokerId,
    partition: &Partition,
) -> bool {
    view.has_online_dir(partition, broker) && brokers.is_accessible(partition.leader())
}
