//! Rolls whose circumstances are too rare for random seeds.

use std::time::Duration;

use klamm_protocol::BrokerId;

use crate::cluster::TICK;
use crate::fault::{BadChange, Fault};
use crate::report::Milestone;
use crate::scenario::{
    Access, Command, DeniedApi, LARGE_SCALE, Mistake, Restart, RollSpec, START, Scenario,
};
use crate::traffic::Traffic;
use crate::{Report, simulate};

const GOOD: RollSpec = RollSpec::GOOD;
const DEFAULT_SETTLE: Duration = Duration::from_secs(10);
const SHORT_LAG: Duration = Duration::from_secs(12);

/// A roll of `nodes`, with a busy topic for each replication factor. Broker 1 leads partition 0.
fn scenario(spec: RollSpec, nodes: &[i32], factors: &[usize]) -> Scenario {
    Scenario::new(Command::Roll(spec), nodes, factors)
}

#[test]
fn tunnel_hides_no_restart() {
    for denied in [None, Some(DeniedApi::DescribeBrokerConfigs)] {
        let spec = RollSpec {
            restart: Restart::Kill,
            parallel: 2,
            ..GOOD
        };
        let mut roll = scenario(spec, &[1, 2, 5], &[3]);
        roll.cluster.brokers = 6;
        (roll.cluster.access, roll.cluster.denied) = (Access::Tunnel, denied);
        for seed in 0..3 {
            roll.pass(seed);
        }
    }
}

#[test]
fn failed_trial_moves_back_before_the_isr_shrinks() {
    for (drain, scale) in [
        (false, 1),
        (true, 1),
        (false, LARGE_SCALE),
        (true, LARGE_SCALE),
    ] {
        let change = Some(BadChange::Isolates);
        let mut roll = scenario(
            RollSpec {
                change,
                drain,
                ..GOOD
            },
            &[1],
            &[3],
        );
        roll.scale = scale;
        (roll.cluster.max_lag, roll.cluster.listing_time) = (SHORT_LAG, Duration::from_secs(4));
        let report = roll.pass(0);
        let elected = report.time_of("t0-0 (leader 1").unwrap();
        let mut changes = report
            .trace
            .iter()
            .filter(|it| it.contains("t0-0 ("))
            .skip_while(|it| !it.contains("leader 1"));
        let replacement = changes.find(|it| !it.contains("leader 1")).unwrap();
        let outage = report.time_of(replacement).unwrap().abs_diff(elected);
        assert!(outage < SHORT_LAG * 2 / 3, "{outage:?}");
    }
}

#[test]
fn sole_follower_with_stale_metadata_fails_no_trial() {
    for fault in [Fault::ControllerCut, Fault::LateMetadata] {
        let mut roll = scenario(GOOD, &[1], &[2]);
        roll.cluster.max_lag = SHORT_LAG;
        let elected = roll.pass(0).time_of("t0-0 (leader 1").unwrap();
        roll.inject(fault, 2, elected + TICK, 20);
        roll.pass(0);
    }
}

#[test]
fn trial_prefers_several_followers() {
    for (factors, expected) in [([3, 2], "t0-0"), ([2, 3], "t1-0")] {
        let report = scenario(GOOD, &[1], &factors).pass(0).since("Restarted");
        let first = report
            .trace
            .iter()
            .find(|it| it.contains("-0 (leader 1"))
            .unwrap();
        assert!(first.contains(expected), "{first}");
    }
}

#[test]
fn eviction_during_a_followers_shutdown_is_no_crash() {
    let mut roll = scenario(GOOD, &[1, 2], &[3]);
    roll.cluster.is_old = true;
    let shrunk = roll.pass(0).time_of("t0-1 (leader 3").unwrap();
    for ticks in 0..3 {
        roll.faults.clear();
        roll.inject(Fault::FullSessionCache, 1, shrunk + ticks * TICK, 1);
        roll.pass(0);
    }
}

#[test]
fn broker_behind_a_rejecting_firewall_leads_again() {
    for drain in [false, true] {
        let mut roll = scenario(RollSpec { drain, ..GOOD }, &[1, 2], &[3]);
        roll.inject(Fault::ClosedPort, 1, Duration::ZERO, 3_600);
        roll.pass(0);
    }
}

