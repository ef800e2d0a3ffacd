//! Clusters in one process.

mod client_faults;
mod controllers;
mod damage;
mod faults;
mod hung;
mod quorum;
mod released;
mod reopening;
mod secured;
mod visibility;

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use klamm_client::{
    Admin, ClientConfig, Consumer, ConsumerOptions, ElectLeadersOptions, ElectionScope,
    ElectionType, ErrorCode, NewTopic, OffsetReset, Producer, ProducerOptions, ProducerRecord,
    ServerAddress, TopicPartition,
};
use klamm_server::{BrokerFatal, EmbeddedCluster, EmbeddedError, LifecycleError};
use klamm_testkit::TIMEOUT;

use crate::fixture::clients::{
    assigned_topic, client_config, consume, has_isr_size, has_leader, has_other_leader, wait_for,
};
use crate::fixture::file_names;

const TOPIC: &str = "orders";

fn clients(cluster: &EmbeddedCluster) -> ClientConfig {
    client_config(ServerAddress::parse_list(&cluster.bootstrap_servers()).unwrap())
}

async fn create(admin: &Admin) {
    let mut topic = NewTopic::new(TOPIC, 1, 3);
    topic
        .configs
        .extend([("min.insync.replicas".into(), "2".into())]);
    for (_, created) in admin
        .create_topics(&[topic], Default::default())
        .await
        .unwrap()
    {
        // The broker resends the request if the active controller changes.
        if let Err(error) = created {
            assert_eq!(
                error.code,
                ErrorCode::TOPIC_ALREADY_EXISTS,
                "failed to create the topic: {error}"
            );
        }
    }
}

