use klamm_protocol::data::metadata::{ConfigRecord, PartitionChangeRecord, RegisterBrokerRecord};
use klamm_protocol::messages::elect_leaders::ElectLeadersRequest;

use super::Fault::*;
use super::*;
use crate::runtime::leaderless::MAX_RETRIED;
use crate::runtime::replica_monitor::elections::{MAX_LOGS_PER_PROBE, MAX_PENDING};
use crate::{ElectLeaders, Reason, fence};

const MIN_ISR: &str = "min.insync.replicas";
const UNCLEAN: &str = "unclean.leader.election.enable";

/// Three fenced brokers, and `count` leaderless partitions that need all of them for min ISR.
fn offline(count: i32, last_known: &[i32]) -> Fixture {
    let mut fixture = Fixture::new(3);
    fixture.topic(TOPIC, &vec![&[1, 2, 3][..]; count as usize]);
    fixture.config(2, TOPIC, MIN_ISR, "3");
    for index in 0..count {
        let change = PartitionChangeRecord {
            leader: -1,
            isr: Some(Default::default()),
            last_known_elr: Some(last_known.into()),
            ..Default::default()
        };
        fixture.change(TOPIC, index, change);
    }
    (1..=3).for_each(|id| fixture.fence(id, true));
    fixture
}

/// Like `offline`, for one partition with unclean elections enabled.
fn unclean(last_known: &[i32]) -> Fixture {
    let mut fixture = offline(1, last_known);
    fixture.config(2, TOPIC, UNCLEAN, "true");
    fixture
}

/// A new controller whose brokers have these logs, and return except for those with `faults`.
fn start(fixture: &Fixture, logs: [&[i32]; 3], faults: &[(i32, Fault)]) -> Model {
    let mut model = Model::new(fixture);
    let logs = (1..).zip(logs).map(|(id, log)| ((id, 0), log.to_vec()));
    model.logs.extend(logs);
    model.faults.extend(faults);
    model
}

/// Broker 1 is the last known leader, and has lost records that only broker 3 has.
fn after_power_failure(faults: &[(i32, Fault)]) -> Model {
    start(&offline(1, &[1]), [&[0], &[0], &[0, 0]], faults)
}

/// The next leader of the first partition, and the time until its election.
fn election(model: &mut Model, millis: u64) -> Option<(i32, u64)> {
    let has_leader = |it: &Model| it.partition(0).leader().known().is_some();
    let millis = model.run_until(millis, has_leader)?;
    Some((model.partition(0).leader().0, millis))
}

fn prompt_leader(model: &mut Model) -> Option<i32> {
    election(model, 1_000).map(|(leader, _)| leader)
}

#[test]
fn unclean_recovery_elects_the_replica_with_the_longest_non_diverging_log() {
    for (logs, leader) in [
        ([&[0][..], &[0, 0], &[0, 0]], 2),
        ([&[0, 0], &[0, 0], &[0, 0]], 1),
        ([&[], &[0], &[0, 0]], 3),
        ([&[0, 0], &[0, 0, 0], &[0, 0, 1]], 3),
        // The others have diverged, in a later epoch or in an earlier one.
        ([&[0, 0], &[0], &[0, 1, 1]], 1),
        ([&[0, 2], &[0], &[0, 1, 1]], 1),
        ([&[0, 0, 0, 0], &[0, 1], &[0, 1, 1]], 1),
        ([&[0, 0], &[0, 0, 0], &[0, 1, 1, 1]], 2),
    ] {
        for fixture in [offline(1, &[1]), unclean(&[1]), unclean(&[])] {
            let mut model = start(&fixture, logs, &[]);
            assert_eq!(
                prompt_leader(&mut model),
                Some(leader),
                "wrong leader elected for replica logs {logs:?}"
            );
        }
    }
    // Replica order does not decide a tie.
    let mut model = start(&offline(1, &[2]), [&[0, 0]; 3], &[]);
    assert_eq!(prompt_leader(&mut model), Some(2));
}

