use super::*;

fn at(epoch: i32, offset: i64) -> OffsetAndEpoch {
    OffsetAndEpoch {
        epoch: LeaderEpoch(epoch),
        offset: Offset(offset),
    }
}

/// A log from the epochs of its records.
fn log(epochs: &[i32]) -> LogShape {
    let mut log = LogShape::new(Offset(0));
    for (offset, epoch) in (1..).zip(epochs) {
        log.append(LeaderEpoch(*epoch), Offset(offset));
    }
    log
}

#[test]
fn epoch_end_offset_is_the_start_offset_of_the_next_epoch() {
    let log = log(&[1, 1, 3, 3, 3, 6]);
    for (epoch, end) in [
        (0, at(0, 0)),
        (1, at(1, 2)),
        (2, at(1, 2)),
        (3, at(3, 5)),
        (5, at(3, 5)),
        (6, at(6, 6)),
        (9, at(6, 6)),
    ] {
        assert_eq!(
            log.end_of(LeaderEpoch(epoch)),
            end,
            "wrong end offset for leader epoch {epoch}"
        );
    }
}

#[test]
fn last_epoch_of_an_empty_log_is_the_epoch_of_its_snapshot() {
    let mut log = LogShape::new(Offset(10));
    log.add_snapshot(at(4, 10), 7);
    assert_eq!(log.tip(), at(4, 10));
    log.append(LeaderEpoch(5), Offset(12));
    assert_eq!(log.end_of(LeaderEpoch(4)), at(4, 10));
    assert_eq!(log.locate(at(4, 10)), Position::Valid);
    assert_eq!(log.locate(at(3, 10)), Position::Snapshot(at(4, 10)));
    assert_eq!(log.locate(at(4, 9)), Position::Snapshot(at(4, 10)));
    assert_eq!(log.locate(at(5, 13)), Position::Diverging(at(5, 12)));
}

/// Two Raft logs share a prefix and have no epoch in common after it. A follower must find the
/// divergence point, however many rounds that takes.
#[test]
fn follower_truncation_never_removes_records_that_match_the_leaders_log() {
    let logs: &[&[i32]] = &[
        &[],
        &[1],
        &[1, 1, 1],
        &[1, 2, 2],
        &[1, 1, 3],
        &[1, 2, 4, 4],
        &[1, 1, 3, 5],
        &[2, 2, 2, 6, 6, 6],
        &[1, 2, 2, 7],
    ];
    for leader in logs {
        for follower in logs {
            let common = leader.iter().zip(*follower).take_while(|(a, b)| a == b);
            let common = Offset(common.count() as i64);
            let (leader, mut cut) = (log(leader), log(follower));
            let mut rounds = 0;
            while let Position::Diverging(point) = leader.locate(cut.tip()) {
                let to = cut.truncation_offset(point);
                assert!(
                    to < cut.end(),
                    "truncation must shorten the log: {leader:?} {cut:?} {point}"
                );
                cut.truncate(to);
                rounds += 1;
                assert!(rounds <= follower.len());
            }
            assert!(
                cut.end() >= common,
                "follower truncated below the divergence point: {leader:?} {follower:?}"
            );
            assert!(cut.end() <= leader.end());
        }
    }
}

#[test]
fn truncation_lowers_the_flushed_offset() {
    let mut log = log(&[1, 1, 2]);
    log.all_flushed();
    assert_eq!(log.flushed(), Offset(3));
    log.append(LeaderEpoch(2), Offset(9));
    let cut = log.register_append();
    log.truncate(Offset(2));
    assert_eq!((log.flushed(), log.tip()), (Offset(2), at(1, 2)));
    log.append(LeaderEpoch(3), Offset(4));
    let kept = log.register_append();
    // Flushing a truncated append must not mark its replacement as durable.
    log.flushed_append(cut);
    assert_eq!(log.flushed(), Offset(2));
    log.flushed_append(kept);
    assert!(log.is_flushed());
}

#[test]
fn deleting_the_log_below_a_snapshot_keeps_later_offsets_fetchable() {
    let whole = log(&[1, 1, 3, 3, 3, 6]);
    for (epoch, offset) in [(1, 1), (1, 2), (3, 4), (3, 5), (6, 6)] {
        let id = at(epoch, offset);
        assert!(
            whole.is_valid_snapshot_id(id),
            "{id} must be a valid snapshot ID"
        );
        let mut trimmed = whole.clone();
        trimmed.add_snapshot(id, 7);
        trimmed.trim(id);
        assert_eq!(
            trimmed.tip(),
            whole.tip(),
            "deleting the log before snapshot {id} must keep the log end offset and epoch"
        );
        assert_eq!(trimmed.start(), id.offset);
        for place in [(1, 1), (1, 2), (3, 3), (3, 4), (3, 5), (6, 6)].map(|(e, o)| at(e, o)) {
            let expected = match place < id {
                true => Position::Snapshot(id),
                false => Position::Valid,
            };
            assert_eq!(
                trimmed.locate(place),
                expected,
                "Fetch at {place} must be redirected to snapshot {id} only if it is below it"
            );
        }
    }
    assert!(!whole.is_valid_snapshot_id(at(3, 2)));
    assert!(!whole.is_valid_snapshot_id(at(6, 7)));
}

#[test]
fn flush_started_before_a_snapshot_install_does_not_mark_later_appends_as_flushed() {
    let mut log = log(&[1, 1, 2]);
    log.append(LeaderEpoch(2), Offset(9));
    let before = log.register_append();
    log.restart(at(4, 20), 7);
    assert_eq!((log.start(), log.tip()), (Offset(20), at(4, 20)));
    log.append(LeaderEpoch(4), Offset(21));
    // A flush from before the snapshot does not cover later appends.
    log.flushed_append(before);
    assert!(!log.is_flushed());
}
