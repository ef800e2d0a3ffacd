use klamm_plan::FindingKind::{
    BrokerDown, NoQuorum, Offline, UnderMinIsr, UnderReplicated, VoterLagging,
};
use klamm_plan::{Assessment, BrokerId, Cluster, Controllers, FindingKind, Quorum, View};

use crate::{cluster, ids};

fn kinds(assessment: Assessment) -> Vec<FindingKind> {
    let problems = assessment.problems.into_iter();
    problems.map(|(_, finding)| finding.kind).collect()
}

fn health(cluster: &Cluster) -> Vec<FindingKind> {
    kinds(View::new(cluster.clone()).check_health())
}

fn stop(cluster: &Cluster, nodes: &[i32]) -> Vec<FindingKind> {
    kinds(View::new(cluster.clone()).check_stop(&ids(nodes)))
}

fn regression(before: &Cluster, after: &Cluster) -> Option<FindingKind> {
    let finding = View::new(after.clone()).regression(&View::new(before.clone()), &[].into());
    finding.map(|finding| finding.kind)
}

/// A view of one broker, and of a quorum in which the voters 7 and 8 have caught up.
fn with_voters(voters: &[i32]) -> View {
    let mut quorum = Quorum::default();
    quorum.voters = ids(voters);
    quorum.caught_up = ids(&voters[..voters.len().min(2)]);

    let mut view = View::new(cluster(1, &[]));
    view.controllers = Controllers::Quorum(quorum);
    view
}

#[test]
fn safe_to_stop_check_reports_partitions_that_would_be_offline_or_under_min_isr() {
    let mut cluster = cluster(4, &[&[1, 2, 3], &[4]]);
    cluster.topics.get_mut("t").unwrap().min_isr = 2;
    assert_eq!(health(&cluster), []);
    assert_eq!(stop(&cluster, &[1]), []);
    assert_eq!(stop(&cluster, &[1, 2, 4]), [Offline, UnderMinIsr]);
    assert!(View::new(cluster).require_nodes(&ids(&[9])).is_err());
}

#[test]
fn safe_to_stop_check_counts_only_caught_up_voters_towards_the_quorum_majority() {
    let view = with_voters(&[7, 8, 9]);
    let stop = |node| kinds(view.check_stop(&ids(&[node])));
    assert_eq!(
        [stop(1), stop(9), stop(8)],
        [vec![], vec![], vec![NoQuorum]]
    );
    assert_eq!(kinds(view.check_health()), [VoterLagging]);
}

#[test]
fn safe_to_stop_check_names_a_single_voter_as_the_cause() {
    let assessment = with_voters(&[7]).check_stop(&ids(&[7]));
    assert!(
        assessment.problems[0]
            .1
            .detail
            .ends_with("has no other voter")
    );
}

#[test]
fn cluster_health_comparison_reports_only_problems_that_did_not_exist_before() {
    let before = cluster(3, &[&[1, 2, 3]]);
    let mut after = before.clone();
    after.partition_mut("t", 0).unwrap().isr = ids(&[1, 2]);
    assert_eq!(regression(&before, &after), Some(UnderReplicated));
    after.partition_mut("t", 0).unwrap().leader = None;
    assert_eq!(regression(&before, &after), Some(Offline));
    after.brokers.remove(&BrokerId(3));
    assert_eq!(regression(&before, &after), Some(BrokerDown));
    assert_eq!(health(&after), [Offline, BrokerDown]);
    assert_eq!(regression(&after, &after), None);
    assert_eq!(regression(&after, &before), None);
    assert_eq!(
        regression(&before, &cluster(3, &[&[1, 2]])),
        None,
        "a completed reassignment must not count as a new health problem"
    );
}

#[test]
fn stopping_an_out_of_sync_replica_is_safe_unless_the_partition_is_offline() {
    let mut cluster = cluster(2, &[&[1, 2]]);
    cluster.topics.get_mut("t").unwrap().min_isr = 2;
    cluster.partition_mut("t", 0).unwrap().isr = ids(&[1]);
    assert_eq!(stop(&cluster, &[2]), []);
    // An offline partition may have to be recovered from it.
    cluster.partition_mut("t", 0).unwrap().leader = None;
    assert_eq!(stop(&cluster, &[2]), [Offline]);
}

#[test]
fn safe_to_stop_check_uses_the_min_isr_config_of_the_broker_that_would_become_leader() {
    let mut cluster = cluster(3, &[&[1, 2, 3]]);
    let topic = cluster.topics.get_mut("t").unwrap();
    topic.min_isr = 3;
    topic.min_isr_by_broker = [(BrokerId(1), 1), (BrokerId(3), 1)].into();
    assert_eq!(stop(&cluster, &[3]), []);
    assert_eq!(stop(&cluster, &[1]), [UnderMinIsr]);
    assert_eq!(stop(&cluster, &[1, 2]), []);
}

#[test]
fn health_check_does_not_cap_min_isr_at_the_replication_factor_before_kafka_3_7() {
    let mut cluster = cluster(1, &[&[1]]);
    cluster.topics.get_mut("t").unwrap().min_isr = 2;
    assert_eq!(health(&cluster), []);
    cluster.uncapped_min_isr = ids(&[1]);
    assert_eq!(health(&cluster), [UnderMinIsr]);
}
