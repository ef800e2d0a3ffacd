use std::sync::{Arc, Mutex};
use std::time::Duration;

use expect_test::expect;
use klamm_client::{
    ApiKey, ElectLeadersError, ElectLeadersOptions, ElectLeadersResult, ElectionScope,
    ElectionType, ErrorCode, MAX_ELECTIONS_PER_REQUEST, TopicPartition,
};
use klamm_net::testing::{FakeNetwork, FakeServer, Reply};
use klamm_protocol::messages::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};
use klamm_protocol::messages::elect_leaders::ElectLeadersRequest;

use crate::support::*;

/// A controller that rejects a cluster-wide election of more than 10,000 partitions. `needing`
/// partitions need an election; those that no request lists belong to the topic `late`.
fn refusing(cluster: &Cluster, mut needing: usize) -> Arc<Mutex<Vec<Vec<TopicPartition>>>> {
    let batches = Arc::new(Mutex::new(Vec::new()));
    let seen = batches.clone();
    cluster
        .broker(1)
        .on(move |_, request: ElectLeadersRequest| {
            let named = match asked(&request) {
                None if needing > 10_000 => {
                    return Reply::Answer(refused(ErrorCode::POLICY_VIOLATION));
                }
                None => (0..needing as i32)
                    .map(|index| partition("late", index))
                    .collect(),
                Some(named) => named,
            };
            needing -= named.len();
            let results = named.iter().map(|partition| {
                // Another client has elected this partition's leader in the meantime.
                let moved = (&*partition.topic, partition.partition.0) == ("b", 3);
                let code = if moved {
                    ErrorCode::ELECTION_NOT_NEEDED
                } else {
                    ErrorCode::NONE
                };
                (&*partition.topic, partition.partition.0, code)
            });
            let answer = elected(results);
            seen.lock().unwrap().push(named);
            Reply::Answer(answer)
        });
    batches
}

#[tokio::test(start_paused = true)]
async fn elect_leaders_for_all_partitions_is_split_into_batches_after_policy_violation() {
    let cluster = Cluster::new(2);
    cluster.add_topic("a", [2; 7_000]);
    cluster.add_topic("b", [2; 5_001]);
    cluster.add_topic("c", [1; 3_000]);
    let batches = refusing(&cluster, 12_003);
    let admin = cluster.admin().await;
    let results = elect_all(&admin, ElectionType::Preferred)
        .partitions()
        .await
        .unwrap();
    assert_eq!(results.len(), 12_002);
    assert!(results.values().all(Result::is_ok));
    assert!(
        !results.contains_key(&partition("b", 3)),
        "a partition that needs no election must be omitted"
    );
    let sizes: Vec<_> = batches.lock().unwrap().iter().map(Vec::len).collect();
    // A final cluster-wide request elects two partitions that the metadata did not list.
    let most = MAX_ELECTIONS_PER_REQUEST;
    assert_eq!(sizes, [most, most, 2_001, 2]);
}

#[tokio::test(start_paused = true)]
async fn batched_unclean_election_includes_only_leaderless_partitions() {
    let cluster = Cluster::new(2);
    cluster.add_topic("a", [2, -1, 1, -1]);
    let batches = refusing(&cluster, 10_001);
    let admin = cluster.admin().await;
    elect_all(&admin, ElectionType::Unclean)
        .all()
        .await
        .unwrap();
    assert_eq!(
        batches.lock().unwrap()[0],
        [partition("a", 1), partition("a", 3)]
    );
}

#[tokio::test(start_paused = true)]
async fn elect_leaders_splits_a_long_partition_list_into_several_requests() {
    let cluster = Cluster::new(1);
    let batches = refusing(&cluster, 10_001);
    let admin = cluster.admin().await;
    let named = (0..10_001).map(|index| partition("a", index)).collect();
    let options = ElectLeadersOptions::default();
    let scope = ElectionScope::Partitions(named);
    let result = admin.elect_leaders(ElectionType::Preferred, scope, options);
    assert_eq!(result.partitions().await.unwrap().len(), 10_001);
    let sizes: Vec<_> = batches.lock().unwrap().iter().map(Vec::len).collect();
    assert_eq!(sizes, [5_000, 5_000, 1]);
}

