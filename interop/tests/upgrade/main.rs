//! Follows docs/guides/upgrading-kafka.md from Apache Kafka 3.9 to 4.4, under a transactional
//! producer and a consumer group. The first attempt misses a node, and is corrected or reverted.

#![allow(clippy::unwrap_used, reason = "a test panics where it fails")]
#![allow(clippy::print_stdout, reason = "the test reports its steps")]

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, ExitCode, Stdio};

use klamm_harness::java::{Value, classpath_3_9, json};
use klamm_harness::{Cluster, Role, Spec, Test};

const TOPIC: &str = "orders";

/// Stands in for the operator's restart command: hands the restart to the test and waits for it.
const HOOK: &str =
    r#"echo "restart $KLAMM_NODE_ID"; until rm restarted 2>/dev/null; do sleep 0.1; done"#;

const UPGRADE: &str = "--controllers --expect release=4.4";

fn correct_and_finalize(cluster: &Cluster) {
    let correction = format!("{UPGRADE} --again 2");
    assert_eq!(
        roll(cluster, &correction, |_| None),
        (0, vec![2, 3, 101, 102, 103])
    );
    let report = check(
        cluster,
        ["4.4"; 3],
        &["unfinalized_upgrade", "finalizing_lowers_min_isr"],
    );
    let store = "--alter --broker-defaults --add-config min.insync.replicas=2";
    assert!(
        report["risk_advice"].to_string().contains(store),
        "{report}"
    );
    tool(cluster, "ConfigCommand", store);
    check(cluster, ["4.4"; 3], &["unfinalized_upgrade"]);
    tool(cluster, "FeatureCommand", "upgrade --release-version 4.4");
    check(cluster, ["4.4"; 3], &[]);
}

fn revert(cluster: &Cluster) {
    let (revert, old) = ("1,2 --again 1,2 --expect none", classpath_3_9());
    assert_eq!(roll(cluster, revert, |_| Some(&old)), (0, vec![1, 2]));
    check(cluster, ["3.9"; 3], &[]);
}

/// Runs an upgrade that misses node 2, and then `proceed`. Every record must be read once.
fn after_stopped_upgrade(proceed: fn(&Cluster)) {
    let old = classpath_3_9();
    let cluster = &Spec::separate(3, 3)
        .classpath(&old)
        .role_property(Role::Broker, "min.insync.replicas", "2")
        .property("offsets.topic.replication.factor", "3")
        .property("transaction.state.log.replication.factor", "3")
        .property("transaction.state.log.min.isr", "2")
        .start();
    cluster.create_topic(TOPIC, &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]], &[]);
    let load = json!({ "topic": TOPIC, "partitions": 3, "pause_ms": 100 });
    cluster.admin("transactions_start", load);
    // The group may read records again while its second member joins.
    let initial = wait_for_progress(cluster);
    check(cluster, ["3.9"; 3], &[]);

    assert_eq!(
        roll(cluster, UPGRADE, |id| (id == 2).then_some(&old)),
        (1, vec![1, 2])
    );
    assert!(cluster.all_partitions().iter().all(|it| it.leader != 2));
    let risks = [
        "idle_broker",
        "mixed_releases",
        "finalizing_lowers_min_isr",
        "differing_setting",
    ];
    check(cluster, ["4.4", "3.9", "3.9"], &risks);

    proceed(cluster);

    let audit = cluster.admin("transactions_stop", json!({}));
    println!("{audit}");
    assert_eq!([&audit["missing"], &audit["aborted_seen"]], [0; 2]);
    assert_eq!(audit["seen_again"], initial["seen_again"]);
}

fn klamm(cluster: &Cluster, args: &str) -> Command {
    println!("$ klamm {args}");
    let mut command = Command::new(klamm_harness::binary().canonicalize().unwrap());
    command.args(args.split(' ')).current_dir(cluster.dir());
    command.env("KLAMM_BOOTSTRAP_SERVER", cluster.bootstrap());
    command
}

/// Restarts each node on its `classpath`. Returns the exit status, and the restarted nodes by id.
fn roll<'a>(
    cluster: &Cluster,
    args: &str,
    classpath: impl Fn(u32) -> Option<&'a str>,
) -> (i32, Vec<u32>) {
    let args = format!("roll {args} --plan upgrade.json --settle 1s --wait 5m");
    let mut roll = klamm(cluster, &args)
        .args(["--restart", HOOK])
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut restarted = Vec::new();
    for line in BufReader::new(roll.stderr.take().unwrap()).lines() {
        let line = line.unwrap();
        println!("{line}");
        if let Some(id) = line.strip_prefix("restart ") {
            let id = id.parse().unwrap();
            cluster.stop(id);
            cluster.set_classpath(id, classpath(id));
            cluster.restart(id);
            restarted.push(id);
            fs::write(cluster.dir().join("restarted"), "").unwrap();
        }
    }
    restarted.sort_unstable();
    (roll.wait().unwrap().code().unwrap(), restarted)
}

/// Requires working clients, and a healthy cluster with these brokers' releases and kinds of risks.
fn check(cluster: &Cluster, releases: [&str; 3], risks: &[&str]) -> Value {
    wait_for_progress(cluster);
    let output = klamm(cluster, "check --strict --wait 5m --output json")
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    println!("{}", report["risks"]);
    let column = |list: &str, key: &str| {
        Vec::from_iter(
            report[list]
                .as_array()
                .unwrap()
                .iter()
                .map(|it| it[key].clone()),
        )
    };
    assert_eq!(column("brokers", "release"), releases);
    let mut kinds = column("risks", "kind");
    // These depend on the machine.
    kinds.retain(|it| it != "slow_follower" && it != "disk_nearly_full");
    assert_eq!(kinds, risks);
    report
}

fn tool(cluster: &Cluster, class: &str, args: &str) {
    let (status, output) = cluster.tool(class, &Vec::from_iter(args.split(' ')));
    assert_eq!(status, 0, "{output}");
}

/// Waits until the group has read further transactions, and returns the workload's counts.
fn wait_for_progress(cluster: &Cluster) -> Value {
    let counts = || cluster.admin("transactions_count", json!({}));
    let seen = || counts()["seen"].as_u64().unwrap();
    let before = seen();
    cluster.wait("the group to read transactions", || seen() > before + 15);
    counts()
}

fn main() -> ExitCode {
    let tests = [
        Test("upgrade_is_finalized", |()| {
            after_stopped_upgrade(correct_and_finalize)
        }),
        Test("upgrade_is_reverted", |()| after_stopped_upgrade(revert)),
    ];
    klamm_harness::run("upgrade", &tests, || ())
}
