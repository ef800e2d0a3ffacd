//! One rule each, in a cluster of three brokers. The fault is on broker 0.

use klamm_guard::{Action, Event, Fault, Refusal, Resumption, Settings};

use crate::host::Progress;
use crate::world::World;
use crate::{NEVER, ms, secs};

fn cluster(configure: impl Fn(&mut Settings)) -> World {
    World::new(0, 3, configure)
}

/// A cluster whose broker 0 is paused and fenced, because its first directory hangs.
fn paused(prepare: impl FnOnce(&mut World)) -> World {
    let mut world = cluster(|_| {});
    prepare(&mut world);
    world.hosts[0].hung_until[0] = NEVER;
    world.run(secs(5));
    assert!(world.hosts[0].decision.pause && world.is_fenced(0));
    world
}

/// What would prevent a failover of broker 0 after an exit, a freeze and a hung disk.
fn obstacles(world: &World) -> [Vec<Refusal>; 3] {
    let host = &world.hosts[0];
    Fault::ALL.map(|fault| host.guard.obstacles(fault, &host.seen, |_| true))
}

fn combined(nodes: usize) -> World {
    World::new(0, nodes, |settings| settings.is_controller = true)
}

fn min_isr(partition: &str, healthy: usize, needed: usize) -> Refusal {
    Refusal::MinIsr {
        partition: partition.to_owned(),
        healthy,
        needed,
    }
}

#[test]
fn guard_does_not_fence_a_restarted_broker_that_crashes_before_it_registers() {
    let mut world = cluster(|_| {});
    world.restart(0);
    world.run(secs(2));
    world.hosts[0].has_exited = true;
    world.run(secs(2));
    assert_eq!(world.actions(0), []);
    assert!(world.hosts[0].decision.is_finished);
}

#[test]
fn guard_never_fences_a_broker_registered_from_another_host() {
    let mut world = cluster(|_| {});
    world.controller.brokers[0].epoch += 1;
    world.controller.brokers[0].is_on_another_host = true;
    world.run(secs(2));
    assert_eq!(world.hosts[0].events.last(), Some(&Event::Disarmed));
    world.restart_guard(0);
    world.run(secs(2));
    assert_eq!(world.hosts[0].guard.epoch(), None);
}

#[test]
fn guard_neither_fences_nor_pauses_a_broker_in_controlled_shutdown() {
    for fault in Fault::ALL {
        let mut world = cluster(|_| {});
        world.controller.brokers[0].is_shutting_down = true;
        match fault {
            Fault::Exit => world.hosts[0].has_exited = true,
            Fault::Freeze => world.hosts[0].frozen_until = NEVER,
            Fault::HungDisk => world.hosts[0].hung_until[0] = NEVER,
        }
        world.run(secs(6));
        assert_eq!(world.actions(0), []);
        assert_eq!(world.refusals(0), [Refusal::ShuttingDown]);
    }
}

#[test]
fn exited_broker_is_fenced_after_a_controller_failover() {
    let mut world = cluster(|_| {});
    world.controller.fail(world.now, secs(5));
    world.hosts[0].has_exited = true;
    world.run(ms(5500));
    assert_eq!(world.refusals(0), [Refusal::StaleMetadata]);
    assert!(world.is_fenced(0));
}

#[test]
fn guard_does_not_fence_an_exited_broker_if_it_detects_the_exit_too_late() {
    let mut world = cluster(|_| {});
    world.hosts[0].guard_stalled_until = world.now + secs(4);
    world.hosts[0].has_exited = true;
    world.run(secs(5));
    assert_eq!(world.refusals(0), [Refusal::TooLate]);
    assert_eq!(world.actions(0), []);
}

#[test]
fn exited_broker_is_not_fenced_if_that_could_cause_an_unclean_election() {
    let mut world = cluster(|_| {});
    world.hosts[1].hung_until[1] = NEVER;
    world.controller.add_partition(&[0, 1], 1);
    world.controller.partitions[3].isr = vec![0];
    world.hosts[0].has_exited = true;
    world.run(secs(2));
    assert_eq!(
        world.refusals(0),
        [Refusal::UncleanElection("t-3".to_owned())]
    );
    assert!(!world.is_fenced(0));
}

