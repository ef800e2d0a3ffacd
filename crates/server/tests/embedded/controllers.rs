//! Clusters with three controllers.

use klamm_client::{Admin, BrokerId};
use klamm_server::{EmbeddedCluster, EmbeddedError};
use klamm_testkit::eventually;

use super::{TOPIC, clients, create, produce};
use crate::fixture::clients::{consume, has_isr_size, wait_for};

/// Waits for an active controller other than `previous`.
async fn active(cluster: &EmbeddedCluster, previous: Option<BrokerId>) -> BrokerId {
    eventually("a new active controller", async || {
        let active = cluster.active_controller().await;
        active.filter(|id| Some(*id) != previous)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_controller_takes_over_when_the_active_controller_becomes_unavailable() {
    let mut cluster = EmbeddedCluster::builder()
        .controllers(3)
        .start()
        .await
        .unwrap();
    let killed = active(&cluster, None).await;
    cluster.kill_controller_node(killed).await.unwrap();
    let again = cluster.kill_controller_node(killed).await;
    assert!(matches!(again, Err(EmbeddedError::RunsNot(_))));
    let broker = cluster.kill_controller_node(BrokerId(1)).await;
    assert!(matches!(broker, Err(EmbeddedError::Unknown(_))));

    let stopped = active(&cluster, Some(killed)).await;
    cluster.start_controller_node(killed).await.unwrap();
    cluster.stop_controller_node(stopped).await.unwrap();

    let isolated = active(&cluster, Some(stopped)).await;
    cluster.start_controller_node(stopped).await.unwrap();
    let others = cluster.controllers().filter(|(id, _)| *id != isolated);
    for (id, _) in Vec::from_iter(others) {
        cluster.part(isolated, id).unwrap();
    }
    assert_ne!(cluster.active_controller().await, Some(isolated));
    active(&cluster, Some(isolated)).await;
    cluster.heal_all();

    let admin = Admin::connect(clients(&cluster)).await.unwrap();
    create(&admin).await;
    wait_for(&admin, TOPIC, has_isr_size(3)).await;
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn embedded_cluster_refuses_to_restart_with_a_different_controller_count() {
    let dir = tempfile::tempdir().unwrap();
    let builder = || EmbeddedCluster::builder().dir(dir.path());
    let cluster = builder().controllers(3).start().await.unwrap();
    create(&Admin::connect(clients(&cluster)).await.unwrap()).await;
    produce(&cluster, &["kept"]).await;
    cluster.stop().await.unwrap();
    for (count, message) in [(0, "1 to 9"), (10, "1 to 9"), (1, "has 3"), (5, "has 3")] {
        let error = builder().controllers(count).start().await.unwrap_err();
        assert!(
            error.to_string().contains(message),
            "the error must give the allowed or existing controller count: {error}"
        );
    }
    let cluster = builder().start().await.unwrap();
    assert_eq!(cluster.controllers().count(), 3);
    assert_eq!(consume(clients(&cluster), TOPIC, 0, 1).await, ["kept"]);
    cluster.stop().await.unwrap();
}
