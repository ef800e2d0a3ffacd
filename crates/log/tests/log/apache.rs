//! Log contents that only Apache Kafka produces: compaction gaps, old formats and transactions.

use klamm_log::testing::MemDir;
use klamm_log::{Log, Recover, Retention};
use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord};
use klamm_protocol::{Bytes, LeaderEpoch, Offset};

use crate::support::{TOPIC, all, batch, open};

fn segment_name(base: i64) -> String {
    format!("{base:020}.log")
}

#[test]
fn log_with_offset_gaps_of_any_size_supports_append_recovery_and_truncation() {
    let max = i64::from(i32::MAX);
    for gap in (max - 2..=max + 3).chain([1 << 32, 1 << 50]) {
        for first in [0, gap] {
            let dir = MemDir::default();
            let (mut log, _) = open(&dir, TOPIC, Recover::All).unwrap();
            let batches = [0, gap, 2 * gap].map(|base| batch(first + base, 0, 2, 90, 5));
            let bytes = batches.each_ref().map(|batch| &batch.bytes()[..]).concat();
            log.append(bytes.into(), 0).unwrap();
            assert_eq!(
                all(&log),
                batches,
                "offset gap {gap}: log must return the appended batches"
            );
            let end = log.close().unwrap();

            for recover in [Recover::Closed(Some(end)), Recover::From(end), Recover::All] {
                let (log, _) = open(&dir, TOPIC, recover).unwrap();
                assert_eq!((log.start(), log.end()), (Offset(0), end));
                assert_eq!(
                    all(&log),
                    batches,
                    "offset gap {gap}, {recover:?}: recovery must keep every batch"
                );
                assert_eq!(log.find_timestamp(5).unwrap().unwrap().offset.0, first);
            }

            let (mut log, _) = open(&dir, TOPIC, Recover::All).unwrap();
            for kept in (0..batches.len()).rev() {
                log.truncate_to(batches[kept].header().base_offset).unwrap();
                assert_eq!(
                    all(&log),
                    batches[..kept],
                    "offset gap {gap}: truncation must keep exactly the earlier batches"
                );
            }
            log.append(batches[2].bytes().clone(), 0).unwrap();
            assert_eq!(
                all(&log),
                batches[2..],
                "offset gap {gap}: log must return the batch appended after truncation"
            );
        }
    }
}

#[test]
fn empty_segments_do_not_stop_retention_from_deleting_later_segments() {
    for (ms, bytes, start) in [(Some(5), None, 4), (None, Some(1), 4), (None, None, 0)] {
        let dir = MemDir::default();
        for (base, timestamp) in [(1, 10), (3, 10), (5, 100)] {
            dir.put(&segment_name(base - 1), &[]);
            dir.put(&segment_name(base), batch(base, 0, 1, 9, timestamp).bytes());
        }
        let (mut log, _) = open(&dir, TOPIC, Recover::All).unwrap();
        let retention = Retention { ms, bytes };
        log.retain(&retention, 100, log.end()).unwrap();
        assert_eq!(
            log.segments().next(),
            Some(Offset(start)),
            "wrong first segment after applying {retention:?}"
        );
    }
}

/// A message in format v0 or v1 at offset 0, with an empty key.
fn legacy_message(magic: u8, value_len: u32) -> Vec<u8> {
    let mut body = vec![magic, 0];
    if magic == 1 {
        body.extend(1_000_i64.to_be_bytes());
    }
    body.extend([0, value_len].map(u32::to_be_bytes).concat());
    body.extend(vec![b'v'; value_len as usize]);
    let prefix = [0, 0, body.len() as u32 + 4, crc32fast::hash(&body)];
    [prefix.map(u32::to_be_bytes).concat(), body].concat()
}

#[test]
fn recovery_refuses_old_message_formats_instead_of_truncating_them() {
    for (magic, value_len) in [(0, 0), (0, 500), (1, 0), (1, 500_000)] {
        for is_closed in [false, true] {
            let dir = MemDir::default();
            let message = legacy_message(magic, value_len);
            dir.put(&segment_name(0), &message);
            if is_closed {
                dir.put(&segment_name(1), &[]);
            }
            let error = open(&dir, TOPIC, Recover::All).unwrap_err().to_string();
            assert!(
                error.contains(&format!("has format v{magic}")),
                "error must name the message format: {error}"
            );
            assert_eq!(dir.bytes(&segment_name(0)), Some(message));
        }
    }
}

#[test]
fn transaction_index_rebuild_skips_v0_and_v1_messages_and_reads_later_batches() {
    for (magic, start) in [(0, 0), (1, 0), (1, 2)] {
        let dir = MemDir::default();
        let mut mixed = legacy_message(magic, 500);
        mixed.extend([1, 2].map(|base| one_record(Offset(base), true)).concat());
        dir.put(&segment_name(0), &mixed);
        dir.put(&segment_name(3), &one_record(Offset(3), true));
        dir.put("leader-epoch-checkpoint", b"0\n1\n0 1\n");
        let (mut log, _) = open(&dir, TOPIC, Recover::Closed(None)).unwrap();
        let mut read = Vec::new();
        let rebuilt = log.rebuild_transaction_index(Offset(start)..log.end(), |batch| {
            read.push(batch.header().base_offset.0);
            Ok(None)
        });
        rebuilt.unwrap();
        assert_eq!(read, Vec::from_iter(start.max(1)..4));
    }
}

fn one_record(base_offset: Offset, transactional: bool) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions {
        base_offset,
        partition_leader_epoch: LeaderEpoch(0),
        producer_id: 7,
        producer_epoch: 0,
        base_sequence: 0,
        transactional,
        ..BatchOptions::default()
    });
    builder.append(&NewRecord::default()).unwrap();
    builder.finish().unwrap().into_bytes()
}

fn assert_detected(log: &Log, transactional: &[bool], max_bytes: usize) {
    for from in 0..transactional.len() {
        let slice = log.read(Offset(from as i64), log.end(), max_bytes).unwrap();
        let complete = slice.len() / one_record(Offset(0), false).len();
        assert_eq!(
            slice.has_transactional_batch().unwrap(),
            transactional[from..][..complete].contains(&true),
            "wrong has_transactional_batch() at offset {from}, {max_bytes} bytes: {transactional:?}"
        );
    }
}

#[test]
fn transactional_batch_detection_stays_correct_after_log_truncation_or_restart() {
    let mut rng = fastrand::Rng::with_seed(1);
    let dir = MemDir::default();
    let (mut log, _) = open(&dir, TOPIC, Recover::All).unwrap();
    let mut model = Vec::new();
    for _ in 0..500 {
        match rng.u8(..25) {
            0 => {
                model.truncate(rng.usize(..=model.len()));
                log.truncate_to(Offset(model.len() as i64)).unwrap();
            }
            1 => {
                let end = log.close().unwrap();
                log = open(&dir, TOPIC, Recover::Closed(Some(end))).unwrap().0;
            }
            kind => {
                let transactional = kind < 5;
                model.push(transactional);
                log.append(one_record(log.end(), transactional), 0).unwrap();
            }
        }
        assert_detected(&log, &model, rng.usize(..600));
    }
}
