use klamm_protocol::Uuid;
use klamm_protocol::data::metadata::{PartitionChangeRecord, RegisterBrokerRecord};

use super::Fault::*;
use super::*;
use crate::runtime::batches::is_transaction_marker;
use crate::runtime::replica_monitor::sample::{MAX_FOLLOWERS, PER_LEADER};

const ROTATED: [&[i32]; 3] = [&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]];
/// Long enough for any verdict.
const LONG_MS: u64 = 4 * SESSION_MS;

fn fixture(brokers: i32, assignment: &[&[i32]]) -> Fixture {
    let mut fixture = Fixture::new(brokers);
    fixture.topic(TOPIC, assignment);
    fixture.config(2, TOPIC, "min.insync.replicas", "2");
    fixture
}

/// Starts a cluster in which the first `written` partitions have had writes for a while.
fn start(fixture: &Fixture, written: i32) -> Model {
    let mut model = Model::new(fixture);
    model.written = (0..written).collect();
    model.run(2_000);
    model
}

fn loaded() -> Model {
    start(&fixture(3, &ROTATED), 3)
}

/// A cluster in which broker 3 has just been fenced as hung.
fn with_fenced() -> Model {
    let mut model = loaded();
    hang(&mut model, 3, &[Stalled]);
    model
}

#[track_caller]
fn hang(model: &mut Model, id: i32, faults: &[Fault]) -> u64 {
    model.inject(id, faults);
    let fenced = model.run_until(LONG_MS, |it| it.broker(id).fenced);
    fenced.unwrap_or_else(|| panic!("the broker was never fenced; events: {:?}", model.events))
}

fn until_unfenced(model: &mut Model) -> Option<u64> {
    model.run_until(LONG_MS, |it| !it.broker(3).fenced)
}

#[track_caller]
fn assert_no_fencing(model: &mut Model) {
    let is_any_fenced = |it: &Model| {
        let mut brokers = it.node.runtime.image().cluster().brokers();
        brokers.any(|broker| broker.fenced)
    };
    let fenced = model.run_until(LONG_MS, is_any_fenced);
    assert_eq!(
        fenced, None,
        "no broker may be fenced; events: {:?}",
        model.events
    );
}

#[track_caller]
fn assert_obstacle(model: &mut Model, obstacle: Obstacle) {
    assert_no_fencing(model);
    let event = ReplicaEvent::HungNotFenced(BrokerId(3), obstacle);
    let count = model.events.iter().filter(|it| **it == event).count();
    assert_eq!(
        count, 1,
        "the reason for not fencing the hung broker must be reported once; events: {:?}",
        model.events
    );
    assert!(model.health(3).is_hung);
}

fn set_isr(fixture: &mut Fixture, index: i32, isr: &[i32]) {
    let change = PartitionChangeRecord {
        isr: Some(isr.into()),
        ..Default::default()
    };
    fixture.change(TOPIC, index, change);
}

/// Assigns the replicas of the third partition to log directories.
fn set_directories(fixture: &mut Fixture, bytes: &[u8]) {
    let directories = bytes.iter().map(|byte| Uuid::from_bytes([*byte; 16]));
    let change = PartitionChangeRecord {
        directories: Some(directories.collect()),
        ..Default::default()
    };
    fixture.change(TOPIC, 2, change);
}

#[test]
fn broker_that_heartbeats_but_stops_replicating_is_fenced_within_the_session_timeout() {
    for faults in [&[Stalled][..], &[Stalled, Silent]] {
        let mut model = loaded();
        let millis = hang(&mut model, 3, faults);
        assert!(
            (STALL_MS..STALL_MS + 2_000).contains(&millis),
            "the hung broker was fenced too early or too late, after {millis} ms"
        );
        assert_eq!(model.partition(2).leader(), BrokerId(1));
        assert_eq!(model.reasons, ["broker-hung"].into());
        assert!(model.health(3).is_hung);
    }
}

