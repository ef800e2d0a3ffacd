//! The brokers' log directories. One broker can have two, and move replicas between them.
//!
//! As in Apache Kafka, a move fills a future log at the broker's rate, and suspends the retention
//! of its replica. A log that is replaced or removed keeps its space for a while, but is not
//! listed.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_protocol::{BrokerId, ErrorCode};

use super::{Cluster, Partition, Replica, TICK};
use crate::fault::Fault;
use crate::scenario::{Announcements, DiskSpec};

pub(crate) const PATHS: [&str; 2] = ["/data", "/second"];
pub(crate) const LARGE_DISK: u64 = 1 << 40;
/// `log.segment.delete.delay.ms`.
pub(crate) const DELETION_DELAY: Duration = Duration::from_secs(20);
const RETENTION_INTERVAL: Duration = Duration::from_secs(10);
const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
const CORDON: &str = "cordoned.log.dirs";

type Name = (String, i32);

/// A log directory, on a volume of its own.
pub(crate) struct Disk<'a> {
    pub(crate) path: &'static str,
    pub(crate) capacity: u64,
    pub(crate) is_cordoned: bool,
    /// The partitions, with the bytes of their logs.
    pub(crate) logs: Vec<(&'a Partition, u64)>,
    pub(crate) future_logs: Vec<(&'a Partition, u64)>,
    unlisted_bytes: u64,
}

/// The state of the broker with two directories, which are indexed like [`PATHS`].
#[derive(Default)]
pub(crate) struct Dirs {
    logs: BTreeMap<Name, DirLog>,
    announced: BTreeMap<Name, usize>,
    /// The deleted logs, each with its directory, its bytes and the time at which those are freed.
    deleted: Vec<(usize, u64, Duration)>,
    /// The bytes of other files in the second directory.
    pub(crate) other_bytes: u64,
    /// Whether a replica was removed during its move, which suspends its retention for good.
    pub(crate) has_removed_moving_replica: bool,
    /// Whether a topic was deleted during a move, or an old broker's moving partition got another
    /// leader. Either suspends the retention until the broker restarts.
    pub(crate) needs_restart: bool,
}

struct DirLog {
    dir: usize,
    bytes: u64,
    /// The bytes that retention has deleted.
    expired_bytes: u64,
    /// The size of the future log in the other directory.
    future_bytes: Option<u64>,
    /// Whether the move never advances, as under a very low rate.
    is_stalled: bool,
    leader_since: Duration,
}

impl Disk<'_> {
    pub(crate) fn free_bytes(&self) -> u64 {
        let logs = self.logs.iter().chain(&self.future_logs);
        let listed: u64 = logs.map(|(_, bytes)| bytes).sum();
        self.capacity.saturating_sub(listed + self.unlisted_bytes)
    }
}

impl Dirs {
    pub(crate) fn is_moving(&self) -> bool {
        self.logs.values().any(|log| log.future_bytes.is_some())
    }

    /// Starts a move of every replica that never ends, as another tool might.
    fn begin_stalled_moves(&mut self) {
        for log in self.logs.values_mut() {
            (log.future_bytes, log.is_stalled) = (Some(0), true);
        }
    }

    /// Gives each running move its part of `budget`, and replaces the logs that are complete.
    fn advance_moves(&mut self, mut budget: u64, now: Duration) {
        for log in self.logs.values_mut().filter(|log| !log.is_stalled) {
            let Some(future_bytes) = &mut log.future_bytes else {
                continue;
            };
            let copied = log.bytes.saturating_sub(*future_bytes).min(budget);
            budget -= copied;
            *future_bytes += copied;

            if *future_bytes >= log.bytes {
                self.deleted
                    .push((log.dir, log.bytes, now + DELETION_DELAY));
                (log.dir, log.future_bytes) = (1 - log.dir, None);
            }
        }
    }
}

impl Cluster {
    /// Returns whether a DescribeLogDirs must wait for the broker's disk, and traces that once.
    pub(crate) fn blocks_on_disk(&mut self, id: BrokerId, sent_at: Duration) -> bool {
        let node = &mut self.nodes[id];
        let is_hung = node.has(Fault::HungDisk);
        if is_hung && node.memory.blocked_requests.insert(sent_at) {
            self.trace(format_args!("a request blocks a handler of broker {id}"));
        }
        is_hung
    }

    pub(crate) fn disks(&self, id: BrokerId) -> Vec<Disk<'_>> {
        let Some(spec) = self.spec.disks.filter(|spec| spec.broker == id) else {
            let partitions = self.partitions.values();
            let logs = partitions.filter_map(|it| Some((it, self.written_bytes(it.replica(id)?))));
            return vec![Disk {
                path: PATHS[0],
                capacity: LARGE_DISK,
                is_cordoned: self.spec.is_cordoned(id),
                logs: logs.collect(),
                future_logs: Vec::new(),
                unlisted_bytes: 0,
            }];
        };

