//! The readiness of one broker, and the requests that it costs.

use klamm_client::leadership::{LeadershipError, Readiness, ReadinessCheck};
use klamm_client::{Bootstrap, ServerAddress};
use klamm_protocol::messages::describe_quorum::Listener;
use klamm_protocol::messages::list_partition_reassignments::{
    ListPartitionReassignmentsResponse, OngoingPartitionReassignment, OngoingTopicReassignment,
};

use super::large::set_isr;
use super::offsets::{LATEST, set_offset};
use super::*;

/// A healthy cluster that lists no fenced brokers, as before Kafka 4.0.
fn cluster() -> Cluster {
    let offers = modern_but(ApiKey::DESCRIBE_CLUSTER, VersionRange::new(1, 0));
    healthy(&offers, 1)
}

fn once(node: i32) -> ReadinessCheck<'static> {
    ReadinessCheck::new(BrokerId(node), Duration::ZERO)
}

async fn run(cluster: &Cluster, check: ReadinessCheck<'_>) -> Result<Readiness, LeadershipError> {
    check.run(&cluster.admin().await, |_| {}).await
}

pub(super) async fn readiness(cluster: &Cluster, node: i32) -> Readiness {
    run(cluster, once(node)).await.unwrap()
}

fn count_requests(cluster: &Cluster, api: ApiKey) -> usize {
    let brokers = cluster.brokers.iter();
    brokers.map(|broker| broker.versions_of(api).len()).sum()
}

fn is_out_of_sync(readiness: &Readiness) -> bool {
    matches!(readiness, Readiness::OutOfSync { .. })
}

#[tokio::test(start_paused = true)]
async fn wait_reads_the_log_directories_once_and_no_offsets() {
    for offers in [modern(), zookeeper_mode()] {
        let cluster = healthy(&offers, 1);
        set_isr(&cluster, 0, &[1]);
        let rejoin = async {
            tokio::time::sleep(30 * SECOND).await;
            assert_eq!(count_requests(&cluster, ApiKey::DESCRIBE_LOG_DIRS), 0);
            set_isr(&cluster, 0, &[1, 2]);
        };

        let check = ReadinessCheck::new(BrokerId(2), 60 * SECOND);
        let (result, ()) = tokio::join!(run(&cluster, check), rejoin);

        assert_eq!(result.unwrap(), Readiness::Ready);
        assert_eq!(count_requests(&cluster, ApiKey::DESCRIBE_LOG_DIRS), 1);
        assert_eq!(count_requests(&cluster, ApiKey::LIST_OFFSETS), 0);
        assert!(count_requests(&cluster, ApiKey::METADATA) < 70);
    }
}

#[tokio::test(start_paused = true)]
async fn isr_in_another_brokers_metadata_does_not_count() {
    let cluster = cluster();
    freeze_metadata(&cluster, 1, 3_600 * SECOND);

    set_isr(&cluster, 0, &[1]);
    assert!(is_out_of_sync(&readiness(&cluster, 2).await));

    cluster.metadata().brokers.remove(2);
    assert_eq!(readiness(&cluster, 3).await, Readiness::Unlisted);
}

