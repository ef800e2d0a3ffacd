//! The requests with which logs are compared. Broker 2 follows `t-0`, and has deleted all its records.

mod compacted;
mod denied;
mod lookups;
mod orders;
mod retries;
mod size_limits;
mod unread;
mod untimed;

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicUsize, Ordering};

use klamm_client::leadership::plan::{self, Gap, Obstacle};
use klamm_client::leadership::{
    Admission, AdmissionStep, CheckOptions, Deferral, Election, ExecuteOptions, Executor, Outcome,
    WaveOptions, WholeCluster, list_gaps,
};
use klamm_client::{ElectionType, TopicPartition};
use klamm_protocol::messages::describe_configs::DescribeConfigsResource;
use klamm_protocol::messages::elect_leaders::ElectLeadersRequest;

use super::check::{check, describe_min_isr};
use super::large::set_isr;
use super::*;
use crate::support::{asked, elected};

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

/// Adds topic `u`. `respond` receives the broker, the topic and the timestamp of each lookup.
fn two_topics(
    respond: impl Fn(usize, &str, i64) -> Result<i64, ErrorCode> + Clone + Send + 'static,
) -> Cluster {
    let cluster = healthy(&modern(), 1);
    cluster.add_topic("u", [1]);
    for id in 1..=3 {
        set_logs(&cluster, id, &["t", "u"]);
    }
    set_offsets(&cluster, respond);
    cluster
}

fn set_offsets(
    cluster: &Cluster,
    respond: impl Fn(usize, &str, i64) -> Result<i64, ErrorCode> + Clone + Send + 'static,
) {
    set_timed_offsets(cluster, -1, respond);
}

/// Like [`set_offsets`], but the newest record has the timestamp `newest_ms`.
fn set_timed_offsets(
    cluster: &Cluster,
    newest_ms: i64,
    respond: impl Fn(usize, &str, i64) -> Result<i64, ErrorCode> + Clone + Send + 'static,
) {
    for id in 1..=3 {
        let respond = respond.clone();
        cluster
            .broker(id)
            .on(move |_, request: ListOffsetsRequest| {
                let topics = request.topics.into_iter().map(|topic| {
                    let timestamp = topic.partitions[0].timestamp;
                    let result = respond(id, &topic.name, timestamp);
                    let found = ListOffsetsPartitionResponse {
                        timestamp: if timestamp == -3 { newest_ms } else { -1 },
                        offset: result.unwrap_or(-1),
                        error_code: result.err().map_or(0, |code| code.0),
                        ..Default::default()
                    };
                    ListOffsetsTopicResponse {
                        name: topic.name,
                        partitions: vec![found],
                        ..Default::default()
                    }
                });
                Reply::Answer(ListOffsetsResponse {
                    topics: topics.collect(),
                    ..Default::default()
                })
            });
    }
}

/// The keys of a resource, with their values and sources.
type Configs = Result<Vec<(&'static str, &'static str, i8)>, ErrorCode>;

/// The resource type of a topic in DescribeConfigs.
const TOPIC: i8 = 2;

/// `describe` receives the broker and each requested resource. Every result also has a min ISR.
pub(super) fn set_described(
    cluster: &Cluster,
    describe: impl Fn(usize, &DescribeConfigsResource) -> Configs + Clone + Send + 'static,
) {
    for id in 1..=3 {
        let describe = describe.clone();
        let respond = move |_, request: DescribeConfigsRequest| {
            let mut response = describe_min_isr(request.clone());
            for (resource, result) in request.resources.iter().zip(&mut response.results) {
                let configs = describe(id, resource);
                result.error_code = configs.as_ref().err().map_or(0, |code| code.0);
                for (name, value, config_source) in configs.into_iter().flatten() {
                    result.configs.push(DescribeConfigsResourceResult {
                        name: name.into(),
                        value: Some(value.into()),
                        config_source,
                        ..Default::default()
                    });
                }
            }
            Reply::Answer(response)
        };
        cluster.broker(id).on(respond);
    }
}

