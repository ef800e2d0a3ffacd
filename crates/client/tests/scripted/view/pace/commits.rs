//! The high watermarks after the last wave. All replicas have the same log end offset.

use super::*;

const LOG_END: i64 = 1_000;

/// The high watermark at some time after the election.
type HighWatermark = fn(Duration) -> Result<i64, ErrorCode>;

/// Elects broker 1 for `t-0`. It needs no trial, because it already leads `t-2` and `t-4`.
async fn elect(api: Api, replicas: &[i32], high_watermark: HighWatermark) -> Finished {
    let f = Fixture::with(5, ["50"; 3]);
    for index in 1..5 {
        f.set_leader(index, 1 + index % 2);
    }
    f.cluster.metadata().topics[0].partitions[0].replica_nodes = replicas.iter().copied().collect();
    for id in 1..=3 {
        let elections = Arc::clone(&f.elections);
        f.cluster
            .broker(id)
            .on(move |_, request: ListOffsetsRequest| {
                let partitions = request.topics[0].partitions.iter().map(|it| {
                    let offset = match elections.lock().unwrap().get(&it.partition_index) {
                        Some(at) if request.replica_id == -1 => high_watermark(at.elapsed()),
                        _ => Ok(LOG_END),
                    };
                    ListOffsetsPartitionResponse {
                        partition_index: it.partition_index,
                        error_code: offset.err().map_or(0, |code| code.0),
                        offset: offset.unwrap_or(-1),
                        ..Default::default()
                    }
                });
                let topic = ListOffsetsTopicResponse {
                    name: "t".into(),
                    partitions: partitions.collect(),
                    ..Default::default()
                };
                Reply::Answer(ListOffsetsResponse {
                    topics: vec![topic],
                    ..Default::default()
                })
            });
    }
    let finished = f.run(api).await;
    assert_eq!(finished.outcomes[0], Outcome::Changed);
    finished
}

#[tokio::test(start_paused = true)]
async fn stalled_high_watermark_fails_the_run() {
    let stalls: [HighWatermark; 2] = [
        |_| Ok(LOG_END - 1),
        |_| Err(ErrorCode::OFFSET_NOT_AVAILABLE),
    ];
    for api in APIS {
        for stall in stalls {
            let error = elect(api, &[1, 3], stall).await.result.unwrap_err();
            assert!(
                error.to_string().starts_with("t-0 committed none"),
                "{error}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn slow_commits_are_no_stall() {
    for api in APIS {
        let finished = elect(api, &[1, 3], |time| Ok(time.as_secs() as i64 / 4)).await;
        finished.result.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn shrunk_isr_explains_the_high_watermark() {
    for api in APIS {
        let finished = elect(api, &[1, 3, 2], |_| Ok(LOG_END - 1)).await;
        finished.result.unwrap();
    }
}
