//! The group coordinator's settings.

use std::ops::RangeInclusive;
use std::time::Duration;

use klamm_protocol::BrokerId;

use crate::Assignor;

/// The broker settings that apply to groups. The defaults are Kafka's.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupSettings {
    /// `node.id`: the broker whose dynamic configs apply.
    pub broker: BrokerId,
    /// `group.initial.rebalance.delay.ms`: how long an empty classic group waits for more members.
    pub initial_rebalance_delay: Duration,
    /// `group.min.session.timeout.ms`: the shortest session timeout that JoinGroup accepts.
    pub min_session_timeout: Duration,
    /// `group.max.session.timeout.ms`: the longest session timeout that JoinGroup accepts.
    pub max_session_timeout: Duration,
    /// `group.max.size`: the maximum number of members in a classic group.
    pub classic_max_size: usize,
    /// `group.consumer.max.size`: the maximum number of members in a consumer group.
    pub consumer_max_size: usize,
    /// `group.consumer.session.timeout.ms`. A group config overrides it.
    pub consumer_session_timeout: Duration,
    /// `group.consumer.{min,max}.session.timeout.ms`, to which the group config is clamped.
    pub consumer_session_timeout_bounds: RangeInclusive<Duration>,
    /// `group.consumer.heartbeat.interval.ms`. A group config overrides it.
    pub consumer_heartbeat_interval: Duration,
    /// `group.consumer.{min,max}.heartbeat.interval.ms`, to which the group config is clamped.
    pub consumer_heartbeat_interval_bounds: RangeInclusive<Duration>,
    /// `group.consumer.assignors`: the assignors that members may select. The first is the default.
    pub assignors: Vec<Assignor>,
    /// `group.consumer.regex.refresh.interval.ms`: how often regex subscriptions are resolved again
    /// in order to apply ACL changes.
    pub regex_refresh_interval: Duration,
    /// Whether `group.consumer.migration.policy` lets a non-empty classic group become a consumer
    /// group.
    pub allows_upgrade: bool,
    /// Whether `group.consumer.migration.policy` lets a non-empty consumer group become a classic
    /// group.
    pub allows_downgrade: bool,
    /// `offset.metadata.max.bytes`: the maximum length of the metadata of a committed offset.
    pub offset_metadata_max_len: usize,
    /// `offsets.retention.minutes`: how long offsets are kept once no member uses them.
    pub offsets_retention: Duration,
    /// `offsets.retention.check.interval.ms`: how often offsets and empty groups are expired.
    pub retention_check_interval: Duration,
    /// `message.max.bytes`, which limits the size of an offset commit and of group metadata. A
    /// dynamic broker or topic config overrides it.
    pub max_batch_bytes: usize,
}

impl Default for GroupSettings {
    fn default() -> Self {
        Self {
            broker: BrokerId::NONE,
            initial_rebalance_delay: Duration::from_secs(3),
            min_session_timeout: Duration::from_secs(6),
            max_session_timeout: Duration::from_secs(30 * 60),
            classic_max_size: i32::MAX as usize,
            consumer_max_size: i32::MAX as usize,
            consumer_session_timeout: Duration::from_secs(45),
            consumer_session_timeout_bounds: Duration::from_secs(45)..=Duration::from_secs(60),
            consumer_heartbeat_interval: Duration::from_secs(5),
            consumer_heartbeat_interval_bounds: Duration::from_secs(5)..=Duration::from_secs(15),
            assignors: vec![Assignor::Uniform, Assignor::Range],
            regex_refresh_interval: Duration::from_secs(10 * 60),
            allows_upgrade: true,
            allows_downgrade: true,
            offset_metadata_max_len: 4096,
            offsets_retention: Duration::from_secs(7 * 24 * 60 * 60),
            retention_check_interval: Duration::from_secs(10 * 60),
            max_batch_bytes: 1_048_588,
        }
    }
}

impl GroupSettings {
    /// Returns the assignor with this name, if it is enabled.
    pub(crate) fn assignor(&self, name: &str) -> Option<Assignor> {
        self.assignors.iter().copied().find(|it| it.name() == name)
    }
}
