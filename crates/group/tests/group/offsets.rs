//! Committed offsets: fencing, limits, transactions, expiry and deletion.

use klamm_coordinator::Coordinator;
use klamm_group::Request;
use klamm_metadata::ConfigResourceKind as Kind;
use klamm_protocol::data::metadata::RemoveTopicRecord;
use klamm_protocol::messages::delete_groups::DeletableGroupResult;
use klamm_protocol::messages::offset_commit::*;
use klamm_protocol::messages::offset_delete::*;
use klamm_protocol::messages::offset_fetch::{OffsetFetchRequestGroup, OffsetFetchResponseGroup};
use klamm_protocol::messages::txn_offset_commit::*;
use klamm_protocol::{BrokerId, ErrorCode, Uuid};

use crate::harness::{GROUP, Harness, ORDERS};

const PRODUCER: i64 = 7;

pub(crate) fn commit(
    member_id: &str,
    epoch: i32,
    partition: i32,
    offset: i64,
) -> OffsetCommitRequest {
    OffsetCommitRequest {
        group_id: GROUP.into(),
        member_id: member_id.into(),
        generation_id_or_member_epoch: epoch,
        topics: vec![OffsetCommitRequestTopic {
            name: "orders".into(),
            topic_id: ORDERS,
            partitions: vec![OffsetCommitRequestPartition {
                partition_index: partition,
                committed_offset: offset,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

impl Harness {
    pub(crate) fn commit(&mut self, request: OffsetCommitRequest, version: i16) -> ErrorCode {
        let response: OffsetCommitResponse = self.call(Request::OffsetCommit(request), version);
        ErrorCode(response.topics[0].partitions[0].error_code)
    }

    fn commit_in_transaction(&mut self, committed_offset: i64) {
        let request = TxnOffsetCommitRequest {
            group_id: GROUP.into(),
            producer_id: PRODUCER,
            topics: vec![TxnOffsetCommitRequestTopic {
                topic_id: self.topic_id("orders"),
                partitions: vec![TxnOffsetCommitRequestPartition {
                    committed_offset,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response: TxnOffsetCommitResponse = self.call(Request::TxnOffsetCommit(request), 6);
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
    }

    pub(crate) fn fetch(
        &mut self,
        group_id: &str,
        require_stable: bool,
    ) -> OffsetFetchResponseGroup {
        let group = OffsetFetchRequestGroup {
            group_id: group_id.into(),
            topics: None,
            ..Default::default()
        };
        self.call(
            Request::OffsetFetch {
                group,
                require_stable,
            },
            10,
        )
    }

    pub(crate) fn offsets(&mut self) -> Vec<i64> {
        let topics = self.fetch(GROUP, false).topics.into_iter();
        topics
            .flat_map(|it| it.partitions)
            .map(|it| it.committed_offset)
            .collect()
    }

    fn recreate_orders(&mut self, id: u8) {
        self.apply(RemoveTopicRecord {
            topic_id: self.topic_id("orders"),
            ..Default::default()
        });
        self.create_topic("orders", Uuid::from_bytes([id; 16]), 1);
    }

    fn delete_offset(&mut self) -> ErrorCode {
        let request = OffsetDeleteRequest {
            group_id: GROUP.into(),
            topics: vec![OffsetDeleteRequestTopic {
                name: "orders".into(),
                partitions: vec![OffsetDeleteRequestPartition { partition_index: 0 }],
            }],
        };
        let response: OffsetDeleteResponse = self.call(Request::OffsetDelete(request), 0);
        ErrorCode(response.topics[0].partitions[0].error_code)
    }

    pub(crate) fn delete_group(&mut self, group_id: &str) -> ErrorCode {
        let result: DeletableGroupResult = self.call(Request::DeleteGroup(group_id.into()), 3);
        ErrorCode(result.error_code)
    }
}

#[test]
fn rejected_offset_commits_write_no_records() {
    let check = |version, error, edit: fn(&mut OffsetCommitRequest)| {
        let (mut h, mut request) = (Harness::new(), commit("", -1, 0, 5));
        edit(&mut request);
        assert_eq!(h.commit(request, version), error);
        assert!(h.log.is_empty() && h.groups().is_empty());
    };
    check(8, ErrorCode::ILLEGAL_GENERATION, |it| {
        it.generation_id_or_member_epoch = 1
    });
    check(9, ErrorCode::GROUP_ID_NOT_FOUND, |it| {
        it.generation_id_or_member_epoch = 1
    });
    check(9, ErrorCode::TOPIC_AUTHORIZATION_FAILED, |it| {
        it.topics[0].name = "secret".into()
    });
    check(10, ErrorCode::UNKNOWN_TOPIC_ID, |it| {
        it.topics[0].topic_id = Uuid::ZERO
    });
    check(9, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, |it| {
        it.topics[0].partitions[0].partition_index = 4
    });
    check(9, ErrorCode::OFFSET_METADATA_TOO_LARGE, |it| {
        it.topics[0].partitions[0].committed_metadata = Some("x".repeat(4_097).into())
    });
    check(9, ErrorCode::INVALID_COMMIT_OFFSET_SIZE, |it| {
        it.group_id = "x".repeat(32_767).into();
        it.topics = vec![it.topics[0].clone(); 40];
    });
}

#[test]
fn non_empty_group_rejects_offset_commits_from_a_stale_generation_or_unknown_member() {
    let mut h = Harness::new();
    let id = h.stable_member(b"").member_id;
    assert_eq!(h.commit(commit(&id, 1, 0, 5), 9), ErrorCode::NONE);
    assert_eq!(
        h.commit(commit(&id, 0, 0, 6), 9),
        ErrorCode::ILLEGAL_GENERATION
    );
    assert_eq!(
        h.commit(commit("", -1, 0, 7), 9),
        ErrorCode::UNKNOWN_MEMBER_ID
    );
    assert_eq!(h.delete_offset(), ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC);
    assert_eq!(h.delete_group(GROUP), ErrorCode::NON_EMPTY_GROUP);
    assert_eq!(h.offsets(), [5]);
}

#[test]
fn offset_fetch_returns_unstable_offset_commit_until_the_transaction_completes() {
    for (is_commit, expected) in [(true, 9), (false, 5)] {
        let mut h = Harness::new();
        h.commit(commit("", -1, 0, 5), 9);
        h.commit_in_transaction(9);
        h.reload();
        h.sleep(200);
        let error = |h: &mut Harness| h.fetch(GROUP, true).topics[0].partitions[0].error_code;
        assert_eq!(
            (error(&mut h), h.offsets()),
            (ErrorCode::UNSTABLE_OFFSET_COMMIT.0, vec![5])
        );
        h.coordinator.replay_marker(PRODUCER, is_commit);
        assert_eq!((error(&mut h), h.offsets()), (0, vec![expected]));
    }
}

#[test]
fn transactional_offset_does_not_override_a_later_offset_commit_or_offset_delete() {
    let mut h = Harness::new();
    h.commit_in_transaction(9);
    h.commit(commit("", -1, 0, 5), 9);
    h.coordinator.replay_marker(PRODUCER, true);
    assert_eq!(h.offsets(), [5]);
    h.commit_in_transaction(9);
    assert_eq!(h.delete_offset(), ErrorCode::NONE);
    h.coordinator.replay_marker(PRODUCER, true);
    assert!(h.offsets().is_empty());
}

#[test]
fn offsets_of_subscribed_topics_expire_only_after_the_classic_group_becomes_empty() {
    let mut h = Harness::new();
    h.create_topic("unsubscribed", Uuid::from_bytes([2; 16]), 1);
    let member = h.stable_member(b"");
    let mut request = commit(&member.member_id, 1, 0, 5);
    h.commit(request.clone(), 9);
    request.topics[0].name = "unsubscribed".into();
    h.commit(request, 9);
    assert_eq!(h.offsets(), [5, 5]);
    h.heartbeat_for(&member, 200);
    assert_eq!(h.offsets(), [5]);
    h.sleep(50);
    h.reload();
    h.sleep(50);
    assert_eq!(h.offsets(), [5]);
    h.sleep(10);
    assert_eq!((h.groups().len(), h.live_records()), (0, 0));
}

#[test]
fn retention_time_in_offset_commit_v2_overrides_the_broker_config() {
    let mut h = Harness::new();
    h.commit(
        OffsetCommitRequest {
            retention_time_ms: 300_000,
            ..commit("", -1, 0, 5)
        },
        2,
    );
    h.commit(commit("", -1, 1, 6), 2);
    h.reload();
    h.sleep(290);
    assert_eq!(h.offsets(), [5]);
    h.sleep(10);
    assert_eq!(h.live_records(), 0);
}

#[test]
fn recreated_topic_has_no_committed_offsets_even_if_the_offset_tombstones_are_lost() {
    let mut h = Harness::new();
    h.commit(commit("", -1, 0, 5), 9);
    h.recreate_orders(2);
    assert_eq!(h.live_records(), 0);
    h.log.pop();
    h.reload();
    assert!(h.offsets().is_empty());
}

#[test]
fn deleting_a_group_with_many_offsets_does_not_exceed_the_max_record_batch_size() {
    let mut h = Harness::with(|it| it.max_batch_bytes = 500);
    for partition in 4..100 {
        h.add_partition(ORDERS, partition);
        assert_eq!(h.commit(commit("", -1, partition, 5), 9), ErrorCode::NONE);
    }
    assert_eq!(h.delete_group(GROUP), ErrorCode::NONE);
    h.reload();
    assert_eq!(h.delete_group(GROUP), ErrorCode::GROUP_ID_NOT_FOUND);
    assert_eq!(h.live_records(), 0);
}

#[test]
fn topic_deletion_removes_committed_and_pending_transactional_offsets() {
    let mut h = Harness::new();
    let cases = [(false, false), (true, false), (false, true), (true, true)];
    for (id, (is_pending, is_loaded)) in (2..).zip(cases) {
        match is_pending {
            true => h.commit_in_transaction(5),
            false => assert_eq!(h.commit(commit("", -1, 0, 5), 9), ErrorCode::NONE),
        }
        if is_loaded {
            h.reload();
        }
        assert_eq!(h.live_records(), 1);
        h.recreate_orders(id);
        h.coordinator.replay_marker(PRODUCER, true);
        assert_eq!((h.offsets(), h.live_records()), (vec![], 0));
    }
}

#[test]
fn coordinator_reload_drops_only_the_offsets_committed_before_a_topic_was_recreated() {
    for (is_commit, expected) in [(true, vec![9]), (false, vec![])] {
        let mut h = Harness::new();
        h.commit(commit("", -1, 0, 5), 9);
        h.recreate_orders(2);
        // Apache Kafka writes no tombstone if the partition has no coordinator at the time.
        h.log.pop();
        h.commit_in_transaction(9);
        h.reload();
        h.coordinator.replay_marker(PRODUCER, is_commit);
        assert_eq!(h.offsets(), expected);
    }
}

#[test]
fn offset_commit_size_limit_follows_topic_then_broker_then_cluster_max_message_bytes() {
    let mut h = Harness::with(|it| it.broker = BrokerId(1));
    let (ok, too_large) = (ErrorCode::NONE, ErrorCode::INVALID_COMMIT_OFFSET_SIZE);
    let (broker_key, topic_key) = ("message.max.bytes", "max.message.bytes");
    for (kind, name, key, bytes, error) in [
        (Kind::BROKER, "2", broker_key, 100, ok),
        (Kind::BROKER, "", broker_key, 100, too_large),
        (Kind::BROKER, "1", broker_key, 1_000, ok),
        (Kind::TOPIC, "__consumer_offsets", topic_key, 100, too_large),
    ] {
        h.set_config(kind, name, key, bytes);
        assert_eq!(
            h.commit(commit("", -1, 0, 5), 9),
            error,
            "wrong OffsetCommit error after setting the size limit on {name}"
        );
    }
}