async fn produce(cluster: &EmbeddedCluster, values: &[&'static str]) {
    let options = ProducerOptions::default();
    let producer = Producer::connect(clients(cluster), options).await.unwrap();
    for value in values {
        let record = ProducerRecord::new(TOPIC).partition(0).value(*value);
        producer.send(record).await.unwrap().await.unwrap();
    }
    producer.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_broker_regains_leadership_by_preferred_election_after_it_restarts() {
    let mut cluster = EmbeddedCluster::builder().start().await.unwrap();
    let admin = Admin::connect(clients(&cluster)).await.unwrap();
    create(&admin).await;
    let leader = wait_for(&admin, TOPIC, has_isr_size(3)).await[0]
        .leader
        .unwrap();
    produce(&cluster, &["a", "b"]).await;
    cluster.kill_broker(leader).await.unwrap();
    assert!(matches!(
        cluster.kill_broker(leader).await,
        Err(EmbeddedError::RunsNot(_))
    ));
    wait_for(&admin, TOPIC, has_other_leader(leader)).await;
    produce(&cluster, &["c"]).await;
    cluster.start_broker(leader).await.unwrap();
    assert!(matches!(
        cluster.start_broker(leader).await,
        Err(EmbeddedError::Runs(_))
    ));
    wait_for(&admin, TOPIC, has_isr_size(3)).await;
    let partition = TopicPartition::new(TOPIC, 0);
    let elected = admin.elect_leaders(
        ElectionType::Preferred,
        ElectionScope::Partitions(vec![partition]),
        ElectLeadersOptions::default(),
    );
    elected.all().await.unwrap();
    wait_for(&admin, TOPIC, has_leader(leader)).await;
    assert_eq!(
        consume(clients(&cluster), TOPIC, 0, 3).await,
        ["a", "b", "c"]
    );
    cluster.stop().await.unwrap();
}

/// A broker that loses its directory exits. The cluster reports it and keeps running.
#[tokio::test(flavor = "multi_thread")]
async fn embedded_broker_exits_when_its_only_log_directory_fails() {
    let mut cluster = EmbeddedCluster::builder().start().await.unwrap();
    let admin = Admin::connect(clients(&cluster)).await.unwrap();
    create(&admin).await;
    let leader = wait_for(&admin, TOPIC, has_isr_size(3)).await[0]
        .leader
        .unwrap();
    let dir = cluster.dir().join(format!("broker-{leader}"));
    std::fs::rename(&dir, cluster.dir().join("moved")).unwrap();
    // Creating a log now fails.
    let topic = assigned_topic("new", &[leader.0]);
    // The broker may exit before it responds.
    let _ = admin.create_topics(&[topic], Default::default()).await;
    let failed = tokio::time::timeout(TIMEOUT, cluster.failed()).await;
    let Ok(EmbeddedError::Broker { id, source }) = failed else {
        panic!("expected a broker failure");
    };
    assert_eq!(id, leader);
    let is_expected = matches!(source, BrokerFatal::Lifecycle(LifecycleError::NoLogDir(_)));
    assert!(
        is_expected,
        "expected a log directory failure, got: {source}"
    );
    wait_for(&admin, TOPIC, has_other_leader(leader)).await;
    produce(&cluster, &["a"]).await;
    assert_eq!(consume(clients(&cluster), TOPIC, 0, 1).await, ["a"]);
    cluster.stop().await.unwrap();
}

/// Polls a future up to `times` times, and drops it if it is still pending.
async fn poll_at_most<T>(times: usize, future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    let mut remaining = times;
    poll_fn(|context| {
        if remaining == 0 {
            return Poll::Ready(None);
        }
        remaining -= 1;
        future.as_mut().poll(context).map(Some)
    })
    .await
}

/// Cancelling startup at any point stops all nodes, so the directory is reusable immediately.
#[tokio::test(flavor = "multi_thread")]
async fn cancelled_embedded_cluster_start_leaves_nothing_running() {
    let dir = tempfile::tempdir().unwrap();
    let builder = EmbeddedCluster::builder().dir(dir.path()).brokers(2);
    for times in 0.. {
        if let Some(started) = poll_at_most(times, builder.clone().start()).await {
            assert!(
                times > 2,
                "startup completed too early to test its cancellation"
            );
            started.unwrap().stop().await.unwrap();
            break;
        }
    }
}

/// A persistent cluster resumes, even on other ports, but not with fewer brokers.
#[tokio::test(flavor = "multi_thread")]
async fn embedded_cluster_restarts_from_its_data_directory() {
    let dir = tempfile::tempdir().unwrap();
    // The directory name may contain special characters.
    let dir = dir.path().join("a #cluster: 1");
    let builder = EmbeddedCluster::builder().dir(&dir).brokers(3);
    let cluster = builder.clone().start().await.unwrap();
    create(&Admin::connect(clients(&cluster)).await.unwrap()).await;
    produce(&cluster, &["kept"]).await;
    cluster.stop().await.unwrap();
    let fewer = builder.clone().brokers(2).start().await;
    assert!(
        matches!(fewer, Err(EmbeddedError::OtherCount { found: 3, .. })),
        "a restart with fewer brokers must be rejected: {fewer:?}"
    );
    let mut cluster = builder.start().await.unwrap();
    assert_eq!(consume(clients(&cluster), TOPIC, 0, 1).await, ["kept"]);
    for id in 1..=3 {
        let names = file_names(&dir.join(format!("broker-{id}")));
        assert!(
            names.iter().any(|name| name == "__cluster_metadata-0"),
            "the broker must have a metadata log directory: {names:?}"
        );
        assert!(
            !names.iter().any(|name| name.ends_with("-stray")),
            "no partition directory may be renamed as stray: {names:?}"
        );
    }
    // The controller can be restarted too.
    cluster.stop_controller().await.unwrap();
    cluster.start_controller().await.unwrap();
    produce(&cluster, &["and more"]).await;
    assert_eq!(
        consume(clients(&cluster), TOPIC, 0, 2).await,
        ["kept", "and more"]
    );
    cluster.stop().await.unwrap();
}

/// A failed node is cleaned up whether or not its error was read, and the other nodes stop cleanly.
#[tokio::test(flavor = "multi_thread")]
async fn embedded_cluster_stops_cleanly_after_a_node_has_failed() {
    for (name, reads_error) in [
        ("broker-1", true),
        ("broker-1", false),
        ("controller", true),
    ] {
        let builder = EmbeddedCluster::builder()
            .brokers(2)
            // Force frequent metadata writes and early segment rolls.
            .property("metadata.max.idle.interval.ms", "1")
            .property("internal.metadata.log.segment.bytes", "1024")
            // Brokers must not wait for the failed controller.
            .property("klamm.controlled.shutdown.timeout.ms", "800000");
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = builder.dir(dir.path()).start().await.unwrap();
        let log = dir.path().join(name).join("__cluster_metadata-0");
        std::fs::rename(&log, dir.path().join("moved")).unwrap();
        if reads_error {
            let failed = cluster.failed().await;
            match name {
                "controller" => assert!(matches!(failed, EmbeddedError::Controller(_))),
                _ => assert!(
                    matches!(failed, EmbeddedError::Broker { .. }),
                    "expected a broker failure, got: {failed}"
                ),
            }
            assert!(matches!(cluster.failed().await, EmbeddedError::Ended(_)));
        }
        let stopped = tokio::time::timeout(TIMEOUT, cluster.stop()).await;
        let stopped = stopped.expect("shutdown must not wait for the failed node");
        assert!(
            stopped.is_ok() || !reads_error,
            "shutdown must not return a node failure that was already reported: {stopped:?}"
        );
        for id in 1..=2 {
            let marker = dir.path().join(format!("broker-{id}/.kafka_cleanshutdown"));
            assert!(
                marker.exists(),
                "broker {id} must shut down cleanly after {name} fails (reads_error={reads_error})"
            );
        }
    }
}

#[tokio::test]
async fn invalid_embedded_cluster_configuration_is_rejected() {
    let start_error = |builder: klamm_server::EmbeddedClusterBuilder| async {
        builder.start().await.map(|_| ()).unwrap_err()
    };
    let builder = EmbeddedCluster::builder;
    let error = start_error(builder().brokers(0)).await;
    assert!(
        matches!(error, EmbeddedError::Count(0)),
        "expected a broker count error, got: {error}"
    );
    let error = start_error(builder().first_port(65_534)).await;
    assert!(
        matches!(error, EmbeddedError::Ports { .. }),
        "expected a port range error, got: {error}"
    );
    let error = start_error(builder().property("node.id", "7")).await;
    assert!(
        matches!(error, EmbeddedError::OwnProperty(_)),
        "overriding node.id must be rejected, but the error is: {error}"
    );
    let error = start_error(builder().property("num.partitions", "no")).await;
    assert!(
        matches!(error, EmbeddedError::Config { .. }),
        "expected an invalid config error, got: {error}"
    );
    // The error names no file and no particular node.
    assert!(
        error.to_string().starts_with("num.partitions=no: "),
        "the error must start with the invalid config: {error}"
    );
    let protocols = builder().property("listener.security.protocol.map", "A:PLAINTEXT");
    let error = start_error(protocols).await;
    assert!(
        error.to_string().starts_with("listeners="),
        "the error must start with the listeners config: {error}"
    );
    let own = " (set by the embedded cluster): ";
    assert!(
        error.to_string().contains(own),
        "the error must say that the embedded cluster sets listeners: {error}"
    );
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    let error = start_error(builder().brokers(1).first_port(address.port())).await;
    let expected = format!("broker 1 cannot listen on {address}: ");
    assert!(
        error.to_string().starts_with(&expected),
        "the error must name the broker and the address in use: {error}"
    );
    assert!(
        !error.to_string().contains("listeners"),
        "the error must not refer to the listeners config: {error}"
    );
    let error = start_error(builder().dir("/dev/null/a")).await;
    assert!(
        matches!(error, EmbeddedError::Dir { .. }),
        "expected a data directory error, got: {error}"
    );
    let error = start_error(builder().dir("a,b")).await;
    assert!(
        matches!(error, EmbeddedError::DirName(_)),
        "a comma in the directory name must be rejected, but the error is: {error}"
    );
}

#[test]
fn stopped_controller_has_released_its_port() {
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(1).enable_all().build().unwrap();
    runtime.block_on(async {
        let mut cluster = EmbeddedCluster::builder().brokers(1).start().await.unwrap();
        // Occupy the only worker, as a busy machine would, so that the listener's task runs late.
        let (busy, is_busy) = tokio::sync::oneshot::channel();
        tokio::spawn(async {
            busy.send(()).unwrap();
            std::thread::sleep(Duration::from_millis(500));
        });
        is_busy.await.unwrap();
        cluster.stop_controller().await.unwrap();
        cluster.start_controller().await.unwrap();
        cluster.stop().await.unwrap();
    });
}
