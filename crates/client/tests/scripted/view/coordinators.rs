//! The probe of the group coordinators. Broker 2 leads partition 1 of three.

use klamm_client::leadership::CheckOutcome;
use klamm_client::leadership::plan::Cause;
use klamm_protocol::messages::describe_groups::{
    DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup,
};
use klamm_protocol::messages::list_groups::{ListGroupsRequest, ListGroupsResponse};

use super::check::check;
use super::*;

const SERVED: ErrorCode = ErrorCode::GROUP_ID_NOT_FOUND;
const REJECTED: ErrorCode = ErrorCode::NOT_COORDINATOR;
const LOADING: ErrorCode = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
const LEADERS: [i32; 3] = [1, 2, 1];

/// `code` maps a broker, a group id's hash and the elapsed seconds to an error. ListGroups reports
/// a load for `load_seconds`. Also returns the number of ids in each DescribeGroups request.
fn coordinated(
    load_seconds: u64,
    code: impl Fn(i32, usize, u64) -> ErrorCode + Copy + Send + 'static,
) -> (Cluster, Arc<Mutex<Vec<usize>>>) {
    let (cluster, start) = (healthy(&modern(), 1), Instant::now());
    cluster.add_topic("__consumer_offsets", LEADERS);
    let requests = Arc::new(Mutex::new(Vec::new()));
    for (id, server) in (1..).zip(&cluster.brokers) {
        let requests = requests.clone();
        server.on(move |_, request: DescribeGroupsRequest| {
            requests.lock().unwrap().push(request.groups.len());
            let groups = request.groups.into_iter().map(|group_id| {
                assert!(group_id.starts_with("klamm-probe-"));
                let step = |hash: i32, byte| hash.wrapping_mul(31).wrapping_add(i32::from(byte));
                let hash = group_id.bytes().fold(0, step).unsigned_abs() as usize;
                DescribedGroup {
                    error_code: code(id, hash, start.elapsed().as_secs()).0,
                    group_id,
                    ..Default::default()
                }
            });
            Reply::Answer(DescribeGroupsResponse {
                groups: groups.collect(),
                ..Default::default()
            })
        });
        server.on(move |_, _: ListGroupsRequest| {
            let is_loading = start.elapsed().as_secs() < load_seconds;
            Reply::Answer(ListGroupsResponse {
                error_code: if is_loading { LOADING.0 } else { 0 },
                ..Default::default()
            })
        });
    }
    (cluster, requests)
}

fn served_by(leaders: &[i32], id: i32, hash: usize) -> ErrorCode {
    match leaders[hash % leaders.len()] == id {
        true => SERVED,
        false => REJECTED,
    }
}

async fn strict_check(cluster: &Cluster) -> CheckOutcome {
    check(&cluster.admin().await, |it| it.strict = true).await
}

#[tokio::test(start_paused = true)]
async fn healthy_probe_takes_two_rounds() {
    let (cluster, requests) = coordinated(0, |id, hash, _| served_by(&LEADERS, id, hash));
    let outcome = strict_check(&cluster).await;
    assert!(outcome.passed && outcome.notes.is_empty());
    assert_eq!(requests.lock().unwrap().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn only_a_lasting_rejection_is_dead() {
    for (load, early, until, late, is_dead, notes) in [
        (0, REJECTED, 0, REJECTED, true, 0),
        (8, LOADING, 8, REJECTED, true, 0),
        (0, REJECTED, 9, SERVED, false, 0),
        (8, REJECTED, 16, SERVED, false, 0),
        (600, LOADING, 600, SERVED, false, 1),
        (600, REJECTED, 600, SERVED, false, 1),
        (
            0,
            REJECTED,
            5,
            ErrorCode::COORDINATOR_NOT_AVAILABLE,
            false,
            1,
        ),
    ] {
        let (cluster, _) = coordinated(load, move |id, hash, seconds| match id {
            2 if seconds < until => early,
            2 => late,
            _ => served_by(&LEADERS, id, hash),
        });
        let outcome = strict_check(&cluster).await;
        let problems = outcome.assessment.problems.into_iter();
        let found = Vec::from_iter(problems.map(|(cause, it)| (cause, it.partition.unwrap().1)));
        let expected = Vec::from_iter(is_dead.then_some((Cause::CoordinatorDead(BrokerId(2)), 1)));
        assert_eq!(found, expected, "{early} for {until} s, then {late}");
        assert_eq!((outcome.passed, outcome.notes.len()), (!is_dead, notes));
    }
}

#[tokio::test(start_paused = true)]
async fn new_leader_epoch_ends_the_suspicion() {
    let (cluster, _) = coordinated(0, |id, hash, _| served_by(&[1, -1, 1], id, hash));
    let elect = async {
        tokio::time::sleep(8 * SECOND).await;
        cluster.metadata().topics[1].partitions[1].leader_epoch += 2;
    };
    assert!(tokio::join!(strict_check(&cluster), elect).0.passed);
}

#[tokio::test(start_paused = true)]
async fn grown_topic_is_not_dead() {
    let (cluster, _) = coordinated(0, |id, hash, _| served_by(&LEADERS[..1], id, hash));
    assert!(strict_check(&cluster).await.passed);
}

#[tokio::test(start_paused = true)]
async fn denied_probe_is_one_note() {
    let (cluster, requests) = coordinated(0, |_, _, _| ErrorCode::GROUP_AUTHORIZATION_FAILED);
    let outcome = strict_check(&cluster).await;
    assert!(outcome.passed && outcome.notes[0].reason.contains("klamm-probe-"));

    cluster.metadata().topics[0].partitions[0].isr_nodes = [1].into_iter().collect();
    let outcome = check(&cluster.admin().await, |it| it.wait = Some(60 * SECOND)).await;
    assert_eq!(outcome.notes.len(), 1);
    assert_eq!(*requests.lock().unwrap(), [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn missing_api_is_a_note() {
    let offers = modern_but(ApiKey::DESCRIBE_GROUPS, VersionRange::new(1, 0));
    let cluster = healthy(&offers, 1);
    assert_eq!(strict_check(&cluster).await.notes, []);
    cluster.add_topic("__consumer_offsets", LEADERS);
    let outcome = strict_check(&cluster).await;
    assert!(outcome.passed && outcome.notes.len() == 1);
}
