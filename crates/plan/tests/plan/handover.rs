//! The partitions and the successors of a drain with a deadline, and its restore.

use klamm_plan::policy::Evidence;
use klamm_plan::{
    BrokerId, Cluster, Obstacle, Plan, PlanError, Successor, Successors, TemporaryOrder, drain,
};

use crate::{apply, cluster, ids, partitions, restore};

/// Broker 1 leads `t-0` and `t-1`, and the others lead one partition each.
fn even() -> Cluster {
    cluster(3, &[&[1, 2, 3], &[1, 3, 2], &[2, 3, 1], &[3, 1, 2]])
}

fn choose(cluster: &Cluster, fit: &[i32], unfit: &[i32]) -> Successor {
    let id = || ("t".into(), 0);
    let mut successors = Successors::new(cluster, &ids(&[1]));
    successors
        .fit
        .extend(fit.iter().map(|&broker| (id(), BrokerId(broker))));
    for &broker in unfit {
        successors
            .unfit
            .insert(id(), BrokerId(broker), Evidence::Gap);
    }
    successors.choose(cluster, &"t".into(), cluster.partition("t", 0).unwrap())
}

/// Returns the plan as its file has it, and the cluster after its elections.
fn hand_over(cluster: &Cluster) -> (Plan, Cluster) {
    let plan = Plan::handover(cluster, &ids(&[1]), |_, _| true).unwrap();
    let mut after = cluster.clone();
    for change in plan.moves() {
        let partition = after.partition_mut("t", change.partition).unwrap();
        partition.leader = Some(partition.replicas[1]);
    }
    (Plan::from_json(&plan.to_json()).unwrap(), after)
}

fn lists(cluster: &Cluster) -> Vec<Vec<BrokerId>> {
    let partitions = partitions(cluster);
    partitions.map(|found| found.replicas.clone()).collect()
}

#[test]
fn only_the_led_and_preferred_partitions_are_selected() {
    let mut cluster = cluster(3, &[&[1, 2], &[1, 2], &[2, 1], &[1, 3]]);
    cluster.partition_mut("t", 1).unwrap().leader = Some(BrokerId(2));
    cluster.partition_mut("t", 2).unwrap().leader = Some(BrokerId(1));
    cluster.partition_mut("t", 3).unwrap().reassigning = true;

    let (mut plan, _) = hand_over(&cluster);
    assert_eq!(plan.moves().len(), 1);
    assert_eq!(plan.moves()[0].partition, 0);
    assert_eq!(plan.begin_apply(&cluster), Err(PlanError::NotApplicable));
}

#[test]
fn first_in_sync_replica_takes_over_unless_a_later_one_is_known_to_be_better() {
    let [two, three] = [2, 3].map(BrokerId);
    assert_eq!(choose(&even(), &[], &[]), Successor::Uncompared(two));
    assert_eq!(choose(&even(), &[2, 3], &[]), Successor::Fit(two));
    assert_eq!(choose(&even(), &[3], &[]), Successor::Fit(three));
    assert_eq!(choose(&even(), &[], &[2]), Successor::Uncompared(three));
    assert_eq!(
        choose(&even(), &[], &[2, 3]),
        Successor::None(Obstacle::Gap(two))
    );

    let mut degraded = even();
    degraded.partition_mut("t", 0).unwrap().isr = ids(&[1, 3]);
    assert_eq!(choose(&degraded, &[2], &[]), Successor::Uncompared(three));
}

#[test]
fn only_an_unfit_replica_yields_to_a_broker_that_may_have_been_refused() {
    let demoted = cluster(3, &[&[1, 2, 3], &[2, 1, 3]]);
    let mut restarted = even();
    restarted.partition_mut("t", 3).unwrap().leader = Some(BrokerId(2));

    for cluster in [demoted, restarted] {
        let [two, three] = [2, 3].map(BrokerId);
        assert_eq!(choose(&cluster, &[3], &[]), Successor::Uncompared(two));
        assert_eq!(choose(&cluster, &[3], &[2]), Successor::Fit(three));
    }
}

#[test]
fn restore_elects_only_where_the_broker_is_still_preferred() {
    let (mut plan, mut now) = hand_over(&even());
    now.partition_mut("t", 1).unwrap().replicas = ids(&[3, 2, 1]);

    let restored = restore(&mut plan, &now);
    assert_eq!(lists(&restored), lists(&now));
    assert_eq!(restored.leader_counts()[&BrokerId(1)], 1);
}

#[test]
fn restore_and_lasting_drain_both_keep_the_list_from_before_an_interrupted_wave() {
    let (mut plan, mut now) = hand_over(&even());
    let order = TemporaryOrder::new(&ids::<Vec<_>>(&[1, 2, 3]), BrokerId(2));
    now.partition_mut("t", 0).unwrap().replicas = order.temporary.clone();
    plan.set_temporary_orders(&[(("t".into(), 0), order)].into());
    let plan = Plan::from_json(&plan.to_json()).unwrap();
    assert_eq!(lists(&restore(&mut plan.clone(), &now)), lists(&even()));

    let mut lasting = drain(&now, &ids(&[1]), &[].into(), Some(&plan)).unwrap();
    lasting.supersede(&plan, &now).unwrap();
    let drained = apply(&mut lasting, &now);
    assert_eq!(lists(&restore(&mut lasting, &drained)), lists(&even()));
}

#[test]
fn second_stop_keeps_the_partitions_of_the_first() {
    let (first, now) = hand_over(&even());
    let (second, _) = hand_over(&now);
    assert!(second.moves().is_empty());

    let mut both = second.handover_after(&first, &now).unwrap();
    assert_eq!(restore(&mut both, &now), even());
}

#[test]
fn file_closes_once_an_election_has_returned_the_leaders() {
    let (mut plan, now) = hand_over(&even());
    plan.close_stale(&now);
    assert_eq!(plan.drained(), ids(&[1]));

    plan.close_stale(&even());
    assert!(plan.drained().is_empty());
}

#[test]
fn repeated_restore_elects_again_after_a_restart() {
    let mut plan = drain(&even(), &ids(&[1]), &[].into(), None).unwrap();
    let mut now = apply(&mut plan, &even());
    now.partition_mut("t", 1).unwrap().isr = ids(&[2, 3]);
    now = restore(&mut plan, &now);
    assert_eq!(now.leader_counts()[&BrokerId(1)], 1);

    now.partition_mut("t", 0).unwrap().leader = Some(BrokerId(2));
    now.partition_mut("t", 1).unwrap().isr = ids(&[1, 2, 3]);
    plan.reopen_elections(&now);
    assert_eq!(restore(&mut plan, &now), even());
}
