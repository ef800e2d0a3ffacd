//! The verdict of a check, and its wait.

use klamm_client::leadership::plan::{Cause, FindingKind};
use klamm_client::leadership::{Check, CheckOptions, CheckOutcome, LeadershipError, ViewPoller};
use klamm_protocol::messages::describe_cluster::DescribeClusterRequest;
use klamm_protocol::messages::describe_topic_partitions::DescribeTopicPartitionsRequest;
use klamm_protocol::messages::list_partition_reassignments::{
    ListPartitionReassignmentsResponse, OngoingPartitionReassignment, OngoingTopicReassignment,
};

use super::large::{displaced, set_isr};
use super::*;

fn new_check(change: impl FnOnce(&mut CheckOptions)) -> Check<'static> {
    let mut options = CheckOptions::default();
    change(&mut options);
    Check::new(options)
}

pub(super) async fn check(admin: &Admin, change: impl FnOnce(&mut CheckOptions)) -> CheckOutcome {
    new_check(change).run(admin, |_| {}).await.unwrap()
}

fn waiting(options: &mut CheckOptions) {
    options.wait = Some(60 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn flapping_isr_never_settles() {
    for (period, passes) in [(7, false), (15, true)] {
        let (cluster, admin) = displaced(1).await;
        set_isr(&cluster, 5, &[1]);
        let flap = async {
            for isr in [&[1, 2][..], &[1]].repeat(10) {
                tokio::time::sleep(period * SECOND).await;
                set_isr(&cluster, 5, isr);
            }
        };
        assert_eq!(tokio::join!(check(&admin, waiting), flap).0.passed, passes);
    }
}

/// Plays ten cycles of 12 s, while every partition is written. In each, broker 2 fetches for 3 s
/// and then pauses. If `leaves_isr`, it is out of sync for the last 6 s of that pause.
pub(super) async fn fetch_in_bursts(cluster: &Cluster, leaves_isr: bool) {
    let set_isrs = |isr: &[i32]| {
        let topics = cluster.metadata().topics.len();
        (0..topics).for_each(|topic| set_isr(cluster, topic, isr));
    };

    for end in 11..21 {
        tokio::time::sleep(3 * SECOND).await;
        set_end_offset(cluster, 1, move || end);

        tokio::time::sleep(3 * SECOND).await;
        if leaves_isr {
            set_isrs(&[1]);
        }

        tokio::time::sleep(6 * SECOND).await;
        set_end_offset(cluster, 2, move || end);
        set_isrs(&[1, 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn isr_that_flaps_within_one_view_never_settles() {
    for stop in [None, Some(BrokerId(1))] {
        // The link also carries many topics that do not matter to the check.
        let cluster = healthy(&modern(), 1);
        (0..20).for_each(|index| cluster.add_topic(&format!("u{index}"), [1]));
        let admin = cluster.admin().await;

        let run = async {
            tokio::time::sleep(7 * SECOND).await;
            let check = new_check(|options| {
                waiting(options);
                options.stop.extend(stop);
            });
            let check = check.with_topics(|name| name == "t");
            check.run(&admin, |_| {}).await.unwrap()
        };

        let (outcome, ()) = tokio::join!(run, fetch_in_bursts(&cluster, true));
        assert!(!outcome.passed, "stop: {stop:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn wait_ends_with_a_complete_read() {
    let (cluster, admin) = displaced(100_000).await;
    set_isr(&cluster, 5, &[1]);
    let move_fault = async {
        tokio::time::sleep(5 * SECOND).await;
        set_isr(&cluster, 5, &[1, 2]);
        set_isr(&cluster, 6, &[1]);
    };
    let (outcome, ()) = tokio::join!(check(&admin, waiting), move_fault);
    assert!(!outcome.passed);
    let (_, finding) = &outcome.assessment.problems[0];
    assert_eq!(finding.partition, Some(("u6".into(), 0)));
}

#[tokio::test(start_paused = true)]
async fn confirm_completes_a_partial_poll() {
    let (cluster, admin) = displaced(100_000).await;
    let mut views = ViewPoller::new(ViewOptions::HEALTH);
    views.confirm(&admin, &[].into()).await.unwrap();
    set_isr(&cluster, 6, &[1]);
    let polled = views.poll(&admin, &[].into()).await.unwrap();
    assert_eq!(polled.check_health().verdict(), Verdict::Safe);
    let confirmed = views.confirm(&admin, &[].into()).await.unwrap();
    assert_eq!(confirmed.check_health().verdict(), Verdict::Unsafe);
}

#[tokio::test(start_paused = true)]
async fn hopeless_check_does_not_wait() {
    let (cluster, admin) = displaced(1).await;
    cluster.metadata().topics[5].partitions[0].leader_id = -1;
    // The advice for an offline partition reads its ELR.
    for broker in &cluster.brokers {
        broker.on(|_, _: DescribeClusterRequest| Reply::Answer(Default::default()));
        broker.on(|_, _: DescribeTopicPartitionsRequest| Reply::Answer(Default::default()));
    }
    let start = Instant::now();
    let impatient = new_check(waiting).giving_up_if(|_| true);
    assert!(!impatient.run(&admin, |_| {}).await.unwrap().passed);
    let unknown = new_check(|options| {
        waiting(options);
        options.stop.insert(BrokerId(99));
    });
    // A check can run as a task.
    let result = tokio::spawn(async move { unknown.run(&admin, |_| {}).await });
    assert!(matches!(result.await, Ok(Err(LeadershipError::Plan(_)))));
    assert!(start.elapsed() < SECOND);
}

#[tokio::test(start_paused = true)]
async fn healthy_reassignment_fails_only_a_wait() {
    let cluster = healthy(&modern(), 1);
    set_isr(&cluster, 0, &[1]);
    let mut copied = 0..;
    set_end_offset(&cluster, 1, || 1_000_000);
    set_end_offset(&cluster, 2, move || copied.next().unwrap());
    for server in &cluster.brokers {
        server.on(|_, _: ListPartitionReassignmentsRequest| {
            let partition = OngoingPartitionReassignment {
                adding_replicas: [2].into_iter().collect(),
                ..Default::default()
            };
            let topic = OngoingTopicReassignment {
                name: "t".into(),
                partitions: vec![partition],
                ..Default::default()
            };
            Reply::Answer(ListPartitionReassignmentsResponse {
                topics: vec![topic],
                ..Default::default()
            })
        });
    }
    let admin = cluster.admin().await;
    assert!(check(&admin, |it| it.strict = true).await.passed);
    let waited = check(&admin, waiting).await;
    assert!(!waited.passed);
    assert_eq!(waited.assessment.problems[0].0, Cause::Reassignment);
}

#[tokio::test(start_paused = true)]
async fn default_min_isr_is_the_leaders() {
    for (broker, kind) in [
        (1, FindingKind::UnderMinIsr),
        (2, FindingKind::UnderReplicated),
    ] {
        let cluster = healthy(&zookeeper_mode(), 1);
        set_isr(&cluster, 0, &[1]);
        set_min_isr(&cluster, broker, Ok("2"));
        let outcome = check(&cluster.admin().await, |it| it.topic_configs = false).await;
        assert_eq!(outcome.assessment.problems[0].1.kind, kind);
    }
}

#[tokio::test(start_paused = true)]
async fn assumed_min_isr_verifies_no_stop() {
    let cluster = healthy(&zookeeper_mode(), 1);
    let admin = cluster.admin().await;
    let outcome = check(&admin, |it| it.topic_configs = false).await;
    assert_eq!(outcome.assessment.verdict(), Verdict::Safe);
    assert_eq!(stop(&outcome.view, 1), Verdict::Unverified);

    set_min_isr(&cluster, 1, Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
    let denied = check(&admin, |it| it.topic_configs = false).await;
    assert_eq!(denied.assessment.verdict(), Verdict::Unverified);
}

#[tokio::test(start_paused = true)]
async fn many_topics_are_no_zookeeper_outage() {
    let cluster = healthy(&zookeeper_mode(), 1);
    (0..1_000).for_each(|index| cluster.add_topic(&format!("u{index}"), [1]));
    for server in &cluster.brokers {
        server.on(|_, request: DescribeConfigsRequest| {
            let delay = SECOND / 50 * request.resources.len() as u32;
            Reply::After(delay, describe_min_isr(request))
        });
    }
    let admin = cluster.admin().await;
    assert!(check(&admin, |it| it.strict = true).await.passed);

    let start = Instant::now();
    let one_topic = new_check(|_| {}).with_topics(|name| name == "t");
    assert!(one_topic.run(&admin, |_| {}).await.unwrap().passed);
    assert!(start.elapsed() < SECOND, "unchecked topics were described");
}

/// Reports a min ISR of 1 for every resource.
pub(super) fn describe_min_isr(request: DescribeConfigsRequest) -> DescribeConfigsResponse {
    let entry = DescribeConfigsResourceResult {
        name: "min.insync.replicas".into(),
        value: Some("1".into()),
        ..Default::default()
    };
    let results = request
        .resources
        .into_iter()
        .map(|it| DescribeConfigsResult {
            resource_type: it.resource_type,
            resource_name: it.resource_name,
            configs: vec![entry.clone()],
            ..Default::default()
        });
    DescribeConfigsResponse {
        results: results.collect(),
        ..Default::default()
    }
}

#[tokio::test(start_paused = true)]
async fn quorum_is_checked_during_a_migration() {
    let cluster = healthy(&zookeeper_mode(), 1);
    cluster
        .broker(3)
        .offer(&modern(), ApiKey::API_VERSIONS.stable_versions());
    for _ in 0..20 {
        let outcome = check(&cluster.admin().await, |it| it.strict = true).await;
        assert!(outcome.passed && outcome.view.uses_zookeeper);
        assert!(matches!(outcome.view.controllers, Controllers::Quorum(_)));
    }
    cluster
        .broker(3)
        .on(|_, _: DescribeQuorumRequest| Reply::Silence);
    let outcome = check(&cluster.admin().await, |_| {}).await;
    assert_eq!(outcome.assessment.problems[0].0, Cause::NoQuorum);
}
