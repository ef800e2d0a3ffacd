//! Controllers that serve only broker 3, while brokers 1 and 2 keep their last metadata.

use klamm_client::leadership::plan::advice::{self, Action, Situation, Suspect};
use klamm_client::leadership::{CheckOutcome, ViewPoller};
use klamm_protocol::messages::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};

use super::check::check;
use super::observers::set_observers;
use super::offsets::{LATEST, set_offset};
use super::*;
use crate::support::connect;

/// Broker 3 alone is no such list, because it knows no other broker.
const BOOTSTRAP_LISTS: [&str; 3] = [
    "broker-1:9092",
    "broker-3:9092,broker-2:9092",
    "broker-1:9092,broker-2:9092,broker-3:9092",
];

/// Broker 3 lists only itself as live, and has no topic. It has the registrations of the `fenced`
/// brokers. The others have applied the metadata log up to `old_offset`.
fn split(fenced: &'static [i32], old_offset: i64) -> Cluster {
    let cluster = healthy(&modern(), 1);
    set_observers(&cluster, 7, |_| (1, &[3]));
    set_logs(&cluster, 3, &[]);
    for (id, offset) in [(1, old_offset), (2, old_offset), (3, LATEST)] {
        set_offset(&cluster, id, move |_| offset);
    }

    let mut current = cluster.metadata().clone();
    current.brokers.drain(..2);
    current.topics.clear();
    set_metadata(&cluster, current);

    cluster.broker(3).on(move |_, _: DescribeClusterRequest| {
        let brokers = fenced
            .iter()
            .chain(&[3])
            .map(|&broker_id| DescribeClusterBroker {
                broker_id,
                is_fenced: broker_id != 3,
                ..Default::default()
            });
        Reply::Answer(DescribeClusterResponse {
            brokers: brokers.collect(),
            ..Default::default()
        })
    });
    cluster
}

fn set_metadata(cluster: &Cluster, metadata: MetadataResponse) {
    let respond = move |_, _: MetadataRequest| Reply::Answer(metadata.clone());
    cluster.broker(3).on(respond);
}

/// Checks the cluster through each list, in each order in which the client may connect.
async fn check_everywhere(cluster: &Cluster) -> Vec<CheckOutcome> {
    let mut outcomes = Vec::new();
    for list in BOOTSTRAP_LISTS {
        for seed in 0..4 {
            fastrand::seed(seed);
            let admin = connect(&cluster.network, list).await.unwrap();
            outcomes.push(check(&admin, |_| {}).await);
        }
    }
    outcomes
}

#[track_caller]
fn assert_forgotten(outcome: &CheckOutcome) {
    let Controllers::Quorum(quorum) = &outcome.view.controllers else {
        panic!("the quorum was not read: {outcome:?}");
    };
    assert_eq!(quorum.unknown_brokers, [1, 2].map(BrokerId).into());
    assert!(!outcome.passed);

    let steps = advice::steps(Situation {
        view: &outcome.view,
        unfiltered: outcome.unfiltered(),
        problems: &outcome.assessment.problems,
        stop: &[],
        profiles: &outcome.profiles,
    });
    let actions: Vec<_> = steps.into_iter().map(|step| step.action).collect();
    assert_eq!(actions, [Action::Repair(Suspect::MetadataLog)]);
}

#[tokio::test(start_paused = true)]
async fn emptied_controller_with_a_wiped_broker_fails_the_check() {
    // The new metadata log is shorter than the old one, or has outgrown it.
    for old_offset in [2 * LATEST, LATEST / 2] {
        let outcomes = check_everywhere(&split(&[], old_offset)).await;
        outcomes.iter().for_each(assert_forgotten);
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_check_does_not_lose_sight_of_the_old_brokers() {
    let cluster = split(&[], LATEST / 2);
    for list in BOOTSTRAP_LISTS {
        for seed in 0..2 {
            fastrand::seed(seed);
            let admin = connect(&cluster.network, list).await.unwrap();
            assert_forgotten(&check(&admin, |options| options.wait = Some(15 * SECOND)).await);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn offset_beyond_the_high_watermark_needs_no_list_of_registrations() {
    let cluster = split(&[1, 2], 2 * LATEST);
    check_everywhere(&cluster)
        .await
        .iter()
        .for_each(assert_forgotten);
}

#[tokio::test(start_paused = true)]
async fn stale_brokers_are_not_forgotten() {
    let fenced_before_the_last_deletion = split(&[1, 2], LATEST / 2);

    let without_topics = split(&[], LATEST / 2);
    without_topics.metadata().topics.clear();

    let decommissioned = split(&[], LATEST / 2);
    let mut current = decommissioned.metadata().clone();
    current.brokers.drain(..2);
    let moved = &mut current.topics[0].partitions[0];
    moved.leader_id = 3;
    moved.replica_nodes = [3].into_iter().collect();
    moved.isr_nodes = [3].into_iter().collect();
    set_metadata(&decommissioned, current);

    for cluster in [
        fenced_before_the_last_deletion,
        without_topics,
        decommissioned,
    ] {
        for outcome in check_everywhere(&cluster).await {
            assert_eq!(outcome.assessment.verdict(), Verdict::Safe, "{outcome:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn new_cluster_is_healthy() {
    let cluster = healthy(&modern(), 1);
    cluster.metadata().topics.clear();
    for outcome in check_everywhere(&cluster).await {
        assert_eq!(outcome.assessment.verdict(), Verdict::Safe);
    }
}

#[tokio::test(start_paused = true)]
async fn unreadable_registrations_are_missing_evidence() {
    let cluster = split(&[], LATEST / 2);
    cluster
        .broker(3)
        .on(|_, _: DescribeClusterRequest| Reply::Close);
    assert_eq!(
        view(&cluster).await.check_health().verdict(),
        Verdict::Unverified
    );
}

#[tokio::test(start_paused = true)]
async fn old_brokers_that_only_a_tunnel_reaches_are_missing_evidence() {
    let cluster = split(&[], LATEST / 2);
    cluster.network.add(&broker(4), cluster.broker(1));
    (1..=2).for_each(|id| cluster.network.remove(&broker(id)));

    let admin = connect(&cluster.network, "broker-3:9092,broker-4:9092").await;
    let view = health_view(&admin.unwrap()).await;
    assert_eq!(view.check_health().verdict(), Verdict::Unverified);
}

#[tokio::test(start_paused = true)]
async fn dead_bootstrap_server_delays_only_the_first_view() {
    let cluster = healthy(&modern(), 1);
    cluster.network.swallow(&broker(4));
    let list = "broker-1:9092,broker-2:9092,broker-3:9092,broker-4:9092";
    let admin = connect(&cluster.network, list).await.unwrap();
    let mut views = ViewPoller::new(ViewOptions::HEALTH);
    views.poll(&admin, &[].into()).await.unwrap();

    let started = Instant::now();
    let view = views.poll(&admin, &[].into()).await.unwrap();
    assert_eq!(view.check_health().verdict(), Verdict::Safe);
    assert!(started.elapsed() < SECOND);
}
