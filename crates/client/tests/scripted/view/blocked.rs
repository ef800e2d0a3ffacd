//! Requests that block one of the broker's eight handlers until an outage ends.

use super::*;

const OUTAGE: Duration = Duration::from_secs(900);

#[tokio::test(start_paused = true)]
async fn zookeeper_outage_blocks_few_handlers() {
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
