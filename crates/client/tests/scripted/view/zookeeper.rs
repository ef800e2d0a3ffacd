//! An outage of ZooKeeper, during which a request for a topic's configuration blocks its handler.

use super::*;

const OUTAGE: Duration = Duration::from_secs(300);

#[tokio::test(start_paused = true)]
async fn outage_blocks_at_most_one_handler_per_broker() {
    const TOPIC: i8 = 2;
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
        assert!(error.to_string().contains("ZooKeeper"), "{error}");
    }
    assert_eq!(*blocked.lock().unwrap(), [1; 3]);

    tokio::time::sleep_until(end).await;
    set_end_offset(&cluster, 2, || 10);
    (1..=3).for_each(|id| set_min_isr(&cluster, id, Ok("1")));
    assert_eq!(
        health_view(&admin).await.check_health().verdict(),
        Verdict::Safe
    );
}