fn requests_retention(resource: &DescribeConfigsResource) -> bool {
    let mut keys = resource.configuration_keys.iter().flatten();
    resource.resource_type == TOPIC && keys.any(|key| key == "retention.ms")
}

/// Compares broker 2 as the preferred leader of `t-0`, in a default election.
pub(super) async fn is_admitted(cluster: &Cluster) -> bool {
    set_replicas(cluster, 0, &[2, 1]);
    let admin = cluster.admin().await;
    let election = Election::new(&admin, ElectionType::Preferred);
    let view = election.read_view().await.unwrap();
    let options = WaveOptions::default();

    let partitions = [TopicPartition::new("t", 0)];
    let admissions = election.compare_leaders(&view, &partitions, &options).await;
    !admissions.iter().any(Admission::has_objection)
}

/// Returns the offset for `timestamp` in a log that has ten records, or has deleted them.
fn offset(is_emptied: bool, timestamp: i64) -> Result<i64, ErrorCode> {
    Ok(if is_emptied || timestamp == -1 { 10 } else { 0 })
}

fn set_replicas(cluster: &Cluster, topic: usize, replicas: &[i32]) {
    cluster.metadata().topics[topic].partitions[0].replica_nodes =
        replicas.iter().copied().collect();
    set_isr(cluster, topic, replicas);
}

fn names(gaps: &[Gap]) -> Vec<String> {
    gaps.iter().map(Gap::name).collect()
}

/// Gives `plan` a refusal of broker 2, as a stored file has it.
fn with_refusal(plan: &plan::Plan, may_be_compacted: bool) -> plan::Plan {
    let refusal = format!(
        r#""refused_brokers":{{"2":{{"may_be_compacted":{may_be_compacted},"incomplete_replicas":[]}}}}"#
    );

    // The refusal takes the place of the checksum, which is the second key.
    let text = plan.to_json();
    let mut parts: Vec<_> = text.splitn(3, ',').collect();
    parts[1] = &refusal;
    plan::Plan::from_json(&parts.join(",")).unwrap()
}

/// Compares broker 2 as the new leader of `t-0`.
async fn preview(cluster: &Cluster, has_refusal: bool) -> Vec<Admission> {
    let admin = cluster.admin().await;
    let mut view_options = ViewOptions::HEALTH;
    view_options.topic_configs = false;
    let view = read_view(&admin, view_options).await.unwrap();
    let mut plan = plan::transfer_partitions(&view.cluster, "t", [0], BrokerId(2)).unwrap();
    if has_refusal {
        plan = with_refusal(&plan, false);
    }

    let mut executor = Executor::with_view(&admin, plan, view, Instant::now().into_std());
    let mut options = ExecuteOptions::default();
    options.pace = true;
    options.strict = true;
    executor.compare_leaders(&options).await;
    executor.forecast(&options).admissions
}

fn stop(options: &mut CheckOptions) {
    options.stop.insert(BrokerId(1));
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
    assert_eq!(lookups(), 2);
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
    assert_eq!(lookups(), 2);
}

#[tokio::test(start_paused = true)]
async fn tiered_topic_has_a_lookup_only_if_the_follower_starts_later() {
    let (cluster, lookups) = emptied(ErrorCode::NONE);
    set_described(&cluster, |_, _| {
        Ok(vec![("remote.storage.enable", "true", 1)])
    });

    set_replicas(&cluster, 0, &[1, 3]);
    assert!(check(&cluster.admin().await, strict_stop).await.passed);
    assert_eq!(lookups(), 0);

    set_replicas(&cluster, 0, &[1, 2]);
    let outcome = check(&cluster.admin().await, strict_stop).await;
    assert_eq!(names(&outcome.successors[0].gaps), ["t-0"]);
}

