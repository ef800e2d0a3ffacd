//! A cluster with generated credentials.

use std::os::unix::fs::PermissionsExt;

use klamm_client::ClientBuilder;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn embedded_cluster_with_tls_and_sasl_keeps_its_credentials_across_a_restart() {
    let dir = tempfile::Builder::new().prefix("a b").tempdir().unwrap();
    let builder = EmbeddedCluster::builder().controllers(3).dir(dir.path());
    let mut cluster = builder.clone().secure().start().await.unwrap();
    let file = cluster.client_config().unwrap();
    for entry in file.parent().unwrap().read_dir().unwrap() {
        assert_eq!(
            entry.unwrap().metadata().unwrap().permissions().mode() & 0o777,
            0o600
        );
    }
    let password = std::fs::read_to_string(file.with_file_name("password")).unwrap();
    assert!(!format!("{cluster:?}").contains(&password));

    let client = ClientBuilder::from_file(&file).unwrap();
    let admin = client.admin().await.unwrap();
    create(&admin).await;
    // Large enough to be sent from the log file, in many TLS records.
    let value = "0123456789".repeat(50_000);
    let producer = client.producer(Default::default()).await.unwrap();
    producer
        .send(ProducerRecord::new(TOPIC).value(value.clone()))
        .await
        .unwrap()
        .await
        .unwrap();
    let leader = wait_for(&admin, TOPIC, has_isr_size(3)).await[0]
        .leader
        .unwrap();
    cluster.stop_broker(leader).await.unwrap();
    wait_for(&admin, TOPIC, has_other_leader(leader)).await;
    cluster.stop().await.unwrap();

    let cluster = builder.start().await.unwrap();
    let error = Admin::connect(clients(&cluster))
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("requires TLS"),
        "the error must say that the listener requires TLS: {error}"
    );
    let options = ConsumerOptions {
        offset_reset: OffsetReset::Earliest,
        ..Default::default()
    };
    let mut consumer = Consumer::connect_with(clients(&cluster), options, client.connector())
        .await
        .unwrap();
    consumer.assign([TopicPartition::new(TOPIC, 0)]);
    let fetched = consumer.poll(TIMEOUT).await.unwrap();
    assert!(fetched[0].records().next().unwrap().unwrap().value() == Some(value.as_bytes()));
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(
    not(target_os = "linux"),
    ignore = "needs the loopback address 127.0.0.2"
)]
async fn embedded_cluster_fails_to_start_if_its_certificate_does_not_cover_the_advertised_host() {
    let dir = tempfile::tempdir().unwrap();
    let builder = EmbeddedCluster::builder()
        .brokers(1)
        .dir(dir.path())
        .secure();
    let cluster = builder
        .clone()
        .bind([127, 0, 0, 2].into())
        .start()
        .await
        .unwrap();
    let client = ClientBuilder::from_file(cluster.client_config().unwrap()).unwrap();
    client.admin().await.unwrap();
    cluster.stop().await.unwrap();

    let error = builder
        .bind([127, 0, 0, 3].into())
        .start()
        .await
        .unwrap_err();
    assert!(
        error.to_string().contains("not valid for 127.0.0.3"),
        "the error must name the host that the certificate does not cover: {error}"
    );
}