#[test]
fn unclean_recovery_never_prefers_a_replica_whose_log_was_emptied_by_retention() {
    for fixture in [offline(1, &[1]), unclean(&[])] {
        for own in [&[][..], &[2]] {
            let mut model = start(&fixture, [own, &[0, 0, 0], &[]], &[(2, Emptied)]);
            assert_eq!(
                prompt_leader(&mut model),
                Some(1),
                "broker 1 with log {own:?} must be preferred to replicas with empty logs"
            );
        }
    }
}

#[test]
fn unclean_recovery_reports_the_log_state_of_every_replica_that_it_compared() {
    let mut model = start(&unclean(&[]), [&[0], &[0, 1], &[0, 1, 1]], &[]);
    assert_eq!(prompt_leader(&mut model), Some(3));
    let Some(ReplicaEvent::LogsCompared(comparison)) = model.events.last() else {
        panic!("expected a LogsCompared event last, got {:?}", model.events);
    };
    assert_eq!(comparison.default_leader, BrokerId(1));
    assert!(comparison.logs.iter().all(|(_, log)| log.is_some()));
}

#[test]
fn unclean_recovery_logs_only_once_that_it_is_waiting_for_a_starting_broker() {
    let reports = |count, faults: &[(i32, Fault)]| {
        let mut model = start(&offline(count, &[1]), [&[0], &[0], &[0, 0]], faults);
        model.run(2 * SESSION_MS);
        let is_wait = |it: &ReplicaEvent| matches!(it, ReplicaEvent::Awaited(_));
        Vec::from_iter(model.events.into_iter().filter(is_wait))
    };
    assert_eq!(reports(3, &[]), []);
    assert_eq!(
        reports(3, &[(3, Starting)]),
        [ReplicaEvent::Awaited(BrokerId(3))]
    );
}

#[test]
fn unclean_recovery_still_elects_the_first_replica_if_its_log_end_offset_is_unknown() {
    for (last_known, fault) in [(&[][..], Silent), (&[], Refusing), (&[1], Silent)] {
        let mut model = start(&unclean(last_known), [&[0, 0], &[0], &[0]], &[(1, fault)]);
        let leader = election(&mut model, 2 * SESSION_MS).map(|(leader, _)| leader);
        assert_eq!(
            leader,
            Some(1),
            "broker 1 must be elected despite fault {fault:?}"
        );
    }
}

/// Restarts the controller with this recovery timeout.
fn wait_for(mut model: Model, millis: u64) -> Model {
    model.node.runtime.config.unclean_recovery_timeout = Some(Duration::from_millis(millis));
    model.fail_over();
    model
}

/// Kafka would have elected broker 2, which has the only records. The election waits for broker 3,
/// and broker 1 has returned meanwhile with a `fault`.
fn with_late_replica(last_known: &[i32], fault: Fault) -> Model {
    let faults = [(1, Down), (3, Starting)];
    let model = start(&unclean(last_known), [&[], &[0, 0], &[]], &faults);
    let mut model = wait_for(model, 4 * SESSION_MS);
    assert_eq!(election(&mut model, 2 * SESSION_MS), None);
    model.repair(1);
    model.inject(1, &[fault]);
    assert_eq!(election(&mut model, 1_000), None);
    model
}

/// The leader that is elected once broker 3 has recovered.
fn final_leader(model: &mut Model) -> Option<i32> {
    model.repair(3);
    election(model, 6 * SESSION_MS).map(|(leader, _)| leader)
}

#[test]
fn replica_that_returns_during_unclean_recovery_is_not_elected_if_its_log_cannot_be_queried() {
    for last_known in [&[][..], &[1], &[3]] {
        for fault in [Silent, Refusing, Denying] {
            let leader = final_leader(&mut with_late_replica(last_known, fault));
            assert_eq!(
                leader,
                Some(2),
                "broker 2 must be elected (last known ELR {last_known:?}, fault {fault:?})"
            );
        }
    }
}

