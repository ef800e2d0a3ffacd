//! `klamm check` on clusters whose metadata does not show the failure.

use std::sync::atomic::{AtomicBool, Ordering};

use klamm_client::{Acks, ElectionScope, ElectionType, ProducerOptions};
use klamm_protocol::messages::metadata::MetadataResponseBroker;

use klamm_client::ConfigResource;

use super::*;

/// Starts a cluster whose controllers fence no broker, so that only `check` can notice a failure.
async fn unfenced(controllers: u16) -> Fixture {
    let builder = EmbeddedCluster::builder()
        .controllers(controllers)
        .property("min.insync.replicas", "2")
        .property("replica.lag.time.max.ms", "600000")
        .property("broker.session.timeout.ms", "600000")
        .property("klamm.broker.connection.loss.grace.ms", "0")
        .property("klamm.broker.silence.timeout.ms", "0")
        .property("klamm.broker.stall.timeout.ms", "0");
    Fixture::on(builder.start().await.unwrap(), &[&[1, 2, 3]]).await
}

/// Appends a record on the leader of `t-0`, without waiting for the followers.
async fn append(producer: &Producer) {
    let delivery = producer.send(ProducerRecord::new("t").value("x")).await;
    delivery.unwrap().await.unwrap();
}

async fn producer(f: &Fixture) -> Producer {
    let options = ProducerOptions {
        acks: Acks::Leader,
        idempotence: false,
        ..Default::default()
    };
    Producer::connect(f.config.clone(), options).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn hung_disk_fails_the_health_check() {
    let mut f = unfenced(1).await;
    f.cluster.stall_disk(BrokerId(3)).unwrap();
    append(&producer(&f).await).await;
    let (health, _) = tokio::join!(
        f.expect("check", 1, ""),
        f.expect("check --stop 2", 1, "broker 3 does not replicate"),
    );
    expect![[r#"
        BROKER  STATE       LEADS  OUT OF SYNC  LAG  RELEASE
             1  responding      1            0    0  4.4
             2  responding      0            0    0  4.4
             3  responding      0            0    1  4.4

        broker 3 does not replicate from broker 1
          its replica of t-0 stayed at offset 0 for 10 s, while the leader was at 1
          TOPIC  PARTITIONS  EFFECT
          t          1 of 1  acks=all writes may fail, consumers may stall

        next steps
          1. Search the log of broker 3 for ReplicaFetcher errors with leaderId=1. Repair what they show:
             the network, the inter-broker listener, a password, a certificate, or the brokers' ACL for
             CLUSTER_ACTION. Without such errors, check the disks at both ends.
          Then check again. See "A stalled follower" in docs/guides/incidents.md.

        cluster ID, checked only on the listener at ADDRESSES
        not healthy: 1 problem (1 link_stalled)
    "#]]
    .assert_eq(&f.anonymize(&without_risks(health)).await);
    f.cluster.resume_disk(BrokerId(3)).unwrap();
    f.expect("check --wait 2m --settle 0s", 0, "healthy").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn health_check_detects_a_hung_leader_after_it_drops_out_of_other_partitions_isrs() {
    let properties = [
        ("replica.lag.time.max.ms", "2000"),
        ("klamm.broker.stall.timeout.ms", "0"),
    ];
    let mut f = Fixture::with(&[&[1, 3], &[2, 3], &[3, 1]], &properties).await;
    f.cluster.stall_disk(BrokerId(3)).unwrap();
    let producer = producer(&f).await;
    for partition in [0, 1] {
        let record = ProducerRecord::new("t").partition(partition).value("x");
        producer.send(record).await.unwrap().await.unwrap();
    }
    f.wait(|cluster| {
        cluster
            .partitions()
            .take(2)
            .all(|(.., it)| it.isr.len() == 1)
    })
    .await;
    f.expect("check", 1, "broker 3 is hung").await;
    f.cluster.resume_disk(BrokerId(3)).unwrap();
    f.expect("check --wait 2m --settle 0s", 0, "healthy").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn check_ignores_stale_metadata_from_the_bootstrap_broker() {
    let mut f = unfenced(1).await;
    let servers = f.cluster.bootstrap_servers();
    let servers: Vec<_> = servers.split(',').collect();
    f.cluster
        .part(BrokerId(3), EmbeddedCluster::CONTROLLER)
        .unwrap();
    let late = NewTopic {
        placement: Placement::Assigned(vec![ids(&[2])]),
        ..NewTopic::new("late", 1, 1)
    };
    // Read the verified view until the client stops routing requests through stale broker 3.
    eventually("broker 3 to fall behind", async || {
        let cluster = usable_cluster(&f.admin).await;
        cluster.partition("t", 0).unwrap().isr == ids(&[1, 2])
    })
    .await;
    let created = f.admin.create_topics(&[late], Default::default()).await;
    assert!(created.unwrap()["late"].is_ok());
    let server = format!("--bootstrap-server {}", servers[2]);
    let check = klamm(&format!("check --stop 2 --output plain {server}")).await;
    assert_eq!(check.code, Some(1), "{check}");
    for problem in ["kind=offline topic=late", "kind=broker_stale"] {
        assert!(check.stdout.contains(problem), "{check}");
    }
    eventually("the new topic", async || {
        let leaders = klamm(&format!("leaders --partitions --output plain {server}")).await;
        leaders
            .stdout
            .contains("topic=late")
            .then_some(())
            .ok_or(leaders.stdout)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn health_check_detects_a_lost_controller_quorum_and_a_dead_broker_before_it_is_fenced() {
    let mut f = unfenced(3).await;
    let active = f.cluster.active_controller().await;
    let standbys = f.cluster.controllers().map(|(id, _)| id);
    let standbys: Vec<_> = standbys.filter(|&id| Some(id) != active).collect();
    f.cluster.kill_broker(BrokerId(3)).await.unwrap();
    f.cluster.kill_controller_node(standbys[0]).await.unwrap();
    let command = format!("check --stop 2,{} --output plain", standbys[1]);
    let report = f.expect(&command, 1, "kind=no_quorum").await;
    assert!(report.contains("kind=broker_silent"), "{report}");

    f.cluster.kill_controller_node(standbys[1]).await.unwrap();
    let report = f
        .expect("check --timeout 6s --output plain", 1, "kind=no_quorum")
        .await;
    assert!(report.contains("kind=broker_silent"), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn safe_to_stop_check_ignores_topics_that_match_the_exclude_topic_flag() {
    let f = Fixture::new(&[&[1, 2, 3]]).await;
    f.create("scratch", &[&[2]]).await;
    f.expect("check --stop 2 --exclude-topic x", 1, "x matches no topic")
        .await;
    let command = "check --stop 2 --exclude-topic scr* --strict --output json";
    f.expect(command, 0, r#""verdict":"safe","unverified":[]"#)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn harmful_successor_fails_a_stop_until_the_printed_override_is_given() {
    let f = Fixture::new(&[&[1, 2, 3]]).await;
    let broker = ConfigResource::broker(BrokerId(2));
    f.set_config(broker, "log.retention.ms", "60000").await;

    let report = f.expect("check --stop 1", 1, "1 record_loss").await;
    let accepting = "check --stop 1 --expect log.retention.ms";
    let (repair, _) = report
        .split_once(&format!("klamm {accepting} "))
        .expect(&report);
    assert!(
        repair.contains("correct the setting on broker 2"),
        "{report}"
    );

    f.expect("check --stop 1 --force-broker 2", 1, "1 record_loss")
        .await;
    f.run(accepting).await;
    f.expect("check --force-broker 2", 2, "--stop").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn safe_to_stop_check_passes_during_elections_reassignments_and_topic_creation() {
    let f = Fixture::new(&[&[1, 2, 3]]).await;
    let (producer, is_done) = (producer(&f).await, AtomicBool::new(false));
    let load = async {
        for round in (0..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            f.reassign(0, [&[2, 3, 1], &[1, 2, 3]][round % 2]).await;
            let election = (f.admin).elect_leaders(
                ElectionType::Preferred,
                ElectionScope::All,
                Default::default(),
            );
            election.partitions().await.unwrap();
            append(&producer).await;
            if round < 20 {
                f.create(&format!("new-{round}"), &[&[3, 1, 2]]).await;
            }
        }
    };
    let checks = async {
        for _ in 0..3 {
            f.expect("check --stop 1", 0, "safe to stop 1").await;
        }
        is_done.store(true, Ordering::Relaxed);
    };
    tokio::join!(load, checks);
}

#[tokio::test]
async fn check_reports_a_broker_as_unverified_if_its_address_belongs_to_another_cluster() {
    let apis = [
        (MetadataRequest::KEY, MetadataRequest::STABLE),
        (
            ListPartitionReassignmentsRequest::KEY,
            ListPartitionReassignmentsRequest::STABLE,
        ),
    ];
    // The advertised address leads to another cluster.
    let (bootstrap, other) = (FakeServer::offering(&apis), FakeServer::offering(&apis));
    other.on(|_, _: MetadataRequest| {
        Reply::Answer(MetadataResponse {
            cluster_id: Some("other".into()),
            ..Default::default()
        })
    });
    let advertised = other.listen().await;
    let address = advertised.to_string();
    bootstrap.on(|_, _: ListPartitionReassignmentsRequest| Reply::Answer(Default::default()));
    bootstrap.on(move |_, _: MetadataRequest| {
        let broker = MetadataResponseBroker {
            node_id: 1,
            host: advertised.host().into(),
            port: advertised.port().into(),
            ..Default::default()
        };
        Reply::Answer(MetadataResponse {
            cluster_id: Some("c".into()),
            brokers: vec![broker],
            ..Default::default()
        })
    });
    let server = format!("--bootstrap-server {}", bootstrap.listen().await);
    expect![[r#"
        cluster c, checked only on the listener at ADDRESS
        unverified: stop of 1 checked on 0 partitions, 1 item not verified
        --- stderr
        warning: the brokers do not support DescribeQuorum, so the controllers were not checked
        warning: not verified: that broker 1 serves requests: its address leads to another cluster, other
        --- exit 0
    "#]].assert_eq(&klamm(&format!("check --stop 1 {server}")).await.to_string().replace(&address, "ADDRESS"));
    let strict = klamm(&format!("check --strict --output json {server}")).await;
    assert_eq!(strict.code, Some(1), "{strict}");
    assert!(
        strict.stdout.contains(r#""verdict":"unverified""#),
        "{strict}"
    );
    assert!(strict.stderr.contains("add --no-topic-configs"), "{strict}");
    let quorum = klamm(&format!("quorum status {server}")).await;
    assert!(quorum.stderr.contains("ZooKeeper mode"), "{quorum}");
}

#[tokio::test(flavor = "multi_thread")]
async fn health_check_applies_the_settle_delay_only_if_its_first_attempt_failed() {
    let mut f = Fixture::new(&[&[1, 2, 3]]).await;
    f.expect("check --wait 1h --settle 1h", 0, "healthy").await;
    f.kill(3).await;
    let command = "check --stop 2 --wait 2m --settle 3s";
    let check = f.start_until(command, "waiting up to").await;
    let before_recovery = std::time::Instant::now();
    f.cluster.start_broker(BrokerId(3)).await.unwrap();
    assert_eq!(finish(check).await.code, Some(0));
    assert!(before_recovery.elapsed() >= Duration::from_secs(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn health_check_only_warns_about_a_risky_min_isr_or_a_broker_without_replicas() {
    let f = Fixture::new(&[&[1, 2]]).await;
    f.expect("check", 0, "topic t needs all 2 replicas").await;
    f.expect("check --output json", 0, r#"{"kind":"empty_broker""#)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn check_without_topic_configs_says_so() {
    let f = Fixture::new(&[&[1, 2, 3]]).await;
    f.expect(
        "check --no-topic-configs --strict",
        0,
        "default min ISR is assumed",
    )
    .await;
    f.expect(
        "check --no-topic-configs --stop 1",
        2,
        "cannot be used with",
    )
    .await;
}
