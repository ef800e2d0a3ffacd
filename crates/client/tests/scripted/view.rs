//! The verified view of three brokers and a topic `t` with replicas 1 and 2.

mod blocked;
mod check;
mod coordinators;
mod evidence;
mod forgotten;
mod hidden;
mod large;
mod late_responses;
mod observers;
mod offsets;
mod pace;
mod platforms;
mod rates;
mod readiness;
mod records;
mod recovery;
mod roll;
mod short_retention;
mod slow_reads;
mod states;
mod traffic;
mod unreachable;
mod unread;
mod unserved;
mod voters;
mod waves;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use klamm_client::leadership::plan::BrokerStatus::{
    Hung, Responding, Silent, Slow, Stale, Unreachable,
};
use klamm_client::leadership::plan::{BrokerStatus, Controllers, Verdict, View};
use klamm_client::leadership::{ViewOptions, compare_replicas, observe_merged, read_view};
use klamm_client::{Admin, ApiKey, BrokerId, ErrorCode, TopicSelection, VersionRange};
use klamm_net::testing::Reply;
use klamm_protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResourceResult, DescribeConfigsResponse,
    DescribeConfigsResult,
};
use klamm_protocol::messages::describe_log_dirs::{
    DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse,
    DescribeLogDirsResult, DescribeLogDirsTopic,
};
use klamm_protocol::messages::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, Node, ReplicaState, ResponsePartitionData,
    ResponseTopicData,
};
use klamm_protocol::messages::list_offsets::{
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use klamm_protocol::messages::list_partition_reassignments::ListPartitionReassignmentsRequest;
use klamm_protocol::messages::metadata::{
    MetadataRequest, MetadataResponse, MetadataResponseTopic,
};
use tokio::time::Instant;

use crate::support::{Cluster, SECOND, broker, ids, modern, modern_but};

/// The high watermark of the metadata log.
const COMMITTED: i64 = 500;

/// The controller's time at the start of a test. It is decades behind that of the host.
const START_MS: i64 = 1_000_000_000_000;

fn healthy(offers: &[(ApiKey, VersionRange)], partitions: usize) -> Cluster {
    let cluster = Cluster::offering(3, offers);
    cluster.add_topic("t", vec![1; partitions]);
    set_quorum(&cluster, &[]);
    for id in 1..=3 {
        let server = cluster.broker(id);
        server.on(|_, _: ListPartitionReassignmentsRequest| Reply::Answer(Default::default()));
        set_end_offset(&cluster, id, || 10);
        set_logs(&cluster, id, &["t"]);
        set_min_isr(&cluster, id, Ok("1"));
    }
    cluster
}

fn zookeeper_mode() -> Vec<(ApiKey, VersionRange)> {
    modern_but(ApiKey::DESCRIBE_QUORUM, VersionRange::new(1, 0))
}

/// Controllers 7 to 9 and the brokers follow the metadata log, except for `stopped`.
fn set_quorum(cluster: &Cluster, stopped: &'static [i32]) {
    set_quorum_with_endpoints(cluster, stopped, &[]);
}

fn set_quorum_with_endpoints(cluster: &Cluster, stopped: &'static [i32], nodes: &[Node]) {
    let start = Instant::now();
    let state = move |replica_id| {
        let is_running = !stopped.contains(&replica_id);
        let time = START_MS + i64::from(is_running) * (1 + start.elapsed().as_millis() as i64);
        ReplicaState {
            replica_id,
            log_end_offset: COMMITTED,
            last_fetch_timestamp: time,
            last_caught_up_timestamp: time,
            ..Default::default()
        }
    };
    // Brokers 7 to 9 would be combined nodes, which are no observers.
    let brokers = cluster.brokers.len().min(6) as i32;
    for server in &cluster.brokers {
        let nodes = nodes.to_vec();
        server.on(move |_, _: DescribeQuorumRequest| {
            let log = ResponsePartitionData {
                leader_id: 7,
                high_watermark: COMMITTED,
                current_voters: (7..=9).map(state).collect(),
                observers: (1..=brokers).map(state).collect(),
                ..Default::default()
            };
            let topic = ResponseTopicData {
                partitions: vec![log],
                ..Default::default()
            };
            Reply::Answer(DescribeQuorumResponse {
                topics: vec![topic],
                nodes: nodes.clone(),
                ..Default::default()
            })
        });
    }
}

fn set_end_offset(cluster: &Cluster, id: usize, mut end: impl FnMut() -> i64 + Send + 'static) {
    set_end_offsets(cluster, id, move |_| end());
}

/// `end` receives the partition index.
fn set_end_offsets(cluster: &Cluster, id: usize, mut end: impl FnMut(i32) -> i64 + Send + 'static) {
    cluster
        .broker(id)
        .on(move |_, request: ListOffsetsRequest| {
            let topics = request.topics.into_iter().map(|topic| {
                let partitions = topic
                    .partitions
                    .iter()
                    .map(|it| ListOffsetsPartitionResponse {
                        partition_index: it.partition_index,
                        // All records are old.
                        offset: if it.timestamp < 0 {
                            end(it.partition_index)
                        } else {
                            -1
                        },
                        ..Default::default()
                    });
                ListOffsetsTopicResponse {
                    partitions: partitions.collect(),
                    name: topic.name,
                    ..Default::default()
                }
            });
            Reply::Answer(ListOffsetsResponse {
                topics: topics.collect(),
                ..Default::default()
            })
        });
}

/// The broker has partition 0 of each of these topics.
fn set_logs(cluster: &Cluster, id: usize, topics: &'static [&'static str]) {
    set_log_sizes(cluster, id, topics, 0);
}