#[test]
fn successor_of_a_hung_leader_retains_its_leadership_in_a_controlled_shutdown() {
    let mut model = loaded();
    // As in the server. Without early fencing, no leadership is retained.
    model.node.runtime.config.probes = true;
    model.fail_over();
    model.run(2_000);
    hang(&mut model, 3, &[Stalled]);
    let request = BrokerHeartbeatRequest {
        broker_id: 1,
        broker_epoch: model.broker(1).epoch.0,
        current_metadata_offset: model.applied[&1],
        want_shut_down: true,
        ..Default::default()
    };
    for leader in [1, 2] {
        let _ = model.active().heartbeat(&request, None, None).unwrap();
        assert_eq!(model.partition(2).leader(), BrokerId(leader));
        model.run(SESSION_MS);
    }
}

#[test]
fn broker_paused_for_less_than_the_session_timeout_is_not_fenced() {
    for pause in (1_000..SESSION_MS).step_by(500) {
        let mut model = loaded();
        model.inject(3, &[Stalled, Silent, NoHeartbeats]);
        let is_fenced = |it: &Model| it.broker(3).fenced;
        assert_eq!(
            model.run_until(pause, is_fenced),
            None,
            "the broker must not be fenced during a pause of {pause} ms"
        );
        model.repair(3);
        assert_no_fencing(&mut model);
    }
}

#[test]
fn time_without_heartbeats_does_not_count_toward_a_brokers_replication_stall_timeout() {
    let mut model = loaded();
    model.inject(3, &[Stalled, NoHeartbeats]);
    model.run(SESSION_MS - 1_000);
    model.repair(3);
    assert!(hang(&mut model, 3, &[Stalled]) >= STALL_MS);
}

#[test]
fn hung_broker_fencing_records_use_a_metadata_transaction_only_if_they_fit_in_one_batch() {
    for (atomic_batch_bytes, expected) in [(8 << 20, &[2][..]), (100, &[])] {
        let mut model = loaded();
        let config = &mut model.node.runtime.config;
        (config.batch_bytes, config.atomic_batch_bytes) = (100, atomic_batch_bytes);
        let earlier = model.node.batches().count();
        hang(&mut model, 3, &[Stalled]);
        let batches = model.node.batches().skip(earlier);
        let markers = batches.map(|it| it.into_iter().filter(is_transaction_marker).count());
        assert_eq!(Vec::from_iter(markers.filter(|&n| n > 0)), expected);
    }
}

#[test]
fn broker_is_not_fenced_as_hung_without_evidence_that_it_alone_has_stopped_replicating() {
    for faults in [
        &[(3, Slow)][..],
        &[(3, Silent)],
        &[(3, Slow), (3, Silent)],
        &[(3, NotServing)],
        &[(1, Stalled), (2, Stalled), (3, Stalled)],
        // One leader is not enough.
        &[(3, StalledOn(0))],
        // It completes other writes to the same directory.
        &[(3, StalledOn(0)), (3, StalledOn(1))],
        // Without access to its peers, the controller has no evidence.
        &[(3, Stalled), (1, Denying), (2, Denying)],
        &[(3, Stalled), (3, Denying)],
    ] {
        let mut model = loaded();
        model.faults.extend(faults);
        assert_no_fencing(&mut model);
    }
}

#[test]
fn broker_with_a_hung_disk_is_not_fenced_if_the_cluster_has_no_produce_traffic() {
    let mut model = start(&fixture(3, &ROTATED), 0);
    model.inject(3, &[Stalled, Silent]);
    assert_no_fencing(&mut model);
    assert!(model.health(3).is_slow);
}

#[test]
fn controller_reports_a_lagging_broker_as_slow_until_it_catches_up() {
    let mut model = loaded();
    model.events.clear();
    model.inject(3, &[Slow]);
    model.run(LONG_MS);
    assert!(model.health(3).is_slow);
    model.repair(3);
    model.run(SESSION_MS);
    let id = BrokerId(3);
    let expected = [ReplicaEvent::Slow(id), ReplicaEvent::KeepingUp(id)];
    assert_eq!(model.events, expected);
}

