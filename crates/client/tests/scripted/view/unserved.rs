//! Brokers that have published a metadata change, but have not applied it.

use klamm_client::leadership::plan::{Cause, RollPlan};

use super::*;

const FOREVER: Duration = Duration::MAX;

/// Broker 1 rejects consumers for `duration`. If it `has_replica`, it still acts as a follower.
fn rejecting(duration: Duration, has_replica: bool) -> Cluster {
    let cluster = healthy(&modern(), 1);
    cluster.metadata().topics[0].partitions[0].leader_epoch = 5;
    reject(&cluster, 1, duration, has_replica);
    cluster
}

fn reject(cluster: &Cluster, id: usize, duration: Duration, has_replica: bool) {
    let start = Instant::now();
    cluster
        .broker(id)
        .on(move |_, request: ListOffsetsRequest| {
            let mut partition = ListOffsetsPartitionResponse {
                offset: 10,
                leader_epoch: 4,
                ..Default::default()
            };
            if start.elapsed() < duration && (request.replica_id == -1 || !has_replica) {
                partition.error_code = ErrorCode::NOT_LEADER_OR_FOLLOWER.0;
            }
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

#[tokio::test(start_paused = true)]
async fn lasting_rejection_fails_checks_and_rolls() {
    for has_replica in [false, true] {
        let mut view = view(&rejecting(FOREVER, has_replica)).await;
        let causes = Vec::from_iter(view.check_health().problems.into_iter().map(|it| it.0));
        assert_eq!(causes, [Cause::NotServing(BrokerId(1))]);
        assert_eq!(
            [1, 2, 3].map(|id| stop(&view, id)),
            [Verdict::Safe, Verdict::Unsafe, Verdict::Safe]
        );

        // A roll begins with that broker, even as the controller, and waits until it serves.
        let roll = RollPlan::new(&view, &[].into(), false, None).unwrap();
        let first = roll.next_step(
            &view,
            &view.cluster,
            Some(BrokerId(1)),
            std::num::NonZeroUsize::MIN,
        );
        assert_eq!(first, [BrokerId(1)].into());
        assert!(roll.nodes[0].lag(&view).unwrap().contains("t-0"));

        view.retain_topics(|_| false);
        assert_eq!(view.check_health().verdict(), Verdict::Safe);
    }
}

#[tokio::test(start_paused = true)]
async fn late_election_is_no_fault() {
    let view = view(&rejecting(3 * SECOND, false)).await;
    assert_eq!(view.check_health().verdict(), Verdict::Safe);
}

#[tokio::test(start_paused = true)]
async fn replaced_leader_is_no_fault() {
    let cluster = rejecting(FOREVER, true);
    let (view, ()) = tokio::join!(view(&cluster), async {
        tokio::time::sleep(SECOND).await;
        elect_second_replica(&cluster);
    });
    assert_eq!(view.check_health().verdict(), Verdict::Safe);
}

#[tokio::test(start_paused = true)]
async fn follower_without_a_replica_is_no_successor() {
    let cluster = healthy(&modern(), 1);
    set_end_offset(&cluster, 1, || 0);
    reject(&cluster, 2, FOREVER, false);
    let view = view(&cluster).await;
    assert_eq!(
        [1, 2].map(|id| stop(&view, id)),
        [Verdict::Unsafe, Verdict::Safe]
    );
}

#[tokio::test(start_paused = true)]
async fn failed_brokers_cannot_replace_each_other() {
    let cluster = rejecting(FOREVER, false);
    reject(&cluster, 2, FOREVER, false);
    let view = view(&cluster).await;
    assert_eq!([1, 2].map(|id| stop(&view, id)), [Verdict::Unsafe; 2]);
}

#[tokio::test(start_paused = true)]
async fn excluded_topic_still_prevents_a_stop() {
    let mut view = view(&rejecting(FOREVER, false)).await;
    let other = view.cluster.topics["t"].clone();
    view.cluster.topics.insert("other".into(), other);
    view.retain_topics(|name| name != "t");
    assert_eq!(view.check_health().verdict(), Verdict::Safe);
    assert_eq!(
        [1, 2].map(|id| stop(&view, id)),
        [Verdict::Safe, Verdict::Unsafe]
    );
}