fn set_log_sizes(cluster: &Cluster, id: usize, topics: &'static [&'static str], bytes: i64) {
    cluster.broker(id).on(move |_, _: DescribeLogDirsRequest| {
        let partition = DescribeLogDirsPartition {
            partition_size: bytes,
            ..Default::default()
        };
        let topics = topics.iter().map(|&name| DescribeLogDirsTopic {
            name: name.into(),
            partitions: vec![partition.clone()],
            ..Default::default()
        });
        let dir = DescribeLogDirsResult {
            topics: topics.collect(),
            ..Default::default()
        };
        Reply::Answer(DescribeLogDirsResponse {
            results: vec![dir],
            ..Default::default()
        })
    });
}

fn set_min_isr(cluster: &Cluster, id: usize, value: Result<&'static str, ErrorCode>) {
    set_configs(
        cluster,
        id,
        value.map(|it| vec![("min.insync.replicas", it)]),
    );
}

/// The broker reports these configs, or this error, for every topic and for its own id.
fn set_configs(
    cluster: &Cluster,
    id: usize,
    configs: Result<Vec<(&'static str, &'static str)>, ErrorCode>,
) {
    cluster
        .broker(id)
        .on(move |_, request: DescribeConfigsRequest| {
            let entry =
                |&(name, value): &(&'static str, &'static str)| DescribeConfigsResourceResult {
                    name: name.into(),
                    value: Some(value.into()),
                    ..Default::default()
                };
            let results = request
                .resources
                .into_iter()
                .map(|it| DescribeConfigsResult {
                    error_code: match configs {
                        Err(code) => code.0,
                        _ if it
                            .resource_name
                            .parse()
                            .is_ok_and(|other: usize| other != id) =>
                        {
                            ErrorCode::INVALID_REQUEST.0
                        }
                        _ => 0,
                    },
                    resource_type: it.resource_type,
                    resource_name: it.resource_name,
                    configs: configs.iter().flatten().map(entry).collect(),
                    ..Default::default()
                });
            Reply::Answer(DescribeConfigsResponse {
                results: results.collect(),
                ..Default::default()
            })
        });
}