#[test]
fn follower_of_a_hung_leader_is_not_reported_as_slow() {
    let mut model = loaded();
    model.inject(2, &[StalledOn(2)]);
    model.run(1_000);
    model.repair(2);
    model.inject(3, &[NotServing, Silent]);
    model.run(LONG_MS);
    assert!(model.health(3).is_slow && !model.health(2).is_slow);
}

#[test]
fn broker_with_an_out_of_sync_replica_is_reported_as_slow_only_if_its_disk_hangs() {
    let mut fixture = fixture(3, &[&[1, 2, 3], &[2, 3, 1]]);
    set_isr(&mut fixture, 0, &[1, 2]);
    for (fault, is_slow) in [(StalledOn(0), false), (Stalled, true)] {
        let mut model = start(&fixture, 2);
        model.written.truncate(if is_slow { 1 } else { 2 });
        model.inject(3, &[fault]);
        model.run(LONG_MS);
        assert_eq!(
            model.health(3).is_slow,
            is_slow,
            "wrong slow-broker status with fault {fault:?}"
        );
    }
}

#[test]
fn broker_that_is_catching_up_is_not_fenced() {
    let mut fixture = fixture(3, &[&[1, 2, 3], &[2, 3, 1], &[1, 2, 3]]);
    set_isr(&mut fixture, 2, &[1, 2]);
    let mut model = start(&fixture, 3);
    model.inject(3, &[StalledOn(0), StalledOn(1), Slow]);
    assert_no_fencing(&mut model);
}

#[test]
fn replication_stall_does_not_fence_a_broker_if_a_partition_is_throttled_or_under_min_isr() {
    let mut throttled = fixture(3, &ROTATED);
    throttled.config(2, TOPIC, "follower.replication.throttled.replicas", "*");
    throttled.config(4, "3", "follower.replication.throttled.rate", "1");
    let mut below_min_isr = fixture(3, &ROTATED);
    below_min_isr.config(2, TOPIC, "min.insync.replicas", "3");
    set_isr(&mut below_min_isr, 0, &[1, 3]);
    for fixture in [throttled, below_min_isr] {
        let mut model = start(&fixture, 3);
        model.inject(3, &[Stalled]);
        assert_no_fencing(&mut model);
    }
}

#[test]
fn controller_pause_does_not_count_toward_the_timeout_for_fencing_a_hung_broker() {
    let mut model = loaded();
    model.inject(3, &[Stalled]);
    model.run(2_000);
    model.millis += 10 * STALL_MS;
    model.run(2_000);
    assert!(!model.broker(3).fenced);
}

#[test]
fn hung_broker_is_not_fenced_if_it_is_the_sole_isr_member() {
    let mut fixture = fixture(3, &ROTATED);
    fixture.topic("single", &[&[3]]);
    let mut model = start(&fixture, 3);
    model.inject(3, &[Stalled]);
    assert_obstacle(&mut model, Obstacle::SoleIsrMember("single".into(), 0));

    // The report outlasts the broker's membership of the other leaders' ISRs.
    let shrinks = [(0, [1, 2]), (1, [2, 1])].map(|(partition_id, isr)| PartitionChangeRecord {
        topic_id: place(partition_id).topic,
        partition_id,
        isr: Some(isr[..].into()),
        ..Default::default()
    });
    model.node.write(shrinks.map(Into::into).into()).unwrap();
    model.run(LONG_MS);
    assert!(model.health(3).is_hung);
    model.repair(3);
    model.run(LONG_MS);
    assert!(!model.health(3).is_hung);
}

