//! Loads and snapshots a log's producer state, and rebuilds the transaction index from it.

use klamm_log::{Damage, Log, LogError};
use klamm_protocol::Offset;
use klamm_protocol::records::{Batch, Batches};
use klamm_replica::Producers;

/// How many bytes of the log are read at once when rebuilding producer state.
const READ_BYTES: usize = 1 << 20;

/// Rebuilds the producer state by replaying the log from the latest readable producer snapshot.
///
/// Also repairs the transaction index, which is known to be complete only up to `indexed_to`. That
/// replay starts from the latest snapshot at or before `indexed_to`.
pub(super) fn load(
    log: &mut Log,
    indexed_to: Offset,
    high_watermark: Offset,
) -> Result<Producers, LogError> {
    let mut producers = latest_snapshot(log, log.end())?;
    if indexed_to < producers.end() {
        // This state serves only the index: it lacks producers whose records have been deleted.
        let mut earlier = latest_snapshot(log, indexed_to.max(log.start()))?;
        replay(log, &mut earlier, producers.end(), producers.end())?;
    }
    replay(log, &mut producers, log.end(), high_watermark)?;
    log.flush_transaction_index()?;
    Ok(producers)
}

/// Applies the log's batches from `producers.end()` up to `end` to the producer state, and rewrites
/// the transaction index for that range.
fn replay(
    log: &mut Log,
    producers: &mut Producers,
    end: Offset,
    high_watermark: Offset,
) -> Result<(), LogError> {
    let mut next = producers.end();
    // klamm cannot scan segments that start in message format v0 or v1, so their indexes stay.
    while next < end
        && let Err(LogError::Corrupt {
            damage: Damage::Magic(0 | 1),
            ..
        }) = log.read(next, end, 0)
    {
        next = log.segments().find(|base| *base > next).unwrap_or(end);
    }
    log.truncate_transaction_index(next)?;
    while next < end {
        let bytes = log.read(next, end, READ_BYTES)?.bytes()?;
        let before = next;
        for batch in Batches::new(bytes) {
            let batch = batch?;
            next = Offset(batch.last_offset().0 + 1);
            if let Batch::V2(batch) = batch
                && let Some(aborted) = producers.apply(&batch)?
            {
                log.index_aborted_transaction(&aborted)?;
            }
        }
        producers.high_watermark(high_watermark);
        if next == before {
            // Compaction removed the remaining records.
            break;
        }
    }
    Ok(())
}

fn latest_snapshot(log: &Log, at_most: Offset) -> Result<Producers, LogError> {
    let offsets = log.producer_snapshots()?;
    let usable = |offset: &Offset| (log.start()..=at_most).contains(offset);
    for offset in offsets.into_iter().rev().filter(usable) {
        let Some(bytes) = log.read_producer_snapshot(offset)? else {
            continue;
        };
        match Producers::from_snapshot(&bytes, offset) {
            Ok(producers) => return Ok(producers),
            Err(error) => {
                tracing::warn!(%offset, %error, "skipping unreadable producer snapshot");
            }
        }
    }
    Ok(Producers::new(log.start()))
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
    use klamm_log::{LogOptions, OpenFiles, OsDir, Recover};
    use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord};
    use klamm_replica::ProducerId;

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
            base_offset: log.end(),
            ..BatchOptions::default()
        });
        builder.append(&NewRecord::default()).unwrap();
        let bytes = builder.finish().unwrap().into_bytes();
        log.append(bytes, 0).unwrap();
    }

    #[test]
    fn state_is_rebuilt_from_the_snapshot_and_later_batches() {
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
