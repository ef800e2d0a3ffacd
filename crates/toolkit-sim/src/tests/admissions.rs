//! The trial of a new leader, in scheduled elections, restores and rolls.

use std::collections::BTreeSet;
use std::time::Duration;

use fastrand::Rng;
use klamm_client::leadership::RollOptions;
use klamm_protocol::BrokerId;

use crate::fault::{BadChange, Fault};
use crate::report::Milestone::{Admission, Continuation};
use crate::scenario::{
    Access, ClusterSpec, Command, ElectSpec, LARGE_SCALE, OFFSETS_TOPIC, Placement, RollSpec,
    Scenario,
};
use crate::traffic::Traffic;
use crate::{Producers, Report, simulate};

/// Runs scheduled elections while some followers cannot reach broker 1, the preferred leader of
/// three partitions. The checker requires all leaders and replica lists back after the repair.
fn elect_beside(fault: Fault, spec: ElectSpec, seed: u64) -> Report {
    let report = simulate(seed, |rng| {
        let mut elect = Scenario::new(Command::Elect(spec), &[1], &[3, 3, 3]);
        elect.strict = true;
        elect.scale = if seed.is_multiple_of(2) {
            1
        } else {
            LARGE_SCALE
        };
        elect.cluster.returned = Some(BrokerId(1));
        elect.cluster.discovery_time = Duration::from_millis(rng.u64(..5_000));
        elect.inject(fault, 1, Duration::ZERO, 3_600);
        if spec.has_plan {
            elect.inject(Fault::Rebalance, 2, Duration::from_secs(90), 1);
        }
        elect
    });
    let trace = report.trace.join("\n");
    assert!(report.has_passed(), "{trace}\n{report}");
    let led = before_repair(&report).filter(|it| it.contains("(leader 1,"));
    let led = BTreeSet::from_iter(led.filter_map(|it| it.split_whitespace().nth(1)));
    assert_eq!(led.len(), 1, "{trace}");
    assert!(
        before_repair(&report).all(|it| !it.contains("klamm succeeds")),
        "{trace}"
    );
    report
}

fn before_repair(report: &Report) -> impl Iterator<Item = &String> {
    report
        .trace
        .iter()
        .take_while(|it| !it.contains("ends on node 1"))
}

#[test]
fn healthy_broker_is_admitted() {
    let elect = Command::Elect(ElectSpec {
        runs: 1,
        has_plan: true,
    });
    for seed in 0..20 {
        let mut rng = Rng::with_seed(seed);
        let command = if rng.bool() {
            elect
        } else {
            Command::DrainAndRestore
        };
        let mut scenario = Scenario::new(command, &[1], &[]);
        scenario.cluster = ClusterSpec {
            returned: Some(BrokerId(1)),
            discovery_time: Duration::from_millis(rng.u64(..5_000)),
            access: Access::Direct,
            ..ClusterSpec::random(&mut rng, command)
        };
        scenario.cluster.topics[0].traffic = Traffic::Steady;
        assert_eq!(
            scenario.pass(seed).count(Admission("passed")),
            1,
            "seed {seed}"
        );
    }
}

/// Runs scheduled elections for broker 1, which rejects the steady producers of `t1`.
fn elect_rejecting_broker(factors: &[usize], vary: impl Fn(&mut Scenario)) -> Report {
    let command = Command::Elect(ElectSpec {
        runs: 2,
        has_plan: true,
    });
    let mut elect = Scenario::new(command, &[1], factors);
    elect.cluster.returned = Some(BrokerId(1));
    elect.cluster.defect = Some((BrokerId(1), BadChange::RejectsWrites));
    vary(&mut elect);
    let report = simulate(0, |_| elect.clone());
    assert!(report.has_passed(), "{}\n{report}", report.trace.join("\n"));
    assert_eq!(report.count(Admission("failed")), 1, "{:#?}", report.trace);
    report
}

#[test]
fn idle_partitions_prove_no_leader() {
    // The first run finds only the idle partitions in sync.
    let report = elect_rejecting_broker(&[3, 3], |it| {
        let idle = &mut it.cluster.topics[0];
        (idle.partitions, idle.traffic) = (36, Traffic::Idle);
        (it.cluster.max_lag, it.cluster.catch_up_rate) = (Duration::from_secs(12), Some(2));
        it.inject(Fault::Stall, 1, Duration::ZERO, 27);
    });
    assert_eq!(
        report.count(Admission("untested")),
        1,
        "{:#?}",
        report.trace
    );
}

#[test]
fn trial_prefers_a_steady_application_topic() {
    let report = elect_rejecting_broker(&[3, 2], |it| {
        it.cluster.topics[0].name = OFFSETS_TOPIC.to_owned();
    });
    assert!(report.time_of("t1-0 was written steadily").is_some());
}

#[test]
fn steady_producers_stop_no_roll() {
    let report = Producers::Steady.survey(0..1).report;
    assert!(report.has_passed(), "{report}");
    assert_eq!(report.count(Continuation), 0);
}

