//! The transaction index.

use klamm_log::testing::{Crash, MemDir};
use klamm_log::{Log, LogError, Recover};
use klamm_protocol::Offset;
use klamm_protocol::data::clients::AbortedTxn;
use klamm_protocol::records::RecordBatch;

use crate::support::{TOPIC, batch, open};

/// The transaction that is aborted at `offset`. Each one overlaps the next.
fn aborted_at(offset: i64) -> Option<AbortedTxn> {
    (offset % 3 == 1 && offset >= 4).then(|| AbortedTxn {
        producer_id: offset,
        first_offset: offset - 4,
        last_offset: offset,
        last_stable_offset: offset - 1,
    })
}

fn append_up_to(log: &mut Log, end: i64) {
    for offset in log.end().0..end {
        log.append(batch(offset, 0, 1, 5, 1).into_bytes(), 0)
            .unwrap();
        if let Some(aborted) = aborted_at(offset) {
            log.index_aborted_transaction(&aborted).unwrap();
        }
    }
}

fn lookup(log: &Log, offset: i64) -> Result<Vec<AbortedTxn>, LogError> {
    log.aborted_transactions(&log.read(Offset(offset), log.end(), 1)?)
}

fn assert_complete(log: &Log) {
    for offset in log.start().0..log.end().0 {
        let expected = (offset..log.end().0.min(offset + 5)).filter_map(aborted_at);
        assert_eq!(
            lookup(log, offset).unwrap(),
            Vec::from_iter(expected),
            "wrong aborted transactions for a read at offset {offset}"
        );
    }
}

#[test]
fn transaction_index_stays_correct_after_log_truncation_record_deletion_and_a_crash() {
    for seed in 0..40 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let dir = MemDir::default();
        let (mut log, _) = open(&dir, TOPIC, Recover::All).unwrap();
        log.defer_rolls();
        append_up_to(&mut log, 60);
        log.truncate_to(Offset(rng.i64(30..60))).unwrap();
        log.delete_before(Offset(rng.i64(0..30))).unwrap();
        assert_complete(&log);
        append_up_to(&mut log, 90);
        log.save_producer_snapshot(Offset(80), b"state").unwrap();
        for _ in 0..rng.usize(..8) {
            log.note_flushed(log.unflushed().unwrap().flush()).unwrap();
        }
        dir.crash(Crash::Random, |n| rng.usize(..n));

        let (mut log, _) = open(&dir, TOPIC, Recover::All).unwrap();
        let snapshot = log
            .producer_snapshots()
            .unwrap()
            .pop()
            .unwrap_or(log.start());
        let apply = |batch: &RecordBatch| Ok(aborted_at(batch.header().base_offset.0));
        log.rebuild_transaction_index(snapshot..log.end(), apply)
            .unwrap();
        log.truncate_transaction_index(log.end()).unwrap();
        assert_complete(&log);
    }
}

#[test]
fn corrupt_transaction_index_fails_aborted_transaction_lookups() {
    let dir = MemDir::default();
    let (mut log, _) = open(&dir, TOPIC, Recover::All).unwrap();
    append_up_to(&mut log, 5);
    log.close().unwrap();
    for corrupt in [&[0; 34][..], &[0; 20], &[9; 34]] {
        dir.put("00000000000000000000.txnindex", corrupt);
        let (log, _) = open(&dir, TOPIC, Recover::Closed(None)).unwrap();
        assert!(matches!(lookup(&log, 1), Err(LogError::Unreadable { .. })));
    }
}
