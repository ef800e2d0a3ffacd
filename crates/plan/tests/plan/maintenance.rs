use klamm_plan::Correction::{
    AddReplicas, AwaitReassignment, Elect, RaiseMinIsr, RemoveThrottle, Reorder,
};
use klamm_plan::{
    BrokerId, BrokerStatus, Controllers, Correction, FindingKind, Reassignment, SettingSource,
    Unverified, View,
};

use crate::{balance, cluster, healthy, ids, partitions_mut};

fn risks(view: &View) -> Vec<(&'static str, Option<Correction>)> {
    let risks = view.maintenance_risks(|_| true).into_iter();
    Vec::from_iter(risks.map(|it| {
        assert!(FindingKind::RISKS.contains(&it.finding.kind));
        (it.finding.kind.name(), it.correction)
    }))
}

/// Three brokers that replicate every partition, and lead `counts` of them.
fn leading(counts: [usize; 3]) -> View {
    let lists: [&[i32]; 3] = [&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]];
    let lists = lists
        .into_iter()
        .zip(counts)
        .flat_map(|(list, count)| vec![list; count]);
    View::new(cluster(3, &Vec::from_iter(lists)))
}

/// A throttle on broker 1, and a topic with min ISR 1 where the default is 2.
fn after_reassignment(replicas: &[i32]) -> View {
    let mut view = View::new(cluster(3, &[replicas]));
    for (id, broker) in &mut view.brokers {
        broker.default_min_isr = Some(2);
        broker
            .throttle_sources
            .extend((id.0 == 1).then_some(SettingSource::Node));
    }
    view
}

#[test]
fn only_large_differences_in_leadership_are_risks() {
    for (counts, kind) in [
        ([1, 1, 0], None),
        ([2, 1, 0], Some("idle_broker")),
        ([20, 20, 0], Some("idle_broker")),
        ([13, 4, 4], None),
        ([14, 4, 4], Some("leader_imbalance")),
        ([39, 20, 20], None),
        ([40, 40, 20], Some("leader_imbalance")),
    ] {
        let expected = Vec::from_iter(kind.map(|it| (it, Some(Reorder))));
        assert_eq!(risks(&leading(counts)), expected, "{counts:?}");
    }
}

#[test]
fn restarted_broker_needs_only_an_election() {
    let mut view = leading([1, 1, 1]);
    view.cluster.partition_mut("t", 0).unwrap().leader = Some(BrokerId(2));
    assert_eq!(risks(&view), [("idle_broker", Some(Elect))]);
}

#[test]
fn unreplicated_partition_does_not_hide_a_drain() {
    let view = View::new(cluster(2, &[&[1, 2], &[1, 2], &[1, 2], &[2]]));
    assert_eq!(risks(&view), [("idle_broker", Some(Reorder))]);
}

#[test]
fn faulty_or_partly_hidden_broker_is_not_idle() {
    let mut view = leading([3, 3, 0]);
    view.brokers.get_mut(&BrokerId(3)).unwrap().status = BrokerStatus::Hung;
    assert_eq!(risks(&view), []);
    let mut view = leading([3, 3, 0]);
    view.brokers.get_mut(&BrokerId(3)).unwrap().hidden = [("secret".into(), 0)].into();
    assert_eq!(risks(&view), []);
}

#[test]
fn drain_is_apparent_only_in_complete_and_final_replica_lists() {
    let drained = leading([3, 3, 0]);
    assert_eq!(drained.drained_to_report(), ids(&[3]));

    let mut partly_hidden = drained.clone();
    let broker = partly_hidden.brokers.get_mut(&BrokerId(3)).unwrap();
    broker.hidden = [("secret".into(), 0)].into();
    assert_eq!(partly_hidden.drained_to_report(), ids(&[]));

    let mut filling = drained;
    let mut reassignment = Reassignment::default();
    reassignment.adding = ids(&[3]);
    filling.reassignments.insert(("t".into(), 0), reassignment);
    assert_eq!(filling.drained_to_report(), ids(&[]));
}

