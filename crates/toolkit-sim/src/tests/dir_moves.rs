//! Moves between the log directories of a broker. The checker fails a run in which a disk fills.

use std::time::Duration;

use klamm_protocol::BrokerId;

use crate::cluster::DELETION_DELAY;
use crate::fault::Fault;
use crate::report::Report;
use crate::scenario::{Command, DiskSpec, LARGE_SCALE, Placement, Reaction, START, Scenario};
use crate::simulate;
use crate::steps::StepKind;

const MB: u64 = 1_000_000;
const MOVE: &str = "broker 1 moves";
const RESTART: &str = "the operator restarts the broker";
const CANCELLATION: &str = "broker 1 cancels the move";

/// Moves one replica, which takes 20 s at the throttle.
fn slow_move(change: impl FnOnce(&mut DiskSpec)) -> Scenario {
    let mut scenario = Scenario::moving_dirs();
    scenario.cluster.topics[0].partitions = 1;
    let disks = scenario.cluster.disks.as_mut().unwrap();
    disks.throttle = Some(13 * MB);
    change(disks);
    scenario
}

fn run(scenario: &Scenario) -> Report {
    let report = simulate(0, |_| scenario.clone());
    assert!(report.has_passed(), "{}\n{report}", report.trace.join("\n"));
    report
}

#[test]
fn slow_moves_run_one_at_a_time_and_the_run_awaits_the_deletion() {
    for scale in [1, LARGE_SCALE] {
        let mut scenario = slow_move(|_| {});
        scenario.cluster.topics[0].partitions = 2;
        scenario.scale = scale;
        let report = scenario.pass(0);

        let moves: Vec<_> = report.times_of(MOVE).collect();
        assert_eq!(moves.len(), 4, "{}", report.trace.join("\n"));
        assert!(moves[1] > moves[0] + Duration::from_secs(15));
        assert!(report.time_of("klamm succeeds").unwrap() > moves[1] + DELETION_DELAY);
    }
}

#[test]
fn move_that_would_fill_either_disk_starts_only_with_the_printed_throttle() {
    for capacities in [[260 * MB, 3_000 * MB], [3_000 * MB, 260 * MB]] {
        let scenario = slow_move(|disks| {
            (disks.capacities, disks.throttle) = (capacities, Some(7 * MB));
        });
        let report = scenario.pass(0);
        report.assert_order("the operator adds --throttle", MOVE);
        assert_eq!(report.time_of(CANCELLATION), None);
    }
}

#[test]
fn move_is_cancelled_once_other_files_take_its_space() {
    let scenario = slow_move(|disks| {
        disks.other_files = Some((START + Duration::from_secs(8), 2_850 * MB));
    });
    run(&scenario).assert_order(CANCELLATION, "klamm fails");
}

#[test]
fn ctrl_c_cancels_a_move_out_of_a_cordoned_directory() {
    for reaction in [Reaction::Continue, Reaction::Undo] {
        let mut scenario = slow_move(|disks| {
            disks.is_first_cordoned = true;
            disks.ctrl_c_after = Some(Duration::from_secs(10));
        });
        scenario.reaction = reaction;
        run(&scenario).assert_order("Ctrl-C", CANCELLATION);
    }
}

#[test]
fn kill_at_any_change_leaves_nothing_behind() {
    let base = slow_move(|disks| {
        disks.is_first_cordoned = true;
        disks.ctrl_c_after = Some(Duration::from_secs(10));
    });
    let listing = Scenario {
        fatal_step: Some(usize::MAX),
        ..base.clone()
    };

    // The first run's changes include the cancellation, with its lifted cordon.
    let steps = run(&listing).steps;
    let first_run = steps[1..]
        .iter()
        .take_while(|it| it.kind != StepKind::Start);
    for (index, _) in (1..)
        .zip(first_run)
        .filter(|(_, it)| it.kind != StepKind::Save)
    {
        for reaction in [Reaction::Continue, Reaction::Undo, Reaction::Revert] {
            run(&Scenario {
                fatal_step: Some(index),
                reaction,
                ..base.clone()
            });
        }
    }
}

#[test]
fn move_continues_through_a_restart() {
    let mut scenario = slow_move(|_| {});
    scenario.inject(Fault::Crash, 1, START + Duration::from_secs(10), 20);
    let report = scenario.pass(0);
    assert_eq!(report.times_of(MOVE).count(), 2);
}

#[test]
fn foreign_move_is_cancelled_before_its_replica_is_removed() {
    for pace in [true, false] {
        let command = Command::Reassign(Placement::Replace(BrokerId(1)));
        let mut replace = Scenario::new(command, &[4], &[3]);
        replace.pace = pace;
        replace.cluster.add_empty_broker();
        replace.cluster.disks = Some(DiskSpec {
            foreign_moves_at: Some(START + Duration::from_secs(2)),
            ..DiskSpec::new(BrokerId(1))
        });
        assert_eq!(replace.pass(0).times_of(CANCELLATION).count(), 3);
    }
}

#[test]
fn topic_that_is_deleted_during_its_move_needs_a_restart() {
    for (seconds, is_named) in [(10, true), (40, false)] {
        let mut scenario = slow_move(|_| {});
        scenario.inject(
            Fault::TopicDeletion,
            1,
            START + Duration::from_secs(seconds),
            1,
        );
        assert_eq!(run(&scenario).time_of(RESTART).is_some(), is_named);
    }
}

#[test]
fn failover_during_a_move_needs_a_restart_only_on_an_old_broker() {
    for is_old in [false, true] {
        let mut scenario = slow_move(|_| {});
        scenario.cluster.is_old = is_old;
        assert_eq!(run(&scenario).time_of(RESTART), None);

        scenario.inject(Fault::Crash, 1, START + Duration::from_secs(10), 20);
        assert_eq!(run(&scenario).time_of(RESTART).is_some(), is_old);
    }
}

#[test]
fn move_succeeds_while_a_peer_is_down() {
    let mut scenario = slow_move(|_| {});
    scenario.inject(Fault::Crash, 3, START + Duration::from_secs(5), 100);
    assert_eq!(run(&scenario).time_of("klamm fails"), None);
}
