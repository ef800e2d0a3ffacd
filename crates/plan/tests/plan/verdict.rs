use klamm_plan::BrokerStatus::{Hung, Responding, Silent, Slow, Stale, TlsFailed, Unreachable};
use klamm_plan::{
    Assessment, BrokerId, BrokerState, BrokerStatus, Cause, Controllers, LogDir, Quorum,
    Reassignment, Unverified, Verdict, View,
};
use klamm_protocol::ErrorCode;

use crate::{cluster, ids};

/// Four brokers. Broker 4 shares no partition with the others.
fn view() -> View {
    View::new(cluster(4, &[&[1, 2, 3], &[2, 3, 1]]))
}

fn broker(view: &mut View, id: i32) -> &mut BrokerState {
    view.brokers.get_mut(&BrokerId(id)).unwrap()
}

fn with_status(id: i32, status: BrokerStatus) -> View {
    let mut view = view();
    broker(&mut view, id).status = status;
    view
}

fn causes(assessment: Assessment) -> Vec<Cause> {
    let problems = assessment.problems.into_iter();
    problems.map(|(cause, _)| cause).collect()
}

fn stop(view: &View, id: i32) -> Verdict {
    view.check_stop(&ids(&[id])).verdict()
}

#[test]
fn broker_is_unsafe_to_stop_if_it_shares_a_partition_with_a_faulty_broker() {
    for status in [Stale, Hung, Silent, Slow, TlsFailed] {
        let view = with_status(3, status);
        let cause = [Cause::BrokerFaulty(BrokerId(3), status)];
        assert_eq!(causes(view.check_health()), cause);
        assert_eq!(causes(view.check_stop(&ids(&[1]))), cause);
        assert_eq!([stop(&view, 3), stop(&view, 4)], [Verdict::Safe; 2]);
        let usable = view.clone().for_moves().cluster;
        assert_eq!(
            usable.partition("t", 0).unwrap().isr,
            ids::<Vec<_>>(&[1, 2])
        );
    }
}

#[test]
fn safe_to_stop_check_is_inconclusive_for_partitions_on_an_unreachable_broker() {
    let mut view = with_status(3, Unreachable);
    let item = Unverified::new(Some(BrokerId(3)), "broker 3", "firewall");
    view.unverified.push(item);
    assert_eq!(view.check_health().verdict(), Verdict::Unverified);
    assert_eq!([stop(&view, 1), stop(&view, 3)], [Verdict::Unverified; 2]);
    assert_eq!(stop(&view, 4), Verdict::Safe);
}

#[test]
fn safe_to_stop_check_fails_if_only_brokers_with_stale_metadata_are_reachable() {
    let mut view = with_status(3, Stale);
    for id in [1, 2, 4] {
        broker(&mut view, id).status = Unreachable;
    }
    assert_eq!(stop(&view, 4), Verdict::Unsafe);
}

#[test]
fn broker_is_unsafe_to_stop_if_it_hosts_a_topic_that_the_user_cannot_describe() {
    let mut view = view();
    broker(&mut view, 4).hidden.insert(("secret".into(), 0));
    assert_eq!(causes(view.check_health()), [Cause::Unreadable]);
    assert_eq!(stop(&view, 4), Verdict::Unsafe);
    assert_eq!(stop(&view, 1), Verdict::Safe);
    view.retain_topics(|name| name != "secret");
    assert_eq!(stop(&view, 4), Verdict::Safe);
}

#[test]
fn safe_to_stop_check_fails_without_a_controller_majority() {
    let mut quorum = Quorum::default();
    (quorum.voters, quorum.caught_up) = (ids(&[7, 8, 9]), ids(&[7]));
    let unavailable = Controllers::Unavailable("timeout".into());
    for controllers in [Controllers::Quorum(quorum), unavailable] {
        let mut view = view();
        view.controllers = controllers;
        assert_eq!(causes(view.check_stop(&ids(&[1]))), [Cause::NoQuorum]);
        assert_eq!(view.require_nodes(&ids(&[8])), Ok(()));
    }
}

#[test]
fn health_check_treats_a_replica_in_a_failed_log_dir_as_out_of_sync() {
    let mut view = view();
    view.cluster.topics.get_mut("t").unwrap().min_isr = 2;
    let (mut good, mut failed) = (LogDir::default(), LogDir::default());
    good.replicas.insert(("t".into(), 1), 0);
    failed.error = Some(ErrorCode::KAFKA_STORAGE_ERROR);
    broker(&mut view, 3).log_dirs = Some(vec![good, failed]);
    view.mark_failed_replicas();
    let cause = Cause::LogDirFailed(BrokerId(3));
    assert_eq!(causes(view.check_health()), [cause.clone(), cause.clone()]);
    assert_eq!(causes(view.check_stop(&ids(&[1]))), [cause]);
}

