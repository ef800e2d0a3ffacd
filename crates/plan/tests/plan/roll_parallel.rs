//! Steps of several brokers: the canary, the remaining copies, a lost broker and the estimate.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_plan::{
    BrokerId, Controllers, DrainReason, Partition, RollNode, RollPhase, RollPlan, View,
};
use klamm_protocol::ErrorCode;

use crate::roll::{begin_drain, plan, steps, view};
use crate::{cluster, ids};

const THREE: NonZeroUsize = NonZeroUsize::new(3).unwrap();

fn node(plan: &mut RollPlan, id: i32) -> &mut RollNode {
    plan.nodes.iter_mut().find(|node| node.id.0 == id).unwrap()
}

/// A cluster with one partition.
fn without_racks(brokers: i32, replicas: &[i32]) -> View {
    let mut cluster = cluster(brokers, &[replicas]);
    cluster.brokers.values_mut().for_each(|rack| *rack = None);
    View::new(cluster)
}

/// Takes the nodes of a new step to `phase`, and passes the plan through its file.
fn restart(plan: &mut RollPlan, step: &[i32], phase: RollPhase) {
    let number = plan.latest_step() + 1;
    for &id in step {
        let node = node(plan, id);
        node.step = Some(number);
        node.requested_at_ms = Some(1);
        node.had_replicas = true;
        node.enter(phase);
    }
    *plan = RollPlan::from_json(&plan.to_json()).unwrap();
}

/// Removes a broker, whose replicas go to its `heir`.
fn lose(view: &mut View, id: i32, heir: i32) {
    view.brokers.remove(&BrokerId(id));
    view.cluster.brokers.remove(&BrokerId(id));
    for partition in &mut view.cluster.topics.get_mut("t").unwrap().partitions {
        let replicas = partition.replicas.iter();
        let replicas: Vec<_> = replicas
            .map(|old| if old.0 == id { heir } else { old.0 })
            .collect();
        *partition = Partition::new(partition.index, ids(&replicas));
    }
}

/// A roll that has finished rack a, and has drained and restarted rack b.
fn in_second_rack(view: &mut View) -> RollPlan {
    let mut roll = plan(view, &[], false, None);
    restart(&mut roll, &[1, 4, 7], RollPhase::Verified);

    let drain = begin_drain(
        &mut roll,
        &view.cluster,
        &[2, 5, 8],
        DrainReason::Maintenance,
    );
    view.cluster = drain.forecast(&view.cluster);
    restart(&mut roll, &[2, 5, 8], RollPhase::Starting);
    roll
}

#[test]
fn step_has_one_broker_until_a_broker_has_passed_all_its_checks() {
    let view = view();
    for (id, phase, size) in [
        (1, RollPhase::Leading, 1),
        (10, RollPhase::Verified, 1),
        (3, RollPhase::Verified, 3),
    ] {
        let mut roll = plan(&view, &[], true, None);
        restart(&mut roll, &[id], phase);
        assert_eq!(
            roll.next_step(&view, &view.cluster, None, THREE).len(),
            size,
            "node {id}"
        );
    }
}

#[test]
fn canary_is_a_broker_that_can_have_a_trial() {
    let view = view();
    let mut roll = plan(&view, &[2, 5, 7], false, None);
    assert_eq!(steps(roll.clone(), &view, 10, 3), "7 2,5");
    assert_eq!(steps(roll.clone(), &view, 7, 3), "2 5 7");

    // Broker 1 is first in the order, but leads only once broker 4 is drained.
    let mut view = without_racks(4, &[4, 1, 2]);
    roll = plan(&view, &[], false, None);
    assert_eq!(
        roll.next_step(&view, &view.cluster, None, NonZeroUsize::MIN),
        ids(&[1])
    );
    assert_eq!(roll.next_step(&view, &view.cluster, None, THREE), ids(&[4]));

    let drain = begin_drain(&mut roll, &view.cluster, &[4], DrainReason::Maintenance);
    view.cluster = drain.forecast(&view.cluster);
    assert_eq!(roll.next_step(&view, &view.cluster, None, THREE), ids(&[4]));
}

#[test]
fn broker_without_a_trial_is_a_canary_only_if_no_other_can_have_one() {
    let view = without_racks(4, &[4, 1]);
    for (named, expected) in [(&[1, 2, 3, 4][..], "4 2,3"), (&[1, 2, 3], "2,3")] {
        let mut roll = plan(&view, named, false, None);
        node(&mut roll, 1).led_nothing = true;
        restart(&mut roll, &[1], RollPhase::Verified);

        let forecast = roll.forecast(&view, &view.cluster, None, THREE);
        let names = |step: &BTreeSet<BrokerId>| {
            Vec::from_iter(step.iter().map(ToString::to_string)).join(",")
        };
        assert_eq!(
            Vec::from_iter(forecast.iter().map(names)).join(" "),
            expected
        );
    }
}

