//! Logs written by Apache Kafka 4.4.0.

use std::collections::BTreeSet;

use klamm_coordinator::{Coordinator, Record};
use klamm_group::{GroupCoordinator, Request};
use klamm_protocol::ErrorCode;
use klamm_protocol::data::group_coordinator::{StreamsGroupMetadataKey, StreamsGroupMetadataValue};
use klamm_protocol::data::metadata::RemoveTopicRecord;
use klamm_protocol::messages::join_group::JoinGroupResponse;
use klamm_protocol::records::{Batch, Batches};

use crate::classic::join;
use crate::consumer::heartbeat;
use crate::harness::{GROUP, Harness, ORDERS};
use crate::offsets::commit;

fn batches(partition: i32) -> impl Iterator<Item = Batch> {
    let logs = concat!(env!("CARGO_MANIFEST_DIR"), "/../explain/tests/logs");
    let path = format!("{logs}/__consumer_offsets-{partition}/00000000000000000000.log");
    Batches::new(std::fs::read(path).unwrap().into()).map(Result::unwrap)
}

#[test]
fn groups_and_transactional_offsets_written_by_apache_kafka_are_loaded() {
    let mut h = Harness::new();
    h.apply(RemoveTopicRecord {
        topic_id: ORDERS,
        ..Default::default()
    });
    h.create_topic("orders", "ory9TNm3TnyDy7ryjsAq6Q".parse().unwrap(), 3);
    let mut states = BTreeSet::new();
    for batch in batches(1) {
        klamm_coordinator::replay(&mut h.coordinator, &batch).unwrap();
        states.extend(h.groups());
    }
    assert!(
        states.contains("classic Stable") && states.contains("consumer Stable"),
        "both a classic and a consumer group must reach Stable during log replay: {states:?}"
    );
    h.run(GroupCoordinator::activate);
    assert_eq!(h.groups(), ["classic Empty", "consumer Empty"]);
    let billing = h.fetch("billing", true).topics.remove(0).partitions;
    let transactional = billing
        .iter()
        .find(|it| it.metadata == Some("by till-2".into()));
    assert_eq!(transactional.unwrap().committed_offset, 1);
    assert_eq!(
        h.fetch("shipping", true).topics[0].partitions[0].committed_offset,
        50
    );
}

#[test]
fn loaded_share_group_cannot_be_joined_as_a_classic_group_or_deleted() {
    let mut h = Harness::new();
    for batch in batches(2) {
        klamm_coordinator::replay(&mut h.coordinator, &batch).unwrap();
    }
    h.sleep(1_000);
    let mut request = join("", &["range"]);
    request.group_id = "packing".into();
    let response: JoinGroupResponse = h.call(Request::JoinGroup(request), 9);
    assert_eq!(
        response.error_code,
        ErrorCode::INCONSISTENT_GROUP_PROTOCOL.0
    );
    assert_eq!(h.delete_group("packing"), ErrorCode::GROUP_ID_NOT_FOUND);
    assert_eq!(h.log, []);
}

#[test]
fn offsets_of_a_loaded_streams_group_are_not_expired_or_overwritten() {
    let mut h = Harness::new();
    h.commit(commit("", -1, 0, 5), 9);
    let key = StreamsGroupMetadataKey {
        group_id: GROUP.into(),
    };
    let record = Record::new(17, &key, 0, &StreamsGroupMetadataValue::default());
    h.log.push((record.unwrap(), None));
    h.reload();
    h.sleep(1_000);
    assert_eq!(
        h.beat(heartbeat("a", 0, &[])),
        Err(ErrorCode::GROUP_ID_NOT_FOUND)
    );
    assert_eq!(
        h.commit(commit("", -1, 0, 6), 9),
        ErrorCode::GROUP_ID_NOT_FOUND
    );
    assert_eq!((h.offsets(), h.log.len()), (vec![5], 2));
}
