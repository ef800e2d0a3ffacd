use klamm_plan::BrokerStatus::{Hung, Responding, Silent, Stale, Unreachable};
use klamm_plan::{
    BrokerId, BrokerState, BrokerStatus, Cluster, FindingKind, LogDir, Obstacle, Step, View, drain,
};
use klamm_protocol::ErrorCode;

use crate::{apply, balance, cluster, healthy, ids, partitions, restore, transfer};

fn view(cluster: &Cluster, broker: i32, status: BrokerStatus) -> View {
    let mut view = View::new(cluster.clone());
    let state = BrokerState::new(status, "");
    view.brokers.insert(BrokerId(broker), state);
    view.for_moves()
}

#[test]
fn drain_balance_and_restore_never_make_a_faulty_broker_leader_or_preferred_leader() {
    for seed in 0..300 {
        let original = healthy(&mut fastrand::Rng::with_seed(seed), 20);
        let mut earlier = drain(&original, &ids(&[2]), &ids(&[]), None).unwrap();
        let drained = apply(&mut earlier, &original);
        let now = view(&drained, 2, [Stale, Hung, Silent][seed as usize % 3]).cluster;
        let mut results = vec![restore(&mut earlier, &now)];
        // These plans may also predate the fault.
        for seen in [&now, &drained] {
            results.push(apply(
                &mut drain(seen, &ids(&[1]), &ids(&[]), None).unwrap(),
                &now,
            ));
            results.push(apply(
                &mut balance(seen, &Default::default()).unwrap(),
                &now,
            ));
        }
        for after in &results {
            for (old, new) in partitions(&now).zip(partitions(after)) {
                let has_role = |p: &klamm_plan::Partition| {
                    [p.leader, p.preferred_leader()].contains(&Some(BrokerId(2)))
                };
                assert!(
                    has_role(old) || !has_role(new),
                    "seed {seed}: a faulty broker must not become leader or preferred leader"
                );
            }
        }
    }
}

#[test]
fn leadership_transfer_is_blocked_by_a_hung_target_broker_or_an_offline_partition() {
    let mut now = cluster(2, &[&[1, 2]]);
    let plan = transfer(&now, "t", 0, BrokerId(2)).unwrap();
    let step = |cluster: &Cluster| plan.step(&plan.moves()[0], cluster);
    let faulty = Obstacle::Faulty(BrokerId(2), Hung);
    assert_eq!(step(&view(&now, 2, Hung).cluster), Step::Blocked(faulty));
    assert!(matches!(
        step(&view(&now, 2, Unreachable).cluster),
        Step::Change { .. }
    ));
    let partition = now.partition_mut("t", 0).unwrap();
    (partition.leader, partition.isr) = (None, Vec::new());
    assert_eq!(step(&now), Step::Blocked(Obstacle::Offline));
}

#[test]
fn health_comparison_ignores_the_failure_of_a_drained_or_already_faulty_broker() {
    let whole = cluster(3, &[&[2, 3, 1]]);
    let mut fenced = whole.clone();
    fenced.brokers.remove(&BrokerId(1));
    fenced.partition_mut("t", 0).unwrap().isr = ids(&[2, 3]);
    let mut fenced = View::new(fenced);
    let at = |status| view(&whole, 1, status);
    let kind = |before: &View, after: &View, drained: &[i32]| {
        after
            .regression(before, &ids(drained))
            .map(|finding| finding.kind)
    };
    let healthy = at(Responding);
    assert_eq!(
        kind(&healthy, &at(Hung), &[]),
        Some(FindingKind::BrokerHung)
    );
    assert_eq!(
        kind(&healthy, &at(Unreachable), &[]),
        Some(FindingKind::BrokerSilent)
    );
    assert_eq!(kind(&healthy, &fenced, &[]), Some(FindingKind::BrokerDown));
    assert_eq!(kind(&healthy, &at(Hung), &[1]), None);
    assert_eq!(kind(&healthy, &fenced, &[1]), None);
    assert_eq!(kind(&at(Hung), &fenced, &[]), None);
    assert_eq!(kind(&at(Unreachable), &at(Unreachable), &[]), None);
    fenced.cluster.partition_mut("t", 0).unwrap().isr = ids(&[2]);
    assert_eq!(
        kind(&healthy, &fenced, &[1]),
        Some(FindingKind::UnderReplicated)
    );
}

#[test]
fn drain_moves_leadership_of_a_partition_whose_metadata_reports_listener_not_found() {
    let mut now = cluster(2, &[&[1, 2]]);
    now.brokers.remove(&BrokerId(1));
    let partition = now.partition_mut("t", 0).unwrap();
    (partition.leader, partition.isr) = (None, ids(&[2]));
    partition.error = Some(ErrorCode::LISTENER_NOT_FOUND);
    let led = |cluster: &Cluster| View::new(cluster.clone()).leaderships(&ids(&[1])).len();
    assert_eq!(led(&now), 1);
    let after = apply(&mut drain(&now, &ids(&[1]), &ids(&[]), None).unwrap(), &now);
    assert_eq!(after.partition("t", 0).unwrap().leader, Some(BrokerId(2)));
    assert_eq!(led(&after), 0);
}

