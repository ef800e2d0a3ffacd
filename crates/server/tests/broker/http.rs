//! A broker's health checks and metrics.

use crate::fixture::clients::has_isr_size;
use crate::fixture::http::http_get;
use crate::fixture::{CONTROLLER, Cluster};

#[tokio::test(flavor = "multi_thread")]
async fn broker_without_a_controller_is_healthy_but_not_ready() {
    let mut cluster = Cluster::start_dedicated(0).await;
    cluster.stop(CONTROLLER).await;
    cluster.set("klamm.http.listener", "127.0.0.1:0");
    cluster.format(1);
    let mut node = cluster.try_spawn(1).await.unwrap();
    let address = node.http_address().unwrap();
    assert_eq!(http_get(address, "/healthz").await.0, 200);
    assert_eq!(http_get(address, "/readyz").await.0, 503);
    cluster.start(CONTROLLER).await;
    node.ready().await.unwrap();
    assert_eq!(http_get(address, "/readyz").await.0, 200);
    node.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_metrics_count_leaders_and_under_replicated_partitions() {
    let mut cluster = Cluster::dedicated();
    cluster.tolerate_slow_brokers();
    cluster.add(CONTROLLER).await;
    cluster.set("klamm.http.listener", "127.0.0.1:0");
    cluster.add(1).await;
    cluster.add(2).await;
    cluster.create(1, "both", &[2, 1]).await;
    cluster.create(1, "first", &[1]).await;
    cluster.create(1, "second", &[2]).await;
    let address = cluster.http_address(1);
    let assert_counts = async |counts: [usize; 5]| {
        let (_, metrics) = http_get(address, "/metrics").await;
        let names = [
            "partitioncount",
            "leadercount",
            "underreplicatedpartitions",
            "atminisrpartitioncount",
            "underminisrpartitioncount",
        ];
        for (name, count) in names.into_iter().zip(counts) {
            let sample = format!("\nkafka_server_replicamanager_{name} {count}\n");
            assert!(
                metrics.contains(&sample),
                "the metric sample {sample} is missing from: {metrics}"
            );
        }
        assert!(metrics.contains("klamm_connections{listener=\"PLAINTEXT\"}"));
        assert!(!metrics.contains("kafka_controller"));
    };
    assert_counts([2, 1, 0, 1, 0]).await;
    cluster.stop(2).await;
    cluster.wait_for(1, "both", has_isr_size(1)).await;
    assert_counts([2, 2, 1, 2, 0]).await;
}