#[test]
fn balance_clears_every_leadership_risk() {
    let mut found = 0;
    for seed in 0..200 {
        let mut cluster = healthy(&mut fastrand::Rng::with_seed(seed), 40);
        partitions_mut(&mut cluster).for_each(|it| it.leader = it.isr.iter().copied().min());
        let balanced = balance(&cluster, &Default::default())
            .unwrap()
            .forecast(&cluster);
        assert_eq!(risks(&View::new(balanced)), [], "seed {seed}");
        found += risks(&View::new(cluster)).len();
    }
    assert!(found > 20, "only {found} risks were generated");
}

#[test]
fn min_isr_is_raised_only_with_a_spare_replica() {
    for (replicas, correction) in [
        (&[1][..], None),
        (
            &[1, 2],
            Some(("low_redundancy", AddReplicas("t".into(), 3))),
        ),
        (
            &[1, 2, 3],
            Some(("min_isr_below_default", RaiseMinIsr("t".into(), 2))),
        ),
    ] {
        let mut expected = vec![(
            "idle_throttle",
            Some(RemoveThrottle(BrokerId(1), SettingSource::Node)),
        )];
        expected.extend(correction.map(|(kind, it)| (kind, Some(it))));
        assert_eq!(risks(&after_reassignment(replicas)), expected);
    }
}

#[test]
fn rate_of_moves_is_a_leftover_only_on_a_broker_without_a_move() {
    let risks_beside_move_on = |moving: Option<i32>| {
        let mut view = View::new(cluster(3, &[&[1, 2, 3]]));
        for (id, broker) in &mut view.brokers {
            let mut dir = klamm_plan::LogDir::default();
            if Some(id.0) == moving {
                dir.future_replicas.insert(("t".into(), 0), 0);
            }
            broker.log_dirs = Some(vec![dir]);
            broker.dir_rate_source = (id.0 == 1).then_some(SettingSource::Node);
        }
        risks(&view)
    };

    let removal = RemoveThrottle(BrokerId(1), SettingSource::Node);
    assert_eq!(
        risks_beside_move_on(None),
        [("idle_throttle", Some(removal))]
    );
    assert_eq!(risks_beside_move_on(Some(1)), []);
    assert_eq!(
        risks_beside_move_on(Some(2)),
        [("idle_throttle", Some(AwaitReassignment))]
    );
}

#[test]
fn no_change_is_proposed_unless_the_cluster_is_healthy() {
    let expected = [("idle_throttle", None), ("min_isr_below_default", None)];
    let mut view = after_reassignment(&[1, 2, 3]);
    view.unverified
        .push(Unverified::new(None, "the quorum", "denied"));
    assert_eq!(risks(&view), expected);
    view.unverified.clear();
    view.cluster.partition_mut("t", 0).unwrap().isr = ids(&[1]);
    assert_eq!(risks(&view), expected);
}

#[test]
fn unread_values_are_not_risks() {
    let mut view = after_reassignment(&[1, 2, 3]);
    view.controllers = Controllers::Unavailable("timeout".into());
    view.min_isr_errors.insert("t".into(), "denied".into());
    assert_eq!(risks(&view), []);
}

#[test]
fn running_reassignment_keeps_its_settings() {
    let mut view = after_reassignment(&[1, 2, 3]);
    view.cluster.partition_mut("t", 0).unwrap().isr = ids(&[1]);
    let mut reassignment = Reassignment::default();
    reassignment.adding = ids(&[2, 3]);
    view.reassignments.insert(("t".into(), 0), reassignment);
    let expected = [
        ("min_isr_below_default", None),
        ("reassignment", Some(AwaitReassignment)),
    ];
    assert_eq!(risks(&view), expected);
    assert_eq!(view.maintenance_risks(|_| false), []);
}

#[test]
fn reassignment_elsewhere_hides_no_throttle() {
    let mut view = after_reassignment(&[2, 3]);
    view.reassignments
        .insert(("t".into(), 0), Reassignment::default());
    assert_eq!(risks(&view)[0], ("idle_throttle", None));
}
