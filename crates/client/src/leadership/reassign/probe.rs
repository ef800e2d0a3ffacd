//! Probes how far a leader has committed the newest records of some partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_plan::{CommitProbe, PartitionId, ProbeKind};
use klamm_protocol::Offset;
use tokio::time::{Instant, sleep};

use crate::leadership::read::view::failure_reason;
use crate::leadership::topic_partition;
use crate::{Admin, BrokerId, ClientError, ReplicaOffsetKind, TopicPartition};

/// The time that a record has to commit before its age counts.
const COMMIT_TIME: Duration = Duration::from_millis(30);

/// A probe of each partition, or the reason for its failure.
pub(super) type Probes = BTreeMap<PartitionId, Result<CommitProbe, String>>;

/// Sends a ListOffsets request for each kind of probe, and one for the high watermarks. `admin`
/// must be pinned to `leader`. The times in the result count from `origin`.
pub(super) async fn probe(
    admin: &Admin,
    leader: BrokerId,
    kinds: BTreeMap<PartitionId, ProbeKind>,
    origin: Instant,
) -> Probes {
    let timeout = admin.client.config().request_timeout;
    let read = async |partitions: &[TopicPartition], kind| {
        if partitions.is_empty() {
            return Ok(BTreeMap::new());
        }
        admin
            .replica_offsets(leader, partitions, kind, timeout)
            .await
    };

    let partitions_of = |wanted| -> Vec<_> {
        let selected = kinds.iter().filter(|&(_, &kind)| kind == wanted);
        selected.map(|(id, _)| topic_partition(id)).collect()
    };
    let timed = partitions_of(ProbeKind::MaxTimestamp);
    let untimed = partitions_of(ProbeKind::LogEnd);
    let all = [&timed[..], &untimed].concat();

    let read_log_ends = read(&untimed, ReplicaOffsetKind::LogEnd);
    let read_timestamps = async {
        match read(&timed, ReplicaOffsetKind::MaxTimestamp).await {
            Err(ClientError::Unsupported { .. }) => read(&timed, ReplicaOffsetKind::LogEnd).await,
            result => result,
        }
    };
    // This does not wait for the other responses, which may be queued behind a copy.
    let read_committed = async {
        sleep(COMMIT_TIME).await;
        let sent_at = origin.elapsed();
        (sent_at, read(&all, ReplicaOffsetKind::HighWatermark).await)
    };
    let (timestamps, log_ends, (sent_at, committed)) =
        tokio::join!(biased; read_timestamps, read_log_ends, read_committed);
    let received_at = origin.elapsed();

    let results = kinds.iter().map(|(id, kind)| {
        let newest = match kind {
            ProbeKind::MaxTimestamp => &timestamps,
            ProbeKind::LogEnd => &log_ends,
        };
        let [newest, committed] = [newest, &committed].map(|response| match response {
            Ok(offsets) => offsets[&topic_partition(id)]
                .clone()
                .map_err(|error| error.to_string()),
            Err(error) => Err(failure_reason(error)),
        });
        let (newest, committed) = (newest?, committed?);

        // Only the log end has no timestamp. Before Kafka 3.0, every probe reads that.
        let is_log_end = newest.timestamp_ms.is_none();
        Ok(CommitProbe {
            sent_at,
            received_at,
            newest: Offset(newest.offset.0 - i64::from(is_log_end)),
            timestamp_ms: newest.timestamp_ms,
            high_watermark: committed.offset,
        })
    });
    kinds.keys().cloned().zip(results).collect()
}
