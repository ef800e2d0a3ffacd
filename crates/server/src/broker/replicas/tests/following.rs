//! Followers: replication, ISR membership and truncation.

use std::time::Duration;

use klamm_protocol::ErrorCode;
use klamm_protocol::data::metadata::{ClearElrRecord, PartitionChangeRecord};
use klamm_testkit::eventually;

use super::clients::{batch, batch_from, fetch, produce, values};
use super::cluster::{Cluster, TOPIC, place};

/// Followers that are slow leave the ISR soon.
const SOON: &str = "replica.lag.time.max.ms=300\n";

async fn settled(cluster: &Cluster, index: i32, ids: &[i32]) {
    for id in ids {
        cluster.hosts(*id, index).await;
    }
}

/// Waits until the logs of a partition are the same.
async fn equal(cluster: &Cluster, index: i32, ids: &[i32], len: usize) {
    let same = async || {
        let first = cluster.log_bytes(ids[0], index);
        let others = ids.iter().all(|id| cluster.log_bytes(*id, index) == first);
        (others && first.len() >= len).then_some(())
    };
    eventually("identical logs", same).await;
}

async fn isr(cluster: &Cluster, expected: &[i32]) {
    let is = async || {
        let mut isr = cluster.controller.isr(0);
        isr.sort_unstable();
        (isr == expected).then_some(())
    };
    eventually(&format!("ISR {expected:?}"), is).await;
}

#[tokio::test]
async fn acknowledged_records_are_on_all_replicas() {
    let cluster = Cluster::start(3, "").await;
    cluster.create(&[&[1, 2, 3], &[2, 3, 1]]);
    settled(&cluster, 0, &[1, 2, 3]).await;
    settled(&cluster, 1, &[1, 2, 3]).await;
    let mut sent = Vec::new();
    for number in 0..20 {
        let value = format!("record {number}");
        for index in [0, 1] {
            let leader = cluster.replicas(index + 1);
            let written = produce(leader, index, -1, batch(&[&value])).await;
            assert_eq!(ErrorCode(written.error_code), ErrorCode::NONE);
            assert_eq!(written.base_offset, number);
        }
        sent.push(value);
    }
    for index in [0, 1] {
        equal(&cluster, index, &[1, 2, 3], 1000).await;
        let fetched = fetch(cluster.replicas(index + 1), index, 0).await;
        assert_eq!(values(&fetched), sent);
        // Consumers may read from a follower, up to what it knows to be committed.
        let follower = cluster.replicas(3);
        let is_committed = async || fetch(follower, index, 0).await.high_watermark >= 20;
        eventually("the follower's high watermark", is_committed).await;
        assert_eq!(values(&fetch(follower, index, 0).await), sent);
    }
}

#[tokio::test]
async fn stopped_follower_leaves_and_rejoins_the_isr() {
    let mut cluster = Cluster::start(3, SOON).await;
    cluster.create(&[&[1, 2, 3]]);
    settled(&cluster, 0, &[1, 2, 3]).await;
    produce(cluster.replicas(1), 0, -1, batch(&["a"])).await;
    cluster.kill(3).await;
    // A follower does not lag until something is written.
    produce(cluster.replicas(1), 0, 1, batch(&["b"])).await;
    isr(&cluster, &[1, 2]).await;
    let written = produce(cluster.replicas(1), 0, -1, batch(&["b"])).await;
    assert_eq!(ErrorCode(written.error_code), ErrorCode::NONE);
    cluster.start_broker(3).await;
    isr(&cluster, &[1, 2, 3]).await;
    equal(&cluster, 0, &[1, 2, 3], 100).await;
}

#[tokio::test]
async fn follower_rejoins_after_the_elr_is_cleared() {
    let mut cluster = Cluster::start(2, "").await;
    cluster.create(&[&[1, 2]]);
    settled(&cluster, 0, &[1, 2]).await;
    cluster.stop(2).await;
    let shrink = PartitionChangeRecord {
        topic_id: place(0).topic,
        partition_id: 0,
        isr: Some([1].as_slice().into()),
        eligible_leader_replicas: Some([2].as_slice().into()),
        ..Default::default()
    };
    cluster.controller.write(&[shrink.into()]);
    // This write succeeds only once the leader has applied the change.
    produce(cluster.replicas(1), 0, -1, batch(&["a"])).await;
    cluster
        .controller
        .write(&[ClearElrRecord::default().into()]);
    cluster.start_broker(2).await;
    isr(&cluster, &[1, 2]).await;
}

/// The checksum does not cover the base offset, and the corrupt offset also exists on the leader.
#[tokio::test]
async fn follower_refetches_a_batch_with_a_corrupt_base_offset() {
    let mut cluster = Cluster::start(2, "").await;
    cluster.create(&[&[1, 2]]);
    settled(&cluster, 0, &[1, 2]).await;
    for value in ["a", "b", "c"] {
        produce(cluster.replicas(1), 0, -1, batch(&[value])).await;
    }
    equal(&cluster, 0, &[1, 2], 200).await;
    cluster.kill(2).await;
    let segment = format!("{TOPIC}-0/00000000000000000000.log");
    let segment = cluster.dir(2).join(segment);
    let mut bytes = std::fs::read(&segment).unwrap();
    let last = bytes.len() / 3 * 2;
    assert_eq!(bytes[last..last + 8], 2_i64.to_be_bytes());
    bytes[last + 7] ^= 4;
    std::fs::write(&segment, &bytes).unwrap();
    for _ in 0..7 {
        produce(cluster.replicas(1), 0, 1, batch(&["d"])).await;
    }
    cluster.start_broker(2).await;
    equal(&cluster, 0, &[1, 2], 600).await;
}

