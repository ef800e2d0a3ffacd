//! Log compaction.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::ops::ControlFlow;

use klamm_log::testing::{Crash, Fault, MemDir, Operation};
use klamm_log::{CleanedSegment, Compaction, CompactionPolicy, Dir, Log, LogError, Recover};
use klamm_protocol::data::clients::AbortedTxn;
use klamm_protocol::records::{
    BatchBuilder, BatchOptions, Codec, Compression, ControlType, DecompressLimit, NewRecord,
};
use klamm_protocol::{LeaderEpoch, Offset};

use crate::support::{TOPIC, all, open, whole};

const DAY_MS: i64 = 86_400_000;
const TIMESTAMP: i64 = 1000;

struct Fixture {
    dir: MemDir,
    log: Log,
    /// The first offset of each producer's open transaction.
    transactions: BTreeMap<i64, i64>,
    first_dirty: Offset,
    map_bytes: usize,
}

impl Fixture {
    fn new() -> Self {
        let dir = MemDir::default();
        let (log, _) = open(&dir, TOPIC, Recover::All).unwrap();
        Self {
            dir,
            log,
            transactions: BTreeMap::new(),
            first_dirty: Offset(0),
            map_bytes: 1 << 20,
        }
    }

    fn copy(&self) -> Self {
        let dir = MemDir::default();
        for name in self.dir.names().unwrap() {
            dir.put(&name, &self.dir.bytes(&name).unwrap());
        }
        let (log, _) = open(&dir, TOPIC, Recover::Closed(None)).unwrap();
        Self {
            dir,
            log,
            transactions: self.transactions.clone(),
            ..*self
        }
    }

    fn append(&mut self, batch: BatchBuilder) {
        self.log
            .append_assigning(
                batch.finish().unwrap().into_bytes(),
                LeaderEpoch(0),
                None,
                0,
            )
            .unwrap();
    }

    /// Appends keys and values, in a transaction if there is a producer.
    fn write(
        &mut self,
        producer: Option<i64>,
        compression: Compression,
        records: &[(u8, Option<u8>)],
    ) {
        let mut batch = BatchBuilder::new(BatchOptions {
            producer_id: producer.unwrap_or(-1),
            transactional: producer.is_some(),
            codec: Codec::new(compression),
            ..BatchOptions::default()
        });
        for (key, value) in records {
            let value = value.as_ref().map(std::slice::from_ref);
            batch
                .append(&NewRecord {
                    timestamp: TIMESTAMP,
                    key: Some(&[*key]),
                    value,
                    headers: &[],
                })
                .unwrap();
        }
        if let Some(producer) = producer {
            self.transactions
                .entry(producer)
                .or_insert(self.log.end().0);
        }
        self.append(batch);
    }

    fn end_transaction(&mut self, producer_id: i64, kind: ControlType) {
        let mut batch = BatchBuilder::new(BatchOptions {
            producer_id,
            transactional: true,
            control: true,
            ..BatchOptions::default()
        });
        batch.append_control(kind, TIMESTAMP, &[0; 6]).unwrap();
        let last_offset = self.log.end().0;
        self.append(batch);
        if let (Some(first_offset), ControlType::Abort) =
            (self.transactions.remove(&producer_id), kind)
        {
            let last_stable_offset = self.last_stable().0;
            self.log
                .index_aborted_transaction(&AbortedTxn {
                    producer_id,
                    first_offset,
                    last_offset,
                    last_stable_offset,
                })
                .unwrap();
        }
    }

    fn write_random(&mut self, seed: u64, steps: usize) {
        let mut rng = fastrand::Rng::with_seed(seed);
        for _ in 0..steps {
            let records = Vec::from_iter(
                (0..rng.u8(1..4)).map(|_| (rng.u8(..20), (rng.u8(..4) > 0).then(|| rng.u8(..)))),
            );
            match rng.u8(..9) {
                0 => self.end_transaction(rng.i64(0..2), ControlType::Abort),
                1 => self.end_transaction(rng.i64(0..2), ControlType::Commit),
                2 => self.log.roll().unwrap(),
                _ => self.write(
                    rng.bool().then(|| rng.i64(0..2)),
                    Compression::None,
                    &records,
                ),
            }
        }
        self.log.roll().unwrap();
    }

    fn last_stable(&self) -> Offset {
        self.transactions
            .values()
            .min()
            .map_or(self.log.end(), |first| Offset(*first))
    }

