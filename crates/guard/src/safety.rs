//! Decides whether the cluster can spare the broker.
//!
//! After 30 s of a hung disk, the healthy followers that are waiting to join the ISR count too.
//!
//! Another broker's hung disk shows only when that broker stops fetching the metadata log. It
//! therefore counts as healthy if `metadata.log.dir` is on a separate disk, or in an idle cluster
//! with `metadata.max.idle.interval.ms=0`. That setting can also delay this broker's failover until
//! a request thread blocks.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use klamm_metadata::{Broker, ConfigResource, Image, Partition, Topic};
use klamm_protocol::{BrokerId, Offset, PartitionIndex};

use crate::{Directory, Observation, Refusal, Settings};

const MIN_ISR: &str = "min.insync.replicas";

/// The longest delay between the guards of the first and the last broker.
const MAX_STAGGER: Duration = Duration::from_secs(1);
/// The delay between two guards in a small cluster.
const STAGGER_STEP: Duration = Duration::from_millis(125);
/// The default `replica.lag.time.max.ms`, after which the other partitions would resume without a
/// guard.
const LASTING_STALL: Duration = Duration::from_secs(30);
/// How far a healthy broker may be behind the guard in the metadata log, unless the timeout is
/// shorter than twice this.
const MAX_METADATA_LAG: Duration = Duration::from_millis(1500);

/// The guarded broker's place in the cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Membership<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) image: &'a Image,
    pub(crate) broker: &'a Broker,
}

/// Tells healthy peers from those that only respond.
///
/// A broker whose disk has stalled still responds to a probe, as long as one request handler is
/// free. But it cannot append to its copy of the metadata log, to which an idle controller adds a
/// record twice a second. This misses a peer whose appends still go to the page cache, or to
/// another disk.
#[derive(Debug)]
pub(crate) struct PeerHealth {
    max_lag: Duration,
    /// When the guard first saw each recent offset. Only the first entry is older than `max_lag`.
    offsets: VecDeque<(Duration, Offset)>,
    /// The time of the guard's latest metadata.
    as_of: Duration,
}