#[test]
fn health_check_reports_the_cause_of_each_out_of_sync_replica() {
    let mut view = View::new(cluster(3, &[&[1, 2], &[1, 3], &[1, 4], &[1], &[2]]));
    for index in 0..3 {
        view.cluster.partition_mut("t", index).unwrap().isr = ids(&[1]);
    }
    let mut reassignment = Reassignment::default();
    reassignment.adding = ids(&[3]);
    view.reassignments.insert(("t".into(), 1), reassignment);
    let unlisted = view.cluster.partition_mut("t", 4).unwrap();
    (unlisted.leader, unlisted.error) = (None, Some(ErrorCode::LISTENER_NOT_FOUND));
    let expected = [
        Cause::MissingListener,
        Cause::BrokerDown(BrokerId(4)),
        Cause::ReplicasLagging(BrokerId(2)),
        Cause::Reassignment,
        Cause::BrokerDown(BrokerId(4)),
    ];
    assert_eq!(causes(view.check_health()), expected);
    let after_stop = causes(view.check_stop(&ids(&[1])));
    assert_eq!(after_stop.last(), Some(&Cause::TooFewReplicas));
}

#[test]
fn safe_to_stop_check_assumes_that_a_follower_missing_from_metadata_may_be_in_sync() {
    let mut cluster = cluster(1, &[&[1, 2]]);
    cluster.partition_mut("t", 0).unwrap().isr = ids(&[1]);
    let mut view = View::new(cluster);
    assert_eq!(stop(&view, 2), Verdict::Unverified);
    view.cluster.topics.get_mut("t").unwrap().min_isr = 2;
    assert_eq!(stop(&view, 2), Verdict::Unsafe);
}

#[test]
fn health_check_attributes_out_of_sync_followers_to_a_hung_leader_or_replication_throttle() {
    let mut view = view();
    view.cluster.partition_mut("t", 0).unwrap().isr = ids(&[1]);
    broker(&mut view, 2).is_throttled = true;
    broker(&mut view, 3).is_throttled = true;
    assert_eq!(causes(view.check_health()), [Cause::Throttled(BrokerId(2))]);
    broker(&mut view, 1).status = Hung;
    let cause = Cause::BrokerFaulty(BrokerId(1), Hung);
    assert_eq!(causes(view.check_health()), [cause.clone(), cause]);
}

#[test]
fn health_check_reports_a_broker_still_starting_up_as_the_cause_of_an_offline_partition() {
    let mut cluster = cluster(1, &[&[1, 2]]);
    let partition = cluster.partition_mut("t", 0).unwrap();
    (partition.leader, partition.isr) = (None, Vec::new());
    let mut view = View::new(cluster);
    view.starting = ids(&[2]);
    let cause = Cause::BrokerStarting(BrokerId(2));
    assert_eq!(causes(view.check_health()), [cause.clone(), cause]);
}

#[test]
fn failed_safe_to_stop_check_reports_why_min_isr_would_be_violated() {
    let mut view = view();
    for (min_isr, cause) in [(2, Cause::TooManyNodes), (3, Cause::TooFewReplicas)] {
        view.cluster.topics.get_mut("t").unwrap().min_isr = min_isr;
        let assessment = view.check_stop(&ids(&[1, 2]));
        assert_eq!(causes(assessment), [cause.clone(), cause]);
    }
}

#[test]
fn brokers_with_tls_faults_can_be_restarted_in_turn() {
    let mut view = with_status(3, TlsFailed);
    broker(&mut view, 2).status = TlsFailed;
    let verdicts = [1, 2, 3].map(|id| stop(&view, id));
    assert_eq!(verdicts, [Verdict::Unsafe, Verdict::Safe, Verdict::Safe]);
}

#[test]
fn forecast_does_not_read_as_an_outage() {
    let mut view = View::new(cluster(2, &[&[1], &[1]]));
    view.cluster.partition_mut("t", 1).unwrap().leader = None;
    let problems = view.check_stop(&ids(&[1])).problems;
    let texts = Vec::from_iter(problems.iter().map(|(_, finding)| finding.to_string()));
    let expected = [
        "t-0 would be offline: replicas [1], ISR []",
        "t-1 is offline: replicas [1], ISR []",
    ];
    assert_eq!(texts, expected);
}

#[test]
fn reassignment_passes_only_if_it_costs_no_redundancy() {
    for (isr, min_isr, status, is_healthy) in [
        (&[1, 2][..], 2, Responding, true),
        (&[1], 1, Responding, false),
        (&[1, 2], 3, Responding, false),
        (&[1, 2], 2, Hung, false),
    ] {
        let mut view = with_status(3, status);
        view.cluster.topics.get_mut("t").unwrap().min_isr = min_isr;
        view.cluster.partition_mut("t", 0).unwrap().isr = ids(isr);
        let reassignment = view.reassignments.entry(("t".into(), 0)).or_default();
        reassignment.adding = ids(&[3]);
        assert_eq!(view.healthy_reassignments().next().is_some(), is_healthy);
        let problems = view.check_health_allowing_reassignments().problems;
        assert_eq!(problems.is_empty(), is_healthy, "{problems:?}");
    }
}

#[test]
fn drain_is_blocked_only_by_partitions_that_it_makes_unwritable() {
    for (isr, min_isr, third, blockers) in [
        (&[1, 2, 3][..], 2, Responding, 0),
        (&[1, 2, 3], 2, Hung, 1),
        (&[1, 2], 2, Responding, 1),
        (&[1, 2], 3, Responding, 0),
        (&[1], 1, Responding, 0),
    ] {
        let mut view = with_status(3, third);
        view.cluster.topics.get_mut("t").unwrap().min_isr = min_isr;
        view.cluster.partition_mut("t", 0).unwrap().isr = ids(isr);
        assert_eq!(view.drain_blockers(BrokerId(1)).len(), blockers, "{isr:?}");
    }
}
