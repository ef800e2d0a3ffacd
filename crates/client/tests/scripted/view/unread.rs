//! A failed read is repeated or named. It never counts as evidence of health.

use klamm_client::leadership::unreachable_voters;

use super::*;

const FOREVER: Duration = Duration::MAX;

/// Broker 1 leads `t-0`, and responds to each ListOffsets request with the code that `error` returns
/// for it, if any. Otherwise its log ends at 20.
fn set_leader_error(
    cluster: &Cluster,
    error: impl Fn(&ListOffsetsRequest) -> Option<ErrorCode> + Send + 'static,
) {
    cluster.broker(1).on(move |_, request: ListOffsetsRequest| {
        let partition = ListOffsetsPartitionResponse {
            offset: 20,
            error_code: error(&request).map_or(0, |code| code.0),
            ..Default::default()
        };
        let topic = ListOffsetsTopicResponse {
            name: "t".into(),
            partitions: vec![partition],
            ..Default::default()
        };
        Reply::Answer(ListOffsetsResponse {
            topics: vec![topic],
            ..Default::default()
        })
    });
}

/// Returns the verdicts for the cluster's health and for the stop of the leader, whose reads fail
/// during `failing`.
async fn verdicts(follower_end: i64, failing: std::ops::Range<Duration>) -> [Verdict; 2] {
    let cluster = healthy(&modern(), 1);
    set_end_offset(&cluster, 2, move || follower_end);
    let start = Instant::now();
    set_leader_error(&cluster, move |_| {
        let fails = failing.contains(&start.elapsed());
        fails.then_some(ErrorCode::KAFKA_STORAGE_ERROR)
    });

    let view = view(&cluster).await;
    [view.check_health().verdict(), stop(&view, 1)]
}

#[tokio::test(start_paused = true)]
async fn passing_error_of_a_leader_hides_no_stall() {
    for start in [Duration::ZERO, SECOND, 4 * SECOND] {
        let [health, _] = verdicts(10, start..start + 2 * SECOND).await;
        assert_eq!(health, Verdict::Unsafe, "{start:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn passing_error_of_a_leader_raises_no_alarm() {
    let failing = Duration::ZERO..2 * SECOND;
    assert_eq!(verdicts(20, failing).await, [Verdict::Safe; 2]);
}

#[tokio::test(start_paused = true)]
async fn lasting_error_of_a_leader_is_not_verified() {
    for start in [Duration::ZERO, SECOND] {
        let verdicts = verdicts(10, start..FOREVER).await;
        assert_eq!(verdicts, [Verdict::Unverified; 2], "{start:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn missing_log_end_of_a_leader_is_not_verified() {
    let cluster = healthy(&modern(), 1);
    set_end_offset(&cluster, 1, || -1);

    let verdict = view(&cluster).await.check_health().verdict();
    assert_eq!(verdict, Verdict::Unverified);
}

#[tokio::test(start_paused = true)]
async fn unreadable_high_watermark_is_not_verified() {
    let cluster = healthy(&modern(), 1);
    set_end_offset(&cluster, 2, || 20);
    set_leader_error(&cluster, |request| {
        (request.replica_id == -1).then_some(ErrorCode::UNKNOWN_SERVER_ERROR)
    });

    let verdict = view(&cluster).await.check_health().verdict();
    assert_eq!(verdict, Verdict::Unverified);
}

#[tokio::test(start_paused = true)]
async fn failed_read_clears_no_leader_that_rejects_requests() {
    let cluster = healthy(&modern(), 1);
    set_leader_error(&cluster, |request| {
        let is_consumer = request.replica_id == -1;
        Some(if is_consumer {
            ErrorCode::UNKNOWN_SERVER_ERROR
        } else {
            ErrorCode::NOT_LEADER_OR_FOLLOWER
        })
    });

    let verdict = view(&cluster).await.check_health().verdict();
    assert_eq!(verdict, Verdict::Unverified);
}

#[tokio::test(start_paused = true)]
async fn voters_are_not_verified_without_their_endpoints() {
    for (code, is_named) in [
        (ErrorCode::UNKNOWN_SERVER_ERROR, true),
        // The view already names a missing permission.
        (ErrorCode::CLUSTER_AUTHORIZATION_FAILED, false),
    ] {
        let cluster = healthy(&modern(), 1);
        for server in &cluster.brokers {
            server.on(move |_, _: DescribeQuorumRequest| {
                Reply::Answer(DescribeQuorumResponse {
                    error_code: code.0,
                    ..Default::default()
                })
            });
        }

        let admin = cluster.admin().await;
        let unverified = unreachable_voters(&admin, &[BrokerId(7)].into(), |_| true).await;
        assert_eq!(unverified.len(), usize::from(is_named), "{code}");
    }
}