#[test]
fn broker_may_lead_topics_hidden_by_acls_unless_describe_log_dirs_rules_it_out() {
    let mut view = View::new(cluster(3, &[]));
    for id in [1, 2] {
        view.brokers.get_mut(&BrokerId(id)).unwrap().log_dirs = Some(Vec::new());
    }
    let host = view.brokers.get_mut(&BrokerId(1)).unwrap();
    host.hidden.insert(("secret".into(), 0));
    assert_eq!(
        [1, 2, 3].map(|id| view.leaderships(&ids(&[id])).len()),
        [1, 0, 1]
    );
}

#[test]
fn broker_is_cordoned_only_if_all_its_log_dirs_are_cordoned() {
    for (cordoned, expected) in [
        (&[][..], false),
        (&[true, false], false),
        (&[true; 2], true),
    ] {
        let mut view = View::new(cluster(1, &[]));
        let dirs = cordoned.iter().map(|&is_cordoned| {
            let mut dir = LogDir::default();
            dir.is_cordoned = is_cordoned;
            dir
        });
        view.brokers.get_mut(&BrokerId(1)).unwrap().log_dirs = Some(dirs.collect());
        assert_eq!(view.is_cordoned(BrokerId(1)), expected);
    }
}

#[test]
fn drain_moves_leadership_to_a_lagging_broker_only_if_there_is_no_other_candidate() {
    let mut view = View::new(cluster(3, &[&[1, 2, 3], &[1, 2, 3], &[1, 2, 3], &[1, 2]]));
    view.brokers.get_mut(&BrokerId(2)).unwrap().is_lagging = true;
    let now = view.for_moves().cluster;
    let mut plan = drain(&now, &ids(&[1]), &ids(&[]), None).unwrap();
    let drained = apply(&mut plan, &now);
    let leaders = partitions(&drained).map(|it| it.leader.unwrap().0);
    assert_eq!(Vec::from_iter(leaders), [3, 3, 3, 2]);
    let balanced = apply(&mut balance(&now, &Default::default()).unwrap(), &now);
    assert_eq!(balanced.leader_counts()[&BrokerId(2)], 0);
}

/// Makes a broker's replica of t-0 lag by `offsets`.
fn lag(view: &mut View, broker: i32, offsets: u64) {
    let state = view.brokers.get_mut(&BrokerId(broker)).unwrap();
    state.lagging_replicas.insert(("t".into(), 0), offsets);
}

#[test]
fn obstacles_depend_on_the_current_leader() {
    let two = BrokerId(2);
    for (leader, expected) in [
        (Responding, Err(Obstacle::BadAddress(two))),
        (Stale, Err(Obstacle::BadAddress(two))),
        (Unreachable, Err(Obstacle::Lagging(two))),
        (Hung, Ok(())),
        (Silent, Ok(())),
    ] {
        let mut view = view(&cluster(2, &[&[1, 2]]), 1, leader);
        lag(&mut view, 2, 5);
        view.brokers.get_mut(&two).unwrap().is_refusing = true;
        let partition = view.cluster.partition("t", 0).unwrap();
        assert_eq!(
            view.may_lead(&"t".into(), partition, two),
            expected,
            "{leader:?}"
        );
    }
}

#[test]
fn planners_avoid_a_bad_address() {
    let mut view = View::new(cluster(3, &[&[1, 2, 3] as &[i32]; 6]));
    view.brokers.get_mut(&BrokerId(2)).unwrap().is_misdirected = true;
    let now = view.for_moves().cluster;
    for plan in [
        drain(&now, &ids(&[1]), &ids(&[]), None),
        balance(&now, &Default::default()),
    ] {
        let leaders = apply(&mut plan.unwrap(), &now).leader_counts();
        assert!(leaders[&BrokerId(2)] == 0 && leaders[&BrokerId(3)] >= 3);
    }
}

#[test]
fn drain_waits_for_a_sole_follower_unless_the_leader_may_cause_its_lag() {
    let lagging = Some(Obstacle::Lagging(BrokerId(2)));
    for (second, does_it_lag, expected) in [(3, false, lagging), (3, true, None), (2, false, None)]
    {
        let mut view = View::new(cluster(3, &[&[1, 2], &[1, second]]));
        lag(&mut view, 2, 10);
        if does_it_lag {
            let state = view.brokers.get_mut(&BrokerId(second)).unwrap();
            state.lagging_replicas.insert(("t".into(), 1), 10);
        }

        let now = view.for_moves().cluster;
        let plan = drain(&now, &ids(&[1]), &ids(&[]), None).unwrap();
        assert_eq!(plan.reason_to_wait(&plan.moves()[0], &now), expected);
    }
}