#[test]
fn guard_waits_for_session_expiry_to_disconnect_a_frozen_broker_needed_for_min_isr() {
    let mut world = cluster(|_| {});
    world.hosts[0].frozen_until = NEVER;
    world.hosts[1].frozen_until = NEVER;
    world.run(secs(6));
    assert_eq!(world.refusals(0), [min_isr("t-0", 1, 2)]);
    assert_eq!(world.actions(0), []);
    world.run(secs(4));
    assert_eq!(world.actions(0), [Action::Reset]);
}

#[test]
fn guard_does_not_fence_a_frozen_broker_if_it_cannot_reset_its_tcp_connections() {
    let mut world = cluster(|_| {});
    world.hosts[0].seen.process.reset_error = Some("denied".to_owned());
    world.hosts[0].frozen_until = NEVER;
    world.run(secs(6));
    assert_eq!(
        world.refusals(0),
        [Refusal::CannotReset("denied".to_owned())]
    );
    world.hosts[0].has_exited = true;
    world.run(ms(500));
    assert_eq!(world.actions(0), [Action::Fence]);
}

#[test]
fn guard_does_not_fence_or_disconnect_a_frozen_broker_during_a_controller_outage() {
    let mut world = cluster(|_| {});
    world.controller.fail(world.now, secs(60));
    world.hosts[0].frozen_until = NEVER;
    world.run(secs(20));
    assert_eq!(world.refusals(0), [Refusal::StaleMetadata]);
    assert_eq!(world.actions(0), []);
}

#[test]
fn voter_is_not_paused_if_the_quorum_needs_it() {
    // The failed voters share no partition with broker 0.
    let mut world = combined(5);
    world.controller.partitions.truncate(1);
    world.shares_metadata_disk = false;
    (world.hosts[3].has_exited, world.hosts[4].has_exited) = (true, true);
    world.hosts[0].hung_until = [NEVER; 2];
    world.run(secs(10));
    assert_eq!(world.refusals(0), [Refusal::NoMajority]);
    assert_eq!(world.actions(0), []);
    assert!(
        obstacles(&world)
            .iter()
            .all(|it| *it == [Refusal::NoMajority])
    );
}

#[test]
fn fenced_voter_is_resumed_without_a_majority() {
    let mut world = combined(3);
    world.shares_metadata_disk = false;
    world.hosts[0].hung_until = [NEVER; 2];
    world.run(secs(20));
    assert!(world.hosts[0].decision.pause && world.is_fenced(0));
    world.hosts[1].has_exited = true;
    world.run(ms(5100));
    assert_eq!(
        world.resumptions(0),
        [Resumption::Refused(Refusal::NoMajority)]
    );
    world.run(secs(20));
    assert_eq!(world.actions(0), Action::ALL);
}

#[test]
fn paused_active_controller_waits_for_its_successor() {
    for (election, expected) in [(3, &Action::ALL[..]), (6, &[Action::Pause; 2])] {
        let mut world = combined(3);
        world.shares_metadata_disk = false;
        world.hosts[0].hung_until = [NEVER; 2];
        world.hosts[0].seen.quorum.leader = Some(world.hosts[0].settings.broker);
        while world.now < secs(60) {
            let was_paused = world.hosts[0].decision.pause;
            world.run(ms(50));
            if world.hosts[0].decision.pause && !was_paused {
                world.controller.fail(world.now, secs(election));
            }
        }
        assert_eq!(world.actions(0), expected);
        assert_eq!(obstacles(&world)[2] == [Refusal::PauseLimit], election > 5);
    }
}

#[test]
fn hung_device_is_only_reported_until_it_blocks_the_broker() {
    let mut world = cluster(|_| {});
    world.shares_metadata_disk = false;
    world.hosts[0].buffers_appends = true;
    world.hosts[0].hung_until = [NEVER; 2];
    world.run(secs(20));
    assert_eq!(world.hosts[0].decision.fault, Some(Fault::HungDisk));
    assert_eq!(world.refusals(0), [Refusal::NotBlocked]);
    assert_eq!(world.actions(0), []);
    world.hosts[0].metadata_stalled_until = NEVER;
    world.run(secs(5));
    assert_eq!(world.actions(0), Action::ALL);
}

