//! Consumer groups, and conversion between the group types.

use klamm_group::Request;
use klamm_metadata::ConfigResourceKind;
use klamm_protocol::data::metadata::RemoveTopicRecord;
use klamm_protocol::messages::consumer_group_describe::DescribedGroup;
use klamm_protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest as Heartbeat, ConsumerGroupHeartbeatResponse,
    RequestTopicPartitions,
};
use klamm_protocol::messages::join_group::JoinGroupResponse;
use klamm_protocol::{ErrorCode, Uuid};

use crate::classic::{ASSIGNMENT, join, static_join};
use crate::harness::{GROUP, Harness, ORDERS};
use crate::offsets::commit;

/// A heartbeat with every field, from a subscriber of `orders`.
pub(crate) fn heartbeat(member_id: &str, member_epoch: i32, owned: &[i32]) -> Heartbeat {
    let owned = owned.iter().map(|&index| RequestTopicPartitions {
        topic_id: ORDERS,
        partitions: vec![index].into(),
        ..Default::default()
    });
    Heartbeat {
        group_id: GROUP.into(),
        member_id: member_id.into(),
        member_epoch,
        rebalance_timeout_ms: 20_000,
        subscribed_topic_names: Some(vec!["orders".into()]),
        topic_partitions: Some(owned.collect()),
        ..Default::default()
    }
}

fn static_heartbeat(member_id: &str, member_epoch: i32) -> Heartbeat {
    Heartbeat {
        instance_id: Some("pod".into()),
        ..heartbeat(member_id, member_epoch, &[])
    }
}

impl Harness {
    /// Returns the member's epoch and assigned partitions.
    pub(crate) fn beat(&mut self, request: Heartbeat) -> Result<(i32, Vec<i32>), ErrorCode> {
        let response: ConsumerGroupHeartbeatResponse =
            self.call(Request::ConsumerGroupHeartbeat(request), 1);
        ErrorCode(response.error_code).ok()?;
        let topics = response.assignment.unwrap_or_default().topic_partitions;
        Ok((
            response.member_epoch,
            topics.into_iter().flat_map(|it| it.partitions).collect(),
        ))
    }

    /// Creates a group in which `a` must revoke partitions 2 and 3 for `b`.
    fn revoking() -> Self {
        let mut h = Self::new();
        assert_eq!(h.beat(heartbeat("a", 0, &[])), Ok((2, vec![0, 1, 2, 3])));
        assert_eq!(h.beat(heartbeat("b", 0, &[])), Ok((3, vec![])));
        assert_eq!(
            h.beat(heartbeat("a", 2, &[0, 1, 2, 3])),
            Ok((2, vec![0, 1]))
        );
        h
    }
}

#[test]
fn consumer_group_reassigns_a_partition_only_after_its_owner_revokes_it() {
    let mut h = Harness::revoking();
    h.reload();
    assert_eq!(h.beat(heartbeat("b", 3, &[])), Ok((3, vec![])));
    assert_eq!(h.groups(), ["consumer Reconciling"]);
    assert_eq!(h.beat(heartbeat("a", 2, &[0, 1])), Ok((3, vec![0, 1])));
    assert_eq!(h.beat(heartbeat("b", 3, &[])), Ok((3, vec![2, 3])));
    assert_eq!(h.groups(), ["consumer Stable"]);
    let records = h.log.len();
    h.beat(heartbeat("b", 3, &[2, 3])).unwrap();
    assert_eq!(
        h.log.len(),
        records,
        "a heartbeat without changes must write no records"
    );
}

#[test]
fn previous_member_epoch_is_accepted_only_if_the_member_still_owns_the_partitions() {
    let mut h = Harness::revoking();
    h.beat(heartbeat("a", 2, &[0, 1])).unwrap();
    h.reload();
    assert_eq!(h.beat(heartbeat("a", 2, &[0, 1])), Ok((3, vec![0, 1])));
    for (epoch, partition) in [(2, 3), (1, 0), (4, 0)] {
        assert_eq!(
            h.beat(heartbeat("a", epoch, &[partition])),
            Err(ErrorCode::FENCED_MEMBER_EPOCH)
        );
        assert_eq!(
            h.commit(commit("a", epoch, partition, 5), 9),
            ErrorCode::STALE_MEMBER_EPOCH
        );
    }
    assert_eq!(h.commit(commit("a", 2, 0, 5), 9), ErrorCode::NONE);
    assert_eq!(
        h.commit(commit("a", 3, 0, 5), 8),
        ErrorCode::UNSUPPORTED_VERSION
    );
}

