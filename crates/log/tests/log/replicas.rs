//! What the log of a partition has besides batches: epochs that begin without one, and snapshots of
//! producers.

use std::io;

use klamm_log::testing::{Crash, Fault, MemDir, Operation};
use klamm_log::{Dir, LogError, LogOptions, Recover};
use klamm_protocol::{LeaderEpoch, Offset};

use crate::support::{SMALL, batch, open};

#[test]
fn new_leader_epoch_is_checkpointed_before_its_first_batch() {
    let dir = MemDir::default();
    let (mut log, _) = open(&dir, SMALL, Recover::All).unwrap();
    log.append(batch(0, 2, 3, 10, 0).into_bytes(), 0).unwrap();
    log.begin_epoch(LeaderEpoch(5)).unwrap();
    let end = |log: &klamm_log::Log, epoch| log.end_of_epoch(LeaderEpoch(epoch)).unwrap();
    assert_eq!(end(&log, 2).end, Offset(3));
    assert_eq!(
        (end(&log, 5).epoch, end(&log, 5).end),
        (LeaderEpoch(5), Offset(3))
    );
    assert!(
        String::from_utf8(dir.bytes("leader-epoch-checkpoint").unwrap())
            .unwrap()
            .ends_with("2 0\n5 3\n")
    );
    // It is the same again, and earlier ones, that change nothing.
    log.begin_epoch(LeaderEpoch(5)).unwrap();
    log.append(batch(3, 5, 1, 10, 0).into_bytes(), 0).unwrap();
    log.begin_epoch(LeaderEpoch(5)).unwrap();
    assert_eq!(log.epochs().entries().len(), 2);
}

#[test]
fn earlier_leader_epoch_does_not_begin_and_cannot_append() {
    let dir = MemDir::default();
    let (mut log, _) = open(&dir, SMALL, Recover::All).unwrap();
    log.append(batch(0, 5, 3, 10, 0).into_bytes(), 0).unwrap();

    log.begin_epoch(LeaderEpoch(2)).unwrap();
    log.begin_epoch_lazily(LeaderEpoch(3));
    assert_eq!(log.last_epoch(), Some(LeaderEpoch(5)));

    let result = log.append(batch(3, 3, 1, 10, 0).into_bytes(), 0);
    assert!(matches!(result, Err(LogError::Refused(_))), "{result:?}");
}

#[test]
fn leader_epoch_checkpoint_write_can_be_deferred_until_the_first_append() {
    let dir = MemDir::default();
    let checkpoint = || String::from_utf8(dir.bytes("leader-epoch-checkpoint").unwrap()).unwrap();
    let (mut log, _) = open(&dir, SMALL, Recover::All).unwrap();
    log.append(batch(0, 2, 3, 10, 0).into_bytes(), 0).unwrap();
    log.begin_epoch_lazily(LeaderEpoch(5));
    assert_eq!(log.last_epoch(), Some(LeaderEpoch(5)));
    assert_eq!(checkpoint(), "0\n1\n2 0\n");
    log.append(batch(3, 5, 1, 10, 0).into_bytes(), 0).unwrap();
    assert_eq!(checkpoint(), "0\n2\n2 0\n5 3\n");
}

#[test]
fn log_rejects_appends_after_a_failed_leader_epoch_checkpoint_write() {
    let dir = MemDir::default();
    let (mut log, _) = open(&dir, SMALL, Recover::All).unwrap();
    dir.fail(Fault {
        operation: Operation::Write,
        after: 0,
        error: io::ErrorKind::StorageFull,
    });
    let failed = log.begin_epoch(LeaderEpoch(1));
    assert!(
        matches!(failed, Err(LogError::Io { .. })),
        "expected an I/O error, got {failed:?}"
    );
    let refused = log.append(batch(0, 1, 1, 10, 0).into_bytes(), 0);
    assert!(
        matches!(refused, Err(LogError::Failed { .. })),
        "log must reject appends after an I/O error, got {refused:?}"
    );
}

