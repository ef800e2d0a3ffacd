//! The state of the mock: a KRaft cluster without records, whose brokers apply changes at once.
//!
//! Offsets are functions of time, and ISRs follow from the status of the brokers, so the mock does
//! no work between requests.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::{Instant, SystemTime};

use klamm_protocol::{ErrorCode, SmallString, SmallVec, Uuid};

use super::disks::SlowDisks;

pub(super) const HOST: &str = "127.0.0.1";
/// Kafka's default `replica.fetch.backoff.ms`.
pub(super) const DEFAULT_BACKOFF_MS: u32 = 1_000;

/// Each partition has this many replicas: one in each rack, unless the cluster is untidy.
pub(super) const RACKS: usize = 3;
const PARTITIONS_PER_TOPIC: u32 = 20;
/// Kafka's default `metadata.max.idle.interval.ms`.
const NO_OP_INTERVAL_MS: i64 = 500;
/// No partition receives records.
const LOG_END: i64 = 1_000_000_000;

/// Kafka's default `log.retention.hours`.
pub(super) const RETENTION_HOURS: i64 = 168;
/// The log start of most replicas, whose oldest segment still has expired records.
const USUAL_LOG_START: i64 = 100_000_000;
/// The first record within the retention. A *late* replica has rolled a segment here, and has
/// deleted all earlier ones.
pub(super) const FIRST_RETAINED: i64 = 200_000_000;
/// One in this many replicas is late.
const LATE_INTERVAL: usize = 5;

#[derive(Clone, Copy)]
pub(super) struct Spec {
    pub(super) brokers: i32,
    /// How many of the last brokers host no replica.
    pub(super) empty_brokers: i32,
    /// Whether each partition has a late follower, and the disks are [slow](SlowDisks).
    pub(super) is_aged: bool,
    /// Whether every second topic ignores the racks, and the sizes of the topics differ.
    pub(super) is_untidy: bool,
    /// The log directories of each broker, each on a volume of its own.
    pub(super) disks: usize,
    pub(super) partitions: u32,
    /// Whether the log sizes grow. The offsets never do.
    pub(super) has_growing_logs: bool,
    pub(super) backoff_ms: u32,
}

pub(super) struct SharedCluster(RwLock<Cluster>);

pub(super) struct Cluster {
    pub(super) spec: Spec,
    /// Sorted by id, from 1.
    pub(super) brokers: Vec<Broker>,
    /// Sorted by name.
    pub(super) topics: Vec<Topic>,
    pub(super) controller_port: u16,
    /// The number of leaders that clients have elected.
    pub(super) elections: usize,
    /// The number of offsets that clients have looked up by timestamp.
    pub(super) lookups: AtomicUsize,
    pub(super) slow_disks: Option<Arc<SlowDisks>>,
    /// The values that clients have set, by resource type and name.
    pub(super) dynamic_configs: HashMap<(i8, SmallString), BTreeMap<SmallString, SmallString>>,
    /// The number of metadata records, apart from no-op records.
    changes: i64,
    last_change_ms: i64,
    started: Instant,
    started_unix_ms: i64,
}

pub(super) struct Broker {
    pub(super) id: i32,
    pub(super) port: u16,
    pub(super) status: Status,
    /// The sorted replicas, each as a position in [`Cluster::topics`] and a partition index.
    pub(super) hosted: Vec<(usize, i32)>,
    /// The next epoch of each fetch session.
    pub(super) sessions: HashMap<i32, i32>,
    /// The broker's last fetch of the metadata log, if it is down.
    pub(super) final_fetch: Option<MetadataFetch>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
    InSync,
    /// Fenced, after a controlled shutdown.
    Down,
    /// Unfenced and in no ISR. Its replicas advance, but stay behind.
    CatchingUp,
}

#[derive(Clone, Copy)]
pub(super) struct MetadataFetch {
    pub(super) end_offset: i64,
    pub(super) unix_ms: i64,
}

pub(super) struct Topic {
    pub(super) name: SmallString,
    pub(super) id: Uuid,
    pub(super) partitions: Vec<Partition>,
}

pub(super) struct Partition {
    pub(super) replicas: [i32; RACKS],
    pub(super) leader: i32,
    pub(super) leader_epoch: i32,
    /// The replica that starts at [`FIRST_RETAINED`].
    pub(super) late_replica: Option<i32>,
    /// The growth of each replica's log.
    pub(super) bytes_per_second: i64,
    /// One bit for each rack whose replica has reported its latest offset.
    read_racks: AtomicU8,
}

