//! Loads and snapshots a log's producer state, and rebuilds the transaction index from it.

use std::ops::Range;

use klamm_log::{Log, LogError};
use klamm_protocol::Offset;
use klamm_replica::Producers;

/// The number of replayed batches after which the transactions below the high watermark are dropped
/// from memory.
const PRUNE_INTERVAL: u64 = 10_000;

/// Rebuilds the producer state by replaying the log from the latest readable producer snapshot.
/// Also repairs the transaction index, which is known to be complete only up to `indexed_to`.
pub(super) fn load(
    log: &mut Log,
    indexed_to: Offset,
    high_watermark: Offset,
) -> Result<Producers, LogError> {
    let mut producers = latest_snapshot(log, log.end())?;
    let snapshot = producers.end();
    if indexed_to < snapshot {
        repair_index(log, indexed_to..snapshot)?;
    }
    replay(log, &mut producers, snapshot..log.end(), high_watermark)?;
    log.truncate_transaction_index(log.end())?;
    log.flush_transaction_index()?;
    Ok(producers)
}

/// Rebuilds the transaction index for `offsets`, which must end at a producer snapshot.
///
/// After a corrupt batch the open transactions are unknown, so the existing entries are kept up to
/// the next snapshot, where the rebuild resumes.
fn repair_index(log: &mut Log, offsets: Range<Offset>) -> Result<(), LogError> {
    // This state serves only the index: it lacks producers whose records have been deleted.
    let mut producers = latest_snapshot(log, offsets.start.max(log.start()))?;
    let mut start = producers.end();
    let mut snapshots = log.producer_snapshots()?;
    snapshots.retain(|offset| start < *offset && *offset <= offsets.end);
    for end in snapshots {
        let Some(snapshot) = read_snapshot(log, end)? else {
            continue;
        };
        match replay(log, &mut producers, start..end, end) {
            Err(error @ (LogError::Corrupt { .. } | LogError::Unreadable { .. })) => {
                tracing::error!(
                    %error, resumed_at = %end,
                    "failed to rebuild part of the transaction index; read_committed consumers may \
                     receive aborted records until this replica is restored"
                );
                producers = snapshot;
            }
            replayed => replayed?,
        }
        start = end;
    }
    Ok(())
}

/// Applies the batches in `offsets` to the producer state, and rewrites the transaction index for
/// that range.
fn replay(
    log: &mut Log,
    producers: &mut Producers,
    offsets: Range<Offset>,
    high_watermark: Offset,
) -> Result<(), LogError> {
    let mut batches = 0_u64;
    log.rebuild_transaction_index(offsets, |batch| {
        batches += 1;
        if batches.is_multiple_of(PRUNE_INTERVAL) {
            producers.high_watermark(high_watermark);
        }
        producers.apply(batch)
    })?;
    producers.high_watermark(high_watermark);
    Ok(())
}

fn latest_snapshot(log: &Log, at_most: Offset) -> Result<Producers, LogError> {
    let offsets = log.producer_snapshots()?;
    let usable = |offset: &Offset| (log.start()..=at_most).contains(offset);
    for offset in offsets.into_iter().rev().filter(usable) {
        if let Some(producers) = read_snapshot(log, offset)? {
            return Ok(producers);
        }
    }
    Ok(Producers::new(log.start()))
}

/// Reads a producer snapshot. Returns `None` if it is missing or corrupt.
fn read_snapshot(log: &Log, offset: Offset) -> Result<Option<Producers>, LogError> {
    Ok(log.read_producer_snapshot(offset)?.and_then(|bytes| {
        Producers::from_snapshot(&bytes, offset)
            .inspect_err(|error| {
                tracing::warn!(%offset, %error, "skipping unreadable producer snapshot");
            })
            .ok()
    }))
}

