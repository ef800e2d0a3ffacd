//! Each command against each kind of evidence.

use serde_json::{Value, json};

use super::*;

const CHECK: &str = "check --stop 1";
const REASSIGN: &str = "reassignments --execute @file --journal @p";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Evidence {
    ShorterDefault,
    Gap,
    /// A gap in a topic with the cleanup policy `compact,delete`.
    CompactedGap,
}

impl Case {
    fn plan_reassignment(&self, replicas: &[i32]) {
        let file = json!({"partitions": [{"topic": "t", "partition": 0, "replicas": replicas}]});
        fs::write(self.f.expand("@file"), file.to_string()).unwrap();
    }

    /// Starts a reassignment to the dead broker 3, whose cancellation would prefer broker 2.
    async fn start_stuck_reassignment(&mut self) {
        self.f.kill(3).await;
        let change = [(TopicPartition::new("t", 0), Some(ids(&[3, 2])))].into();
        let admin = &self.f.admin;
        let started = admin.alter_partition_reassignments(&change, Default::default());
        started.await.unwrap();
        self.f
            .wait(|it| it.partition("t", 0).unwrap().replicas == ids(&[3, 2, 1]))
            .await;
    }

    /// Requires that the command warns and succeeds, and that records are lost.
    async fn lose(&mut self, flags: &str, text: &str) {
        let finished = self.run(flags, 0, text).await;

        // An expected key accepts the loss.
        let last = finished.stdout.lines().last().unwrap();
        let is_named = last.contains("; warning: ") && last.contains("broker 2");
        assert_eq!(is_named, !text.is_empty(), "{finished}");

        if self.command == CHECK {
            assert_eq!(
                finished.stdout.contains("safe to stop"),
                !is_named,
                "{finished}"
            );
            self.f.stop_node(BrokerId(1)).await;
        }
        assert!(self.records().await < RECORDS, "{finished}");
    }
}

async fn apply_row(evidence: Evidence, command: &'static str) {
    let mut case = Case::new(command, true).await;
    case.plan_reassignment(&[2, 3]);
    if evidence != Evidence::ShorterDefault {
        case.set_retention(7).await;
    }
    if evidence == Evidence::CompactedGap {
        let topic = || ConfigResource::topic("t");
        let f = &case.f;
        f.set_config(topic(), "min.compaction.lag.ms", "604800000")
            .await;
        f.set_config(topic(), "cleanup.policy", "compact,delete")
            .await;
    }

    let (text, accepting) = match evidence {
        Evidence::ShorterDefault => (SHORTER, (EXPECT, "")),
        Evidence::Gap | Evidence::CompactedGap => (GAP, (FORCE, GAP)),
    };
    if COMMANDS.contains(&command) {
        case.keep("--dry-run", 0, text).await;
    }

    // A balance has a choice, and keeps the complete leaders.
    if command.starts_with("balance") {
        case.keep(FORCE, 0, text).await;
        if text == SHORTER {
            case.lose(accepting.0, accepting.1).await;
        }
        return;
    }

    let finished = case.keep("", 1, text).await;
    let output = finished.to_string();
    let has_demoted = output.contains("has put broker 2 last") && output.contains("klamm restore");
    assert!(
        has_demoted || output.contains("# 1. drain broker 2"),
        "{output}"
    );
    assert!(output.contains("klamm check --gaps 2"), "{output}");
    case.lose(accepting.0, accepting.1).await;
}