impl Membership<'_> {
    /// The topics that cannot spare a frozen broker.
    pub(crate) fn freeze_objections(&self, is_healthy: impl Fn(BrokerId) -> bool) -> Vec<Refusal> {
        self.shortfalls(|partition, min_isr| {
            let healthy = self.count(partition.isr(), &is_healthy);
            let counts = self.is_replicating(partition) && !self.is_exempt(partition, healthy);
            counts.then_some((healthy, min_isr))
        })
    }

    /// The topics that cannot spare a broker of which only the `working` directories complete
    /// writes. A replica in one of those counts even while it catches up.
    ///
    /// Shared storage can stall the peers' disks too, without a sign that the guard could see yet.
    /// Two more rules keep a disk that never recovers from holding other brokers' partitions:
    ///
    /// - A partition with three or more replicas is not left to a single one.
    /// - No replica can join the ISR of a leader with a hung disk. So if the disk has been stalled
    ///   for [`LASTING_STALL`] and an ISR member can take over, the healthy replicas that wait to
    ///   join count too.
    pub(crate) fn hung_disk_objections(
        &self,
        working: &[&Directory],
        stalled_for: Duration,
        is_healthy: impl Fn(BrokerId) -> bool,
    ) -> Vec<Refusal> {
        let is_lasting = stalled_for >= LASTING_STALL;
        self.shortfalls(|partition, min_isr| {
            let works = self.is_in(partition, working);
            let blocks_replication = !works && partition.leader() == self.broker.id;
            let healthy = match self.count(partition.isr(), &is_healthy) {
                in_sync if !works && self.is_exempt(partition, in_sync) => return None,
                1.. if blocks_replication && is_lasting => {
                    self.count(partition.replicas(), &is_healthy)
                }
                in_sync => in_sync,
            };
            let needed = min_isr.max(if partition.replicas().len() > 2 { 2 } else { 1 });
            (works || self.is_replicating(partition)).then_some((healthy, needed))
        })
    }

    /// The topics that need the replicas in the `working` directories of a paused broker.
    pub(crate) fn pause_objections(&self, working: &[&Directory]) -> Vec<Refusal> {
        if working.is_empty() {
            return Vec::new();
        }
        self.shortfalls(|partition, min_isr| {
            let in_sync = self.count(partition.isr(), |_| true);
            self.is_in(partition, working).then_some((in_sync, min_isr))
        })
    }

    /// The topics for which fencing a broker that has exited is worse than waiting for its session
    /// to expire.
    ///
    /// If the other ISR members have failed too, the order of fencing decides which of them must
    /// return. If there are none, the controller may elect an out-of-sync replica; whether it would
    /// depends on the controller's own file.
    pub(crate) fn exit_objections(&self, is_healthy: impl Fn(BrokerId) -> bool) -> Vec<Refusal> {
        let has_peer = |brokers: &[BrokerId]| brokers.iter().any(|id| self.is_peer(*id));
        let mut refusals = self.first_of_each_topic(|topic, index, partition| {
            let is_last = **partition.isr() == [self.broker.id];
            let is_unclean =
                is_last && has_peer(partition.replicas()) && !has_peer(partition.elr());
            is_unclean.then(|| Refusal::UncleanElection(name(topic, index)))
        });
        refusals.extend(self.shortfalls(|partition, _| {
            let is_shared = self.is_replicating(partition) && partition.isr().len() > 1;
            is_shared.then(|| (self.count(partition.isr(), &is_healthy), 1))
        }));
        refusals
    }

    /// The topics whose min ISR needs every replica, including the broker's.
    pub(crate) fn dependent_topics(&self) -> Vec<String> {
        let min_isr = self.min_isr();
        self.first_of_each_topic(|topic, _, partition| {
            let is_dependent = min_isr(topic, partition) == partition.replicas().len();
            is_dependent.then(|| topic.name().to_string())
        })
    }

    /// Checks that the broker has registered no log directory beyond those that the guard probes.
    pub(crate) fn check_probed(&self, directories: &[Directory]) -> Result<(), Refusal> {
        let probed = directories.iter().filter(|it| self.is_online(it)).count();
        match self.broker.log_dirs.len() {
            registered if registered > probed => {
                Err(Refusal::UnprobedDirectory { registered, probed })
            }
            _ => Ok(()),
        }
    }

    /// The active brokers that share a partition with the guarded one.
    pub(crate) fn peers(&self) -> BTreeSet<BrokerId> {
        let partitions = self.image.topics().of_broker(self.broker.id);
        let mut peers = BTreeSet::new();
        peers.extend(partitions.flat_map(|(_, partition)| partition.replicas().iter()));
        peers.retain(|id| self.is_peer(*id));
        peers
    }

    /// How long this guard waits for those of brokers with lower ids, which may have the same
    /// fault.
    pub(crate) fn stagger(&self) -> Duration {
        let active = || self.image.cluster().brokers().filter(|it| it.is_active());
        let rank = active().filter(|it| it.id < self.broker.id).count() as u32;
        let count = active().count().max(1) as u32;
        STAGGER_STEP.min(MAX_STAGGER / count) * rank
    }

    /// Whether the broker uses a log directory, and has not reported it as failed.
    pub(crate) fn is_online(&self, directory: &Directory) -> bool {
        directory.id.is_none_or(|id| self.broker.has_online_dir(id))
    }

    /// Passes each partition and its min ISR to `assess`. If the partition depends on the broker,
    /// that returns how many other replicas it has, and how many it needs.
    fn shortfalls(
        &self,
        assess: impl Fn(&Partition, usize) -> Option<(usize, usize)>,
    ) -> Vec<Refusal> {
        let min_isr = self.min_isr();
        self.first_of_each_topic(|topic, index, partition| {
            let (healthy, needed) = assess(partition, min_isr(topic, partition))?;
            (healthy < needed).then(|| Refusal::MinIsr {
                partition: name(topic, index),
                healthy,
                needed,
            })
        })
    }

    /// Returns a function that computes a partition's effective min ISR.
    fn min_isr(&self) -> impl Fn(&Topic, &Partition) -> usize {
        let (brokers, configs) = (self.image.cluster().brokers(), self.image.configs());
        // An invalid value requires every replica.
        let parse = |value: &str| value.trim().parse().unwrap_or(usize::MAX);
        // Any broker may become the leader, and each can have its own default.
        let defaults = brokers.map(|it| configs.node_value(it.id, MIN_ISR));
        let defaults = defaults.map(|value| value.map_or(self.settings.min_isr, parse));
        let default = defaults.max().unwrap_or(self.settings.min_isr);
        move |topic, partition| {
            let configured = configs.value(&ConfigResource::topic(topic.name()), MIN_ISR);
            let configured = configured.map_or(default, parse);
            configured.min(partition.replicas().len()).max(1)
        }
    }

    /// Passes the broker's partitions to `select`, and keeps one result for each topic.
    fn first_of_each_topic<T>(
        &self,
        select: impl Fn(&Topic, PartitionIndex, &Partition) -> Option<T>,
    ) -> Vec<T> {
        let (topics, mut results) = (self.image.topics(), BTreeMap::new());
        for (place, partition) in topics.of_broker(self.broker.id) {
            if let Some(topic) = topics.by_id(place.topic)
                && let Entry::Vacant(entry) = results.entry(topic.name())
                && let Some(result) = select(topic, place.index, partition)
            {
                entry.insert(result);
            }
        }
        results.into_values().collect()
    }

    /// Whether the broker is in the ISR of a replicated partition. A single replica that has failed
    /// is unavailable whether or not the guard acts.
    fn is_replicating(&self, partition: &Partition) -> bool {
        partition.replicas().len() > 1 && partition.isr().contains(&self.broker.id)
    }

    /// Whether the min ISR may be ignored, because all replicas but the failed one are `in_sync`.
    ///
    /// A partition that needs every replica stops taking `acks=all` writes anyway, at the latest
    /// when the page cache no longer absorbs them. It must not hold up the other partitions. Only
    /// the ELR keeps the fenced replica electable, in case the others lose their unflushed records.
    fn is_exempt(&self, partition: &Partition, in_sync: usize) -> bool {
        in_sync + 1 == partition.replicas().len() && self.image.features().elr_enabled()
    }

    /// The number of healthy peers among `brokers`.
    fn count(&self, brokers: &[BrokerId], is_healthy: impl Fn(BrokerId) -> bool) -> usize {
        let peers = brokers.iter().filter(|id| self.is_peer(**id));
        peers.filter(|id| is_healthy(**id)).count()
    }

    /// Whether the broker's replica of `partition` may be in one of `directories`.
    fn is_in(&self, partition: &Partition, directories: &[&Directory]) -> bool {
        let Some(assigned) = partition.directory(self.broker.id) else {
            return false;
        };
        let is_known = self.broker.log_dirs.contains(&assigned);
        let may_hold = |it: &&Directory| !is_known || it.id.is_none_or(|id| id == assigned);
        self.broker.has_online_dir(assigned) && directories.iter().any(may_hold)
    }

    fn is_peer(&self, id: BrokerId) -> bool {
        let broker = self.image.cluster().broker(id);
        id != self.broker.id && broker.is_some_and(Broker::is_active)
    }
}