#[test]
fn hung_broker_is_not_fenced_if_a_partition_on_a_healthy_disk_would_fall_below_min_isr() {
    let mut fixture = fixture(3, &[&[1, 2, 3], &[2, 3, 1], &[3, 1]]);
    hang(&mut start(&fixture, 3), 3, &[Stalled]);

    // Without a stored min ISR, the brokers' files may have one.
    let mut unknown = Fixture::new(3);
    unknown.feature("eligible.leader.replicas.version", 0);
    unknown.topic(TOPIC, &[&[1, 2, 3], &[2, 3, 1], &[3, 1]]);
    for fixture in [&mut fixture, &mut unknown] {
        set_directories(fixture, &[0x73, 0x71]);
        let mut model = start(fixture, 3);
        model.inject(3, &[StalledOn(0), StalledOn(1)]);
        assert_obstacle(&mut model, Obstacle::MinIsr(TOPIC.into(), 2));
    }
}

#[test]
fn broker_that_is_creating_the_logs_of_a_new_topic_is_not_fenced() {
    let mut model = start(&fixture(3, &ROTATED), 0);
    model.inject(3, &[Stalled]);
    model.written = vec![0, 1];
    assert_no_fencing(&mut model);
}

#[test]
fn hung_broker_is_not_fenced_while_a_second_broker_is_hung_or_unresponsive() {
    let assignment: [&[i32]; 3] = [&[1, 2, 3], &[2, 3, 1], &[1, 2, 4]];
    for fault in [Stalled, Silent] {
        let mut model = start(&fixture(4, &assignment), 3);
        model.inject(3, &[Stalled]);
        model.inject(4, &[fault]);
        assert_obstacle(&mut model, Obstacle::SeveralBrokers);
    }
}

#[test]
fn only_one_hung_broker_is_fenced_at_a_time() {
    let assignment: [&[i32]; 4] = [&[1, 2, 3], &[2, 3, 1], &[1, 2, 4], &[2, 1, 4]];
    let mut model = start(&fixture(4, &assignment), 4);
    hang(&mut model, 4, &[Stalled]);
    model.inject(3, &[Stalled]);
    model.run(LONG_MS);
    let event = ReplicaEvent::HungNotFenced(BrokerId(3), Obstacle::AlreadyFenced(BrokerId(4)));
    assert!(!model.broker(3).fenced && model.events.contains(&event));
    model.repair(4);
    hang(&mut model, 3, &[]);
}

#[test]
fn hung_broker_stays_fenced_until_both_replication_and_metadata_replay_resume() {
    for faults in [&[Stalled][..], &[Silent], &[MetadataStuck]] {
        let mut model = with_fenced();
        model.repair(3);
        model.inject(3, faults);
        assert_eq!(
            until_unfenced(&mut model),
            None,
            "the broker must stay fenced with faults {faults:?}"
        );
        model.repair(3);
        assert!(until_unfenced(&mut model).is_some_and(|millis| millis < 2_000));
        assert!(!model.health(3).is_hung);
    }
}

#[test]
fn unfencing_a_hung_broker_waits_only_for_the_replicas_whose_stall_caused_the_fencing() {
    let assignment = (4..=9).map(|leader| [leader, 3, 1]).cycle().take(384);
    let assignment: Vec<_> = assignment.collect();
    let assignment: Vec<_> = assignment.iter().map(|it| &it[..]).collect();
    let mut model = start(&fixture(9, &assignment), 2);
    hang(&mut model, 3, &[Stalled]);
    model.written = (2..384).collect();
    model.run(2_000);
    model.repair(3);
    (0..2).for_each(|index| model.fetch(index));
    model.inject(3, &[Stalled]);
    assert!(until_unfenced(&mut model).is_some());
}

#[test]
fn hung_broker_is_unfenced_after_its_disk_recovers_even_if_some_replicas_stay_stalled() {
    let mut model = with_fenced();
    model.repair(3);
    model.inject(3, &[StalledOn(0), StalledOn(1)]);
    assert!(until_unfenced(&mut model).is_some_and(|millis| millis < 2_000));
}