#[test]
fn sole_broker_is_restarted() {
    // Without a topic, no leader epoch shows the restart.
    for factors in [&[1][..], &[]] {
        let mut roll = scenario(GOOD, &[1], factors);
        roll.cluster.brokers = 1;
        roll.pass(0);
    }
}

const ISOLATING: RollSpec = RollSpec {
    change: Some(BadChange::Isolates),
    ..GOOD
};

#[test]
fn refusing_broker_that_led_nothing_is_not_elected() {
    let mut roll = scenario(GOOD, &[1], &[3]);
    (
        roll.cluster.topics[0].partitions,
        roll.cluster.topics[0].is_imbalanced,
    ) = (1, true);
    roll.inject(Fault::ClosedPort, 1, Duration::ZERO, 3_600);
    let report = simulate(0, |_| roll);
    assert!(report.has_passed(), "{report}");
    // The fault ends only once the first run has failed.
    assert!(report.milestones.contains_key(&Milestone::Continuation));
}

#[test]
fn trial_fails_with_firewalled_followers() {
    // Without another reachable broker, only the loss of its leaderships shows a restart.
    let spec = RollSpec {
        drain: false,
        ..ISOLATING
    };
    let mut roll = scenario(spec, &[1], &[3]);
    for follower in [2, 3] {
        roll.inject(Fault::ClientCut, follower, Duration::ZERO, 3_600);
    }
    let report = roll.pass(0);
    let verdict = report.time_of("has committed no record");
    assert!(verdict.is_some(), "{:#?}", report.trace);
}

#[test]
fn failed_trial_drains_the_untested_brokers() {
    let mut roll = scenario(
        RollSpec {
            parallel: 2,
            spared_restarts: 1,
            ..ISOLATING
        },
        &[1, 2, 5],
        &[3],
    );
    (roll.cluster.brokers, roll.cluster.topics[0].partitions) = (6, 6);
    let report = roll.pass(0).since("Restarted(BrokerId(5))");
    report.assert_order("Draining({BrokerId(2), BrokerId(5)})", "--again");
}

#[test]
fn broker_without_partitions_leaves_the_idle_trial_to_the_next() {
    let settle = Duration::from_secs(10);
    let mut roll = scenario(
        RollSpec {
            settle,
            ..ISOLATING
        },
        &[1, 2],
        &[3],
    );
    roll.cluster.brokers = 4;
    let topic = &mut roll.cluster.topics[0];
    topic.partitions = 1;
    topic.first_broker = BrokerId(2);
    topic.traffic = Traffic::Idle;
    assert!(
        roll.pass(0)
            .time_of("no follower fetches from broker 2")
            .is_some()
    );
}

#[test]
fn settling_counts_towards_the_address_cache() {
    for (seconds, waits) in [(30, true), (61, false)] {
        let spec = RollSpec {
            restart: Restart::ReplacePod,
            settle: Duration::from_secs(seconds),
            ..GOOD
        };
        let report = scenario(spec, &[1], &[3]).pass(0);
        assert_eq!(report.time_of("AddressCache").is_some(), waits);
    }
}

#[test]
fn rerun_drains_the_leader_of_an_interrupted_trial_at_once() {
    for (factor, drain) in [(3, true), (2, true), (3, false), (2, false)] {
        let spec = RollSpec { drain, ..ISOLATING };
        interrupt_trial(scenario(spec, &[1], &[factor]));
    }
}

fn interrupt_trial(mut roll: Scenario) {
    let is_in_trial = |report: &Report| {
        let mut times = ["reason: Trial", "is killed", "Draining"].map(|it| report.time_of(it));
        times[2] = report.times_of("Draining").last();
        times.iter().all(Option::is_some) && times.is_sorted()
    };
    let mut reports = (1..20).map(|step| {
        roll.interruptions = vec![step * 100];
        roll.pass(0)
    });
    let report = reports.find(is_in_trial).unwrap().since("is killed");
    let [rerun, drain] = ["$ klamm roll", "Draining"].map(|it| report.time_of(it).unwrap());
    // Only one view may wait the ten seconds for the followers.
    let delay = drain.abs_diff(rerun);
    assert!(delay < Duration::from_secs(15), "{delay:?}");
}