#[test]
fn unclean_recovery_after_failover_prefers_a_replica_with_records_to_an_unreachable_replica() {
    for fault in [Silent, Refusing, Denying] {
        let mut model = with_late_replica(&[], fault);
        model.fail_over();
        assert_eq!(
            final_leader(&mut model),
            Some(2),
            "the only replica with records must be elected (fault {fault:?})"
        );

        // An empty log is no better than an unknown one.
        let mut model = with_late_replica(&[], fault);
        model.logs.clear();
        model.fail_over();
        assert_eq!(
            final_leader(&mut model),
            Some(1),
            "the first replica must be elected if the known logs are empty (fault {fault:?})"
        );
    }
}

#[test]
fn unclean_recovery_elects_the_replica_that_was_online_first_if_the_logs_diverge() {
    // The election waits a session for the last known leader, which may have been fenced early.
    let faults = [(1, Down), (3, Down)];
    let mut model = start(&unclean(&[3]), [&[0, 1], &[0, 0, 0], &[]], &faults);
    assert_eq!(election(&mut model, 1_000), None);
    model.repair(1);
    let leader = election(&mut model, 3 * SESSION_MS).map(|(leader, _)| leader);
    assert_eq!(leader, Some(2));
}

#[test]
fn unclean_election_waits_for_unavailable_replicas_only_if_configured_to_wait() {
    for (fault, limit) in [(Down, 500), (Starting, 500), (Silent, 2_500)] {
        for last_known in [&[][..], &[1]] {
            let logs = [&[0][..], &[0, 0], &[0, 0, 0]];
            let mut model = start(&unclean(last_known), logs, &[(3, fault)]);
            let (_, millis) = election(&mut model, 2 * SESSION_MS).unwrap();
            assert!(
                millis.abs_diff(SESSION_MS) < 500,
                "the election must wait for the timeout with fault {fault:?}, but took {millis} ms"
            );

            let mut model = start(&unclean(last_known), logs, &[(3, fault)]);
            model.node.runtime.config.unclean_elections_wait = false;
            model.fail_over();
            let leader = election(&mut model, limit).map(|(leader, _)| leader);
            assert_eq!(
                leader,
                Some(2),
                "broker 2 must be elected without waiting for broker 3 (fault {fault:?})"
            );
        }
    }
}

#[test]
fn briefly_fencing_a_broker_on_connection_loss_does_not_change_the_unclean_recovery_result() {
    for (last_known, paused) in [(&[][..], 2), (&[1], 1), (&[1], 2)] {
        let mut model = with_late_replica(last_known, Silent);
        model.inject(paused, &[Down]);
        let (broker, mut active) = (model.broker(paused).clone(), model.active());
        let fencing = fence(&active.view().unwrap(), &broker, Reason::ConnectionLost);
        let _ = active.write(fencing, None).unwrap();
        let now = active.now();
        active.state.detector.fenced_early(broker.id, now);
        assert_eq!(election(&mut model, 1_000), None);
        model.faults.remove(&(paused, Down));
        let leader = final_leader(&mut model);
        assert_eq!(
            leader,
            Some(2),
            "broker 2 must be elected (last known ELR {last_known:?}, paused broker {paused})"
        );
    }
}

#[test]
fn disabling_unclean_leader_election_cancels_a_pending_unclean_election() {
    for (last_known, leader) in [(&[][..], None), (&[1], Some(1))] {
        let mut model = with_late_replica(last_known, Silent);
        let config = ConfigRecord {
            resource_type: 2,
            resource_name: TOPIC.into(),
            name: UNCLEAN.into(),
            value: Some("false".into()),
            ..Default::default()
        };
        model.node.write(vec![config.into()]).unwrap();
        assert_eq!(final_leader(&mut model), leader);
    }
}

#[test]
fn replica_that_fails_during_unclean_recovery_is_not_elected() {
    let model = start(&unclean(&[]), [&[0, 0], &[0], &[]], &[(3, Starting)]);
    let mut model = wait_for(model, 4 * SESSION_MS);
    assert_eq!(election(&mut model, 1_000), None);
    model.inject(1, &[Down]);
    assert_eq!(election(&mut model, 3 * SESSION_MS), None);
    assert_eq!(final_leader(&mut model), Some(2));
}

