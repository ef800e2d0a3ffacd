//! The effect of `min_bytes` on how long a Fetch waits.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::{Duration, Instant};

use super::clients::{FETCH, batch, fetch_request, produce, values};
use super::cluster::{Cluster, LISTENER};
use crate::broker::replicas::Replicas;

/// A maximum wait that never expires during a test.
const LONG_MS: i32 = 3_600_000;

/// A single leader whose segments roll at one megabyte.
async fn alone() -> Cluster {
    let cluster = Cluster::start(1, "").await;
    cluster.configure("segment.bytes", "1048576");
    cluster.create(&[&[1]]);
    cluster.hosts(1, 0).await;
    cluster
}

/// Fetches between `min` and `max` bytes and returns the record values.
async fn fetch(broker: &Replicas, offset: i64, min: i32, max: i32, wait_ms: i32) -> Vec<String> {
    let mut request = fetch_request(0, offset);
    (request.min_bytes, request.max_bytes) = (min, max);
    request.max_wait_ms = wait_ms;
    let response = broker.fetch(request, FETCH, LISTENER).await.read();
    values(&response.responses[0].partitions[0])
}

/// The result of the fetch, if it completes without waiting for more records.
async fn at_once(mut fetch: Pin<&mut impl Future<Output = Vec<String>>>) -> Option<Vec<String>> {
    poll_fn(|context| match fetch.as_mut().poll(context) {
        Poll::Ready(values) => Poll::Ready(Some(values)),
        Poll::Pending => Poll::Ready(None),
    })
    .await
}

#[tokio::test]
async fn fetch_waits_for_min_bytes() {
    let cluster = alone().await;
    let broker = cluster.replicas(1);
    let one = batch(&["a"]).len() as i32;
    let mut fetched = pin!(fetch(broker, 0, 3 * one, i32::MAX, LONG_MS));
    for value in ["a", "b"] {
        assert_eq!(
            at_once(fetched.as_mut()).await,
            None,
            "fetch must still be waiting before record {value}"
        );
        produce(broker, 0, 1, batch(&[value])).await;
    }
    assert_eq!(
        at_once(fetched.as_mut()).await,
        None,
        "fetch must wait while it is one batch short of min_bytes"
    );
    produce(broker, 0, 1, batch(&["c"])).await;
    assert_eq!(fetched.await, ["a", "b", "c"]);
}

#[tokio::test]
async fn fetch_below_min_bytes_returns_available_records_after_max_wait() {
    let cluster = alone().await;
    let broker = cluster.replicas(1);
    produce(broker, 0, 1, batch(&["a"])).await;
    let begun = Instant::now();
    assert_eq!(fetch(broker, 0, 1000, i32::MAX, 50).await, ["a"]);
    assert!(begun.elapsed() >= Duration::from_millis(50));
}

/// Apache Kafka takes the smaller of the two for the minimum.
#[tokio::test]
async fn fetch_min_bytes_is_capped_by_max_bytes() {
    let cluster = alone().await;
    let broker = cluster.replicas(1);
    for value in ["a", "b", "c"] {
        produce(broker, 0, 1, batch(&[value])).await;
    }
    let one = batch(&["a"]).len() as i32;
    for (max, count) in [(1, 1), (one, 1), (2 * one, 2)] {
        let fetched = pin!(fetch(broker, 0, 1000, max, LONG_MS));
        let fetched = at_once(fetched)
            .await
            .expect("fetch should complete without waiting");
        assert_eq!(
            fetched,
            ["a", "b", "c"][..count],
            "wrong records fetched with max_bytes={max}"
        );
    }
}

/// A response reads from one segment only.
#[tokio::test]
async fn fetch_from_an_inactive_segment_does_not_wait_for_min_bytes() {
    let cluster = alone().await;
    let broker = cluster.replicas(1);
    let half = "x".repeat(600_000);
    for _ in 0..2 {
        produce(broker, 0, 1, batch(&[&half])).await;
    }
    let older = pin!(fetch(broker, 0, 700_000, i32::MAX, LONG_MS));
    assert_eq!(at_once(older).await, Some(vec![half]));
    let newest = pin!(fetch(broker, 1, 700_000, i32::MAX, LONG_MS));
    assert_eq!(at_once(newest).await, None);
}