#[test]
fn revert_of_a_down_broker_waits_for_the_address_cache() {
    for change in [BadChange::FailsToStart, BadChange::CrashesAsLeader] {
        let spec = RollSpec {
            restart: Restart::ReplacePod,
            change: Some(change),
            settle: DEFAULT_SETTLE,
            ..GOOD
        };
        let report = scenario(spec, &[1], &[3]).pass(0).since("--again");
        assert!(report.time_of("AddressCache").is_some(), "{change:?}");
    }
}

#[test]
fn revert_keeps_the_working_host() {
    let change = Some(BadChange::AdvertisesWrongHost);
    let report = scenario(RollSpec { change, ..GOOD }, &[1], &[3]).pass(0);
    assert!(report.milestones.contains_key(&Milestone::Revert));
}

#[test]
fn rerun_neither_finishes_nor_elects_an_isolated_leader() {
    let spec = RollSpec {
        mistake: Some(Mistake::Continues),
        settle: DEFAULT_SETTLE,
        ..ISOLATING
    };
    for partitions in [3, 6] {
        let mut roll = scenario(spec, &[1], &[3]);
        let topic = &mut roll.cluster.topics[0];
        topic.partitions = partitions;
        topic.traffic = Traffic::Idle;
        let report = roll.pass(0).since("klamm fails");
        for event in ["reason: Trial", "klamm succeeds"] {
            report.assert_order("--again", event);
        }
    }
}

#[test]
fn revert_of_the_last_in_sync_replica_offers_the_exclusion() {
    let spec = RollSpec {
        settle: DEFAULT_SETTLE,
        ..ISOLATING
    };
    for factor in [3, 2] {
        let mut roll = scenario(spec, &[1], &[factor]);
        let topic = &mut roll.cluster.topics[0];
        topic.min_isr = 1;
        topic.traffic = Traffic::Idle;

        let report = roll.pass(0).since("--again");
        let wait = report.time_of("reason: NoSuccessor");
        assert!(wait.is_some(), "{:#?}", report.trace);
    }
}

#[test]
fn isolated_brokers_are_drained_after_a_rebalance() {
    for (restart, wait) in [
        (Restart::Graceful, "Settling"),
        (Restart::ReplacePod, "AddressCache"),
    ] {
        let spec = RollSpec {
            restart,
            parallel: 2,
            spared_restarts: 1,
            settle: DEFAULT_SETTLE,
            // A drain would keep the rebalancer from electing the brokers.
            drain: false,
            ..ISOLATING
        };
        let mut roll = scenario(spec, &[1, 2, 5], &[3]);
        (roll.cluster.brokers, roll.cluster.topics[0].partitions) = (6, 6);
        let restarted = roll.pass(0).since("Restarted(BrokerId(2))");
        let waiting = restarted.time_of(wait).unwrap();
        roll.inject(Fault::Rebalance, 1, waiting + TICK, 1);
        let report = roll.pass(0).since("Rebalance ends");
        for failover in ["t0-1 (leader 3", "t0-4 (leader 6"] {
            let outage = report.time_of(failover).unwrap().abs_diff(waiting);
            assert!(
                outage < roll.cluster.max_lag,
                "{wait}: {failover} after {outage:?}"
            );
        }
    }
}

#[test]
fn trial_is_repeated_if_its_topic_is_deleted() {
    let spec = RollSpec {
        settle: DEFAULT_SETTLE,
        ..ISOLATING
    };
    for scale in [1, LARGE_SCALE] {
        // The trial prefers the temporary topic, which has more followers.
        let mut roll = Scenario {
            scale,
            ..scenario(spec, &[1], &[2])
        };
        roll.inject(Fault::TemporaryTopic, 1, START / 2, 3_600);
        let testing = roll.pass(0).time_of("followers fetch temporary").unwrap();
        roll.faults[0].period.end = testing + TICK;
        assert!(
            roll.pass(0)
                .time_of("t0-0 has committed no record")
                .is_some()
        );
    }
}

