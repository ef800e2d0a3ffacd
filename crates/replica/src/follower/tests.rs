use core::time::Duration;

use klamm_metadata::{Cluster, Partition};
use klamm_protocol::LeaderEpochs;
use klamm_protocol::data::metadata::PartitionRecord;
use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord};

use super::*;
use crate::{LogState, Producers, Settings};

/// A follower of broker 1 in epoch 7 with ten records, the last five of epoch 4.
fn follower() -> Replica {
    let mut epochs = LeaderEpochs::default();
    epochs.assign(LeaderEpoch(2), Offset(0));
    epochs.assign(LeaderEpoch(4), Offset(5));
    let log = LogState::new(Offset(0), Offset(10), Offset(6), epochs);
    follower_with(log, &[1], &[])
}

/// Broker 0 as a follower of broker 1 in epoch 7.
fn follower_with(log: LogState, isr: &[i32], elr: &[i32]) -> Replica {
    let producers = Producers::new(log.end());
    let mut replica = Replica::new(BrokerId(0), log, producers, Settings::default());
    let record = PartitionRecord {
        replicas: [0, 1][..].into(),
        isr: isr.into(),
        eligible_leader_replicas: Some(elr.into()),
        leader: 1,
        leader_epoch: 7,
        ..Default::default()
    };
    let partition = Partition::from_record(&record).unwrap();
    replica.update(&partition, Duration::ZERO, &Cluster::default());
    replica
}

fn answer(batches: &[(i64, i32)]) -> FetchAnswer {
    let bytes = batches.iter().map(|(base, epoch)| {
        let mut builder = BatchBuilder::new(BatchOptions {
            base_offset: Offset(*base),
            partition_leader_epoch: LeaderEpoch(*epoch),
            ..BatchOptions::default()
        });
        builder.append(&NewRecord::default()).unwrap();
        builder.finish().unwrap().into_bytes().to_vec()
    });
    FetchAnswer {
        error: ErrorCode::NONE,
        diverging: None,
        high_watermark: Offset(11),
        log_start: Offset(1),
        records: bytes.collect::<Vec<_>>().concat().into(),
    }
}

fn outputs(replica: &mut Replica) -> Vec<Output> {
    std::iter::from_fn(|| replica.poll_output()).collect()
}

fn give(replica: &mut Replica, answer: FetchAnswer) -> Result<Fetched, FetchedError> {
    let asked = replica.next_fetch().unwrap();
    replica.fetched(&asked, answer)
}

#[test]
fn follower_appends_fetched_batches_only_up_to_the_current_leader_epoch() {
    let mut replica = follower();
    let fetched = give(&mut replica, answer(&[(10, 4), (11, 7), (12, 8)]));
    let Ok(Fetched::Append(replication)) = fetched else {
        panic!("expected the fetched records to be appended, got {fetched:?}");
    };
    replica.replicated(&replication, &mut Vec::new()).unwrap();
    let (high, start) = (
        Output::HighWatermark(Offset(11)),
        Output::DeleteBefore(Offset(1)),
    );
    assert_eq!(outputs(&mut replica), [high, start]);
    let next = replica.next_fetch().unwrap();
    assert_eq!(next.offset, Offset(12));
    assert_eq!(next.last_fetched_epoch, Some(LeaderEpoch(7)));
}

#[test]
fn follower_rejects_out_of_order_or_corrupt_batches() {
    for batches in [
        &[(9, 4)][..],
        &[(10, 3)],
        &[(10, 5), (11, 4)],
        &[(10, 4), (10, 4)],
    ] {
        let mut replica = follower();
        assert!(
            give(&mut replica, answer(batches)).is_err(),
            "out-of-order batches must be rejected: {batches:?}"
        );
        assert_eq!(outputs(&mut replica), []);
    }
    let mut damaged = answer(&[(10, 4)]);
    let mut bytes = damaged.records.to_vec();
    *bytes.last_mut().unwrap() ^= 1;
    damaged.records = bytes.into();
    assert!(give(&mut follower(), damaged).is_err());
}