/// Writes a producer snapshot and deletes older ones that are not at a segment boundary.
pub(super) fn save(log: &mut Log, producers: &Producers) -> Result<(), LogError> {
    let at = producers.end();
    if log.is_empty() && producers.iter().next().is_none() {
        // Skip the fsync: a broker may have thousands of such logs.
        return Ok(());
    }
    match producers.to_snapshot() {
        Ok(bytes) => log.save_producer_snapshot(at, &bytes)?,
        // Unexpected, since the state came from valid batches.
        Err(error) => tracing::error!(%error, "failed to encode producer snapshot"),
    }
    let segments: Vec<Offset> = log.segments().collect();
    log.retain_producer_snapshots(|offset| {
        offset == at || segments.binary_search(&offset).is_ok()
    })?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use klamm_log::{LogOptions, OpenFiles, OsDir, Recover};
    use klamm_protocol::LeaderEpoch;
    use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord};
    use klamm_replica::{ProducerId, TransactionMarker};

    use super::*;

    fn log(path: &std::path::Path) -> Log {
        let options = LogOptions {
            segment_bytes: 1 << 20,
            ..LogOptions::TOPIC
        };
        let dir = OsDir::create(path).unwrap();
        let opened = Log::open(dir, OpenFiles::new(9), options, Recover::All, Offset(0));
        opened.unwrap().0
    }

    fn load(log: &mut Log) -> Result<Producers, LogError> {
        super::load(log, log.end(), log.end())
    }

    fn append(log: &mut Log, sequence: i32) {
        let mut builder = BatchBuilder::new(BatchOptions {
            producer_id: 7,
            producer_epoch: 0,
            base_sequence: sequence,
            transactional: true,
            ..BatchOptions::default()
        });
        builder.append(&NewRecord::default()).unwrap();
        let bytes = builder.finish().unwrap().into_bytes();
        log.append_assigning(bytes, LeaderEpoch(0), None, 0)
            .unwrap();
    }

    /// Appends an abort marker and returns its byte position in the log.
    fn abort(log: &mut Log) -> usize {
        let position = log.len() as usize;
        let marker = TransactionMarker::new(7, 0, 0, false, 0).to_batch(0);
        log.append_assigning(marker.into_bytes(), LeaderEpoch(0), None, 0)
            .unwrap();
        position
    }

    fn roll(log: &mut Log) {
        log.roll().unwrap();
        let producers = load(log).unwrap();
        save(log, &producers).unwrap();
    }

    #[test]
    fn transaction_index_rebuild_skips_a_corrupt_batch_and_indexes_later_aborts() {
        // The base offset, the length, the magic (twice) and the first record's length.
        for (field, byte) in [(0, 0x7f), (8, 0x7f), (16, 9), (16, 1), (61, 0x7e)] {
            for (has_index, expected) in [(true, &[0, 2, 4][..]), (false, &[0, 4])] {
                let temporary = tempfile::tempdir().unwrap();
                let mut log = log(temporary.path());
                append(&mut log, 0);
                abort(&mut log);
                append(&mut log, 1);
                let position = abort(&mut log);
                append(&mut log, 2);
                roll(&mut log);
                abort(&mut log);
                roll(&mut log);
                if !has_index {
                    log.truncate_transaction_index(Offset(0)).unwrap();
                }
                let segment = temporary.path().join("00000000000000000000.log");
                let intact = fs::read(&segment).unwrap();
                let mut corrupt = intact.clone();
                corrupt[position + field] = byte;
                fs::write(&segment, corrupt).unwrap();

                super::load(&mut log, Offset(0), Offset(6)).unwrap();

                fs::write(&segment, intact).unwrap();
                let slice = log.read(Offset(0), log.end(), usize::MAX).unwrap();
                let aborted = log.aborted_transactions(&slice).unwrap();
                let first_offsets = Vec::from_iter(aborted.iter().map(|it| it.first_offset));
                assert_eq!(
                    first_offsets, expected,
                    "wrong aborted transactions after corrupting batch byte {field}"
                );
            }
        }
    }

    #[test]
    fn producer_state_is_rebuilt_from_the_snapshot_and_later_batches() {
        let temporary = tempfile::tempdir().unwrap();
        let mut log = log(temporary.path());
        for sequence in 0..20 {
            append(&mut log, sequence);
        }
        let known = load(&mut log).unwrap();
        save(&mut log, &known).unwrap();
        append(&mut log, 20);
        let last = |producers: &Producers| {
            let producer = producers.producer(ProducerId(7)).unwrap();
            producer.batches().last().unwrap().last_sequence
        };
        let loaded = load(&mut log).unwrap();
        assert_eq!((last(&loaded), loaded.end()), (20, Offset(21)));
        // The snapshot holds only the last batch, and one more follows it.
        assert_eq!(loaded.producer(ProducerId(7)).unwrap().batches().len(), 2);
        // A corrupt snapshot is skipped.
        log.write_producer_snapshot(Offset(21), b"nonsense")
            .unwrap();
        assert_eq!(last(&load(&mut log).unwrap()), 20);
        assert_eq!(log.producer_snapshots().unwrap(), [Offset(20), Offset(21)]);
        save(&mut log, &loaded).unwrap();
        assert_eq!(log.producer_snapshots().unwrap(), [Offset(21)]);
    }
}