impl Cluster {
    /// Places the replicas at random, but in the same way in every run.
    pub(super) fn new(spec: Spec, ports: &[u16], controller_port: u16) -> Self {
        let mut brokers = Vec::from_iter((1..).zip(ports).map(|(id, &port)| Broker {
            id,
            port,
            status: Status::InSync,
            hosted: Vec::new(),
            sessions: HashMap::new(),
            final_fetch: None,
        }));
        let hosts = 1..=spec.brokers - spec.empty_brokers;
        let racks: [Vec<i32>; RACKS] =
            std::array::from_fn(|it| hosts.clone().filter(|&id| rack(id) == it).collect());
        let (mut rng, mut topics) = (fastrand::Rng::with_seed(1), Vec::new());
        for first in (0..spec.partitions).step_by(PARTITIONS_PER_TOPIC as usize) {
            let count = PARTITIONS_PER_TOPIC.min(spec.partitions - first) as i32;
            let position = topics.len();
            let partitions = (0..count).map(|index| {
                let mut replicas = racks.each_ref().map(|ids| ids[rng.usize(..ids.len())]);
                if spec.is_untidy && position.is_multiple_of(2) {
                    let ids = rng.choose_multiple(hosts.clone(), RACKS);
                    replicas.copy_from_slice(&ids);
                }
                rng.shuffle(&mut replicas);
                for id in replicas {
                    brokers[id as usize - 1].hosted.push((position, index));
                }

                let earlier_replicas = (first as usize + index as usize) * RACKS;
                let late = if spec.is_aged {
                    Some(1 + index as usize % 2)
                } else {
                    (0..RACKS).find(|n| (earlier_replicas + n).is_multiple_of(LATE_INTERVAL))
                };
                Partition {
                    replicas,
                    late_replica: late.map(|n| replicas[n]),
                    leader: replicas[0],
                    leader_epoch: 0,
                    bytes_per_second: match (spec.has_growing_logs, replicas[0]) {
                        (false, _) => 0,
                        (true, 1) => 2 * typical_rate(position),
                        (true, _) => typical_rate(position),
                    },
                    read_racks: 0.into(),
                }
            });
            topics.push(Topic {
                name: format!("service-{position:05}.events").as_str().into(),
                partitions: partitions.collect(),
                id: Uuid::from_bytes(rng.u128(..).to_be_bytes()),
            });
        }
        let now = SystemTime::UNIX_EPOCH
            .elapsed()
            .expect("the clock is past 1970");
        Self {
            spec,
            brokers,
            topics,
            controller_port,
            elections: 0,
            lookups: 0.into(),
            slow_disks: spec.is_aged.then(Arc::default),
            dynamic_configs: HashMap::new(),
            changes: spec.partitions.into(),
            last_change_ms: 0,
            started: Instant::now(),
            started_unix_ms: now.as_millis() as i64,
        }
    }

    pub(super) fn broker(&self, id: i32) -> &Broker {
        &self.brokers[id as usize - 1]
    }

    pub(super) fn broker_mut(&mut self, id: i32) -> &mut Broker {
        &mut self.brokers[id as usize - 1]
    }

    /// Finds a topic by the number in its name, which is faster than hashing the name.
    pub(super) fn position(&self, name: &SmallString) -> Option<usize> {
        let number = name.strip_prefix("service-")?.strip_suffix(".events")?;
        let position: usize = number.parse().ok()?;
        (self.topics.get(position)?.name == *name).then_some(position)
    }

    pub(super) fn topic(&self, name: &SmallString) -> Option<&Topic> {
        Some(&self.topics[self.position(name)?])
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.topics.iter().flat_map(|topic| &topic.partitions)
    }

    pub(super) fn replicas_with(&self, partition: &Partition, status: Status) -> SmallVec<i32, 4> {
        let replicas = partition.replicas.into_iter();
        replicas
            .filter(|&id| self.broker(id).status == status)
            .collect()
    }

    /// The end offset of every replica on a broker.
    pub(super) fn log_end(&self, id: i32) -> i64 {
        match self.broker(id).status {
            Status::CatchingUp => FIRST_RETAINED + self.elapsed_ms(),
            _ => LOG_END,
        }
    }

    /// The size of a topic's replicas, as a multiple of the usual one.
    pub(super) fn size_factor(&self, topic: usize) -> i64 {
        if self.spec.is_untidy {
            1 + topic as i64 % 3
        } else {
            1
        }
    }

    /// Returns the disk that a partition has on each of its brokers. The last disk of an untidy
    /// broker is new.
    pub(super) fn disk(&self, topic: usize, index: i32) -> usize {
        let used_disks = (self.spec.disks - usize::from(self.spec.is_untidy)).max(1);
        (topic * PARTITIONS_PER_TOPIC as usize + index as usize) % used_disks
    }

    /// The bytes that each replica of `partition` has gained since the start.
    pub(super) fn growth(&self, partition: &Partition) -> i64 {
        partition.bytes_per_second * self.elapsed_ms() / 1_000
    }

    /// The latest fetch of every running node, which followed the last metadata record.
    pub(super) fn metadata_fetch(&self) -> MetadataFetch {
        let no_ops = self.elapsed_ms() / NO_OP_INTERVAL_MS;
        MetadataFetch {
            end_offset: self.changes + no_ops,
            unix_ms: self.started_unix_ms + self.last_change_ms.max(no_ops * NO_OP_INTERVAL_MS),
        }
    }

