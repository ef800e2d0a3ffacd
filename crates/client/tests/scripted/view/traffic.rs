//! Samples of the traffic. Broker 1 leads `t-0`, and broker 2 leads `u-0`.

use klamm_client::leadership::plan::{BrokerState, LoadUnit};
use klamm_client::leadership::{LeadershipError, TrafficSample, sample_traffic, weigh_by_size};

use super::*;

const SAMPLE: Duration = Duration::from_secs(10);
const UNITS: [(LoadUnit, ApiKey); 2] = [
    (LoadUnit::Bytes, ApiKey::DESCRIBE_LOG_DIRS),
    (LoadUnit::Records, ApiKey::LIST_OFFSETS),
];

/// Every log grows by one byte and one record in a millisecond.
async fn written_cluster() -> (Cluster, Admin, View) {
    let cluster = healthy(&modern(), 1);
    cluster.add_topic("u", [2]);
    let admin = cluster.admin().await;
    let view = read_view(&admin, ViewOptions::METADATA).await.unwrap();

    let start = Instant::now();
    for id in [1, 2] {
        set_end_offset(&cluster, id, move || start.elapsed().as_millis() as i64);
        set_sizes(&cluster, id, |millis| Reply::Answer(sizes(millis)));
    }
    (cluster, admin, view)
}

/// `reply` receives the milliseconds since this call.
fn set_sizes(cluster: &Cluster, id: usize, reply: fn(i64) -> Reply<DescribeLogDirsResponse>) {
    let start = Instant::now();
    cluster
        .broker(id)
        .on(move |_, _: DescribeLogDirsRequest| reply(start.elapsed().as_millis() as i64));
}

fn sizes(partition_size: i64) -> DescribeLogDirsResponse {
    let topics = ["t", "u"].map(|name| DescribeLogDirsTopic {
        name: name.into(),
        partitions: vec![DescribeLogDirsPartition {
            partition_size,
            ..Default::default()
        }],
        ..Default::default()
    });
    DescribeLogDirsResponse {
        results: vec![DescribeLogDirsResult {
            topics: topics.into(),
            ..Default::default()
        }],
        ..Default::default()
    }
}

async fn sample(admin: &Admin, view: &View, unit: LoadUnit) -> TrafficSample {
    let sample = sample_traffic(admin, view, &view.cluster, unit, SAMPLE);
    sample.await.unwrap()
}

/// Returns the rates of the whole sample and of its halves.
fn rates(sample: &TrafficSample, topic: &str) -> Option<[i64; 3]> {
    let rate = sample.load.rate(topic, 0)?;
    Some([rate.whole, rate.halves[0], rate.halves[1]].map(|rate| rate.round() as i64))
}

fn requests(cluster: &Cluster, id: usize, api: ApiKey) -> usize {
    cluster.broker(id).versions_of(api).len()
}

#[tokio::test(start_paused = true)]
async fn retention_does_not_distort_the_rates_of_a_sample_and_its_halves() {
    let (cluster, admin, view) = written_cluster().await;
    set_sizes(&cluster, 1, |millis| Reply::Answer(sizes(millis % 3_500)));
    set_sizes(&cluster, 2, |millis| {
        Reply::Answer(sizes(millis.min(5_000)))
    });

    let started = Instant::now();
    let sample = sample(&admin, &view, LoadUnit::Bytes).await;
    assert_eq!(started.elapsed().as_secs(), SAMPLE.as_secs());
    assert_eq!(rates(&sample, "t"), Some([1_000; 3]));
    assert_eq!(rates(&sample, "u"), Some([500, 1_000, 0]));
    assert_eq!(sample.unverified, []);

    let counts = [1, 2, 3].map(|id| requests(&cluster, id, ApiKey::DESCRIBE_LOG_DIRS));
    assert_eq!(counts, [11, 11, 0]);
}

#[tokio::test(start_paused = true)]
async fn slow_broker_is_read_less_often_and_delays_no_other() {
    let (cluster, admin, view) = written_cluster().await;
    set_sizes(&cluster, 2, |millis| {
        Reply::After(2 * SECOND, sizes(millis))
    });

    let sample = sample(&admin, &view, LoadUnit::Bytes).await;
    assert_eq!(rates(&sample, "u"), Some([1_000; 3]));
    let counts = [1, 2].map(|id| requests(&cluster, id, ApiKey::DESCRIBE_LOG_DIRS));
    assert_eq!(counts, [11, 5]);
}

