//! The state in which an existing cluster is ready.

use klamm_client::Admin;
use klamm_protocol::BrokerId;
use klamm_server::EmbeddedCluster;

use super::{TOPIC, clients};
use crate::fixture::clients::{assigned_topic, create_topic};

fn assert_preferred_leaders_and_full_isrs(cluster: &EmbeddedCluster) {
    for (id, _) in cluster.brokers() {
        let image = cluster.metadata().of_broker(id).unwrap();
        for (_, partition) in image.topics().by_name(TOPIC).unwrap().partitions() {
            assert_eq!(Some(partition.leader()), partition.preferred_leader());
            assert_eq!(partition.isr().len(), partition.replicas().len());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reopened_cluster_has_its_brokers_full_isrs_and_preferred_leaders() {
    let dir = tempfile::tempdir().unwrap();
    let builder = EmbeddedCluster::builder().dir(dir.path()).skip_fsync();
    let cluster = builder.clone().brokers(2).start().await.unwrap();
    cluster.create_topic(TOPIC, 4, Some(2)).await.unwrap();
    cluster.stop().await.unwrap();

    let mut cluster = builder.clone().start().await.unwrap();
    assert_eq!(cluster.brokers().count(), 2);
    assert_preferred_leaders_and_full_isrs(&cluster);

    cluster.stop_controller().await.unwrap();
    for id in [1, 2] {
        cluster.kill_broker(BrokerId(id)).await.unwrap();
    }
    cluster.stop().await.unwrap();
    assert_preferred_leaders_and_full_isrs(&builder.start().await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_with_an_offline_partition_reopens() {
    let dir = tempfile::tempdir().unwrap();
    let builder = EmbeddedCluster::builder().dir(dir.path()).skip_fsync();
    let cluster = builder.clone().brokers(2).start().await.unwrap();
    cluster.create_topic(TOPIC, 4, Some(2)).await.unwrap();
    cluster.stop().await.unwrap();

    let cluster = builder.clone().brokers(3).start().await.unwrap();
    let admin = Admin::connect(clients(&cluster)).await.unwrap();
    create_topic(&admin, assigned_topic("lost", &[3])).await;
    cluster.stop().await.unwrap();
    std::fs::remove_dir_all(dir.path().join("broker-3")).unwrap();

    let cluster = builder.start().await.unwrap();
    let image = cluster.metadata().latest();
    let (_, lost) = image
        .topics()
        .by_name("lost")
        .unwrap()
        .partitions()
        .next()
        .unwrap();
    assert_eq!(lost.leader().known(), None);
    assert_preferred_leaders_and_full_isrs(&cluster);
}

#[tokio::test(flavor = "multi_thread")]
async fn start_on_a_busy_port_does_not_change_the_number_of_brokers() {
    let dir = tempfile::tempdir().unwrap();
    let builder = EmbeddedCluster::builder().dir(dir.path()).skip_fsync();
    let busy = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let failing = builder
        .clone()
        .first_port(busy.local_addr().unwrap().port());

    for requested in [2, 3] {
        failing
            .clone()
            .brokers(requested)
            .start()
            .await
            .unwrap_err();
        let cluster = builder.clone().start().await.unwrap();
        assert_eq!(cluster.brokers().count(), 2);
        cluster.stop().await.unwrap();
    }
}

#[cfg(unix)]
#[tokio::test(flavor = "multi_thread")]
async fn only_a_new_data_directory_becomes_private() {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    let existing = tempfile::tempdir().unwrap();
    fs::set_permissions(&existing, Permissions::from_mode(0o750)).unwrap();
    let parent = tempfile::tempdir().unwrap();

    let builder = || EmbeddedCluster::builder().brokers(1).skip_fsync();
    for (builder, mode) in [
        (builder(), 0o700),
        (builder().dir(parent.path().join("a/b")), 0o700),
        (builder().dir(existing.path()), 0o750),
    ] {
        let cluster = builder.start().await.unwrap();
        let permissions = fs::metadata(cluster.dir()).unwrap().permissions();
        assert_eq!(permissions.mode() & 0o777, mode);
        cluster.stop().await.unwrap();
    }
}
