//! `klamm history` on the written log of an incident.

use std::fs;

use expect_test::expect;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::history;
use super::log::Log;
#[cfg(unix)]
use crate::support::Terminal;
use crate::support::klamm;

/// All three brokers go down, and the first returns in an unclean election. The partitions of
/// `orders` are below their min ISR from second 120 to second 205.
fn incident() -> Log {
    let mut log = Log::new();
    log.set_min_isr("", 1);
    log.set_min_isr("orders", 2);
    log.create_topic("__consumer_offsets", 6);
    log.create_topic("orders", 9);
    log.create_topic("payments", 3);
    log.at(60).fence(1);
    log.at(120).shut_down(2);
    log.at(147).idle();
    log.at(150).elect_controller(102);
    log.at(170).fence(3);
    log.at(180).unfence(1);
    log.at(190).elect_unclean(1);
    log.at(195).unfence(3);
    log.at(200).catch_up(3, 4);
    log.at(205).catch_up(3, 8);
    log.at(240).elect_preferred();
    log.at(300).idle();
    log
}

fn source(dir: &TempDir) -> String {
    format!("--dir {}", dir.path().display())
}

#[cfg(unix)]
async fn screen(dir: &TempDir, flags: &str) -> String {
    let command = format!("history {} {flags}", source(dir));
    let (status, screen) = Terminal::start_as(&command, (80, 40), "dumb").end().await;
    assert!(status.success(), "{screen}");
    screen.replace('\r', "")
}