#[test]
fn interrupted_step_stops_running_brokers_only_within_the_present_limits() {
    for (replicas, down, parallel, expected) in [
        (&[1, 2, 5][..], &[][..], THREE, &[2, 3, 4][..]),
        (&[1, 2, 5], &[], NonZeroUsize::MIN, &[2]),
        (&[1, 2, 3], &[], THREE, &[2, 4]),
        (&[1, 2, 3], &[3], THREE, &[3, 4]),
        (&[1, 2, 3], &[2, 3], NonZeroUsize::MIN, &[2, 3]),
    ] {
        let mut view = without_racks(5, replicas);
        let mut roll = plan(&view, &[], false, None);
        restart(&mut roll, &[1], RollPhase::Verified);
        restart(&mut roll, &[2, 3, 4], RollPhase::Stopping);
        view.brokers.retain(|id, _| !down.contains(&id.0));

        let step = roll.next_step(&view, &view.cluster, None, parallel);
        assert_eq!(step, ids(expected), "{replicas:?} without {down:?}");
    }
}

#[test]
fn excluded_or_new_topic_keeps_two_copies_too() {
    let whole = without_racks(4, &[2, 3]);
    let mut checked = whole.clone();
    checked.retain_topics(|_| false);
    let mut roll = plan(&whole, &[], false, None);
    restart(&mut roll, &[1], RollPhase::Verified);

    assert_eq!(
        roll.next_step(&checked, &whole.cluster, None, THREE),
        ids(&[2, 4])
    );

    let step = roll.next_step(&checked, &checked.cluster, None, THREE);
    assert_eq!(step, ids(&[2, 3, 4]));
    assert!(roll.obstacle(&step, &whole, &whole).is_some());
}

#[test]
fn correction_needs_a_new_canary() {
    let view = view();
    let mut roll = plan(&view, &[], false, None);
    restart(&mut roll, &[1, 4, 7], RollPhase::Verified);
    restart(&mut roll, &[2, 5], RollPhase::Stopping);
    assert_eq!(steps(roll.clone(), &view, 10, 3), "2,5 8 3,6,9");

    // The interrupted restarts come first, and now have the correction too.
    roll.repeat(BrokerId(4)).unwrap();
    assert_eq!(steps(roll, &view, 10, 3), "2 5 4 8 3,6,9");
}

#[test]
fn reverted_broker_is_no_canary() {
    let view = view();
    let mut roll = plan(&view, &[], false, None);
    restart(&mut roll, &[3], RollPhase::Starting);
    roll.revert(BrokerId(3)).unwrap();
    assert_eq!(steps(roll, &view, 10, 3), "3 1 4,7 2,5,8 6,9");
}

#[test]
fn correction_that_only_a_lost_broker_had_needs_a_canary() {
    let mut view = view();
    let mut roll = plan(&view, &[], false, None);
    restart(&mut roll, &[1, 4, 7], RollPhase::Verified);
    restart(&mut roll, &[5], RollPhase::Starting);
    roll.repeat(BrokerId(5)).unwrap();
    restart(&mut roll, &[5], RollPhase::Starting);

    lose(&mut view, 5, 8);
    let continued = plan(&view, &[], false, Some(&roll));
    assert_eq!(steps(continued, &view, 10, 3), "2 8 3,6,9");
}

#[test]
fn shared_partition_keeps_two_in_sync_replicas_outside_a_step() {
    for (replicas, isr, expected) in [
        (&[1, 2, 3][..], &[1, 2, 3][..], &[2, 4][..]),
        (&[2, 3], &[2, 3], &[2, 4]),
        (&[1, 2, 3, 4], &[1, 2, 3, 4], &[2, 3]),
        (&[1, 2, 3, 5], &[1, 2, 3], &[2, 4]),
        (&[1, 2, 3, 4, 5], &[1, 2, 3, 4, 5], &[2, 3, 4]),
        // A step of one broker would leave a single copy of this partition too.
        (&[1, 2], &[1, 2], &[2, 3, 4]),
    ] {
        let mut view = without_racks(5, replicas);
        view.cluster.topics.get_mut("t").unwrap().min_isr = 1;
        view.cluster.partition_mut("t", 0).unwrap().isr = ids(isr);

        let mut roll = plan(&view, &[1, 2, 3, 4], false, None);
        restart(&mut roll, &[1], RollPhase::Verified);
        let step = roll.next_step(&view, &view.cluster, None, THREE);
        assert_eq!(step, ids(expected), "{replicas:?} with ISR {isr:?}");
    }
}

