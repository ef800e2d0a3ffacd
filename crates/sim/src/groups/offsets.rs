//! Tracks acknowledged offset commits. A simulated producer commits offsets in transactions. At
//! random times, it also fetches the group's offsets and compares them with the acknowledged
//! commits.

use std::collections::BTreeSet;

use fastrand::Rng;
use klamm_coordinator::{Marker, Producer};
use klamm_group::{Request, Response};
use klamm_protocol::messages::offset_fetch::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use klamm_protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};

use super::{GROUP, Message, PARTITIONS, TOPIC};

const PRODUCER: Producer = Producer { id: 1, epoch: 0 };

/// A partition and the offset committed for it.
pub(super) type Commit = (i32, i64);

/// Generates the offsets that simulated clients commit, and records which were acknowledged or
/// aborted. The offsets always increase, so a later commit has a greater offset.
#[derive(Default)]
pub(super) struct Ledger {
    last_issued: i64,
    acknowledged: [Option<i64>; PARTITIONS],
    aborted: BTreeSet<i64>,
    pub(super) checked: usize,
}

impl Ledger {
    pub(super) fn issue(&mut self, partition: i32) -> Commit {
        self.last_issued += 1;
        (partition, self.last_issued)
    }

    pub(super) fn acknowledge(&mut self, (partition, offset): Commit) {
        let acknowledged = &mut self.acknowledged[partition as usize];
        *acknowledged = Some(offset).max(*acknowledged);
    }

    /// Checks that an offset returned by OffsetFetch was not aborted and is not older than the last
    /// acknowledged commit. The coordinator responds in log order, so a fetch must see every commit
    /// that was acknowledged before it.
    fn check(&mut self, (partition, offset): Commit) -> Result<(), String> {
        let acknowledged = self.acknowledged[partition as usize];
        self.checked += usize::from(acknowledged.is_some());
        if Some(offset) < acknowledged {
            Err(format!(
                "partition {partition} lost offset {acknowledged:?} and has {offset}"
            ))
        } else if self.aborted.contains(&offset) {
            Err(format!("partition {partition} has aborted offset {offset}"))
        } else {
            Ok(())
        }
    }
}

/// A transactional producer together with its transaction coordinator.
#[derive(Default)]
pub(super) struct Transactor {
    will_commit: bool,
    commit: Commit,
    is_written: bool,
}

impl Transactor {
    pub(super) fn poll(&mut self, ledger: &mut Ledger, rng: &mut Rng) -> Message {
        if rng.bool() {
            return fetch_all();
        }
        if self.is_written {
            return Message::Marker(Marker {
                producer: PRODUCER,
                is_commit: self.will_commit,
                coordinator_epoch: 0,
                transaction_version: 1,
            });
        }
        self.commit = ledger.issue(rng.i32(0..PARTITIONS as i32));
        let (partition_index, committed_offset) = self.commit;
        if !self.will_commit {
            ledger.aborted.insert(committed_offset);
        }
        let request = TxnOffsetCommitRequest {
            group_id: GROUP.into(),
            producer_id: PRODUCER.id,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: TOPIC.into(),
                partitions: vec![TxnOffsetCommitRequestPartition {
                    partition_index,
                    committed_offset,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        Message::call(Request::TxnOffsetCommit(request), 2)
    }

    pub(super) fn receive(
        &mut self,
        response: Response,
        ledger: &mut Ledger,
    ) -> Result<(), String> {
        match response {
            Response::TxnOffsetCommit(it) if it.topics[0].partitions[0].error_code == 0 => {
                self.is_written = true;
                Ok(())
            }
            Response::OffsetFetch(group) => (group.topics[0].partitions.iter())
                .try_for_each(|it| ledger.check((it.partition_index, it.committed_offset))),
            other => Err(format!("unexpected response {other:?}")),
        }
    }

    pub(super) fn marker_committed(&mut self, ledger: &mut Ledger) {
        if self.will_commit {
            ledger.acknowledge(self.commit);
        }
        self.will_commit = !self.will_commit;
        self.is_written = false;
    }
}

fn fetch_all() -> Message {
    let group = OffsetFetchRequestGroup {
        group_id: GROUP.into(),
        topics: Some(vec![OffsetFetchRequestTopics {
            name: TOPIC.into(),
            partition_indexes: (0..).take(PARTITIONS).collect(),
            ..Default::default()
        }]),
        ..Default::default()
    };
    Message::call(
        Request::OffsetFetch {
            group,
            require_stable: false,
        },
        9,
    )
}