#[test]
fn follower_truncates_a_diverging_log() {
    for (epoch, end, cut) in [(4, 8, 8), (4, 12, 10), (3, 7, 5), (2, 3, 3), (1, 2, 0)] {
        let mut replica = follower();
        let mut diverging = answer(&[]);
        diverging.diverging = Some(EpochEnd {
            epoch: LeaderEpoch(epoch),
            end: Offset(end),
        });
        let fetched = give(&mut replica, diverging).unwrap();
        assert_eq!(
            replica.log().end(),
            Offset(cut),
            "wrong truncation offset for diverging epoch {epoch} with end offset {end}"
        );
        match fetched {
            Fetched::Retry(_) => assert_eq!(cut, 10),
            Fetched::Cut {
                below_high_watermark: below,
            } => assert_eq!(below, cut < 6),
            other => panic!("expected a truncation or a retry, got {other:?}"),
        }
        assert_eq!(outputs(&mut replica)[0], Output::Truncate(Offset(cut)));
    }
}

#[test]
fn follower_requests_the_leaders_start_and_end_offsets_after_offset_out_of_range() {
    let cases = [
        (0, 8, 8, Some(Output::Truncate(Offset(8)))),
        (20, 30, 20, Some(Output::Restart(Offset(20)))),
        (0, 30, 10, None),
    ];
    for (start, end, next, output) in cases {
        let mut replica = follower();
        let asked = replica.next_fetch().unwrap();
        let mut out_of_range = answer(&[]);
        out_of_range.error = ErrorCode::OFFSET_OUT_OF_RANGE;
        let fetched = replica.fetched(&asked, out_of_range).unwrap();
        assert!(matches!(fetched, Fetched::AskOffsets));
        assert_eq!(replica.next_fetch(), None);
        let (start, end) = (Offset(start), Offset(end));
        replica.leader_offsets(&asked, Ok(LeaderOffsets { start, end }));
        assert_eq!(outputs(&mut replica).into_iter().next(), output);
        assert_eq!(replica.next_fetch().unwrap().offset, Offset(next));
    }
}

/// A leader does not know it, and says that the offset is out of range.
#[test]
fn follower_discards_a_batch_with_a_corrupt_leader_epoch_and_fetches_it_again() {
    let mut replica = follower();
    replica
        .log
        .append(LeaderEpoch(4 | 1 << 30), Offset(10), Offset(11));
    let asked = replica.next_fetch().unwrap();
    let mut out_of_range = answer(&[]);
    out_of_range.error = ErrorCode::OFFSET_OUT_OF_RANGE;
    replica.fetched(&asked, out_of_range).unwrap();
    let (start, end) = (Offset(0), Offset(11));
    replica.leader_offsets(&asked, Ok(LeaderOffsets { start, end }));
    assert_eq!(outputs(&mut replica)[0], Output::Truncate(Offset(10)));
    let next = replica.next_fetch().unwrap();
    assert_eq!(next.offset, Offset(10));
    assert_eq!(next.last_fetched_epoch, Some(LeaderEpoch(4)));
}

#[test]
fn follower_waits_for_new_metadata_after_fenced_leader_epoch() {
    let mut replica = follower();
    let mut fenced = answer(&[]);
    fenced.error = ErrorCode::FENCED_LEADER_EPOCH;
    assert!(matches!(
        give(&mut replica, fenced),
        Ok(Fetched::AwaitMetadata)
    ));
    assert_eq!(replica.next_fetch(), None);
}

/// The cut is within a batch, which goes as a whole.
#[test]
fn follower_fetches_from_the_batch_start_after_truncating_inside_a_batch() {
    let mut replica = follower();
    let diverging = FetchAnswer {
        diverging: Some(EpochEnd {
            epoch: LeaderEpoch(4),
            end: Offset(8),
        }),
        ..answer(&[])
    };
    give(&mut replica, diverging).unwrap();
    let cut = [Output::Truncate(Offset(8)), Output::RebuildProducers];
    assert_eq!(outputs(&mut replica), cut);
    replica.set_producers(Producers::new(Offset(7)));
    replica.truncated(Offset(7));
    assert_eq!(outputs(&mut replica), [Output::Truncate(Offset(7))]);
    replica.truncated(Offset(7));
    assert_eq!(outputs(&mut replica), []);
    assert_eq!(replica.next_fetch().unwrap().offset, Offset(7));
}

