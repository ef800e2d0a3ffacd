//! A cluster that is too large to be read before every wave.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;

use klamm_client::ElectionType;
use klamm_client::leadership::plan::{self, FindingKind};
use klamm_client::leadership::{
    Election, ExecuteOptions, Executor, LeadershipError, ViewPoller, WaveOptions,
};
use klamm_protocol::messages::elect_leaders::ElectLeadersRequest;

use super::offsets::{LATEST, count_topics, set_offset};
use super::*;
use crate::support::{asked, elected, partition};

const TOPICS: usize = 10;
const WAVES: i32 = 5;

/// Broker 2 leads the partitions of `t`, which prefer broker 1. The other topics need no election.
/// The client takes the cluster to be `scale` times as large.
pub(super) async fn displaced(scale: usize) -> (Cluster, Admin) {
    let cluster = healthy(&modern(), 0);
    cluster.metadata().topics.clear();
    cluster.add_topic("t", (0..WAVES).map(|_| 2));
    for index in 1..TOPICS {
        cluster.add_topic(&format!("u{index}"), [1]);
    }
    for id in 1..=3 {
        set_offset(&cluster, id, |_| LATEST);
        let shared = cluster.clone();
        cluster
            .broker(id)
            .on(move |_, request: ElectLeadersRequest| {
                let index = asked(&request).unwrap()[0].partition.0;
                shared.metadata().topics[0].partitions[index as usize].leader_id = 1;
                Reply::Answer(elected([("t", index, ErrorCode::NONE)]))
            });
    }
    klamm_client::leadership::simulate(std::time::SystemTime::now, scale);
    let admin = cluster.admin().await;
    (cluster, admin)
}

/// Elects one partition a second. Returns why the run stopped, and how many elections are left.
async fn elect(admin: &Admin, pace: bool) -> (Option<FindingKind>, usize) {
    let view = read_view(admin, Default::default()).await.unwrap();
    let mut plan = plan::elect(&view.cluster, (0..WAVES).map(|index| ("t", index))).unwrap();
    plan.begin_apply(&view.cluster).unwrap();
    let mut executor = Executor::with_view(admin, plan, view, Instant::now().into_std());
    let mut options = ExecuteOptions::default();
    (options.batch_size, options.pause, options.pace) = (NonZeroUsize::MIN, SECOND, pace);
    let finding = match executor.run(options, |_| {}).await {
        Err(LeadershipError::Degraded(finding)) => Some(finding.kind),
        result => result.map(|()| None).unwrap(),
    };
    (
        finding,
        executor.finish().after.leader_counts()[&BrokerId(2)],
    )
}

pub(super) fn set_isr(cluster: &Cluster, topic: usize, isr: &[i32]) {
    cluster.metadata().topics[topic].partitions[0].isr_nodes = isr.iter().copied().collect();
}