/// The controller's time comes from a request that every view sends anyway.
#[tokio::test(start_paused = true)]
async fn election_without_work_sends_no_request_for_the_time_or_the_logs() {
    let cluster = healthy(&modern(), 1);
    let admin = cluster.admin().await;
    let mut election = Election::new(&admin, ElectionType::Preferred);
    for server in &cluster.brokers {
        server.on(|_, _: ElectLeadersRequest| Reply::Answer(Default::default()));
    }
    let is_complete = election.elect(&WholeCluster, scheduled(), drop).await;
    assert!(is_complete.unwrap());

    let mut counts = BTreeMap::<_, usize>::new();
    for request in cluster.brokers.iter().flat_map(|server| server.requests()) {
        *counts.entry(request.key).or_default() += 1;
    }
    let expected = BTreeMap::from([
        (ApiKey::API_VERSIONS, 3),
        (ApiKey::DESCRIBE_CONFIGS, 3),
        (ApiKey::DESCRIBE_QUORUM, 1),
        (ApiKey::ELECT_LEADERS, 1),
        (ApiKey::LIST_OFFSETS, 3),
        (ApiKey::METADATA, 14),
    ]);
    assert_eq!(counts, expected);
}

#[tokio::test(start_paused = true)]
async fn only_a_topic_that_is_not_just_compacted_is_deletable() {
    for (policy, is_deletable) in [
        ("delete", true),
        ("compact,delete", true),
        ("compact", false),
    ] {
        let (cluster, _) = emptied(ErrorCode::NONE);
        set_described(&cluster, move |_, _| {
            Ok(vec![("cleanup.policy", policy, 1)])
        });
        let gap = &preview(&cluster, false).await[0].gaps[0];
        assert_eq!(gap.is_deletable, is_deletable, "{policy}");
    }
}

#[tokio::test(start_paused = true)]
async fn internal_topic_is_not_deletable() {
    let cluster = healthy(&modern(), 1);
    cluster.add_topic("__share_group_state", [1]);
    set_offsets(&cluster, |id, _, timestamp| offset(id == 2, timestamp));

    let admin = cluster.admin().await;
    let view = read_view(&admin, ViewOptions::METADATA).await.unwrap();
    let list = list_gaps(&admin, &view, &[BrokerId(2)].into(), |_| true).await;
    let deletable: Vec<_> = list.gaps.iter().map(|gap| gap.is_deletable).collect();
    assert_eq!(deletable, [false, true]);
}

#[tokio::test(start_paused = true)]
async fn unreadable_log_fails_a_stop_unless_its_broker_is_forced() {
    let (cluster, _) = emptied(ErrorCode::KAFKA_STORAGE_ERROR);
    let admin = cluster.admin().await;
    let outcome = check(&admin, stop).await;
    assert_eq!(outcome.assessment.verdict(), Verdict::Unsafe);
    assert!(!outcome.passed);

    let overrides = outcome.accepted_by.unwrap();
    assert_eq!(overrides.brokers, [BrokerId(2)].into());
    let forced = check(&admin, |options| {
        stop(options);
        options.overrides = overrides;
    })
    .await;
    assert!(forced.passed);
    assert!(forced.successors[0].warnings[0].starts_with("not verified"));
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
    assert!(outcome.successors[0].warnings[0].contains("lacks 10 records"));
    assert!(outcome.successors[0].accepts_loss);
}

#[tokio::test(start_paused = true)]
async fn later_start_is_not_verified_without_the_topic_configs() {
    let (cluster, lookups) = emptied(ErrorCode::NONE);
    set_described(&cluster, |_, resource| {
        if requests_retention(resource) {
            return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
        }
        Ok(Vec::new())
    });

    let admin = cluster.admin().await;
    let outcome = check(&admin, stop).await;
    assert_eq!(outcome.assessment.verdict(), Verdict::Unverified);
    assert!(!check(&admin, strict_stop).await.passed);
    assert_eq!(lookups(), 0);
}