    pub(super) fn unix_ms(&self) -> i64 {
        self.started_unix_ms + self.elapsed_ms()
    }

    /// Changes the status of a broker. All others must be in sync.
    pub(super) fn set_status(&mut self, id: i32, status: Status) {
        self.append(1 + self.broker(id).hosted.len() as i64);
        let final_fetch = (status == Status::Down).then(|| self.metadata_fetch());
        let broker = self.broker_mut(id);
        (broker.status, broker.final_fetch) = (status, final_fetch);
        if status == Status::Down {
            broker.sessions.clear();
            let all = self.topics.iter_mut().flat_map(|it| &mut it.partitions);
            for partition in all.filter(|it| it.leader == id) {
                let [first, second, _] = partition.replicas;
                partition.set_leader(if first == id { second } else { first });
            }
        }
    }

    pub(super) fn elect_preferred(
        &mut self,
        topic: &SmallString,
        index: i32,
    ) -> Result<(), ErrorCode> {
        let Partition {
            replicas: [preferred, ..],
            leader,
            ..
        } = *self.partition_mut(topic, index)?;
        if leader == preferred {
            return Err(ErrorCode::ELECTION_NOT_NEEDED);
        }
        if self.broker(preferred).status != Status::InSync {
            return Err(ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE);
        }
        self.partition_mut(topic, index)?.set_leader(preferred);
        self.elections += 1;
        self.append(1);
        Ok(())
    }

    /// Changes the order of a partition's replicas, or replaces its followers at once. The mock
    /// cannot change their number.
    pub(super) fn reassign(
        &mut self,
        topic: &SmallString,
        index: i32,
        target: &[i32],
    ) -> Result<(), ErrorCode> {
        let partition = self.partition_mut(topic, index)?;
        if target.len() != RACKS || !target.contains(&partition.leader) {
            return Err(ErrorCode::INVALID_REPLICA_ASSIGNMENT);
        }
        let original = partition.replicas;
        partition.replicas.copy_from_slice(target);

        let replica = (self.position(topic).expect("the topic exists"), index);
        for &id in original.iter().chain(target) {
            let hosted = &mut self.broker_mut(id).hosted;
            match (hosted.binary_search(&replica), target.contains(&id)) {
                (Ok(position), false) => _ = hosted.remove(position),
                (Err(position), true) => hosted.insert(position, replica),
                _ => {}
            }
        }
        self.append(1);
        Ok(())
    }

    fn partition_mut(
        &mut self,
        topic: &SmallString,
        index: i32,
    ) -> Result<&mut Partition, ErrorCode> {
        self.position(topic)
            .and_then(|it| self.topics[it].partitions.get_mut(index as usize))
            .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    }

    fn append(&mut self, records: i64) {
        self.changes += records;
        self.last_change_ms = self.elapsed_ms();
    }

    fn elapsed_ms(&self) -> i64 {
        self.started.elapsed().as_millis() as i64
    }
}

impl Partition {
    pub(super) fn log_start(&self, replica: i32) -> i64 {
        if self.late_replica == Some(replica) {
            FIRST_RETAINED
        } else {
            USUAL_LOG_START
        }
    }

    pub(super) fn mark_read(&self, replica: i32) {
        self.read_racks
            .fetch_or(1 << rack(replica), Ordering::Relaxed);
    }

    /// Whether a client has read the latest offset of every replica.
    pub(super) fn was_read(&self) -> bool {
        self.read_racks.load(Ordering::Relaxed).count_ones() as usize == RACKS
    }

    fn set_leader(&mut self, id: i32) {
        self.leader = id;
        self.leader_epoch += 1;
    }
}

impl Broker {
    pub(super) fn rack_name(&self) -> SmallString {
        SmallString::from_static(["r0", "r1", "r2"][rack(self.id)])
    }
}

impl SharedCluster {
    pub(super) fn read(&self) -> RwLockReadGuard<'_, Cluster> {
        self.0.read().expect("handlers do not panic")
    }

    pub(super) fn write(&self) -> RwLockWriteGuard<'_, Cluster> {
        self.0.write().expect("handlers do not panic")
    }
}

impl From<Cluster> for SharedCluster {
    fn from(cluster: Cluster) -> Self {
        Self(cluster.into())
    }
}

impl fmt::Display for Spec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} brokers, {} partitions",
            self.brokers, self.partitions
        )?;
        if self.is_aged {
            write!(f, ", aged")?;
        }
        if self.disks > 1 {
            write!(f, ", {} disks", self.disks)?;
        }
        if self.backoff_ms != DEFAULT_BACKOFF_MS {
            write!(f, ", {} ms backoff", self.backoff_ms)?;
        }
        Ok(())
    }
}

/// The bytes per second of a topic's partitions, from 1 to 10 kB.
fn typical_rate(topic: usize) -> i64 {
    1_000 * (1 + topic as i64 % 10)
}

pub(super) fn rack(broker: i32) -> usize {
    broker as usize % RACKS
}
