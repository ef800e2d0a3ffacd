//! Probes how far a leader has committed the newest records of some partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_plan::{CommitProbe, PartitionId};
use klamm_protocol::Offset;
use tokio::time::{Instant, sleep};

use crate::leadership::read::view::failure_reason;
use crate::leadership::topic_partition;
use crate::{Admin, BrokerId, ClientError, ReplicaOffsetKind};

/// The time that a record has to commit before its age counts.
const COMMIT_TIME: Duration = Duration::from_millis(30);

/// A probe of each partition, or the reason for its failure.
pub(super) type Probes = BTreeMap<PartitionId, Result<CommitProbe, String>>;

/// Sends two ListOffsets requests through `admin`, which must be pinned to `leader`. The times in
/// the result count from `origin`.
pub(super) async fn probe(
    admin: &Admin,
    leader: BrokerId,
    ids: Vec<PartitionId>,
    origin: Instant,
) -> Probes {
    let partitions: Vec<_> = ids.iter().map(topic_partition).collect();
    let timeout = admin.client.config().request_timeout;
    let read = |kind| admin.replica_offsets(leader, &partitions, kind, timeout);

    let read_newest = async {
        match read(ReplicaOffsetKind::MaxTimestamp).await {
            Err(ClientError::Unsupported { .. }) => read(ReplicaOffsetKind::LogEnd).await,
            result => result,
        }
    };
    // This does not wait for the first response, which may be queued behind a copy.
    let read_committed = async {
        sleep(COMMIT_TIME).await;
        let sent_at = origin.elapsed();
        (sent_at, read(ReplicaOffsetKind::HighWatermark).await)
    };
    let (newest, (sent_at, committed)) = tokio::join!(biased; read_newest, read_committed);
    let received_at = origin.elapsed();

    let results = partitions.iter().map(|partition| {
        let [newest, committed] = [&newest, &committed].map(|response| match response {
            Ok(offsets) => offsets[partition]
                .clone()
                .map_err(|error| error.to_string()),
            Err(error) => Err(failure_reason(error)),
        });
        let (newest, committed) = (newest?, committed?);

        // Before Kafka 3.0, the first response has the log end, and no timestamp.
        let is_log_end = newest.timestamp_ms.is_none();
        Ok(CommitProbe {
            sent_at,
            received_at,
            newest: Offset(newest.offset.0 - i64::from(is_log_end)),
            timestamp_ms: newest.timestamp_ms,
            high_watermark: committed.offset,
        })
    });
    ids.into_iter().zip(results).collect()
}