    fn plan(&self, now_ms: i64) -> Result<Option<Compaction>, LogError> {
        let mut policy = CompactionPolicy::default();
        policy.min_dirty_ratio = 0.0;
        self.log
            .plan_compaction(&policy, self.first_dirty, self.last_stable(), now_ms)
    }

    fn clean_next(&self, pass: &mut Compaction) -> Result<Option<CleanedSegment>, LogError> {
        pass.clean_next(self.map_bytes, &mut |_| ControlFlow::Continue(()))
    }

    fn run(&mut self, mut pass: Compaction) -> Result<(), LogError> {
        while let Some(cleaned) = self.clean_next(&mut pass)? {
            assert!(self.log.swap_in(&mut pass, cleaned)?);
        }
        self.first_dirty = pass.cleaned_to().unwrap();
        Ok(())
    }

    /// Runs passes until nothing is dirty.
    fn compact(&mut self, now_ms: i64) -> Result<(), LogError> {
        while let Some(pass) = self.plan(now_ms)? {
            self.run(pass)?;
        }
        Ok(())
    }

    fn reopen(&mut self) {
        self.log = open(&self.dir, TOPIC, Recover::From(self.log.flushed()))
            .unwrap()
            .0;
    }

    /// The keys, offsets and values that a `read_committed` consumer receives.
    fn consume(&self) -> Vec<(u8, Offset, Option<u8>)> {
        let mut consumed = Vec::new();
        let mut unfinished = BTreeSet::new();
        let mut next = self.log.start();
        while next < self.last_stable() {
            let slice = self.log.read(next, self.last_stable(), 1).unwrap();
            let batch = whole(slice.bytes().unwrap()).remove(0);
            let header = batch.header();
            next = Offset(header.last_offset().0 + 1);
            let aborted = self.log.aborted_transactions(&slice).unwrap();
            if !header.attributes.is_control()
                && aborted
                    .iter()
                    .all(|it| it.producer_id != header.producer_id)
            {
                for record in &batch.records(DecompressLimit::DEFAULT).unwrap() {
                    let record = record.unwrap();
                    assert_eq!(record.timestamp(), TIMESTAMP);
                    consumed.push((
                        record.key().unwrap()[0],
                        record.offset(),
                        record.value().map(|value| value[0]),
                    ));
                }
            }
        }
        for batch in all(&self.log) {
            let header = batch.header();
            match (header.attributes.is_control(), header.record_count) {
                (true, 1) => _ = unfinished.remove(&header.producer_id),
                (false, _) if header.attributes.is_transactional() => {
                    _ = unfinished.insert(header.producer_id)
                }
                _ => {}
            }
        }
        assert!(
            unfinished.iter().eq(self.transactions.keys()),
            "compaction must keep the marker of a transaction whose records remain"
        );
        consumed
    }

    /// The latest offset and value of each key that is not deleted.
    fn table(&self) -> BTreeMap<u8, (Offset, Option<u8>)> {
        let mut table = BTreeMap::new();
        table.extend(
            self.consume()
                .into_iter()
                .map(|(key, offset, value)| (key, (offset, value))),
        );
        table.retain(|_, (_, value)| value.is_some());
        table
    }

    /// The base offset and record count of each batch.
    fn layout(&self) -> Vec<(i64, i32)> {
        all(&self.log)
            .iter()
            .map(|it| (it.header().base_offset.0, it.header().record_count))
            .collect()
    }

    fn has_temporary_files(&self) -> bool {
        self.dir
            .names()
            .unwrap()
            .iter()
            .any(|name| name.ends_with(".cleaned") || name.ends_with(".swap"))
    }
}

#[test]
fn compaction_keeps_only_the_latest_committed_value_of_each_key() {
    for seed in 0..10 {
        let (mut compacted, mut original) = (Fixture::new(), Fixture::new());
        compacted.map_bytes = [0, 1 << 20][seed as usize % 2];
        for round in 0..5 {
            compacted.write_random(seed * 5 + round, 30);
            original.write_random(seed * 5 + round, 30);
            compacted.compact(round as i64 * DAY_MS).unwrap();
            assert_eq!(
                compacted.table(),
                original.table(),
                "seed {seed}: compaction must keep the latest committed value of each key"
            );
            let consumed = compacted.consume();
            assert_eq!(
                BTreeSet::from_iter(consumed.iter().map(|it| it.0)).len(),
                consumed.len(),
                "seed {seed}: compacted log must have at most one record per key"
            );
        }
        assert!(compacted.log.segments().count() < original.log.segments().count());
    }
}

