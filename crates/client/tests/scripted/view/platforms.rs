//! Platforms that differ from Apache Kafka.

use klamm_client::ElectionType;
use klamm_client::leadership::plan::FindingKind;
use klamm_client::leadership::{
    Check, CheckOptions, Election, LeadershipError, PlatformError, Recovery,
};
use klamm_protocol::messages::list_partition_reassignments::ListPartitionReassignmentsResponse;

use super::check::check;
use super::large::set_isr;
use super::offsets::{LATEST, set_offset_with_feature};
use super::*;

const BROKER_RESOURCE: i8 = 4;

fn without(api: ApiKey) -> Cluster {
    healthy(&modern_but(api, VersionRange::NONE), 1)
}

fn refusal<T>(result: Result<T, LeadershipError>) -> PlatformError {
    match result.err() {
        Some(LeadershipError::Platform(error)) => error,
        other => panic!("expected a refusal, but got {other:?}"),
    }
}

/// Returns the refusal that the views of a move, a roll and a recovery have in common.
async fn refusal_of_changes(admin: &Admin) -> PlatformError {
    let error = refusal(Recovery::read_view(admin).await);
    for options in [ViewOptions::default(), ViewOptions::HEALTH] {
        assert_eq!(refusal(read_view(admin, options).await), error);
    }
    error
}

fn waiting_check() -> Check<'static> {
    let mut options = CheckOptions::default();
    options.wait = Some(600 * SECOND);
    Check::new(options)
}

/// Broker 2's replica of `t` is outside the ISR.
fn with_placement(placement: &'static str) -> Cluster {
    let cluster = healthy(&modern(), 1);
    set_isr(&cluster, 0, &[1]);
    let configs = vec![
        ("min.insync.replicas", "1"),
        ("confluent.placement.constraints", placement),
    ];
    (1..=3).for_each(|id| set_configs(&cluster, id, Ok(configs.clone())));
    cluster
}

#[tokio::test(start_paused = true)]
async fn redpanda_is_refused_at_once() {
    let (cluster, start) = (healthy(&modern(), 1), Instant::now());
    cluster.metadata().cluster_id = Some("redpanda.4c7e".into());
    let admin = cluster.admin().await;
    let election = Election::new(&admin, ElectionType::Preferred);
    let errors = [
        refusal_of_changes(&admin).await,
        refusal(waiting_check().run(&admin, |_| {}).await),
        refusal(election.read_view().await),
    ];
    assert_eq!(errors, [const { PlatformError::Redpanda }; 3]);
    assert!(start.elapsed() < SECOND);
}

#[tokio::test(start_paused = true)]
async fn missing_api_stops_changes_but_no_check() {
    for (missing, verdict) in [
        (ApiKey::ELECT_LEADERS, Verdict::Safe),
        (ApiKey::ALTER_PARTITION_REASSIGNMENTS, Verdict::Safe),
        (ApiKey::LIST_PARTITION_REASSIGNMENTS, Verdict::Unverified),
    ] {
        let admin = without(missing).admin().await;
        let error = refusal_of_changes(&admin).await;
        assert!(matches!(error, PlatformError::MissingApi { api, .. } if api == missing));
        assert_eq!(check(&admin, |_| {}).await.assessment.verdict(), verdict);
    }
}