#[tokio::test(start_paused = true)]
async fn error_of_one_partition_hides_no_other_gap() {
    for code in [
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ErrorCode::CORRUPT_MESSAGE,
    ] {
        let cluster = two_topics(move |id, topic, timestamp| match (topic, timestamp) {
            ("u", 0..) => Err(code),
            _ => offset(id == 2, timestamp),
        });
        let outcome = check(&cluster.admin().await, strict_stop).await;
        assert_eq!(outcome.assessment.verdict(), Verdict::Unsafe, "{code}");

        let is_deleted = code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        let successor = &outcome.successors[0];
        assert_eq!(names(&successor.gaps), ["t-0"]);
        assert_eq!(successor.is_admitted(), is_deleted, "{successor}");
    }
}

#[tokio::test(start_paused = true)]
async fn log_without_a_size_hides_no_other_gap() {
    let cluster = two_topics(|id, _, timestamp| offset(id == 2, timestamp));
    set_logs(&cluster, 2, &["t"]);
    let size_limit = vec![
        ("cleanup.policy", "delete", 4),
        ("retention.bytes", "1000000000", 4),
    ];
    set_described(&cluster, move |_, _| Ok(size_limit.clone()));
    let outcome = check(&cluster.admin().await, strict_stop).await;
    assert_eq!(names(&outcome.successors[0].gaps), ["t-0"]);
    assert!(outcome.successors[0].detail.contains("u-0"));
}

#[tokio::test(start_paused = true)]
async fn denied_sizes_hide_no_gap_of_a_topic_without_a_size_limit() {
    let cluster = two_topics(|id, _, timestamp| offset(id == 2, timestamp));
    cluster.broker(2).on(|_, _: DescribeLogDirsRequest| {
        Reply::Answer(DescribeLogDirsResponse {
            error_code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0,
            ..Default::default()
        })
    });
    set_described(&cluster, |_, resource| {
        let limit = if resource.resource_name == "u" {
            "1000000000"
        } else {
            "-1"
        };
        Ok(vec![
            ("cleanup.policy", "delete", 4),
            ("retention.bytes", limit, 4),
        ])
    });

    let outcome = check(&cluster.admin().await, stop).await;
    assert_eq!(names(&outcome.successors[0].gaps), ["t-0"]);
}

#[tokio::test(start_paused = true)]
async fn failed_lookup_names_the_leader() {
    let (cluster, _) = emptied(ErrorCode::KAFKA_STORAGE_ERROR);
    let outcome = check(&cluster.admin().await, stop).await;
    let detail = &outcome.successors[0].detail;
    assert!(
        detail.contains("lookup by timestamp on broker 1"),
        "{detail}"
    );
}

#[tokio::test(start_paused = true)]
async fn unlimited_retention_needs_no_timestamps() {
    let cluster = two_topics(|id, _, timestamp| match timestamp {
        0.. => Ok(-1),
        _ => offset(id == 2, timestamp),
    });
    for has_refusal in [false, true] {
        let detail = Gap::describe(&preview(&cluster, has_refusal).await[0].gaps);
        assert!(detail.contains("10 records, of unknown age"), "{detail}");
    }
}

