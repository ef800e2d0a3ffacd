//! Simulation of whole clusters: controllers, brokers and clients.

use std::time::Duration;

use klamm_sim::{
    BrokerPlan, Coverage, Flaw, Milestone, Plan, Report, RuntimeFault, run, run_with_coverage,
    run_with_fault, trace,
};

use super::{assert_reaches, hold};

#[test]
fn cluster_invariants_hold_for_even_seeds() {
    hold(Plan::controller, 0);
}

#[test]
fn cluster_invariants_hold_for_odd_seeds() {
    hold(Plan::controller, 1);
}

#[test]
fn controller_simulation_is_deterministic() {
    for seed in [2, 71, 82] {
        let first = run(Plan::controller(seed)).unwrap();
        let second = run(Plan::controller(seed)).unwrap();
        assert_eq!(format!("{first:?}"), format!("{second:?}"));
    }
}

/// Faults occur, and the workload still makes progress.
#[test]
fn simulation_exercises_broker_crashes_fencing_truncation_and_unclean_elections() {
    let mut total = Report::default();
    for seed in 0..60 {
        total.add(run(Plan::controller(seed)).unwrap());
    }
    for (what, count, least) in [
        ("responses", total.answers, 3_000),
        ("brokers fenced", total.fenced, 20),
        ("controlled shutdowns", total.stops, 30),
        ("leaders elected", total.leaders, 300),
        ("unclean elections", total.unclean, 30),
        ("batches acknowledged", total.acknowledged, 1_500),
        ("replicas that lost records", total.lost, 20),
        ("log truncations", total.cuts, 30),
        ("reads", total.reads, 1_500),
        ("crashes", total.crashes, 100),
        ("quorum elections", total.elections, 80),
    ] {
        assert!(
            count >= least,
            "the simulation produced too few events of type '{what}': {count}"
        );
    }
}

/// A run of a cluster with some of its settings changed.
fn plan(seed: u64, change: impl Fn(&mut BrokerPlan)) -> Plan {
    let mut plan = Plan::controller(seed);
    if let Some(brokers) = &mut plan.brokers {
        change(brokers);
    }
    plan
}

/// Asserts that an injected bug fails some seed with the expected checker's message.
#[track_caller]
fn assert_caught(flaw: Flaw, by: &str, change: impl Fn(&mut BrokerPlan)) {
    let mut others = Vec::new();
    for seed in 0..1_000 {
        let plan = plan(seed, |brokers| {
            brokers.flaw = Some(flaw);
            change(brokers);
        });
        match run(plan) {
            Err(failure) if failure.what.contains(by) => return,
            Err(failure) => others.push(failure.what),
            Ok(_) => {}
        }
    }
    panic!("no seed detected {flaw:?}; other failures: {others:#?}");
}

#[track_caller]
fn assert_runtime_fault_caught(fault: RuntimeFault, message: &str) {
    assert_caught_in(Plan::controller, fault, message);
}

#[track_caller]
fn assert_caught_in(plan: fn(u64) -> Plan, fault: RuntimeFault, message: &str) {
    let mut failures = (0..1_000).filter_map(|seed| run_with_fault(plan(seed), fault).err());
    assert!(
        failures.any(|failure| failure.what.contains(message)),
        "no seed detected the injected fault {fault:?}"
    );
}

/// A run with the default timeouts, whose only faults are hung disks.
fn with_hangs(index: u64) -> Plan {
    Plan {
        voters: 1,
        faulty: Duration::from_secs(30),
        lost: 0,
        slow: 0,
        crash_every: None,
        partition_every: None,
        resign_every: None,
        ..plan(24 * index + 4, |brokers| {
            brokers.session = Duration::from_secs(6);
            brokers.lag = Duration::from_secs(30);
            brokers.request_every = Duration::from_secs(1);
            brokers.stop_every = None;
            brokers.directory_every = None;
        })
    }
}

/// Like `with_hangs`, with pauses and network partitions too.
fn with_pauses(index: u64) -> Plan {
    Plan {
        partition_every: Some(Duration::from_secs(10)),
        ..with_hangs(index)
    }
}

/// A run in which power failures and unclean elections keep making logs diverge.
fn with_power_failures(seed: u64) -> Plan {
    Plan {
        voters: 1,
        observers: 3,
        faulty: Duration::from_secs(60),
        lost: 0,
        slow: 0,
        crash_every: Some(Duration::from_millis(900)),
        partition_every: None,
        resign_every: None,
        ..plan(seed, |brokers| {
            brokers.session = Duration::from_millis(1_500);
            (brokers.elr, brokers.metadata_level) = (true, 33);
            (brokers.unclean, brokers.min_isr, brokers.power) = (true, 1, 1_000);
            brokers.request_every = Duration::from_secs(1);
            brokers.directory_every = None;
        })
    }
}