#[test]
fn replica_with_the_longest_log_is_not_elected_if_it_stops_responding() {
    for fault in [Down, Silent, Refusing] {
        let mut model = after_power_failure(&[(2, Down)]);
        assert_eq!(election(&mut model, SESSION_MS - 2_000), None);
        model.inject(3, &[fault]);
        let leader = election(&mut model, SESSION_MS).map(|(leader, _)| leader);
        assert_eq!(
            leader,
            Some(1),
            "broker 1 must be elected if broker 3 has fault {fault:?}"
        );
    }
}

#[test]
fn partition_with_an_empty_isr_and_elr_stays_offline_until_the_last_known_leader_returns() {
    let mut model = after_power_failure(&[(1, Down)]);
    assert_eq!(election(&mut model, 400_000), None);
    model.repair(1);
    assert_eq!(prompt_leader(&mut model), Some(3));
}

#[test]
fn unclean_recovery_waits_for_a_missing_replica_until_the_timeout() {
    for fault in [Down, Silent, Refusing] {
        let mut model = after_power_failure(&[(3, fault)]);
        let (leader, millis) = election(&mut model, 2 * SESSION_MS).unwrap();
        assert!(
            leader == 1 && millis.abs_diff(SESSION_MS) < 500,
            "broker 1 must be elected at the timeout; the election took {millis} ms"
        );

        let mut model = after_power_failure(&[(3, fault)]);
        assert_eq!(election(&mut model, SESSION_MS - 1_000), None);
        assert_eq!(model.node.runtime.pending_unclean_elections(), 1);
        model.repair(3);
        assert_eq!(prompt_leader(&mut model), Some(3));
    }
}

#[test]
fn unclean_recovery_waits_up_to_five_minutes_for_a_starting_broker_needed_for_min_isr() {
    let mut model = after_power_failure(&[(3, Starting)]);
    assert_eq!(election(&mut model, 299_000), None);
    model.repair(3);
    // Its listener opens only after it is unfenced.
    model.inject(3, &[Refusing]);
    assert_eq!(election(&mut model, 1_000), None);
    model.repair(3);
    assert_eq!(prompt_leader(&mut model), Some(3));

    let mut model = after_power_failure(&[(3, Starting)]);
    assert!(matches!(election(&mut model, 301_000), Some((1, _))));
}

#[test]
fn unclean_recovery_stops_waiting_for_a_starting_broker_once_min_isr_replicas_are_live() {
    let mut fixture = offline(1, &[1]);
    fixture.config(2, TOPIC, MIN_ISR, "2");
    let mut model = start(&fixture, [&[0]; 3], &[(3, Starting)]);
    assert!(election(&mut model, SESSION_MS + 500).is_some());

    let faults = [(2, Starting), (3, Starting)];
    let mut model = start(&fixture, [&[0], &[0, 0], &[0]], &faults);
    assert_eq!(election(&mut model, 60_000), None);
    model.repair(2);
    assert_eq!(prompt_leader(&mut model), Some(2));
}

#[test]
fn unclean_recovery_elects_the_last_known_leader_at_once_if_logs_cannot_be_queried() {
    let mut model = after_power_failure(&[(1, Denying), (3, Down)]);
    assert_eq!(prompt_leader(&mut model), Some(1));

    // Brokers that have never responded do not delay the election beyond the heartbeat.
    let mut model = Model::new(&Fixture::new(0));
    let cluster = offline(1, &[1]).image.snapshot().collect();
    model.node.write(cluster).unwrap();
    model.send_heartbeats();
    assert_eq!(model.partition(0).leader(), BrokerId(1));
}

#[test]
fn clean_elections_and_single_replica_partitions_skip_unclean_recovery() {
    let eligible = PartitionChangeRecord {
        eligible_leader_replicas: Some([1][..].into()),
        ..Default::default()
    };
    let single = PartitionChangeRecord {
        replicas: Some([1][..].into()),
        directories: Some(vec![klamm_metadata::directory::UNASSIGNED]),
        ..Default::default()
    };
    for change in [eligible, single] {
        let mut fixture = offline(1, &[1]);
        fixture.change(TOPIC, 0, change);
        let mut model = start(&fixture, [&[]; 3], &[(2, Down), (3, Down)]);
        model.send_heartbeats();
        assert_eq!(model.partition(0).leader(), BrokerId(1));
    }
}

