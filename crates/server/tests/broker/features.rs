use klamm_protocol::ApiKey;
use klamm_protocol::messages::api_versions::ApiVersionsRequest;

use crate::cluster::{Cluster, WITHOUT};
use crate::versions::{ask, connect};

#[tokio::test(flavor = "multi_thread")]
async fn broker_accepts_default_features_without_announcing_share_or_streams_apis() {
    let mut cluster = Cluster::with_features(&[]).await;
    cluster.add(1).await;
    let connection = connect(&cluster, 1).await;
    let response = ask(&connection, 4, &ApiVersionsRequest::default()).await;
    let mut finalized = response.finalized_features.iter();
    assert!(finalized.any(|feature| &*feature.name == "share.version"));
    for api in &response.api_keys {
        let name = ApiKey(api.api_key).name().unwrap();
        assert!(
            !name.contains("Share") && !name.contains("Streams"),
            "{name}"
        );
    }
}

/// A second node with the same ID does not displace the first.
#[tokio::test(flavor = "multi_thread")]
async fn duplicate_broker_id_is_rejected() {
    let mut cluster = Cluster::with_features(&WITHOUT).await;
    cluster.add(1).await;
    cluster.prepare(2);
    // The same id in other directories.
    let text = cluster.broker_file(2).replace("node.id=2", "node.id=1");
    let meta = cluster.path(2).join("meta.properties");
    let properties = std::fs::read_to_string(&meta).expect("a file");
    std::fs::write(&meta, properties.replace("node.id=2", "node.id=1")).expect("it is written");
    let text = format!("{text}initial.broker.registration.timeout.ms=5000\n");
    let mut other = cluster.begin_with(&text).await;
    let failed = other.ready().await.expect_err("it is refused").to_string();
    assert!(failed.contains("DUPLICATE_BROKER_REGISTRATION"), "{failed}");
    other.kill().await;
    cluster.create(1, "t", &[1]).await;
}

/// The registration error names the controller that the broker contacted.
#[tokio::test(flavor = "multi_thread")]
async fn a_controller_of_another_cluster_is_named() {
    let cluster = Cluster::with_features(&WITHOUT).await;
    cluster.prepare(1);
    let meta = cluster.path(1).join("meta.properties");
    let properties = std::fs::read_to_string(&meta).expect("a file");
    let properties = properties.replace("AAAAAAAAAAAAAAAAAAAAAQ", "AAAAAAAAAAAAAAAAAAAAAg");
    std::fs::write(&meta, properties).expect("it is written");
    let text = cluster.broker_file(1);
    let text = format!("{text}initial.broker.registration.timeout.ms=3000\n");
    let mut node = cluster.begin_with(&text).await;
    let failed = node.ready().await.expect_err("it is refused").to_string();
    node.kill().await;
    let said = "node 1 could not register with a controller within 3 s \
                (initial.broker.registration.timeout.ms): no active controller is known; check \
                that the controllers are running and reachable\nasked 127.0.0.1:";
    assert!(failed.starts_with(said), "{failed}");
    let why = "its cluster id differs from the one in this node's meta.properties";
    assert!(failed.ends_with(why), "{failed}");
}
