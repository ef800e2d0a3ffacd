//! The invariants of a transactional id, as debug assertions. They constrain the changes that this
//! coordinator makes, and hold from any replayed state. Replay itself is not checked, because
//! compaction removes intermediate states.

use crate::transaction::State::{
    CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit,
};
use crate::transaction::Transaction;

/// Checks a state change before it is written. `last` is `None` for a new transactional id.
pub(crate) fn assert_transition(last: Option<&Transaction>, next: &Transaction) {
    let Some(last) = last else {
        debug_assert!(
            next.state == Empty && next.producer.epoch == 0,
            "a transactional id starts without a transaction, in epoch 0: {next:?}"
        );
        return;
    };
    debug_assert!(
        match last.state {
            // Transaction version 2 allows an abort without an ongoing transaction.
            Empty | CompleteCommit | CompleteAbort =>
                next.state == last.state || matches!(next.state, Empty | Ongoing | PrepareAbort),
            Ongoing => next.state == Ongoing || next.state.is_prepared(),
            PrepareCommit => next.state == CompleteCommit,
            PrepareAbort => next.state == CompleteAbort,
        },
        "a transaction is prepared before it ends, and keeps that outcome: {last:?}, then {next:?}"
    );
    let has_new_id = next.producer.id != last.producer.id || last.next_producer_id.is_some();
    debug_assert!(
        has_new_id || next.producer.epoch >= last.producer.epoch,
        "a producer id's epoch never decreases: {last:?}, then {next:?}"
    );
    debug_assert!(
        last.state != Ongoing
            || (next.producer.id == last.producer.id
                && next.partitions.is_superset(&last.partitions)),
        "an open transaction keeps its producer id and partitions: {last:?}, then {next:?}"
    );
}