#[test]
fn lost_broker_leaves_the_plan_and_its_drain() {
    for named in [&[][..], &[1, 2, 3, 4, 5, 6, 7, 8, 9]] {
        let mut view = view();
        let mut roll = in_second_rack(&mut view);
        lose(&mut view, 5, 8);

        // The command that named the broker also works after the plan has been saved again.
        for _ in 0..2 {
            roll = plan(&view, named, false, Some(&roll));
            roll = RollPlan::from_json(&roll.to_json()).unwrap();
            assert_eq!(roll.node(BrokerId(5)), None);
            assert_eq!(roll.lost_brokers(), ids(&[5]));
            assert_eq!(roll.drained(), ids(&[2, 8]));
            assert_eq!(steps(roll.clone(), &view, 10, 3), "3,6,9");
        }

        let restore = roll.plan_restore(&ids(&[2, 8]), |_, _| true).unwrap();
        let restored = restore.forecast(&view.cluster);
        assert_eq!(
            restored.partition("t", 0).unwrap().replicas,
            [1, 2, 3].map(BrokerId)
        );
        roll.finish_restore(&ids(&[2, 8]), &[]);
        assert_eq!(roll.drain(), None);

        let returned = plan(&self::view(), named, false, Some(&roll));
        assert_eq!(returned.lost_brokers(), ids(&[]));
        assert!(!returned.node(BrokerId(5)).unwrap().is_touched());
    }
}

#[test]
fn broker_stays_in_the_plan_without_proof_that_it_is_lost() {
    type Doubt = fn(&mut RollPlan, &mut View);
    let doubts: [(&str, Doubt); 5] = [
        ("runs", |_, view| {
            view.cluster.brokers.insert(BrokerId(5), None);
        }),
        ("has a replica", |_, view| {
            view.cluster.partition_mut("t", 1).unwrap().replicas = ids(&[4, 6, 5]);
        }),
        ("may have a replica", |_, view| {
            let errors = &mut view.cluster.topic_errors;
            errors.insert("u".into(), ErrorCode::UNKNOWN_SERVER_ERROR);
        }),
        ("never had a replica", |roll, _| {
            node(roll, 5).had_replicas = false;
        }),
        ("is a voter", |_, view| {
            if let Controllers::Quorum(quorum) = &mut view.controllers {
                quorum.voters.insert(BrokerId(5));
            }
        }),
    ];

    for (name, add_doubt) in doubts {
        let mut view = view();
        let mut roll = in_second_rack(&mut view);
        lose(&mut view, 5, 8);
        add_doubt(&mut roll, &mut view);

        let continued = plan(&view, &[], false, Some(&roll));
        assert_eq!(continued, roll, "a broker that {name}");
    }
}

#[test]
fn finished_plan_keeps_a_broker_that_was_removed_later() {
    let mut view = view();
    let mut roll = plan(&view, &[4, 5], false, None);
    restart(&mut roll, &[4, 5], RollPhase::Verified);
    lose(&mut view, 5, 8);
    assert_eq!(plan(&view, &[4, 5], false, Some(&roll)), roll);
}

#[test]
fn remaining_time_counts_steps() {
    let view = view();
    let remaining = |roll: &mut RollPlan| {
        roll.record_forecast(&roll.forecast(&view, &view.cluster, None, THREE));
        let stored = RollPlan::from_json(&roll.to_json()).unwrap();
        stored.progress().remaining
    };

    let mut roll = plan(&view, &[], false, None);
    restart(&mut roll, &[1], RollPhase::Verified);
    node(&mut roll, 1).spent_ms = 60_000;
    assert_eq!(remaining(&mut roll), Some(Duration::from_secs(3 * 60)));

    // The two brokers share the time of their step.
    restart(&mut roll, &[4, 7], RollPhase::Stopping);
    for (phase, share_ms, seconds) in [
        (RollPhase::Stopping, 0, 3 * 60),
        (RollPhase::InSync, 20_000, 20 + 2 * 60),
        (RollPhase::Verified, 50_000, 2 * 80),
    ] {
        for id in [4, 7] {
            node(&mut roll, id).enter(phase);
            node(&mut roll, id).spent_ms = share_ms;
        }
        assert_eq!(remaining(&mut roll), Some(Duration::from_secs(seconds)));
    }
}
