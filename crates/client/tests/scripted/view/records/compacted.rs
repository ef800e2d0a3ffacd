//! A `compact,delete` topic with a retention of 30 days. Broker 2 starts at offset 5, and the
//! leader's first segment is empty, so that a lookup that ends there has no result.

use super::*;

const DAY_MS: i64 = 86_400_000;

/// The leader's records are `(offset, age in days)`. Its empty segment is `emptied_days` old.
fn site(emptied_days: i64, records: &'static [(i64, i64)]) -> Cluster {
    let cluster = healthy(&modern(), 1);
    let limits = vec![
        ("cleanup.policy", "compact,delete", 4),
        ("retention.ms", "2592000000", 4),
    ];
    set_described(&cluster, move |_, _| Ok(limits.clone()));

    let time = |days: i64| START_MS - days * DAY_MS;
    for id in 1..=3 {
        cluster
            .broker(id)
            .on(move |_, request: ListOffsetsRequest| {
                let mut records = records.iter().map(|&(offset, days)| (offset, time(days)));
                let found = match request.topics[0].partitions[0].timestamp {
                    -3 => records.next_back(),
                    -2 => Some((if id == 2 { 5 } else { 0 }, -1)),
                    -1 => Some((10, -1)),
                    wanted if wanted <= time(emptied_days) => None,
                    wanted => records.find(|&(_, timestamp)| timestamp >= wanted),
                };

                let (offset, timestamp) = found.unwrap_or((-1, -1));
                let partition = ListOffsetsPartitionResponse {
                    offset,
                    timestamp,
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
    cluster
}

#[tokio::test(start_paused = true)]
async fn emptied_segment_hides_no_gap() {
    let admissions = preview(&site(20, &[(2, 10), (9, 0)]), false).await;
    assert_eq!(admissions[0].gaps[0].offsets, 2..5);
}

#[tokio::test(start_paused = true)]
async fn size_limit_excuses_a_lone_gap_only_if_a_replica_is_near_it() {
    for (sizes, has_gap) in [([10, 10], true), ([1000, 10], false), ([10, 1000], false)] {
        let cluster = site(20, &[(2, 10), (9, 0)]);
        set_described(&cluster, |_, _| {
            Ok(vec![
                ("cleanup.policy", "compact,delete", 4),
                ("retention.ms", "2592000000", 4),
                ("retention.bytes", "4000", 4),
                ("segment.bytes", "1000", 4),
            ])
        });
        for (id, bytes) in (1..).zip(sizes) {
            set_log_sizes(&cluster, id, &["t"], bytes);
        }

        let admissions = preview(&cluster, false).await;
        let gaps = admissions.iter().flat_map(|admission| &admission.gaps);
        assert_eq!(gaps.count(), usize::from(has_gap), "{sizes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn emptied_or_expired_segments_alone_are_no_gap() {
    for (emptied_days, records) in [(20, &[(5, 10), (9, 0)][..]), (40, &[(2, 35)]), (20, &[])] {
        let admissions = preview(&site(emptied_days, records), false).await;
        assert_eq!(admissions, [], "{records:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn recently_emptied_segment_hides_no_gap() {
    let admissions = preview(&site(2, &[(2, 1), (9, 0)]), false).await;
    assert_eq!(admissions[0].gaps[0].offsets, 2..5);
}

#[tokio::test(start_paused = true)]
async fn hidden_newest_record_can_show_a_gap() {
    let admissions = preview(&site(5, &[(2, 10)]), false).await;
    assert_eq!(admissions[0].gaps[0].offsets, 2..5);
}

#[tokio::test(start_paused = true)]
async fn log_without_any_result_only_warns() {
    let cluster = site(5, &[(2, 12), (7, 10)]);
    let outcome = check(&cluster.admin().await, stop).await;
    assert!(outcome.passed, "{:?}", outcome.assessment);

    let reason = &outcome.assessment.unverified[0].reason;
    assert!(reason.contains("records of t-0 on broker 1"), "{reason}");
    assert!(is_admitted(&cluster).await);
}

#[tokio::test(start_paused = true)]
async fn controllers_time_keeps_running_after_a_failed_read() {
    // By the host's clock, these records have long expired.
    let cluster = site(40, &[(2, 10), (9, 0)]);
    let admin = cluster.admin().await;
    read_view(&admin, ViewOptions::METADATA).await.unwrap();

    for server in &cluster.brokers {
        server.on(|_, _: DescribeQuorumRequest| {
            Reply::Answer(DescribeQuorumResponse {
                error_code: ErrorCode::UNKNOWN_SERVER_ERROR.0,
                ..Default::default()
            })
        });
    }
    tokio::time::sleep(2 * 3_600 * SECOND).await;

    let view = read_view(&admin, ViewOptions::METADATA).await.unwrap();
    let list = list_gaps(&admin, &view, &[BrokerId(2)].into(), |_| true).await;
    assert_eq!(list.gaps[0].age.as_secs() / 3_600, 10 * 24 + 2);
}
