use klamm_controller::runtime::testing::encode;
use klamm_log::testing::{Crash, Fault, MemDir, Operation};
use klamm_log::{Dir, LogOptions};
use klamm_metadata::Record;
use klamm_protocol::data::metadata::NoOpRecord;
use klamm_protocol::{LeaderEpoch, Offset};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::super::{Opened, snapshots::SnapshotJob};
use super::*;
use crate::settings::MetadataLogSettings;

const RECORDS: i64 = 40;

fn open(dir: &MemDir) -> Arc<Store> {
    let dir: Arc<dyn Dir> = Arc::new(dir.clone());
    let Opened { store, .. } = Store::open(dir, LogOptions::METADATA).unwrap();
    Arc::new(store)
}

fn append(offset: i64) -> Append {
    let records = [Record::from(NoOpRecord::default())];
    Append {
        id: AppendId(offset as u64 + 1),
        base: Offset(offset),
        end: Offset(offset + 1),
        batches: encode(&records, Offset(offset), LeaderEpoch(1)),
    }
}

/// Appends, and waits until every append is reported as durable.
fn write_all(store: &Arc<Store>, durability: Durability) -> UnboundedReceiver<DiskEvent> {
    let (events, mut received) = unbounded_channel();
    let disk = Disk::start(Arc::clone(store), durability, events).unwrap();
    for offset in 0..RECORDS {
        disk.append(append(offset), 7);
    }
    loop {
        match received.blocking_recv() {
            Some(DiskEvent::Flushed(AppendId(id))) if id < RECORDS as u64 => {}
            Some(DiskEvent::Flushed(_)) => return received,
            other => panic!("expected a log flush event, got {other:?}"),
        }
    }
}

#[test]
fn fsynced_metadata_log_of_a_voter_loses_no_records_in_a_crash() {
    let dir = MemDir::default();
    write_all(&open(&dir), Durability::Flushed);
    dir.crash(Crash::Lose, |_| 0);
    assert_eq!(open(&dir).log().end(), Offset(RECORDS));
}

/// After any crash, an observer's log opens and holds a prefix of its records.
#[test]
fn observer_metadata_log_recovers_to_a_prefix_of_its_records_after_a_crash() {
    let mut lost = 0;
    for seed in 0..500_u64 {
        let dir = MemDir::default();
        write_all(&open(&dir), Durability::Written);
        let mut state = seed;
        dir.crash(Crash::Random, |below| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(seed | 1);
            (state >> 33) as usize % below
        });
        let end = open(&dir).log().end();
        assert!(
            end <= Offset(RECORDS),
            "the recovered log must not grow, but ends at {end:?}"
        );
        lost += u64::from(end < Offset(RECORDS));
        // Fetching resumes at the log end.
        let store = open(&dir);
        store.log_mut().append(append(end.0).batches, 7).unwrap();
    }
    assert!(lost > 0);
}

/// Recovery assumes that the log before a snapshot was flushed.
#[test]
fn observer_fsyncs_its_log_before_writing_a_snapshot() {
    let dir = MemDir::default();
    let store = open(&dir);
    write_all(&store, Durability::Written);
    assert_eq!(store.log().flushed(), Offset(0));
    let end = Offset(RECORDS);
    let (events, mut received) = unbounded_channel();
    let disk = Disk::start(Arc::clone(&store), Durability::Written, events.clone()).unwrap();
    let job = SnapshotJob {
        log_written: disk.start_barrier(),
        id: SnapshotId {
            end,
            epoch: LeaderEpoch(1),
        },
        image: store.load(end).unwrap().loader.image().freeze(),
        control: Vec::new(),
        timestamp_ms: 7,
        store: Arc::clone(&store),
        events,
        settings: MetadataLogSettings {
            options: LogOptions::METADATA,
            max_batch_bytes: 8 << 20,
            max_retention_bytes: None,
            max_retention: None,
            max_idle_interval: None,
            max_bytes_between_snapshots: 1,
            max_snapshot_interval: None,
        },
    };
    job.start();
    let made = received.blocking_recv();
    assert!(
        matches!(made, Some(DiskEvent::SnapshotWritten { .. })),
        "expected a SnapshotWritten event, got {made:?}"
    );
    assert_eq!(store.log().flushed(), end);
    dir.crash(Crash::Lose, |_| 0);
    assert_eq!(open(&dir).log().end(), end);
}

#[test]
fn metadata_log_write_barrier_returns_an_error_after_a_failed_write_or_fsync() {
    for operation in [Operation::Write, Operation::Sync] {
        let dir = MemDir::default();
        let (events, mut received) = unbounded_channel();
        let disk = Disk::start(open(&dir), Durability::Flushed, events).unwrap();
        let error = io::ErrorKind::StorageFull;
        dir.fail(Fault {
            operation,
            after: 0,
            error,
        });
        disk.append(append(0), 7);
        let failure = disk.barrier().unwrap_err();
        assert!(
            matches!(failure, StoreError::Log(_)),
            "expected a log write error, got: {failure}"
        );
        assert!(matches!(received.try_recv(), Ok(DiskEvent::Failed)));
        assert!(
            disk.barrier().is_err(),
            "the write barrier must keep returning an error after a failed append"
        );
    }
}

#[test]
fn reading_kraft_control_records_does_not_deadlock_with_a_metadata_log_writer() {
    let store = open(&MemDir::default());
    store.log_mut().append(append(0).batches, 7).unwrap();
    let shared = Arc::clone(&store);
    let (done, finished) = channel();
    let reader = thread::spawn(move || {
        let read = (0..5_000).try_for_each(|_| shared.control(SnapshotId::BOOTSTRAP).map(drop));
        done.send(read).unwrap();
    });
    thread::spawn(move || {
        while !reader.is_finished() {
            drop(store.log_mut());
            thread::yield_now();
        }
    });
    let read = finished.recv_timeout(std::time::Duration::from_secs(120));
    read.expect("the reader timed out, probably deadlocked with the writer")
        .unwrap();
}
