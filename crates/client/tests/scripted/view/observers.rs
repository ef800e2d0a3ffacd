//! Running brokers that the quorum leader does not list.

use klamm_client::leadership::Readiness;
use klamm_client::leadership::plan::Cause;

use super::readiness::readiness;
use super::*;

/// `voter` leads the quorum. `script` maps the elapsed seconds to its epoch and its observers.
pub(super) fn set_observers(
    cluster: &Cluster,
    voter: i32,
    script: fn(u64) -> (i32, &'static [i32]),
) {
    let start = Instant::now();
    let state = move |&replica_id: &i32| ReplicaState {
        replica_id,
        log_end_offset: COMMITTED,
        last_fetch_timestamp: start.elapsed().as_millis() as i64,
        last_caught_up_timestamp: start.elapsed().as_millis() as i64,
        ..Default::default()
    };

    for server in &cluster.brokers {
        server.on(move |_, _: DescribeQuorumRequest| {
            let (leader_epoch, observers) = script(start.elapsed().as_secs());
            let log = ResponsePartitionData {
                leader_id: voter,
                leader_epoch,
                high_watermark: COMMITTED,
                current_voters: vec![state(&voter)],
                observers: observers.iter().map(state).collect(),
                ..Default::default()
            };

            Reply::Answer(DescribeQuorumResponse {
                topics: vec![ResponseTopicData {
                    partitions: vec![log],
                    ..Default::default()
                }],
                ..Default::default()
            })
        });
    }
}

async fn is_healthy(cluster: &Cluster) -> bool {
    view(cluster).await.check_health().verdict() == Verdict::Safe
}

#[tokio::test(start_paused = true)]
async fn controller_that_knows_no_broker_fails_every_check() {
    // The controller is dedicated, or combined with broker 3.
    for voter in [7, 3] {
        let cluster = healthy(&modern(), 1);
        set_observers(&cluster, voter, |_| (1, &[]));

        let view = view(&cluster).await;
        assert_eq!(stop(&view, 2), Verdict::Unsafe);
        assert_eq!(view.check_health().problems[0].0, Cause::NoQuorum);
        assert_eq!(statuses(&view), [Responding; 3]);
        assert_eq!(readiness(&cluster, 2).await, Readiness::UnknownToController);
    }
}

#[tokio::test(start_paused = true)]
async fn broker_that_alone_is_missing_is_stale() {
    let cluster = healthy(&modern(), 1);
    set_observers(&cluster, 7, |_| (1, &[1, 3]));

    let view = view(&cluster).await;
    assert_eq!(statuses(&view), [Responding, Stale, Responding]);
    assert_eq!(stop(&view, 1), Verdict::Unsafe);
    assert_eq!(stop(&view, 2), Verdict::Safe);
}

#[tokio::test(start_paused = true)]
async fn brokers_have_time_to_find_each_new_leader() {
    let cluster = healthy(&modern(), 1);
    let fail_over_twice = || {
        set_observers(&cluster, 7, |seconds| match seconds {
            0..4 => (1, &[]),
            4..8 => (2, &[]),
            _ => (2, &[1, 2, 3]),
        });
    };

    fail_over_twice();
    assert!(is_healthy(&cluster).await);

    fail_over_twice();
    assert_eq!(readiness(&cluster, 2).await, Readiness::Ready);
}

#[tokio::test(start_paused = true)]
async fn endless_elections_do_not_block_the_check() {
    let cluster = healthy(&modern(), 1);
    set_observers(&cluster, 7, |seconds| (seconds as i32, &[]));

    assert!(!is_healthy(&cluster).await);
}

#[tokio::test(start_paused = true)]
async fn combined_node_is_listed_as_a_voter() {
    let cluster = healthy(&modern(), 1);
    set_observers(&cluster, 2, |_| (1, &[1, 3]));

    assert!(is_healthy(&cluster).await);
    assert_eq!(readiness(&cluster, 2).await, Readiness::Ready);
}

#[tokio::test(start_paused = true)]
async fn old_brokers_need_not_be_listed_during_an_upgrade_or_a_migration() {
    let kafka_3_2 = modern_but(ApiKey::DESCRIBE_QUORUM, VersionRange::new(0, 0));
    for offers in [kafka_3_2, zookeeper_mode()] {
        let cluster = healthy(&offers, 1);
        let upgraded = cluster.broker(3);
        upgraded.offer(&modern(), ApiKey::API_VERSIONS.stable_versions());
        set_observers(&cluster, 7, |_| (1, &[3]));

        // A random broker forwards the request.
        for _ in 0..20 {
            assert!(is_healthy(&cluster).await);
        }
        assert_eq!(readiness(&cluster, 2).await, Readiness::Ready);
    }
}