#[tokio::test(start_paused = true)]
async fn waves_read_only_their_topics() {
    for pace in [false, true] {
        let (cluster, admin) = displaced(100_000).await;
        let reads = count_topics(&cluster);
        assert_eq!(elect(&admin, pace).await, (None, 0));
        let mut reads = reads.lock().unwrap();
        reads.retain(|&topics| topics > 2);
        assert_eq!(*reads, [TOPICS; 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_lasting_shrink_stops_a_run() {
    let stopped = Some(FindingKind::UnderReplicated);
    for (case, scale, topic, seconds, expected) in [
        ("transient", 1, 5, 10, (None, 0)),
        ("transient in a large cluster", 100_000, 5, 10, (None, 0)),
        ("lasting", 1, 5, 60, (stopped, 4)),
        ("in the last wave", 100_000, 0, 60, (stopped, 4)),
        ("found by a periodic read", 200, 5, 60, (stopped, 4)),
        ("found by the final read", 100_000, 5, 60, (stopped, 0)),
    ] {
        let (cluster, admin) = displaced(scale).await;
        let shrink = async {
            tokio::time::sleep(SECOND / 2).await;
            set_isr(&cluster, topic, &[1]);
            tokio::time::sleep(seconds * SECOND).await;
            set_isr(&cluster, topic, &[1, 2]);
        };
        assert_eq!(
            tokio::join!(elect(&admin, false), shrink).0,
            expected,
            "{case}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_lasting_fault_stops_a_run() {
    for scale in [1, 100_000] {
        for (seconds, expected) in [(15, (None, 0)), (600, (Some(FindingKind::BrokerStale), 4))] {
            let (cluster, admin) = displaced(scale).await;
            set_offset(&cluster, 3, move |time| {
                LATEST - i64::from((SECOND / 2..seconds * SECOND).contains(&time))
            });
            assert_eq!(elect(&admin, false).await, expected, "scale {scale}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn poll_follows_unhealthy_partitions() {
    let (cluster, admin) = displaced(100_000).await;
    let (mut views, none) = (ViewPoller::new(ViewOptions::HEALTH), BTreeSet::new());
    set_isr(&cluster, 5, &[1]);
    let view = views.poll(&admin, &none).await.unwrap();
    assert_eq!(view.check_health().verdict(), Verdict::Unsafe);

    set_isr(&cluster, 5, &[1, 2]);
    let reads = count_topics(&cluster);
    let view = views.poll(&admin, &none).await.unwrap();
    assert_eq!(view.check_health().verdict(), Verdict::Safe);
    assert_eq!(view.cluster.topics.len(), TOPICS);
    assert!(views.is_partial());
    assert_eq!(*reads.lock().unwrap(), [3]);

    cluster.metadata().brokers.pop();
    views.poll(&admin, &none).await.unwrap();
    assert!(!views.is_partial(), "a lost broker can affect any topic");
}

#[tokio::test(start_paused = true)]
async fn one_stuck_replica_is_found_in_any_batch() {
    for stuck in [0, 5_999, 6_000, 6_499] {
        let cluster = healthy(&modern(), 6_500);
        (1..=3).for_each(|id| set_offset(&cluster, id, |_| LATEST));
        count_topics(&cluster);
        set_end_offsets(&cluster, 2, move |index| 10 - i64::from(index == stuck));
        assert_eq!(stop(&view(&cluster).await, 1), Verdict::Unsafe, "{stuck}");
    }
}

#[tokio::test(start_paused = true)]
async fn broker_default_applies_to_inheriting_topics() {
    let (cluster, admin) = displaced(1).await;
    let described = Arc::new(Mutex::new(0));
    for (id, default) in [(1, "1"), (2, "2"), (3, "1")] {
        let described = described.clone();
        cluster
            .broker(id)
            .on(move |_, request: DescribeConfigsRequest| {
                *described.lock().unwrap() += request.resources.len();
                let results = request.resources.into_iter().map(|it| {
                    let (value, config_source) = if it.resource_name == "t" {
                        ("1", 1)
                    } else {
                        (default, 4)
                    };
                    DescribeConfigsResult {
                        resource_type: it.resource_type,
                        resource_name: it.resource_name,
                        configs: vec![DescribeConfigsResourceResult {
                            name: "min.insync.replicas".into(),
                            value: Some(value.into()),
                            config_source,
                            ..Default::default()
                        }],
                        ..Default::default()
                    }
                });
                Reply::Answer(DescribeConfigsResponse {
                    results: results.collect(),
                    ..Default::default()
                })
            });
    }
    let cluster = health_view(&admin).await.cluster;
    for (name, topic, partition) in cluster.partitions() {
        let values = [1, 2].map(|id| cluster.min_isr(topic, partition, Some(BrokerId(id))));
        assert_eq!(values, if name == "t" { [1, 1] } else { [1, 2] }, "{name}");
    }
    // Each broker is asked about itself, and about three topics.
    assert_eq!(*described.lock().unwrap(), TOPICS + 3 * 4);
}

#[tokio::test(start_paused = true)]
async fn shrink_during_the_final_wait_is_found() {
    let (cluster, admin) = displaced(100_000).await;
    let shrink = async {
        tokio::time::sleep(SECOND / 2).await;
        set_isr(&cluster, 5, &[1]);
        tokio::time::sleep(8 * SECOND).await;
        set_isr(&cluster, 5, &[1, 2]);
        set_isr(&cluster, 6, &[1]);
    };
    let (result, ()) = tokio::join!(elect(&admin, false), shrink);
    assert_eq!(result, (Some(FindingKind::UnderReplicated), 0));
}

#[tokio::test(start_paused = true)]
async fn unreadable_topic_outside_the_plan_is_ignored() {
    let (cluster, admin) = displaced(100_000).await;
    let delete = async {
        tokio::time::sleep(SECOND / 2).await;
        // Partial reads name this topic, because broker 3 leads no other. That now fails.
        cluster.metadata().topics.remove(5);
    };
    cluster.metadata().topics[5].partitions[0].leader_id = 3;
    assert_eq!(tokio::join!(elect(&admin, false), delete).0, (None, 0));
}

#[tokio::test(start_paused = true)]
async fn busy_new_leader_gets_time() {
    for (seconds, expected) in [(15, (None, 0)), (600, (Some(FindingKind::BrokerStale), 4))] {
        let (cluster, admin) = displaced(1).await;
        set_offset(&cluster, 1, move |time| {
            LATEST - i64::from((SECOND / 2..seconds * SECOND).contains(&time))
        });
        assert_eq!(elect(&admin, true).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn stop_is_judged_at_the_end_of_a_long_read() {
    let (cluster, admin) = displaced(100_000).await;
    let shared = cluster.clone();
    // The offsets are read after the metadata.
    set_end_offset(&cluster, 2, move || {
        set_isr(&shared, 5, &[1]);
        10
    });
    let mut views = ViewPoller::new(ViewOptions::HEALTH);
    let view = views.poll(&admin, &[BrokerId(1)].into()).await.unwrap();
    assert_eq!(stop(view, 1), Verdict::Unsafe);
}

#[tokio::test(start_paused = true)]
async fn strict_election_changes_nothing_beside_a_stale_broker() {
    for (stale, left) in [
        (Duration::ZERO..600 * SECOND, WAVES),
        (SECOND / 2..15 * SECOND, 0),
    ] {
        let (cluster, admin) = displaced(1).await;
        set_offset(&cluster, 2, move |time| {
            LATEST - i64::from(stale.contains(&time))
        });
        let partitions = Vec::from_iter((0..WAVES).map(|index| partition("t", index)));
        let mut options = WaveOptions::default();
        options.batch_size = NonZeroUsize::MIN;
        options.pause = SECOND;
        options.strict = true;
        let mut election = Election::new(&admin, ElectionType::Preferred);
        let result = election.run(&partitions, options, |_| {}).await;
        assert_eq!(result.is_ok(), left == 0, "{result:?}");
        let leaders = view(&cluster).await.cluster.leader_counts();
        assert_eq!(leaders[&BrokerId(2)], left as usize);
    }
}
