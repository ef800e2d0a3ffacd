//! Deferred segment rolls.

use std::io::ErrorKind;

use klamm_log::testing::{Crash, Fault, MemDir, Operation};
use klamm_log::{Dir, Log, LogOptions, Recover};
use klamm_protocol::Offset;

use crate::support::{TOPIC, all, batch, open};

fn deferring(dir: &MemDir, recover: Recover) -> Log {
    let (mut log, _) = open(dir, TOPIC, recover).unwrap();
    log.defer_rolls();
    log
}

fn append(log: &mut Log, timestamp: i64) {
    log.append(batch(log.end().0, 0, 1, 600, timestamp).into_bytes(), 0)
        .unwrap();
}

#[test]
fn append_does_not_fsync_on_a_segment_roll_if_the_flush_is_deferred() {
    for operation in [Operation::Sync, Operation::SyncDir] {
        let dir = MemDir::default();
        let mut log = deferring(&dir, Recover::All);
        append(&mut log, 0);
        dir.fail(Fault {
            operation,
            after: 0,
            error: ErrorKind::Other,
        });
        (0..9).for_each(|_| append(&mut log, 0));
        log.save_producer_snapshot(Offset(8), b"state").unwrap();
        assert_eq!((log.segments().count(), all(&log).len()), (5, 10));
        assert!(log.flush().is_err());
        assert_eq!(log.flushed(), Offset(0));
        assert_eq!(log.producer_snapshots().unwrap(), []);
    }
}

#[test]
fn crash_during_segment_rolls_leaves_a_log_prefix_with_every_flushed_record() {
    for seed in 0..100 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let dir = MemDir::default();
        let mut log = deferring(&dir, Recover::All);
        for _ in 0..3 {
            let mut in_background = None;
            for _ in 0..rng.usize(1..40) {
                match rng.usize(..20) {
                    0 => _ = log.truncate_to(Offset(rng.i64(0..=log.end().0))).unwrap(),
                    1..10 => match in_background.take() {
                        Some(flushed) => _ = log.note_flushed(flushed).unwrap(),
                        None => in_background = Some(log.unflushed().unwrap().flush()),
                    },
                    _ => append(&mut log, rng.i64(1..1000)),
                }
            }
            let (written, flushed) = (all(&log), log.flushed());
            let crash = rng
                .choice([Crash::Process, Crash::Lose, Crash::Random])
                .unwrap();
            dir.crash(crash, |n| rng.usize(..n));
            log = deferring(
                &dir,
                rng.choice([Recover::All, Recover::From(flushed)]).unwrap(),
            );
            let recovered = all(&log);
            assert!(
                written.starts_with(&recovered) && log.end() >= flushed,
                "seed {seed}: recovered log must be a prefix with every flushed record"
            );
            assert_eq!(
                log.end().0,
                recovered.len() as i64,
                "seed {seed}: log end offset must equal the number of recovered records"
            );
            assert!(
                crash != Crash::Process || recovered == written,
                "seed {seed}: a process crash must lose no records"
            );
            assert!(
                !dir.names().unwrap().concat().contains("pending"),
                "seed {seed}: recovery must leave no temporary files of unfinished segment rolls"
            );
        }
    }
}

#[test]
fn changed_index_interval_bytes_applies_to_later_appends() {
    let dir = MemDir::default();
    let mut log = deferring(&dir, Recover::All);
    (0..2).for_each(|_| append(&mut log, 0));
    log.set_options(LogOptions {
        index_interval_bytes: 4096,
        ..TOPIC
    });
    (0..2).for_each(|_| append(&mut log, 0));
    log.close().unwrap();
    let index_len = |base: i64| dir.bytes(&format!("{base:020}.index")).unwrap().len();
    assert_eq!((index_len(0), index_len(2)), (8, 0));
}
