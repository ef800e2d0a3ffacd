use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_plan::{
    BrokerId, BrokerStatus, Controllers, DrainReason, Partition, Plan, PlanError, Quorum,
    RollPhase, RollPlan, RollState, StalledLink, View,
};

use crate::{cluster, ids};

/// Brokers 1 to 9 in three racks, with partitions that span the racks. Broker 2 and the dedicated
/// controllers 10 and 11 are voters.
pub(crate) fn view() -> View {
    let mut cluster = cluster(9, &[&[1, 2, 3], &[4, 5, 6], &[7, 8, 9], &[1, 5, 9]]);
    for (id, rack) in &mut cluster.brokers {
        *rack = Some(["c", "a", "b"][id.0 as usize % 3].into());
    }
    cluster.topics.get_mut("t").unwrap().min_isr = 2;
    let mut view = View::new(cluster);
    let mut quorum = Quorum::default();
    (quorum.voters, quorum.caught_up) = (ids(&[2, 10, 11]), ids(&[2, 10, 11]));
    view.controllers = Controllers::Quorum(quorum);
    view
}

pub(crate) fn steps(plan: RollPlan, view: &View, active: i32, parallel: usize) -> String {
    let (active, parallel) = (Some(BrokerId(active)), NonZeroUsize::new(parallel).unwrap());
    let forecast = plan.forecast(view, &view.cluster, active, parallel);
    let steps = forecast.iter().map(|step| {
        assert_eq!(view.check_stop(step).problems, []);
        Vec::from_iter(step.iter().map(ToString::to_string)).join(",")
    });
    Vec::from_iter(steps).join(" ")
}

pub(crate) fn plan(
    view: &View,
    named: &[i32],
    controllers: bool,
    stored: Option<&RollPlan>,
) -> RollPlan {
    RollPlan::new(view, &ids(named), controllers, stored).unwrap()
}

#[test]
fn rolling_restart_proceeds_rack_by_rack_and_restarts_the_active_controller_last() {
    let mut view = view();
    let (brokers, all) = (plan(&view, &[], false, None), plan(&view, &[], true, None));
    assert_eq!(steps(brokers.clone(), &view, 10, 3), "1 4,7 2,5,8 3,6,9");
    assert_eq!(steps(all.clone(), &view, 10, 2), "1 4,7 2,5 8 3,6 9 11 10");
    assert_eq!(steps(all, &view, 2, 9), "1 4,7 5,8 3,6,9 10 11 2");

    view.cluster.topics.get_mut("t").unwrap().partitions[3] =
        klamm_plan::Partition::new(3, ids(&[2, 5, 9]));
    assert_eq!(steps(brokers, &view, 10, 3), "1 4,7 2,8 5 3,6,9");
}

#[test]
fn rolling_restart_resumes_from_the_progress_saved_in_its_plan_file() {
    let view = view();
    let mut stored = plan(&view, &[1, 2, 3, 10], false, None);
    stored.nodes[0].state = RollState::Finished;
    stored.nodes[2].state = RollState::Restarting;
    let stored = RollPlan::from_json(&stored.to_json()).unwrap();
    let resumed = |named| steps(plan(&view, named, false, Some(&stored)), &view, 10, 1);
    assert_eq!(resumed(&[1, 4]), "3 4");
    assert_eq!(resumed(&[]), "3 4 7 2 5 8 6 9 10");

    let mut other = view.clone();
    other.cluster.id = "other".to_owned();
    let foreign = RollPlan::new(&other, &ids(&[]), false, Some(&stored));
    assert!(matches!(foreign, Err(PlanError::ForeignCluster { .. })));
    let unknown = RollPlan::new(&view, &ids(&[12]), false, None);
    assert!(matches!(unknown, Err(PlanError::UnknownNode { .. })));
    for (old, new) in [
        ("\"id\": 2,", "\"id\": 1,"),
        ("finished", "done"),
        ("version\": 1", "version\": 2"),
    ] {
        assert!(RollPlan::from_json(&stored.to_json().replace(old, new)).is_err());
    }
}