#[test]
fn io_error_and_crash_at_any_compaction_step_lose_no_data() {
    let mut rng = fastrand::Rng::with_seed(0);
    let mut template = Fixture::new();
    template.write_random(1, 16);
    template.compact(0).unwrap();
    template.write_random(2, 16);
    template.write(Some(0), Compression::None, &[(1, Some(1))]);
    template.end_transaction(0, ControlType::Abort);
    template.end_transaction(1, ControlType::Commit);
    template.log.roll().unwrap();
    let expected = template.table();
    for operation in [
        Operation::Name,
        Operation::Write,
        Operation::Sync,
        Operation::SyncDir,
    ] {
        let repeats = if operation == Operation::SyncDir {
            12
        } else {
            2
        };
        for attempt in 0.. {
            let mut fixture = template.copy();
            let fault = Fault {
                operation,
                after: attempt / repeats,
                error: ErrorKind::Other,
            };
            fixture.dir.fail(fault);
            let _ = fixture.compact(DAY_MS);
            let is_last = fixture.dir.fault_is_pending();
            let crash = if attempt % repeats == 0 {
                Crash::Process
            } else {
                Crash::Random
            };
            fixture.dir.crash(crash, |n| rng.usize(..n));

            // Recovery is interrupted too.
            fixture.dir.fail(Fault {
                after: rng.usize(..6),
                ..fault
            });
            let _ = open(&fixture.dir, TOPIC, Recover::From(fixture.log.flushed()));
            fixture.dir.crash(Crash::Random, |n| rng.usize(..n));

            fixture.reopen();
            assert!(
                !fixture.has_temporary_files(),
                "temporary files remain after recovery from {fault:?}"
            );
            assert_eq!(
                fixture.table(),
                expected,
                "latest value of each key must survive {fault:?} during compaction"
            );
            if is_last {
                break;
            }
        }
    }
}

/// A log with offset gaps at the start and in the middle of its closed segments.
fn compacted_log() -> Fixture {
    let mut fixture = Fixture::new();
    for key in 1..30 {
        fixture.write(None, Compression::None, &[(0, Some(0)), (0, Some(1))]);
        fixture.write(None, Compression::None, &[(key, Some(0))]);
    }
    fixture.log.roll().unwrap();
    fixture.compact(0).unwrap();
    assert_eq!(fixture.layout()[..2], [(2, 1), (5, 1)]);
    fixture
}

#[test]
fn log_recovery_loses_no_records_if_the_recovery_point_offset_was_compacted_away() {
    let Fixture { dir, log, .. } = compacted_log();
    let expected = all(&log);
    for point in (0..=log.end().0).map(Offset) {
        let (recovered, _) = open(&dir, TOPIC, Recover::From(point)).unwrap();
        assert_eq!(
            all(&recovered),
            expected,
            "recovery from offset {point} must keep every batch"
        );
    }
}

#[test]
fn compacted_log_recovers_after_a_complete_or_interrupted_truncation() {
    let template = compacted_log();
    for target in 0..template.log.end().0 {
        let Fixture { dir, mut log, .. } = template.copy();
        let point = log.recovery_point_for_truncation(Offset(target));
        // The first step leaves a compacted segment active, as an interrupted truncation does.
        for end in [target + 6, target] {
            log.truncate_to(Offset(end)).unwrap();
            let expected = all(&log);
            (log, _) = open(&dir, TOPIC, Recover::From(point)).unwrap();
            assert_eq!(
                all(&log),
                expected,
                "recovery must keep the batches that remain after truncation to {target}"
            );
        }
    }
}

#[test]
fn recovery_completes_or_discards_a_compaction_segment_swap_left_by_apache_kafka() {
    let name = |base: i64, suffix: &str| format!("{base:020}.{suffix}");
    for (index_suffix, expected) in [
        ("index.swap", &[(1, 1)][..]),
        ("index.cleaned", &[(0, 1), (1, 1)]),
    ] {
        let mut fixture = Fixture::new();
        for value in 0..2 {
            fixture.write(None, Compression::None, &[(1, Some(value))]);
            fixture.log.roll().unwrap();
        }
        let dir = &fixture.dir;
        dir.put(&name(0, "log.swap"), &dir.bytes(&name(1, "log")).unwrap());
        dir.put(&name(0, index_suffix), &[]);
        if index_suffix == "index.swap" {
            dir.rename(&name(0, "log"), &name(0, "log.deleted"))
                .unwrap();
        }
        fixture.reopen();
        assert_eq!(fixture.layout(), expected);
        assert!(!fixture.has_temporary_files());
    }
}

