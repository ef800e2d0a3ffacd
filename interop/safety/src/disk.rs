//! Simulated power loss.

use std::fs::OpenOptions;

use fastrand::Rng;
use klamm_client::Bytes;
use klamm_harness::Nodes;
use klamm_log::{OffsetCheckpoint, OsDir};
use klamm_protocol::records::Batches;

use crate::load::TOPIC;
use crate::transactions::TOPICS;

/// Truncates the last `.log` file of each of a stopped node's logs, at a random position after the
/// recovery point. A pending segment may follow it.
///
/// # Panics
/// If the node's files cannot be read or truncated.
pub(crate) fn forget(nodes: &Nodes, node: u32, partitions: usize, rng: &mut Rng) {
    let dir = OsDir::open(&nodes.data_dir(node)).expect("failed to open the data directory");
    let flushed = OffsetCheckpoint::RecoveryPoint
        .read(&*dir)
        .expect("failed to read the recovery point checkpoint");
    let logs = (0..partitions).map(|partition| (TOPIC, partition));
    for (topic, partition) in logs.chain(TOPICS.map(|topic| (topic, 0))) {
        let segments = nodes.segments(node, topic, partition);
        let segments = segments.unwrap_or_default();
        let Some(last) = segments.last() else {
            continue;
        };
        let bytes = std::fs::read(last).expect("failed to read a segment");
        let recovery_point = flushed
            .iter()
            .find(|it| it.topic == topic && it.partition.0 == partition as i32);
        let recovery_point = recovery_point.map_or(0, |it| it.offset.0);
        let kept = flushed_len(bytes.clone().into(), recovery_point);
        let len = rng.usize(kept..=bytes.len());
        let file = OpenOptions::new().write(true).open(last);
        let cut = file.and_then(|file| file.set_len(len as u64));
        cut.expect("failed to truncate a segment");
    }
}

/// Whether a replica's newest records are still in a `.log.pending` file.
pub(crate) fn has_pending_segment(nodes: &Nodes, node: u32, topic: &str, partition: usize) -> bool {
    let files = std::fs::read_dir(nodes.data_dir(node).join(format!("{topic}-{partition}")));
    files.is_ok_and(|files| {
        files
            .flatten()
            .any(|file| file.path().extension() == Some("pending".as_ref()))
    })
}

/// Returns the size in bytes of a segment's batches that lie below the recovery point.
fn flushed_len(segment: Bytes, recovery_point: i64) -> usize {
    let mut batches = Batches::new(segment);
    let mut flushed = 0;
    while let Some(Ok(batch)) = batches.next() {
        if batch.last_offset().0 >= recovery_point {
            break;
        }
        flushed = batches.position();
    }
    flushed
}