#[test]
fn simulator_detects_fencing_of_a_broker_whose_heartbeat_is_still_queued() {
    assert_runtime_fault_caught(
        RuntimeFault::FenceWithHeartbeatQueued,
        "with its heartbeat queued",
    );
}

#[test]
fn simulator_detects_a_broker_fenced_too_early_for_missed_heartbeats_or_a_disk_stall() {
    let (silence, stall) = (RuntimeFault::FenceForSilence, RuntimeFault::FenceShortStall);
    assert_caught_in(with_pauses, silence, "false evidence: Unresponsive");
    assert_caught_in(with_hangs, stall, "fences the healthy");
}

#[test]
fn simulator_detects_incorrect_fencing_and_unfencing_by_the_hung_broker_detector() {
    let fault = RuntimeFault::IgnoreMissingHeartbeats;
    assert_caught_in(with_pauses, fault, "fences the healthy");
    let fault = RuntimeFault::HoldRecoveredBroker;
    assert_caught_in(with_hangs, fault, "keeps the recovered");
}

#[test]
fn simulator_detects_unclean_recovery_that_prefers_a_diverged_or_empty_log() {
    // In these seeds, elections wait for missing replicas, and retention is on.
    fn plan(index: u64) -> Plan {
        with_power_failures(24 * index + 17)
    }
    let message = "overridden without proof";
    assert_caught_in(plan, RuntimeFault::TrustEmptyLog, message);
    // Diverged logs are rare, so the search starts at the first plan that is known to have them.
    let fault = RuntimeFault::TrustHigherEpoch;
    assert_caught_in(|index| plan(321 + index), fault, message);
}

#[test]
fn simulator_detects_an_unnecessarily_delayed_unclean_election() {
    fn plan(index: u64, unclean: bool) -> Plan {
        let mut plan = with_power_failures(24 * index + 1);
        plan.crash_every = Some(Duration::from_millis(1_500));
        if let Some(brokers) = &mut plan.brokers {
            (brokers.unclean, brokers.unclean_every) = (unclean, Duration::from_millis(100));
            brokers.session = Duration::from_secs(if unclean { 5 } else { 1 });
            brokers.heartbeat = Duration::from_millis(200);
        }
        plan
    }
    let message = "offline without a reason";
    let fault = RuntimeFault::AwaitEveryReplica;
    assert_caught_in(|index| plan(index, false), fault, message);
    let fault = RuntimeFault::DelayUncleanElection;
    assert_caught_in(|index| plan(index, true), fault, message);
}

#[test]
fn simulator_detects_a_raft_vote_sent_without_being_persisted() {
    assert_runtime_fault_caught(RuntimeFault::SkipPersist, "a vote that it has not");
}

#[test]
fn simulator_detects_a_controller_response_sent_before_its_records_commit() {
    assert_caught(
        Flaw::AnswersEarly,
        "response reflects uncommitted state",
        |_| {},
    );
}

#[test]
fn simulator_detects_election_of_an_out_of_sync_replica() {
    assert_caught(
        Flaw::ElectsOutOfSync,
        "leader violates the election rules",
        |plan| {
            plan.unclean = false;
        },
    );
}

#[test]
fn simulator_detects_a_fenced_broker_left_in_the_isr() {
    assert_caught(Flaw::ForgetsFence, "offline replica in the ISR", |_| {});
}

#[test]
fn simulator_detects_a_controller_that_keeps_uncommitted_metadata_after_resigning() {
    assert_caught(Flaw::KeepsDecisions, "the image of", |_| {});
}

#[test]
fn simulator_detects_data_loss_from_treating_an_unclean_shutdown_as_clean() {
    assert_caught(Flaw::TrustsEveryStop, "has no acknowledged", |plan| {
        plan.elr = true;
        plan.metadata_level = 33;
        plan.power = 1_000;
        plan.produce_every = Duration::from_millis(10);
    });
}

#[test]
fn simulator_detects_acknowledgement_of_uncommitted_records() {
    assert_caught(Flaw::AcknowledgesEarly, "is acknowledged in epoch", |_| {});
}

#[test]
fn simulator_detects_two_partition_leaders_in_one_leader_epoch() {
    assert_caught(Flaw::LeadsUninvited, "both lead", |_| {});
}

#[test]
fn simulator_detects_log_divergence_below_the_high_watermark() {
    assert_caught(Flaw::HidesDivergence, "below its high watermark", |_| {});
}

#[test]
fn simulator_detects_truncation_of_committed_records() {
    assert_caught(Flaw::SaysAllDiverges, "committed batches in epoch", |_| {});
}