#[tokio::test]
#[cfg(unix)]
async fn terminal_shows_one_row_for_each_event() {
    let dir = incident().save();
    expect![[r#"
        78 leader changes.
        Unclean elections: 18 in orders, payments, __consumer_offsets (list with --cause
          unclean_election)
        Leaderless time: 20.0s in 18 partition outages of orders, payments,
          __consumer_offsets; the longest was 20.0s (__consumer_offsets-0 from
          2026-03-01T12:02:50Z)
        Time below min ISR: 1m 25s in 9 partition outages of orders; the longest was 1m
          25s (orders-5 from 2026-03-01T12:02:00Z)
        Detection time: not in the log; if brokers 1, 3 crashed, it adds to these times
        Controller changes: 1 (to 102 at 2026-03-01T12:02:30Z after a gap of 3.0s)
        ISR departures: 18 by broker 1, 18 by broker 2, 18 by broker 3

        TIME (UTC)    EVENT                NODE  PARTITIONS  TOPICS
        2026-03-01
        12:00:00.000  created                            18  orders and 2 more
        12:01:00.000  broker fenced        1              6  orders and 2 more
        12:02:00.000  controlled shutdown  2             12  orders and 2 more
        12:02:00.000  below min ISR        2              9  orders
        12:02:30.000  controller change    102               (after a gap of 3.0s)
        12:02:50.000  broker fenced        3             18  orders and 2 more
        12:02:50.000  leaderless           3             18  orders and 2 more
        12:03:00.000  broker unfenced      1              0  (back as a follower)
        12:03:10.000  unclean election     1             18  orders and 2 more
        12:03:15.000  broker unfenced      3              0  (back as a follower)
        12:03:25.000  min ISR restored     3              9  orders
        12:04:00.000  preferred election   3              6  orders and 2 more
        A pipe or --output plain lists each change.

        The retained log begins at offset 0 (2026-03-01T12:00:00Z); read up to offset
          132 (2026-03-01T12:05:00Z).
        This report covers 2026-03-01T12:00:00Z to 2026-03-01T12:05:00Z (UTC).
    "#]]
    .assert_eq(&screen(&dir, "").await);
}

#[tokio::test]
#[cfg(unix)]
async fn limit_counts_events_and_does_not_shrink_them() {
    let dir = incident().save();
    let screen = screen(&dir, "--limit 3").await;
    assert!(screen.contains("showing the latest 3 events"), "{screen}");
    let rows = Vec::from_iter(screen.lines().filter(|line| line.starts_with("12:")));
    expect![[r#"
        12:03:15.000  broker unfenced     3              0  (back as a follower)
        12:03:25.000  min ISR restored    3              9  orders
        12:04:00.000  preferred election  3              6  orders and 2 more"#]]
    .assert_eq(&rows.join("\n"));
}

#[tokio::test]
#[cfg(unix)]
async fn repeated_failure_of_a_follower_has_a_row_each_time() {
    let mut log = Log::new();
    log.set_min_isr("", 3);
    for topic in ["a", "b", "c", "d", "e", "f"] {
        log.create_topic(topic, 1);
    }
    for second in [20, 23] {
        log.at(second).fence(2);
        log.at(second + 1).unfence(2);
        log.at(second + 2).catch_up(2, 0);
    }
    let screen = screen(&log.save(), "").await;
    let rows = Vec::from_iter(screen.lines().filter(|line| line.starts_with("12:")));
    expect![[r#"
        12:00:00.000  created                          6  a, b, c and 3 more
        12:00:20.000  broker fenced     2              0  (only a follower)
        12:00:20.000  below min ISR     2              6  a, b, c and 3 more
        12:00:21.000  broker unfenced   2              0  (back as a follower)
        12:00:22.000  min ISR restored  2              6  a, b, c and 3 more
        12:00:23.000  broker fenced     2              0  (only a follower)
        12:00:23.000  below min ISR     2              6  a, b, c and 3 more
        12:00:24.000  broker unfenced   2              0  (back as a follower)
        12:00:25.000  min ISR restored  2              6  a, b, c and 3 more"#]]
    .assert_eq(&rows.join("\n"));
}

#[tokio::test]
#[cfg(unix)]
async fn pipe_and_narrow_selection_keep_every_change() {
    let dir = incident().save();
    for (flags, is_terminal) in [
        ("", false),
        ("--topic payments", true),
        ("--cause unclean_election", true),
    ] {
        let flags_with_source = format!("{} {flags}", source(&dir));
        let text = match is_terminal {
            true => screen(&dir, flags).await,
            false => klamm(&format!("history {flags_with_source}")).await.stdout,
        };
        let report = history(&flags_with_source).await;
        let changes = report["changes"].as_array().unwrap();
        let is_of_partition = |change: &&Value| change["topic"] == "payments";
        let expected = changes.iter().filter(is_of_partition).count();
        let (_, listing) = text.split_once("OFFSET").unwrap();
        assert!(expected >= 3, "{report}");
        assert_eq!(listing.matches("payments-").count(), expected, "{text}");
    }
}

#[tokio::test]
async fn summary_has_the_time_below_the_min_isr_and_the_controller_changes() {
    let dir = incident().save();
    let summary = async |flags: &str| {
        let mut report = history(&format!("{} {flags}", source(&dir))).await;
        report["summary"].take()
    };

    let all = summary("--broker 1 --limit 1").await;
    assert_eq!(all["below_min_isr"]["time_ms"], 85_000);
    assert_eq!(all["below_min_isr"]["topics"], json!(["orders"]));
    assert_eq!(all["leaderless"]["time_ms"], 20_000);
    assert_eq!(all["failed_brokers"], json!([1, 3]));
    assert_eq!(all["controller_changes"]["count"], 1);
    let change = &all["controller_changes"]["latest"][0];
    assert_eq!(change["controller"], 102);
    assert_eq!(change["gap_ms"], 3_000);

    let part = summary("--since 2026-03-01T12:02:40Z --until 2026-03-01T12:03Z").await;
    assert_eq!(part["below_min_isr"]["time_ms"], 20_000);
    assert_eq!(part["below_min_isr"]["ongoing"], 9);
    assert_eq!(part["controller_changes"]["count"], 0);

    let unaffected = summary("--topic payments").await;
    assert_eq!(unaffected["below_min_isr"]["time_ms"], 0);
}

#[tokio::test]
async fn time_below_the_min_isr_follows_the_configs_and_is_unknown_without_one() {
    let mut log = Log::new();
    log.create_topic("orders", 1);
    log.create_topic("payments", 1);
    log.at(10).fence(3);
    log.at(20).set_min_isr("orders", 3);
    log.at(25).set_min_isr("orders", 2);
    log.at(30).set_min_isr("", 4);
    log.at(40).unfence(3);
    log.catch_up(3, 0);
    log.at(50).idle();
    let dir = log.save();

    for (flags, time_ms, unknown) in [
        ("--until 2026-03-01T12:00:20Z", json!(null), 2),
        ("--until 2026-03-01T12:00:30Z", json!(5_000), 2),
        // A min ISR above the replication factor needs only every replica.
        ("--since 2026-03-01T12:00:31Z", json!(9_000), 0),
    ] {
        let flags = format!("{} {flags}", source(&dir));
        let summary = &history(&flags).await["summary"];
        assert_eq!(summary["below_min_isr"]["time_ms"], time_ms, "{flags}");
        let topics = summary["unknown_min_isr_topics"].as_array().unwrap();
        assert_eq!(topics.len(), unknown, "{flags}");

        let table = klamm(&format!("history {flags}")).await.stdout;
        let is_unknown = table.contains("unknown for orders, payments");
        assert_eq!(is_unknown, unknown > 0, "{table}");
        assert!(!table.contains("min ISR: none"), "{table}");
    }
}

#[tokio::test]
async fn range_or_selection_that_the_log_lacks_is_reported() {
    let dir = incident().save();
    for (flags, code, message) in [
        ("", 0, ""),
        ("--since 2020-01-01 --until 2026-03-01T12:05Z", 0, ""),
        ("--until 2020-01-01", 0, ""),
        ("--topic pay* --partition 2", 0, ""),
        ("--since 2026-03-01T12:04Z", 0, "covers only a part"),
        ("--until 2026-03-01T12:06Z", 0, "covers only a part"),
        ("--since 2026-03-01T12:06Z", 1, "does not cover"),
        ("--until 12:03:00", 2, "an age has no colon"),
        ("--topic orders-3", 0, "use --topic orders --partition 3"),
        ("--topic orders --topic odrers", 0, "matches 'odrers'\n"),
        ("--topic ord.*", 0, "try 'ord*'"),
        ("--partition 30", 0, "no partition in the log matches"),
    ] {
        let run = klamm(&format!("history {} {flags}", source(&dir))).await;
        assert_eq!(run.code, Some(code), "{flags}: {run}");
        assert!(run.stderr.contains(message), "{flags}: {run}");
        assert_eq!(run.stderr.is_empty(), message.is_empty(), "{flags}: {run}");
        assert_eq!(run.stdout.contains("(UTC)"), code == 0, "{flags}: {run}");
    }
}

#[tokio::test]
async fn timeline_marks_unclean_elections_and_the_time_below_the_min_isr() {
    let mut log = incident();
    // No controller accepts this name, but a file can hold it.
    log.set_min_isr("<script>\"", 3);
    log.create_topic("<script>\"", 1);
    log.at(310).fence(1);
    let dir = log.save();
    let path = dir.path().join("history.html");
    history(&format!("{} --html {}", source(&dir), path.display())).await;

    let page = fs::read_to_string(path).unwrap();
    assert_eq!(page.matches("<rect class=\"unclean\"").count(), 18);
    let tooltip = "below min ISR, 2026-03-01T12:02:00.000Z to 2026-03-01T12:03:25.000Z";
    assert!(page.contains(tooltip), "{page}");
    assert!(page.contains("&lt;script") && !page.contains("<script"));
}

async fn page(dir: &TempDir, flags: &str) -> String {
    let path = dir.path().join("history.html");
    history(&format!(
        "{} --html {} {flags}",
        source(dir),
        path.display()
    ))
    .await;
    fs::read_to_string(path).expect("page should be written")
}

/// Two followers fail, and the only partition of each topic keeps its leader, broker 1.
fn failure_of_two_followers(topics: &[&str], min_isr: Option<u8>) -> TempDir {
    let mut log = Log::new();
    if let Some(value) = min_isr {
        log.set_min_isr("", value);
    }
    for topic in topics {
        log.create_topic(topic, 1);
    }
    log.at(100).fence(2);
    log.at(110).fence(3);
    log.at(125).unfence(2);
    log.at(130).catch_up(2, 0);
    log.at(200).idle();
    log.save()
}

#[tokio::test]
async fn every_affected_topic_and_partition_is_named() {
    let topics = ["audit", "clicks", "events", "orders", "__consumer_offsets"];
    let dir = failure_of_two_followers(&topics, Some(2));
    let since = "--since 2026-03-01T12:01Z";

    let text = klamm(&format!("history {} {since}", source(&dir))).await;
    assert!(text.stdout.contains(&topics.join(", ")), "{text}");

    let report = history(&format!("{} {since}", source(&dir))).await;
    let expected = topics.map(|topic| {
        json!({
            "topic": topic,
            "partition": 0,
            "start_time": "2026-03-01T12:01:50Z",
            "end_time": "2026-03-01T12:02:10Z",
            "duration_ms": 20_000,
            "ongoing": false,
        })
    });
    assert_eq!(
        report["summary"]["below_min_isr"]["outages"],
        json!(expected)
    );

    let whole = page(&dir, since).await;
    for topic in topics {
        let row = format!("<td>{topic}-0</td><td>below min ISR</td>");
        assert!(whole.contains(&row), "{whole}");
    }
    assert_eq!(whole.matches("\"lane labelled affected\"").count(), 5);
    assert_eq!(whole.matches("<title>broker 1, ").count(), 5);

    let limited = page(&dir, &format!("{since} --limit 2")).await;
    assert!(limited.contains("the latest 2 of 5"), "{limited}");
    assert!(limited.contains(&topics.join(", ")), "{limited}");
}

#[tokio::test]
async fn time_with_one_in_sync_replica_stands_in_for_an_unknown_min_isr() {
    for (min_isr, time_ms) in [(None, 20_000), (Some(1), 0), (Some(2), 0)] {
        let dir = failure_of_two_followers(&["orders"], min_isr);

        let report = history(&source(&dir)).await;
        let text = klamm(&format!("history {}", source(&dir))).await.stdout;

        assert_eq!(report["summary"]["single_replica"]["time_ms"], time_ms);
        let line = "Time with one in-sync replica: 20.0s in 1 partition outage of orders";
        assert_eq!(text.contains(line), min_isr.is_none(), "{text}");
    }
}

#[tokio::test]
async fn timeline_begins_before_the_failure_and_shows_the_failed_broker() {
    let mut log = Log::new();
    log.create_topic("orders", 1);
    log.at(100).fence(1);
    log.at(130).unfence(1);
    log.at(200).idle();
    let dir = log.save();

    // The timeline must not begin before the range of the report.
    for (since, start) in [("12:01:00", "12:01:30"), ("12:01:35", "12:01:35")] {
        let page = page(&dir, &format!("--since 2026-03-01T{since}Z")).await;

        let leadership = format!("broker 1, 2026-03-01T{start}.000Z to 2026-03-01T12:01:40.000Z");
        let downtime = "broker fenced, 2026-03-01T12:01:40.000Z to 2026-03-01T12:02:10.000Z";
        assert!(page.contains(&leadership), "{page}");
        assert!(page.contains(downtime), "{page}");
    }
}

/// `KLAMM_FULL=1` replays over 495,000 changes of 100,000 partitions, and otherwise a twentieth.
#[tokio::test]
#[cfg(target_os = "linux")]
async fn history_of_a_large_cluster_takes_at_most_150_mib() {
    use tokio::io::AsyncReadExt;

    use crate::support::{finish, start};

    let is_full = std::env::var("KLAMM_FULL").is_ok_and(|value| value != "0");
    let topics = if is_full { 1_000 } else { 50 };
    let mut log = Log::new();
    log.set_min_isr("", 2);
    for number in 0..topics {
        log.create_topic(&format!("payments.europe.settlements.{number}"), 100);
    }
    // Each step changes every partition, and all are leaderless and below the min ISR at once.
    log.at(10).fence(1);
    log.at(20).fence(2);
    log.at(30).fence(3);
    log.at(40).unfence(1);
    log.elect_unclean(1);
    let dir = log.save();

    // The report exceeds the pipe's buffer, so the process stays until all of it has been read.
    let mut child = start(&format!("history {} --isr", source(&dir)));
    let mut headline = [0; 32];
    let stdout = child.stdout.as_mut().unwrap();
    stdout.read_exact(&mut headline).await.unwrap();
    let status = fs::read_to_string(format!("/proc/{}/status", child.id().unwrap())).unwrap();
    assert_eq!(finish(child).await.code, Some(0));

    let headline = String::from_utf8_lossy(&headline);
    let changes = format!("{} leader or ISR changes", topics * 500);
    assert!(headline.starts_with(&changes), "{headline}");
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let peak_kib: u64 = peak.unwrap().trim_end_matches("kB").trim().parse().unwrap();
    println!("{changes}: {} MiB", peak_kib / 1024);
    assert!(peak_kib <= 150 * 1024, "{peak_kib} KiB");
}