#[test]
fn rolling_restart_is_rejected_if_min_isr_equals_the_replication_factor() {
    let mut view = view();
    let plan = plan(&view, &[], true, None);
    view.cluster.partition_mut("t", 0).unwrap().isr = ids(&[1, 2]);
    assert_eq!(plan.verify_feasible(&view), Ok(()));
    let lag = plan.nodes[2].lag(&view);
    assert_eq!(lag.as_deref(), Some("broker 3 is not in the ISR of t-0"));
    view.cluster.topics.get_mut("t").unwrap().min_isr = 3;
    let error = plan.verify_feasible(&view).unwrap_err().to_string();
    assert!(error.starts_with("node 1 cannot stop safely"), "{error}");
}

#[test]
fn finished_rolling_restart_plan_cannot_be_rerun_with_additional_nodes() {
    let view = view();
    let mut stored = plan(&view, &[1, 2], false, None);
    (stored.nodes.iter_mut()).for_each(|node| node.state = RollState::Finished);
    let resumed = |named| RollPlan::new(&view, &ids(named), false, Some(&stored));
    assert_eq!(resumed(&[1, 2]).as_ref(), Ok(&stored));
    assert_eq!(steps(resumed(&[3]).unwrap(), &view, 10, 1), "3");
    assert_eq!(resumed(&[2, 3]), Err(PlanError::FinishedRoll(ids(&[3]))));
    assert!(matches!(resumed(&[]), Err(PlanError::FinishedRoll(_))));
}

#[test]
fn rolling_restart_waits_for_a_replica_that_would_end_a_write_outage() {
    let (initial, mut view) = (view(), view());
    let plan = plan(&view, &[], false, None);
    for (isr, step, waits) in [(&[2][..], 1, true), (&[2, 3], 1, false), (&[2], 4, false)] {
        let partition = view.cluster.partition_mut("t", 0).unwrap();
        (partition.leader, partition.isr) = (Some(BrokerId(2)), ids(isr));
        assert_eq!(view.check_stop(&ids(&[step])).problems, []);
        let obstacle = plan.obstacle(&ids(&[step]), &view, &initial);
        assert_eq!(obstacle.is_some(), waits, "ISR {isr:?}: {obstacle:?}");
    }
}

#[test]
fn rolling_restart_waits_for_another_broker_that_has_become_unreachable() {
    let (initial, mut view) = (view(), view());
    let plan = plan(&view, &[], false, None);
    view.brokers.get_mut(&BrokerId(2)).unwrap().status = BrokerStatus::Unreachable;
    let blocker = |step, initial| Some(plan.obstacle(&ids(&[step]), &view, initial)?.0);
    assert_eq!(blocker(1, &initial), Some(BrokerId(2)));
    assert_eq!(blocker(2, &initial), None);
    assert_eq!(blocker(1, &view), None, "a firewall may have hidden it");
}

#[test]
fn broker_that_is_out_of_sync_restarts_first_only_if_it_runs() {
    let mut view = view();
    let plan = plan(&view, &[], false, None);
    view.cluster.partition_mut("t", 0).unwrap().isr = ids(&[1, 2]);
    assert_eq!(
        plan.next_step(&view, &view.cluster, None, NonZeroUsize::MIN),
        ids(&[3])
    );
    view.brokers.remove(&BrokerId(3));
    assert_eq!(
        plan.next_step(&view, &view.cluster, None, NonZeroUsize::MIN),
        ids(&[1])
    );
}

#[test]
fn repeated_restarts_begin_with_the_failed_node() {
    let view = view();
    let mut stored = plan(&view, &[1, 3, 6], false, None);
    for node in &mut stored.nodes[1..] {
        (node.state, node.requested_at_ms) = (RollState::Finished, Some(1));
    }
    stored.nodes[2].fail("crash".to_owned());
    let results = [1, 3, 6].map(|id| stored.repeat(BrokerId(id)).is_ok());
    assert_eq!(results, [false, true, true]);
    let stored = RollPlan::from_json(&stored.to_json()).unwrap();
    let resumed = |named| steps(plan(&view, named, false, Some(&stored)), &view, 10, 3);
    assert_eq!(resumed(&[1, 3, 6]), "6 3 1");
    assert_eq!(resumed(&[3, 6]), "6 3");
}

#[test]
fn removed_broker_leaves_the_plan() {
    let mut view = view();
    let stored = plan(&view, &[], false, None);
    view.cluster.brokers.remove(&BrokerId(8));
    assert_eq!(plan(&view, &[], false, Some(&stored)).nodes.len(), 9);
    view.cluster.partition_mut("t", 2).unwrap().replicas = ids(&[7, 9]);
    assert_eq!(plan(&view, &[], false, Some(&stored)).nodes.len(), 8);
}