#[test]
fn simulator_detects_a_non_monotonic_high_watermark_returned_to_clients() {
    assert_caught(Flaw::TellsOffsetsEarly, "the readable log ends", |_| {});
}

#[test]
fn simulator_detects_duplicate_batches_after_a_broker_loses_its_producer_state() {
    assert_caught(Flaw::ForgetsProducers, "is committed after", |_| {});
}

#[test]
fn simulator_detects_a_follower_that_stops_fetching() {
    assert_caught(Flaw::StopsFetching, "that are not in sync", |_| {});
}

#[test]
fn simulator_detects_an_isr_member_with_missing_records() {
    assert_caught(Flaw::StopsFetching, "in sync that lack records", |plan| {
        plan.lag = Duration::from_secs(1_000);
    });
}

#[test]
fn simulator_detects_a_leaderless_partition_with_an_electable_replica() {
    assert_caught(Flaw::LeavesLeaderless, "no leader although", |_| {});
}

/// Connection resets alone fence no healthy broker.
#[test]
fn broker_that_reconnects_after_a_connection_reset_is_not_fenced() {
    // In every fourth seed, disks hang.
    for seed in (0..14).filter(|seed| seed % 4 != 0) {
        let mut plan = plan(seed, |brokers| {
            let graces = [Duration::from_millis(300), BrokerPlan::PROBES_ONLY];
            brokers.grace = Some(graces[seed as usize % 2]);
            brokers.reset_every = Some(Duration::from_millis(400));
            brokers.stop_every = None;
            brokers.directory_every = None;
        });
        plan.lost = 0;
        plan.slow = 0;
        plan.crash_every = None;
        plan.partition_every = None;
        plan.resign_every = None;
        let report = run(plan).unwrap();
        assert_eq!(
            (report.fenced, report.crashes),
            (0, 0),
            "seed {seed}: no broker may be fenced or crash"
        );
    }
}

/// Crashed brokers restart within their sessions here, so the additional fencings come from probes.
#[test]
fn controller_health_checks_fence_crashed_brokers_before_their_sessions_expire() {
    let [with_probes, without] = [Some(BrokerPlan::PROBES_ONLY), None].map(|grace| {
        let mut total = Report::default();
        for seed in (1..40).step_by(2) {
            let mut plan = plan(seed, |brokers| {
                brokers.grace = grace;
                brokers.session = Duration::from_secs(15);
                brokers.metadata_level = 33;
            });
            plan.lost = 0;
            plan.slow = 0;
            plan.partition_every = None;
            total.add(run(plan).unwrap());
        }
        total.fenced
    });
    assert!(
        with_probes >= without + 3,
        "health checks must fence at least 3 more brokers: {with_probes} with, {without} without"
    );
}

/// With only hung disks and controller failovers, the checkers require that hangs are detected.
#[test]
fn hung_brokers_are_fenced_and_unfenced_across_controller_failovers() {
    let plans = (0..36).map(|index| Plan {
        voters: 3,
        faulty: Duration::from_secs(15),
        lost: 0,
        slow: 0,
        crash_every: None,
        partition_every: None,
        resign_every: Some(Duration::from_secs(6)),
        ..plan(4 * index, |brokers| {
            brokers.session = Duration::from_secs(3);
            brokers.lag = Duration::from_secs(30);
            brokers.request_every = Duration::from_secs(1);
            brokers.stop_every = None;
            brokers.directory_every = None;
        })
    });
    let mut events = String::new();
    for (result, lines) in plans.map(trace) {
        result.unwrap();
        events.extend(lines);
    }
    for event in ["HungFenced", "CaughtUp"] {
        assert!(events.contains(event), "no plan reached the event {event}");
    }
}

#[test]
fn simulation_exercises_hung_brokers_and_unclean_recovery_during_controller_failovers() {
    let wanted = [
        Milestone::HungFenced,
        Milestone::HungNotFenced,
        Milestone::ReadmittedAfterProgress,
        Milestone::BetterLogElected,
        Milestone::FailoverDuringHold,
        Milestone::FailoverDuringRecoveryWait,
        Milestone::FailoverBetweenWaves,
    ];
    let mut coverage = Coverage::new();
    let is_covered = (0..1_000).map(Plan::controller).any(|plan| {
        run_with_coverage(plan, &mut coverage).unwrap();
        wanted.iter().all(|it| coverage.contains_key(it))
    });
    assert!(
        is_covered,
        "some required scenarios never occurred in the simulation; covered: {coverage:?}"
    );
}

