//! The waits of a roll that continues after the restart of its only node.

use klamm_client::leadership::plan::{RollPhase, RollPlan};
use klamm_client::leadership::{Roll, RollFile, RollOptions, StopCause, WaitReason};
use klamm_protocol::messages::describe_quorum::Listener;
use klamm_protocol::messages::elect_leaders::ElectLeadersRequest;
use klamm_protocol::messages::list_groups::{ListGroupsRequest, ListGroupsResponse};
use tokio::time::sleep;

use super::*;

const WAIT: Duration = Duration::from_secs(60);

/// Returns the plan, and why the roll has stopped. The client takes the cluster to be `scale` times
/// as large.
async fn resume<V>(
    cluster: &Cluster,
    node: i32,
    scale: usize,
    verify: impl Fn() -> V,
) -> (RollPlan, Option<StopCause>)
where
    V: Future<Output = Result<(), String>>,
{
    for server in &cluster.brokers {
        server.on(|_, _: ElectLeadersRequest| Reply::Answer(Default::default()));
    }
    let mut options = RollOptions::default();
    options.nodes.insert(BrokerId(node));
    options.settle = Duration::ZERO;
    options.wait = WAIT;
    let mut stored = RollPlan::new(&view(cluster).await, &options.nodes, false, None).unwrap();
    stored.nodes[0].enter(RollPhase::Starting);
    stored.nodes[0].is_reachable = !stored.nodes[0].is_broker;

    let admin = cluster.admin().await.simulating_scale(scale);
    let dir = tempfile::tempdir().unwrap();
    let mut file = RollFile::open(dir.path().join("roll.json")).unwrap();
    let mut roll = Roll::plan(&admin, options, |_| true, Some(&stored))
        .await
        .unwrap();
    let restart = |_: &_| async { panic!("the node has restarted already") };
    let result = roll
        .run_verified(&mut file, restart, |_| verify(), |_| {})
        .await;
    assert_eq!(result.is_err(), roll.stop_cause().is_some(), "{result:?}");
    (roll.current_plan().clone(), roll.stop_cause().cloned())
}

/// A cluster whose broker 2 responds to ListGroups with `code` for `duration`.
fn with_coordinator(code: ErrorCode, duration: Duration) -> Cluster {
    let cluster = healthy(&modern(), 1);
    cluster.add_topic("__consumer_offsets", [2]);
    let started = Instant::now();
    for id in 1..=3 {
        set_logs(&cluster, id, &["t", "__consumer_offsets"]);
        cluster.broker(id).on(move |_, _: ListGroupsRequest| {
            let fails = id == 2 && started.elapsed() < duration;
            Reply::Answer(ListGroupsResponse {
                error_code: if fails { code.0 } else { 0 },
                ..Default::default()
            })
        });
    }
    cluster
}

#[tokio::test(start_paused = true)]
async fn step_waits_for_a_loading_coordinator() {
    let expired = StopCause::Expired(WaitReason::Coordinator);
    for (load_time, expected) in [(WAIT / 2, None), (2 * WAIT, Some(expired))] {
        let started = Instant::now();
        let cluster = with_coordinator(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, load_time);
        let (plan, cause) = resume(&cluster, 3, 1, || async { Ok(()) }).await;
        assert_eq!(cause, expected);
        assert!(started.elapsed() >= load_time.min(WAIT));
        // A failure would drain the broker, and so start the load again.
        assert_eq!(plan.nodes[0].failure, None);
    }
}

#[tokio::test(start_paused = true)]
async fn unreadable_coordinator_is_missing_evidence() {
    let cluster = with_coordinator(ErrorCode::CLUSTER_AUTHORIZATION_FAILED, WAIT);
    let (plan, cause) = resume(&cluster, 3, 1, || async { Ok(()) }).await;
    assert_eq!(cause, None);
    let subject = "that broker 2 has loaded its consumer groups";
    assert!(plan.unverified().any(|it| it.subject == subject));
}

#[tokio::test(start_paused = true)]
async fn fault_during_the_last_verification_stops_the_roll() {
    // On a large cluster, only a complete read shows a partition without a replica on broker 3.
    for (scale, duration) in [(1, 2 * SECOND), (100_000, Duration::ZERO)] {
        let (cluster, _) = large::displaced(scale).await;
        let verify = || async {
            sleep(duration).await;
            large::set_isr(&cluster, 5, &[1]);
            Ok(())
        };
        let (_, cause) = resume(&cluster, 3, scale, verify).await;
        assert_eq!(
            cause,
            Some(StopCause::Expired(WaitReason::Degraded)),
            "scale {scale}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn voter_with_a_closed_port_has_not_started() {
    let cluster = healthy(&modern(), 1);
    let voter = Node {
        node_id: 8,
        listeners: vec![Listener {
            name: "CONTROLLER".into(),
            host: "closed".into(),
            port: 9093,
            ..Default::default()
        }],
        ..Default::default()
    };
    set_quorum_with_endpoints(&cluster, &[], &[voter]);
    let (_, cause) = resume(&cluster, 8, 1, || async { Ok(()) }).await;
    assert_eq!(cause, Some(StopCause::Expired(WaitReason::NotInSync)));
}