#[tokio::test(start_paused = true)]
async fn broker_gets_no_request_after_a_timeout() {
    for (unit, api) in UNITS {
        let (cluster, admin, view) = written_cluster().await;
        let hang = async {
            tokio::time::sleep(SECOND * 5 / 2).await;
            set_sizes(&cluster, 2, |_| Reply::Silence);
            cluster
                .broker(2)
                .on(|_, _: ListOffsetsRequest| Reply::Silence);
            requests(&cluster, 2, api)
        };
        let (first, served) = tokio::join!(sample(&admin, &view, unit), hang);
        let second = sample(&admin, &view, unit).await;

        assert_eq!(requests(&cluster, 2, api), served + 1, "{api}");
        for sample in [first, second] {
            assert_eq!(rates(&sample, "t"), Some([1_000; 3]));
            assert_eq!(rates(&sample, "u"), None);
            let error = sample.require_complete().unwrap_err().to_string();
            assert!(error.contains("u-0 on broker 2"), "{error}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn faulty_broker_is_not_sampled() {
    for status in [Stale, Hung, Silent, Slow, Unreachable] {
        for (unit, api) in UNITS {
            let (cluster, admin, mut view) = written_cluster().await;
            let fault = BrokerState::new(status, "the evidence");
            view.brokers.insert(BrokerId(2), fault);

            let earlier = requests(&cluster, 2, api);
            let sample = sample(&admin, &view, unit).await;
            assert_eq!(requests(&cluster, 2, api), earlier, "{status:?}");
            assert_eq!(rates(&sample, "u"), None);
            assert!(sample.unverified[0].reason.ends_with("the evidence"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn former_leader_counts_only_while_it_is_in_sync() {
    for (isr, expected) in [(&[1, 2][..], Some([1_000; 3])), (&[2], None)] {
        for (unit, _) in UNITS {
            let (cluster, admin, view) = written_cluster().await;
            elect_second_replica(&cluster);
            cluster.metadata().topics[0].partitions[0].isr_nodes = isr.iter().copied().collect();

            let sample = sample(&admin, &view, unit).await;
            assert_eq!(rates(&sample, "t"), expected);
            assert_eq!(sample.unverified.is_empty(), expected.is_some());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn deleted_topic_has_no_load_but_an_unreadable_one_is_unknown() {
    for (code, expected) in [
        (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, Some([0; 3])),
        (ErrorCode::TOPIC_AUTHORIZATION_FAILED, None),
    ] {
        let (cluster, admin, view) = written_cluster().await;
        cluster.metadata().topics[1].error_code = code.0;
        cluster.metadata().topics[1].partitions.clear();

        let sample = sample(&admin, &view, LoadUnit::Bytes).await;
        assert_eq!(rates(&sample, "u"), expected);
        assert_eq!(sample.unverified.is_empty(), expected.is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn error_of_a_partition_is_the_reason_why_it_is_unmeasured() {
    let (cluster, admin, view) = written_cluster().await;
    let failed = ListOffsetsPartitionResponse {
        error_code: ErrorCode::KAFKA_STORAGE_ERROR.0,
        ..Default::default()
    };
    cluster.broker(2).on(move |_, _: ListOffsetsRequest| {
        Reply::Answer(ListOffsetsResponse {
            topics: vec![ListOffsetsTopicResponse {
                name: "u".into(),
                partitions: vec![failed.clone()],
                ..Default::default()
            }],
            ..Default::default()
        })
    });

    let sample = sample(&admin, &view, LoadUnit::Records).await;
    let reason = &sample.unverified[0].reason;
    assert!(reason.contains("KAFKA_STORAGE_ERROR"), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn denied_sample_fails() {
    let (cluster, admin, view) = written_cluster().await;
    set_sizes(&cluster, 2, |_| {
        Reply::Answer(DescribeLogDirsResponse {
            error_code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0,
            ..Default::default()
        })
    });

    let result = sample_traffic(&admin, &view, &view.cluster, LoadUnit::Bytes, SAMPLE).await;
    assert!(
        matches!(result, Err(LeadershipError::Client(_))),
        "{result:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn weights_are_the_log_sizes() {
    let (cluster, admin, view) = written_cluster().await;
    let mut weighed = view.cluster;

    set_sizes(&cluster, 2, |_| Reply::Answer(sizes(42)));
    weigh_by_size(&admin, &mut weighed).await.unwrap();
    assert_eq!(weighed.partition("u", 0).unwrap().weight, 42);
}
