//! `klamm history` after an incident. These tests have clusters of their own.

use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use expect_test::expect;
use klamm_harness::java::Value;
use klamm_harness::{Cluster, Spec, binary};

use crate::clients::{Clients, repeating};
use crate::site::{BROKERS, CONTROLLER, LISTS, ORDERS};

/// Has no replica on broker 3.
const AUDIT: &str = "audit";

pub(crate) fn one_screen_has_each_event_in_order() {
    let cluster = Spec::separate(3, 3).start();
    cluster.create_topic(ORDERS, &LISTS.repeat(17), &[("min.insync.replicas", "2")]);
    cluster.create_topic(AUDIT, &[&[1, 2]], &[]);
    let clients = Clients::new(BROKERS.map(|id| cluster.broker(id)));
    let wait_for_writes = || cluster.wait("writes", || clients.unwritable().is_empty());
    let wait_for_isrs = |size: usize| {
        let what = format!("ISRs of {size}");
        cluster.wait_for_topic(ORDERS, &what, |all| {
            all.iter().all(|partition| partition.isr.len() == size)
        });
    };
    wait_for_writes();
    let start = Instant::now();

    cluster.kill(1);
    wait_for_isrs(2);
    wait_for_writes();

    // Broker 3 leads partition 2 throughout. A starting broker would block the producer.
    let producer = Clients::new([3; 3].map(|id| cluster.broker(id)));
    let acks = Mutex::new(vec![Instant::now()]);
    let write = || {
        if !producer.unwritable().contains(&2) {
            acks.lock().unwrap().push(Instant::now());
        }
    };
    let successor = repeating(Duration::from_millis(100), write, || {
        cluster.stop(2);
        let active = cluster.active_controller();
        cluster.kill(active);
        cluster.wait("a failover", || cluster.active_controller() != active);
        cluster.restart(1);
        wait_for_isrs(2);
        let restored = Instant::now();
        cluster.wait("an acknowledgement", || {
            acks.lock().unwrap().last() > Some(&restored)
        });
        cluster.active_controller()
    });

    elect(&cluster, "unclean");
    cluster.wait_for_topic(AUDIT, "a leader", |all| all[0].is_preferred());
    cluster.restart(2);
    wait_for_isrs(3);
    elect(&cluster, "preferred");
    cluster.wait_for_topic(ORDERS, "the preferred leaders", |all| {
        all.iter().all(|partition| partition.is_preferred())
    });

    let flags = || {
        let (controller, age) = (cluster.controller(successor), start.elapsed().as_millis());
        format!("--bootstrap-controller {controller} --since {age}ms")
    };
    let screen = on_terminal(&flags());
    println!("{screen}");
    assert!(screen.lines().count() <= 40);
    let events = events(&screen)
        .replace(&format!("change {successor}"), "change NEW")
        // One operation has both effects, in the order in which Kafka visits the topics.
        .replace(
            "below min ISR 2\nleaderless 2",
            "leaderless 2\nbelow min ISR 2",
        );
    expect![[r#"
        broker fenced 1
        controlled shutdown 2
        leaderless 2
        below min ISR 2
        controller change NEW
        broker unfenced 1
        min ISR restored 1
        unclean election 1
        broker unfenced 2
        preferred election 1,2"#]]
    .assert_eq(&events);

    let summary = &report(&flags())["summary"];
    let reported = summary["below_min_isr"]["time_ms"].as_f64().unwrap() / 1e3;
    let acks = acks.into_inner().unwrap();
    let pauses = acks.windows(2).map(|pair| pair[1] - pair[0]);
    let seen = pauses.max().unwrap().as_secs_f64();
    println!("below the min ISR for {reported:.1} s; writes failed for {seen:.1} s");
    assert!((reported - seen).abs() <= 0.2 * seen);
}

/// A restart moves the log start offset back to the first segment, where no snapshot ends.
pub(crate) fn live_read_works_after_a_controller_restart() {
    let cluster = Spec::separate(1, 0)
        .property("metadata.log.segment.ms", "17000")
        .property("metadata.log.max.snapshot.interval.ms", "7000")
        .property("metadata.max.retention.ms", "25000")
        .start();
    let flags = format!("--bootstrap-controller {}", cluster.controller(CONTROLLER));
    cluster.wait("the deletion of a segment", || {
        report(&flags)["log"]["start_offset"] != 0
    });

    cluster.stop(CONTROLLER);
    cluster.set_property(CONTROLLER, "metadata.max.retention.ms", "3600000");
    cluster.restart(CONTROLLER);
    cluster.active_controller();

    let report = report(&format!("{flags} --since 1h"));
    assert_eq!(report["range"]["coverage"], "partial", "{report}");
}

fn elect(cluster: &Cluster, election_type: &str) {
    let args = ["--election-type", election_type, "--all-topic-partitions"];
    let (status, output) = cluster.tool("LeaderElectionCommand", &args);
    assert_eq!(status, 0, "{output}");
}

fn report(flags: &str) -> Value {
    let mut command = Command::new(binary());
    command.args(["history", "--output", "json"]);
    let output = command.args(flags.split_whitespace()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Runs `klamm history` on a terminal with 80 columns.
fn on_terminal(flags: &str) -> String {
    let line = format!(r#"stty cols 80 rows 40 && "$KLAMM" history {flags}"#);
    let output = Command::new("script")
        .args(["--quiet", "--return", "--command", &line, "/dev/null"])
        .env("KLAMM", binary())
        .env("NO_COLOR", "1")
        .stdin(Stdio::null())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the columns EVENT and NODE of each row.
fn events(screen: &str) -> String {
    let rows = screen.lines().filter(|line| line.get(2..3) == Some(":"));
    let events = rows.map(|row| {
        let cells = row.split("  ").map(str::trim);
        let cells = cells.filter(|cell| !cell.is_empty());
        Vec::from_iter(cells.skip(1).take(2)).join(" ")
    });
    Vec::from_iter(events).join("\n")
}
