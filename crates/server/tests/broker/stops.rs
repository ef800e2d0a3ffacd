use klamm_protocol::BrokerId;
use klamm_server::BrokerNode;
use klamm_server::settings::BrokerSettings;
use klamm_testkit::TIMEOUT;

use crate::fixture::clients::{has_isr_size, has_leader};
use crate::fixture::{CONTROLLER, Cluster};

/// A stopping broker moves its leadership away and writes clean shutdown files.
#[tokio::test(flavor = "multi_thread")]
async fn controlled_shutdown_moves_leadership() {
    let mut cluster = Cluster::start_dedicated(2).await;
    cluster.create(1, "t", &[1, 2]).await;
    cluster.wait_for(2, "t", has_isr_size(2)).await;
    let marker = cluster.path(1).join(".kafka_cleanshutdown");
    assert!(!marker.exists());
    cluster.stop(1).await;
    assert!(marker.exists());
    let partition = cluster.partition(2, "t").await.unwrap();
    assert_eq!(partition.leader, Some(BrokerId(2)));
    assert_eq!(partition.isr, [BrokerId(2)]);
    cluster.start(1).await;
    assert!(!marker.exists());
    cluster.wait_for(2, "t", has_isr_size(2)).await;
}

/// Other brokers acknowledge the new leaders immediately, although their next heartbeat is 15
/// minutes away.
#[tokio::test(flavor = "multi_thread")]
async fn controlled_shutdown_does_not_wait_for_the_next_scheduled_heartbeat() {
    let mut cluster = Cluster::dedicated();
    cluster.set("broker.session.timeout.ms", "2000000");
    cluster.set("broker.heartbeat.interval.ms", "900000");
    cluster.add(CONTROLLER).await;
    cluster.set("klamm.controlled.shutdown.timeout.ms", "800000");
    for id in 1..=3 {
        cluster.add(id).await;
    }
    cluster.create(1, "t", &[1, 2, 3]).await;
    let stopped = tokio::time::timeout(TIMEOUT, cluster.stop(1)).await;
    stopped.expect("timed out waiting for the controlled shutdown");
    let partition = cluster.partition(3, "t").await.unwrap();
    assert_eq!(partition.leader, Some(BrokerId(2)));
    assert!(
        !partition.isr.contains(&BrokerId(1)),
        "the stopped broker must have left the ISR: {partition:?}"
    );
}

/// A crash leaves no clean shutdown file, and the directories are reusable immediately.
#[tokio::test(flavor = "multi_thread")]
async fn crash_leaves_no_clean_shutdown_file() {
    let mut cluster = Cluster::start_dedicated(1).await;
    cluster.create(1, "t", &[1]).await;
    cluster.kill(1).await;
    assert!(!cluster.path(1).join(".kafka_cleanshutdown").exists());
    cluster.start(1).await;
    cluster.wait_for(1, "t", has_leader(1)).await;
    // The last broker stops even though no other can take over.
    cluster.stop(1).await;
}

/// A broker that never reached a controller stops, too.
#[tokio::test(flavor = "multi_thread")]
async fn broker_shuts_down_even_if_it_never_reached_a_controller() {
    let cluster = Cluster::dedicated();
    cluster.format(1);
    let (settings, _) = BrokerSettings::read_secured(&cluster.properties(1)).unwrap();
    let node = BrokerNode::start(settings).await.unwrap();
    node.stop().await.unwrap();
}
