//! Requests that block one of the broker's eight handlers until an outage ends.

use klamm_client::ElectionType;
use klamm_client::leadership::Election;

use super::check::{check, describe_min_isr};
use super::offsets::{LATEST, set_offset};
use super::*;

const OUTAGE: Duration = Duration::from_secs(900);
/// The resource type of a topic in DescribeConfigs.
const TOPIC: i8 = 2;

#[tokio::test(start_paused = true)]
async fn zookeeper_outage_blocks_few_handlers() {
    let (cluster, end) = (healthy(&zookeeper_mode(), 1), Instant::now() + OUTAGE);
    // A follower that is behind makes the view read the throttles too.
    set_end_offset(&cluster, 2, || 0);
    let blocked = Arc::new(Mutex::new([0; 3]));
    for id in 1..=3 {
        let blocked = blocked.clone();
        cluster
            .broker(id)
            .on(move |_, request: DescribeConfigsRequest| {
                if request.resources[0].resource_type != TOPIC {
                    return Reply::Answer(Default::default());
                }
                blocked.lock().unwrap()[id - 1] += 1;
                Reply::After(end - Instant::now(), Default::default())
            });
    }
    let admin = cluster.admin().await;
    while Instant::now() + 60 * SECOND < end {
        let error = read_view(&admin, ViewOptions::HEALTH).await.unwrap_err();
        assert!(error.to_string().contains("DescribeConfigs"), "{error}");
    }
    assert_eq!(*blocked.lock().unwrap(), [3; 3]);

    tokio::time::sleep_until(end).await;
    set_end_offset(&cluster, 2, || 10);
    (1..=3).for_each(|id| set_min_isr(&cluster, id, Ok("1")));
    assert_eq!(
        health_view(&admin).await.check_health().verdict(),
        Verdict::Safe
    );
}

#[tokio::test(start_paused = true)]
async fn hung_disk_blocks_few_handlers() {
    for (outage, expected, is_lost) in [(OUTAGE, 3, false), (20 * SECOND, 1, true)] {
        let (cluster, end) = (healthy(&modern(), 1), Instant::now() + outage);
        let blocked = Arc::new(Mutex::new(0));
        let count = blocked.clone();
        cluster.broker(2).on(move |_, _: DescribeLogDirsRequest| {
            *count.lock().unwrap() += 1;
            match is_lost {
                true => Reply::Silence,
                false => Reply::After(end - Instant::now(), Default::default()),
            }
        });
        let admin = cluster.admin().await;
        while Instant::now() + 10 * SECOND < end {
            assert_eq!(
                statuses(&health_view(&admin).await),
                [Responding, Slow, Responding]
            );
            tokio::time::sleep(5 * SECOND).await;
        }
        assert_eq!(*blocked.lock().unwrap(), expected);

        set_logs(&cluster, 2, &["t"]);
        tokio::time::sleep_until(end + 20 * SECOND).await;
        assert_eq!(statuses(&health_view(&admin).await), [Responding; 3]);
    }
}

/// Returns the views of each form of scheduled check and of an election, each with a new client.
async fn scheduled_views(cluster: &Cluster) -> [View; 4] {
    let plain = check(&cluster.admin().await, |_| {}).await;
    let checked = check(&cluster.admin().await, |it| it.topic_configs = false).await;
    let admin = cluster.admin().await;
    let monitored = check(&admin, |options| {
        options.strict = true;
        options.zookeeper_topic_configs = false;
    })
    .await;
    let admin = cluster.admin().await;
    let election = Election::new(&admin, ElectionType::Preferred);
    [
        plain.view,
        checked.view,
        monitored.view,
        election.read_view().await.unwrap(),
    ]
}

#[tokio::test(start_paused = true)]
async fn scheduled_reads_describe_no_topic() {
    let cluster = healthy(&zookeeper_mode(), 1);
    set_end_offset(&cluster, 2, || 0);
    let described = Arc::new(Mutex::new(Vec::new()));
    for server in &cluster.brokers {
        let described = described.clone();
        server.on(move |_, request: DescribeConfigsRequest| {
            let types = request.resources.iter().map(|it| it.resource_type);
            described.lock().unwrap().extend(types);
            Reply::Answer(describe_min_isr(request))
        });
    }
    for view in scheduled_views(&cluster).await {
        assert_eq!(view.stalled_links[0].follower, Some(BrokerId(2)));
    }
    assert!(!described.lock().unwrap().contains(&TOPIC));

    evidence::set_throttle(&cluster, evidence::FOLLOWER_THROTTLE, "*", "100");
    for view in scheduled_views(&cluster).await {
        assert_eq!(statuses(&view), [Responding, Slow, Responding]);
    }
}

#[tokio::test(start_paused = true)]
async fn stale_broker_gets_no_blocking_request() {
    for is_privileged in [true, false] {
        let rows = [1, 2].map(|leader| (leader, evidence::ALL, [evidence::End::Level; 3]));
        let cluster = evidence::replicating(&rows);
        for id in 1..=3 {
            set_offset(&cluster, id, |time| LATEST + time.as_secs() as i64);
            if !is_privileged {
                let denied = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
                set_configs(&cluster, id, Err(denied));
                cluster.broker(id).on(move |_, _: DescribeQuorumRequest| {
                    Reply::Answer(DescribeQuorumResponse {
                        error_code: denied.0,
                        ..Default::default()
                    })
                });
            }
        }
        set_offset(&cluster, 2, |_| LATEST - 1);
        for view in scheduled_views(&cluster).await {
            assert_eq!(statuses(&view), [Responding, Stale, Responding]);
        }
        for api in [ApiKey::LIST_OFFSETS, ApiKey::DESCRIBE_LOG_DIRS] {
            assert_eq!(cluster.broker(2).versions_of(api).len(), 0, "{api}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn locked_partition_blocks_few_handlers() {
    let cluster = healthy(&modern(), 2);
    // The broker's identity is then proven with a request for partition 0, which is not locked.
    elect_second_replica(&cluster);
    set_configs(&cluster, 2, Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
    let end = Instant::now() + OUTAGE;
    let blocked = Arc::new(Mutex::new(0));
    let count = blocked.clone();
    cluster.broker(2).on(move |_, request: ListOffsetsRequest| {
        if request.topics[0]
            .partitions
            .iter()
            .all(|it| it.partition_index == 0)
        {
            return Reply::Answer(Default::default());
        }
        *count.lock().unwrap() += 1;
        Reply::After(end - Instant::now(), Default::default())
    });
    let admin = cluster.admin().await;
    let outcome = check(&admin, |it| it.wait = Some(OUTAGE - 60 * SECOND)).await;
    assert_eq!(statuses(&outcome.view), [Responding, Hung, Responding]);
    assert_eq!(*blocked.lock().unwrap(), 3);

    set_end_offset(&cluster, 2, || 10);
    tokio::time::sleep_until(end + SECOND).await;
    assert_eq!(statuses(&health_view(&admin).await), [Responding; 3]);
}