#[tokio::test(start_paused = true)]
async fn batched_elect_leaders_keeps_earlier_results_when_a_later_request_fails() {
    let text = second_part_refused(ErrorCode::UNKNOWN_SERVER_ERROR).await;
    expect!["broker-1:9092: ElectLeaders (43) failed with UNKNOWN_SERVER_ERROR (-1); 5000 partitions had already been processed"].assert_eq(&text);
    let text = second_part_refused(ErrorCode::CLUSTER_AUTHORIZATION_FAILED).await;
    expect!["broker-1:9092: not authorized: ElectLeaders (43) failed with CLUSTER_AUTHORIZATION_FAILED (31); 5000 partitions had already been processed"].assert_eq(&text);
}

#[tokio::test(start_paused = true)]
async fn error_of_a_stopped_election_has_the_decided_partitions() {
    let cluster = Cluster::new(1);
    let result = start_split_election(&cluster, ErrorCode::NOT_CONTROLLER).await;
    tokio::time::sleep(Duration::from_secs(1)).await;

    let stopped = result.stop();
    assert_eq!(stopped.len(), 5_000);
    let error = result.partitions().await.unwrap_err();
    assert!(matches!(error, ElectLeadersError::Call { decided, .. } if decided == stopped));
}

/// Starts an election whose second request fails with `code`.
async fn start_split_election(cluster: &Cluster, code: ErrorCode) -> ElectLeadersResult {
    cluster
        .broker(1)
        .on(move |_, request: ElectLeadersRequest| {
            let named = asked(&request).unwrap();
            let results = named
                .iter()
                .map(|p| (&*p.topic, p.partition.0, ErrorCode::NONE));
            match named[0].partition.0 {
                0 => Reply::Answer(elected(results)),
                _ => Reply::Answer(refused(code)),
            }
        });
    let admin = cluster.admin().await;
    let named = (0..5_002).map(|index| partition("a", index)).collect();
    let options = ElectLeadersOptions::default();
    let scope = ElectionScope::Partitions(named);
    admin.elect_leaders(ElectionType::Preferred, scope, options)
}

/// Returns the error message of a split election whose second request fails with `code`.
async fn second_part_refused(code: ErrorCode) -> String {
    let cluster = Cluster::new(1);
    let result = start_split_election(&cluster, code).await;
    let error = result.partitions().await.unwrap_err();
    let text = error.to_string();
    assert!(matches!(error, ElectLeadersError::Call { decided, .. } if decided.len() == 5_000));
    text
}

#[tokio::test(start_paused = true)]
async fn elect_leaders_returns_a_policy_violation_that_is_unrelated_to_request_size() {
    let cluster = Cluster::new(1);
    cluster
        .broker(1)
        .on(|_, _: ElectLeadersRequest| Reply::Answer(refused(ErrorCode::POLICY_VIOLATION)));
    let admin = cluster.admin().await;
    let text = outcome(&elect(&admin, &[("a", 0)])).await;
    expect!["broker-1:9092: ElectLeaders (43) failed with POLICY_VIOLATION (44)"].assert_eq(&text);
    // Every partition has its preferred leader, and the retry with an empty list is also rejected.
    let text = outcome(&elect_all(&admin, ElectionType::Preferred)).await;
    expect!["broker-1:9092: ElectLeaders (43) failed with POLICY_VIOLATION (44)"].assert_eq(&text);
    assert_eq!(
        cluster.broker(1).versions_of(ApiKey::ELECT_LEADERS).len(),
        3
    );
}

#[tokio::test(start_paused = true)]
async fn oversized_cluster_wide_elect_leaders_fails_when_using_bootstrap_controllers() {
    let network = FakeNetwork::new();
    let controller = FakeServer::offering(&modern());
    controller.on(|_, _: DescribeClusterRequest| {
        let brokers = vec![DescribeClusterBroker {
            broker_id: 1,
            host: "broker-1".into(),
            port: 9092,
            ..Default::default()
        }];
        let controller_id = 1;
        Reply::Answer(DescribeClusterResponse {
            controller_id,
            brokers,
            ..Default::default()
        })
    });
    controller.on(|_, _: ElectLeadersRequest| Reply::Answer(refused(ErrorCode::POLICY_VIOLATION)));
    network.add(&broker(1), &controller);
    let admin = connect_to_controllers(&network, "broker-1:9092")
        .await
        .unwrap();
    let text = outcome(&elect_all(&admin, ElectionType::Preferred)).await;
    expect!["broker-1:9092: too many partitions for one cluster-wide election; connect to a broker, or list the partitions"].assert_eq(&text);
}