pub(crate) fn begin_drain(
    roll: &mut RollPlan,
    cluster: &klamm_plan::Cluster,
    brokers: &[i32],
    reason: DrainReason,
) -> Plan {
    let brokers = ids(brokers);
    let avoided = &roll.drained() - &brokers;
    let mut drain = klamm_plan::drain(cluster, &brokers, &avoided, roll.drain()).unwrap();
    drain.begin_apply(cluster).unwrap();
    roll.set_drain(drain.added_to(roll.drain(), reason, cluster).unwrap());
    drain
}

#[test]
fn overlapping_drains_restore_in_any_order() {
    let view = view();
    for order in [[1, 2], [2, 1]] {
        let (mut roll, mut cluster) = (plan(&view, &[], false, None), view.cluster.clone());
        for brokers in [&[1][..], &[1, 2], &[2]] {
            let drain = begin_drain(&mut roll, &cluster, brokers, DrainReason::Maintenance);
            cluster = drain.forecast(&cluster);
        }
        for id in order {
            roll = RollPlan::from_json(&roll.to_json()).unwrap();
            assert_eq!(cluster.leader_counts()[&BrokerId(id)], 0);
            if let Some(restore) = roll.plan_restore(&ids(&[id]), |_, _| true) {
                cluster = restore.forecast(&cluster);
            }
            roll.finish_restore(&ids(&[id]), &[]);
        }
        assert_eq!(cluster.topics, view.cluster.topics);
        assert_eq!(roll.drained(), [].into());
    }
}

#[test]
fn only_a_failed_broker_needs_a_trial() {
    let view = view();
    let (mut roll, cluster) = (plan(&view, &[], false, None), &view.cluster);
    let failed = |roll: &RollPlan| {
        let stored = RollPlan::from_json(&roll.to_json()).unwrap();
        stored.export_drain().unwrap().failed_leaders()
    };
    begin_drain(&mut roll, cluster, &[1, 4], DrainReason::Maintenance);
    assert_eq!(failed(&roll), ids(&[]));

    begin_drain(&mut roll, cluster, &[1], DrainReason::FailedTrial);
    begin_drain(&mut roll, cluster, &[1], DrainReason::Maintenance);
    assert_eq!(failed(&roll), ids(&[1]));

    roll.nodes[3].fail("crash".to_owned());
    assert_eq!(failed(&roll), ids(&[1, 4]));
    roll.finish_restore(&ids(&[1]), &[]);
    assert_eq!(failed(&roll), ids(&[4]));
}

#[test]
fn unwritable_leader_stops_only_with_a_successor() {
    for (elr, status, can_stop) in [
        (Some(&[2][..]), BrokerStatus::Responding, true),
        (Some(&[2]), BrokerStatus::Unreachable, false),
        (Some(&[3, 2]), BrokerStatus::Hung, false),
        (Some(&[3]), BrokerStatus::Hung, true),
        (Some(&[]), BrokerStatus::Responding, false),
        (None, BrokerStatus::Responding, false),
    ] {
        let mut view = view();
        view.brokers.get_mut(&BrokerId(2)).unwrap().status = status;
        let partition = view.cluster.partition_mut("t", 0).unwrap();
        (partition.isr, partition.elr) = (ids(&[1]), elr.map(ids));
        let with_elr = view.cluster.clone();
        let node = &plan(&view, &[1], false, None).nodes[0];
        let assessment = node.check_repeated_stop(&view, &with_elr);
        assert_eq!(assessment.problems.is_empty(), can_stop, "{elr:?}");
        assert_eq!(assessment.unverified.len(), usize::from(can_stop));
    }
}

/// A roll of brokers 1 and 2, which have both finished.
fn finished(view: &View) -> RollPlan {
    let mut plan = plan(view, &[1, 2], false, None);
    for node in &mut plan.nodes {
        node.requested_at_ms = Some(1);
        node.enter(RollPhase::Verified);
    }
    plan
}

