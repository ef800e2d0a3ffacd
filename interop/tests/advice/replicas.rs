//! Follows the printed commands that add replicas, while a producer writes.

use std::fs::{self, File};

use klamm_harness::{Cluster, Process};

use crate::{check, klamm, start_producer, stop_producer};

const CONFIGS: &str = "ConfigCommand";
/// The indentation of a command below a result, and below a step.
const COMMAND_INDENTS: [usize; 2] = [4, 7];

pub(crate) fn single_replica(cluster: &mut Cluster) {
    // The first topic inherits a min ISR of 2.
    cluster.create_topic("audit", &[&[1], &[2], &[3]], &[]);
    cluster.create_topic("own", &[&[1]], &[("min.insync.replicas", "2")]);
    start_producer(cluster, "audit", 10, 1_000);
    let refused = klamm(cluster, &["roll", "--dry-run"]).output().unwrap();
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    follow_advice(cluster);
    roll(cluster);
    stop_producer(cluster, "audit");
}

pub(crate) fn destroyed_broker(cluster: &mut Cluster) {
    cluster.join(4);
    cluster.create_topic("orders", &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]], &[]);
    start_producer(cluster, "orders", 10, 1_000);
    cluster.kill(3);
    fs::remove_dir_all(cluster.data_dir(3)).unwrap();
    cluster.wait_for_brokers(&[1, 2, 4]);
    cluster.wait("the diagnosis", || {
        check(cluster, &[])["brokers"][2]["state"] == "down"
    });
    let cause = &check(cluster, &[])["causes"][0];
    assert!(
        cause["cause"] == "broker_down" && cause["node"] == 3,
        "{cause}"
    );
    let step = "If broker 3 is lost for good, plan new replicas on other brokers";
    assert!(cause["next_steps"].to_string().contains(step), "{cause}");

    follow_advice(cluster);
    let report = check(cluster, &["--strict"]);
    assert_eq!(report["verdict"], "safe", "{report}");
    stop_producer(cluster, "orders");
}

/// No reassignment is possible if the broker had a partition's only replica.
pub(crate) fn destroyed_only_replica(cluster: &mut Cluster) {
    cluster.create_topic("scratch", &[&[2]], &[]);
    cluster.create_topic("payments", &[&[2, 1]], &[("min.insync.replicas", "1")]);
    start_producer(cluster, "payments", 10, 1_000);
    cluster.kill(2);
    cluster.wait("the advice to reuse the id", || {
        check(cluster, &[])["causes"]
            .to_string()
            .contains("same id")
    });
    cluster.restart_with_empty_disk(2);
    let report = check(cluster, &["--wait", "2m", "--settle", "0s"]);
    assert_eq!(report["verdict"], "safe", "{report}");
    stop_producer(cluster, "payments");
}

/// Runs the commands that `klamm check` prints. They must leave no configuration behind.
fn follow_advice(cluster: &Cluster) {
    let before = dynamic_configs(cluster);
    let report = klamm(cluster, &["check"]).output().unwrap();
    assert!(
        follow(cluster, &report.stdout) > 0,
        "no command in {report:?}"
    );
    cluster.wait("the original configs", || {
        dynamic_configs(cluster) == before
    });
}

/// Runs the commands in `output`, and those that they print in turn. Returns the number of the former.
fn follow(cluster: &Cluster, output: &[u8]) -> usize {
    let mut count = 0;
    for line in str::from_utf8(output).unwrap().lines() {
        let command = line.trim_start();
        if !COMMAND_INDENTS.contains(&(line.len() - command.len())) {
            continue;
        }

        let words = Vec::from_iter(command.split(' ').map(|word| word.trim_matches('\'')));
        match &words[..] {
            [tool, ..] if tool.starts_with("kafka-") => panic!("a step needs Java: {line}"),
            ["klamm", args @ .., ">", file] => {
                let file = File::create(cluster.dir().join(file)).unwrap();
                let output = klamm(cluster, args).stdout(file).output().unwrap();
                assert!(output.status.success(), "{line}: {output:?}");
                follow(cluster, &output.stderr);
            }
            ["klamm", args @ ..] if args.contains(&"--execute") => execute(cluster, args),
            ["klamm", args @ ..] => assert!(klamm(cluster, args).status().unwrap().success()),
            _ => continue,
        }
        println!("{line}");
        count += 1;
    }
    count
}

/// klamm restores only a config that it has read back, so the report shows that the throttle was set.
fn execute(cluster: &Cluster, args: &[&str]) {
    let flags = [
        "--yes",
        "--journal=journal.json",
        "--output=json",
        "--wait=5m",
    ];
    let output = klamm(cluster, args).args(flags).output().unwrap();
    assert!(output.status.success(), "{args:?}: {output:?}");
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let restored = report["restored"].to_string();
    for key in ["rate", "replicas"] {
        let key = format!("leader.replication.throttled.{key}");
        assert!(restored.contains(&key), "{report}");
    }
    assert!(klamm(cluster, &["check"]).status().unwrap().success());
}

fn dynamic_configs(cluster: &Cluster) -> Vec<String> {
    let mut lines = Vec::new();
    for kind in ["topics", "brokers"] {
        let (status, output) = cluster.tool(CONFIGS, &["--describe", "--entity-type", kind]);
        assert!(
            status == 0 && output.contains("Dynamic configs"),
            "{output}"
        );
        let settings = output.lines().filter(|line| line.contains("sensitive="));
        lines.extend(settings.map(str::to_owned));
    }
    lines.sort();
    lines
}

/// Rolls the brokers. The restart command creates a file, which this thread deletes once it has
/// restarted the node.
fn roll(cluster: &Cluster) {
    let restart = "f=restart-$KLAMM_NODE_ID; touch $f; while [ -e $f ]; do sleep 0.1; done";
    let mut command = klamm(cluster, &["roll", "--yes", "--plan", "roll.json"]);
    let mut roll = Process::spawn(command.args(["--settle", "1s", "--restart", restart]));
    for id in 1..=3 {
        let request = cluster.dir().join(format!("restart-{id}"));
        cluster.wait("a restart request", || request.exists());
        cluster.stop(id);
        cluster.restart(id);
        fs::remove_file(request).unwrap();
    }
    assert!(roll.0.wait().unwrap().success());
}