#[test]
fn member_that_does_not_revoke_its_partitions_is_removed_after_its_rebalance_timeout() {
    let mut h = Harness::revoking();
    h.sleep(19);
    h.beat(heartbeat("a", 2, &[0, 1, 2, 3])).unwrap();
    h.sleep(1);
    assert_eq!(h.beat(heartbeat("b", 3, &[])), Ok((4, vec![0, 1, 2, 3])));
}

#[test]
fn group_config_overrides_the_session_timeout_within_the_brokers_bounds() {
    for (configured, effective) in [(10, 45), (55, 55), (90, 60)] {
        let mut h = Harness::new();
        let key = "consumer.session.timeout.ms";
        h.set_config(ConfigResourceKind::GROUP, GROUP, key, configured * 1_000);
        // The offset keeps the group from being deleted once it is empty.
        h.commit(commit("", -1, 0, 5), 9);
        h.beat(heartbeat("a", 0, &[])).unwrap();
        h.sleep(effective - 1);
        assert_eq!(h.groups(), ["consumer Stable"]);
        h.sleep(1);
        assert_eq!(h.groups(), ["consumer Empty"]);
    }
}

#[test]
fn expiring_many_group_members_at_once_does_not_exceed_the_max_record_batch_size() {
    let mut h = Harness::with(|it| it.max_batch_bytes = 1_000);
    for id in 0..50 {
        h.beat(heartbeat(&id.to_string(), 0, &[])).unwrap();
    }
    h.sleep(45);
    h.reload();
    assert_eq!(h.groups(), ["consumer Empty"]);
}

#[test]
fn regex_subscription_tracks_authorized_topics_that_fully_match() {
    let mut h = Harness::new();
    let by_regex = |epoch| Heartbeat {
        subscribed_topic_names: None,
        subscribed_topic_regex: Some("log.*|order".into()),
        ..heartbeat("a", epoch, &[])
    };
    assert_eq!(h.beat(by_regex(0)), Ok((2, vec![])));
    let topic_id = Uuid::from_bytes([2; 16]);
    h.create_topic("logs", topic_id, 1);
    h.create_topic("log-secret", Uuid::from_bytes([3; 16]), 5);
    assert_eq!(h.beat(by_regex(2)), Ok((3, vec![0])));
    h.reload();
    assert_eq!(h.beat(by_regex(3)), Ok((3, vec![0])));
    h.add_partition(topic_id, 1);
    assert_eq!(h.beat(by_regex(3)), Ok((4, vec![0, 1])));
    h.apply(RemoveTopicRecord {
        topic_id,
        ..Default::default()
    });
    assert_eq!(h.beat(by_regex(4)), Ok((5, vec![])));
    h.sleep(60);
    assert_eq!(h.live_records(), 0);
}

#[test]
fn new_member_can_reuse_a_group_instance_id_only_after_the_static_member_leaves() {
    let mut h = Harness::new();
    let pod = |id, epoch| Heartbeat {
        instance_id: Some("pod".into()),
        server_assignor: Some("range".into()),
        ..heartbeat(id, epoch, &[])
    };
    let assigned = h.beat(pod("old", 0));
    assert_eq!(
        h.beat(pod("new", 0)),
        Err(ErrorCode::UNRELEASED_INSTANCE_ID)
    );
    h.beat(pod("old", -2)).unwrap();
    assert_eq!(h.beat(pod("new", 0)), assigned);
    h.reload();
    assert_eq!(h.beat(pod("old", 2)), Err(ErrorCode::FENCED_INSTANCE_ID));
    let group: DescribedGroup = h.call(Request::ConsumerGroupDescribe(GROUP.into()), 1);
    assert_eq!((group.members.len(), &*group.assignor_name), (1, "range"));
}

#[test]
fn rejected_consumer_group_heartbeats_write_no_records() {
    let mut h = Harness::with(|it| it.consumer_max_size = 1);
    h.beat(heartbeat("a", 0, &[])).unwrap();
    let mut check = |error, edit: fn(&mut Heartbeat)| {
        let (mut request, records) = (heartbeat("b", 0, &[]), h.log.len());
        edit(&mut request);
        assert_eq!(h.beat(request), Err(error));
        assert_eq!(h.log.len(), records);
    };
    check(ErrorCode::GROUP_MAX_SIZE_REACHED, |_| {});
    check(ErrorCode::UNKNOWN_MEMBER_ID, |it| it.member_epoch = 2);
    check(ErrorCode::INVALID_REQUEST, |it| it.member_epoch = -2);
    check(ErrorCode::INVALID_REQUEST, |it| it.member_epoch = -3);
    check(ErrorCode::INVALID_REQUEST, |it| it.member_id = "".into());
    check(ErrorCode::INVALID_REQUEST, |it| it.group_id = " ".into());
    check(ErrorCode::INVALID_REQUEST, |it| it.topic_partitions = None);
    check(ErrorCode::UNSUPPORTED_ASSIGNOR, |it| {
        it.server_assignor = Some("sticky".into())
    });
    check(ErrorCode::INVALID_REGULAR_EXPRESSION, |it| {
        it.subscribed_topic_regex = Some("a)(b".into())
    });
    check(ErrorCode::TOPIC_AUTHORIZATION_FAILED, |it| {
        it.subscribed_topic_names = Some(vec!["secret".into()])
    });
}