#[test]
fn trial_does_not_pass_on_another_broker() {
    let change = Some(BadChange::AdvertisesWrongHost);
    let mut roll = scenario(RollSpec { change, ..GOOD }, &[1], &[3]);
    roll.cluster.denied = Some(DeniedApi::DescribeBrokerConfigs);
    let report = roll.pass(0);
    assert!(report.time_of("as the leader of t0-0").is_some());
    report.assert_order("--again", "klamm succeeds");
}

#[test]
fn closed_controller_port_stops_the_roll() {
    let change = Some(BadChange::ClosesControllerPort);
    for (is_combined, voters) in [(true, [1, 2]), (false, [4, 5])] {
        let mut roll = scenario(RollSpec { change, ..GOOD }, &voters, &[3]);
        roll.cluster.is_combined = is_combined;
        let report = roll.pass(0);
        report.assert_order("--again", "Finished");
    }
}

#[test]
fn unreachable_voter_is_named_before_another_stops() {
    for (cut, is_named) in [(&[5][..], true), (&[5, 6], true), (&[4, 5, 6], false)] {
        let mut roll = scenario(GOOD, &[4], &[3]);
        for &voter in cut {
            roll.inject(Fault::ClientCut, voter, Duration::ZERO, 3_600);
        }
        assert_eq!(
            roll.pass(0).time_of("controller 5 can vote").is_some(),
            is_named
        );
    }
}

#[test]
fn broker_that_freezes_after_a_check_delays_the_stop() {
    for (drain, event, ticks) in [(false, "Restarting", 0..6), (true, "Draining", 4..12)] {
        let mut roll = scenario(RollSpec { drain, ..GOOD }, &[1], &[3]);
        // Each request then has a tick of its own.
        roll.cluster.round_trip = TICK;
        let checked = roll.pass(0).time_of(event).unwrap();
        for ticks in ticks {
            roll.faults.clear();
            roll.inject(Fault::Pause, 2, checked - ticks * TICK, 20);
            roll.pass(0);
        }
    }
}

#[test]
fn revert_repairs_several_cut_links() {
    // The short trial of an idle partition lets the change reach both brokers.
    let spec = RollSpec {
        change: Some(BadChange::CutsLink),
        ..GOOD
    };
    let mut roll = scenario(spec, &[1, 2], &[3, 3]);
    for topic in &mut roll.cluster.topics {
        topic.traffic = Traffic::Idle;
    }
    assert!(roll.pass(0).count(Milestone::Exclusion) > 0);
}

#[test]
fn rerun_does_not_finish_a_leader_that_has_lost_one_follower() {
    let spec = RollSpec {
        change: Some(BadChange::CutsLink),
        mistake: Some(Mistake::Continues),
        settle: DEFAULT_SETTLE,
        ..GOOD
    };
    let mut roll = scenario(spec, &[1], &[3]);
    roll.cluster.max_lag = SHORT_LAG;
    roll.cluster.topics[0].traffic = Traffic::Idle;
    let report = roll.pass(0);
    report.assert_order("--again", "klamm succeeds");
}

#[test]
fn failed_broker_is_drained_while_it_is_down() {
    let change = Some(BadChange::FailsToStart);
    let report = scenario(RollSpec { change, ..GOOD }, &[1], &[3]).pass(0);
    let demoted = report.time_of("t0-0 (leader 2, replicas [2, 3, 1]");
    assert!(demoted.unwrap() <= report.time_of("klamm fails").unwrap());
}

#[test]
fn listener_of_a_recovered_voter_is_compared() {
    let change = Some(BadChange::ClosesControllerPort);
    let mut roll = scenario(RollSpec { change, ..GOOD }, &[2], &[3]);
    roll.cluster.is_combined = true;
    roll.inject(Fault::Crash, 2, START - Duration::from_secs(15), 20);
    let report = roll.pass(0);
    assert_eq!(report.time_of("could not connect to it before"), None);
    assert!(report.time_of("klamm has drained broker 2").is_some());
}
