//! Retention by time. The first records of every log have old timestamps, each a day after the last.

use std::time::Duration;

use klamm_protocol::BrokerId;
use klamm_testkit::{LogRecord, Segment, SegmentedLog};

use super::{Cluster, Node, Partition, Replica};
use crate::fault::BadChange;
use crate::scenario::{Restart, START};

/// The time on the nodes' clocks at which a run begins.
const ORIGIN_MS: i64 = 1_800_000_000_000;
const HOUR_MS: i64 = 60 * 60 * 1_000;
const DAY_MS: i64 = 24 * HOUR_MS;
/// The number of old records, and the age of the first one in days.
const OLD_RECORDS: usize = 10;
const RETENTION_DAYS: usize = 7;
const SHORT_RETENTION_DAYS: usize = 1;
/// The retention that a corrected broker has had. It has cost that broker at most one segment.
const CORRECTED_RETENTION_DAYS: usize = 4;
const SEGMENT_DAYS: usize = 3;
/// How long a broker serves before it first deletes records.
const INITIAL_DELAY: Duration = Duration::from_secs(2);
/// How long the segments below a log start remain: until the first retention check of a run.
const CHECK_INTERVAL: Duration = Duration::from_secs(300);

impl Node {
    pub(crate) fn retention_ms(&self) -> i64 {
        self.retention_days() as i64 * DAY_MS
    }

    pub(crate) fn cleanup_policy(&self) -> &'static str {
        match self.memory.defect {
            Some(BadChange::Compacts) => "compact,delete",
            _ => "delete",
        }
    }

    fn retention_days(&self) -> usize {
        match self.memory.defect {
            Some(BadChange::ShortensRetention) => SHORT_RETENTION_DAYS,
            _ => RETENTION_DAYS,
        }
    }
}

impl Partition {
    /// Whether the replica on broker `id` has deleted records that the intended retention covers.
    pub(crate) fn is_trimmed_on(&self, id: BrokerId) -> bool {
        self.replica(id)
            .is_some_and(|it| it.is_compacted || it.log_start > OLD_RECORDS - RETENTION_DAYS)
    }

    /// Whether the election of broker `id` would delete retained records that the leader has.
    pub(crate) fn has_gap_on(&self, id: BrokerId) -> bool {
        let start = |id| self.replica(id).map(|replica| replica.log_start);
        self.is_trimmed_on(id) && start(id) > start(self.state.leader())
    }
}

impl Cluster {
    /// Returns the log in which a lookup by timestamp searches. It has one segment for the expired
    /// records, and one for each day. The later records are all new, so the first stands for them.
    pub(crate) fn segments(&self, partition: &Partition, replica: &Replica) -> SegmentedLog {
        if self.spec.has_append_times {
            return self.log_with_append_times(&partition.append_times[..replica.log.end()]);
        }

        let first_retained = OLD_RECORDS - RETENTION_DAYS;
        // This is within the retention, and so ends a lookup of that before the retained records.
        let late_ms = self.timestamp_at(first_retained) - HOUR_MS / 2;

        let mut log = SegmentedLog::default();
        for offset in 0..replica.log.end().min(OLD_RECORDS + 1) {
            let is_late = offset == 0 && self.spec.has_deleted_records;
            let record = LogRecord {
                offset: offset as i64,
                timestamp_ms: if is_late {
                    late_ms
                } else {
                    self.timestamp_at(offset)
                },
                key: offset as i64,
            };

            match log.segments.last_mut() {
                Some(expired) if offset < first_retained => expired.records.push(record),
                _ => log.segments.push(Segment {
                    base: record.offset,
                    records: vec![record],
                    modified_ms: record.timestamp_ms.max(late_ms),
                }),
            }
        }

        if let [expired, _, ..] = &mut log.segments[..]
            && self.spec.has_compacted_topics
        {
            expired.records.clear();
        }

        if !self.spec.has_timestamps {
            for record in log
                .segments
                .iter_mut()
                .flat_map(|segment| &mut segment.records)
            {
                record.timestamp_ms = -1;
            }
        }

        log.start = replica.log_start as i64;
        if self.now > CHECK_INTERVAL {
            log.delete_segments();
        }
        log
    }

    /// Returns what the clocks of the nodes and the producers show at a `time` of the run.
    pub(crate) fn unix_ms(time: Duration) -> i64 {
        ORIGIN_MS + time.as_millis() as i64
    }

    /// Returns a log of one segment, whose records were appended at these `times` of the run.
    fn log_with_append_times(&self, times: &[Duration]) -> SegmentedLog {
        let records = (0..).zip(times).map(|(offset, &time)| LogRecord {
            offset,
            timestamp_ms: Self::unix_ms(time),
            key: offset,
        });

        let segment = Segment {
            base: 0,
            records: records.collect(),
            modified_ms: Self::unix_ms(self.now),
        };
        SegmentedLog {
            start: 0,
            segments: vec![segment],
        }
    }

    /// Returns the timestamp of the record at `offset`. No record is about to expire.
    fn timestamp_at(&self, offset: usize) -> i64 {
        let days = OLD_RECORDS.saturating_sub(offset) as i64;
        Self::unix_ms(self.now) - (days * DAY_MS - HOUR_MS).max(0)
    }

    pub(super) fn delete_expired_records(&mut self) {
        if self.spec.has_append_times {
            return;
        }

        for replica in self.partitions.values_mut().flat_map(|it| &mut it.replicas) {
            let node = &self.nodes[replica.broker];
            if self.now > node.unavailable_at + INITIAL_DELAY && !node.is_stopping() {
                replica.is_compacted |=
                    node.memory.defect == Some(BadChange::Compacts) && replica.high_watermark > 0;
                let days = match self.spec.corrected == Some(node.id) && self.now < START {
                    true => CORRECTED_RETENTION_DAYS,
                    false => node.retention_days(),
                };
                // Segment boundaries differ, so healthy replicas have different log starts too.
                let expired = OLD_RECORDS - days - node.id.0 as usize % SEGMENT_DAYS;
                replica.log_start = replica.log_start.max(expired.min(replica.high_watermark));
            }
        }
    }

    /// Returns the corrected broker, while it has a gap.
    pub(crate) fn incomplete_broker(&self) -> Option<BrokerId> {
        let id = self.spec.corrected?;
        let mut partitions = self.partitions.values();
        partitions.any(|it| it.has_gap_on(id)).then_some(id)
    }

    /// Restarts a broker without its defect, and with the records that it has deleted.
    pub(crate) fn repair_defect(&mut self) {
        let Some(id) = self.defective_broker().or(self.incomplete_broker()) else {
            return;
        };
        self.recopy_all(id);
    }

    /// Like [`Self::recopy`], for all partitions.
    pub(crate) fn recopy_all(&mut self, id: BrokerId) {
        let partitions = self.partitions.values();
        let names = Vec::from_iter(partitions.map(|it| format!("{}-{}", it.topic, it.index)));
        self.recopy(id, &names);
    }

    /// Restarts a broker, which then has the start of each named partition's log from its leader.
    pub(crate) fn recopy(&mut self, id: BrokerId, names: &[String]) {
        self.restart(id, Restart::Graceful, None);
        for partition in self.partitions.values_mut() {
            if names.contains(&format!("{}-{}", partition.topic, partition.index)) {
                let own = partition.replicas.iter_mut().filter(|it| it.broker == id);
                own.for_each(|it| (it.log_start, it.is_compacted) = (0, false));
            }
        }
    }
}
