//! Each command against each kind of evidence.

use serde_json::{Value, json};

use super::*;

const CHECK: &str = "check --stop 1";
const REASSIGN: &str = "reassignments --execute @file --journal @p";
const NARROW: &str = "up to 2 days old, that it lacks in t-0";
const WIDE: &str = "(t-0, t-1): it lacks 2 records, up to 2 days";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Evidence {
    ShorterDefault,
    WideGap,
    NarrowGap,
    /// A narrow gap, after the same command has refused the shorter default.
    RecordedRefusal,
}

impl Case {
    fn plan_reassignment(&self, replicas: &[i32]) {
        let file = json!({"partitions": [{"topic": "t", "partition": 0, "replicas": replicas}]});
        fs::write(self.f.expand("@file"), file.to_string()).unwrap();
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
    if evidence == Evidence::RecordedRefusal {
        case.keep("", 1, SHORTER).await;
    }
    if evidence != Evidence::ShorterDefault {
        case.set_retention(7).await;
    }
    if let Evidence::NarrowGap | Evidence::RecordedRefusal = evidence {
        case.lengthen_segments().await;
    }

    let (warning, refusal) = match evidence {
        Evidence::ShorterDefault => (SHORTER, Some(SHORTER)),
        Evidence::WideGap | Evidence::RecordedRefusal => {
            ("broker 2 has deleted records", Some(WIDE))
        }
        Evidence::NarrowGap => (NARROW, None),
    };
    if COMMANDS.contains(&command) {
        case.keep("--dry-run", 0, warning).await;
    }
    let Some(refusal) = refusal else {
        return case.lose("--strict", warning).await;
    };

    let finished = case.keep("", 1, refusal).await;
    assert!(
        finished.to_string().contains("# 1. drain broker 2"),
        "{finished}"
    );
    match evidence {
        Evidence::ShorterDefault => case.lose(EXPECT, "").await,
        _ => case.lose(FORCE, warning).await,
    }
}

async fn apply_to_all_commands(evidence: Evidence) {
    for command in COMMANDS.into_iter().chain([REASSIGN]) {
        Box::pin(apply_row(evidence, command)).await;
    }

    // A check has no file.
    if evidence != Evidence::RecordedRefusal {
        Box::pin(apply_row(evidence, CHECK)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn shorter_default_refuses_unless_it_is_expected() {
    apply_to_all_commands(Evidence::ShorterDefault).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wide_gap_refuses_unless_the_broker_is_forced() {
    apply_to_all_commands(Evidence::WideGap).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn narrow_gap_only_warns() {
    apply_to_all_commands(Evidence::NarrowGap).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn narrow_gap_after_a_refusal_refuses_unless_the_broker_is_forced() {
    apply_to_all_commands(Evidence::RecordedRefusal).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_segments_of_a_bulk_load_are_a_wide_gap() {
    let mut case = Case::new(CHECK, true).await;
    case.set_retention(7).await;
    case.lengthen_segments().await;
    let topic = ConfigResource::topic("t");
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
        case.run("", 1, INCOMPLETE).await;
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

    let refusal = case.keep("--after 2", 1, WIDE).await;
    assert!(!refusal.stderr.contains("klamm drain"), "{refusal}");
    case.recopy().await;
    case.keep("--after 2", 0, "").await;
    assert_eq!(case.f.counts().await, [1, 1, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn reassignment_removes_no_complete_replica_beside_an_incomplete_one() {
    let mut case = Case::new(REASSIGN, true).await;
    case.set_retention(7).await;
    for (replicas, status, text) in [
        (&[1, 2, 3][..], 0, ""),
        (&[1, 2], 1, WIDE),
        (&[1, 3], 0, ""),
    ] {
        case.plan_reassignment(replicas);
        case.keep("", status, text).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn advice_of_check_keeps_the_records_of_a_narrow_gap() {
    let mut case = Case::new("elect", false).await;
    case.lengthen_segments().await;
    let report = case
        .f
        .run("check")
        .await
        .replace("drain-2.json", &case.f.expand("@p"));
    let printed: Vec<_> = report
        .lines()
        .filter_map(|line| line.strip_prefix("       klamm "))
        .collect();
    let follow = async |step: usize, status| {
        let finished = klamm(printed[step]).await;
        assert_eq!(finished.code, Some(status), "{report}\n{finished}");
    };

    follow(0, 0).await;
    follow(1, 0).await;
    case.set_retention(7).await;
    follow(2, 0).await;
    follow(3, 1).await;
    case.recopy().await;
    follow(3, 0).await;
    assert_eq!(
        (case.f.counts().await, case.records().await),
        ([0, 2, 0], RECORDS)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn advice_of_check_lists_the_replicas_that_a_broker_only_follows() {
    // Broker 2 leads only a topic with its own retention.
    let mut case = Case::new(CHECK, true).await;
    case.lengthen_segments().await;
    let other = ConfigResource::topic("other");
    case.f.set_config(other, "retention.ms", "-1").await;

    let report = case.f.run("check").await;
    let report = report.replace("drain-2.json", &case.f.expand("@p"));
    let mut printed = report
        .lines()
        .filter_map(|line| line.trim().strip_prefix("klamm "));
    let mut follow = async || {
        let finished = klamm(printed.next().unwrap()).await;
        assert_eq!(finished.code, Some(0), "{report}\n{finished}");
        finished.stderr
    };

    follow().await;
    assert!(follow().await.contains(SHORTER));
    // The record must not silence the warning while the setting still differs.
    let dry_run = "restore @p --dry-run";
    case.f.expect(dry_run, 0, SHORTER).await;
    case.set_retention(7).await;
    let listing = follow().await;
    assert!(
        listing.contains("incomplete on broker 2: t-0 t-1"),
        "{listing}"
    );
    assert!(listing.contains("if 'klamm check --stop 2"));

    case.recopy().await;
    assert!(!follow().await.contains("incomplete"));
    assert!(!case.has_refusal());
    case.keep("", 0, "safe to stop 1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn advice_without_a_drain_lists_the_followed_replicas() {
    let mut case = Case::new("check", false).await;
    let list = "unless the topic sets its own value: other-0 t-0 t-1";
    case.keep("", 0, list).await;
    case.keep("--stop 1", 1, list).await;

    // A long list is not cut, but replaced by the command that prints it.
    case.f.create("wide", &[&[1, 2][..]; 20]).await;
    let report = case.f.run("check").await;
    let mut printed = report.lines().map(str::trim);
    let command = printed.find_map(|line| line.strip_prefix("klamm leaders"));
    let listing = klamm(&format!("leaders{}", command.expect(&report))).await;
    assert!(listing.stdout.contains("wide-19"), "{listing}");
}

#[tokio::test(flavor = "multi_thread")]
async fn json_names_the_loss_of_a_narrow_gap() {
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
        case.lengthen_segments().await;

        let finished = case.run("--strict --output json", 0, NARROW).await;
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
    let condition = "raised a retention for the topic or the whole cluster";
    let refusal = case.keep("", 1, condition).await.stderr;
    assert!(refusal.contains("add --exclude-broker ID"), "{refusal}");
    let refusal = refusal.replace("drain-2.json", &case.f.expand("@drain"));
    for (verb, flags, status) in [
        ("check --stop 2", "", 1),
        ("drain 2", "", 1),
        ("drain 2", " --exclude-broker 3", 0),
        ("check --stop 2", "", 0),
    ] {
        let mut printed = refusal
            .lines()
            .filter_map(|line| line.trim().strip_prefix("klamm "));
        let line = printed.find(|line| line.starts_with(verb)).unwrap();
        let finished = klamm(&format!("{line}{flags}")).await;
        assert_eq!(finished.code, Some(status), "{line}{flags}\n{finished}");
    }
    assert_eq!(case.offset_in("u", 1, 0, LogStart).await, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn files_of_0_8_still_refuse() {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../plan/tests/plan/5c676f6c");
    let mut case = Case::new("elect", true).await;
    case.set_retention(7).await;
    case.lengthen_segments().await;
    case.plan_reassignment(&[2, 3]);

    for (name, command, text) in [
        ("elect-refused.json", "elect --all --plan @p", WIDE),
        ("reassignment-journal.json", REASSIGN, WIDE),
        ("roll-refused.json", PLAIN_ROLL, WIDE),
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
    let kinds = [
        ("elect --all --plan @p", "it is the plan of an election"),
        (PLAIN_ROLL, "it is the plan of a roll"),
        (REASSIGN, "it is the journal of a reassignment"),
    ];
    for (writer, name) in kinds {
        case.command = writer;
        case.keep("", 1, SHORTER).await;
        for (reader, _) in kinds.into_iter().filter(|&(reader, _)| reader != writer) {
            case.command = reader;
            let finished = case.keep("", 2, name).await;
            assert!(!finished.stderr.contains("damaged"), "{finished}");
        }
        fs::remove_file(case.f.expand("@p")).unwrap();
    }
}