#[test]
fn compaction_keeps_tombstones_and_transaction_markers_until_their_delete_horizon() {
    let mut fixture = Fixture::new();
    fixture.write(None, Compression::None, &[(1, Some(1))]);
    fixture.write(None, Compression::None, &[(1, None)]);
    fixture.write(Some(7), Compression::None, &[(2, Some(2))]);
    fixture.end_transaction(7, ControlType::Abort);
    // The marker gets its horizon in the second pass, the first that finds none of its data.
    for (now_ms, expected) in [
        (0, &[(1, 1), (3, 1)][..]),
        (DAY_MS - 1, &[(1, 1), (3, 1)]),
        (DAY_MS, &[(3, 1)]),
        (2 * DAY_MS, &[]),
    ] {
        fixture.write(None, Compression::None, &[(9, Some(9))]);
        fixture.log.roll().unwrap();
        fixture.compact(now_ms).unwrap();
        assert_eq!(
            fixture.layout().split_last().unwrap().1,
            expected,
            "wrong batches after compaction at {now_ms} ms"
        );
    }
}

#[test]
fn compaction_preserves_the_compression_codec_and_a_producers_last_batch() {
    for compression in Compression::ALL {
        let mut fixture = Fixture::new();
        fixture.write(Some(7), compression, &[(1, Some(1))]);
        fixture.write(Some(7), compression, &[(1, Some(2))]);
        fixture.end_transaction(7, ControlType::Commit);
        fixture.write(None, compression, &[(1, Some(3)), (1, Some(4))]);
        fixture.log.roll().unwrap();
        let mut pass = fixture.plan(0).unwrap().unwrap();
        pass.retain_producer(7, 0, Some(Offset(1)));
        fixture.run(pass).unwrap();
        assert_eq!(fixture.layout(), [(1, 0), (2, 1), (3, 1)]);
        assert_eq!(fixture.consume(), [(1, Offset(4), Some(4))]);
        assert_eq!(
            all(&fixture.log)[2].header().compression().unwrap(),
            compression
        );
    }
}

#[test]
fn compaction_starts_according_to_min_cleanable_dirty_ratio_and_min_and_max_compaction_lag() {
    let mut fixture = Fixture::new();
    for key in 0..4 {
        fixture.write(None, Compression::None, &[(key, Some(0))]);
        fixture.log.roll().unwrap();
    }
    for case @ (first_dirty, min_lag_ms, max_lag_ms, is_due) in [
        (1, 0, 100, true),
        (2, 0, 100, false),
        (3, 0, 99, true),
        (4, 0, 99, false),
        (0, 100, 200, true),
        (0, 101, 200, false),
        // A checkpoint beyond the log end offset is ignored.
        (5, 0, 100, true),
    ] {
        let mut policy = CompactionPolicy::default();
        (policy.min_lag_ms, policy.max_lag_ms) = (min_lag_ms, max_lag_ms);
        let pass =
            fixture
                .log
                .plan_compaction(&policy, Offset(first_dirty), Offset(4), TIMESTAMP + 100);
        assert_eq!(pass.unwrap().is_some(), is_due, "{case:?}");
    }
}

#[test]
fn truncation_or_segment_deletion_aborts_a_compaction_in_progress() {
    let changes: [fn(&mut Log); 3] = [
        |log| _ = log.truncate_to(Offset(log.end().0 - 1)).unwrap(),
        |log| {
            _ = log
                .delete_before(Vec::from_iter(log.segments())[1])
                .unwrap()
        },
        |log| log.reset_to(Offset(0)).unwrap(),
    ];
    for change in changes {
        let mut fixture = Fixture::new();
        fixture.write_random(1, 40);
        let mut pass = fixture.plan(0).unwrap().unwrap();
        let cleaned = fixture.clean_next(&mut pass).unwrap().unwrap();
        change(&mut fixture.log);
        let expected = all(&fixture.log);
        assert!(!fixture.log.swap_in(&mut pass, cleaned).unwrap());
        assert_eq!((all(&fixture.log), pass.cleaned_to()), (expected, None));
        assert!(!fixture.has_temporary_files());
    }
}