#[test]
fn hung_broker_is_unfenced_after_five_minutes_if_its_metadata_is_up_to_date() {
    for (faults, is_held) in [
        (&[Stalled][..], false),
        // A proxy may swallow the probes of a broker that has recovered.
        (&[Silent], false),
        (&[Stalled, MetadataStuck], true),
        (&[Stalled, Silent, MetadataStuck], true),
    ] {
        let mut model = with_fenced();
        model.written.clear();
        model.repair(3);
        model.inject(3, faults);
        model.run(299_000);
        assert!(
            model.broker(3).fenced,
            "the broker must stay fenced for five minutes with faults {faults:?}"
        );
        assert_eq!(
            until_unfenced(&mut model).is_none(),
            is_held,
            "wrong fencing state after five minutes with faults {faults:?}"
        );
    }
}

#[test]
fn hung_broker_is_unfenced_if_its_replica_on_a_healthy_disk_is_needed_for_min_isr() {
    let mut fixture = fixture(4, &[&[1, 2, 3], &[2, 3, 1], &[1, 3, 4]]);
    set_directories(&mut fixture, &[0x71, 0x73, 0x74]);
    let mut model = start(&fixture, 2);
    hang(&mut model, 3, &[Stalled]);
    assert_eq!(until_unfenced(&mut model), None);
    hang(&mut model, 4, &[Down]);
    assert_eq!(until_unfenced(&mut model), Some(TICK_MS));
}

#[test]
fn repeatedly_hung_broker_is_unfenced_without_backoff_once_it_has_caught_up() {
    let mut model = loaded();
    for _ in 0..4 {
        hang(&mut model, 3, &[Stalled]);
        model.repair(3);
        assert!(until_unfenced(&mut model).is_some_and(|millis| millis < 2_000));
        let rejoin = (0..2).map(|partition_id| PartitionChangeRecord {
            topic_id: topic_id(TOPIC),
            partition_id,
            isr: Some([1, 2, 3][..].into()),
            ..Default::default()
        });
        model.node.write(rejoin.map(Into::into).collect()).unwrap();
    }
}

#[test]
fn hung_broker_is_unfenced_immediately_after_a_restart() {
    let mut model = with_fenced();
    let registration = RegisterBrokerRecord {
        broker_id: 3,
        broker_epoch: 33,
        fenced: true,
        ..Default::default()
    };
    model.node.write(vec![registration.into()]).unwrap();
    assert_eq!(until_unfenced(&mut model), Some(TICK_MS));
}

#[test]
fn hung_broker_is_unfenced_if_the_controller_loses_access_to_it_for_health_checks() {
    for fault in [Denying, Refusing] {
        let mut model = with_fenced();
        model.inject(3, &[fault]);
        assert!(until_unfenced(&mut model).is_some());
        assert!(model.health(3).is_inaccessible);
    }
}

#[test]
fn fenced_hung_broker_is_elected_cleanly_if_its_partition_goes_offline() {
    let mut fixture = fixture(3, &[&[1, 2, 3], &[2, 3, 1], &[1, 2, 3]]);
    fixture.config(2, TOPIC, "unclean.leader.election.enable", "true");
    set_isr(&mut fixture, 2, &[1, 3]);
    let mut model = start(&fixture, 3);
    model.node.runtime.config.unclean_recovery_timeout = None;
    model.fail_over();
    hang(&mut model, 3, &[Stalled]);
    model.run(LONG_MS);
    hang(&mut model, 1, &[Down]);
    assert_eq!(until_unfenced(&mut model), Some(TICK_MS));
    assert_eq!(model.partition(2).leader(), BrokerId(3));
}

#[test]
fn fenced_hung_broker_is_elected_uncleanly_if_the_last_isr_member_fails() {
    let mut fixture = fixture(3, &[&[1, 2, 3], &[2, 3, 1], &[1, 3]]);
    fixture.config(2, TOPIC, "unclean.leader.election.enable", "true");
    set_isr(&mut fixture, 2, &[1]);
    let mut model = start(&fixture, 2);
    hang(&mut model, 3, &[Stalled]);
    hang(&mut model, 1, &[Down]);
    let elected = model.run_until(LONG_MS, |it| it.partition(2).leader() == BrokerId(3));
    assert!(
        elected.is_some(),
        "broker 3 must be elected; events: {:?}",
        model.events
    );
}