#[test]
fn group_migrates_online_between_the_classic_and_consumer_protocols() {
    for (allows_downgrade, state) in [
        (true, "classic PreparingRebalance"),
        (false, "consumer Assigning"),
    ] {
        let mut h = Harness::with(|it| it.allows_downgrade = allows_downgrade);
        let classic = h.stable_member(ASSIGNMENT);
        let (_, assigned) = h.beat(heartbeat("a", 0, &[])).unwrap();
        assert!(assigned.len() == 2 && !assigned.contains(&3));
        h.reload();
        assert_eq!(h.heartbeat(&classic), ErrorCode::REBALANCE_IN_PROGRESS);
        h.beat(heartbeat("a", -1, &[])).unwrap();
        assert_eq!(h.groups(), [state]);
        assert_eq!(h.live_records() == 1, allows_downgrade);
        // A failover must not cancel the reassignment of the departed member's partitions.
        h.reload();
        h.sleep(0);
        assert_eq!(h.groups(), [state]);
    }
}

#[test]
fn rejected_upgrade_to_the_consumer_protocol_leaves_the_classic_group_stable() {
    let with_user_data = b"\0\0\0\0\0\0\0\0\0\x01x";
    for (allows_upgrade, assignment) in [(false, ASSIGNMENT), (true, b"?"), (true, with_user_data)]
    {
        let mut h = Harness::with(|it| it.allows_upgrade = allows_upgrade);
        let classic = h.stable_member(assignment);
        assert_eq!(
            h.beat(heartbeat("a", 0, &[])),
            Err(ErrorCode::GROUP_ID_NOT_FOUND)
        );
        assert_eq!(h.heartbeat(&classic), ErrorCode::NONE);
    }
}

#[test]
fn classic_group_at_max_size_upgrades_to_consumer_protocol_only_if_a_static_member_rejoins() {
    let mut h = Harness::with(|it| it.consumer_max_size = 1);
    h.send(static_join("", "pod"), 9);
    assert_eq!(
        h.beat(heartbeat("a", 0, &[])),
        Err(ErrorCode::GROUP_MAX_SIZE_REACHED)
    );
    assert_eq!(h.groups(), ["classic CompletingRebalance"]);
    h.beat(static_heartbeat("a", 0)).unwrap();
    assert_eq!(h.groups(), ["consumer Stable"]);
}

#[test]
fn downgrade_to_a_classic_group_selects_an_assignor_that_all_members_support() {
    let mut h = Harness::new();
    let dynamic_join = || Request::JoinGroup(join("b", &["sticky", "range"]));
    h.beat(static_heartbeat("a", 0)).unwrap();
    h.send(dynamic_join(), 9);
    h.send(static_join("", "pod"), 9);
    assert_eq!(h.groups(), ["consumer Reconciling"]);
    let response: JoinGroupResponse = h.call(dynamic_join(), 9);
    assert_eq!(h.groups(), ["classic Stable"]);
    assert_eq!(response.protocol_name, Some("range".into()));
    assert_eq!(h.heartbeat(&response), ErrorCode::NONE);
}

#[test]
fn member_can_leave_a_consumer_group_that_is_too_large_to_downgrade_to_classic() {
    let mut h = Harness::with(|it| it.max_batch_bytes = 1_000);
    h.beat(heartbeat("a", 0, &[])).unwrap();
    for _ in 0..20 {
        h.join("");
    }
    h.beat(heartbeat("a", -1, &[])).unwrap();
    h.reload();
    let group: DescribedGroup = h.call(Request::ConsumerGroupDescribe(GROUP.into()), 1);
    assert_eq!(group.members.len(), 20);
}

#[test]
fn non_empty_consumer_group_rejects_classic_members_if_migration_is_disabled() {
    let mut h = Harness::with(|it| (it.allows_upgrade, it.allows_downgrade) = (false, false));
    for (epoch, error) in [
        (0, ErrorCode::INCONSISTENT_GROUP_PROTOCOL),
        (-1, ErrorCode::NONE),
    ] {
        h.beat(heartbeat("a", epoch, &[])).unwrap();
        let response: JoinGroupResponse = h.call(static_join("", "pod"), 9);
        assert_eq!(ErrorCode(response.error_code), error);
    }
}
