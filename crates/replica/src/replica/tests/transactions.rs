//! Verification, marker fencing and the last stable offset.

use super::*;
use crate::{AppendOrigin, ProducerId, TransactionMarker, VerificationGuard};

fn submit(replica: &mut Replica, header: &BatchHeader, origin: AppendOrigin) -> ErrorCode {
    match replica.admit(header, Acks::All, origin) {
        Ok(Admission::Append(prepared)) => replica.appended(prepared, NOW, &AllUp),
        Ok(Admission::Duplicate(_)) => {}
        Err(error) => return error.into(),
    }
    ErrorCode::NONE
}

fn verify(
    replica: &mut Replica,
    epoch: i16,
    sequence: i32,
    version: i16,
) -> Option<VerificationGuard> {
    replica
        .begin_verification(ProducerId(7), epoch, sequence, version == 2, 0)
        .unwrap()
}

fn write(
    replica: &mut Replica,
    epoch: i16,
    sequence: i32,
    guard: Option<VerificationGuard>,
) -> ErrorCode {
    let header = BatchHeader {
        producer_id: 7,
        producer_epoch: epoch,
        base_sequence: sequence,
        attributes: header().attributes.with_transactional(true),
        ..header()
    };
    submit(replica, &header, AppendOrigin::Client(guard))
}

fn abort(replica: &mut Replica, epoch: i16, coordinator_epoch: i32, version: i16) -> ErrorCode {
    let marker = TransactionMarker::new(7, epoch, coordinator_epoch, false, version);
    submit(
        replica,
        marker.to_batch(0).header(),
        AppendOrigin::Marker(marker),
    )
}

/// A leader with a marker of coordinator epoch 3 at offset 0, and an open transaction at offset 1.
fn with_open_transaction(epoch: i16) -> Replica {
    let mut replica = leader(&[0, 1]);
    abort(&mut replica, epoch, 3, 1);
    let guard = verify(&mut replica, epoch, 0, 1);
    assert_eq!(write(&mut replica, epoch, 0, guard), ErrorCode::NONE);
    replica
}

#[test]
fn transaction_marker_invalidates_a_pending_verification_guard() {
    let replica = &mut leader(&[0, 1]);
    assert_eq!(write(replica, 0, 0, None), ErrorCode::INVALID_TXN_STATE);
    let stale = verify(replica, 0, 0, 1);
    abort(replica, 0, 0, 1);
    let current = verify(replica, 0, 0, 1);
    assert_eq!(write(replica, 0, 0, stale), ErrorCode::INVALID_TXN_STATE);
    assert_eq!(write(replica, 0, 0, current), ErrorCode::NONE);
    assert_eq!(verify(replica, 0, 1, 1), None);
    assert_eq!(write(replica, 0, 1, None), ErrorCode::NONE);
    abort(replica, 0, 0, 1);
    assert_eq!(write(replica, 0, 2, current), ErrorCode::INVALID_TXN_STATE);
}

#[test]
fn loss_of_leadership_invalidates_transaction_verification_guards() {
    let replica = &mut leader(&[0, 1]);
    let guard = verify(replica, 0, 0, 1);
    replica.update(&partition(1, 6, 9, &[0, 1]), NOW, &AllUp);
    replica.update(&partition(0, 7, 10, &[0, 1]), NOW, &AllUp);
    assert_eq!(write(replica, 0, 0, guard), ErrorCode::INVALID_TXN_STATE);
}

#[test]
fn previous_transactions_marker_does_not_invalidate_a_transaction_v2_verification_guard() {
    let replica = &mut with_open_transaction(0);
    let guard = verify(replica, 1, 0, 2);
    assert_eq!(abort(replica, 1, 3, 2), ErrorCode::NONE);
    assert_eq!(
        abort(replica, 1, 3, 2),
        ErrorCode::NONE,
        "a retried abort marker must be accepted"
    );
    assert_eq!(
        write(replica, 0, 1, guard),
        ErrorCode::INVALID_PRODUCER_EPOCH
    );
    assert_eq!(write(replica, 1, 0, guard), ErrorCode::NONE);
}

#[test]
fn new_producer_cannot_skip_a_sequence_number_during_transaction_verification() {
    for (version, first) in [(1, 4), (2, 0)] {
        let replica = &mut leader(&[0, 1]);
        verify(replica, 0, 4, version);
        let guard = verify(replica, 0, 5, version);
        assert_eq!(
            write(replica, 0, first + 1, guard),
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
        );
        assert_eq!(write(replica, 0, first, guard), ErrorCode::NONE);
    }
}

#[test]
fn stale_transaction_markers_are_fenced() {
    for case @ (open_epoch, epoch, coordinator_epoch, version, expected) in [
        (5, 5, 3, 1, ErrorCode::NONE),
        (5, 4, 3, 1, ErrorCode::INVALID_PRODUCER_EPOCH),
        (5, 5, 2, 1, ErrorCode::TRANSACTION_COORDINATOR_FENCED),
        (5, 5, 3, 2, ErrorCode::INVALID_PRODUCER_EPOCH),
        (5, 6, 4, 2, ErrorCode::NONE),
        (i16::MAX, i16::MAX, 3, 2, ErrorCode::NONE),
    ] {
        let replica = &mut with_open_transaction(open_epoch);
        assert_eq!(
            abort(replica, epoch, coordinator_epoch, version),
            expected,
            "wrong error code for the abort marker in {case:?}"
        );
        fetch(replica, 1, replica.log().end().0).unwrap();
        let last_stable = if expected == ErrorCode::NONE { 3 } else { 1 };
        assert_eq!(
            replica.last_stable(),
            Offset(last_stable),
            "wrong last stable offset after the abort marker in {case:?}"
        );
    }
}

#[test]
fn last_stable_offset_is_never_below_the_log_start() {
    let replica = &mut with_open_transaction(0);
    append(replica);
    fetch(replica, 1, 3).unwrap();
    replica.delete_records(Some(Offset(2))).unwrap();
    assert_eq!(replica.last_stable(), Offset(2));
}
