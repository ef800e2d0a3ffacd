//! Rolls that change the brokers' settings.

use klamm_client::ReplicaOffsetKind::LogStart;
use klamm_client::TopicPartition;
use klamm_protocol::records::{BatchBuilder, NewRecord};
use klamm_testkit::Client;

use super::*;
use crate::leadership::recover::produce_request;

/// Writes a record to t-0, whose timestamp is `ahead_ms` in the future.
async fn write_record(admin: &Admin, ahead_ms: i64) {
    let record = NewRecord {
        timestamp: jiff::Timestamp::now().as_millisecond() + ahead_ms,
        ..Default::default()
    };
    let mut batch = BatchBuilder::new(Default::default());
    batch.append(&record).unwrap();
    let request = produce_request(batch);
    let cluster = usable_cluster(admin).await;
    let leader = cluster.partition("t", 0).unwrap().leader.unwrap();
    let leader = Client::connect(&cluster.addresses[&leader].parse().unwrap()).await;
    eventually("the write", async || {
        let response = leader.call_version(9, &request).await;
        response.responses[0].partition_responses[0].error_code == 0
    })
    .await;
}

impl Campaign {
    pub(super) fn roll_line(&self, args: &str) -> String {
        let (dir, servers) = (self.dir.path().display(), self.servers());
        format!(
            "roll {args} --restart {dir}/hook --plan {dir}/roll.json --settle 0s --no-pace \
             --bootstrap-server {servers}"
        )
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unexpected_change_stops_before_the_election() {
    let mut c = Campaign::start(0, Change::None, "log.retention.hours=720").await;
    let admin = c.create_topic().await;
    let led = async || usable_cluster(&admin).await.leader_counts()[&BrokerId(1)];
    let misspelt = klamm(&c.roll_line("--expect message.max.byte=5000")).await;
    assert_eq!(misspelt.code, Some(2), "{misspelt}");
    assert!(misspelt.stderr.contains("did you mean message.max.bytes?"));

    c.properties = "message.max.bytes=5000\nssl.truststore.password=hunter2\nplugin.login=hunter2";
    let line = format!("klamm {}", c.roll_line("--expect message.max.bytes=5000"));
    let (code, text, restarted) = c.roll(&admin, &line, Change::None, 1).await;
    assert_eq!(
        (code, restarted, led().await),
        (Some(1), vec![1], 0),
        "{text}"
    );
    assert!(text.contains("--expect log.retention.ms"), "{text}");
    let plan = fs::read_to_string(c.dir.path().join("roll.json")).unwrap();
    assert!(plan.contains("(secret)") && !(plan + &text).contains("hunter2"));

    let (dir, servers) = (c.dir.path().display(), c.servers());
    let restore = format!("restore {dir}/roll.json --bootstrap-server {servers}");
    for (bypass, cause) in [
        (restore, "may delete records"),
        (c.roll_line(""), "does not declare"),
    ] {
        let refused = klamm(&bypass).await;
        assert!(
            refused.stderr.contains(cause) && led().await == 0,
            "{refused}"
        );
    }

    c.properties = "log.retention.minutes=43200";
    let revert = text
        .lines()
        .skip_while(|it| !it.contains("# after reverting"))
        .nth(1);
    let (code, text, restarted) = c.roll(&admin, revert.unwrap(), Change::None, 1).await;
    assert_eq!(
        (code, restarted, led().await),
        (Some(0), vec![1], 1),
        "{text}"
    );
    assert!(text.contains("nothing visible changed on node 1"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn risky_change_stops_the_roll_until_it_is_expected() {
    let mut c = Campaign::start(0, Change::None, "log.retention.hours=720").await;
    let admin = c.create_topic().await;
    c.properties = "num.partitions=3";

    // A terminal gets no prompt that could accept the change.
    let mut terminal = Terminal::start(&c.roll_line("1 2 --force-broker 1"), (400, 60));
    terminal.expect("Continue?").await;
    terminal.press(&format!("y{ENTER}")).await;
    let request = eventually("a restart", async || Request::next(c.dir.path())).await;
    c.stop_node(1, Signal::TERM).await;
    c.start_node(1);
    request.exit(0);

    let (status, text) = terminal.end().await;
    let led = usable_cluster(&admin).await.leader_counts()[&BrokerId(1)];
    assert_eq!((status.code(), led), (Some(1), 0), "{text}");
    assert!(!text.contains("--force-broker"), "{text}");

    let line = format!("klamm {}", c.roll_line("1 2 --yes"));
    let (code, text, restarted) = c.roll(&admin, &line, Change::None, 1).await;
    assert_eq!((code, restarted), (Some(1), vec![]), "{text}");

    let first = text.lines().find(|line| line.contains("klamm roll"));
    assert!(
        first.is_some_and(|line| line.contains("--again 1")),
        "{text}"
    );
    let accepting = printed(&text, "all replicas then delete the older records");
    let (code, text, restarted) = c.roll(&admin, accepting, Change::None, 1).await;
    assert_eq!((code, restarted), (Some(0), vec![2]), "{text}");
    assert!(text.contains("the same as on node 1"), "{text}");

    // The finished brokers do not excuse the next one.
    let line = format!("klamm {}", c.roll_line("3"));
    let (code, text, restarted) = c.roll(&admin, &line, Change::None, 1).await;
    assert_eq!((code, restarted), (Some(1), vec![]), "{text}");
    assert!(text.contains("change of log.retention.ms"), "{text}");

    let check = klamm(&format!("check --bootstrap-server {}", c.servers())).await;
    assert!(check.stdout.contains("(720 h) on node 3"), "{check}");
}

#[tokio::test(flavor = "multi_thread")]
async fn reverted_compaction_needs_a_confirmed_copy() {
    let mut c = Campaign::start(0, Change::None, "").await;
    let admin = c.create_topic().await;
    let led = async || usable_cluster(&admin).await.leader_counts()[&BrokerId(1)];
    write_record(&admin, 0).await;
    let mut line = format!("klamm {}", c.roll_line("1 --expect none"));
    c.properties = "log.cleanup.policy=compact";
    let (code, text, _) = c.roll(&admin, &line, Change::None, 1).await;
    assert_eq!(code, Some(1), "{text}");

    c.properties = "";
    line += " --again 1";
    // Neither the revert nor the command that it prints may elect the broker.
    for _ in 0..2 {
        let (code, text, _) = c.roll(&admin, &line, Change::None, 1).await;
        assert_eq!((code, led().await), (Some(1), 0), "{text}");
        assert!(text.contains("copy again on broker 1: t-0\n"), "{text}");
        assert!(text.contains("add --recopied 1"), "{text}");
        line = text
            .lines()
            .rfind(|it| it.contains("klamm roll"))
            .unwrap()
            .to_owned();
    }
    line += " --recopied 1";
    let (code, text, _) = c.roll(&admin, &line, Change::None, 1).await;
    assert_eq!((code, led().await), (Some(0), 1), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn gap_of_an_unwatched_restart_is_found() {
    let original = "log.roll.ms=1";
    let mut c = Campaign::start(0, Change::None, original).await;
    let admin = c.create_topic().await;
    write_record(&admin, 0).await;
    // This segment survives. klamm's broker would copy an empty log again by itself.
    write_record(&admin, 1_800_000).await;
    let line = c.roll_line("1 --expect none");
    let mut roll = crate::support::start_with_env(&line, c.dir.path(), &[]);
    let request = eventually("a restart", async || Request::next(c.dir.path())).await;
    roll.kill().await.unwrap();
    request.exit(0);

    for properties in [
        "log.retention.ms=1\nlog.retention.check.interval.ms=20",
        original,
    ] {
        c.properties = properties;
        c.stop_node(1, Signal::TERM).await;
        c.start_node(1);
        eventually("the deletion", async || {
            let partition = [TopicPartition::new("t", 0)];
            let timeout = Duration::from_secs(1);
            let starts = admin
                .replica_offsets(BrokerId(1), &partition, LogStart, timeout)
                .await;
            starts.is_ok_and(|it| it.values().flatten().any(|start| start.offset.0 > 0))
        })
        .await;
    }
    let (code, text, _) = c
        .roll(&admin, &format!("klamm {line}"), Change::None, 1)
        .await;
    let led = usable_cluster(&admin).await.leader_counts()[&BrokerId(1)];
    assert_eq!((code, led), (Some(1), 0), "{text}");
    assert!(text.contains("1 of its partitions (t-0)"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn compacted_broker_copies_from_an_intact_leader() {
    let mut c = Campaign::start(0, Change::None, "").await;
    let admin = c.create_topic().await;
    write_record(&admin, 0).await;
    let mut last = String::new();
    for (args, properties, status) in [
        (
            "1,2 --expect log.cleanup.policy",
            "log.cleanup.policy=compact",
            0,
        ),
        ("1,2 --again 1,2 --expect none", "", 1),
    ] {
        c.properties = properties;
        let line = format!("klamm {}", c.roll_line(args));
        let (code, text, _) = c.roll(&admin, &line, Change::None, 1).await;
        assert_eq!(code, Some(status), "{text}");
        last = text;
    }
    let led = usable_cluster(&admin).await.leader_counts()[&BrokerId(3)];
    assert_eq!(led, 3, "{last}");
}

#[tokio::test(flavor = "multi_thread")]
async fn first_printed_command_accepts_a_harmless_change() {
    let mut c = Campaign::start(0, Change::None, "plugin.bucket=a").await;
    let admin = c.create_topic().await;
    c.properties = "plugin.bucket=b\nnum.partitions=3\nmessage.max.bytes=5000";
    let line = format!("klamm {}", c.roll_line("1 2 --expect message.max.bytes"));
    let (code, text, restarted) = c.roll(&admin, &line, Change::None, 1).await;
    assert_eq!((code, restarted), (Some(1), vec![1]), "{text}");

    let line = text.lines().find(|it| it.contains("klamm roll")).unwrap();
    let (code, text, restarted) = c.roll(&admin, line, Change::None, 1).await;
    assert_eq!((code, restarted), (Some(0), vec![2]), "{text}");
    assert!(
        text.contains("not verified: the values of plugin.bucket"),
        "{text}"
    );
    assert_eq!(
        usable_cluster(&admin).await.leader_counts()[&BrokerId(1)],
        1
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn stricter_limit_stops_the_roll_until_it_is_expected() {
    let mut c = Campaign::start(0, Change::None, "").await;
    let admin = c.create_topic().await;
    let led = async || usable_cluster(&admin).await.leader_counts()[&BrokerId(1)];
    c.properties = "message.max.bytes=5000\nnum.partitions=3";

    let line = format!("klamm {}", c.roll_line("1"));
    let (code, text, _) = c.roll(&admin, &line, Change::None, 1).await;
    assert_eq!((code, led().await), (Some(1), 0), "{text}");
    assert!(text.contains("broker 1 would reject records"), "{text}");

    let accepting = printed(&text, "if you intend this difference");
    let (code, text, _) = c.roll(&admin, accepting, Change::None, 1).await;
    assert_eq!((code, led().await), (Some(0), 1), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn relaxed_limit_is_reverted_without_an_override() {
    let mut c = Campaign::start(0, Change::None, "").await;
    let admin = c.create_topic().await;

    for (args, properties) in [("1", "message.max.bytes=4000000"), ("1 --again 1", "")] {
        c.properties = properties;
        let line = format!("klamm {}", c.roll_line(args));
        let (code, text, restarted) = c.roll(&admin, &line, Change::None, 1).await;
        assert_eq!((code, restarted), (Some(0), vec![1]), "{text}");
    }
}