#[test]
fn new_controller_keeps_a_hung_broker_fenced_until_it_replicates_again() {
    let mut model = with_fenced();
    model.fail_over();
    model.run(2_000);
    assert!(!model.health(3).is_hung);
    assert_eq!(until_unfenced(&mut model), None);
    assert!(model.health(3).is_hung);
    model.repair(3);
    assert!(until_unfenced(&mut model).is_some_and(|millis| millis < 2_000));

    // A starting broker opens its listeners only after it is unfenced.
    let mut model = with_fenced();
    model.inject(3, &[Refusing]);
    model.fail_over();
    assert_eq!(until_unfenced(&mut model), Some(2 * TICK_MS));
}

#[test]
fn new_controller_unfences_an_unresponsive_broker_needed_for_min_isr() {
    for (min_isr, is_held) in [("2", true), ("3", false)] {
        let mut fixture = fixture(3, &[&[1, 2, 3], &[2, 3, 1]]);
        fixture.config(2, TOPIC, "min.insync.replicas", min_isr);
        (0..2).for_each(|index| set_isr(&mut fixture, index, &[1, 2]));
        fixture.fence(3, true);
        let mut model = Model::new(&fixture);
        model.inject(3, &[Silent]);
        model.run(1_000);
        assert_eq!(
            model.broker(3).fenced,
            is_held,
            "wrong fencing state with min.insync.replicas={min_isr}"
        );
    }
}

#[test]
fn hung_broker_is_fenced_even_if_only_2_of_3000_partitions_have_produce_traffic() {
    let assignment: Vec<_> = ROTATED.into_iter().cycle().take(3_000).collect();
    let mut model = start(&fixture(3, &assignment), 0);
    model.written = vec![2_997, 2_998];
    model.run(32_000);
    assert!(hang(&mut model, 3, &[Stalled]) < SESSION_MS);
    let largest = model.probes.iter().map(|(_, size)| *size).max();
    assert!(
        largest <= Some(PER_LEADER + 2),
        "too many partitions in one health check request: {largest:?}"
    );
}

#[test]
fn broker_health_check_requests_are_bounded_in_size_and_number_in_a_busy_cluster() {
    let assignment = (1..=8).map(|leader| [leader, 9]).cycle().take(800);
    let assignment: Vec<_> = assignment.collect();
    let assignment: Vec<_> = assignment.iter().map(|it| &it[..]).collect();
    let model = start(&fixture(9, &assignment), 800);
    let largest = model.probes.iter().map(|(_, size)| *size).max();
    assert_eq!(largest, Some(MAX_FOLLOWERS));
    assert!(
        model.probes.len() <= 9 * 4,
        "too many health check requests: {}",
        model.probes.len()
    );
}

#[test]
fn broker_health_checks_back_off_after_an_authorization_failure() {
    for fault in [Denying, DenyingTopic(TOPIC), DenyingTopic("audit")] {
        let mut fixture = fixture(3, &ROTATED);
        fixture.topic("audit", &ROTATED);
        let mut model = start(&fixture, 3);
        model.inject(3, &[fault]);
        (model.probes, model.events) = Default::default();
        model.run(120_000);
        let probes = model.probes.iter().filter(|(id, _)| *id == 3).count();
        assert!(
            probes <= 12,
            "health checks must back off with fault {fault:?}, but {probes} were sent"
        );
        model.repair(3);
        model.run(61_000);
        let (id, failure) = (BrokerId(3), ProbeFailure::Denied("denied".into()));
        let expected = [
            ReplicaEvent::AccessLost(id, failure),
            ReplicaEvent::AccessGained(id),
        ];
        assert_eq!(
            model.events, expected,
            "loss and recovery of access must each be reported once with fault {fault:?}"
        );
    }
}
