//! Log configuration.

/// The topic configuration that applies to a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogOptions {
    /// `segment.bytes`: the segment rolls before it would exceed this size.
    pub segment_bytes: u32,
    /// `segment.ms`: a segment rolls when a new batch is this many milliseconds newer than the
    /// segment's first batch.
    pub segment_ms: Option<i64>,
    /// `index.interval.bytes`: the approximate number of bytes between index entries.
    pub index_interval_bytes: u32,
    /// `segment.index.bytes`: the maximum index size.
    pub index_bytes: u32,
    /// Whether an offset gap counts as corruption. True for the metadata log and for topics that
    /// were never compacted. If false, recovery can miss a corrupt base offset; see
    /// [`Log::open`](crate::Log::open).
    pub contiguous: bool,
    /// Whether to refuse to open an empty log if `leader-epoch-checkpoint` shows that it had
    /// batches. A partition replica can fetch them again, but a metadata quorum voter must retain
    /// the records it acknowledged.
    pub refuse_emptied: bool,
}

impl LogOptions {
    /// The maximum segment size, limited by the int32 positions in index entries.
    pub const MAX_SEGMENT_BYTES: u32 = i32::MAX as u32;

    /// Kafka's defaults for a topic.
    pub const TOPIC: Self = Self {
        segment_bytes: 1024 * 1024 * 1024,
        segment_ms: Some(7 * 24 * 60 * 60 * 1000),
        index_interval_bytes: 4096,
        index_bytes: 10 * 1024 * 1024,
        contiguous: false,
        refuse_emptied: false,
    };

    /// Kafka's defaults for the metadata log (`metadata.log.segment.bytes` and so on).
    pub const METADATA: Self = Self {
        contiguous: true,
        ..Self::TOPIC
    };

    pub(crate) fn segment_bytes(&self) -> u64 {
        self.segment_bytes.min(Self::MAX_SEGMENT_BYTES).into()
    }
}
