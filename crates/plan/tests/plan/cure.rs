//! The steps that end an outage. Broker 1 leads `t-0` and `t-1`, and broker 2 leads `t-2`.

use klamm_plan::{BrokerState, BrokerStatus, Cause, Controllers, Cure, Quorum, StalledLink, View};

use super::*;

const LEADER: BrokerId = BrokerId(1);
const HUNG: Cause = Cause::BrokerFaulty(LEADER, BrokerStatus::Hung);

type Case = (&'static str, fn(&mut View), Cure);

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

fn assert_cures(view: &View, cause: &Cause, cases: &[Case]) {
    for (name, change, expected) in cases {
        let mut view = view.clone();
        change(&mut view);
        assert_eq!(view.cure(cause), *expected, "{name}");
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
    let restart = || Cure::Restart(LEADER);
    let cases: &[Case] = &[
        ("ELR", |_| {}, Cure::Stop(LEADER)),
        (
            "full ISR",
            |it| shrink(it, 0, &[1, 2, 3], &[]),
            Cure::Drain(LEADER),
        ),
        ("shrinking", |it| stall(it, 1, 2, 1), Cure::Drain(LEADER)),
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
    assert_cures(&isolated_view(), &HUNG, cases);
}

#[test]
fn leader_that_others_need_keeps_running() {
    let blocker = |change: fn(&mut View)| {
        let mut view = isolated_view();
        change(&mut view);
        match view.cure(&HUNG) {
            Cure::KeepRunning(problem) => problem.partition,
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
    let transfer = Cure::Transfer([(("t".into(), 0), BrokerId(2))].into());
    let cases: &[Case] = &[
        ("proven", |_| {}, transfer),
        (
            "drained",
            |it| partition(it, 2).leader = Some(LEADER),
            Cure::Repair,
        ),
        ("also cut", |it| stall(it, 2, 3, 2), Cure::Repair),
        ("out of sync", |it| shrink(it, 0, &[1], &[2]), Cure::Repair),
    ];
    let (leader, follower) = (LEADER, BrokerId(3));
    assert_cures(
        &view,
        &Cause::ReplicationStalled { leader, follower },
        cases,
    );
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
        let transfer = |id| Cure::Transfer([((name.into(), 1), BrokerId(id))].into());
        let expected = successor.map_or(Cure::Repair, transfer);
        assert_eq!(view.cure(&Cause::CoordinatorDead(LEADER)), expected);
    }
}
