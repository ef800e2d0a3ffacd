//! The steps that end an outage. Broker 1 leads `t-0` and `t-1`, and broker 2 leads `t-2`.

use klamm_plan::advice::{
    Action, Condition, Effect, MinIsrChange, Shutdown, Situation, Step, Suspect,
};
use klamm_plan::policy::Overrides;
use klamm_plan::{
    Assessment, BrokerState, BrokerStatus, Cause, Controllers, LogDir, Quorum, StalledLink, View,
};
use klamm_protocol::ErrorCode;

use super::*;

const LEADER: BrokerId = BrokerId(1);

type Case = (&'static str, fn(&mut View), Option<Action>);

fn in_situation<T>(view: &View, unfiltered: &View, judge: fn(Situation<'_>) -> T) -> T {
    judge(Situation {
        view,
        unfiltered,
        problems: &view.check_health().problems,
        stop: &[],
        profiles: &Default::default(),
    })
}

fn steps_of(view: &View, unfiltered: &View) -> Vec<Step> {
    in_situation(view, unfiltered, klamm_plan::advice::steps)
}

fn actions(view: &View) -> Vec<Action> {
    let steps = steps_of(view, view);
    steps.into_iter().map(|step| step.action).collect()
}

/// Returns the first action that takes partitions from broker 1, or that refuses to.
fn cure(view: &View) -> Option<Action> {
    let is_cure = |step: &Step| match step.action {
        Action::BypassLinks(_) | Action::MoveCoordinators(_) => true,
        Action::Repair(_) => false,
        _ => step.nodes.contains(&LEADER),
    };

    let step = steps_of(view, view).into_iter().find(is_cure)?;
    Some(step.action)
}

fn healthy_view() -> View {
    let mut view = View::new(cluster(3, &[&[1, 2, 3], &[1, 3, 2], &[2, 1, 3]]));
    view.cluster.topics.get_mut("t").unwrap().min_isr = 2;
    view
}

fn partition(view: &mut View, index: i32) -> &mut Partition {
    view.cluster.partition_mut("t", index).unwrap()
}

fn broker(view: &mut View, id: i32) -> &mut BrokerState {
    view.brokers.get_mut(&BrokerId(id)).unwrap()
}

fn shrink(view: &mut View, index: i32, isr: &[i32], elr: &[i32]) {
    let it = partition(view, index);
    (it.isr, it.reported_isr, it.elr) = (ids(isr), ids(isr), Some(ids(elr)));
}

fn stall(view: &mut View, leader: i32, follower: i32, index: i32) {
    let mut link = StalledLink::new(BrokerId(leader), Some(BrokerId(follower)), "");
    link.partitions.insert(("t".into(), index));
    view.stalled_links.push(link);
}

fn assert_cures(view: &View, cases: &[Case]) {
    for (name, change, expected) in cases {
        let mut view = view.clone();
        change(&mut view);
        assert_eq!(cure(&view), *expected, "{name}");
    }
}

/// Broker 1 serves no follower, and is the last in-sync replica of `t-0`.
fn isolated_view() -> View {
    let mut view = healthy_view();
    broker(&mut view, 1).status = BrokerStatus::Hung;
    broker(&mut view, 1).serves_no_follower = true;
    stall(&mut view, 1, 2, 0);
    stall(&mut view, 1, 3, 0);
    shrink(&mut view, 0, &[1], &[3]);
    view
}

#[test]
fn stop_needs_a_successor_for_each_partition() {
    let restart = || Some(Action::RestartLastReplica);
    let cases: &[Case] = &[
        ("ELR", |_| {}, Some(Action::StopLeader)),
        (
            "full ISR",
            |it| shrink(it, 0, &[1, 2, 3], &[]),
            Some(Action::Drain),
        ),
        ("shrinking", |it| stall(it, 1, 2, 1), Some(Action::Drain)),
        ("unread ELR", |it| partition(it, 0).elr = None, restart()),
        ("empty ELR", |it| shrink(it, 1, &[1], &[]), restart()),
        (
            "failed disk",
            |it| partition(it, 0).offline = ids(&[3]),
            restart(),
        ),
        (
            "below min ISR",
            |it| partition(it, 0).offline = ids(&[2]),
            restart(),
        ),
        (
            "one replica",
            |it| *partition(it, 1) = Partition::new(1, ids(&[1])),
            restart(),
        ),
    ];
    assert_cures(&isolated_view(), cases);
}

#[test]
fn leader_that_others_need_keeps_running() {
    let blocker = |change: fn(&mut View)| {
        let mut view = isolated_view();
        change(&mut view);
        match cure(&view) {
            Some(Action::RepairRunning(_, problem)) => problem.partition,
            cure => panic!("{cure:?}"),
        }
    };
    let only_voter = |view: &mut View| {
        let mut quorum = Quorum::default();
        (quorum.voters, quorum.caught_up) = (ids(&[1]), ids(&[1]));
        view.controllers = Controllers::Quorum(quorum);
    };
    let followed = Some(("t".into(), 2));
    assert_eq!(blocker(|it| shrink(it, 2, &[2, 1], &[])), followed);
    assert_eq!(
        blocker(|it| broker(it, 3).status = BrokerStatus::Stale),
        None
    );
    assert_eq!(
        blocker(|it| _ = broker(it, 1).hidden.insert(("u".into(), 0))),
        None
    );
    assert_eq!(blocker(only_voter), None);
}

#[test]
fn link_is_bypassed_only_through_a_proven_leader() {
    let mut view = healthy_view();
    stall(&mut view, 1, 3, 0);
    shrink(&mut view, 0, &[1, 2], &[]);
    let transfer = Some(Action::BypassLinks([(("t".into(), 0), BrokerId(2))].into()));
    let cases: &[Case] = &[
        ("proven", |_| {}, transfer),
        ("drained", |it| partition(it, 2).leader = Some(LEADER), None),
        ("also cut", |it| stall(it, 2, 3, 2), None),
        ("out of sync", |it| shrink(it, 0, &[1], &[2]), None),
    ];
    assert_cures(&view, cases);
}

#[test]
fn dead_coordinator_prefers_a_proven_leader() {
    let name = "__consumer_offsets";
    for (isr, successor) in [(&[1, 3, 2][..], Some(2)), (&[1, 3], Some(3)), (&[1], None)] {
        let mut view = healthy_view();
        shrink(&mut view, 1, isr, &[]);
        let topic = view.cluster.topics["t"].clone();
        view.cluster.topics.insert(name.into(), topic);
        view.dead_coordinators.insert(1);
        let transfer = |id| Action::MoveCoordinators([((name.into(), 1), BrokerId(id))].into());
        let expected = successor.map_or(Action::StopIfSafe(Shutdown::Restart), transfer);
        assert_eq!(cure(&view), Some(expected));
    }
}

fn quorum(voters: &[i32], caught_up: &[i32]) -> Controllers {
    let mut quorum = Quorum::default();
    quorum.voters = ids(voters);
    quorum.caught_up = ids(caught_up);
    Controllers::Quorum(quorum)
}

/// Broker 3 is down, and has left the ISRs.
fn degraded_view() -> View {
    let mut view = healthy_view();
    view.controllers = quorum(&[9], &[9]);
    view.brokers.remove(&BrokerId(3));
    view.cluster.brokers.remove(&BrokerId(3));
    (0..3).for_each(|index| shrink(&mut view, index, &[1, 2], &[]));
    view
}

/// Broker 3 is down, and `t-0` is offline.
fn offline_view(last_leader: i32) -> View {
    let mut view = degraded_view();
    shrink(&mut view, 0, &[], &[3]);
    partition(&mut view, 0).leader = None;
    partition(&mut view, 0).last_known_elr = Some(ids(&[last_leader]));
    view
}

#[test]
fn recovery_precedes_every_start_of_a_last_leader() {
    let plain = offline_view(3);
    let mut combined = plain.clone();
    combined.controllers = quorum(&[1, 2, 3], &[1, 2]);
    let mut unread = plain.clone();
    partition(&mut unread, 0).last_known_elr = None;
    let excluded = degraded_view();

    for (view, all) in [
        (&plain, &plain),
        (&combined, &combined),
        (&unread, &unread),
        (&excluded, &plain),
    ] {
        let steps = steps_of(view, all);
        assert_eq!(steps[0].action, Action::Recover);
        assert_eq!(steps[0].condition, Some(Condition::MayHaveLostData));
        assert_eq!(steps[1].action, Action::Start);

        let is_harmful = |step: &Step| {
            matches!(
                step.action,
                Action::StartVoter | Action::KillFenced | Action::Replace(_)
            )
        };
        assert!(!steps.iter().any(is_harmful), "{steps:?}");
    }
}

fn topic(view: &mut View) -> &mut Topic {
    view.cluster.topics.get_mut("t").unwrap()
}

#[test]
fn logs_are_compared_if_the_min_isr_is_one_or_unknown() {
    let doubts: [fn(&mut View); 4] = [
        |view| topic(view).min_isr = 1,
        |view| topic(view).min_isr_by_broker = [(LEADER, 1)].into(),
        |view| view.assumes_default_min_isr = true,
        |view| view.min_isr_errors = [("t".into(), "denied".into())].into(),
    ];
    for doubt in doubts {
        let mut view = offline_view(3);
        doubt(&mut view);

        let expected = [
            Action::CompareLogs,
            Action::RecoverUnlessBehind,
            Action::Start,
        ];
        assert_eq!(actions(&view)[..3], expected);
    }
}

/// Broker 3 is down, and the min ISR needs it.
fn blocked_view() -> View {
    let mut view = degraded_view();
    topic(&mut view).min_isr = 3;
    view
}

#[test]
fn lower_min_isr_is_the_last_resort_only_for_writes_that_stopped_brokers_block() {
    let changes = vec![MinIsrChange {
        topic: "t".into(),
        from: 3,
        to: 2,
    }];
    let expected = [
        Action::LowerMinIsr(changes.clone()),
        Action::RestoreMinIsr(changes),
    ];
    assert!(actions(&blocked_view()).ends_with(&expected));

    let is_offer = |step: &Step| matches!(step.action, Action::LowerMinIsr(_));
    let obstacles: [fn(&mut View); 5] = [
        |view| topic(view).min_isr = 2,
        |view| view.assumes_default_min_isr = true,
        |view| view.starting = ids(&[3]),
        |view| broker(view, 1).status = BrokerStatus::Silent,
        |view| {
            *partition(view, 0) = Partition::new(0, ids(&[4]));
            partition(view, 0).leader = None;
        },
    ];
    for (index, obstacle) in obstacles.into_iter().enumerate() {
        let mut view = blocked_view();
        obstacle(&mut view);
        assert!(!steps_of(&view, &view).iter().any(is_offer), "{index}");
    }

    let view = blocked_view();
    let for_stop = in_situation(&view, &view, |situation| {
        klamm_plan::advice::steps(Situation {
            stop: &[LEADER],
            ..situation
        })
    });
    assert!(!for_stop.iter().any(is_offer));
}

#[test]
fn effect_claims_only_what_the_evidence_shows() {
    let worst = |mut view: View, change: fn(&mut View)| {
        change(&mut view);
        in_situation(&view, &view, klamm_plan::advice::effects)[0].effect
    };
    let assume = |view: &mut View| view.assumes_default_min_isr = true;
    let freeze = |view: &mut View| broker(view, 1).status = BrokerStatus::Silent;
    let cut = |view: &mut View| stall(view, 1, 2, 0);
    let before_3_7 = |view: &mut View| view.cluster.uncapped_min_isr = ids(&[1, 2]);

    assert_eq!(worst(offline_view(3), |_| {}), Effect::Unavailable);
    assert_eq!(worst(blocked_view(), |_| {}), Effect::CommitsStop);
    assert_eq!(worst(blocked_view(), before_3_7), Effect::WritesFail);
    assert_eq!(worst(blocked_view(), assume), Effect::WritesMayFail);
    assert_eq!(worst(degraded_view(), freeze), Effect::MayBeUnavailable);
    assert_eq!(worst(degraded_view(), cut), Effect::WritesMayFail);
    assert_eq!(worst(degraded_view(), assume), Effect::FewerReplicas);
    assert_eq!(worst(degraded_view(), |_| {}), Effect::Available);
}

#[test]
fn rack_is_named_only_if_exactly_its_brokers_are_down() {
    let mut view = degraded_view();
    assert_eq!(view.whole_rack(&ids(&[3])), None);

    view.fenced_racks.insert(BrokerId(3), "far".into());
    assert_eq!(view.whole_rack(&ids(&[3])), Some(&"far".into()));
    assert_eq!(view.whole_rack(&ids(&[3, 4])), None);

    view.cluster.brokers.insert(LEADER, Some("far".into()));
    assert_eq!(view.whole_rack(&ids(&[3])), None);
}

#[test]
fn returned_last_leader_is_stopped_only_if_no_other_partition_needs_it() {
    let mut view = offline_view(1);
    assert_eq!(actions(&view)[0], Action::CopyLogs(ids(&[2, 3])));

    view.cluster.topics.get_mut("t").unwrap().min_isr = 1;
    assert_eq!(actions(&view)[0], Action::StopLastLeader);

    view.assumes_default_min_isr = true;
    assert_eq!(actions(&view)[0], Action::CopyLogs(ids(&[2, 3])));
}

#[test]
fn last_leader_with_a_failed_disk_is_restarted_after_its_repair() {
    let mut view = healthy_view();
    shrink(&mut view, 0, &[], &[1]);
    let offline = partition(&mut view, 0);
    offline.leader = None;
    offline.offline = ids(&[1]);
    offline.last_known_elr = Some(ids(&[1]));

    let mut dir = LogDir::default();
    dir.error = Some(ErrorCode::KAFKA_STORAGE_ERROR);
    broker(&mut view, 1).log_dirs = Some(vec![dir]);

    let expected = [
        Action::Recover,
        Action::Drain,
        Action::Repair(Suspect::LogDir),
        Action::RestartLastReplica,
    ];
    assert_eq!(actions(&view), expected);
}

#[test]
fn no_step_needs_a_missing_controller() {
    for (mut view, is_gradual) in [
        (isolated_view(), true),
        (offline_view(3), true),
        (degraded_view(), false),
    ] {
        view.controllers = Controllers::Unavailable("timeout".into());
        let start = Action::StartQuorum {
            addresses: None,
            is_gradual,
        };
        let repair = Action::Repair(Suspect::Quorum);
        assert_eq!(actions(&view), [start, Action::AwaitFailover, repair]);
    }
}

#[test]
fn kill_needs_proof_that_the_broker_is_not_starting() {
    let mut view = degraded_view();
    assert!(actions(&view).contains(&Action::KillFenced));

    for (controllers, uses_zookeeper) in [
        (Controllers::Unknown, true),
        (quorum(&[9], &[9]), true),
        (Controllers::Denied([].into()), false),
    ] {
        view.controllers = controllers;
        view.uses_zookeeper = uses_zookeeper;
        assert!(!actions(&view).contains(&Action::KillFenced));
    }
}

#[test]
fn stopping_broker_is_not_killed() {
    for (isr, is_killed) in [(&[1, 2, 3][..], true), (&[1, 2], false)] {
        let mut view = healthy_view();
        (0..3).for_each(|index| shrink(&mut view, index, isr, &[]));
        stall(&mut view, 1, 3, 0);
        stall(&mut view, 2, 3, 2);
        broker(&mut view, 3).status = BrokerStatus::Hung;

        let kill = Action::StopIfSafe(Shutdown::Kill);
        assert_eq!(actions(&view).contains(&kill), is_killed);
    }
}

#[test]
fn removal_of_a_hung_broker_keeps_the_min_isr() {
    let repair = || Action::Repair(Suspect::Replication);
    for (isr, expected) in [
        (
            &[1, 2, 3][..],
            vec![Action::Drain, Action::StopIfSafe(Shutdown::Kill), repair()],
        ),
        (&[1, 2], vec![Action::RepairLeading(Suspect::Replication)]),
        (
            &[1],
            vec![Action::Drain, repair(), Action::RestartLastReplica],
        ),
    ] {
        let mut view = healthy_view();
        shrink(&mut view, 0, isr, &[]);
        broker(&mut view, 1).status = BrokerStatus::Hung;
        assert_eq!(actions(&view), expected);

        // Another leader's partition now needs the broker.
        shrink(&mut view, 2, &[2, 1], &[]);
        assert!(!actions(&view).contains(&Action::RestartLastReplica));
    }
}

#[test]
fn unchecked_stop_precedes_a_checked_one() {
    for last_replica in [1, 2] {
        let replicas: [&[i32]; 3] = [&[1, 2, 3], &[2, 1, 3], &[last_replica]];
        let mut view = View::new(cluster(3, &replicas));
        for id in [1, 2] {
            let mut dir = LogDir::default();
            dir.error = Some(ErrorCode::KAFKA_STORAGE_ERROR);
            broker(&mut view, id).log_dirs = Some(vec![dir]);
        }

        let expected = [
            Action::RestartLastReplica,
            Action::StopIfSafe(Shutdown::Stop),
        ];
        let mut stops = actions(&view);
        stops.retain(|action| expected.contains(action));
        assert_eq!(stops, expected);
    }
}

#[test]
fn unreachable_leader_is_drained_only_to_a_reachable_one() {
    let repair = || Action::Repair(Suspect::Address);
    for (unreachable, expected) in [
        (&[1][..], vec![Action::Drain, repair()]),
        (&[3], vec![]),
        (&[1, 2, 3], vec![repair()]),
    ] {
        let mut view = healthy_view();
        for &id in unreachable {
            broker(&mut view, id).status = BrokerStatus::Unreachable;
        }
        assert_eq!(actions(&view), expected);
    }
}

#[test]
fn incomplete_check_warns_before_a_stop() {
    let mut view = isolated_view();
    view.assumes_default_min_isr = true;
    assert_eq!(
        actions(&view)[..2],
        [Action::CheckAllTopics, Action::StopLeader]
    );
}

#[test]
fn second_unchecked_stop_waits_for_the_next_check() {
    let mut view = View::new(cluster(2, &[&[1], &[2]]));
    broker(&mut view, 1).status = BrokerStatus::Hung;
    broker(&mut view, 2).status = BrokerStatus::Hung;

    let mut steps = steps_of(&view, &view);
    steps.retain(|step| step.action == Action::RestartLastReplica);
    let restarted: Vec<_> = steps.into_iter().flat_map(|step| step.nodes).collect();
    assert_eq!(restarted, [LEADER]);
}

fn refuse_connections(view: &mut View, id: i32) {
    broker(view, id).status = BrokerStatus::Unreachable;
    broker(view, id).is_refusing = true;
}

fn causes(assessment: &Assessment) -> Vec<Cause> {
    let problems = assessment.problems.iter();
    problems.map(|(cause, _)| cause.clone()).collect()
}

#[test]
fn refusing_leader_is_a_problem_only_while_most_brokers_respond() {
    for (brokers, refusing, is_problem) in [
        (3, &[1][..], true),
        (3, &[2], false),
        (3, &[1, 2], false),
        (2, &[1], false),
    ] {
        let mut view = View::new(cluster(brokers, &[&[1, 2]]));
        for &id in refusing {
            refuse_connections(&mut view, id);
        }

        let mut assessment = view.check_health();
        assessment.add_broken_addresses(&view);
        let expected = Vec::from_iter(is_problem.then_some(Cause::BrokenAddress(BrokerId(1))));
        assert_eq!(causes(&assessment), expected, "{refusing:?} of {brokers}");
    }
}

#[test]
fn refusing_or_lagging_successor_fails_a_stop_unless_it_is_forced() {
    let refuse: fn(&mut View) = |view| refuse_connections(view, 2);
    let lag: fn(&mut View) = |view| {
        broker(view, 2).lagging_replicas.insert(("t".into(), 0), 5);
    };

    for (fault, cause) in [
        (refuse, Cause::BrokenAddress(BrokerId(2))),
        (lag, Cause::ReplicasLagging(BrokerId(2))),
    ] {
        let mut view = View::new(cluster(3, &[&[1, 2, 3]]));
        fault(&mut view);
        let assess = |view: &View, stopped, forced: &[i32]| {
            let mut overrides = Overrides::default();
            overrides.brokers = ids(forced);

            let stop = [BrokerId(stopped)].into();
            let mut assessment = view.check_stop(&stop);
            assessment.add_successors(view, &stop, &overrides);
            assessment
        };

        assert_eq!(causes(&assess(&view, 1, &[3])), [cause]);
        assert_eq!(causes(&assess(&view, 3, &[])), []);

        let forced = assess(&view, 1, &[2]);
        assert_eq!((forced.problems.len(), forced.accepted.len()), (0, 1));

        // The stop of a leader that does not work is a repair.
        broker(&mut view, 1).status = BrokerStatus::Stale;
        assert_eq!(causes(&assess(&view, 1, &[])), []);
    }
}
