//! A broker can repeat a forwarded request by itself, so a reorder is sent once and awaited.

use klamm_client::leadership::plan::{self, Plan};
use klamm_client::leadership::{ExecuteOptions, Executor, Outcome, pending_change};
use klamm_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    ReassignablePartitionResponse, ReassignableTopicResponse,
};

use super::*;

type Response = AlterPartitionReassignmentsResponse;

pub(super) fn accepted() -> Response {
    Response {
        responses: vec![ReassignableTopicResponse {
            name: "t".into(),
            partitions: vec![ReassignablePartitionResponse::default()],
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn failed(code: ErrorCode) -> Reply<Response> {
    Reply::Answer(Response {
        error_code: code.0,
        ..Default::default()
    })
}

/// Gives the first reorder of `t-0` the reply `first`, and accepts all later ones. The order
/// changes with each accepted request. Also returns the number of requests.
fn scripted(first: Reply<Response>) -> (Cluster, Arc<Mutex<usize>>) {
    let cluster = healthy(&modern(), 1);
    // Broker 1 leads although it is last, so that a reorder needs no election.
    cluster.metadata().topics[0].partitions[0].replica_nodes = [2, 1].into_iter().collect();

    let requests = Arc::new(Mutex::new(0));
    for server in &cluster.brokers {
        let (cluster, requests, first) = (cluster.clone(), requests.clone(), first.clone());
        server.on(move |_, _: AlterPartitionReassignmentsRequest| {
            let mut requests = requests.lock().unwrap();
            *requests += 1;
            if *requests == 1 && !matches!(first, Reply::After(..)) {
                return first.clone();
            }

            cluster.metadata().topics[0].partitions[0].replica_nodes = [1, 2].into_iter().collect();
            match *requests {
                1 => first.clone(),
                _ => Reply::Answer(accepted()),
            }
        });
    }
    (cluster, requests)
}

async fn executor(admin: &Admin) -> Executor<'_> {
    let view = read_view(admin, Default::default()).await.unwrap();
    let mut plan: Plan =
        plan::drain(&view.cluster, &[BrokerId(2)].into(), &[].into(), None).unwrap();
    plan.begin_apply(&view.cluster).unwrap();
    Executor::with_view(admin, plan, view, std::time::Instant::now())
}

#[tokio::test(start_paused = true)]
async fn reorder_is_repeated_only_after_a_rejection() {
    let late = Reply::After(85 * SECOND, accepted());
    for (first, expected_requests, expected) in [
        (late, 1, Outcome::Changed),
        (failed(ErrorCode::NOT_CONTROLLER), 2, Outcome::Changed),
        (failed(ErrorCode::REQUEST_TIMED_OUT), 1, Outcome::Unknown),
        (Reply::Close, 1, Outcome::Unknown),
        (Reply::Silence, 1, Outcome::Unknown),
    ] {
        let case = format!("{first:?}");
        let (cluster, requests) = scripted(first);
        let admin = cluster.admin().await;
        let mut executor = executor(&admin).await;

        let result = executor.run(Default::default(), |_| {}).await;

        let is_unknown = expected == Outcome::Unknown;
        assert_eq!(*requests.lock().unwrap(), expected_requests, "{case}");
        assert_eq!(result.is_err(), is_unknown, "{case}: {result:?}");
        assert_eq!(pending_change(&admin).is_some(), is_unknown, "{case}");
        assert_eq!(executor.finish().outcomes, [expected], "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn silent_reorder_is_awaited_for_as_long_as_a_broker_can_repeat_it() {
    let (cluster, _) = scripted(Reply::Silence);
    let admin = cluster.admin().await;
    let mut executor = executor(&admin).await;

    executor.run(Default::default(), |_| {}).await.unwrap_err();

    let waited = pending_change(&admin).unwrap().sent_at.elapsed();
    assert_eq!(waited.as_secs(), 90);
}

#[tokio::test(start_paused = true)]
async fn cancelled_reorder_stays_pending() {
    let (cluster, _) = scripted(Reply::Silence);
    let admin = cluster.admin().await;
    let mut executor = executor(&admin).await;

    let run = executor.run(Default::default(), |_| {});
    tokio::time::timeout(20 * SECOND, run).await.unwrap_err();

    let pending = pending_change(&admin).unwrap();
    assert_eq!(pending.api, ApiKey::ALTER_PARTITION_REASSIGNMENTS);
    assert_eq!(executor.finish().outcomes, [Outcome::Unknown]);
}

/// The default options, and those with a short wait or without pacing.
fn all_options() -> [ExecuteOptions; 3] {
    let mut options = std::array::from_fn::<ExecuteOptions, 3, _>(|_| Default::default());
    options[1].leader_wait = Some(SECOND);
    options[2].pace = false;
    options
}

#[tokio::test(start_paused = true)]
async fn no_kind_of_run_abandons_a_reorder() {
    for options in all_options() {
        let (cluster, requests) = scripted(Reply::Silence);
        let admin = cluster.admin().await;
        let mut executor = executor(&admin).await;

        let result = executor.run(options.clone(), |_| {}).await;

        assert_eq!(*requests.lock().unwrap(), 1, "{options:?}");
        assert!(result.is_err(), "{options:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn drained_broker_forwards_no_reorder() {
    // The client chooses at random among equal brokers.
    for _ in 0..30 {
        let (cluster, _) = scripted(Reply::After(Duration::ZERO, accepted()));
        let drained = cluster.broker(2);
        drained.on(|_, _: AlterPartitionReassignmentsRequest| Reply::Silence);
        let admin = cluster.admin().await;
        let mut executor = executor(&admin).await;

        executor.run(Default::default(), |_| {}).await.unwrap();

        assert_eq!(executor.finish().outcomes, [Outcome::Changed]);
    }
}
