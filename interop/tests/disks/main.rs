//! Moves between the two disks of an Apache Kafka broker, each a file system of 32 MB, while a Java
//! producer writes with `acks=all`.

#![allow(clippy::unwrap_used, reason = "a test panics where it fails")]
#![allow(clippy::print_stdout, reason = "the test reports its steps")]

mod site;

use std::process::ExitCode;

use klamm_harness::java::json;
use klamm_harness::{Test, printed};

use site::{ARCHIVE, Site};

const EXECUTE: &str = "klamm reassignments --execute move.json --yes";

fn emptying_and_filling(site: &mut Site) {
    site.under_load(|| {
        let second = site.path(1);
        let generate = format!("klamm reassignments --generate --remove-log-dir 1:{second}");
        let advice = site.shell.run(&format!("{generate} > move.json"), 0);
        site.shell.run(printed(&advice, "kafka-configs.sh "), 0);

        let emptied = site.shell.run(EXECUTE, 0);
        assert!(emptied.contains("has no replicas"), "{emptied}");
        assert!(site.dirs()[1].replicas.is_empty());

        // The directory is now like a new disk.
        site.uncordon();
        let generate = "klamm reassignments --generate --rebalance > move.json";
        site.shell.run(generate, 0);
        site.shell.run(EXECUTE, 0);

        let [first, second] = [0, 1].map(|index| site.dirs()[index].bytes());
        assert!(first.abs_diff(second) < first / 3, "{first} and {second}");
        site.verify_with_kafka();
    });
}

fn move_that_would_fill_a_disk(site: &mut Site) {
    const BUSY: &str = "busy";
    let limits = [("segment.bytes", "1048576"), ("retention.bytes", "2097152")];
    site.cluster.create_topic(BUSY, &[&[1, 2]], &limits);
    let load = json!({ "topic": BUSY, "pause_ms": 50, "bytes": 20_000 });
    site.cluster.admin("produce_start", load);
    site.wait_for_records(BUSY, 100);

    site.under_load(|| {
        let destination = site.plan_move(BUSY);
        let refusal = site.shell.run(&format!("{EXECUTE} --throttle 100kB"), 1);
        assert!(refusal.contains("would fill log directory"), "{refusal}");
        assert!(!site.is_moving() && !site.dirs()[destination].has(BUSY));

        let (_, advice) = refusal.rsplit_once("with --throttle ").unwrap();
        let throttle = advice.split_inclusive("MB").next().unwrap();
        site.shell
            .run(&format!("{EXECUTE} --throttle {throttle}"), 0);
        assert!(site.dirs()[destination].has(BUSY));
    });
}

fn interrupted_moves(site: &mut Site) {
    site.under_load(|| {
        for signal in ["INT", "KILL"] {
            let destination = site.plan_move(ARCHIVE);
            site.interrupt(&format!("{EXECUTE} --throttle 20kB"), signal);
            assert_eq!(site.is_moving(), signal == "KILL");

            site.shell
                .run("klamm reassignments --cancel --all --yes", 0);
            assert!(!site.dirs()[destination].has(ARCHIVE));
            site.require_clean();
        }
    });
}

fn restart_during_a_move(site: &mut Site) {
    site.under_load(|| {
        let destination = site.plan_move(ARCHIVE);
        site.interrupt(&format!("{EXECUTE} --throttle 20kB"), "KILL");

        site.cluster.stop(1);
        site.cluster.restart(1);
        site.cluster.wait_for_brokers(&[1, 2]);
        site.shell.run("klamm check --wait 2m", 0);

        site.shell.run(&format!("{EXECUTE} --throttle 10MB"), 0);
        assert!(site.dirs()[destination].has(ARCHIVE));
        site.require_clean();
    });
}

fn main() -> ExitCode {
    let tests = [
        Test("disk_is_emptied_and_filled", emptying_and_filling),
        Test("interrupted_move_is_cancelled", interrupted_moves),
        Test("move_continues_after_a_restart", restart_during_a_move),
        Test(
            "filling_move_needs_its_throttle",
            move_that_would_fill_a_disk,
        ),
    ];
    klamm_harness::run("disks", &tests, Site::start)
}
