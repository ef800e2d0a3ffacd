//! `klamm recover`, and the forecast of an unclean election.

use std::fs;
use std::path::Path;

use expect_test::expect;
use klamm_client::{Acks, BrokerId, Producer, ProducerOptions, ProducerRecord, ServerAddress};
use klamm_metadata::{Operation, ResourceType};
use klamm_plan::RecoveryJournal;
use klamm_protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use klamm_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use klamm_protocol::messages::unregister_broker::UnregisterBrokerRequest;
use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord};
use klamm_server::EmbeddedCluster;
use klamm_testkit::{Client, eventually};
use serde_json::{Value, json};

use super::{Fixture, ids, usable_cluster};
use crate::support::{ENTER, Terminal, finish, klamm};

const ORDERS: &[&[i32]] = &[&[1, 2, 3], &[2, 1, 3], &[1, 3, 2], &[1, 2, 3]];
const RECOVER: &str = "recover --topic t --journal @journal";

/// A request that writes `batch` to `t-0` with `acks=all`.
pub(super) fn produce_request(batch: BatchBuilder) -> ProduceRequest {
    ProduceRequest {
        acks: -1,
        timeout_ms: 60_000,
        topic_data: vec![TopicProduceData {
            name: "t".into(),
            partition_data: vec![PartitionProduceData {
                records: Some(batch.finish().unwrap().into_bytes()),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

impl Fixture {
    /// Every partition of `t` is offline, and its last leader, broker 1, is stopped. Broker 3 has
    /// all 30 records and broker 2 the first 10. In t-1, broker 2 also has 50 unreplicated records
    /// of an older epoch. t-3 is empty.
    async fn offline() -> Self {
        Self::offline_with(&[]).await
    }

    async fn offline_with(extra: &[(&str, &str)]) -> Self {
        let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        let properties = [
            ("authorizer.class.name", authorizer),
            ("allow.everyone.if.no.acl.found", "true"),
            // With a higher min ISR, broker 3 would remain an eligible leader.
            ("min.insync.replicas", "1"),
        ];
        let mut f = Self::with(ORDERS, &[&properties[..], extra].concat()).await;
        f.produce(0..3, 10, Acks::All).await;
        for follower in ids(&[1, 3]) {
            f.cluster.part(BrokerId(2), follower).unwrap();
        }
        f.produce(1..2, 50, Acks::Leader).await;
        f.stop(2).await;
        f.cluster.heal_all();
        f.produce(0..3, 20, Acks::All).await;
        f.stop(3).await;
        f.cluster.stop_broker(BrokerId(1)).await.unwrap();
        for broker in ids(&[2, 3]) {
            f.cluster.start_broker(broker).await.unwrap();
        }
        f.wait(|cluster| {
            cluster.brokers.keys().eq(&ids(&[2, 3]))
                && cluster.partitions().all(|(_, _, p)| p.leader.is_none())
        })
        .await;
        f
    }

    /// Broker 2 stops first, while the ISR keeps its minimum, so it is no eligible leader.
    async fn stop_all_and_restart_broker_2(&mut self) {
        self.stop(2).await;
        self.stop(3).await;
        self.cluster.stop_broker(BrokerId(1)).await.unwrap();
        self.cluster.start_broker(BrokerId(2)).await.unwrap();
        self.wait(|cluster| cluster.brokers.keys().eq(&ids(&[2])))
            .await;
    }

    async fn stop(&mut self, id: i32) {
        self.cluster.stop_broker(BrokerId(id)).await.unwrap();
        self.wait(|cluster| !cluster.brokers.contains_key(&BrokerId(id)))
            .await;
    }

    async fn unregister_broker_1(&self) {
        let unregister = UnregisterBrokerRequest {
            broker_id: 1,
            ..Default::default()
        };
        assert_eq!(
            self.raw_client(2).await.call(&unregister).await.error_code,
            0
        );
        eventually("a forecast of the rejection", async || {
            let forecast = self
                .run(&format!("{RECOVER} --dry-run --force-broker 1"))
                .await;
            forecast.contains("broker 1 is not registered")
        })
        .await;
    }

    pub(super) async fn produce(&self, partitions: std::ops::Range<i32>, count: usize, acks: Acks) {
        let options = ProducerOptions {
            acks,
            idempotence: acks == Acks::All,
            ..Default::default()
        };
        let producer = Producer::connect(self.config.clone(), options);
        let producer = producer.await.unwrap();
        let mut deliveries = Vec::new();
        for partition in partitions.flat_map(|partition| std::iter::repeat_n(partition, count)) {
            let record = ProducerRecord::new("t").partition(partition).value("value");
            deliveries.push(producer.send(record).await.unwrap());
        }
        for delivery in deliveries {
            delivery.await.unwrap();
        }
    }

    pub(super) async fn raw_client(&self, broker: i32) -> Client {
        Client::connect(&ServerAddress::parse_list(&self.address(broker)).unwrap()[0]).await
    }

    /// Commits offsets of `t` for the group `billing`.
    async fn commit(&self, coordinator: i32, offsets: &[(i32, i64)]) {
        let offsets = offsets.iter().map(|&(partition_index, committed_offset)| {
            OffsetCommitRequestPartition {
                partition_index,
                committed_offset,
                ..Default::default()
            }
        });
        let commit = OffsetCommitRequest {
            group_id: "billing".into(),
            topics: vec![OffsetCommitRequestTopic {
                name: "t".into(),
                partitions: offsets.collect(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let client = self.raw_client(coordinator).await;
        eventually("the offset commit", async || {
            client.call_version(8, &commit).await.topics[0].partitions[0].error_code == 0
        })
        .await;
    }

    /// Appends a record to `t-0` in a transaction that does not end.
    async fn begin_transaction(&self, leader: i32) {
        let mut batch = BatchBuilder::new(BatchOptions {
            producer_id: 7,
            producer_epoch: 0,
            base_sequence: 0,
            transactional: true,
            ..Default::default()
        });
        batch.append(&NewRecord::default()).unwrap();
        let request = ProduceRequest {
            transactional_id: Some("payments".into()),
            ..produce_request(batch)
        };
        let response = self
            .raw_client(leader)
            .await
            .call_version(9, &request)
            .await;
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }

    async fn assert_state(&self, leaders: [i32; 4], orders: &[&[i32]]) {
        let partitions = self.partitions().await;
        let actual = partitions.iter().map(|p| p.leader.map_or(-1, |id| id.0));
        assert_eq!(Vec::from_iter(actual), leaders);
        let actual = partitions.into_iter().map(|p| p.replicas);
        assert_eq!(
            Vec::from_iter(actual),
            Vec::from_iter(orders.iter().copied().map(ids))
        );
    }

    /// Recreates the state of a run that was killed after reordering a partition's replicas.
    async fn abandon(&self, journal: &mut RecoveryJournal, partition: i32, order: &[i32]) {
        let cluster = usable_cluster(&self.admin).await;
        journal.record(&cluster, &("t".into(), partition), &ids(order));
        fs::write(self.expand("@journal"), journal.to_json()).unwrap();
        self.reassign(partition, order).await;
    }
}

/// Cuts each printed command before its temporary path and its addresses.
fn without_journal(report: &str) -> String {
    report
        .lines()
        .flat_map(|line| [line.split(" --journal ").next().unwrap(), "\n"])
        .collect()
}

#[tokio::test]
async fn unclean_recovery_elects_the_most_recent_log_and_restores_the_replica_order() {
    let f = Fixture::offline().await;
    expect![[r#"
        PARTITION  BROKER  STATE   EPOCH  END OFFSET  DISCARDS  RESULT
        t-0             1  down        -           -         -
                        2  online      0          10       20+  Kafka's choice
                        3  online      0          30   unknown  would recover
        t-1             2  online      0          60       20+  Kafka's choice
                        1  down        -           -         -
                        3  online      1          30       50+  would recover
        t-2             1  down        -           -         -
                        3  online      0          30   unknown  would recover
                        2  online      0          10       20+
        t-3             1  down        -           -         -
                        2  online      -           0   unknown  would recover
                        3  online      -           0   unknown

        4 partitions: broker 1 would allow a clean election, and the loss relative to broker 1 is unknown
          t-0, t-1, t-2, t-3
          next step: recover only if that broker lost power, has a damaged disk or cannot be started.
          Otherwise, its start needs no unclean election; see the numbered steps
        1 partition: the election discards records that another running replica has
          t-1
          next step: if you need those records, copy that replica's log first
        next steps
          1. If broker 1 lost power or has a damaged disk, do not start or restart it yet: Kafka would elect
             it, even if it has lost records. With a min ISR of 1, the running replicas may lack even more.
             Back up the offline partitions on all their brokers. Dump its log in each partition's
             directory, with commas between the files, and stop reading at any "isvalid: false", "invalid
             bytes" or exception after its recovery point. Compare the last valid batch with the dry run:
             the later partitionLeaderEpoch is better, then the higher lastOffset + 1.
               kafka-dump-log.sh --files "$(ls *.log | paste -sd, -)"
               klamm recover
          2. If broker 1 lost power or has a damaged disk, recover every offline partition except those
             where it has the better log. Without such a partition, omit --topic and --partition. This loses
             the records that no running replica has.
               klamm recover
          3. Start broker 1.
             If a start fails, read the log, and check free disk space and memory.
             If broker 1 was already running, repair its host, disks or controller connection. Avoid killing
             it: it may be the last in-sync replica.
             If broker 1 cannot be brought back, elect the best running replicas. This loses the records
             that no running replica has.
               klamm recover
          Then check again. See "Offline partitions" in docs/guides/incidents.md.
          These steps omit your --topic, because the start of a damaged broker can delete records in all of
          its offline partitions.
        4 partitions would be recovered
    "#]].assert_eq(&without_journal(&f.run(&format!("{RECOVER} --dry-run")).await));
    let elect = "elect --election-type unclean --all-topic-partitions --dry-run";
    f.expect(elect, 0, "broker 3 has a better log than broker 2")
        .await;
    let elect = "elect --election-type unclean --topic t --partition 0,1";
    f.expect(elect, 1, "'klamm recover --topic t --partition 0,1 ")
        .await;

    for (flags, status, text) in [
        ("", 1, "repeat this command with --yes"),
        ("", 1, "These steps omit your --topic"),
        (
            "--yes --partition 4",
            1,
            "no selected topic has a partition 4",
        ),
        ("--yes --topic u", 1, "no topic matches u"),
        ("--yes --to 7", 1, "unknown node 7"),
        ("--yes --to 1", 1, "broker 1 has no online replica"),
        ("--yes --remove-replica 2", 1, "broker 2 is live"),
        ("--yes --remove-replica 7,2", 1, "broker 2 is live"),
        ("--dry-run --remove-replica 7", 0, "has no effect"),
    ] {
        f.expect(&format!("{RECOVER} {flags}"), status, text).await;
    }
    // No order changes before its journal entry is durable.
    std::os::unix::fs::symlink(f.expand("@missing/dir"), f.expand("@dangling")).unwrap();
    let unwritable = "recover --yes --journal @dangling/journal";
    f.expect(unwritable, 1, "failed to save journal").await;
    f.assert_state([-1; 4], ORDERS).await;

    f.run(&format!("{RECOVER} --yes --partition 0")).await;
    f.assert_state([3, -1, -1, -1], ORDERS).await;
    let command = format!("{RECOVER} --yes --batch-size 2");
    f.expect(&command, 0, "3 partitions recovered").await;
    f.assert_state([3, 3, 3, 2], ORDERS).await;
    assert!(!Path::new(&f.expand("@journal")).exists());
    f.expect(RECOVER, 0, "no selected partition is offline")
        .await;
}

#[tokio::test]
async fn rerunning_an_interrupted_unclean_recovery_restores_the_original_replica_order() {
    let f = Fixture::offline().await;
    let mut journal = RecoveryJournal::default();
    f.abandon(&mut journal, 0, &[3, 2, 1]).await;
    f.abandon(&mut journal, 1, &[3, 2, 1]).await;
    f.run("elect --election-type unclean --topic t --partition 1")
        .await;
    f.wait(|cluster| cluster.partition("t", 1).unwrap().leader.is_some())
        .await;

    let command = format!("{RECOVER} --yes --partition 2");
    f.expect(&command, 0, "reordered 2 partitions outside this selection")
        .await;
    let totals = "2 partitions recovered, 1 no longer offline; 2 replica orders restored";
    f.expect(&format!("{RECOVER} --yes"), 0, totals).await;
    f.assert_state([3, 3, 3, 2], ORDERS).await;
    assert!(!Path::new(&f.expand("@journal")).exists());
}

#[tokio::test]
async fn unclean_recovery_rechecks_replica_logs_after_the_user_confirms() {
    let mut f = Fixture::offline().await;
    let mut terminal = Terminal::start(&f.line(RECOVER), (140, 50));
    terminal.expect("Continue? [y/N] ").await;
    f.stop(3).await;
    terminal.press(&format!("y{ENTER}")).await;
    let (status, text) = terminal.end().await;
    assert!(
        status.code() == Some(1) && text.contains("has changed"),
        "{text}"
    );
    f.assert_state([-1, -1, -1, 2], ORDERS).await;

    // The last leader returns during the wait, and is elected cleanly.
    let command = format!("{RECOVER} --yes --wait 2m --output plain");
    let child = f.start_until(&command, "waiting for replicas").await;
    f.cluster.start_broker(BrokerId(1)).await.unwrap();
    let finished = finish(child).await;
    assert!(
        finished.code == Some(0) && finished.stderr.contains("3 no longer offline"),
        "{finished}"
    );
    // klamm cannot distinguish that from an unclean election of the last known leader.
    assert_eq!(finished.stdout.matches("usable=-").count(), 3, "{finished}");
    f.assert_state([1, 1, 1, 2], ORDERS).await;
}

#[tokio::test]
async fn unclean_recovery_fails_if_a_broker_is_fenced_while_the_command_runs() {
    let mut f = Fixture::offline_with(&[
        ("broker.session.timeout.ms", "12000"),
        ("klamm.broker.connection.loss.grace.ms", "0"),
        ("klamm.broker.silence.timeout.ms", "0"),
    ])
    .await;
    f.cluster.pause_broker(BrokerId(3)).unwrap();
    // The command waits 15 s for broker 3, whose session expires in the meantime.
    let command = format!("{RECOVER} --yes --timeout 90s");
    f.expect(&command, 1, "fenced during this command").await;
    f.assert_state([-1; 4], ORDERS).await;
}

#[tokio::test]
async fn fenced_leader_that_still_serves_keeps_its_records() {
    let mut f = Fixture::with(&[&[1, 2]], &[("min.insync.replicas", "1")]).await;
    let (one, two) = (BrokerId(1), BrokerId(2));
    f.stop(2).await;
    f.produce(0..1, 10, Acks::All).await;
    f.cluster.isolate(one).unwrap();
    f.cluster.start_broker(two).await.unwrap();
    let command = format!("{RECOVER} --yes --bootstrap-server {}", f.address(2));
    let metadata = f.cluster.metadata();
    eventually("the fencing of broker 1", async || {
        (!metadata.of_broker(two)?.cluster().is_active(one)).then_some(())
    })
    .await;

    let finished = klamm(&f.expand(&command)).await;
    let is_reported = finished
        .to_string()
        .contains("connection to the controllers");
    assert!(finished.code == Some(1) && is_reported, "{finished}");
    let finished = klamm(&f.expand(&format!("{command} --to 2 --strict"))).await;
    let is_named = (finished.stderr).contains("that broker 1 has stopped: it is fenced, but still");
    assert!(finished.code == Some(1) && is_named, "{finished}");
    f.cluster.heal_all();
    f.wait(|cluster| cluster.partition("t", 0).unwrap().isr.len() == 2)
        .await;
    assert_eq!(f.partitions().await[0].leader, Some(one));
}

#[tokio::test]
async fn printed_command_accepts_an_unverified_stop() {
    let f = Fixture::offline().await;
    // An unregistered broker has no address at which to verify its stop.
    f.unregister_broker_1().await;
    let selection = format!("{RECOVER} --partition 0,3 --to 3 --remove-replica 1");
    let warning = "broker 1 may still acknowledge writes";
    let forecast = f.expect(&selection, 1, warning).await;
    assert!(forecast.contains("1  fenced"), "{forecast}");

    let mut printed = String::new();
    for flags in ["-y --strict", "-y"] {
        let refused = klamm(&f.line(&format!("{selection} {flags}"))).await;
        assert_eq!(refused.code, Some(1), "{refused}");
        f.assert_state([-1; 4], ORDERS).await;

        printed = refused.stderr.rsplit_once(" klamm ").unwrap().1.to_owned();
        assert!(printed.contains("--force-broker 1"), "{refused}");
    }
    let accepted = klamm(&format!("{} --output json", printed.trim())).await;
    assert_eq!(accepted.code, Some(0), "{accepted}");
    let report: Value = serde_json::from_str(&accepted.stdout).unwrap();
    let is_named = report["unverified"]
        .to_string()
        .contains("broker 1 has stopped");
    assert!(is_named && accepted.stderr.contains(warning), "{accepted}");
    f.wait(|it| [0, 3].map(|p| it.partition("t", p).unwrap().replicas.len()) == [2; 2])
        .await;
    f.assert_state([3, -1, -1, 3], &[&[2, 3], ORDERS[1], ORDERS[2], &[2, 3]])
        .await;
}

#[tokio::test]
async fn silent_leader_fails_a_recovery() {
    let properties = [
        ("broker.session.timeout.ms", "20000"),
        ("klamm.broker.connection.loss.grace.ms", "0"),
        ("klamm.broker.silence.timeout.ms", "0"),
    ];
    let mut f = Fixture::with(&[&[1, 2, 3], &[3, 2, 1]], &properties).await;
    f.cluster.pause_broker(BrokerId(3)).unwrap();
    let command = format!("{RECOVER} --yes");
    let unaffected = "recover --topic t --partition 0 --journal @other";
    tokio::join!(
        f.expect(&command, 1, "no working leader for t-1"),
        f.run(unaffected),
    );
    f.run(&format!("{command} --wait 1m")).await;
    f.cluster.resume_broker(BrokerId(3)).unwrap();
    f.wait(|cluster| cluster.partition("t", 1).unwrap().leader == Some(BrokerId(2)))
        .await;
}

#[tokio::test]
async fn unclean_recovery_fails_if_a_concurrent_election_picks_another_replica() {
    let f = Fixture::offline().await;
    let mut terminal = Terminal::start(&f.line(RECOVER), (140, 50));
    terminal.expect("Continue? [y/N] ").await;
    f.run("elect --election-type unclean --topic t --partition 0 --force-broker 2")
        .await;
    terminal.press(&format!("y{ENTER}")).await;
    let (status, text) = terminal.end().await;
    let is_reported = text.contains("broker 2 won instead of the planned replica");
    assert!(status.code() == Some(1) && is_reported, "{text}");
    f.assert_state([2, 3, 3, 2], ORDERS).await;
}

#[tokio::test]
async fn unclean_recovery_ignores_stale_metadata_that_shows_a_partition_as_offline() {
    let mut f = Fixture::offline().await;
    let controller = EmbeddedCluster::CONTROLLER;
    f.cluster.part(BrokerId(2), controller).unwrap();
    let through = async |broker, command: &str| {
        let server = f.address(broker);
        let line = format!("{command} --partition 2 --bootstrap-server {server}");
        klamm(&f.expand(&line)).await
    };
    let elected = through(
        3,
        "elect --election-type unclean --topic t --force-broker 2,3",
    )
    .await;
    assert_eq!(elected.code, Some(0), "{elected}");
    let finished = through(2, &format!("{RECOVER} --yes")).await;
    let result = (finished.code, finished.stdout.as_str());
    let expected = (Some(0), "no selected partition is offline\n");
    assert_eq!(result, expected, "{finished}");
}

#[tokio::test]
async fn unclean_recovery_changes_nothing_without_topic_read_or_cluster_alter_acl() {
    let f = Fixture::offline().await;
    let command = format!("{RECOVER} --partition 0 --yes");
    f.deny(ResourceType::Topic, "t", Operation::Read).await;
    let denied = "broker 2 cannot be read: TOPIC_AUTHORIZATION_FAILED";
    f.expect(&command, 1, denied).await;
    let elect = "elect --election-type unclean --topic t --partition 0 --dry-run";
    f.expect(elect, 0, "UNREAD_LOG").await;
    let grant = "--operation Read --topic t\n";
    f.expect(&elect.replace(" --dry-run", ""), 1, grant).await;
    f.expect(&command, 1, grant).await;
    f.assert_state([-1; 4], ORDERS).await;

    let f = Fixture::offline().await;
    f.deny(ResourceType::Cluster, "kafka-cluster", Operation::Alter)
        .await;
    f.expect(&command, 1, "ALTER on the cluster").await;
    f.assert_state([-1; 4], ORDERS).await;
    assert!(!Path::new(&f.expand("@journal")).exists());
}

#[tokio::test]
async fn unclean_recovery_reports_committed_offsets_beyond_the_new_log_end_offset() {
    let f = Fixture::offline().await;
    f.create("__consumer_offsets", &[&[2, 3]]).await;
    f.commit(2, &[(0, 25), (2, 10)]).await;
    let report = f
        .run(&format!("{RECOVER} --yes --to 2 --output json"))
        .await;
    let report: Value = serde_json::from_str(&report).unwrap();
    let groups = |index: usize| &report["partitions"][index]["groups_beyond_end"];
    let billing = json!([{"group": "billing", "committed_offset": 25}]);
    assert_eq!((groups(0), groups(2)), (&billing, &json!([])));
    assert_eq!(report["partitions"][0]["replicas"][1]["discards"], 20);
    f.assert_state([2; 4], ORDERS).await;
}

#[tokio::test]
async fn recovery_reports_committed_offsets_as_unverified_without_group_describe_acl() {
    let f = Fixture::offline().await;
    f.create("__consumer_offsets", &[&[2, 3]]).await;
    f.commit(2, &[(0, 35)]).await;
    f.deny(ResourceType::Group, "billing", Operation::Describe)
        .await;
    let command = format!("{RECOVER} --yes --partition 0 --output json");
    let report: Value = serde_json::from_str(&f.run(&command).await).unwrap();
    assert_eq!(report["partitions"][0]["usable"], Value::Null);
    let gap = "the offsets of 1 of the consumer groups: this user lacks DESCRIBE on them";
    assert_eq!(report["unverified"], json!([gap]));
}

#[tokio::test]
async fn recovery_does_not_advise_lowering_min_isr_while_other_partitions_are_still_offline() {
    let orders: &[&[i32]] = &[&[1, 2, 3], &[1, 2, 3]];
    let mut f = Fixture::with(orders, &[("min.insync.replicas", "2")]).await;
    f.stop_all_and_restart_broker_2().await;
    for (flags, is_advised) in [
        ("--dry-run", false),
        ("--yes --partition 0", false),
        ("--yes", true),
    ] {
        let command = format!("{RECOVER} {flags}");
        let status = i32::from(flags != "--dry-run");
        let report = f.expect(&command, status, "below min ISR 2").await;
        assert_eq!(report.contains("kafka-configs.sh"), is_advised, "{report}");
        let names_both = report.contains("broker 1 and broker 3 is unknown");
        assert!(names_both, "every unread replica must be named: {report}");
    }
}

#[tokio::test]
async fn recovery_of_transaction_state_reports_hanging_transactions_as_unverified() {
    let mut f = Fixture::with(&[&[1, 2, 3]], &[("min.insync.replicas", "1")]).await;
    f.create("__transaction_state", &[&[1, 2, 3]]).await;
    f.stop_all_and_restart_broker_2().await;
    let command = "recover --journal @journal --output plain";
    f.expect(&format!("{command} --topic t --dry-run"), 0, "usable=true")
        .await;
    for (flags, status) in [("", 1), ("--yes", 0)] {
        let command = format!("{command} --topic __transaction_state {flags}");
        let report = f.expect(&command, status, "find-hanging").await;
        assert!(report.contains("usable=-"), "{report}");
    }
}

#[tokio::test]
async fn recovery_advises_an_empty_disk_only_after_other_partitions_are_back() {
    let mut f = Fixture::new(&[&[3]]).await;
    f.stop(3).await;
    let report = f.run(&format!("{RECOVER} --dry-run")).await;
    let report = Vec::from_iter(report.split_whitespace()).join(" ");
    let steps = [
        "all other offline partitions",
        "empty disk",
        "groups to offset 0",
        "--topic t --partition 0",
    ];
    let positions = steps.map(|step| report.find(step));
    assert!(positions[0].is_some() && positions.is_sorted(), "{report}");
}

#[tokio::test]
async fn recovery_removes_an_unregistered_replica_only_with_the_remove_replica_flag() {
    let f = Fixture::offline().await;
    f.unregister_broker_1().await;
    let command = format!("{RECOVER} --yes --force-broker 1");
    f.expect(&command, 1, "--remove-replica").await;
    f.assert_state([-1, -1, 3, 2], ORDERS).await;
    assert!(!Path::new(&f.expand("@journal")).exists());

    let command = format!("{command} --remove-replica 1");
    f.expect(&command, 0, "lowers the replication factor").await;
    f.wait(|cluster| (0..2).all(|p| cluster.partition("t", p).unwrap().replicas.len() == 2))
        .await;
    f.assert_state([3, 3, 3, 2], &[&[2, 3], &[2, 3], ORDERS[2], ORDERS[3]])
        .await;
}

/// Recovers `t-0` and `__consumer_offsets` from their only surviving replicas, and returns the
/// commands that the report has for `t-0`.
async fn commands_after_recovery(min_isr: &str) -> String {
    let verification = ("transaction.partition.verification.enable", "false");
    let mut f = Fixture::with(
        &[&[1, 2, 3]],
        &[verification, ("min.insync.replicas", min_isr)],
    )
    .await;
    f.create("__consumer_offsets", &[&[1, 2, 3]]).await;
    f.produce(0..1, 10, Acks::All).await;
    f.begin_transaction(1).await;
    f.commit(1, &[(0, 25)]).await;
    f.stop_all_and_restart_broker_2().await;

    let command = "recover --journal @journal --strict --yes --output json";
    let report = f.expect(command, i32::from(min_isr != "1"), "").await;
    let report: Value = serde_json::from_str(&report).unwrap();
    let partition = &report["partitions"][1];
    assert_eq!(partition["usable"], false);
    let flags = format!(" --bootstrap-server {}", f.cluster.bootstrap_servers());
    let commands = partition["commands"].as_array().unwrap().iter();
    let commands = commands.chain(
        partition["restore_commands"]
            .as_array()
            .into_iter()
            .flatten(),
    );
    let commands = commands.map(|it| it.as_str().unwrap().replace(&flags, "") + "\n");
    commands.collect()
}

#[tokio::test]
async fn unclean_recovery_prints_commands_to_abort_transactions_and_reset_group_offsets() {
    let (one, two) = tokio::join!(commands_after_recovery("1"), commands_after_recovery("2"));
    expect![[r#"
        kafka-transactions.sh find-hanging --topic t --partition 0 --max-transaction-timeout 0
        kafka-transactions.sh abort --topic t --partition 0 --start-offset 10
        kafka-consumer-groups.sh --group billing --topic t:0 --reset-offsets --to-offset 11 --execute
    "#]].assert_eq(&one);
    // Below its min ISR, `__consumer_offsets` hides the latest offsets.
    expect![[r#"
        kafka-configs.sh --alter --topic t --add-config min.insync.replicas=1
        kafka-transactions.sh find-hanging --topic t --partition 0 --max-transaction-timeout 0
        kafka-transactions.sh abort --topic t --partition 0 --start-offset 10
        kafka-consumer-groups.sh --describe --all-groups
        kafka-configs.sh --alter --topic t --delete-config min.insync.replicas
    "#]]
    .assert_eq(&two);
}

#[tokio::test]
async fn advice_restores_the_topics_own_min_isr() {
    let mut f = Fixture::with(&[&[1, 2, 3]], &[("min.insync.replicas", "1")]).await;
    f.set_config(
        klamm_client::ConfigResource::topic("t"),
        "min.insync.replicas",
        "2",
    )
    .await;
    f.stop_all_and_restart_broker_2().await;
    let restore = "--topic t --add-config min.insync.replicas=2";
    f.expect("recover --journal @journal --yes", 1, restore)
        .await;
}

#[tokio::test]
async fn strict_recovery_aborts_if_describe_configs_is_denied_after_confirmation() {
    let f = Fixture::offline().await;
    let mut terminal = Terminal::start(&f.line(&format!("{RECOVER} --strict")), (80, 50));
    terminal.expect("Continue? [y/N] ").await;
    f.deny(
        ResourceType::Cluster,
        "kafka-cluster",
        Operation::DescribeConfigs,
    )
    .await;
    terminal.press(&format!("y{ENTER}")).await;
    let (status, text) = terminal.end().await;
    assert!(
        status.code() == Some(1) && text.contains("not verified"),
        "{text}"
    );
    f.assert_state([-1; 4], ORDERS).await;
}

#[tokio::test]
async fn unclean_recovery_waits_for_a_dead_leader_that_is_not_fenced_yet() {
    let properties = [
        ("klamm.broker.connection.loss.grace.ms", "0"),
        ("broker.session.timeout.ms", "6000"),
    ];
    let mut f = Fixture::with(&[&[1]], &properties).await;
    f.cluster.kill_broker(BrokerId(1)).await.unwrap();
    let command = format!("{RECOVER} --yes --wait 2m --timeout 4s");
    let child = f.start_until(&command, "waiting for replicas").await;
    f.cluster.start_broker(BrokerId(1)).await.unwrap();
    assert_eq!(finish(child).await.code, Some(0));
}
