//! Planned work, during which replicas and coordinators stand still without a fault.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Duration;

use klamm_harness::java::{Value, json};

use crate::clients::repeating;
use crate::site::{OFFSETS, ORDERS, Site};

const ALARMS: [&str; 4] = [
    "link_stalled",
    "isr_stuck",
    "coordinator_dead",
    "broker_hung",
];
/// Hands the restart to the test, and waits for it.
const HOOK: &str =
    r#"echo "restart $KLAMM_NODE_ID"; until rm restarted 2>/dev/null; do sleep 0.1; done"#;

pub(crate) fn roll(site: &Site) {
    monitored(site, || {
        let mut roll =
            site.klamm("roll 1,2,3 --expect none --plan roll.json --settle 1s --restart");
        let mut roll = roll.arg(HOOK).stderr(Stdio::piped()).spawn().unwrap();
        for line in BufReader::new(roll.stderr.take().unwrap()).lines() {
            let line = line.unwrap();
            println!("{line}");
            if let Some(Ok(id)) = line.strip_prefix("restart ").map(str::parse) {
                site.stop(id);
                site.restart(id);
                fs::write(site.dir().join("restarted"), "").unwrap();
            }
        }
        assert!(roll.wait().unwrap().success());
    });
}

pub(crate) fn throttled_copy(site: &Site) {
    let topic = "copied";
    site.create_topic(topic, &[&[1, 2]], &[]);
    site.clients.fill(topic, 4);
    // Each megabyte is then followed by a pause that exceeds the stall window.
    site.throttle(topic, 1_000);
    monitored(site, || {
        site.admin(
            "reassign",
            json!({ "topic": topic, "partition": 0, "replicas": [1, 2, 3] }),
        );
        site.wait_for_topic(topic, "the copy", |all| all[0].isr.len() == 3);
    });
    site.list_throttled(topic, "");
}

pub(crate) fn empty_disk(site: &Site) {
    site.clients.fill(ORDERS, 200);
    monitored(site, || {
        site.stop(3);
        site.restart_with_empty_disk(3);
        site.assert_healthy();
    });
}

/// Broker 1 receives two partitions, so Kafka 3.9 returns NOT_COORDINATOR for the second.
pub(crate) fn slow_coordinator_load(site: &Site) {
    // A new leader whose high watermark is below its log end reads the log while it locks the
    // partition. On the stalled disk, that would hang the whole broker.
    site.wait("the followers' high watermarks", || {
        (0..3).all(|partition| site.clients.high_watermarks_agree(OFFSETS, partition))
    });

    site.stall_disk(1);
    site.elect(OFFSETS, &[&[1, 2, 3][..]; 3]);
    let report = quiet_check(site);
    site.resume_disk(1);
    assert_eq!(report["ok"], true, "{report}");
    assert!(
        report["notes"].to_string().contains("still loading"),
        "{report}"
    );
    monitored(site, || site.assert_healthy());
}

/// Runs `work` under load, while checks follow one another.
fn monitored(site: &Site, work: impl FnOnce()) {
    let mut checks = 0;
    let check = || {
        quiet_check(site);
        checks += 1;
    };
    site.clients
        .writing(|| repeating(Duration::from_millis(500), check, work));
    println!("no alarm in {checks} checks");
}

fn quiet_check(site: &Site) -> Value {
    let report = site.check("--strict");
    assert!(
        ALARMS.iter().all(|it| report["counts"][it].is_null()),
        "{report}"
    );
    report
}
