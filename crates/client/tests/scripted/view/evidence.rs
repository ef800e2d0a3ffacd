//! Tests of fault attribution, broker identity checks and the state of fenced brokers.

use klamm_client::leadership::Recovery;
use klamm_client::leadership::plan::{Cause, RecoveryObstacle};
use klamm_protocol::messages::fetch::{
    FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData,
};

use super::*;
use crate::support::partition;

/// How a replica's end offset advances. Its leader is at offset 1,000 or above.
#[derive(Clone, Copy)]
pub(super) enum End {
    Level,
    Stuck,
    Crawling,
    CatchingUp,
}

use End::{CatchingUp, Crawling, Level, Stuck};

/// A partition with three replicas: its leader, its ISR, and the end offsets of brokers 1 to 3.
type Row = (i32, &'static [i32], [End; 3]);

pub(super) const ALL: &[i32] = &[1, 2, 3];

pub(super) fn replicating(rows: &[Row]) -> Cluster {
    let cluster = healthy(&modern(), rows.len());
    for (partition, (leader, isr, _)) in
        cluster.metadata().topics[0].partitions.iter_mut().zip(rows)
    {
        partition.leader_id = *leader;
        partition.replica_nodes = ALL.iter().copied().collect();
        partition.isr_nodes = isr.iter().copied().collect();
    }
    for id in 1..=3 {
        let (rows, start) = (rows.to_vec(), Instant::now());
        set_end_offsets(&cluster, id, move |index| {
            let elapsed = start.elapsed().as_millis() as i64;
            match rows[index as usize].2[id - 1] {
                Level => 1_000,
                Stuck => 0,
                Crawling => elapsed / 100,
                CatchingUp => elapsed.min(1_000),
            }
        });
    }
    cluster
}

pub(super) const FOLLOWER_THROTTLE: [&str; 2] = [
    "follower.replication.throttled.replicas",
    "follower.replication.throttled.rate",
];
pub(super) const LEADER_THROTTLE: [&str; 2] = [
    "leader.replication.throttled.replicas",
    "leader.replication.throttled.rate",
];

pub(super) fn set_throttle(
    cluster: &Cluster,
    keys: [&'static str; 2],
    list: &'static str,
    rate: &'static str,
) {
    for id in 1..=3 {
        let configs = vec![
            ("min.insync.replicas", "1"),
            (keys[0], list),
            (keys[1], rate),
        ];
        set_configs(cluster, id, Ok(configs));
    }
}

pub(super) fn causes(view: &View) -> Vec<Cause> {
    let problems = view.check_health().problems.into_iter();
    let mut causes: Vec<_> = problems.map(|(cause, _)| cause).collect();
    causes.dedup();
    causes
}

fn faulty(id: i32, status: BrokerStatus) -> Cause {
    Cause::BrokerFaulty(BrokerId(id), status)
}

#[tokio::test(start_paused = true)]
async fn health_check_identifies_the_broker_that_causes_stalled_replication() {
    let lagging = |id| Cause::ReplicasLagging(BrokerId(id));
    let stalled = Cause::ReplicationStalled {
        leader: BrokerId(1),
        follower: BrokerId(2),
    };
    let cases: [(&[Row], Cause); 10] = [
        // No follower receives records from one leader.
        (&[(1, ALL, [Level, Stuck, Stuck])], faulty(1, Hung)),
        (&[(1, &[1], [Level, Stuck, Stuck])], faulty(1, Hung)),
        (
            &[
                (1, ALL, [Level, Stuck, Stuck]),
                (2, ALL, [CatchingUp, Level, CatchingUp]),
            ],
            faulty(1, Hung),
        ),
        // One link proves nothing about either end.
        (&[(1, ALL, [Level, Stuck, Level])], stalled.clone()),
        (&[(1, ALL, [Level, Stuck, CatchingUp])], stalled.clone()),
        (&[(1, &[1, 3], [Level, Stuck, Level])], stalled.clone()),
        // The follower stalls behind two leaders.
        (
            &[
                (1, &[1, 3], [Level, Stuck, Level]),
                (3, &[1, 3], [Level, Stuck, Level]),
                (2, ALL, [Level; 3]),
            ],
            faulty(2, Hung),
        ),
        // One of two fetchers works.
        (
            &[
                (1, ALL, [Level, Stuck, Level]),
                (1, ALL, [Level, CatchingUp, Level]),
            ],
            stalled.clone(),
        ),
        // A replica that advances has not stalled.
        (&[(1, ALL, [Level, Crawling, Level])], faulty(2, Slow)),
        (&[(1, &[1, 3], [Level, Crawling, Level])], lagging(2)),
    ];
    for (index, (rows, cause)) in cases.into_iter().enumerate() {
        assert_eq!(
            causes(&view(&replicating(rows)).await),
            [cause],
            "case {index}: health check reported the wrong cause of the stalled replication"
        );
    }

    let two_replicas = healthy(&modern(), 1);
    set_end_offset(&two_replicas, 1, || 1_000);
    assert_eq!(causes(&view(&two_replicas).await), [stalled]);
}

#[tokio::test(start_paused = true)]
async fn isolated_leader_must_be_drained_before_a_stop() {
    let mut view = view(&replicating(&[(1, ALL, [Level, Stuck, Stuck])])).await;
    let problems = view.check_stop(&[BrokerId(1)].into()).problems;
    assert_eq!(
        Vec::from_iter(problems.into_iter().map(|it| it.0)),
        [faulty(1, Hung)]
    );

    view.cluster.topics.get_mut("t").unwrap().partitions[0].leader = Some(BrokerId(2));
    assert_eq!(view.check_stop(&[BrokerId(1)].into()).problems, []);
}

#[tokio::test(start_paused = true)]
async fn stop_is_checked_with_the_isr_after_the_wait() {
    let cluster = replicating(&[(1, ALL, [Level, Stuck, Level])]);
    let shrink = async {
        tokio::time::sleep(3 * SECOND).await;
        cluster.metadata().topics[0].partitions[0].isr_nodes = [1].into_iter().collect();
        set_end_offset(&cluster, 2, || 1_000);
    };
    assert_eq!(
        stop(&tokio::join!(view(&cluster), shrink).0, 1),
        Verdict::Unsafe
    );
}

#[tokio::test(start_paused = true)]
async fn replica_that_joins_ends_the_wait() {
    let (cluster, start) = (replicating(&[(1, &[1, 3], [Level; 3])]), Instant::now());
    let join = async {
        tokio::time::sleep(2 * SECOND).await;
        cluster.metadata().topics[0].partitions[0].isr_nodes = ALL.iter().copied().collect();
    };
    assert_eq!(causes(&tokio::join!(view(&cluster), join).0), []);
    assert!(start.elapsed() < 4 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn tiered_replica_is_not_verified() {
    let cluster = replicating(&[(1, &[1, 3], [Level, Stuck, Level])]);
    let configs = vec![
        ("min.insync.replicas", "1"),
        ("remote.storage.enable", "true"),
    ];
    (1..=3).for_each(|id| set_configs(&cluster, id, Ok(configs.clone())));
    let view = view(&cluster).await;
    assert_eq!(view.stalled_links, []);
    assert!(view.unverified[0].reason.contains("remote storage"));
}

#[tokio::test(start_paused = true)]
async fn follower_stalled_by_a_replication_throttle_is_not_reported_as_hung() {
    let (throttled, hung) = (Cause::Throttled(BrokerId(2)), faulty(2, Hung));
    let (follower, leader) = (FOLLOWER_THROTTLE, LEADER_THROTTLE);
    for isr in [ALL, &[1, 3]] {
        for (keys, list, rate, cause) in [
            (follower, "*", "1", &throttled),
            (follower, "0:2, 1:2", "1", &throttled),
            (follower, "2:2,0:3", "1", &hung),
            // A reassignment has left its list behind.
            (follower, "*", "9223372036854775807", &hung),
            ([follower[0], leader[1]], "*", "1", &hung),
            // A leader never throttles a member of the ISR.
            (
                leader,
                "0:1,1:3",
                "1",
                [&throttled, &hung][usize::from(isr == ALL)],
            ),
        ] {
            let stuck = [Level, Stuck, Level];
            let cluster = replicating(&[(1, isr, stuck), (3, isr, stuck), (2, ALL, [Level; 3])]);
            set_throttle(&cluster, keys, list, rate);
            let causes = causes(&view(&cluster).await);
            assert_eq!(
                causes,
                std::slice::from_ref(cause),
                "wrong cause of the stalled replication with throttle {keys:?} {list} {rate}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn throttle_does_not_hide_a_leader_that_has_lost_its_followers() {
    let cases: [(Row, Verdict); 3] = [
        ((1, &[1], [Level, Stuck, Stuck]), Verdict::Unverified),
        ((1, &[1], [Level, Crawling, Crawling]), Verdict::Safe),
        ((1, &[1, 2], [Level, Level, Stuck]), Verdict::Safe),
    ];
    for keys in [FOLLOWER_THROTTLE, LEADER_THROTTLE] {
        for (row, verdict) in cases {
            // The stop of broker 2 would move the second partition to broker 1.
            let cluster = replicating(&[row, (2, ALL, [Level; 3])]);
            set_throttle(&cluster, keys, "*", "1000000000");

            let view = view(&cluster).await;
            assert_eq!(stop(&view, 2), verdict, "{keys:?}");
            assert!(view.brokers[&BrokerId(3)].is_throttled);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn broker_that_hangs_on_describe_log_dirs_is_reported_as_slow() {
    let cluster = healthy(&modern(), 1);
    let hang = |_, _: DescribeLogDirsRequest| Reply::Silence;
    cluster.broker(2).on(hang);
    let view = view(&cluster).await;
    assert_eq!(statuses(&view), [Responding, Slow, Responding]);
    assert_eq!(stop(&view, 1), Verdict::Unsafe);
}

#[tokio::test(start_paused = true)]
async fn health_check_detects_an_advertised_listener_that_points_to_another_broker() {
    let alias: fn(&Cluster) = |it| it.network.add(&broker(2), it.broker(1));
    let shared: fn(&Cluster) = |it| it.metadata().brokers[1].host = broker(1).host().into();
    for (misdirect, may_describe, status) in [
        (alias, true, Unreachable),
        (shared, true, Unreachable),
        (shared, false, Unreachable),
        (alias, false, Responding),
    ] {
        let cluster = healthy(&modern(), 1);
        misdirect(&cluster);
        if !may_describe {
            set_configs(&cluster, 1, Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
        }
        let admin = cluster.admin().await;
        let view = read_view(&admin, Default::default()).await.unwrap();
        // Without the permission, broker 1 is still known by its leadership.
        assert_eq!(statuses(&view), [Responding, status, Responding]);
        let is_misdirected = view.brokers[&BrokerId(2)].is_misdirected;
        assert_eq!(is_misdirected, status == Unreachable);
        let doubted = view.unverified.iter().map(|item| item.broker);
        assert_eq!(Vec::from_iter(doubted), [Some(BrokerId(2))]);
    }
}

#[tokio::test(start_paused = true)]
async fn unclean_recovery_is_blocked_while_a_fenced_broker_is_starting_up() {
    let two = BrokerId(2);
    for (stopped, cause) in [
        (&[][..], Cause::BrokerStarting(two)),
        (&[2], Cause::BrokerDown(two)),
    ] {
        let cluster = healthy(&modern(), 1);
        cluster.metadata().brokers.remove(1);
        cluster.metadata().topics[0].partitions[0].leader_id = -1;
        large::set_isr(&cluster, 0, &[2]);
        set_end_offset(&cluster, 1, || 0);
        set_quorum(&cluster, stopped);
        assert_eq!(causes(&view(&cluster).await), [cause]);

        let (admin, id) = (cluster.admin().await, ("t".into(), 0));
        let view = Recovery::read_view(&admin).await.unwrap();
        let plans = compare_replicas(&admin, &view, std::slice::from_ref(&id), &[].into()).await;

        // This cluster does not report the address of a fenced broker.
        let obstacle = match stopped {
            [] => RecoveryObstacle::Starting(two),
            _ => RecoveryObstacle::UnverifiedStop(two),
        };
        assert_eq!(plans[&id].election, Err(obstacle));
    }
}

#[tokio::test(start_paused = true)]
async fn unclean_recovery_warns_that_starting_brokers_cannot_be_detected_in_zookeeper_mode() {
    let cluster = healthy(&zookeeper_mode(), 1);
    cluster.metadata().brokers.remove(1);
    cluster.metadata().topics[0].partitions[0].leader_id = -1;
    let view = Recovery::read_view(&cluster.admin().await).await.unwrap();
    let subjects = Vec::from_iter(view.unverified.iter().map(|item| item.subject.to_string()));
    assert_eq!(subjects, ["that no fenced broker is starting"]);
}

#[tokio::test(start_paused = true)]
async fn persistently_throttled_replica_log_fetch_fails_with_throttling_quota_exceeded() {
    let quota = ErrorCode::THROTTLING_QUOTA_EXCEEDED;
    for (rejections, expected) in [(3, Ok(None)), (usize::MAX, Err(quota))] {
        let cluster = healthy(&modern(), 1);
        let mut rejections = 0..rejections;
        cluster.broker(1).on(move |_, _: FetchRequest| {
            let topic = FetchableTopicResponse {
                topic: "t".into(),
                partitions: vec![PartitionData {
                    error_code: ErrorCode::OFFSET_OUT_OF_RANGE.0,
                    ..Default::default()
                }],
                ..Default::default()
            };
            let is_throttled = rejections.next().is_some();
            Reply::Answer(FetchResponse {
                throttle_time_ms: 1_000 * i32::from(is_throttled),
                responses: Vec::from_iter((!is_throttled).then_some(topic)),
                ..Default::default()
            })
        });
        let (admin, id) = (cluster.admin().await, partition("t", 0));
        let epochs = [(id.clone(), klamm_protocol::LeaderEpoch(0))].into();
        let ends = admin.replica_epoch_ends(BrokerId(1), &epochs, 30 * SECOND);
        let end = ends.await.unwrap().remove(&id).unwrap();
        assert_eq!(end.map_err(|error| error.code), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn recovery_marks_a_throttled_replica() {
    let cluster = healthy(&modern(), 1);
    cluster.metadata().topics[0].partitions[0].leader_id = -1;
    cluster.broker(2).on(|_, _: ListOffsetsRequest| {
        Reply::Answer(ListOffsetsResponse {
            throttle_time_ms: 600_000,
            ..Default::default()
        })
    });
    cluster
        .broker(3)
        .on(|_, _: ListOffsetsRequest| Reply::Close);
    set_end_offset(&cluster, 1, || 0);
    let (admin, id) = (cluster.admin().await, ("t".into(), 0));
    let plans = compare_replicas(
        &admin,
        &view(&cluster).await,
        std::slice::from_ref(&id),
        &[].into(),
    )
    .await;
    let throttled = plans[&id].replicas.iter().filter(|it| {
        it.unread_cause == Some(klamm_client::leadership::plan::UnreadCause::Throttled)
    });
    assert_eq!(Vec::from_iter(throttled.map(|it| it.broker)), [BrokerId(2)]);
}

#[tokio::test(start_paused = true)]
async fn misdirected_connection_is_closed() {
    let cluster = healthy(&modern(), 1);
    let admin = cluster.admin().await;
    for (server, status) in [(1, Unreachable), (2, Responding)] {
        cluster.network.add(&broker(2), cluster.broker(server));
        let view = read_view(&admin, Default::default()).await.unwrap();
        assert_eq!(view.status(BrokerId(2)), Some(status));
    }
}

#[tokio::test(start_paused = true)]
async fn denied_quorum_lets_only_dedicated_brokers_stop() {
    let cluster = healthy(&modern(), 1);
    for (id, roles) in [
        (1, Some("broker")),
        (2, Some("broker,controller")),
        (3, None),
    ] {
        let mut configs = vec![("min.insync.replicas", "1")];
        configs.extend(roles.map(|it| ("process.roles", it)));
        set_configs(&cluster, id, Ok(configs));
        cluster.broker(id).on(|_, _: DescribeQuorumRequest| {
            Reply::Answer(DescribeQuorumResponse {
                error_code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0,
                ..Default::default()
            })
        });
    }
    let view = view(&cluster).await;
    assert_eq!(view.check_health().verdict(), Verdict::Unverified);
    assert_eq!(stop(&view, 1), Verdict::Unverified);
    assert_eq!([2, 3, 7].map(|id| stop(&view, id)), [Verdict::Unsafe; 3]);
}
