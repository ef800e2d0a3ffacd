//! Fetching from followers (KIP-392). Broker N is in `rack-N`.

use tokio::time::{Instant, pause};

use super::clients::{FETCH, batch, fetch_request, produce, values};
use super::cluster::{Cluster, LISTENER};
use crate::broker::replicas::Replicas;

const RACK_AWARE: &str =
    "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// Returns the preferred read replica and the records for a consumer in `rack`.
async fn consume(broker: &Replicas, rack: &str, offset: i64) -> (i32, Vec<String>) {
    let mut request = fetch_request(0, offset);
    (request.rack_id, request.max_wait_ms) = (rack.into(), 600_000);
    let response = broker.fetch(request, FETCH, LISTENER).await.read();
    let partition = &response.responses[0].partitions[0];
    (partition.preferred_read_replica, values(partition))
}

/// Two replicas with the committed record "a".
async fn replicated(properties: &str) -> Cluster {
    let cluster = Cluster::start(2, properties).await;
    cluster.create(&[&[1, 2]]);
    cluster.hosts(1, 0).await;
    produce(cluster.replicas(1), 0, -1, batch(&["a"])).await;
    cluster
}

#[tokio::test]
async fn fetch_returns_the_follower_in_the_consumers_rack_as_preferred_read_replica() {
    let cluster = replicated(RACK_AWARE).await;
    let (leader, served) = (cluster.replicas(1), (-1, vec!["a".to_owned()]));
    for offset in [0, 1] {
        assert_eq!(consume(leader, "rack-2", offset).await, (2, vec![]));
    }
    assert_eq!(consume(cluster.replicas(2), "rack-2", 0).await, served);
    for rack in ["rack-1", "rack-3", ""] {
        assert_eq!(
            consume(leader, rack, 0).await,
            served,
            "the leader must serve a consumer in rack {rack}"
        );
    }
    // An incremental response repeats the redirection, although the offsets have not changed.
    let mut request = fetch_request(0, 1);
    (request.rack_id, request.session_epoch) = ("rack-2".into(), 0);
    let first = leader.fetch(request.clone(), FETCH, LISTENER).await.read();
    (request.session_id, request.session_epoch) = (first.session_id, 1);
    request.topics.clear();
    let second = leader.fetch(request, FETCH, LISTENER).await.read();
    assert_eq!(second.responses[0].partitions[0].preferred_read_replica, 2);
}

#[tokio::test]
async fn leader_serves_a_consumer_fetch_if_no_follower_qualifies_as_preferred_read_replica() {
    let served = (-1, vec!["a".to_owned()]);
    let cluster = replicated("").await;
    assert_eq!(consume(cluster.replicas(1), "rack-2", 0).await, served);

    let mut cluster = replicated(RACK_AWARE).await;
    cluster.stop(2).await;
    // An AlterPartition request must not bring the follower back.
    cluster.controller.set_deaf(true);
    cluster.controller.elect(0, 1, &[1]);
    cluster.hosts(1, 0).await;
    assert_eq!(consume(cluster.replicas(1), "rack-2", 0).await, served);

    let cluster = replicated(RACK_AWARE).await;
    cluster.fence(2);
    cluster.controller.elect(0, 1, &[1, 2]);
    cluster.hosts(1, 0).await;
    assert_eq!(consume(cluster.replicas(1), "rack-2", 0).await, served);
}

#[tokio::test]
async fn high_watermark_advance_completes_a_waiting_follower_fetch() {
    let cluster = Cluster::start(1, RACK_AWARE).await;
    cluster.create(&[&[1, 2]]);
    cluster.hosts(1, 0).await;
    let leader = cluster.replicas(1);
    produce(leader, 0, 1, batch(&["a"])).await;

    pause();
    let mut session_id = 0;
    for (epoch, (offset, waits)) in (0..).zip([(0, false), (1, false), (1, true)]) {
        let mut request = fetch_request(0, offset);
        (request.replica_state.replica_id, request.max_wait_ms) = (2, 500);
        (request.session_id, request.session_epoch) = (session_id, epoch);
        let start = Instant::now();
        let response = leader.fetch(request, FETCH, LISTENER).await.read();
        assert_eq!(
            !start.elapsed().is_zero(),
            waits,
            "fetch at session epoch {epoch} must wait only if the high watermark is unchanged"
        );
        if !waits {
            assert_eq!(response.responses[0].partitions[0].high_watermark, offset);
        }
        session_id = response.session_id;
    }
}
