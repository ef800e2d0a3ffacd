//! Faults that begin while a read waits for something else.

use tokio::time::sleep;

use super::check::check;
use super::evidence::{ALL, End, replicating};
use super::large::set_isr;
use super::*;

#[tokio::test(start_paused = true)]
async fn replica_that_falls_behind_during_the_wait_for_another_is_lagging() {
    for falls_behind in [false, true] {
        // The read waits ten seconds for broker 3.
        let cluster = replicating(&[(1, ALL, [End::Level, End::Level, End::Stuck])]);
        let admin = cluster.admin().await;
        let write = async {
            sleep(3 * SECOND).await;
            set_end_offset(&cluster, 1, || 2_000);
            if !falls_behind {
                set_end_offset(&cluster, 2, || 2_000);
            }
        };

        let (view, ()) = tokio::join!(read_view(&admin, ViewOptions::default()), write);
        let lagging = &view.unwrap().brokers[&BrokerId(2)].lagging_replicas;
        assert_eq!(lagging.contains_key(&("t".into(), 0)), falls_behind);
    }
}

#[tokio::test(start_paused = true)]
async fn stop_is_refused_if_an_isr_shrinks_during_the_check() {
    for shrinks in [false, true] {
        let cluster = healthy(&modern(), 1);
        let admin = cluster.admin().await;
        // Each read sends this request twice, and so outlasts the evidence timeout of 10 s.
        let slow = |_, _: DescribeLogDirsRequest| Reply::After(6 * SECOND, Default::default());
        cluster.broker(3).on(slow);
        let shrink = async {
            sleep(SECOND).await;
            if shrinks {
                set_isr(&cluster, 0, &[1]);
            }
        };

        let stop = check(&admin, |options| options.stop = [BrokerId(1)].into());
        assert_eq!(tokio::join!(stop, shrink).0.passed, !shrinks);
    }
}

#[tokio::test(start_paused = true)]
async fn broker_that_fails_during_a_slow_read_is_noticed_without_the_quorum() {
    let spare: fn(&Cluster) = |_| {};
    let fence: fn(&Cluster) = |cluster| drop(cluster.metadata().brokers.remove(1));
    let freeze: fn(&Cluster) = |cluster| {
        cluster.broker(2).on(|_, _: MetadataRequest| Reply::Silence);
    };

    for offers in [modern(), zookeeper_mode()] {
        for (fault, expected) in [
            (spare, Some(Responding)),
            (fence, None),
            (freeze, Some(Silent)),
        ] {
            let cluster = without_quorum(&offers);
            let admin = cluster.admin().await;
            let started = Instant::now();
            let fail = async {
                sleep(SECOND).await;
                fault(&cluster);
            };

            let (view, ()) = tokio::join!(read_view(&admin, ViewOptions::default()), fail);
            assert_eq!(view.unwrap().status(BrokerId(2)), expected);
            let is_repeated = started.elapsed() >= 2 * LISTING_TIME;
            assert_eq!(is_repeated, expected != Some(Responding));
        }
    }
}

const LISTING_TIME: Duration = Duration::from_secs(3);

/// A cluster that denies or lacks DescribeQuorum, and is slow to list its reassignments.
fn without_quorum(offers: &[(ApiKey, VersionRange)]) -> Cluster {
    let cluster = healthy(offers, 1);
    for server in &cluster.brokers {
        server.on(|_, _: DescribeQuorumRequest| {
            Reply::Answer(DescribeQuorumResponse {
                error_code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0,
                ..Default::default()
            })
        });
        server.on(|_, _: ListPartitionReassignmentsRequest| {
            Reply::After(LISTING_TIME, Default::default())
        });
    }
    cluster
}