#[tokio::test]
async fn lost_alter_partition_request_is_resent() {
    let mut cluster = Cluster::start(2, SOON).await;
    cluster.controller.set_deaf(true);
    cluster.create(&[&[1, 2]]);
    settled(&cluster, 0, &[1, 2]).await;
    cluster.kill(2).await;
    produce(cluster.replicas(1), 0, 1, batch(&["a"])).await;
    eventually("a proposal", async || {
        (cluster.controller.unheard() > 0).then_some(())
    })
    .await;
    assert_eq!(cluster.controller.isr(0), [1, 2]);
    cluster.controller.set_deaf(false);
    isr(&cluster, &[1]).await;
}

#[tokio::test]
async fn follower_truncates_diverging_records_after_an_unclean_election() {
    let mut cluster = Cluster::start(2, SOON).await;
    cluster.create(&[&[1, 2]]);
    settled(&cluster, 0, &[1, 2]).await;
    produce(cluster.replicas(1), 0, -1, batch_from(7, 0, 0, &["both"])).await;
    equal(&cluster, 0, &[1, 2], 1).await;
    cluster.stop(2).await;
    for sequence in 1..4 {
        produce(
            cluster.replicas(1),
            0,
            1,
            batch_from(7, 0, sequence, &["lost"]),
        )
        .await;
    }
    isr(&cluster, &[1]).await;
    cluster.kill(1).await;
    cluster.start_broker(2).await;
    // An unclean election.
    cluster.controller.elect(0, 2, &[2]);
    cluster.hosts(2, 0).await;
    produce(cluster.replicas(2), 0, -1, batch(&["kept"])).await;
    cluster.start_broker(1).await;
    isr(&cluster, &[1, 2]).await;
    equal(&cluster, 0, &[1, 2], 100).await;
    let fetched = fetch(cluster.replicas(2), 0, 0).await;
    assert_eq!(values(&fetched), ["both", "kept"]);
    // The producer state reflects only the remaining records.
    cluster.controller.elect(0, 1, &[1, 2]);
    settled(&cluster, 0, &[1, 2]).await;
    let next = produce(cluster.replicas(1), 0, 1, batch_from(7, 0, 1, &["next"])).await;
    assert_eq!(
        (ErrorCode(next.error_code), next.base_offset),
        (ErrorCode::NONE, 2)
    );
}

#[tokio::test]
async fn repeated_leader_changes_lose_no_acknowledged_records() {
    let cluster = Cluster::start(3, "").await;
    cluster.create(&[&[1, 2, 3]]);
    settled(&cluster, 0, &[1, 2, 3]).await;
    let mut sent = Vec::new();
    for round in 0..9 {
        let leader = round % 3 + 1;
        cluster.controller.elect(0, leader, &[1, 2, 3]);
        settled(&cluster, 0, &[1, 2, 3]).await;
        for number in 0..3 {
            let value = format!("{round}.{number}");
            let written = produce(cluster.replicas(leader), 0, -1, batch(&[&value])).await;
            assert_eq!(ErrorCode(written.error_code), ErrorCode::NONE);
            sent.push(value);
        }
    }
    equal(&cluster, 0, &[1, 2, 3], 1000).await;
    let fetched = fetch(cluster.replicas(3), 0, 0).await;
    assert_eq!(values(&fetched), sent);
    let epochs = |id| {
        let file = cluster.dir(id).join("orders-0/leader-epoch-checkpoint");
        std::fs::read_to_string(file).unwrap()
    };
    assert_eq!(epochs(1).lines().count(), 2 + 9);
    assert_eq!((epochs(1), epochs(1)), (epochs(2), epochs(3)));
}

/// This holds even if the connection breaks during the ListOffsets request.
#[tokio::test]
async fn follower_behind_the_leader_log_start_offset_resumes_from_that_offset() {
    let mut cluster = Cluster::start(2, SOON).await;
    cluster.create(&[&[1, 2]]);
    settled(&cluster, 0, &[1, 2]).await;
    produce(cluster.replicas(1), 0, -1, batch(&["a"])).await;
    cluster.stop(2).await;
    for value in ["b", "c", "d"] {
        produce(cluster.replicas(1), 0, 1, batch(&[value])).await;
    }
    isr(&cluster, &[1]).await;
    cluster.fence(2);
    // Only committed records can be deleted, so the leader must see the new ISR first.
    cluster.hosts(1, 0).await;
    let deleted = super::offsets::delete(cluster.replicas(1), 0, 3).await;
    assert_eq!(deleted, Ok(3));
    *cluster.leaders.breaks.lock().unwrap() = 2;
    cluster.start_broker(2).await;
    isr(&cluster, &[1, 2]).await;
    assert_eq!(*cluster.leaders.breaks.lock().unwrap(), 0);
    produce(cluster.replicas(1), 0, -1, batch(&["e"])).await;
    cluster.controller.elect(0, 2, &[1, 2]);
    settled(&cluster, 0, &[1, 2]).await;
    // A new leader's high watermark advances only after its followers fetch.
    let both = async {
        while values(&fetch(cluster.replicas(2), 0, 3).await) != ["d", "e"] {
            tokio::task::yield_now().await;
        }
    };
    let both = tokio::time::timeout(Duration::from_secs(60), both).await;
    both.expect("timed out waiting for the new leader to commit both records");
    let gone = fetch(cluster.replicas(2), 0, 2).await;
    assert_eq!(ErrorCode(gone.error_code), ErrorCode::OFFSET_OUT_OF_RANGE);
}
