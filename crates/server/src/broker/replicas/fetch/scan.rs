//! Scans the partitions of a Fetch for records, errors and offset changes.

use std::sync::Arc;

use bytes::Bytes;
use klamm_log::{LogError, Slice};
use klamm_protocol::data::clients::AbortedTxn;
use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch, Offset};
use klamm_replica::{FetchPosition, FetchReply, Isolation, Readable, Reader};

use super::super::Shared;
use super::super::hosted::{HostedReplica, ReplicaContext};
use super::super::watchers::Watch;
use super::access::denied_topics;
use super::is_error;
use super::read_replica::ClientRack;
use super::region::{SegmentRegion, is_truncated};
use super::session::{ReportedOffsets, Session, SessionPartition, Slot, TopicKey};
use crate::rpc::Access;

/// The parameters that all partitions of a Fetch share.
#[derive(Clone, Copy, Debug)]
pub(super) struct Parameters<'a> {
    pub(super) reader: Reader,
    pub(super) limits: Limits,
    /// The rack in which to look for a preferred read replica, if any.
    pub(super) rack: Option<ClientRack<'a>>,
    /// Whether a new high watermark completes the Fetch. A follower's consumers would otherwise
    /// wait for up to `replica.fetch.wait.max.ms` to read the last committed records.
    pub(super) pushes_high_watermark: bool,
}

/// The size limits of a response.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) max_bytes: usize,
    pub(super) min_bytes: usize,
}

/// The records and errors found for the partitions of one Fetch. The partitions are in the fetch
/// session's round-robin order.
#[derive(Debug, Default)]
pub(super) struct Scanned {
    pub(super) partitions: Vec<PartitionScan>,
    bytes: usize,
    /// Whether a follower must be sent a new high watermark without delay.
    has_new_high_watermark: bool,
}

/// The records, offsets or error that a Fetch found for one partition.
#[derive(Debug)]
pub(super) struct PartitionScan {
    pub(super) slot: Slot,
    pub(super) reply: Result<FetchReply, ErrorCode>,
    /// Whether later fetches in this session can skip the partition until it changes. Always false
    /// for a follower outside the ISR, because the leader must check on every fetch whether that
    /// follower can join the ISR.
    is_up_to_date: bool,
    /// Whether the error in `reply` may mean that this broker's metadata is older than the
    /// follower's. Such an error is transient, so the Fetch keeps waiting instead of responding
    /// immediately.
    is_early: bool,
    /// Whether the fetch offset is before the active segment. The Fetch then need not wait for new
    /// records, because a response reads from only one segment per partition.
    is_behind: bool,
    /// The follower from which the consumer should fetch instead. There are no records then.
    pub(super) preferred_read_replica: Option<BrokerId>,
    slice: Option<(Arc<HostedReplica>, Slice)>,
    /// The aborted transactions among the records; `None` unless the reader is `read_committed`.
    pub(super) aborted: Option<Vec<AbortedTxn>>,
    /// The records, if they were read into memory.
    pub(super) records: Bytes,
    /// The records, if they are sent directly from the segment file.
    pub(super) region: Option<Box<SegmentRegion>>,
}

impl PartitionScan {
    fn error(slot: Slot, error: ErrorCode, reader: Reader) -> Self {
        Self {
            slot,
            reply: Err(error),
            is_up_to_date: false,
            is_early: matches!(reader, Reader::Replica { .. }) && is_metadata_lag(error),
            is_behind: false,
            preferred_read_replica: None,
            slice: None,
            aborted: None,
            records: Bytes::new(),
            region: None,
        }
    }

    /// The result for a partition that has no replica on this broker.
    fn missing(slot: Slot, error: ErrorCode, reader: Reader) -> Self {
        Self {
            // This broker may not have learned of its replica yet, or may still be creating it.
            is_early: matches!(reader, Reader::Replica { .. })
                && error != ErrorCode::KAFKA_STORAGE_ERROR,
            ..Self::error(slot, error, reader)
        }
    }

    /// The partition's offsets to include in the Fetch response, or `None` if the partition has an
    /// error.
    pub(super) fn reported(&self) -> Option<ReportedOffsets> {
        let reply = self.reply.as_ref().ok()?;
        Some(ReportedOffsets {
            high_watermark: reply.high_watermark.0,
            log_start: reply.log_start.0,
        })
    }
}

impl Scanned {
    /// Whether the response can be sent without waiting.
    pub(super) fn is_enough(&self, limits: Limits) -> bool {
        let has_changed = |found: &PartitionScan| match found.reply {
            Err(error) => is_error(error) && !found.is_early,
            Ok(reply) => {
                found.is_behind
                    || found.preferred_read_replica.is_some()
                    || matches!(reply.found, Readable::Diverging(_))
            }
        };
        self.bytes >= limits.min_bytes
            || self.has_new_high_watermark
            || self.partitions.iter().any(has_changed)
    }

