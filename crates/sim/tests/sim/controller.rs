//! Simulation of whole clusters: controllers, brokers and clients.

use std::time::Duration;

use klamm_sim::{
    BrokerPlan, Coverage, Flaw, Milestone, Plan, Report, RuntimeFault, run, run_with_coverage,
    run_with_fault, trace,
};

use super::hold;

#[test]
fn cluster_invariants_hold_for_seeds_0_to_249() {
    hold(Plan::controller, 0..250);
}

#[test]
fn cluster_invariants_hold_for_seeds_250_to_499() {
    hold(Plan::controller, 250..500);
}

#[test]
fn cluster_invariants_hold_for_seeds_500_to_749() {
    hold(Plan::controller, 500..750);
}

#[test]
fn cluster_invariants_hold_for_seeds_750_to_999() {
    hold(Plan::controller, 750..1_000);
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
fn simulation_covers_broker_faults() {
    let mut total = Report::default();
    for seed in 0..60 {
        total.add(run(Plan::controller(seed)).unwrap());
    }
    for (what, count, least) in [
        ("answers", total.answers, 3_000),
        ("brokers fenced", total.fenced, 20),
        ("controlled shutdowns", total.stops, 30),
        ("leaders elected", total.leaders, 300),
        ("unclean elections", total.unclean, 30),
        ("batches acknowledged", total.acknowledged, 1_500),
        ("replicas that lost records", total.lost, 20),
        ("logs that were cut", total.cuts, 30),
        ("reads", total.reads, 1_500),
        ("crashes", total.crashes, 100),
        ("leaders of the quorum", total.elections, 80),
    ] {
        assert!(count >= least, "{what}: {count}");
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
fn fencing_a_broker_with_a_queued_heartbeat_is_caught() {
    assert_runtime_fault_caught(
        RuntimeFault::FenceWithHeartbeatQueued,
        "with its heartbeat queued",
    );
}

#[test]
fn fencing_a_briefly_unresponsive_or_stalled_broker_is_caught() {
    let (silence, stall) = (RuntimeFault::FenceForSilence, RuntimeFault::FenceShortStall);
    assert_caught_in(with_pauses, silence, "false evidence: Unresponsive");
    assert_caught_in(with_hangs, stall, "fences the healthy");
}

#[test]
fn fencing_a_paused_broker_as_hung_or_keeping_a_recovered_one_fenced_is_caught() {
    let fault = RuntimeFault::IgnoreMissingHeartbeats;
    assert_caught_in(with_pauses, fault, "fences the healthy");
    let fault = RuntimeFault::HoldRecoveredBroker;
    assert_caught_in(with_hangs, fault, "keeps the recovered");
}

#[test]
fn unsafe_override_of_the_default_unclean_leader_is_caught() {
    for fault in [RuntimeFault::TrustHigherEpoch, RuntimeFault::TrustEmptyLog] {
        // In these seeds, elections wait for missing replicas, and retention is on.
        let plan = |index| with_power_failures(24 * index + 17);
        assert_caught_in(plan, fault, "overridden without proof");
    }
}

#[test]
fn unnecessary_delay_of_an_unclean_election_is_caught() {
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
fn vote_that_is_not_persisted_is_caught() {
    assert_runtime_fault_caught(RuntimeFault::SkipPersist, "a vote that it has not");
}

#[test]
fn response_sent_before_the_commit_is_caught() {
    assert_caught(
        Flaw::AnswersEarly,
        "response reflects uncommitted state",
        |_| {},
    );
}

#[test]
fn a_leader_that_is_not_in_sync_is_caught() {
    assert_caught(
        Flaw::ElectsOutOfSync,
        "leader violates the election rules",
        |plan| {
            plan.unclean = false;
        },
    );
}

#[test]
fn fenced_broker_left_in_the_isr_is_caught() {
    assert_caught(Flaw::ForgetsFence, "offline replica in the ISR", |_| {});
}

#[test]
fn uncommitted_state_after_step_down_is_caught() {
    assert_caught(Flaw::KeepsDecisions, "the image of", |_| {});
}

#[test]
fn an_unclean_shutdown_treated_as_clean_is_caught() {
    assert_caught(Flaw::TrustsEveryStop, "has no acknowledged", |plan| {
        plan.elr = true;
        plan.metadata_level = 33;
        plan.power = 1_000;
        plan.produce_every = Duration::from_millis(10);
    });
}

#[test]
fn records_that_are_acknowledged_too_early_are_caught() {
    assert_caught(Flaw::AcknowledgesEarly, "is acknowledged in epoch", |_| {});
}

#[test]
fn a_second_leader_in_one_epoch_is_caught() {
    assert_caught(Flaw::LeadsUninvited, "both lead", |_| {});
}

#[test]
fn log_divergence_below_the_high_watermark_is_caught() {
    assert_caught(Flaw::HidesDivergence, "below its high watermark", |_| {});
}

#[test]
fn a_replica_that_truncates_committed_records_is_caught() {
    assert_caught(Flaw::SaysAllDiverges, "committed batches in epoch", |_| {});
}

#[test]
fn a_high_watermark_that_moves_back_for_clients_is_caught() {
    assert_caught(Flaw::TellsOffsetsEarly, "the readable log ends", |_| {});
}

#[test]
fn duplicated_batch_is_caught() {
    assert_caught(Flaw::ForgetsProducers, "is committed after", |_| {});
}

#[test]
fn follower_that_stops_fetching_is_caught() {
    assert_caught(Flaw::StopsFetching, "that are not in sync", |_| {});
}

#[test]
fn isr_member_with_missing_records_is_caught() {
    assert_caught(Flaw::StopsFetching, "in sync that lack records", |plan| {
        plan.lag = Duration::from_secs(1_000);
    });
}

#[test]
fn leaderless_partition_with_an_electable_replica_is_caught() {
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
fn probes_fence_crashed_brokers_before_their_sessions_expire() {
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
        "probes should fence at least 3 more brokers: {with_probes} with, {without} without"
    );
}

/// With only hung disks and controller failovers, the checkers require that hangs are detected.
#[test]
fn hung_brokers_are_fenced_and_unfenced_across_controller_failovers() {
    let plans = (0..12).map(|index| Plan {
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
    assert!(events.contains("HungFenced") && events.contains("CaughtUp"));
}

#[test]
fn simulation_covers_hung_brokers_and_unclean_recovery_during_failovers() {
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
    assert!(is_covered, "{coverage:?}");
}

#[test]
fn simulation_covers_log_comparison_in_unclean_recovery() {
    let mut missing = vec!["is_last_known_leader: true", "is_last_known_leader: false"];
    let is_covered = (0..1_000).map(Plan::controller).any(|plan| {
        let events = trace(plan).1.concat();
        missing.retain(|event| !events.contains(event));
        missing.is_empty()
    });
    assert!(is_covered, "{missing:?}");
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
    assert!(total.elections > 200 && total.truncations > 5, "{total:?}");
}

/// In this seed a broker restarts while its previous incarnation still counts as connected.
#[test]
fn rejected_broker_registers_after_a_long_session_expires() {
    let plan = plan(7, |brokers| brokers.session = Duration::from_secs(90));
    run(plan).expect("every broker should be unfenced again");
}

/// In the first seed, brokers repeat their registrations while an election waits for them. In the
/// second, an unclean election chooses a replica that a rejected ISR proposal had named.
#[test]
fn election_checker_accepts_repeated_registrations_and_rejected_isr_proposals() {
    for seed in [275_072_145, 275_075_701] {
        run(Plan::controller(seed)).unwrap();
    }
}

/// In this seed two removed voters, without pre-vote, raise their epoch above the leader's.
#[test]
fn cluster_recovers_while_removed_voters_hold_elections() {
    hold(Plan::controller, 2_123..2_124);
}