#[test]
fn unclean_recovery_ignores_log_end_offsets_reported_before_a_broker_restart() {
    let mut model = after_power_failure(&[(2, Starting)]);
    assert_eq!(election(&mut model, 1_000), None);
    model.logs.remove(&(3, 0));
    let restart = RegisterBrokerRecord {
        broker_id: 3,
        broker_epoch: 33,
        fenced: false,
        ..Default::default()
    };
    model.node.write(vec![restart.into()]).unwrap();
    model.repair(2);
    assert_eq!(prompt_leader(&mut model), Some(1));
}

#[test]
fn unclean_recovery_retries_a_log_end_offset_request_lost_in_a_network_partition() {
    let mut model = after_power_failure(&[(1, Down), (3, Silent)]);
    model.run(1_000);
    model.inject(3, &[Down]);
    model.run(2 * SESSION_MS);
    model.faults.clear();
    assert_eq!(prompt_leader(&mut model), Some(3));
}

#[test]
fn new_controller_completes_an_unclean_recovery_that_was_pending_at_failover() {
    let mut model = after_power_failure(&[(3, Silent)]);
    assert_eq!(election(&mut model, 1_000), None);
    model.repair(3);
    model.fail_over();
    assert_eq!(prompt_leader(&mut model), Some(3));
}

#[test]
fn elect_leaders_bypasses_a_pending_unclean_recovery_only_with_election_type_unclean() {
    let mut model = after_power_failure(&[(3, Starting)]);
    model.node.runtime.config.rebalance_interval = Some(Duration::from_secs(1));
    model.fail_over();
    assert_eq!(election(&mut model, 2 * SESSION_MS), None);
    for (election_type, leader) in [(0, -1), (1, 1)] {
        let request = ElectLeadersRequest {
            election_type,
            topic_partitions: None,
            ..Default::default()
        };
        let mut active = model.active();
        let handler = ElectLeaders {
            request: &request,
            version: 2,
            authorized: true,
            arrived: active.now(),
        };
        let decision = handler.decide(&active.view().unwrap(), active.now());
        let _ = active.write(decision, None).unwrap();
        assert_eq!(model.partition(0).leader(), BrokerId(leader));
    }
}

/// Starts a controller that waits for one second, with a `fault` of broker 3.
fn with_short_wait(fixture: &Fixture, fault: Fault) -> Model {
    wait_for(start(fixture, [&[]; 3], &[(3, fault)]), 1_000)
}

fn is_online(model: &Model) -> bool {
    model.node.runtime.image().topics().leaderless_count() == 0
}

#[test]
fn unclean_recovery_queries_the_logs_of_12_000_partitions_in_batches() {
    let mut model = with_short_wait(&offline(12_000, &[1]), Down);
    assert!(model.run_until(1_800, is_online).is_some());
    let largest = model.probes.iter().map(|(_, size)| *size).max();
    assert!(
        largest < Some(MAX_LOGS_PER_PROBE + 500),
        "too many partitions in one request: {largest:?}"
    );
    assert!(
        model.probes.len() < 30,
        "too many requests to brokers: {}",
        model.probes.len()
    );
}

#[test]
fn log_query_errors_for_other_partitions_do_not_affect_a_partitions_unclean_recovery() {
    let last = 12_000;
    let mut model = with_short_wait(&offline(last + 1, &[1]), FailingBelow(last));
    model.logs.insert((3, last), vec![0]);
    assert!(model.run_until(1_800, is_online).is_some());
    assert_eq!(model.partition(last).leader(), BrokerId(3));

    let last = MAX_LOGS_PER_PROBE as i32;
    let mut model = with_short_wait(&offline(last + 1, &[1]), FailingBelow(last));
    model.logs.insert((3, last), vec![0]);
    model.run(500);
    assert_eq!(model.partition(last).leader(), BrokerId(3));
}