#[tokio::test(start_paused = true)]
async fn observers_are_refused_unless_their_topic_is_excluded() {
    let cluster = with_placement(r#"{"replicas": [{"count": 1}], "observers" : [ {"count": 1}]}"#);
    let admin = cluster.admin().await;
    let error = refusal_of_changes(&admin).await;
    assert!(matches!(&error, PlatformError::Observers { topic, .. } if topic == "t"));
    assert_eq!(refusal(waiting_check().run(&admin, |_| {}).await), error);
    let others = waiting_check().with_topics(|name| name != "t");
    assert!(others.run(&admin, |_| {}).await.unwrap().passed);
}

#[tokio::test(start_paused = true)]
async fn placement_without_observers_is_judged() {
    for placement in [
        "",
        r#"{"replicas": [{"count": 2}]}"#,
        r#"{"observers": [], "replicas": [{"count": 2}]}"#,
    ] {
        let problems = view(&with_placement(placement))
            .await
            .check_health()
            .problems;
        assert_eq!(problems[0].1.kind, FindingKind::UnderReplicated);
    }
}

#[tokio::test(start_paused = true)]
async fn stale_confluent_broker_gets_no_blocking_request() {
    let cluster = healthy(&modern(), 1);
    for (id, offset) in [(1, LATEST), (2, LATEST - 1), (3, LATEST)] {
        set_offset_with_feature(&cluster, id, "confluent.metadata.version", move |_| offset);
    }
    assert_eq!(
        statuses(&view(&cluster).await),
        [Responding, Stale, Responding]
    );
    for api in [ApiKey::LIST_OFFSETS, ApiKey::DESCRIBE_LOG_DIRS] {
        assert!(cluster.broker(2).versions_of(api).is_empty(), "{api}");
    }
}

#[tokio::test(start_paused = true)]
async fn unavailable_optional_read_is_not_verified() {
    let denying = healthy(&modern(), 1);
    for server in &denying.brokers {
        server.on(|_, _: ListPartitionReassignmentsRequest| {
            Reply::Answer(ListPartitionReassignmentsResponse {
                error_code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0,
                ..Default::default()
            })
        });
    }
    let diskless = healthy(&modern(), 1);
    (diskless.broker(1)).on(|_, _: DescribeLogDirsRequest| Reply::Answer(Default::default()));
    for (cluster, reason) in [
        (denying, "not authorized: ListPartitionReassignments"),
        (diskless, "reports no log directory"),
        (without(ApiKey::DESCRIBE_LOG_DIRS), "DescribeLogDirs"),
    ] {
        let assessment = check(&cluster.admin().await, |_| {}).await.assessment;
        assert_eq!(assessment.verdict(), Verdict::Unverified);
        let item = &assessment.unverified[0];
        assert!(item.reason.contains(reason), "{item}");
    }
}

#[tokio::test(start_paused = true)]
async fn scheduled_check_assumes_the_min_isr_only_in_zookeeper_mode() {
    for (offers, is_assumed) in [(modern(), false), (zookeeper_mode(), true)] {
        let cluster = healthy(&offers, 1);
        set_isr(&cluster, 0, &[1]);
        set_min_isr(&cluster, 1, Ok("2"));
        let admin = cluster.admin().await;
        let outcome = check(&admin, |it| it.zookeeper_topic_configs = false).await;
        let kind = outcome.assessment.problems[0].1.kind;
        assert_eq!(kind, FindingKind::UnderMinIsr);
        assert_eq!(outcome.view.assumes_default_min_isr, is_assumed);
        assert_eq!(outcome.view.is_critical(kind), !is_assumed);
    }
}

#[tokio::test(start_paused = true)]
async fn view_for_a_plan_describes_no_topic_in_zookeeper_mode() {
    let cluster = healthy(&zookeeper_mode(), 1);
    set_isr(&cluster, 0, &[1]);
    let resource_types = Arc::new(Mutex::new(Vec::new()));
    for server in &cluster.brokers {
        let resource_types = resource_types.clone();
        server.on(move |_, request: DescribeConfigsRequest| {
            let types = request.resources.iter().map(|it| it.resource_type);
            resource_types.lock().unwrap().extend(types);
            Reply::Answer(DescribeConfigsResponse::default())
        });
    }
    let admin = cluster.admin().await;
    read_view(&admin, ViewOptions::METADATA).await.unwrap();
    // Each broker is asked only for its own configuration.
    let mut resource_types = resource_types.lock().unwrap().clone();
    resource_types.dedup();
    assert_eq!(resource_types, [BROKER_RESOURCE]);
}