#[tokio::test(start_paused = true)]
async fn localhost_serves_only_its_own_broker_and_needs_no_advertised_address() {
    let cluster = cluster();
    let localhost = ServerAddress::new("localhost", 9092);
    cluster.network.add(&localhost, cluster.broker(2));
    for id in 1..=3 {
        cluster.network.swallow(&broker(id));
    }
    let admin = cluster
        .admin_with(|config| config.bootstrap = Bootstrap::Brokers(vec![localhost]))
        .await;

    let start = Instant::now();
    assert_eq!(once(2).run(&admin, |_| {}).await.unwrap(), Readiness::Ready);
    assert!(start.elapsed() < SECOND);

    once(1).run(&admin, |_| {}).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn missing_evidence_is_an_error() {
    let misdirect: fn(&Cluster) = |cluster| cluster.network.add(&broker(2), cluster.broker(1));
    let replace: fn(&Cluster) = |cluster| {
        let other = healthy(&modern(), 1);
        other.metadata().cluster_id = Some("other".into());
        cluster.network.add(&broker(2), other.broker(2));
    };
    let deny_configs: fn(&Cluster) =
        |cluster| set_min_isr(cluster, 2, Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
    let omit_log_dirs: fn(&Cluster) = |cluster| {
        let empty = |_, _: DescribeLogDirsRequest| Reply::Answer(Default::default());
        cluster.broker(2).on(empty);
    };
    let fail_log_dir: fn(&Cluster) = |cluster| {
        let response = DescribeLogDirsResponse {
            results: vec![DescribeLogDirsResult {
                error_code: ErrorCode::UNKNOWN_SERVER_ERROR.0,
                ..Default::default()
            }],
            ..Default::default()
        };
        let fail = move |_, _: DescribeLogDirsRequest| Reply::Answer(response.clone());
        cluster.broker(2).on(fail);
    };
    let cut_off: fn(&Cluster) = |cluster| {
        let silent = |_, _: DescribeQuorumRequest| Reply::Silence;
        cluster.broker(2).on(silent);
    };
    let run_redpanda: fn(&Cluster) =
        |cluster| cluster.metadata().cluster_id = Some("redpanda.1".into());

    for (fault, expected) in [
        (misdirect, "leads to another broker"),
        (replace, "leads to another cluster"),
        (deny_configs, "DESCRIBE_CONFIGS"),
        (omit_log_dirs, "log directories"),
        (fail_log_dir, "UNKNOWN_SERVER_ERROR"),
        (cut_off, "DescribeQuorum"),
        (cut_off, "no quorum"),
        (run_redpanda, "Redpanda"),
    ] {
        let cluster = cluster();
        fault(&cluster);

        let error = run(&cluster, once(2)).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn closed_connection_is_retried() {
    let cluster = cluster();
    let metadata = cluster.metadata().clone();
    let mut first = Some(Reply::Close);
    cluster
        .broker(1)
        .on(move |_, _: MetadataRequest| first.take().unwrap_or(Reply::Answer(metadata.clone())));

    assert_eq!(readiness(&cluster, 1).await, Readiness::Ready);
}

#[tokio::test(start_paused = true)]
async fn partition_counts_only_if_it_has_a_leader() {
    let cluster = cluster();
    cluster.add_topic("offline", [-1]);
    set_isr(&cluster, 1, &[1]);
    assert_eq!(readiness(&cluster, 2).await, Readiness::Ready);

    cluster.metadata().topics[1].partitions[0].error_code = ErrorCode::LISTENER_NOT_FOUND.0;
    assert!(is_out_of_sync(&readiness(&cluster, 2).await));
}

#[tokio::test(start_paused = true)]
async fn reassignment_excuses_only_the_replica_that_it_adds() {
    for (added, is_ready) in [(2, true), (3, false)] {
        let cluster = cluster();
        set_isr(&cluster, 0, &[1]);
        let partition = OngoingPartitionReassignment {
            adding_replicas: [added].into_iter().collect(),
            ..Default::default()
        };
        let response = ListPartitionReassignmentsResponse {
            topics: vec![OngoingTopicReassignment {
                name: "t".into(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        for server in &cluster.brokers {
            let response = response.clone();
            server
                .on(move |_, _: ListPartitionReassignmentsRequest| Reply::Answer(response.clone()));
        }

        assert_eq!(readiness(&cluster, 2).await == Readiness::Ready, is_ready);
    }
}

#[tokio::test(start_paused = true)]
async fn hidden_topic_fails_but_a_deleted_or_excluded_one_does_not() {
    let cluster = cluster();
    set_logs(&cluster, 2, &["deleted", "secret", "t"]);
    let visible = cluster.metadata().clone();
    cluster.broker(2).on(move |_, request: MetadataRequest| {
        let mut response = visible.clone();
        for topic in request.topics.into_iter().flatten() {
            let error = match topic.name.as_deref() {
                Some("secret") => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
                _ => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            };
            response.topics.push(MetadataResponseTopic {
                error_code: error.0,
                name: topic.name,
                ..Default::default()
            });
        }
        Reply::Answer(response)
    });

    let found = readiness(&cluster, 2).await;
    assert!(matches!(
        found,
        Readiness::HiddenPartitions { count: 1, .. }
    ));

    let excluding = once(2).with_topics(|name| name != "secret");
    assert_eq!(run(&cluster, excluding).await.unwrap(), Readiness::Ready);
}

#[tokio::test(start_paused = true)]
async fn broker_with_logs_awaits_the_partitions_of_a_new_zookeeper_controller() {
    let cluster = healthy(&zookeeper_mode(), 1);
    cluster.metadata().topics.clear();

    set_logs(&cluster, 2, &["t"]);
    assert_eq!(readiness(&cluster, 2).await, Readiness::StaleMetadata);

    set_logs(&cluster, 2, &[]);
    assert_eq!(readiness(&cluster, 2).await, Readiness::Ready);
}

#[tokio::test(start_paused = true)]
async fn stale_broker_is_not_ready_and_receives_no_disk_request() {
    let cluster = cluster();
    set_offset(&cluster, 2, |_| LATEST - 100);
    set_quorum(&cluster, &[3]);
    tokio::time::sleep(5 * SECOND).await;

    assert_eq!(readiness(&cluster, 2).await, Readiness::StaleMetadata);
    assert_eq!(readiness(&cluster, 3).await, Readiness::StaleMetadata);
    assert_eq!(count_requests(&cluster, ApiKey::DESCRIBE_LOG_DIRS), 0);

    set_offset(&cluster, 2, |_| LATEST);
    assert_eq!(readiness(&cluster, 2).await, Readiness::Ready);
}

#[tokio::test(start_paused = true)]
async fn voter_must_have_caught_up_while_others_may_lag() {
    let cluster = Cluster::new(9);
    set_quorum(&cluster, &[9]);
    for id in [8, 9] {
        set_logs(&cluster, id, &[]);
        set_min_isr(&cluster, id, Ok("1"));
    }
    tokio::time::sleep(5 * SECOND).await;

    assert_eq!(readiness(&cluster, 8).await, Readiness::Ready);
    assert_eq!(readiness(&cluster, 9).await, Readiness::VoterLagging);
}

#[tokio::test(start_paused = true)]
async fn fenced_voter_with_replicas_is_a_broker() {
    let cluster = cluster();
    cluster.metadata().topics[0].partitions[0].replica_nodes = [1, 8].into_iter().collect();

    assert_eq!(readiness(&cluster, 8).await, Readiness::Unlisted);
}

#[tokio::test(start_paused = true)]
async fn only_its_roles_end_the_wait_for_an_unregistered_voter() {
    let voter = Node {
        node_id: 8,
        listeners: vec![Listener {
            host: broker(8).host().into(),
            port: broker(8).port(),
            ..Default::default()
        }],
        ..Default::default()
    };

    for (roles, is_broker, waits) in [
        (Some("controller"), false, false),
        (Some("broker,controller"), true, true),
        (None, false, true),
    ] {
        let cluster = cluster();
        set_quorum_with_endpoints(&cluster, &[], std::slice::from_ref(&voter));
        if let Some(roles) = roles {
            let controllers = Cluster::new(8);
            set_configs(&controllers, 8, Ok(vec![("process.roles", roles)]));
            cluster.network.add(&broker(8), controllers.broker(8));
        }

        let start = Instant::now();
        let check = ReadinessCheck::new(BrokerId(8), 60 * SECOND);
        let found = run(&cluster, check).await.unwrap();

        assert_eq!(matches!(found, Readiness::NotBroker { .. }), !is_broker);
        assert_eq!(start.elapsed() >= 60 * SECOND, waits);
    }
}