#[test]
fn isolated_leader_restarts_again_without_a_drain() {
    let mut view = view();
    let broker = view.brokers.get_mut(&BrokerId(1)).unwrap();
    broker.status = BrokerStatus::Hung;
    broker.serves_no_follower = true;
    let node = &finished(&view).nodes[0];
    assert_ne!(view.check_stop(&ids(&[1])).problems, []);
    assert_eq!(node.check_repeated_stop(&view, &view.cluster).problems, []);
    view.brokers.get_mut(&BrokerId(2)).unwrap().status = BrokerStatus::Hung;
    assert_ne!(node.check_repeated_stop(&view, &view.cluster).problems, []);
}

#[test]
fn follower_does_not_wait_for_a_leader_that_awaits_its_repair() {
    for (replicas, has_failed, waits) in [
        (&[1, 2, 3][..], false, false),
        (&[1, 2], true, false),
        (&[1, 2], false, true),
    ] {
        let mut view = view();
        let partition = view.cluster.partition_mut("t", 0).unwrap();
        partition.replicas = ids(replicas);
        partition.isr = ids(&[1]);
        let mut plan = finished(&view);
        assert!(plan.lag_of(&plan.nodes[1], &view).is_some());
        plan.nodes[0].failure = has_failed.then(|| "isolated".to_owned());
        plan.repeat(BrokerId(1)).unwrap();
        assert_eq!(plan.lag_of(&plan.nodes[1], &view).is_some(), waits);
    }
}

#[test]
fn catching_up_names_the_lag() {
    let mut view = view();
    view.cluster.partition_mut("t", 0).unwrap().isr = ids(&[1, 3]);
    view.brokers.get_mut(&BrokerId(2)).unwrap().lag = Some(500);
    let lag = finished(&view).nodes[1].lag(&view).unwrap();
    assert!(lag.ends_with("total offset lag: 500"), "{lag}");
}

#[test]
fn remaining_time_survives_a_resume() {
    let view = view();
    let mut stored = plan(&view, &[], false, None);
    stored.nodes[0].spent_ms = 60_000;
    assert_eq!(stored.progress().remaining, None);
    stored.nodes[0].enter(RollPhase::Verified);
    stored.nodes[1].enter(RollPhase::InSync);
    stored.nodes[1].spent_ms = 20_000;
    let text = stored.to_json();
    let stored = RollPlan::from_json(&text).unwrap();
    let progress = plan(&view, &[], false, Some(&stored)).progress();
    assert_eq!((progress.begun, progress.total), (2, 9));
    assert_eq!(progress.remaining, Some(Duration::from_secs(40 + 7 * 60)));
    assert!(RollPlan::from_json(&text.replace("in_sync", "verified")).is_err());
}

#[test]
fn two_failed_nodes_do_not_block_their_external_restarts() {
    let mut plan = finished(&view());
    let (one, two) = (BrokerId(1), BrokerId(2));
    plan.nodes[1].fail("crash".to_owned());
    assert_eq!(
        plan.begin_external_restart(one),
        Err(PlanError::Unfinished(two))
    );
    plan.nodes[0].fail("crash".to_owned());
    assert_eq!(plan.begin_external_restart(one), Ok(()));
    assert!(plan.nodes[1].awaits_repair());
    plan.nodes[0].enter(RollPhase::Stopping);
    plan.nodes[0].failure = None;
    assert_eq!(
        plan.begin_external_restart(two),
        Err(PlanError::Unfinished(one))
    );
}

#[test]
fn correction_begins_with_the_node_that_is_out_of_sync() {
    let mut view = view();
    view.cluster.partition_mut("t", 0).unwrap().isr = ids(&[1, 3]);
    let mut plan = finished(&view);
    (1..=2).for_each(|id| plan.repeat(BrokerId(id)).unwrap());
    assert_eq!(
        plan.next_step(&view, &view.cluster, None, NonZeroUsize::MIN),
        ids(&[2])
    );
}

#[test]
fn correction_begins_with_an_isolated_leader_and_not_with_its_follower() {
    let mut view = view();
    let mut plan = finished(&view);
    (1..=2).for_each(|id| plan.repeat(BrokerId(id)).unwrap());

    let isolated = view.cluster.partition_mut("t", 1).unwrap();
    *isolated = Partition::new(1, [2, 1, 3].map(BrokerId).into());
    isolated.isr = ids(&[2]);
    for follower in [1, 3] {
        let reason = "it stays outside the ISR";
        let link = StalledLink::new(BrokerId(2), Some(BrokerId(follower)), reason);
        view.stalled_links.push(link);
    }

    // Broker 2 would take over `t-0`, so broker 1 cannot stop before its repair.
    assert_eq!(
        plan.next_step(&view, &view.cluster, None, NonZeroUsize::MIN),
        ids(&[2])
    );
}

