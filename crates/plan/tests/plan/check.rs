#![allow(deprecated, reason = "the released functions must keep working")]

use klamm_plan::FindingKind::{
    BrokerDown, NoQuorum, Offline, UnderMinIsr, UnderReplicated, VoterLagging,
};
use klamm_plan::{BrokerId, Finding, FindingKind, Quorum, check_health, check_stop, regression};

use crate::{cluster, ids};

fn kinds(findings: impl IntoIterator<Item = Finding>) -> Vec<FindingKind> {
    findings.into_iter().map(|finding| finding.kind).collect()
}

#[test]
fn safe_to_stop_check_reports_partitions_that_would_be_offline_or_under_min_isr() {
    let mut cluster = cluster(4, &[&[1, 2, 3], &[4]]);
    cluster.topics.get_mut("t").unwrap().min_isr = 2;
    assert_eq!(check_health(&cluster, None), []);
    let stop = |nodes: &[i32]| check_stop(&cluster, None, &ids(nodes)).map(kinds);
    assert_eq!(stop(&[1]), Ok(vec![]));
    assert_eq!(stop(&[1, 2, 4]), Ok(vec![Offline, UnderMinIsr]));
    assert!(stop(&[9]).is_err());
}

#[test]
fn safe_to_stop_check_counts_only_caught_up_voters_towards_the_quorum_majority() {
    let cluster = cluster(1, &[]);
    let mut quorum = Quorum::default();
    (quorum.voters, quorum.caught_up) = (ids(&[7, 8, 9]), ids(&[7, 8]));
    let stop = |node| kinds(check_stop(&cluster, Some(&quorum), &ids(&[node])).unwrap());
    assert_eq!(
        [stop(1), stop(9), stop(8)],
        [vec![], vec![], vec![NoQuorum]]
    );
    assert_eq!(kinds(check_health(&cluster, Some(&quorum))), [VoterLagging]);
}

#[test]
fn safe_to_stop_check_names_a_single_voter_as_the_cause() {
    let mut quorum = Quorum::default();
    (quorum.voters, quorum.caught_up) = (ids(&[7]), ids(&[7]));
    let findings = check_stop(&cluster(1, &[]), Some(&quorum), &ids(&[7])).unwrap();
    assert!(findings[0].detail.ends_with("has no other voter"));
}

#[test]
fn cluster_health_comparison_reports_only_problems_that_did_not_exist_before() {
    let before = cluster(3, &[&[1, 2, 3]]);
    let mut after = before.clone();
    after.partition_mut("t", 0).unwrap().isr = ids(&[1, 2]);
    assert_eq!(kinds(regression(&before, &after)), [UnderReplicated]);
    after.partition_mut("t", 0).unwrap().leader = None;
    assert_eq!(kinds(regression(&before, &after)), [Offline]);
    after.brokers.remove(&BrokerId(3));
    assert_eq!(kinds(regression(&before, &after)), [BrokerDown]);
    assert_eq!(kinds(check_health(&after, None)), [Offline, BrokerDown]);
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
    assert_eq!(check_stop(&cluster, None, &ids(&[2])), Ok(vec![]));
    // An offline partition may have to be recovered from it.
    cluster.partition_mut("t", 0).unwrap().leader = None;
    let findings = check_stop(&cluster, None, &ids(&[2])).map(kinds);
    assert_eq!(findings, Ok(vec![Offline]));
}

#[test]
fn safe_to_stop_check_uses_the_min_isr_config_of_the_broker_that_would_become_leader() {
    let mut cluster = cluster(3, &[&[1, 2, 3]]);
    let topic = cluster.topics.get_mut("t").unwrap();
    topic.min_isr = 3;
    topic.min_isr_by_broker = [(BrokerId(1), 1), (BrokerId(3), 1)].into();
    let stop = |nodes: &[i32]| kinds(check_stop(&cluster, None, &ids(nodes)).unwrap());
    assert_eq!(stop(&[3]), []);
    assert_eq!(stop(&[1]), [UnderMinIsr]);
    assert_eq!(stop(&[1, 2]), []);
}

#[test]
fn health_check_does_not_cap_min_isr_at_the_replication_factor_before_kafka_3_7() {
    let mut cluster = cluster(1, &[&[1]]);
    cluster.topics.get_mut("t").unwrap().min_isr = 2;
    assert_eq!(check_health(&cluster, None), []);
    cluster.uncapped_min_isr = ids(&[1]);
    assert_eq!(kinds(check_health(&cluster, None)), [UnderMinIsr]);
}
