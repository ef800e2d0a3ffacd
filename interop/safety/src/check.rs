//! The invariants that every run must satisfy, whatever faults were injected.
//!
//! Each submodule has one subject, and is tested with deliberately corrupted histories. A run also
//! requires that replicas are byte-for-byte identical, that the cluster recovers within minutes of
//! healing, and that no process panics or exits by itself.

mod leaders;
mod metadata;
mod offsets;
mod reads;
mod records;
mod transactions;

use thiserror::Error;

use crate::changes::Changes;
use crate::load::Sent;
use crate::poller::{OffsetKind, ReportedLeader, ReportedOffset};
use crate::reader::Read;
use crate::record::Id;
use crate::transactions::Observations;

/// All observations of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    /// By producer and partition, ordered by record number.
    pub(crate) sent: Vec<Vec<Vec<Sent>>>,
    /// The records that a consumer read during the faults.
    pub(crate) live_read: Read,
    /// The final contents of the partitions.
    pub(crate) final_read: Read,
    /// The leaders that brokers reported, in the order of each broker's responses.
    pub(crate) leaders: Vec<ReportedLeader>,
    /// The high watermarks and log end offsets that leaders reported.
    pub(crate) offsets: Vec<ReportedOffset>,
    pub(crate) transactions: Observations,
    pub(crate) changes: Changes,
}

/// An invariant violation.
#[derive(Clone, Debug, PartialEq, Error)]
pub(crate) enum Fault {
    #[error("{0} was acknowledged, and is lost")]
    Lost(Id),
    #[error("{0} is duplicated at offsets {1} and {2}")]
    Duplicated(Id, i64, i64),
    #[error("{0} is out of order at offset {1}, after number {2}")]
    OutOfOrder(Id, i64, usize),
    #[error("{0} is at offset {1}, but was acknowledged at {2}")]
    Misplaced(Id, i64, i64),
    #[error("{0} is at offset {1}, but its producer reported it as not written: {2}")]
    WrittenDespiteFailure(Id, i64, String),
    #[error("the record at offset {1} of partition {0} was never sent to that partition")]
    NeverSent(usize, i64),
    #[error("{reader}: partition {partition} jumped from offset {before} to {offset}")]
    Jump {
        reader: &'static str,
        partition: usize,
        before: i64,
        offset: i64,
    },
    #[error("{0}: {1}")]
    ReadError(&'static str, String),
    #[error(
        "offset {offset} of partition {partition} was read as {}, but the final log has {}",
        named(.read), named(.final_read)
    )]
    Changed {
        partition: usize,
        offset: i64,
        read: Option<Id>,
        final_read: Option<Id>,
    },
    #[error("the {} {now} after {before}", regression_text(*.end))]
    Back {
        end: OffsetKind,
        before: ReportedOffset,
        now: ReportedOffset,
    },
    #[error("{0}, but the log end offset is {1}")]
    Beyond(ReportedOffset, i64),
    #[error("broker {broker} reported epoch {now} for partition {partition} after epoch {before}")]
    EpochBack {
        broker: u32,
        partition: usize,
        before: i32,
        now: i32,
    },
    #[error("partition {partition} has two leaders in epoch {epoch}: {one} and {other}")]
    TwoLeaders {
        partition: usize,
        epoch: i32,
        one: i32,
        other: i32,
    },
    #[error("the replicas of partition {partition} differ at byte {at}; their sizes are {lens:?}")]
    ReplicasDiffer {
        partition: usize,
        at: usize,
        lens: Vec<usize>,
    },
    #[error("metadata change {0} was acknowledged, and is lost")]
    ChangeLost(String),
    #[error("metadata change {0} was applied before a change that was acknowledged earlier")]
    ChangeReordered(String),
    #[error("nodes {0} and {1} applied different metadata changes")]
    MetadataDiverged(u32, u32),
    #[error("{0}")]
    Other(String),
}

fn regression_text(end: OffsetKind) -> &'static str {
    match end {
        OffsetKind::HighWatermark => "high watermark decreased:",
        OffsetKind::Log => "log end offset decreased:",
    }
}

fn named(id: &Option<Id>) -> String {
    id.map_or_else(|| "no record".to_owned(), |id| id.to_string())
}

/// Returns all violations in a history.
pub(crate) fn faults(history: &History) -> Vec<Fault> {
    let mut faults = Vec::new();
    records::check(history, &mut faults);
    reads::check(history, &mut faults);
    offsets::check(history, &mut faults);
    leaders::check(history, &mut faults);
    transactions::check(&history.transactions, &mut faults);
    metadata::check(history, &mut faults);
    faults
}

/// A valid history, which tests modify to cause violations.
#[cfg(test)]
fn valid_history() -> History {
    use std::time::Duration;

    use crate::load::Outcome;
    use crate::record::StoredRecord;

    let ms = Duration::from_millis;
    let sent = |outcome| Sent {
        took: ms(1),
        outcome,
    };
    let placed = |offset, producer, number| StoredRecord {
        offset,
        id: Some(Id {
            producer,
            partition: 0,
            number,
        }),
    };
    let final_read = Read {
        records: vec![vec![
            placed(0, 0, 0),
            placed(1, 1, 0),
            placed(2, 0, 2),
            placed(3, 1, 1),
        ]],
        errors: Vec::new(),
    };
    let seen = |broker, epoch, end, offset, at| ReportedOffset {
        broker,
        partition: 0,
        epoch,
        end,
        offset,
        sent_at: ms(at),
        received_at: ms(at + 5),
    };
    let reported = |broker, epoch, leader| ReportedLeader {
        broker,
        partition: 0,
        epoch,
        leader,
    };
    let history = History {
        transactions: Observations::default(),
        sent: vec![
            vec![vec![
                sent(Outcome::Acked(Some(0))),
                sent(Outcome::WrittenDespiteFailure("no".to_owned())),
                sent(Outcome::Acked(None)),
                sent(Outcome::Unknown),
            ]],
            vec![vec![sent(Outcome::Acked(Some(1))), sent(Outcome::Unknown)]],
        ],
        live_read: Read {
            records: vec![final_read.records[0][..3].to_vec()],
            errors: Vec::new(),
        },
        final_read,
        changes: Changes::default(),
        leaders: vec![
            reported(1, 0, 1),
            reported(2, 0, 1),
            reported(2, 1, 2),
            reported(1, 1, 2),
            reported(3, 1, 2),
        ],
        offsets: vec![
            seen(1, 0, OffsetKind::HighWatermark, 1, 10),
            seen(1, 0, OffsetKind::Log, 3, 10),
            seen(2, 1, OffsetKind::HighWatermark, 2, 20),
            // The log of a new leader may be shorter.
            seen(2, 1, OffsetKind::Log, 2, 20),
            // The previous leader is not yet aware of the new epoch.
            seen(1, 0, OffsetKind::HighWatermark, 1, 30),
            seen(2, 1, OffsetKind::HighWatermark, 4, 40),
        ],
    };
    assert_eq!(faults(&history), []);
    history
}
