use klamm_protocol::ApiKey;
use klamm_protocol::messages::api_versions::ApiVersionsRequest;
use klamm_protocol::messages::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};

use crate::fixture::{CONTROLLER, Cluster};

#[tokio::test(flavor = "multi_thread")]
async fn broker_does_not_advertise_share_or_streams_apis_even_if_share_version_is_finalized() {
    let cluster = Cluster::start_dedicated(1).await;
    let connection = cluster.connect(1).await;
    let response = connection
        .call_version(4, &ApiVersionsRequest::default())
        .await;
    let mut finalized = response.finalized_features.iter();
    assert!(finalized.any(|feature| &*feature.name == "share.version"));
    for api in &response.api_keys {
        let name = ApiKey(api.api_key).name().unwrap();
        assert!(
            !name.contains("Share") && !name.contains("Streams"),
            "the broker must not advertise {name}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unstable_metadata_version_requires_unstable_feature_versions_enable() {
    const KEY: &str = "unstable.feature.versions.enable";
    let mut cluster = Cluster::dedicated();
    cluster.set(KEY, "true");
    cluster.release = Some("4.4");
    cluster.add(CONTROLLER).await;
    cluster.add(1).await;
    let upgrade = UpdateFeaturesRequest {
        feature_updates: vec![FeatureUpdateKey {
            feature: "metadata.version".into(),
            max_version_level: 34,
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = cluster.connect(CONTROLLER).await.call(&upgrade).await;
    assert_eq!(
        response.error_code, 0,
        "UpdateFeatures failed: {response:?}"
    );
    cluster.stop(1).await;
    cluster.start(1).await;
    for id in [1, CONTROLLER] {
        let request = ApiVersionsRequest::default();
        let response = cluster.connect(id).await.call_version(4, &request).await;
        let mut supported = response.supported_features.iter();
        assert!(
            supported.any(|feature| feature.max_version == 34),
            "node {id} must support metadata.version level 34"
        );
        cluster.stop(id).await;
    }

    cluster.set(KEY, "false");
    cluster.spawn(CONTROLLER).await;
    let error = cluster.failure(CONTROLLER).await;
    assert!(
        error.contains(KEY),
        "the error must name unstable.feature.versions.enable: {error}"
    );
}

/// A second node with the same ID does not displace the first.
#[tokio::test(flavor = "multi_thread")]
async fn duplicate_broker_id_is_rejected() {
    let mut cluster = Cluster::start_dedicated(0).await;
    cluster.add(1).await;
    cluster.format(2);
    // The same id in other directories.
    let meta = cluster.path(2).join("meta.properties");
    let properties = std::fs::read_to_string(&meta).unwrap();
    std::fs::write(&meta, properties.replace("node.id=2", "node.id=1")).unwrap();
    cluster.set("node.id", "1");
    cluster.set("initial.broker.registration.timeout.ms", "5000");
    let mut other = cluster.try_spawn(2).await.unwrap();
    let error = other.ready().await.unwrap_err().to_string();
    assert!(
        error.contains("DUPLICATE_BROKER_REGISTRATION"),
        "registration must fail with DUPLICATE_BROKER_REGISTRATION: {error}"
    );
    other.kill().await;
    cluster.create(1, "t", &[1]).await;
}

/// The registration error names the controller that the broker contacted.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_id_mismatch_error_includes_the_controller_address() {
    let mut cluster = Cluster::start_dedicated(0).await;
    cluster.id = "AAAAAAAAAAAAAAAAAAAAAg";
    cluster.format(1);
    cluster.set("initial.broker.registration.timeout.ms", "3000");
    let mut node = cluster.try_spawn(1).await.unwrap();
    let error = node.ready().await.unwrap_err().to_string();
    node.kill().await;
    let expected = "node 1 could not register with a controller within 3 s \
                (initial.broker.registration.timeout.ms): no active controller is known; check \
                that the controllers are running and reachable\nasked 127.0.0.1:";
    assert!(
        error.starts_with(expected),
        "the error must report the registration timeout and the address: {error}"
    );
    let cause = "its cluster id differs from the one in this node's meta.properties";
    assert!(
        error.ends_with(cause),
        "the error must report the cluster id mismatch: {error}"
    );
}