#[tokio::test(start_paused = true)]
async fn gap_refuses_only_the_replica_that_is_to_lead() {
    let cluster = two_topics(|id, _, timestamp| offset(id == 2, timestamp));
    for has_refusal in [false, true] {
        let admission = preview(&cluster, has_refusal).await.remove(0);
        assert!(admission.is_admitted(), "{admission}");
        assert_eq!(names(&admission.gaps), ["t-0"]);
        assert_eq!(
            admission.needed_overrides().unwrap().brokers,
            [BrokerId(2)].into()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn stored_refusal_does_not_compare_the_replicas_that_only_follow() {
    let cluster = two_topics(|id, topic, timestamp| offset(id == 2 && topic == "u", timestamp));
    for has_refusal in [false, true] {
        assert_eq!(preview(&cluster, has_refusal).await, []);
    }
}

#[tokio::test(start_paused = true)]
async fn list_names_the_replica_whose_leader_is_faulty() {
    let lookups = Arc::new(AtomicUsize::new(0));
    let counter = lookups.clone();
    let cluster = two_topics(move |id, _, timestamp| {
        counter.fetch_add(usize::from(id == 3 && timestamp >= 0), Ordering::Relaxed);
        offset(id == 2, timestamp)
    });
    set_replicas(&cluster, 1, &[3, 2]);
    cluster.metadata().topics[1].partitions[0].leader_id = 3;
    set_quorum(&cluster, &[3]);

    let admin = cluster.admin().await;
    let view = read_view(&admin, ViewOptions::HEALTH).await.unwrap();
    let brokers = [BrokerId(2)].into();
    let list = list_gaps(&admin, &view, &brokers, |_| true).await;
    assert_eq!(names(&list.gaps), ["t-0"]);
    assert!(list.unverified[0].reason.contains("u-0"), "{list:?}");
    assert_eq!(lookups.load(Ordering::Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn replica_that_joins_the_isr_during_a_run_is_screened() {
    let cluster = two_topics(|id, topic, timestamp| offset(id == 2 && topic == "u", timestamp));
    set_replicas(&cluster, 0, &[2, 1]);
    set_replicas(&cluster, 1, &[2, 1]);

    // Broker 2 joins the ISR of `u-0` when it is elected for `t-0`.
    set_isr(&cluster, 1, &[1]);
    for server in &cluster.brokers {
        let cluster = cluster.clone();
        server.on(move |_, request: ElectLeadersRequest| {
            set_isr(&cluster, 1, &[1, 2]);
            let topic = asked(&request).unwrap().remove(0).topic;
            let mut metadata = cluster.metadata();
            let partition = &mut metadata.topics[usize::from(topic == "u")].partitions[0];
            partition.leader_id = 2;
            partition.leader_epoch += 1;
            Reply::Answer(elected([(topic.as_str(), 0, ErrorCode::NONE)]))
        });
    }

    let admin = cluster.admin().await;
    let partitions = ["t", "u"].map(|topic| TopicPartition::new(topic, 0));
    let mut options = WaveOptions::default();
    options.batch_size = NonZeroUsize::MIN;

    let mut election = Election::new(&admin, ElectionType::Preferred);
    election.run(&partitions, options, drop).await.unwrap();
    assert!(!election.is_complete());

    let outcomes: Vec<_> = election.finish().into_values().collect();
    let skipped = Outcome::Skipped(Obstacle::Gap(BrokerId(2)));
    assert_eq!(outcomes, [Outcome::Changed, skipped]);
}

#[tokio::test(start_paused = true)]
async fn unreadable_settings_fail_a_stop_unless_they_are_denied() {
    for (code, passes) in [
        (ErrorCode::UNKNOWN_SERVER_ERROR, false),
        (ErrorCode::CLUSTER_AUTHORIZATION_FAILED, true),
    ] {
        let cluster = healthy(&modern(), 1);
        cluster
            .broker(2)
            .on(move |_, request: DescribeConfigsRequest| {
                let min_isr = DescribeConfigsResourceResult {
                    name: "min.insync.replicas".into(),
                    value: Some("1".into()),
                    ..Default::default()
                };
                // Only the comparison of settings requests all keys.
                let results = request
                    .resources
                    .into_iter()
                    .map(|resource| DescribeConfigsResult {
                        error_code: if resource.configuration_keys.is_none() {
                            code.0
                        } else {
                            0
                        },
                        resource_type: resource.resource_type,
                        resource_name: resource.resource_name,
                        configs: vec![min_isr.clone()],
                        ..Default::default()
                    });
                Reply::Answer(DescribeConfigsResponse {
                    results: results.collect(),
                    ..Default::default()
                })
            });

        let admin = cluster.admin().await;
        let outcome = check(&admin, stop).await;
        assert_eq!(outcome.passed, passes, "{:?}", outcome.assessment);
        assert_eq!(outcome.assessment.unverified.len(), usize::from(passes));
        assert!(!check(&admin, strict_stop).await.passed);
    }
}
