//! A broker's health checks and metrics.

use std::net::SocketAddr;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::cluster::Cluster;

/// Returns the whole response, with its status line and headers.
pub(crate) async fn get(address: SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_without_a_controller_is_healthy_but_not_ready() {
    let mut cluster = Cluster::of(0).await;
    cluster.stop_controller().await;
    cluster.set("klamm.http.listener", "127.0.0.1:0");
    cluster.prepare(1);
    let mut node = cluster.begin(1).await;
    let address = node.http_address().unwrap();
    assert!(get(address, "/healthz").await.starts_with("HTTP/1.1 200"));
    assert!(get(address, "/readyz").await.starts_with("HTTP/1.1 503"));
    cluster.start_controller().await;
    node.ready().await.unwrap();
    assert!(get(address, "/readyz").await.starts_with("HTTP/1.1 200"));
    node.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_count_replicas_and_shrunken_isrs() {
    let mut cluster = Cluster::of(0).await;
    // The controller needs these settings too.
    cluster.stop_controller().await;
    cluster.tolerate_slow_brokers();
    cluster.start_controller().await;
    cluster.set("klamm.http.listener", "127.0.0.1:0");
    cluster.add(1).await;
    cluster.add(2).await;
    cluster.create(1, "both", &[2, 1]).await;
    cluster.create(1, "first", &[1]).await;
    cluster.create(1, "second", &[2]).await;
    let address = cluster.http_address(1);
    let assert_counts = async |counts: [usize; 5]| {
        let metrics = get(address, "/metrics").await;
        let names = [
            "partitioncount",
            "leadercount",
            "underreplicatedpartitions",
            "atminisrpartitioncount",
            "underminisrpartitioncount",
        ];
        for (name, count) in names.into_iter().zip(counts) {
            let sample = format!("\nkafka_server_replicamanager_{name} {count}\n");
            assert!(metrics.contains(&sample), "{sample}{metrics}");
        }
        assert!(metrics.contains("klamm_connections{listener=\"PLAINTEXT\"}"));
        assert!(!metrics.contains("kafka_controller"));
    };
    assert_counts([2, 1, 0, 1, 0]).await;
    cluster.stop(2).await;
    cluster
        .until(1, "both", "the ISR shrinks", |it| it.isr.len() == 1)
        .await;
    assert_counts([2, 2, 1, 2, 0]).await;
}