    /// Drops the partition errors that arise when this broker's metadata is older than the
    /// follower's. Those errors would make the follower back off. Call this only for an incremental
    /// fetch, because a full response must list every partition.
    pub(super) fn keep_waiting(&mut self) {
        self.partitions.retain(|found| !found.is_early);
    }
}

impl Shared {
    /// Looks for records and errors in the partitions of a fetch session, skipping those that are
    /// known to be unchanged. The first call for a request (`is_first`) also records the follower's
    /// fetch position.
    pub(super) fn scan(
        &self,
        session: &mut Session,
        parameters: Parameters<'_>,
        access: &Access<'_>,
        is_first: bool,
    ) -> Scanned {
        let Parameters {
            reader,
            limits,
            rack,
            pushes_high_watermark,
        } = parameters;
        let context = self.context();
        let mut scanned = Scanned::default();
        let denied = denied_topics(session, reader, access);
        for slot in session.due() {
            let watch = Arc::clone(session.watch());
            let Some(wanted) = session.at(slot) else {
                continue;
            };
            if let Some(error) = denied.as_ref().and_then(|it| it.get(&wanted.topic)) {
                let found = PartitionScan::error(slot, *error, reader);
                scanned.partitions.push(found);
                continue;
            }
            let index = wanted.asked.partition;
            let hosted = match &wanted.topic {
                TopicKey::Name(name) => self.find_by_name(&context.image, name, index),
                TopicKey::Id(id) => self.find(&context.image, *id, index),
            };
            let found = match hosted {
                Ok(hosted) => {
                    let act = Scan {
                        slot,
                        reader,
                        rack,
                        left: limits.max_bytes.saturating_sub(scanned.bytes),
                        is_only: scanned.bytes == 0,
                        is_first,
                        watch: &watch,
                    };
                    self.scan_partition(&hosted, wanted, &act, &context)
                }
                Err(error) => PartitionScan::missing(slot, error, reader),
            };
            if pushes_high_watermark && let Ok(reply) = &found.reply {
                let reported = wanted.reported.map(|offsets| offsets.high_watermark);
                scanned.has_new_high_watermark |= reported != Some(reply.high_watermark.0);
            }
            if found.is_up_to_date && wanted.reported == found.reported() {
                session.mark_up_to_date(slot);
            }
            scanned.bytes += found.slice.as_ref().map_or(0, |(_, slice)| slice.len());
            scanned.partitions.push(found);
        }
        scanned
    }

    fn scan_partition(
        &self,
        hosted: &Arc<HostedReplica>,
        wanted: &mut SessionPartition,
        scan: &Scan<'_>,
        context: &ReplicaContext,
    ) -> PartitionScan {
        let found = self.with(hosted, context, |state| {
            let position = position(wanted);
            let brokers = context.image.cluster();
            let reply = match scan.is_first {
                true => state
                    .replica
                    .fetch(&position, scan.reader, context.now, brokers),
                false => state.replica.read(&position, scan.reader),
            };
            let reply = match reply {
                Ok(reply) => reply,
                Err(error) => return Ok(Err(ErrorCode::from(error))),
            };
            // A late request from a closed connection can replace a newer position of the follower.
            // Its current session must then record that position again.
            if scan.is_first {
                state.wake_other_sessions(scan.watch);
            }
            // Subscribe before the outputs run. If this fetch advanced the high watermark, `reply`
            // has the old one, and the partition must be scanned again.
            if !wanted.is_watched {
                state.watch(scan.watch, Session::watch_name(scan.slot));
                wanted.is_watched = true;
            }
            // Only the first scan of a request records a follower's position.
            let may_skip = match scan.reader {
                Reader::Replica { id, .. } => scan.is_first && state.replica.isr().contains(&id),
                Reader::Consumer { .. } => true,
            };
            let preferred_read_replica = match (scan.rack, reply.found) {
                (Some(rack), Readable::Records { from, .. }) => state
                    .replica
                    .preferred_read_replica(from, |id| rack.contains(&context.image, id)),
                _ => None,
            };
            let is_redirected = preferred_read_replica.is_some();
            let mut is_behind = false;
            let slice = match reply.found {
                Readable::Records { from, to } if from < to && !is_redirected => {
                    let last = state.log.segments().rfind(|base| *base <= to);
                    is_behind = last.is_some_and(|base| from < base);
                    let most = usize::try_from(wanted.asked.partition_max_bytes);
                    let most = most.unwrap_or(0).min(scan.left);
                    let slice = match state.log.read(from, to, most) {
                        Ok(slice) => slice,
                        Err(error) => return unreadable(error),
                    };
                    // Return the first batch even if it is too large, so the reader can progress.
                    (scan.is_only || slice.len() <= scan.left).then_some(slice)
                }
                _ => None,
            };
            let aborted = match scan.reader {
                Reader::Consumer {
                    isolation: Isolation::ReadCommitted,
                    ..
                } => {
                    match slice
                        .as_ref()
                        .map(|slice| state.log.aborted_transactions(slice))
                        .transpose()
                    {
                        Ok(aborted) => Some(aborted.unwrap_or_default()),
                        Err(error) => return unreadable(error),
                    }
                }
                _ => None,
            };
            Ok(Ok(PartitionScan {
                slot: scan.slot,
                is_up_to_date: may_skip && !is_redirected && is_at_the_end(&reply),
                is_early: false,
                is_behind,
                preferred_read_replica,
                reply: Ok(reply),
                aborted,
                slice: slice
                    .filter(|slice| !slice.is_empty())
                    .map(|slice| (Arc::clone(hosted), slice)),
                records: Bytes::new(),
                region: None,
            }))
        });
        found
            .flatten()
            .unwrap_or_else(|error| PartitionScan::error(scan.slot, error, scan.reader))
    }