#[test]
fn stalled_voter_is_paused_only_after_a_change() {
    let changes: [fn(&mut World); 2] = [
        |world| world.controller.add_partition(&[0, 1, 2], 0),
        |world| world.controller.fail(world.now, ms(100)),
    ];
    for change in changes {
        let mut world = combined(3);
        world.hosts[0].buffers_appends = true;
        world.hosts[0].hung_until = [NEVER; 2];
        world.run(secs(10));
        world.restart_guard(0);
        world.run(secs(10));
        assert_eq!(world.hosts[0].decision.fault, Some(Fault::HungDisk));
        assert_eq!(world.actions(0), []);
        change(&mut world);
        world.run(secs(2));
        assert_eq!(world.actions(0), Action::ALL);
    }
}

#[test]
fn reported_change_may_still_block_a_voter() {
    // The broker loads the change alone, or together with later no-op records.
    for delay in [ms(0), secs(1)] {
        let mut world = combined(3);
        world.controller.changed_at = world.now + ms(500);
        world.hosts[0].metadata_stalled_until = world.controller.changed_at + delay;
        world.run(ms(500) + delay);
        world.hosts[0].buffers_appends = true;
        world.hosts[0].hung_until = [NEVER; 2];
        world.run(secs(5));
        assert_eq!(world.actions(0), Action::ALL, "{delay:?}");
    }
}

#[test]
fn unresponsive_voter_needs_no_change() {
    let mut world = combined(3);
    world.hosts[0].buffers_appends = true;
    world.hosts[0].hung_until = [NEVER; 2];
    world.run(secs(5));
    world.hosts[0].overloaded_until = NEVER;
    world.run(secs(2));
    assert_eq!(world.actions(0), []);
    world.run(secs(3));
    assert_eq!(world.actions(0), Action::ALL);
}

#[test]
fn fenced_broker_is_reset_despite_a_pause_error() {
    let mut world = cluster(|_| {});
    world.hosts[0].seen.process.pause_error = Some("denied".into());
    world.hosts[0].hung_until = [NEVER; 2];
    world.controller.brokers[0].heard_at = secs(3600);
    world.controller.fence(0);
    world.run(secs(10));
    assert_eq!(world.actions(0), [Action::Reset]);
    assert!(world.hosts[0].decision.reset);
}

#[test]
fn pause_error_prevents_only_a_pause() {
    let mut world = cluster(|_| {});
    world.hosts[0].seen.process.pause_error = Some("denied".into());
    world.hosts[0].hung_until = [NEVER; 2];
    world.run(secs(10));
    assert_eq!(world.refusals(0), [Refusal::CannotPause("denied".into())]);
    world.hosts[0].has_exited = true;
    world.run(secs(1));
    assert_eq!(world.actions(0), [Action::Fence]);
}

#[test]
fn stalled_metadata_on_a_slow_device_is_no_fault() {
    let mut world = cluster(|_| {});
    world.hosts[0].slow_disk = (NEVER, Progress::Device);
    world.hosts[0].metadata_stalled_until = NEVER;
    world.run(secs(20));
    assert_eq!(world.hosts[0].decision.fault, None);
}

#[test]
fn hung_broker_that_missed_its_fencing_is_reset() {
    let mut world = cluster(|_| {});
    world.hosts[0].hung_until = [NEVER; 2];
    // Its heartbeats go to a controller that is no longer active.
    world.controller.brokers[0].heard_at = secs(3600);
    world.controller.fence(0);
    world.run(secs(60));
    assert_eq!(world.actions(0), [Action::Reset]);
    assert!(world.hosts[0].decision.reset);
}

#[test]
fn topic_that_needs_every_replica_does_not_veto_a_failover() {
    for (fault, directory, is_in_sync, fails_over) in [
        (Fault::Freeze, 0, true, true),
        (Fault::HungDisk, 0, true, true),
        (Fault::HungDisk, 1, true, false),
        (Fault::Freeze, 0, false, false),
        (Fault::HungDisk, 0, false, false),
    ] {
        let mut world = World::new(0, 4, |_| {});
        world.controller.partitions.truncate(1);
        world.controller.add_partition(&[0, 3], directory);
        world.hosts[3].has_exited = !is_in_sync;
        match fault {
            Fault::Freeze => world.hosts[0].frozen_until = NEVER,
            _ => world.hosts[0].hung_until[0] = NEVER,
        }
        world.run(secs(6));
        assert_eq!(world.is_fenced(0), fails_over, "{fault:?} {directory}");
    }
}

