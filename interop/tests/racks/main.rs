//! `klamm roll --parallel 2` on six Apache Kafka brokers in three racks, under a Java producer.

#![allow(clippy::unwrap_used, reason = "a test panics where it fails")]
#![allow(clippy::print_stdout, reason = "the test reports its steps")]

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{ExitCode, Stdio};

use klamm_harness::java::{Value, json};
use klamm_harness::{Cluster, Process, Role, Spec, Test, binary};

const TOPIC: &str = "orders";
/// Brokers n and n + 3 share a rack, and each partition spans the racks.
const LISTS: [&[i32]; 6] = [
    &[1, 2, 3],
    &[2, 3, 4],
    &[3, 4, 5],
    &[4, 5, 6],
    &[5, 6, 1],
    &[6, 1, 2],
];
const RETENTION: &str = "log.retention.ms";
const WEEK_MS: &str = "604800000";

/// Hands the restart to the test, and waits for it.
const HOOK: &str = r#"echo "restart $KLAMM_NODE_ID"
until rm "restarted-$KLAMM_NODE_ID" 2>/dev/null; do sleep 0.1; done"#;

/// The exit status of a roll, and the brokers of each of its steps.
type Outcome = (i32, Vec<Vec<u32>>);

fn start() -> Cluster {
    let mut spec = Spec::separate(1, 6)
        .property("min.insync.replicas", "2")
        .role_property(Role::Broker, RETENTION, WEEK_MS);
    for (id, rack) in (1..=6).zip(["a", "b", "c"].repeat(2)) {
        spec = spec.rack(id, rack);
    }

    let cluster = spec.start();
    cluster.create_topic(TOPIC, &LISTS, &[]);
    cluster
}

fn parallel_roll_loses_no_record(cluster: &mut Cluster) {
    under_load(cluster, || {
        let steps = vec![vec![1], vec![4], vec![2, 5], vec![3, 6]];
        assert_eq!(roll(cluster, "--plan good.json"), (0, steps));
    });
}

fn shorter_retention_reaches_one_broker(cluster: &mut Cluster) {
    let install = |retention| {
        for id in cluster.broker_ids() {
            cluster.set_property(id, RETENTION, retention);
        }
    };

    under_load(cluster, || {
        install("3600000");
        assert_eq!(roll(cluster, "--plan bad.json"), (1, vec![vec![1]]));
        assert!(cluster.partitions(TOPIC).iter().all(|it| it.leader != 1));

        install(WEEK_MS);
        let revert = "1 --again 1 --expect none --plan bad.json";
        assert_eq!(roll(cluster, revert), (0, vec![vec![1]]));
    });
}

/// Requires that `work` keeps each `acks=all` record, and ends with the original leaders.
fn under_load(cluster: &Cluster, work: impl FnOnce()) {
    let load = json!({ "topic": TOPIC, "pause_ms": 50 });
    cluster.admin("produce_start", load.clone());
    wait_for_records(cluster);

    work();

    wait_for_records(cluster);
    let audit = cluster.admin("produce_stop", load);
    println!("{audit}");
    for key in ["missing", "twice", "out_of_order", "timed_out"] {
        assert_eq!(audit[key], 0, "{audit}");
    }

    cluster.wait_for_topic(TOPIC, "the original leaders", |all| {
        let mut pairs = all.iter().zip(LISTS);
        pairs.all(|(it, list)| it.is_preferred() && it.replicas == list)
    });
}

fn wait_for_records(cluster: &Cluster) {
    let count = || cluster.admin("produce_count", json!({ "topic": TOPIC }));
    let goal = count().as_u64().unwrap() + 20;
    cluster.wait("acknowledged records", || count().as_u64() >= Some(goal));
}

/// Runs a roll. The brokers of a step are all down before the first of them starts again.
fn roll(cluster: &Cluster, args: &str) -> Outcome {
    let mut command = Process::command(binary().canonicalize().unwrap());
    command.args(["roll", "--parallel", "2", "--wait", "5m", "--restart", HOOK]);
    command.args(args.split(' ')).current_dir(cluster.dir());
    command.env("KLAMM_BOOTSTRAP_SERVER", cluster.bootstrap());
    let mut roll = command.stderr(Stdio::piped()).spawn().unwrap();

    let plan = args.rsplit(' ').next().unwrap();
    let (mut steps, mut stopped) = (Vec::new(), Vec::new());
    for line in BufReader::new(roll.stderr.take().unwrap()).lines() {
        let line = line.unwrap();
        println!("{line}");
        let Some(id) = line.strip_prefix("restart ") else {
            continue;
        };

        let id = id.parse().unwrap();
        cluster.stop(id);
        stopped.push(id);
        stopped.sort_unstable();
        if stopped != latest_step(cluster, plan) {
            continue;
        }

        wait_for_records(cluster);
        for &id in &stopped {
            cluster.restart(id);
            fs::write(cluster.dir().join(format!("restarted-{id}")), "").unwrap();
        }
        steps.push(std::mem::take(&mut stopped));
    }

    (roll.wait().unwrap().code().unwrap(), steps)
}

fn latest_step(cluster: &Cluster, plan: &str) -> Vec<u32> {
    let text = fs::read_to_string(cluster.dir().join(plan)).unwrap();
    let plan: Value = serde_json::from_str(&text).unwrap();

    let mut steps: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for node in plan["nodes"].as_array().unwrap() {
        let id = node["id"].as_u64().unwrap().try_into().unwrap();
        steps.entry(node["step"].as_u64()).or_default().push(id);
    }
    steps.pop_last().unwrap().1
}

fn main() -> ExitCode {
    let tests = [
        Test(
            "parallel_roll_loses_no_record",
            parallel_roll_loses_no_record,
        ),
        Test(
            "shorter_retention_reaches_one_broker",
            shorter_retention_reaches_one_broker,
        ),
    ];
    klamm_harness::run("racks", &tests, start)
}