#[test]
fn scheduled_elections_drain_an_unreachable_leader() {
    for fault in [Fault::FollowerCut, Fault::LinkCut] {
        for (seed, runs) in [(0, 10), (1, 3)] {
            let report = elect_beside(
                fault,
                ElectSpec {
                    runs,
                    has_plan: true,
                },
                seed,
            );
            assert_eq!(report.count(Admission("failed")), 1);
            assert_eq!(report.count(Admission("drained")), runs - 1);
            let has_shrunk = |it: &String| {
                it.contains("ISR [") && !it.contains("ISR [1, 2, 3]") && it.contains("-0 (")
            };
            assert!(
                !before_repair(&report).any(has_shrunk),
                "{:#?}",
                report.trace
            );
        }
    }
}

#[test]
fn elections_without_a_plan_drain_a_failed_broker_too() {
    for fault in [Fault::FollowerCut, Fault::LinkCut] {
        for seed in 0..2 {
            let report = elect_beside(
                fault,
                ElectSpec {
                    runs: 3,
                    has_plan: false,
                },
                seed,
            );
            assert_eq!(report.count(Admission("failed")), 1);
            assert_eq!(report.count(Admission("drained")), 2);

            // The broker is last in the partition of its trial, and none of its followers has left the ISR.
            let last = before_repair(&report).filter(|line| line.contains("-0 (leader"));
            let last = last.last().expect("the broker has had a trial");
            assert!(last.contains("1], ISR [1, 2, 3]"), "{last}");
            assert!(!last.contains("leader 1"), "{last}");
        }
    }
}

#[test]
fn partly_working_leader_stops_a_roll() {
    for (change, cause) in [
        (
            BadChange::RejectsWrites,
            "producers do not write to broker 1",
        ),
        (BadChange::CutsLink, "resumed when broker 3 took over"),
    ] {
        let spec = RollSpec {
            change: Some(change),
            settle: RollOptions::default().settle,
            ..RollSpec::GOOD
        };
        let report = Scenario::new(Command::Roll(spec), &[1, 2], &[3]).pass(0);
        for event in [cause, "klamm has drained broker 1"] {
            assert!(report.time_of(event).is_some(), "{:#?}", report.trace);
        }
        assert_eq!(report.time_of("node 2 exits"), None);
    }
}

#[test]
fn min_isr_is_compared_with_the_target_replicas() {
    for (placement, is_refused) in [
        (Placement::Replace(BrokerId(1)), true),
        (Placement::Extend, false),
    ] {
        let mut reassign = Scenario::new(Command::Reassign(placement), &[4], &[2]);
        (reassign.cluster.brokers, reassign.cluster.empty_brokers) = (4, 1);
        reassign.cluster.is_old = true;
        reassign.cluster.defect = Some((BrokerId(4), BadChange::RaisesMinIsr));
        let report = simulate(0, |_| reassign);
        assert!(report.has_passed(), "{}\n{report}", report.trace.join("\n"));
        assert_eq!(report.time_of("klamm fails").is_some(), is_refused);
    }
}

#[test]
fn cut_link_to_a_broker_without_replicas_fails_no_trial() {
    let spec = ElectSpec {
        runs: 1,
        has_plan: true,
    };
    let mut elect = Scenario::new(Command::Elect(spec), &[3], &[3]);
    elect.cluster.returned = Some(BrokerId(3));

    // Only broker 4 cannot reach broker 3. It hosts nothing, as after its retirement.
    (elect.cluster.brokers, elect.cluster.empty_brokers) = (4, 1);
    elect.cluster.defect = Some((BrokerId(3), BadChange::CutsLink));

    assert_eq!(elect.pass(0).count(Admission("passed")), 1);
}

#[test]
fn broker_whose_address_times_out_is_elected_only_after_its_repair() {
    let spec = ElectSpec {
        runs: 1,
        has_plan: false,
    };
    let mut elect = Scenario::new(Command::Elect(spec), &[1], &[3]);
    elect.cluster.returned = Some(BrokerId(1));
    elect.inject(Fault::ClientCut, 1, Duration::ZERO, 3_600);

    let report = simulate(0, |_| elect);
    assert!(report.has_passed(), "{}\n{report}", report.trace.join("\n"));
    report.assert_order("klamm fails", "ends on node 1");
    report.assert_order("ends on node 1", "t0-0 (leader 1");
    assert_eq!(report.time_of("AlterPartitionReassignments"), None);
}

#[test]
fn roll_returns_the_leadership_of_a_broker_whose_address_has_always_timed_out() {
    let mut roll = Scenario::new(Command::Roll(RollSpec::GOOD), &[1], &[3]);
    roll.inject(Fault::ClientCut, 1, Duration::ZERO, 3_600);

    let report = roll.pass(0).since("node 1 exits");
    assert!(report.time_of("t0-0 (leader 1").is_some());
    assert_eq!(report.time_of("klamm fails"), None);
}
