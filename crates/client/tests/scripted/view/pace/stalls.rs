//! Followers that stall behind broker 1. It needs no trial, because it leads `t-2` and `t-4`.

use super::*;

const LOG_END: i64 = 1_000;

/// The high watermark at some time after the election.
type HighWatermark = fn(Duration) -> Result<i64, ErrorCode>;

/// Only `t-0` needs an election. `log_end` takes a broker and a partition.
fn fixture(high_watermark: HighWatermark, log_end: fn(usize, i32) -> i64) -> Fixture {
    let f = Fixture::with(5, ["50"; 3]);
    for index in 1..5 {
        f.set_leader(index, 1 + index % 2);
    }
    for id in 1..=3 {
        let (elections, server) = (Arc::clone(&f.elections), f.cluster.broker(id));
        server.on(move |_, request: ListOffsetsRequest| {
            let partitions = request.topics[0].partitions.iter().map(|it| {
                let offset = match elections.lock().unwrap().get(&it.partition_index) {
                    Some(at) if request.replica_id == -1 => high_watermark(at.elapsed()),
                    _ if it.timestamp >= 0 => Ok(-1),
                    _ => Ok(log_end(id, it.partition_index)),
                };
                ListOffsetsPartitionResponse {
                    partition_index: it.partition_index,
                    error_code: offset.err().map_or(0, |code| code.0),
                    offset: offset.unwrap_or(-1),
                    leader_epoch: -1,
                    ..Default::default()
                }
            });
            Reply::Answer(offsets_response(partitions))
        });
    }
    f
}

/// Elects broker 1 for `t-0`, whose replicas have the same log end offset.
async fn elect(api: Api, high_watermark: HighWatermark) -> Finished {
    let f = fixture(high_watermark, |_, _| LOG_END);
    let finished = f.run(api).await;
    assert_eq!(finished.outcomes[0], Outcome::Changed);
    finished
}

#[tokio::test(start_paused = true)]
async fn known_stall_prevents_the_election() {
    for api in APIS {
        let log_end = |id, index| LOG_END - i64::from((id, index) == (3, 2));
        let f = fixture(|_| Ok(LOG_END), log_end);
        for it in &mut f.cluster.metadata().topics[0].partitions {
            let preferred = it.replica_nodes[0];
            it.replica_nodes = [preferred, 3 - preferred, 3].into_iter().collect();
            it.isr_nodes = it.replica_nodes.clone();
        }
        f.set_leader(0, 2);
        let outcome = &f.run(api).await.outcomes[0];
        let is_skipped = matches!(outcome, Outcome::Skipped(Obstacle::LinkStalled { .. }));
        assert!(is_skipped, "{outcome:?}");
        assert_eq!(f.elections_of(1), []);
    }
}

#[tokio::test(start_paused = true)]
async fn stalled_high_watermark_fails_the_run() {
    let stalls: [HighWatermark; 2] = [
        |_| Ok(LOG_END - 1),
        |_| Err(ErrorCode::OFFSET_NOT_AVAILABLE),
    ];
    for api in APIS {
        for stall in stalls {
            let error = elect(api, stall).await.result.unwrap_err();
            let text = error.to_string();
            assert!(text.contains("t-0") && text.contains("broker 3"), "{text}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn slow_commits_are_no_stall() {
    for api in APIS {
        let finished = elect(api, |time| Ok(time.as_secs() as i64 / 4)).await;
        finished.result.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn missing_follower_counts_only_below_the_min_isr() {
    for (api, min_isr) in APIS.into_iter().flat_map(|api| [(api, "2"), (api, "3")]) {
        let f = fixture(|_| Ok(LOG_END), |_, _| LOG_END);
        f.cluster.metadata().topics[0].partitions[0].replica_nodes =
            [1, 3, 2].into_iter().collect();
        (1..=3).for_each(|id| set_min_isr(&f.cluster, id, Ok(min_isr)));
        let finished = f.run(api).await;
        match finished.result {
            Ok(()) if min_isr == "2" => assert!(finished.unverified.contains("broker 2 does not")),
            Err(LeadershipError::Stalled { .. }) if min_isr == "3" => {}
            result => panic!("{result:?} with min ISR {min_isr}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn missing_follower_is_not_verified_without_the_min_isr() {
    let f = fixture(|_| Ok(LOG_END), |_, _| LOG_END);
    f.cluster.metadata().topics[0].partitions[0].replica_nodes = [1, 3, 2].into_iter().collect();
    records::set_described(&f.cluster, |_, resource| {
        match resource.resource_name.as_str() {
            "t" => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
            _ => Ok(Vec::new()),
        }
    });

    let unverified = f.run(Api::Election).await.unverified;
    assert!(unverified.contains("t-0 commits records"), "{unverified}");
}

#[tokio::test(start_paused = true)]
async fn strict_repetition_fails_during_the_outage() {
    for api in APIS {
        let mut f = fixture(|_| Ok(LOG_END - 1), |_, _| LOG_END);
        f.run(api).await.result.unwrap_err();
        f.options.strict = true;
        let error = f.run(api).await.result.unwrap_err();
        assert!(matches!(error, LeadershipError::Stalled { .. }), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn leader_that_hangs_during_a_stall_fails_the_run() {
    let f = fixture(|_| Ok(LOG_END - 1), |_, _| LOG_END);
    let hang = async {
        tokio::time::sleep(10 * SECOND).await;
        f.hang(1);
    };
    let error = tokio::join!(f.run(Api::Election), hang)
        .0
        .result
        .unwrap_err();
    assert!(error.to_string().contains("broker 1 is hung"), "{error}");
}
