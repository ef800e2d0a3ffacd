//! The requests with which logs are compared. Broker 2 follows `t-0`, and has deleted all its records.

use std::sync::atomic::{AtomicUsize, Ordering};

use klamm_client::leadership::{CheckOptions, Election, WaveOptions, WholeCluster};
use klamm_client::{ElectionType, TopicPartition};
use klamm_protocol::messages::elect_leaders::ElectLeadersRequest;

use super::check::check;
use super::large::set_isr;
use super::*;

/// Returns the cluster, and the number of lookups by timestamp, which have the error `code`.
fn emptied(code: ErrorCode) -> (Cluster, impl Fn() -> usize) {
    let cluster = healthy(&modern(), 1);
    let lookups = Arc::new(AtomicUsize::new(0));
    for (id, server) in (1..).zip(&cluster.brokers) {
        let lookups = lookups.clone();
        server.on(|_, _: ElectLeadersRequest| Reply::Answer(Default::default()));
        server.on(move |_, request: ListOffsetsRequest| {
            let timestamp = request.topics[0].partitions[0].timestamp;
            let mut found = ListOffsetsPartitionResponse {
                offset: if id == 2 || timestamp == -1 { 10 } else { 0 },
                ..Default::default()
            };
            if timestamp >= 0 {
                lookups.fetch_add(1, Ordering::Relaxed);
                found.error_code = code.0;
            }

            let topic = ListOffsetsTopicResponse {
                name: "t".into(),
                partitions: vec![found],
                ..Default::default()
            };
            Reply::Answer(ListOffsetsResponse {
                topics: vec![topic],
                ..Default::default()
            })
        });
    }
    (cluster, move || lookups.load(Ordering::Relaxed))
}

fn strict_stop(options: &mut CheckOptions) {
    options.stop.insert(BrokerId(1));
    options.strict = true;
}

fn scheduled() -> WaveOptions {
    let mut options = WaveOptions::default();
    options.pace = true;
    options.strict = true;
    options
}

#[tokio::test(start_paused = true)]
async fn scheduled_commands_look_up_no_timestamp() {
    let (cluster, lookups) = emptied(ErrorCode::NONE);
    let admin = cluster.admin().await;
    assert!(check(&admin, |_| {}).await.passed);
    let mut election = Election::new(&admin, ElectionType::Preferred);
    assert!(
        election
            .elect(&WholeCluster, scheduled(), drop)
            .await
            .unwrap()
    );
    assert_eq!(lookups(), 0);

    assert!(!check(&admin, strict_stop).await.passed);
    assert_eq!(lookups(), 3);
}

#[tokio::test(start_paused = true)]
async fn waiting_check_compares_the_logs_once() {
    let (cluster, lookups) = emptied(ErrorCode::NONE);
    let admin = cluster.admin().await;
    set_isr(&cluster, 0, &[1]);
    let rejoin = async {
        tokio::time::sleep(20 * SECOND).await;
        set_isr(&cluster, 0, &[1, 2]);
    };
    let checked = check(&admin, |options| {
        strict_stop(options);
        options.wait = Some(60 * SECOND);
    });

    let (outcome, ()) = tokio::join!(checked, rejoin);
    assert_eq!(outcome.assessment.verdict(), Verdict::Unsafe);
    assert_eq!(lookups(), 3);
}

#[tokio::test(start_paused = true)]
async fn tiered_and_compacted_topics_are_skipped() {
    for config in [
        ("remote.storage.enable", "true"),
        ("cleanup.policy", "compact,delete"),
    ] {
        let (cluster, lookups) = emptied(ErrorCode::NONE);
        set_configs(&cluster, 2, Ok(vec![("min.insync.replicas", "1"), config]));
        assert!(check(&cluster.admin().await, strict_stop).await.passed);
        assert_eq!(lookups(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn unreadable_log_is_not_verified() {
    let (cluster, _) = emptied(ErrorCode::KAFKA_STORAGE_ERROR);
    let outcome = check(&cluster.admin().await, strict_stop).await;
    assert_eq!(outcome.assessment.verdict(), Verdict::Unverified);
    assert!(!outcome.passed);
}

#[tokio::test(start_paused = true)]
async fn stop_of_a_faulty_leader_only_warns() {
    let (cluster, _) = emptied(ErrorCode::NONE);
    cluster.metadata().topics[0].partitions[0].replica_nodes = [1, 2, 3].into_iter().collect();
    set_isr(&cluster, 0, &[1, 2, 3]);
    set_quorum(&cluster, &[1]);

    let outcome = check(&cluster.admin().await, strict_stop).await;
    assert_eq!(statuses(&outcome.view)[0], Stale);
    assert!(outcome.passed, "{:?}", outcome.assessment);
    assert!(outcome.successors[0].warnings[0].contains("deletes 10 records"));
}

#[tokio::test(start_paused = true)]
async fn election_assumes_the_defaults_in_zookeeper_mode() {
    let (cluster, _) = emptied(ErrorCode::NONE);
    cluster.metadata().topics[0].partitions[0].replica_nodes = [2, 1].into_iter().collect();
    // Only a request for the topic's configs would find this excuse.
    set_configs(&cluster, 2, Ok(vec![("remote.storage.enable", "true")]));
    let admin = cluster.admin().await;
    let election = Election::new(&admin, ElectionType::Preferred);
    let partitions = [TopicPartition::new("t", 0)];
    let mut view = election.read_view().await.unwrap();
    assert_eq!(
        election
            .compare_leaders(&view, &partitions, &scheduled())
            .await,
        []
    );

    view.uses_zookeeper = true;
    let refusal = &election
        .compare_leaders(&view, &partitions, &scheduled())
        .await[0];
    assert!(refusal.detail.contains("has not read whether"), "{refusal}");
}