/// What a voter of the metadata quorum opens its log with.
const VOTER: LogOptions = LogOptions {
    refuse_emptied: true,
    ..SMALL
};

/// Of three epochs, in segments of one batch each.
fn log_of_epochs(dir: &MemDir) {
    let (mut log, _) = open(dir, VOTER, Recover::All).unwrap();
    for base in 0..3 {
        let batch = batch(base, base as i32 + 1, 1, 1400, base);
        log.append(batch.into_bytes(), 0).unwrap();
    }
    log.close().unwrap();
}

#[test]
fn metadata_log_fails_to_open_if_its_segments_are_lost_but_its_epoch_checkpoint_remains() {
    let is_segment = |name: &String| name.ends_with(".log");
    let open_error = |dir: &MemDir, recover| match open(dir, VOTER, recover).map(|_| ()) {
        Err(refused @ LogError::Emptied { .. }) => refused.to_string(),
        other => panic!("expected LogError::Emptied, got {other:?}"),
    };
    for is_removed in [true, false] {
        let dir = MemDir::default();
        log_of_epochs(&dir);
        for name in dir.names().unwrap().iter().filter(|name| is_segment(name)) {
            match is_removed {
                true => dir.remove(name).unwrap(),
                false => dir.put(name, b""),
            }
        }
        let text = "the log is empty, but its leader-epoch-checkpoint shows that leader epoch 3 \
                    began at offset 2: records have been lost. Nothing was changed.";
        // Also the second time: the first has not changed what tells of it.
        for _ in 0..2 {
            let refused = open_error(&dir, Recover::All);
            assert!(
                refused.contains(text),
                "error must report that the log's records were lost: {refused}"
            );
        }
        // Records may have followed the snapshot, in its own epoch too.
        for snapshot_end in 1..=3 {
            open_error(&dir, Recover::From(Offset(snapshot_end)));
        }
    }
    // Retention has deleted every record.
    let dir = MemDir::default();
    log_of_epochs(&dir);
    let (mut log, _) = open(&dir, VOTER, Recover::All).unwrap();
    log.delete_before(Offset(3)).unwrap();
    drop(log);
    open(&dir, VOTER, Recover::From(Offset(3))).unwrap();
    // Other replicas have what such a log lost.
    let dir = MemDir::default();
    log_of_epochs(&dir);
    for name in dir.names().unwrap().iter().filter(|name| is_segment(name)) {
        dir.remove(name).unwrap();
    }
    open(&dir, SMALL, Recover::All).unwrap();
}

#[test]
fn new_or_fully_truncated_metadata_log_opens_without_a_data_loss_error() {
    let dir = MemDir::default();
    for _ in 0..2 {
        let (log, _) = open(&dir, VOTER, Recover::All).unwrap();
        log.close().unwrap();
    }
    log_of_epochs(&dir);
    let (mut log, _) = open(&dir, VOTER, Recover::All).unwrap();
    log.truncate_to(Offset(0)).unwrap();
    drop(log);
    open(&dir, VOTER, Recover::All).unwrap();
}

/// Appends epochs, cuts all of it off again, and goes on.
fn write_and_cut(dir: &MemDir) -> Result<(), LogError> {
    let epoch = |base: i64, epoch| batch(base, epoch, 1, 1400, base).into_bytes();
    let (mut log, _) = open(dir, VOTER, Recover::All)?;
    for base in 0..3 {
        log.append(epoch(base, base as i32 + 1), 0)?;
    }
    log.flush()?;
    log.truncate_to(Offset(0))?;
    log.append(epoch(0, 4), 0)?;
    Ok(())
}