#[test]
fn simulation_exercises_unclean_recovery_with_and_without_a_last_known_leader() {
    let mut missing = vec!["is_last_known_leader: true", "is_last_known_leader: false"];
    let is_covered = (0..1_000).map(Plan::controller).any(|plan| {
        let events = trace(plan).1.concat();
        missing.retain(|event| !events.contains(event));
        missing.is_empty()
    });
    assert!(
        is_covered,
        "events that never occurred in the simulation: {missing:?}"
    );
}

/// Frequent step-downs with slow disks make controllers discard uncommitted records.
#[test]
fn controllers_discard_uncommitted_records_after_a_step_down() {
    let mut total = Report::default();
    for seed in 0..40 {
        let plan = Plan {
            voters: 3,
            faulty: Duration::from_secs(15),
            flush: Duration::from_millis(100),
            resign_every: Some(Duration::from_millis(700)),
            ..Plan::controller(seed)
        };
        total.add(run(plan).unwrap());
    }
    assert!(
        total.elections > 200 && total.truncations > 5,
        "the simulation produced too few elections or truncations: {total:?}"
    );
}

/// In this seed a broker restarts while its previous incarnation still counts as connected.
#[test]
fn restarted_broker_rejected_as_a_duplicate_registers_after_its_old_session_expires() {
    let plan = plan(8, |brokers| brokers.session = Duration::from_secs(90));
    assert_reaches(plan, Milestone::DuplicateRegistration);
}

/// In these seeds an injected fault outlasts the fault injection phase by minutes.
#[test]
fn cluster_recovers_with_a_long_session() {
    for seed in [6, 9, 10, 13] {
        let plan = plan(seed, |brokers| brokers.session = Duration::from_secs(90));
        run(plan).unwrap();
    }
}

/// In the first seed, brokers repeat their registrations while an election waits for them. In the
/// second, an unclean election chooses a replica that a rejected ISR proposal had named.
#[test]
fn simulator_accepts_repeated_broker_registrations_and_rejected_isr_expansions() {
    assert_reaches(Plan::controller(402), Milestone::RepeatedRegistration);
    assert_reaches(Plan::controller(1_827), Milestone::ProposedReplicaElected);
}

/// In this seed a failed leader's successor restarts, wins an unclean election, and is stopped.
#[test]
fn restarted_successor_does_not_retain_a_later_leadership() {
    assert_reaches(
        Plan::controller(818_936),
        Milestone::ReelectedSuccessorStopped,
    );
}

/// In this seed a cancelled reassignment removes the last known leader, which then crashes.
#[test]
fn unclean_election_does_not_wait_for_a_former_replica() {
    assert_reaches(Plan::controller(901_277), Milestone::FormerReplicaIgnored);
}

/// In three seeds, a delayed heartbeat unfences a broker after its controlled shutdown. In the
/// last, a stopping broker retains a leadership from an unclean failover.
#[test]
fn simulator_accepts_a_stopping_leader_after_a_delayed_heartbeat_or_an_unclean_failover() {
    for seed in [1_009_051, 1_154_426] {
        assert_reaches(Plan::controller(seed), Milestone::RevivedLeader);
    }
    assert_reaches(
        Plan::controller(3_032_741),
        Milestone::OutdatedShutdownResponse,
    );
    assert_reaches(
        Plan::controller(1_112_101),
        Milestone::UncleanSuccessorRetained,
    );
}

/// In this seed a paused leader acknowledges a batch after its follower was removed and added again.
#[test]
fn simulator_counts_the_copy_of_a_replica_that_was_removed_and_added_again() {
    assert_reaches(
        Plan::controller(1_004_825),
        Milestone::RecreatedReplicaCounted,
    );
}

/// In this seed a leader shrinks its ISR and commits a record before it learns of a higher min ISR.
#[test]
fn simulator_accepts_an_incomplete_elr_if_the_leader_missed_a_min_isr_increase() {
    assert_reaches(Plan::controller(2_004_352), Milestone::IncompleteElrElected);
}

/// In this seed a broker pauses, crashes, and pauses again for a shorter time.
#[test]
fn simulator_accepts_a_disk_stall_report_during_overlapping_pauses() {
    assert_reaches(Plan::controller(384_921_641), Milestone::NestedPause);
}

/// In this plan a removed voter, without pre-vote, raises its epoch above the leader's.
#[test]
fn cluster_recovers_although_removed_voters_keep_bumping_the_quorum_epoch() {
    let plan = Plan {
        voters: 5,
        dynamic: true,
        faulty: Duration::from_secs(15),
        crash_every: None,
        partition_every: Some(Duration::from_secs(4)),
        resign_every: Some(Duration::from_secs(4)),
        ..plan(585, |brokers| {
            brokers.request_every = Duration::from_secs(10);
            brokers.produce_every = Duration::from_secs(10);
        })
    };
    assert_reaches(plan, Milestone::StrandedVoter);
}