#[test]
fn follower_updates_its_high_watermark_even_if_retention_runs_during_the_fetch() {
    let mut replica = follower();
    let request = replica.next_fetch().unwrap();
    replica.log_start_moved(Offset(3));
    replica.fetched(&request, answer(&[])).unwrap();
    assert_eq!(outputs(&mut replica), [Output::HighWatermark(Offset(10))]);
}

fn empty_log(at: i64) -> LogState {
    LogState::new(Offset(at), Offset(at), Offset(at), LeaderEpochs::default())
}

/// Fails the next fetch as out of range, and reports the leader's offsets.
fn out_of_range(replica: &mut Replica, start: i64, end: i64) {
    let request = replica.next_fetch().unwrap();
    let mut response = answer(&[]);
    response.error = ErrorCode::OFFSET_OUT_OF_RANGE;
    replica.fetched(&request, response).unwrap();
    let (start, end) = (Offset(start), Offset(end));
    replica.leader_offsets(&request, Ok(LeaderOffsets { start, end }));
}

#[test]
fn divergence_below_the_log_start_offset_fully_truncates_the_log() {
    let mut replica = follower();
    replica.log_start_moved(Offset(6));
    let mut diverging = answer(&[]);
    diverging.diverging = Some(EpochEnd {
        epoch: LeaderEpoch(2),
        end: Offset(3),
    });
    give(&mut replica, diverging).unwrap();
    assert_eq!(outputs(&mut replica), [Output::Restart(Offset(3))]);
    assert_eq!(*replica.log(), empty_log(3));
    // The deleted records may have diverged even earlier.
    assert_eq!(replica.next_fetch().unwrap().offset, Offset(0));
}

#[test]
fn follower_truncates_fully_if_its_log_start_offset_exceeds_the_leaders_log_end_offset() {
    let mut replica = follower();
    replica.log_start_moved(Offset(6));
    out_of_range(&mut replica, 1, 3);
    assert_eq!(outputs(&mut replica), [Output::Restart(Offset(1))]);
    assert_eq!(replica.next_fetch().unwrap().offset, Offset(1));
}

#[test]
fn empty_follower_outside_the_isr_resets_its_log_to_the_leaders_log_start_offset() {
    for leader_start in [0, 10, 100, 110] {
        let mut replica = follower_with(empty_log(100), &[1], &[]);
        outputs(&mut replica);
        assert_eq!(replica.next_fetch().unwrap().offset, Offset(0));
        match leader_start {
            0 => drop(give(&mut replica, answer(&[(0, 7)])).unwrap()),
            _ => out_of_range(&mut replica, leader_start, 120),
        }
        let restart = (leader_start != 100).then_some(Output::Restart(Offset(leader_start)));
        assert_eq!(outputs(&mut replica), Vec::from_iter(restart));
        assert_eq!(replica.next_fetch().unwrap().offset, Offset(leader_start));
    }
}

#[test]
fn empty_follower_in_the_isr_or_elr_fetches_from_its_own_log_end_offset() {
    for (isr, elr) in [(&[0, 1][..], &[][..]), (&[1], &[0])] {
        let replica = follower_with(empty_log(100), isr, elr);
        assert_eq!(replica.next_fetch().unwrap().offset, Offset(100));
    }
}

#[test]
fn follower_ignores_invalid_log_start_and_end_offsets_from_the_leader() {
    for (start, end) in [(-1, -1), (0, -1), (-1, 5), (20, 15)] {
        let mut replica = follower();
        out_of_range(&mut replica, start, end);
        assert_eq!(outputs(&mut replica), []);
        assert_eq!(replica.next_fetch().unwrap().offset, Offset(10));
    }
}