impl PeerHealth {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self {
            max_lag: MAX_METADATA_LAG.min(timeout / 2),
            offsets: VecDeque::new(),
            as_of: Duration::ZERO,
        }
    }

    pub(crate) fn observe(&mut self, seen: &Observation) {
        let as_of = seen.metadata.as_ref().map_or(self.as_of, |it| it.as_of);
        // After a gap, records that are new to the guard may be old.
        if as_of > std::mem::replace(&mut self.as_of, as_of) + self.max_lag {
            self.offsets.clear();
        }
        if let Some(offset) = seen.latest_offset()
            && self.offsets.back().is_none_or(|(_, last)| *last != offset)
        {
            self.offsets.push_back((seen.now, offset));
        }
        let is_old = |(at, _): &(Duration, Offset)| seen.age(*at) >= self.max_lag;
        while self.offsets.get(1).is_some_and(is_old) {
            self.offsets.pop_front();
        }
    }

    /// Whether a broker has responded to a probe that was sent at `since` or later, and keeps up
    /// with the metadata log.
    pub(crate) fn is_healthy(&self, seen: &Observation, id: BrokerId, since: Duration) -> bool {
        let response = seen.peers.get(&id);
        response.is_some_and(|it| it.sent_at >= since && !self.is_behind(it.metadata_offset))
    }

    /// Whether a broker that reports this offset now does not keep up with the metadata log.
    pub(crate) fn is_behind(&self, offset: Option<Offset>) -> bool {
        let offsets = offset.zip(self.offsets.front());
        offsets.is_some_and(|(offset, (_, required))| offset < *required)
    }
}

fn name(topic: &Topic, index: PartitionIndex) -> String {
    format!("{}-{}", topic.name(), index.0)
}