    /// Reads the records of a Fetch response without holding replica locks. Large ranges stay in
    /// their segment files for zero-copy transfer.
    pub(super) fn read_records(self: &Arc<Self>, scanned: &mut Scanned) {
        let mut regions = 0;
        for found in &mut scanned.partitions {
            let Some((hosted, slice)) = found.slice.take() else {
                continue;
            };
            let region = match regions < self.regions.max_per_response() {
                true => SegmentRegion::new(slice, self, &hosted),
                false => Err(slice),
            };
            let slice = match region {
                Ok(region) => {
                    found.region = Some(Box::new(region));
                    regions += 1;
                    continue;
                }
                Err(slice) => slice,
            };
            match slice.bytes() {
                Ok(records) => found.records = records,
                Err(error) => self.read_failed(found, &hosted, error),
            }
        }
    }

    fn read_failed(&self, found: &mut PartitionScan, hosted: &HostedReplica, error: LogError) {
        // After a concurrent truncation the response has no records, and the reader fetches again.
        if !is_truncated(&error) {
            found.reply = unreadable(error).unwrap_or_else(|error| {
                self.fail_dir(&hosted.dir, &error);
                Err(ErrorCode::KAFKA_STORAGE_ERROR)
            });
        }
    }
}

/// Whether the error can mean that this broker's metadata is older than the follower's.
fn is_metadata_lag(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::UNKNOWN_LEADER_EPOCH
            | ErrorCode::UNKNOWN_TOPIC_ID
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    )
}

/// Whether the consumer or follower has reached the last offset that it may read.
fn is_at_the_end(reply: &FetchReply) -> bool {
    matches!(reply.found, Readable::Records { from, to } if from >= to)
}

/// The parameters for scanning one partition.
struct Scan<'a> {
    slot: Slot,
    reader: Reader,
    rack: Option<ClientRack<'a>>,
    /// How many more bytes of records fit within the response's size limit.
    left: usize,
    /// Whether no earlier partition returned records. If so, this partition's first batch is
    /// returned even if it exceeds the size limit.
    is_only: bool,
    is_first: bool,
    watch: &'a Arc<Watch>,
}

fn position(wanted: &SessionPartition) -> FetchPosition {
    let epoch = |epoch: i32| (epoch >= 0).then_some(LeaderEpoch(epoch));
    let asked = &wanted.asked;
    FetchPosition {
        current_leader_epoch: epoch(asked.current_leader_epoch),
        offset: Offset(asked.fetch_offset),
        last_fetched_epoch: epoch(asked.last_fetched_epoch),
        log_start: Offset(asked.log_start_offset),
    }
}

/// Classifies a failed log read. Returns `Ok(Err(code))` with the response's error code for corrupt
/// data or an out-of-range offset. Returns any other error as `Err`, which takes the log directory
/// offline.
pub(crate) fn unreadable<T>(error: LogError) -> Result<Result<T, ErrorCode>, LogError> {
    match error {
        LogError::Corrupt { .. } | LogError::Unreadable { .. } => {
            tracing::error!(%error, "failed to read log");
            Ok(Err(ErrorCode::CORRUPT_MESSAGE))
        }
        LogError::OffsetOutOfRange { .. } => Ok(Err(ErrorCode::OFFSET_OUT_OF_RANGE)),
        error => Err(error),
    }
}
