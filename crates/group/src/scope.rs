//! The context in which a group handles one event, such as a request or a timeout.
//!
//! A batch must fit in `max.message.bytes`. An oversized offset commit or classic assignment fails
//! only its own request, and an oversized downgrade leaves the group a consumer group. Any other
//! oversized write reloads the partition, which Apache Kafka does not do.
//!
//! The error is INVALID_COMMIT_OFFSET_SIZE for an offset commit, and UNKNOWN_SERVER_ERROR for a
//! subscription or an assignment.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use klamm_coordinator::{Outbox, Record, RequestId};
use klamm_metadata::{ConfigResource, ConfigResourceKind, Image, Topic};
use klamm_protocol::records::BatchHeader;
use klamm_protocol::{Message, SmallString};

use crate::record::{Key, size_in_batch};
use crate::{GroupCoordinator, GroupSettings, Response};

const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The context in which a group handles one event, such as a request or a timeout. It provides the
/// time, cluster metadata and settings, and collects the resulting records, responses and timers.
pub(crate) struct Scope<'a> {
    pub(crate) group_id: &'a SmallString,
    pub(crate) now: Duration,
    pub(crate) now_ms: i64,
    pub(crate) image: &'a Image,
    pub(crate) settings: &'a GroupSettings,
    pub(crate) out: &'a mut Outbox<GroupCoordinator>,
    pub(crate) next_member_id: &'a mut u128,
    pub(crate) cluster_hash: &'a OnceCell<i64>,
    /// The topics for which any group of this coordinator may have offsets.
    pub(crate) offset_topics: &'a mut BTreeSet<SmallString>,
    /// The records to write as one atomic batch once the request or timeout has been handled.
    pub(crate) batch: Vec<Record>,
    /// The earliest time at which the group must check its timeouts.
    pub(crate) wakeup: Option<Duration>,
}

impl Scope<'_> {
    pub(crate) fn write(&mut self, key: Key, version: i16, value: &impl Message) {
        self.batch.push(key.record(self.group_id, version, value));
    }

    pub(crate) fn delete(&mut self, key: Key) {
        self.batch.push(key.tombstone(self.group_id));
    }

    /// Adds the records that `write` produces to the batch, unless they make it too large for the
    /// log. Returns whether they were added.
    ///
    /// An oversized batch would reload the coordinator, which disrupts all of its groups.
    pub(crate) fn write_if_fits(&mut self, write: impl FnOnce(&mut Self)) -> bool {
        let len = self.batch.len();
        write(self);
        let fits = self.batch.iter().map(size_in_batch).sum::<usize>() <= self.batch_capacity();
        if !fits {
            self.batch.truncate(len);
        }
        fits
    }

    /// Queues the records collected so far for writing as one atomic batch, and starts a new batch.
    pub(crate) fn flush(&mut self) {
        self.out.write(std::mem::take(&mut self.batch));
    }

    pub(crate) fn respond(&mut self, id: RequestId, response: impl Into<Response>) {
        self.out.respond(id, response.into());
    }

    /// Returns the deadline that is `timeout` from now, and schedules the group to wake up by then.
    ///
    /// Wakeups are never cancelled, so that a heartbeat need not update a timer. A wakeup may thus
    /// be stale, and the group must check each of its current deadlines with [`Self::is_due`].
    pub(crate) fn start_timer(&mut self, timeout: Duration) -> Duration {
        let deadline = self.now + timeout;
        self.wake_at(deadline);
        deadline
    }

    /// Whether `deadline` has passed. If not, schedules a wakeup for it.
    pub(crate) fn is_due(&mut self, deadline: Duration) -> bool {
        if deadline > self.now {
            self.wake_at(deadline);
        }
        deadline <= self.now
    }

    fn wake_at(&mut self, deadline: Duration) {
        self.wakeup = Some(self.wakeup.map_or(deadline, |other| other.min(deadline)));
    }

    /// Generates a unique member id: `prefix`, a hyphen and a UUID.
    pub(crate) fn new_member_id(&mut self, prefix: &str) -> SmallString {
        // An odd step visits every value once, and makes consecutive ids easy to distinguish.
        const STEP: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;
        *self.next_member_id = self.next_member_id.wrapping_add(STEP);
        let mut uuid = format!("{:032x}", self.next_member_id);
        for position in [20, 16, 12, 8] {
            uuid.insert(position, '-');
        }
        format!("{prefix:.1000}-{uuid}").into()
    }

    /// The [`topics_hash`] of every topic in the cluster.
    pub(crate) fn cluster_hash(&self) -> i64 {
        *(self.cluster_hash).get_or_init(|| topics_hash(self.image.topics().iter()))
    }

    pub(crate) fn consumer_session_timeout(&self) -> Duration {
        let bounds = &self.settings.consumer_session_timeout_bounds;
        self.group_config("consumer.session.timeout.ms", bounds)
            .unwrap_or(self.settings.consumer_session_timeout)
    }

    pub(crate) fn consumer_heartbeat_interval(&self) -> Duration {
        let bounds = &self.settings.consumer_heartbeat_interval_bounds;
        self.group_config("consumer.heartbeat.interval.ms", bounds)
            .unwrap_or(self.settings.consumer_heartbeat_interval)
    }

    /// Reads a group config and clamps it to `bounds`. The config may have been validated on
    /// another node, or before the bounds changed.
    fn group_config(&self, key: &str, bounds: &RangeInclusive<Duration>) -> Option<Duration> {
        let group = ConfigResource::new(ConfigResourceKind::GROUP, self.group_id);
        let value = millis(self.config(&group, key)?);
        Some(value.max(*bounds.start()).min(*bounds.end()))
    }

    /// The number of bytes that the records of one batch may occupy.
    pub(crate) fn batch_capacity(&self) -> usize {
        let broker_config = |resource| self.config(&resource, "message.max.bytes");
        self.config(&ConfigResource::topic(OFFSETS_TOPIC), "max.message.bytes")
            .or_else(|| broker_config(ConfigResource::node(self.settings.broker)))
            .or_else(|| broker_config(ConfigResource::all_nodes()))
            .map_or(self.settings.max_batch_bytes, |bytes| bytes as usize)
            .saturating_sub(BatchHeader::LEN)
    }

    /// Reads a dynamic config, which was validated before it was stored.
    fn config(&self, resource: &ConfigResource, key: &str) -> Option<i32> {
        self.image
            .configs()
            .value(resource, key)?
            .trim()
            .parse()
            .ok()
    }
}

/// Converts a timeout from the protocol. A negative timeout expires immediately.
pub(crate) fn millis(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

/// Hashes the ids and partition counts of topics with FNV-1a. The result is stored in the log, so a
/// change to this function bumps the epoch of every consumer group once.
pub(crate) fn topics_hash<'a>(topics: impl Iterator<Item = &'a Topic>) -> i64 {
    let bytes = topics.flat_map(|topic| {
        let partitions = (topic.partition_count() as u32).to_be_bytes();
        (*topic.id().as_bytes()).into_iter().chain(partitions)
    });
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.fold(0xcbf2_9ce4_8422_2325, step) as i64
}
