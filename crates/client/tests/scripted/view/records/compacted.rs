//! A `compact,delete` topic with a retention of 30 days. Broker 2 starts at offset 5, and the
//! leader's first segment is empty, so that a lookup that ends there has no result.

use std::time::{SystemTime, UNIX_EPOCH};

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

    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let time = move |days: i64| now.as_millis() as i64 - days * DAY_MS;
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
    for (sizes, has_gap) in [([10, 10], true), ([950, 10], false), ([10, 950], false)] {
        let cluster = site(20, &[(2, 10), (9, 0)]);
        set_described(&cluster, |_, _| {
            Ok(vec![
                ("cleanup.policy", "compact,delete", 4),
                ("retention.ms", "2592000000", 4),
                ("retention.bytes", "4000", 4),
                ("segment.bytes", "100", 4),
            ])
        });
        for (id, partition_size) in (1..).zip(sizes) {
            cluster.broker(id).on(move |_, _: DescribeLogDirsRequest| {
                let mut response = DescribeLogDirsResponse::default();
                let topic = response
                    .results
                    .push_mut(Default::default())
                    .topics
                    .push_mut(Default::default());
                topic.name = "t".into();
                topic.partitions.push_mut(Default::default()).partition_size = partition_size;
                Reply::Answer(response)
            });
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