/// The broker keeps its current metadata for `duration`.
fn freeze_metadata(cluster: &Cluster, id: usize, duration: Duration) {
    let (old, until, shared) = (
        cluster.metadata().clone(),
        Instant::now() + duration,
        cluster.clone(),
    );
    cluster.broker(id).on(move |_, _: MetadataRequest| {
        let is_frozen = Instant::now() < until;
        Reply::Answer(if is_frozen {
            old.clone()
        } else {
            shared.metadata().clone()
        })
    });
}

fn elect_second_replica(cluster: &Cluster) {
    let mut metadata = cluster.metadata();
    let partition = &mut metadata.topics[0].partitions[0];
    partition.leader_id = 2;
    partition.leader_epoch += 2;
}

async fn health_view(admin: &Admin) -> View {
    let mut options = ViewOptions::default();
    options.health = true;
    read_view(admin, options).await.unwrap()
}

async fn view(cluster: &Cluster) -> View {
    health_view(&cluster.admin().await).await
}

fn statuses(view: &View) -> Vec<BrokerStatus> {
    view.brokers.values().map(|broker| broker.status).collect()
}

fn stop(view: &View, id: i32) -> Verdict {
    view.check_stop(&[BrokerId(id)].into()).verdict()
}

#[tokio::test(start_paused = true)]
async fn health_check_request_count_is_independent_of_partition_count() {
    let mut counts = Vec::new();
    for partitions in [1, 2_000] {
        let (cluster, start) = (healthy(&modern(), partitions), Instant::now());
        assert_eq!(view(&cluster).await.check_health().verdict(), Verdict::Safe);
        assert!(start.elapsed() < SECOND);
        counts.push(
            cluster
                .brokers
                .iter()
                .map(|it| it.requests().len())
                .sum::<usize>(),
        );
    }
    assert_eq!(counts[0], counts[1]);
}

#[tokio::test(start_paused = true)]
async fn newer_metadata_from_other_brokers_overrides_the_bootstrap_brokers_stale_metadata() {
    for offers in [modern(), zookeeper_mode()] {
        let cluster = healthy(&offers, 1);
        freeze_metadata(&cluster, 1, 3_600 * SECOND);
        elect_second_replica(&cluster);
        let view = view(&cluster).await;
        assert_eq!(statuses(&view), [Stale, Responding, Responding]);
        assert_eq!(stop(&view, 2), Verdict::Unsafe);

        let admin = cluster.admin().await;
        let (shown, _) = observe_merged(&admin, &TopicSelection::All).await.unwrap();
        let planned = view.clone().for_moves().cluster;
        for cluster in [&view.cluster, &shown, &planned] {
            assert_eq!(cluster.partition("t", 0).unwrap().leader, Some(BrokerId(2)));
        }
        assert_eq!(planned.partition("t", 0).unwrap().isr, ids(&[2]));
    }
}

#[tokio::test(start_paused = true)]
async fn transient_metadata_disagreement_does_not_fail_the_health_check() {
    let cluster = healthy(&modern(), 1);
    freeze_metadata(&cluster, 1, 3 * SECOND);
    elect_second_replica(&cluster);
    cluster.add_topic("new", [1]);
    assert_eq!(view(&cluster).await.check_health().verdict(), Verdict::Safe);
}

#[tokio::test(start_paused = true)]
async fn health_check_passes_while_leader_epochs_change_between_metadata_requests() {
    let cluster = healthy(&modern(), 1);
    for id in 1..=3 {
        let shared = cluster.clone();
        cluster.broker(id).on(move |_, _: MetadataRequest| {
            elect_second_replica(&shared);
            Reply::Answer(shared.metadata().clone())
        });
    }
    assert_eq!(view(&cluster).await.check_health().verdict(), Verdict::Safe);
}

#[tokio::test(start_paused = true)]
async fn health_check_reports_a_broker_as_stale_if_it_stops_fetching_the_metadata_log() {
    let cluster = healthy(&modern(), 1);
    set_quorum(&cluster, &[2]);
    assert_eq!(
        statuses(&view(&cluster).await),
        [Responding, Stale, Responding]
    );
}