#[test]
fn topic_that_needs_every_replica_vetoes_without_elr() {
    let mut world = cluster(|_| {});
    world.controller.has_elr = false;
    world.controller.add_partition(&[0, 1], 0);
    world.hosts[0].hung_until = [NEVER; 2];
    world.run(secs(6));
    assert_eq!(world.refusals(0), [min_isr("t-3", 1, 2)]);
    assert_eq!(obstacles(&world)[1], [min_isr("t-3", 1, 2)]);
    let host = &world.hosts[0];
    assert_eq!(host.guard.dependent_topics(&host.seen), ["t"]);
}

#[test]
fn every_obstacle_is_listed() {
    let mut world = cluster(|_| {});
    let seen = &mut world.hosts[0].seen;
    seen.directories.pop();
    seen.process.reset_error = Some("denied".into());
    seen.process.pause_error = Some("denied".into());
    let reset = Refusal::CannotReset("denied".into());
    let pause = Refusal::CannotPause("denied".into());
    let unprobed = Refusal::UnprobedDirectory {
        registered: 2,
        probed: 1,
    };
    assert_eq!(
        obstacles(&world),
        [vec![], vec![reset.clone()], vec![reset, pause, unprobed]]
    );
}

#[test]
fn guard_does_not_pause_a_broker_with_a_single_replica_partition_on_a_healthy_disk() {
    paused(|world| world.controller.add_partition(&[0], 0));

    let mut world = cluster(|_| {});
    world.controller.add_partition(&[0], 1);
    world.hosts[0].hung_until[0] = NEVER;
    world.run(secs(10));
    assert_eq!(world.refusals(0), [min_isr("t-3", 0, 1)]);
    assert_eq!(world.actions(0), []);
    assert_eq!(
        obstacles(&world),
        [vec![], vec![], vec![min_isr("t-3", 0, 1)]]
    );
}

#[test]
fn guard_resumes_a_paused_broker_if_its_replica_on_a_healthy_disk_is_needed_for_min_isr() {
    for (directory, expected) in [
        (0, vec![]),
        (1, vec![Resumption::Refused(min_isr("t-3", 1, 2))]),
    ] {
        let mut world = paused(|world| world.controller.add_partition(&[0, 1, 2], directory));
        world.hosts[1].has_exited = true;
        world.run(secs(20));
        assert_eq!(world.resumptions(0), expected);
        assert_eq!(world.actions(0), Action::ALL);
    }
}

#[test]
fn broker_resumed_by_the_operator_is_not_paused_again_for_the_same_fault() {
    for sends_sigterm in [true, false] {
        let mut world = paused(|_| {});
        match sends_sigterm {
            true => world.hosts[0].has_pending_sigterm = true,
            false => world.hosts[0].paused_until = world.now,
        }
        world.run(secs(20));
        assert_eq!(
            world.resumptions(0),
            [Resumption::Refused(Refusal::Overridden)]
        );
        assert_eq!(world.actions(0), Action::ALL);
    }
}

#[test]
fn long_controller_outage_makes_the_guard_resume_a_paused_broker_that_has_a_healthy_disk() {
    for (outage, works, is_resumed) in [(3, true, false), (60, true, true), (60, false, false)] {
        let mut world =
            paused(|world| world.hosts[0].hung_until[1] = if works { secs(0) } else { NEVER });
        world.controller.fail(world.now, secs(outage));
        world.run(secs(6));
        let expected = Vec::from_iter(is_resumed.then_some(Resumption::Unconfirmed));
        assert_eq!(world.resumptions(0), expected);
    }
}

#[test]
fn guard_keeps_resetting_the_connections_of_a_resumed_broker_until_its_disk_recovers() {
    for is_resumed_for_min_isr in [false, true] {
        let mut world = paused(|world| world.controller.add_partition(&[0, 1, 2], 1));
        match is_resumed_for_min_isr {
            true => world.hosts[1].has_exited = true,
            false => world.hosts[0].paused_until = world.now,
        }
        world.run(secs(10));
        assert!(world.hosts[0].decision.reset && !world.hosts[0].decision.pause);
        world.hosts[0].hung_until[0] = world.now;
        // The broker must also report the controller's next record.
        world.run(ms(600));
        assert!(!world.hosts[0].decision.reset);
    }
}

#[test]
fn connection_resets_continue_until_the_broker_applies_its_fencing_record() {
    let mut world = paused(|_| {});
    world.hosts[0].hung_until[0] = world.now;
    world.hosts[0].appended_at = world.now;
    world.hosts[0].metadata_stalled_until = world.now + secs(11);
    world.run(secs(10));
    assert!(world.hosts[0].decision.reset);
    world.run(secs(2));
    assert!(!world.hosts[0].decision.reset);
}