async fn apply_to_all_commands(evidence: Evidence) {
    for command in COMMANDS.into_iter().chain([REASSIGN, CHECK]) {
        Box::pin(apply_row(evidence, command)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn shorter_default_refuses_unless_it_is_expected() {
    apply_to_all_commands(Evidence::ShorterDefault).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gap_refuses_unless_the_broker_is_forced() {
    apply_to_all_commands(Evidence::Gap).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gap_in_a_compacted_topic_refuses_too() {
    apply_to_all_commands(Evidence::CompactedGap).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_chooses_the_complete_replica() {
    let mut case = Case::new("drain 1", true).await;
    case.set_retention(7).await;
    case.f.reassign(0, &[1, 2, 3]).await;

    // The other partition has no complete follower.
    case.keep("", 1, "1 partition skipped").await;
    let partitions = case.f.partitions().await;
    assert_eq!(partitions[0].replicas, ids(&[3, 1, 2]));
    assert_eq!(partitions[1].replicas, ids(&[1, 2]));
}

#[tokio::test(flavor = "multi_thread")]
async fn scheduled_election_skips_a_gap_with_a_warning() {
    let mut case = Case::new("elect --all --skip-unavailable", true).await;
    case.set_retention(7).await;

    let finished = case.keep("", 0, "2 skipped").await;
    assert!(finished.stderr.contains(GAP), "{finished}");
}

#[tokio::test(flavor = "multi_thread")]
async fn check_lists_the_gaps_once_the_broker_is_corrected() {
    let mut case = Case::new("check --gaps", true).await;
    case.keep("", 1, "its settings must be corrected first")
        .await;

    case.set_retention(7).await;
    let directory = case.f.expand("@broker-2/t-1");
    case.keep("", 1, &directory).await;
    case.keep("1 3", 0, "no log start shows a gap").await;
    case.keep("--exclude-topic t", 0, "").await;

    let finished = case.keep("2 --output json", 1, "").await;
    let report: Value = finished.stdout.parse().unwrap();
    let second = &report["gaps"][1];
    assert_eq!(second["directory"], directory, "{finished}");
    assert_eq!([&second["first_offset"], &second["log_start"]], [0, 1]);

    case.recopy().await;
    case.keep("", 0, "no log start shows a gap").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn later_start_without_timestamps_is_listed_and_only_noted() {
    let mut case = Case::new("check --gaps --topic untimed", true).await;
    case.f.create("untimed", &[&[1, 2]]).await;
    let producer = Producer::connect(case.f.config.clone(), Default::default())
        .await
        .unwrap();
    let record = ProducerRecord::new("untimed").partition(0).value("x");
    let delivery = producer.send(record.timestamp(-1)).await;
    delivery.unwrap().await.unwrap();

    let broker = ConfigResource::broker(BrokerId(2));
    case.f.set_config(broker, "log.retention.ms", "1").await;
    eventually("the deletion", async || {
        case.offset_in("untimed", 2, 0, LogStart).await == Some(1)
    })
    .await;
    case.set_retention(7).await;

    let directory = case.f.expand("@broker-2/untimed-0");
    let listed = case.run("", 0, "cannot judge 1 replica").await;
    assert!(listed.stdout.contains(&directory), "{listed}");
    let row = "broker=2 topic=untimed partition=0 unjudged=no_timestamps";
    case.run("--output plain", 0, row).await;
    let listed = case.run("--output json", 0, "").await;
    let report: Value = listed.stdout.parse().unwrap();
    assert_eq!(report["unjudged"][0]["directory"], directory);

    let note = "note: not verified: that broker 2 has all retained records of untimed-0";
    let file = r#"{"partitions":[{"topic":"untimed","partition":0,"replicas":[2,3]}]}"#;
    fs::write(case.f.expand("@file"), file).unwrap();
    case.command = "reassignments --execute @file --journal @journal";
    case.run("--dry-run", 0, note).await;

    case.command = "transfer --topic untimed --partition 0 --to 2 --plan @p --strict";
    case.run("", 0, note).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deletion_by_size_leaves_a_gap() {
    let mut case = Case::new(CHECK, true).await;
    case.set_retention(7).await;
    let topic = ConfigResource::topic("t");
    case.f
        .set_config(topic.clone(), "segment.ms", "604800000")
        .await;
    case.f.set_config(topic, "segment.bytes", "1048576").await;

    // Two records fill a segment, and the timestamps show no boundary.
    let producer = Producer::connect(case.f.config.clone(), Default::default())
        .await
        .unwrap();
    for _ in 0..6 {
        let record = ProducerRecord::new("t").partition(0);
        let delivery = producer.send(record.value(vec![0; 450_000])).await;
        delivery.unwrap().await.unwrap();
    }

    let broker = ConfigResource::broker(BrokerId(2));
    let limit = "log.retention.bytes";
    case.f.set_config(broker.clone(), limit, "1").await;
    eventually("the deletion", async || {
        case.offset(2, 0, LogStart).await == Some(6)
    })
    .await;
    case.f.set_config(broker, limit, "-1").await;

    case.f.reassign(0, &[2, 1]).await;
    for command in [CHECK, "elect --all", "drain 1 --plan @p"] {
        case.command = command;
        case.run("", 1, GAP).await;
        assert_eq!(case.records().await, RECORDS + 6);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn expected_key_accepts_no_gap_in_a_roll() {
    let mut case = Case::new(
        "roll --plan @p --settle 0s --expect log.retention.ms",
        false,
    )
    .await;
    case.f.reassign(0, &[2, 1]).await;
    case.keep("--before 2", 0, "").await;
    case.set_retention(7).await;
    case.f.stop_node(BrokerId(2)).await;
    case.f.start_node(BrokerId(2)).await;

    case.keep("--after 2", 0, GAP).await;
    assert_eq!(case.f.counts().await, [2, 0, 0]);

    case.recopy().await;
    case.command = "restore @p";
    case.keep("", 0, "").await;
    assert_eq!(case.f.counts().await, [1, 1, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn reassignment_does_not_remove_the_last_complete_replica() {
    let mut case = Case::new(REASSIGN, true).await;
    case.set_retention(7).await;
    for (replicas, status, text) in [
        (&[1, 2, 3][..], 0, ""),
        (&[1, 2], 1, GAP),
        (&[2], 1, GAP),
        (&[2, 3], 1, GAP),
        (&[3, 2], 1, GAP),
        (&[3, 1], 0, ""),
    ] {
        case.plan_reassignment(replicas);
        case.keep("", status, text).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn advice_of_check_keeps_the_records() {
    let mut case = Case::new("elect", false).await;
    let report = case.f.run("check").await;
    let printed: Vec<_> = report
        .lines()
        .filter_map(|line| line.strip_prefix("       klamm "))
        .collect();
    let follow = async |verb: &str, status| {
        let line = printed.iter().find(|line| line.starts_with(verb));
        let finished = klamm(line.expect(&report)).await;
        assert_eq!(finished.code, Some(status), "{report}\n{finished}");
    };

    follow("drain 2", 0).await;
    case.set_retention(7).await;
    follow("check --gaps 2", 1).await;
    follow("restore 2", 1).await;
    follow("check --stop 2", 0).await;
    case.recopy().await;
    follow("restore 2", 0).await;
    assert_eq!(
        (case.f.counts().await, case.records().await),
        ([0, 2, 0], RECORDS)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn json_names_the_loss_of_a_forced_gap() {
    for (command, key) in [
        (CHECK, "successors"),
        ("elect --all", "admissions"),
        ("drain 1 --plan @p", "admissions"),
        (PLAIN_ROLL, "admissions"),
        (REASSIGN, "admissions"),
    ] {
        let mut case = Case::new(command, true).await;
        case.plan_reassignment(&[2, 3]);
        case.set_retention(7).await;

        let finished = case.run(&format!("{FORCE} --output json"), 0, GAP).await;
        let report: Value = finished.stdout.parse().unwrap();
        assert_eq!(report[key][0]["may_lose_records"], true, "{finished}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn advice_for_two_brokers_with_gaps_ends_without_a_loss() {
    let mut case = Case::new("drain 1 --plan @p", false).await;
    case.set_retention(7).await;

    // Broker 2 leads `u-0`, and its first successor lacks a record.
    case.f.create("u", &[&[2, 3, 1]]).await;
    let config = case.f.config.clone();
    let producer = Producer::connect(config, Default::default()).await.unwrap();
    let timestamp = jiff::Timestamp::now().as_millisecond() - 2 * DAY_MS;
    let record = ProducerRecord::new("u").value("x").timestamp(timestamp);
    producer.send(record).await.unwrap().await.unwrap();

    let third = || ConfigResource::broker(BrokerId(3));
    let key = "log.retention.ms";
    case.f.set_config(third(), key, "86400000").await;
    eventually("the deletion", async || {
        case.offset_in("u", 3, 0, LogStart).await == Some(1)
    })
    .await;
    case.f.set_config(third(), key, "604800000").await;

    // The correction of one broker also raises a retention, but is no reason to delete records.
    let condition = "raised it for the topic or the whole cluster";
    let refusal = case.keep("", 1, condition).await.stderr;
    // The drain has put the incomplete replica of `u-0` last, so no step elects it.
    for (verb, status) in [("drain 2", 0), ("check --gaps 2", 1), ("check --stop 2", 0)] {
        let mut printed = refusal
            .lines()
            .filter_map(|line| line.trim().strip_prefix("klamm "));
        let line = printed.find(|line| line.starts_with(verb)).unwrap();
        let finished = klamm(line).await;
        assert_eq!(finished.code, Some(status), "{line}\n{finished}");
    }
    assert_eq!(case.offset_in("u", 1, 0, LogStart).await, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn files_of_0_8_still_refuse() {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../plan/tests/plan/5c676f6c");
    let mut case = Case::new("elect", true).await;
    case.set_retention(7).await;
    case.plan_reassignment(&[2, 3]);

    for (name, command, text) in [
        ("elect-refused.json", "elect --all --plan @p", GAP),
        ("reassignment-journal.json", REASSIGN, GAP),
        ("roll-refused.json", PLAIN_ROLL, GAP),
        (
            "roll-shortened.json",
            "restore @p",
            "electing it may delete records",
        ),
    ] {
        let mut file: Value = fs::read_to_string(fixtures.join(name))
            .unwrap()
            .parse()
            .unwrap();
        file["cluster_id"] = usable_cluster(&case.f.admin).await.id.into();
        file.as_object_mut().unwrap().remove("checksum");
        fs::write(case.f.expand("@p"), file.to_string()).unwrap();

        case.command = command;
        case.keep("", 1, text).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn file_of_another_command_is_named() {
    let mut case = Case::new("elect", true).await;
    case.plan_reassignment(&[2, 3]);

    // Each command records a compaction in its file.
    let broker = ConfigResource::broker(BrokerId(2));
    case.f
        .set_config(broker, "log.cleanup.policy", "compact")
        .await;
    let kinds = [
        ("elect --all --plan @p", "it is the plan of an election"),
        (PLAIN_ROLL, "it is the plan of a roll"),
        (REASSIGN, "it is the journal of a reassignment"),
    ];
    for (writer, name) in kinds {
        case.command = writer;
        case.keep("", 1, "its log.cleanup.policy").await;
        for (reader, _) in kinds.into_iter().filter(|&(reader, _)| reader != writer) {
            case.command = reader;
            let finished = case.keep("", 2, name).await;
            assert!(!finished.stderr.contains("damaged"), "{finished}");
        }
        fs::remove_file(case.f.expand("@p")).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cancellation_elects_no_incomplete_replica() {
    let mut case = Case::with_brokers(4, "reassignments --cancel --all", true).await;
    case.set_retention(7).await;
    case.f.kill(4).await;
    let change = [(TopicPartition::new("t", 0), Some(ids(&[3, 4, 2])))].into();
    let admin = &case.f.admin;
    let started = admin.alter_partition_reassignments(&change, Default::default());
    started.await.unwrap();
    case.f
        .wait(|it| it.partition("t", 0).unwrap().isr.len() == 3)
        .await;
    case.f.kill(1).await;

    case.run("", 1, "broker 2 would become the leader").await;
    assert_eq!(case.f.partitions().await[0].leader, Some(BrokerId(3)));
}

async fn stuck_reassignment() -> Case {
    let mut case = Case::new("reassignments --cancel --all", true).await;
    case.start_stuck_reassignment().await;
    case
}

#[tokio::test(flavor = "multi_thread")]
async fn cancellation_needs_the_override_for_a_short_retention_or_a_gap() {
    for (days, cause, flag) in [(1, SHORTER, EXPECT), (7, GAP, FORCE)] {
        let mut case = stuck_reassignment().await;
        case.set_retention(days).await;

        let refused = case.keep("", 1, cause).await;
        assert!(refused.to_string().contains(flag), "{refused}");
        assert_eq!(case.f.partitions().await[0].replicas, ids(&[3, 2, 1]));

        case.run(flag, 0, "cancelled 1 of 1").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cancellation_makes_no_incomplete_replica_the_preferred_leader() {
    let mut case = stuck_reassignment().await;
    case.set_retention(7).await;

    case.keep("", 1, "klamm check --gaps").await;
    assert_eq!(case.f.partitions().await[0].replicas, ids(&[3, 2, 1]));

    case.f.stop_node(BrokerId(2)).await;
    fs::remove_dir_all(case.f.expand("@broker-2/t-0")).unwrap();
    case.f.start_node(BrokerId(2)).await;
    case.f
        .wait(|it| it.partition("t", 0).unwrap().isr.len() == 2)
        .await;
    case.keep("", 0, "cancelled 1 of 1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn back_out_returns_no_partition_to_an_incomplete_replica() {
    let mut case = Case::new(REASSIGN, true).await;
    case.set_retention(7).await;
    case.f.reassign(0, &[2, 1]).await;
    case.plan_reassignment(&[3, 1]);

    // The run ends during the copy, and a trial then seems to have been interrupted.
    case.f.cluster.part(BrokerId(1), BrokerId(3)).unwrap();
    case.run("--wait 1ms", 1, "still running").await;
    case.f.cluster.heal_all();
    case.f.run("reassignments --wait 2m").await;
    case.f
        .run("transfer --topic t --partition 0 --to 3 --plan @e -y")
        .await;

    case.command = "reassignments --cancel --all --journal @p";
    case.keep("", 0, GAP).await;
    let partitions = case.f.partitions().await;
    assert_eq!(partitions[0].replicas, ids(&[1, 2]));
    assert_eq!(partitions[0].leader, Some(BrokerId(1)));
}

/// Broker 2 is drained, and only its default file still shows that it may have compacted its logs.
async fn with_recorded_compaction(command: &'static str) -> Case {
    let mut case = Case::new(command, true).await;
    case.set_retention(7).await;
    case.recopy().await;

    let broker = || ConfigResource::broker(BrokerId(2));
    let f = &case.f;
    f.run("drain 2").await;
    f.set_config(broker(), "log.cleanup.policy", "compact")
        .await;
    f.expect("restore 2", 1, "its log.cleanup.policy").await;
    f.set_config(broker(), "log.cleanup.policy", "delete").await;
    case
}

#[tokio::test(flavor = "multi_thread")]
async fn cancellation_reads_the_default_files() {
    let mut case = with_recorded_compaction("reassignments --cancel --all").await;
    case.start_stuck_reassignment().await;

    case.keep("", 1, "broker 2 would become the leader").await;
    assert_eq!(case.f.partitions().await[0].replicas, ids(&[3, 2, 1]));
}

#[tokio::test(flavor = "multi_thread")]
async fn roll_confirms_a_copy_in_the_default_files() {
    let mut case = with_recorded_compaction("roll 3 --plan @p --restart @hook --settle 0s").await;

    let finished = case.keep("--recopied 2", 0, "").await;
    assert!(!finished.stderr.contains("has no effect"), "{finished}");
    case.f.run("restore 2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn list_of_gaps_prints_the_drain_only_for_a_preferred_replica() {
    let mut case = Case::new("check --gaps", true).await;
    case.set_retention(7).await;
    let listed = case.keep("", 1, "t-0").await;
    assert!(!listed.stderr.contains("klamm drain"), "{listed}");

    case.f.reassign(0, &[2, 1]).await;
    case.keep("", 1, "klamm drain 2 ").await;
}