#[test]
fn unclean_recovery_of_a_partition_is_not_delayed_by_partitions_waiting_for_a_broker() {
    let last = MAX_PENDING as i32;
    let mut fixture = offline(last + 1, &[1]);
    let change = PartitionChangeRecord {
        replicas: Some([1, 2][..].into()),
        directories: Some(vec![klamm_metadata::directory::UNASSIGNED; 2]),
        ..Default::default()
    };
    fixture.change(TOPIC, last, change);
    let mut model = with_short_wait(&fixture, Starting);
    model.logs.extend([((2, last), vec![0]), ((3, 0), vec![0])]);
    model.run(1_200);
    assert_eq!(model.partition(last).leader(), BrokerId(2));
    assert_eq!(model.node.runtime.pending_unclean_elections(), MAX_PENDING);
    model.repair(3);
    assert!(model.run_until(1_000, is_online).is_some());
    assert_eq!(model.partition(0).leader(), BrokerId(3));
}

#[test]
fn unclean_recovery_waits_for_slow_broker_responses_only_until_the_timeout() {
    let last = 3 * MAX_LOGS_PER_PROBE as i32;
    for (timeout, leader) in [(5_000, 3), (1_000, 1)] {
        let faults = [(3, RespondingEvery(700))];
        let mut model = wait_for(start(&offline(last + 1, &[1]), [&[]; 3], &faults), timeout);
        model.logs.insert((3, last), vec![0]);
        assert!(model.run_until(timeout + 200, is_online).is_some());
        assert_eq!(model.partition(last).leader(), BrokerId(leader));
    }
}

#[test]
fn unclean_recovery_compares_replica_logs_even_if_it_was_queued_until_after_the_timeout() {
    let last = MAX_PENDING as i32;
    let mut model = with_short_wait(&offline(last + 1, &[1]), Starting);
    model.inject(2, &[RespondingEvery(700)]);
    model.logs.insert((2, last), vec![0]);
    model.run(300);
    // Five minutes of steps over so many elections would take too long.
    model.skip(299_000);
    assert!(model.run_until(10_000, is_online).is_some());
    assert_eq!(model.partition(last).leader(), BrokerId(2));
}

#[test]
fn unfencing_a_broker_elects_leaders_for_offline_partitions_in_batches() {
    let count = MAX_RETRIED + 1;
    let mut model = start(&with_eligible(count), [&[]; 3], &[(2, Down), (3, Down)]);
    model.inject(1, &[Down]);
    model.run(1_000);
    model.repair(1);
    let leaderless = [(); 2].map(|()| {
        model.tick();
        model.node.runtime.image().topics().leaderless_count()
    });
    assert_eq!(leaderless, [1, 0]);
    assert_eq!(model.reasons, [Reason::Unfenced.name()].into());
}

#[test]
fn new_controller_elects_unfenced_elr_members_for_leaderless_partitions() {
    let mut fixture = with_eligible(1);
    (1..=3).for_each(|id| fixture.fence(id, false));
    let mut model = start(&fixture, [&[]; 3], &[]);
    assert_eq!(prompt_leader(&mut model), Some(1));
}

#[test]
fn new_controller_elects_elr_members_for_offline_partitions_if_unclean_recovery_is_disabled() {
    let mut fixture = with_eligible(MAX_RETRIED + 1);
    (1..=3).for_each(|id| fixture.fence(id, false));
    let mut model = start(&fixture, [&[]; 3], &[]);
    let config = &mut model.node.runtime.config;
    (config.stall_timeout, config.unclean_recovery_timeout) = (None, None);
    model.fail_over();
    assert!(model.run_until(1_000, is_online).is_some());
}

/// Like `offline`, with broker 1 as the eligible leader of every partition.
fn with_eligible(count: usize) -> Fixture {
    let mut fixture = offline(count as i32, &[1]);
    for index in 0..count as i32 {
        let change = PartitionChangeRecord {
            eligible_leader_replicas: Some([1][..].into()),
            ..Default::default()
        };
        fixture.change(TOPIC, index, change);
    }
    fixture
}