#[tokio::test(start_paused = true)]
async fn health_check_uses_metadata_log_fetches_to_tell_a_stopped_broker_from_an_unreachable_one() {
    let refuse: fn(&Cluster) = |it| it.network.remove(&broker(2));
    let filter: fn(&Cluster) = |it| it.network.swallow(&broker(2));
    let hang: fn(&Cluster) = |it| it.broker(2).on(|_, _: MetadataRequest| Reply::Silence);
    for (offers, stopped, fault, status, verdict) in [
        (modern(), &[2][..], refuse, Silent, Verdict::Unsafe),
        (modern(), &[2], filter, Silent, Verdict::Unsafe),
        (modern(), &[], refuse, Unreachable, Verdict::Unverified),
        (modern(), &[], filter, Unreachable, Verdict::Unverified),
        (modern(), &[], hang, Hung, Verdict::Unsafe),
        (zookeeper_mode(), &[], refuse, Silent, Verdict::Unsafe),
        (zookeeper_mode(), &[], hang, Silent, Verdict::Unsafe),
        (
            zookeeper_mode(),
            &[],
            filter,
            Unreachable,
            Verdict::Unverified,
        ),
    ] {
        let cluster = healthy(&offers, 1);
        set_quorum(&cluster, stopped);
        fault(&cluster);
        let admin = cluster.admin().await;
        let view = health_view(&admin).await;
        assert_eq!(statuses(&view), [Responding, status, Responding]);
        assert_eq!(stop(&view, 1), verdict);
        let is_unconfirmed = view.brokers[&BrokerId(2)].is_unconfirmed;
        assert_eq!(is_unconfirmed, stopped.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn stopping_a_leader_is_unsafe_while_its_only_follower_refuses_connections() {
    let cluster = healthy(&modern(), 1);
    cluster.network.remove(&broker(2));
    let fence = async {
        tokio::time::sleep(9 * SECOND).await;
        let mut metadata = cluster.metadata();
        metadata.brokers.remove(1);
        metadata.topics[0].partitions[0].isr_nodes = [1].into_iter().collect();
    };
    let (view, ()) = tokio::join!(view(&cluster), fence);
    assert_eq!(stop(&view, 1), Verdict::Unsafe);
}

#[tokio::test(start_paused = true)]
async fn slow_metadata_response_from_one_broker_does_not_mark_another_broker_as_stale() {
    let cluster = healthy(&modern(), 1);
    freeze_metadata(&cluster, 1, 8 * SECOND);
    elect_second_replica(&cluster);
    let metadata = cluster.metadata().clone();
    cluster.broker(3).on(move |_, request: MetadataRequest| {
        let delay = SECOND * if request.topics.is_none() { 3 } else { 0 };
        Reply::After(delay, metadata.clone())
    });
    assert_eq!(statuses(&view(&cluster).await), [Responding; 3]);
}

#[tokio::test(start_paused = true)]
async fn unresponsive_brokers_do_not_count_towards_the_concurrent_metadata_request_limit() {
    let cluster = Cluster::new(56);
    let arrivals = Arc::new(Mutex::new(Vec::new()));
    for (index, server) in cluster.brokers.iter().enumerate() {
        let (metadata, arrivals) = (cluster.metadata().clone(), arrivals.clone());
        server.on(move |_, request: MetadataRequest| match request.topics {
            _ if index >= 16 => Reply::Silence,
            Some(_) => Reply::Answer(metadata.clone()),
            None => {
                arrivals.lock().unwrap().push(Instant::now());
                Reply::After(SECOND, metadata.clone())
            }
        });
    }
    let (admin, start) = (cluster.admin().await, Instant::now());
    let (_, unverified) = observe_merged(&admin, &TopicSelection::All).await.unwrap();
    assert_eq!(unverified.len(), 40);
    assert!(
        start.elapsed() < 4 * SECOND,
        "fetching metadata took too long: {:?}",
        start.elapsed()
    );
    let arrivals = arrivals.lock().unwrap();
    assert_eq!(
        arrivals.iter().filter(|&&it| it < start + SECOND).count(),
        8
    );
}

#[tokio::test(start_paused = true)]
async fn unclean_recovery_reports_a_replica_as_unreadable_if_metadata_omits_its_running_broker() {
    let cluster = healthy(&modern(), 1);
    cluster.add_topic("offline", [-1]);
    cluster.metadata().brokers.remove(1);
    let admin = cluster.admin().await;
    let id = ("offline".into(), 0);
    let plans = compare_replicas(
        &admin,
        &view(&cluster).await,
        std::slice::from_ref(&id),
        &[].into(),
    )
    .await;
    let replica = plans[&id].replica(BrokerId(2)).unwrap();
    assert_eq!(replica.state.name(), "unreadable");
}

#[tokio::test(start_paused = true)]
async fn health_check_does_not_wait_for_the_api_timeout_on_a_frozen_bootstrap_broker() {
    let cluster = healthy(&modern(), 1);
    let admin = cluster.admin_with(|config| config.default_api_timeout = 30 * SECOND);
    let admin = admin.await;
    health_view(&admin).await;
    cluster.broker(1).on(|_, _: MetadataRequest| Reply::Silence);
    set_quorum(&cluster, &[1]);
    let start = Instant::now();
    assert_eq!(
        statuses(&health_view(&admin).await),
        [Silent, Responding, Responding]
    );
    assert!(
        start.elapsed() < 8 * SECOND,
        "health check took too long: {:?}",
        start.elapsed()
    );
}

#[tokio::test(start_paused = true)]
async fn health_check_ignores_metadata_from_brokers_with_a_different_cluster_id() {
    let (cluster, other) = (healthy(&modern(), 1), healthy(&modern(), 1));
    other.metadata().cluster_id = Some("other".into());
    // Only the bootstrap address leads to the right cluster.
    for (id, advertised) in (4..).zip(&mut cluster.metadata().brokers) {
        advertised.host = broker(id).host().into();
        cluster.network.add(&broker(id), other.broker(1));
    }
    let admin = cluster.admin().await;
    for _ in 0..10 {
        let view = health_view(&admin).await;
        assert_eq!(view.cluster.id, "cluster");
        assert_eq!(view.check_health().verdict(), Verdict::Unverified);
    }
}

#[tokio::test(start_paused = true)]
async fn follower_that_stays_behind_is_stalled_or_slow() {
    let cluster = healthy(&modern(), 1);
    set_end_offset(&cluster, 1, || 1_000);
    let stalled = view(&cluster).await;
    assert_eq!(stalled.stalled_links[0].follower, Some(BrokerId(2)));
    assert_eq!(stalled.brokers[&BrokerId(2)].lag, Some(990));
    assert_eq!(stop(&stalled, 1), Verdict::Unsafe);

    for (rate, status, is_lagging) in [
        (1, Slow, true),
        (400, Responding, true),
        (10_000, Responding, false),
    ] {
        let start = Instant::now();
        let end = move || start.elapsed().as_millis() as i64 * rate / 1_000;
        set_end_offset(&cluster, 2, end);
        let view = view(&cluster).await;
        let follower = &view.brokers[&BrokerId(2)];
        assert_eq!((follower.status, follower.is_lagging), (status, is_lagging));
        assert_eq!(stop(&view, 1) == Verdict::Safe, status == Responding);
    }
}

#[tokio::test(start_paused = true)]
async fn health_check_passes_if_the_leaders_log_is_truncated_during_the_check() {
    let cluster = healthy(&modern(), 1);
    let mut ends = [20].into_iter();
    set_end_offset(&cluster, 1, move || ends.next().unwrap_or(10));
    assert_eq!(view(&cluster).await.check_health().verdict(), Verdict::Safe);
}

#[tokio::test(start_paused = true)]
async fn stopping_a_broker_is_unsafe_if_it_hosts_a_topic_that_the_client_cannot_describe() {
    let cluster = healthy(&modern(), 1);
    set_logs(&cluster, 3, &["deleted", "secret"]);
    for server in &cluster.brokers {
        let all = cluster.metadata().clone();
        server.on(move |_, request: MetadataRequest| {
            let Some(named) = request.topics else {
                return Reply::Answer(all.clone());
            };
            let topics = named.into_iter().map(|topic| MetadataResponseTopic {
                error_code: match topic.name.as_deref() {
                    Some("secret") => ErrorCode::TOPIC_AUTHORIZATION_FAILED.0,
                    _ => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0,
                },
                name: topic.name,
                ..Default::default()
            });
            Reply::Answer(MetadataResponse {
                topics: topics.collect(),
                ..all.clone()
            })
        });
    }
    let view = view(&cluster).await;
    assert_eq!(
        view.brokers[&BrokerId(3)].hidden,
        [("secret".into(), 0)].into()
    );
    assert_eq!(
        [stop(&view, 3), stop(&view, 1)],
        [Verdict::Unsafe, Verdict::Safe]
    );
}

#[tokio::test(start_paused = true)]
async fn safe_to_stop_check_is_inconclusive_if_describe_log_dirs_returns_no_directories() {
    let cluster = healthy(&modern(), 1);
    let denied = |_, _: DescribeLogDirsRequest| Reply::Answer(Default::default());
    cluster.broker(1).on(denied);
    assert_eq!(stop(&view(&cluster).await, 1), Verdict::Unverified);
}

#[tokio::test(start_paused = true)]
async fn safe_to_stop_check_uses_each_brokers_own_min_insync_replicas() {
    let cluster = healthy(&modern(), 1);
    set_min_isr(&cluster, 2, Ok("2"));
    let mixed = view(&cluster).await;
    assert_eq!(
        [stop(&mixed, 1), stop(&mixed, 2)],
        [Verdict::Unsafe, Verdict::Safe]
    );

    for (produce_version, verdict) in [(9, Verdict::Unsafe), (10, Verdict::Safe)] {
        let versions = VersionRange::new(3, produce_version);
        let cluster = healthy(&modern_but(ApiKey::PRODUCE, versions), 1);
        set_min_isr(&cluster, 1, Ok("3"));
        assert_eq!(view(&cluster).await.check_health().verdict(), verdict);
    }
}

#[tokio::test(start_paused = true)]
async fn health_check_reports_a_missing_describe_configs_acl_for_min_insync_replicas() {
    let cluster = healthy(&modern(), 1);
    set_min_isr(&cluster, 1, Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED));
    let problems = view(&cluster).await.check_health().problems;
    assert!(
        problems[0].1.detail.contains("DESCRIBE_CONFIGS"),
        "health check must name the missing ACL: {problems:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn recently_stopped_kraft_voter_does_not_count_towards_the_quorum_majority() {
    let cluster = healthy(&modern(), 1);
    set_quorum(&cluster, &[9]);
    let view = view(&cluster).await;
    assert_eq!(
        [stop(&view, 8), stop(&view, 9)],
        [Verdict::Unsafe, Verdict::Safe]
    );
    let klamm_client::leadership::plan::Controllers::Quorum(quorum) = view.controllers else {
        panic!("the view must have the quorum");
    };
    assert_eq!(Vec::from_iter(quorum.caught_up), ids(&[7, 8]));
}

#[tokio::test(start_paused = true)]
async fn health_check_lists_brokers_and_partitions_if_describe_quorum_times_out() {
    let cluster = healthy(&modern(), 1);
    for server in &cluster.brokers {
        server.on(|_, _: DescribeQuorumRequest| Reply::Silence);
    }
    let view = view(&cluster).await;
    assert!(matches!(view.controllers, Controllers::Unavailable(_)));
    assert_eq!(statuses(&view), [Responding; 3]);
    assert_eq!(view.cluster.partitions().count(), 1);
}