#[test]
fn restore_does_not_wait_for_a_broker_that_was_down_before_the_drain() {
    let mut before = cluster(3, &[&[3, 1, 2]]);
    let partition = before.partition_mut("t", 0).unwrap();
    partition.leader = Some(BrokerId(1));
    partition.isr.retain(|id| id.0 != 3);

    let mut plan = drain(&before, &ids(&[1]), &ids(&[]), None).unwrap();
    let after = apply(&mut plan, &before);
    assert_eq!(after.partition("t", 0).unwrap().leader, Some(BrokerId(2)));

    let restored = restore(&mut plan, &after);
    assert_eq!(restored.partition("t", 0).unwrap().replicas[0], BrokerId(3));
}

#[test]
fn only_a_drain_proceeds_if_all_followers_lag() {
    let mut view = View::new(cluster(3, &[&[1, 2, 3]]));
    lag(&mut view, 3, 10);
    let one_lags = view.clone().for_moves().cluster;
    lag(&mut view, 2, 20);
    let all_lag = view.for_moves().cluster;

    let drain = drain(&all_lag, &ids(&[1]), &ids(&[]), None).unwrap();
    assert_eq!(drain.moves()[0].target[0], BrokerId(3));
    let transfer = transfer(&all_lag, "t", 0, BrokerId(3)).unwrap();
    let lagging = Some(Obstacle::Lagging(BrokerId(3)));
    for (plan, cluster, expected) in [
        (&drain, &all_lag, None),
        (&drain, &one_lags, lagging),
        (&transfer, &all_lag, lagging),
    ] {
        assert_eq!(plan.reason_to_wait(&plan.moves()[0], cluster), expected);
    }
}

#[test]
fn hung_leader_excuses_a_bad_address() {
    let (now, follower) = (cluster(3, &[&[1, 2]]), BrokerId(2));
    let mut view = view(&now, 1, Hung);
    view.brokers.get_mut(&follower).unwrap().is_misdirected = true;
    let result = view.may_lead(&"t".into(), now.partition("t", 0).unwrap(), follower);
    assert_eq!(result, Ok(()));
}

#[test]
fn timeout_does_not_excuse_a_bad_address() {
    let (now, follower) = (cluster(3, &[&[1, 2]]), BrokerId(2));
    let mut view = view(&now, 1, Hung);
    view.brokers.get_mut(&BrokerId(1)).unwrap().is_unconfirmed = true;
    view.brokers.get_mut(&follower).unwrap().is_misdirected = true;
    let result = view.may_lead(&"t".into(), now.partition("t", 0).unwrap(), follower);
    assert_eq!(result, Err(Obstacle::BadAddress(follower)));
}

/// Returns a view in which the connections to the brokers `timing_out` time out.
fn with_timeouts(cluster: Cluster, timing_out: &[i32]) -> View {
    let mut view = View::new(cluster);
    for &id in timing_out {
        let mut state = BrokerState::new(Unreachable, "connection timed out");
        state.is_timing_out = true;
        view.brokers.insert(BrokerId(id), state);
    }
    view.judge_timeouts();
    view
}

#[test]
fn timeouts_refuse_a_broker_only_if_two_others_and_most_respond() {
    let two = BrokerId(2);
    for (brokers, timing_out, is_refused) in [
        (2, &[2][..], false),
        (3, &[2], true),
        (3, &[2, 3], false),
        (4, &[2, 3], true),
        (5, &[2, 3], true),
        (5, &[2, 3, 4], false),
    ] {
        let view = with_timeouts(cluster(brokers, &[&[1, 2]]), timing_out);
        let partition = view.cluster.partition("t", 0).unwrap();
        assert_eq!(
            view.may_lead(&"t".into(), partition, two).err(),
            is_refused.then_some(Obstacle::BadAddress(two)),
            "{timing_out:?} of {brokers}"
        );
    }
}

#[test]
fn timeouts_do_not_count_against_a_leader() {
    let view = with_timeouts(cluster(3, &[&[1, 2], &[2, 3]]), &[2]);
    let [followed, led] = [0, 1].map(|index| view.cluster.partition("t", index).unwrap());

    assert_eq!(view.may_lead(&"t".into(), followed, BrokerId(2)), Ok(()));
    assert!(!view.needs_new_leader(led));
}

#[test]
fn timeouts_only_steer_the_drain_of_a_failed_leader() {
    for status in [Stale, Hung, Silent] {
        let mut view = with_timeouts(cluster(5, &[&[1, 2], &[1, 2, 3], &[3, 4]]), &[2]);
        view.brokers.get_mut(&BrokerId(1)).unwrap().status = status;
        view.judge_timeouts();
        assert!(view.has_broken_address(BrokerId(2)));

        let partition = view.cluster.partition("t", 0).unwrap();
        assert_eq!(view.may_lead(&"t".into(), partition, BrokerId(2)), Ok(()));

        let now = view.for_moves().cluster;
        let after = apply(&mut drain(&now, &ids(&[1]), &ids(&[]), None).unwrap(), &now);
        let leaders = [0, 1].map(|index| after.partition("t", index).unwrap().leader);
        assert_eq!(leaders, [2, 3].map(|id| Some(BrokerId(id))), "{status:?}");
    }
}
