//! What a refused command leaves, and what it offers.

use super::*;

const DRAIN: &str = "drain 1 --topic t --plan @p";

#[tokio::test(flavor = "multi_thread")]
async fn drain_is_refused_only_without_a_fit_successor() {
    let mut case = Case::new(DRAIN, true).await;
    let refusal = case.keep("", 1, SHORTER).await;
    assert!(!refusal.stderr.contains("--exclude-broker"), "{refusal}");

    fs::remove_file(case.f.expand("@p")).unwrap();
    for partition in 0..2 {
        case.f.reassign(partition, &[1, 2, 3]).await;
    }
    case.keep("", 0, SHORTER).await;
    assert_eq!(case.f.counts().await, [0, 0, 2]);
    assert_eq!(case.records().await, RECORDS);
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_restore_keeps_the_drain() {
    let mut case = Case::new("drain 2 --plan @p", true).await;
    case.f.create("followed", &[&[1, 2, 3]]).await;
    case.f.reassign(0, &[2, 1]).await;
    case.keep("", 0, "").await;

    case.command = "restore @p";
    case.keep("", 1, SHORTER).await;
    let cluster = usable_cluster(&case.f.admin).await;
    for (topic, _, partition) in cluster.partitions() {
        assert_eq!(partition.replicas.last(), Some(&BrokerId(2)), "{topic}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn command_lists_one_set_of_gaps() {
    let mut case = Case::new("balance --topic t --dry-run", true).await;
    case.set_retention(7).await;

    // Broker 2 is the only successor in `t-0`, and can go last in `t-1`.
    case.f.reassign(1, &[1, 2, 3]).await;

    for (command, status) in [(case.command, 0), (PLAIN_ROLL, 1)] {
        case.command = command;
        let finished = case.keep("", status, "go last in their lists").await;
        let sets = finished.stderr.matches("of its partitions (t-").count();
        assert_eq!(sets, 1, "{finished}");
    }
}