#[test]
fn resets_without_proof_end_30_s_after_the_fault() {
    let hindrances: [fn(&mut World); 2] = [
        |world| world.controller.fail(world.now, secs(60)),
        |world| world.hosts[0].rejects_probe_until = NEVER,
    ];
    for hinder in hindrances {
        let mut world = paused(|_| {});
        world.run(secs(40));
        world.hosts[0].hung_until[0] = world.now;
        world.hosts[0].metadata_stalled_until = NEVER;
        world.hosts[0].appended_at = world.now;
        hinder(&mut world);
        world.run(secs(29));
        assert!(world.hosts[0].decision.reset);
        world.run(secs(2));
        assert!(!world.hosts[0].decision.reset);
    }
}

#[test]
fn frozen_broker_with_stale_metadata_stays_reset() {
    let mut world = cluster(|_| {});
    world.hosts[0].metadata_stalled_until = NEVER;
    world.run(secs(5));
    world.hosts[0].frozen_until = world.now + secs(6);
    world.run(secs(60));
    assert_eq!(world.actions(0), [Action::Reset, Action::Fence]);
    assert!(world.hosts[0].decision.reset);
}

#[test]
fn peer_that_stalled_while_the_guard_had_no_metadata_does_not_count_as_healthy() {
    let mut world = cluster(|_| {});
    world.controller.fail(world.now, secs(10));
    world.hosts[1].metadata_stalled_until = NEVER;
    world.hosts[0].frozen_until = NEVER;
    world.run(secs(14));
    assert_eq!(world.actions(0), []);
    assert!(world.refusals(0).contains(&min_isr("t-0", 1, 2)));
}

#[test]
fn exited_broker_is_not_fenced_if_the_other_isr_member_is_unresponsive() {
    let mut world = cluster(|_| {});
    world.controller.add_partition(&[0, 1], 0);
    (
        world.hosts[1].frozen_until,
        world.hosts[1].guard_stalled_until,
    ) = (NEVER, NEVER);
    world.run(secs(4));
    world.hosts[0].has_exited = true;
    world.run(secs(15));
    assert_eq!(world.refusals(0)[0], min_isr("t-3", 0, 1));
    assert_eq!(world.controller.partitions[3].isr, [0]);
}

#[test]
fn guard_does_not_fence_a_broker_unresponsive_for_at_most_one_heartbeat_interval() {
    let mut world = cluster(|settings| settings.timeout = secs(1));
    world.hosts[0].overloaded_until = NEVER;
    for _ in 0..5 {
        world.hosts[0].frozen_until = world.now + secs(2);
        world.run(secs(2));
    }
    assert_eq!(world.actions(0), []);
}

#[test]
fn guard_does_not_reset_an_overloaded_broker_whose_freeze_ended_before_the_last_sample() {
    for freeze in (6_000..7_000).step_by(50).map(ms) {
        let mut world = cluster(|_| {});
        world.hosts[0].frozen_until = world.now + freeze;
        world.hosts[0].overloaded_until = NEVER;

        // The guard cannot act until the controller returns.
        world.controller.fail(world.now, freeze + ms(450));
        world.run(secs(12));
        assert_eq!(world.refusals(0), [Refusal::StaleMetadata], "{freeze:?}");
        assert_eq!(world.actions(0), [], "{freeze:?}");
    }
}

#[test]
fn guard_sends_at_most_two_want_fence_heartbeats_per_broker_failure() {
    let mut world = paused(|_| {});
    for _ in 0..3 {
        world.hosts[0].guard_stalled_until = world.now + secs(1);
        world.run(secs(10));
    }
    assert_eq!(
        world.resumptions(0),
        [Resumption::LeaseExpired, Resumption::LeaseExpired]
    );
    assert_eq!(world.hosts[0].heartbeats, 2);
    assert!(world.refusals(0).contains(&Refusal::HeartbeatLimit));
}

#[test]
fn guard_in_dry_run_mode_reports_each_action_once_without_performing_it() {
    let mut world = cluster(|settings| settings.dry_run = true);
    world.hosts[0].hung_until[0] = NEVER;
    world.run(secs(20));
    assert_eq!(world.actions(0), Action::ALL);
    assert!(!world.is_fenced(0));
}