#[test]
fn crash_during_append_or_truncation_is_not_reported_as_loss_of_the_whole_log() {
    let mut rng = fastrand::Rng::with_seed(1);
    let operations = [
        Operation::Write,
        Operation::Sync,
        Operation::SyncDir,
        Operation::Name,
    ];
    let crashes = [Crash::Process, Crash::Lose, Crash::Random];
    for operation in operations {
        for (after, crash) in (0..60).flat_map(|after| crashes.map(|crash| (after, crash))) {
            let dir = MemDir::default();
            dir.fail(Fault {
                operation,
                after,
                error: io::ErrorKind::StorageFull,
            });
            // Where it stops, the crash comes.
            let acted = write_and_cut(&dir);
            assert_eq!(
                acted.is_ok(),
                dir.fault_is_pending(),
                "append and truncation must fail only on an injected I/O error: {acted:?}"
            );
            dir.crash(crash, |below| rng.usize(0..below));
            if let Err(error @ LogError::Emptied { .. }) = open(&dir, VOTER, Recover::All) {
                panic!("{operation:?} {after}, {crash:?}: false report of data loss: {error}");
            }
        }
    }
}

fn log_of_ten(dir: &MemDir) -> klamm_log::Log {
    let (mut log, _) = open(dir, SMALL, Recover::All).unwrap();
    for base in 0..10 {
        let batch = batch(base, 0, 1, 400, base);
        log.append(batch.into_bytes(), 0).unwrap();
    }
    log
}

fn offsets(log: &klamm_log::Log) -> Vec<i64> {
    let offsets = log.producer_snapshots().unwrap();
    offsets.into_iter().map(|offset| offset.0).collect()
}

#[test]
fn producer_snapshots_are_deleted_when_their_offsets_are_no_longer_in_the_log() {
    let dir = MemDir::default();
    let mut log = log_of_ten(&dir);
    for offset in [2, 4, 6, 8, 10] {
        let written = log.write_producer_snapshot(Offset(offset), &[offset as u8]);
        written.unwrap();
    }
    let beyond = log.write_producer_snapshot(Offset(11), b"x");
    assert!(matches!(beyond, Err(LogError::OffsetOutOfRange { .. })));
    assert_eq!(
        log.read_producer_snapshot(Offset(4)).unwrap().as_deref(),
        Some(&[4][..])
    );
    assert_eq!(log.read_producer_snapshot(Offset(3)).unwrap(), None);
    log.truncate_to(Offset(8)).unwrap();
    assert_eq!(offsets(&log).last(), Some(&8));
    log.delete_before(Offset(5)).unwrap();
    assert!(
        offsets(&log).iter().all(|offset| *offset >= 5),
        "producer snapshots remain below the log start offset: {:?}",
        offsets(&log)
    );
    log.retain_producer_snapshots(|offset| offset == Offset(8))
        .unwrap();
    assert_eq!(offsets(&log), [8]);
    log.reset_to(Offset(20)).unwrap();
    assert_eq!(offsets(&log), [0; 0]);
}

/// After a crash the log may end before a snapshot of it: what is written next is other records.
#[test]
fn recovery_deletes_producer_snapshots_beyond_the_log_end_offset() {
    let dir = MemDir::default();
    let mut log = log_of_ten(&dir);
    log.flush().unwrap();
    for base in 10..12 {
        log.append(batch(base, 0, 1, 30, base).into_bytes(), 0)
            .unwrap();
    }
    log.write_producer_snapshot(Offset(10), b"kept").unwrap();
    log.write_producer_snapshot(Offset(12), b"lost").unwrap();
    drop(log);
    dir.crash(Crash::Lose, |_| 0);
    let (log, _) = open(&dir, SMALL, Recover::All).unwrap();
    assert_eq!(log.end(), Offset(10));
    assert_eq!(offsets(&log), [10]);
}

#[test]
fn changed_segment_bytes_applies_to_the_next_append() {
    let dir = MemDir::default();
    let (mut log, _) = open(&dir, SMALL, Recover::All).unwrap();
    log.append(batch(0, 0, 1, 400, 0).into_bytes(), 0).unwrap();
    let mut options = SMALL;
    options.segment_bytes = 600;
    log.set_options(options);
    log.append(batch(1, 0, 1, 400, 0).into_bytes(), 0).unwrap();
    let bases: Vec<_> = log.segments().collect();
    assert_eq!(bases, [Offset(0), Offset(1)]);
}
