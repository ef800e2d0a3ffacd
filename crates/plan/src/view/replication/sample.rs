//! The offsets from which replication is diagnosed.

use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch, SmallString};

/// An offset, and the leader epoch that the broker knows.
pub type OffsetResult = Result<(i64, Option<LeaderEpoch>), ErrorCode>;

/// The ListOffsets responses of one moment. A broker that did not respond has no results.
pub trait OffsetSample {
    /// Returns a replica's log end offset.
    fn log_end(&self, topic: &SmallString, index: i32, broker: BrokerId) -> Option<OffsetResult>;

    /// Returns a partition's high watermark, which must have been read after the log ends.
    fn high_watermark(
        &self,
        topic: &SmallString,
        index: i32,
        leader: BrokerId,
    ) -> Option<OffsetResult>;
}

/// Returns a replica's log end offset, unless its broker did not respond or returned an error.
pub(super) fn readable_log_end(
    sample: &impl OffsetSample,
    topic: &SmallString,
    index: i32,
    broker: BrokerId,
) -> Option<i64> {
    let (offset, _) = sample.log_end(topic, index, broker)?.ok()?;
    Some(offset)
}