        let mut disks = [0, 1].map(|dir| Disk {
            path: PATHS[dir],
            capacity: spec.capacities[dir],
            is_cordoned: self.is_dir_cordoned(spec, dir),
            logs: Vec::new(),
            future_logs: Vec::new(),
            unlisted_bytes: 0,
        });
        disks[1].unlisted_bytes = self.dirs.other_bytes;
        for &(dir, bytes, _) in &self.dirs.deleted {
            disks[dir].unlisted_bytes += bytes;
        }
        for partition in self.partitions.values() {
            if let Some(log) = self.dirs.logs.get(&name_of(partition)) {
                disks[log.dir].logs.push((partition, log.bytes));
                let future = log.future_bytes.map(|bytes| (partition, bytes));
                disks[1 - log.dir].future_logs.extend(future);
            }
        }
        disks.into()
    }

    /// Serves AlterReplicaLogDirs for one partition.
    pub(crate) fn alter_log_dir(&mut self, id: BrokerId, name: Name, path: &str) -> ErrorCode {
        let spec = self.spec.disks.filter(|spec| spec.broker == id);
        let (Some(spec), Some(dir)) = (spec, PATHS.iter().position(|&known| known == path)) else {
            return ErrorCode::LOG_DIR_NOT_FOUND;
        };
        if self.is_dir_cordoned(spec, dir) {
            return ErrorCode::INVALID_REPLICA_ASSIGNMENT;
        }

        let Some(log) = self.dirs.logs.get_mut(&name) else {
            match spec.announcements {
                Announcements::Honoured => drop(self.dirs.announced.insert(name, dir)),
                Announcements::Ignored => {}
                Announcements::Rejected => return ErrorCode::UNSUPPORTED_VERSION,
            }
            return ErrorCode::REPLICA_NOT_AVAILABLE;
        };

        let (topic, index) = name;
        if dir != log.dir {
            log.future_bytes.get_or_insert(0);
            self.trace(format_args!("broker {id} moves {topic}-{index} to {path}"));
        } else if let Some(bytes) = log.future_bytes.take() {
            log.is_stalled = false;
            let freed_at = self.now + DELETION_DELAY;
            self.dirs.deleted.push((1 - dir, bytes, freed_at));
            self.trace(format_args!(
                "broker {id} cancels the move of {topic}-{index}"
            ));
        }
        ErrorCode::NONE
    }

    pub(super) fn run_disks(&mut self) {
        let Some(spec) = self.spec.disks else {
            return;
        };
        self.update_dir_logs(spec);

        let now = self.now;
        if spec.foreign_moves_at == Some(now) {
            self.dirs.begin_stalled_moves();
        }
        if let Some((_, bytes)) = spec.other_files.filter(|&(at, _)| at == now) {
            self.dirs.other_bytes = bytes;
        }

        let node = &self.nodes[spec.broker];
        if node.is_down() {
            self.dirs.announced.clear();
        }
        if !node.is_serving() {
            return;
        }

        let configs = node.memory.metadata.image.configs();
        let rate = configs.node_value(spec.broker, RATE);
        let rate = rate.map_or(f64::MAX, |rate| {
            rate.parse().expect("the controller validates it")
        });
        self.dirs
            .advance_moves((rate * TICK.as_secs_f64()) as u64, now);
        self.dirs.deleted.retain(|&(.., freed_at)| freed_at > now);

        if now
            .as_millis()
            .is_multiple_of(RETENTION_INTERVAL.as_millis())
        {
            let logs = self.dirs.logs.values_mut();
            for log in logs.filter(|log| log.future_bytes.is_none()) {
                let expired = log.bytes.saturating_sub(spec.retention_bytes);
                log.expired_bytes += expired;
                log.bytes -= expired;
            }
        }
    }

    /// Creates, grows and removes the logs. Kafka ignores space when it chooses a directory, so the
    /// second one gets all new replicas that were not announced.
    fn update_dir_logs(&mut self, spec: DiskSpec) {
        let mut earlier = std::mem::take(&mut self.dirs.logs);
        for partition in self.partitions.values() {
            let Some(replica) = partition.replica(spec.broker) else {
                continue;
            };

            let name = name_of(partition);
            let mut log = earlier.remove(&name).unwrap_or_else(|| {
                let is_new = !partition.assignment.contains(&spec.broker);
                let announced = self.dirs.announced.remove(&name);
                DirLog {
                    dir: announced.unwrap_or(is_new.into()),
                    bytes: 0,
                    expired_bytes: 0,
                    future_bytes: None,
                    is_stalled: false,
                    leader_since: partition.leader_since,
                }
            });
            let has_changed = log.leader_since != partition.leader_since;
            log.leader_since = partition.leader_since;
            self.dirs.needs_restart |=
                self.spec.is_old && has_changed && log.future_bytes.is_some();
            log.bytes = self
                .written_bytes(replica)
                .saturating_sub(log.expired_bytes);
            self.dirs.logs.insert(name, log);
        }

        for ((topic, _), log) in earlier {
            let has_topic = self.partitions.values().any(|it| it.topic == topic);
            self.dirs.has_removed_moving_replica |= has_topic && log.future_bytes.is_some();
            self.dirs.needs_restart |= !has_topic && log.future_bytes.is_some();
            let freed_at = self.now + DELETION_DELAY;
            self.dirs.deleted.push((log.dir, log.bytes, freed_at));
        }
    }

    fn is_dir_cordoned(&self, spec: DiskSpec, dir: usize) -> bool {
        let configs = self.nodes[spec.broker].memory.metadata.image.configs();
        match configs.node_value(spec.broker, CORDON) {
            Some(paths) => paths.split(',').any(|path| path == PATHS[dir]),
            None => spec.is_first_cordoned && dir == 0,
        }
    }

    fn written_bytes(&self, replica: &Replica) -> u64 {
        replica.log.end() as u64 * self.spec.record_bytes
    }
}

fn name_of(partition: &Partition) -> Name {
    (partition.topic.clone(), partition.index)
}