#[test]
fn revert_begins_with_a_stalled_follower_that_can_stop() {
    let mut view = view();
    let topic = view.cluster.topics.get_mut("t").unwrap();
    topic.min_isr = 1;
    topic.partitions[0].isr = ids(&[1, 3]);
    let link = StalledLink::new(BrokerId(1), Some(BrokerId(2)), "it stays outside the ISR");
    view.stalled_links.push(link);

    // A restart of the leader would leave one copy.
    let mut plan = finished(&view);
    (1..=2).for_each(|id| plan.revert(BrokerId(id)).unwrap());
    assert_eq!(
        plan.next_step(&view, &view.cluster, None, NonZeroUsize::MIN),
        ids(&[2])
    );
}

#[test]
fn correction_begins_with_a_node_that_can_stop() {
    let mut view = view();
    let mut plan = finished(&view);
    (1..=2).for_each(|id| plan.repeat(BrokerId(id)).unwrap());
    assert_eq!(
        plan.next_step(&view, &view.cluster, None, NonZeroUsize::MIN),
        ids(&[1])
    );

    // Only broker 1 is needed for the min ISR of this partition.
    view.cluster.partition_mut("t", 3).unwrap().isr = ids(&[1, 5]);
    assert_eq!(
        plan.next_step(&view, &view.cluster, None, NonZeroUsize::MIN),
        ids(&[2])
    );
}

#[test]
fn correction_begins_with_the_leader_of_a_link_that_blocks_another_stop() {
    let mut view = view();
    let mut plan = finished(&view);
    (1..=2).for_each(|id| plan.repeat(BrokerId(id)).unwrap());

    // Broker 2 would take over from broker 1, and is needed for the min ISR of a partition.
    let cut = view.cluster.partition_mut("t", 1).unwrap();
    *cut = Partition::new(1, [2, 3, 4].map(BrokerId).into());
    cut.isr = ids(&[2, 4]);
    let link = StalledLink::new(BrokerId(2), Some(BrokerId(3)), "it stays outside the ISR");
    view.stalled_links.push(link);

    assert_eq!(
        plan.next_step(&view, &view.cluster, None, NonZeroUsize::MIN),
        ids(&[2])
    );
}

#[test]
fn refused_external_restart_blocks_only_if_its_node_is_unverified() {
    for (phase, blocks) in [(RollPhase::Verified, false), (RollPhase::InSync, true)] {
        let mut plan = finished(&view());
        plan.nodes[0].finished_at_ms = Some(2);
        plan.nodes[0].enter(phase);
        plan.begin_external_restart(BrokerId(1)).unwrap();
        assert_eq!(plan.begin_external_restart(BrokerId(2)).is_err(), blocks);
    }
}

#[test]
fn result_of_the_checks_outlasts_a_missed_restart() {
    use klamm_plan::RollPhase::{Starting, Stopping, Verified};
    let id = BrokerId(1);
    for (phase, has_failed, result) in [
        (Verified, false, (true, false)),
        (Verified, true, (false, true)),
        (Starting, true, (false, true)),
        (Starting, false, (false, false)),
        (Stopping, true, (false, false)),
    ] {
        let view = View::new(cluster(3, &[]));
        let mut plan = RollPlan::new(&view, &[id].into(), false, None).unwrap();
        plan.nodes[0].requested_at_ms = Some(1);
        plan.nodes[0].enter(phase);
        if has_failed {
            plan.nodes[0].fail("fault".to_owned());
        }
        for _ in 0..2 {
            plan.begin_external_restart(id).unwrap();
            plan.nodes[0].enter(Stopping);
            plan.nodes[0].fail("not restarted".to_owned());
            plan = RollPlan::from_json(&plan.to_json()).unwrap();
            let node = &plan.nodes[0];
            assert_eq!(
                (node.was_verified(), node.has_failed_check()),
                result,
                "{phase:?}"
            );
        }
    }
}
