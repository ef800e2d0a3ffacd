//! `klamm roll` under load, verified with Apache Kafka's tools.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use klamm_harness::Cluster;
use serde_json::json;

use crate::Context;

const TOPIC: &str = "rolling";

/// Stands in for the operator's restart command: hands the restart to the test and waits for it.
const HOOK: &str = r#"echo "restart $KLAMM_NODE_ID"
until [ -e "restarted-$KLAMM_NODE_ID" ]; do sleep 0.1; done"#;

/// Must run before any test that creates a partition with a single replica, which fails the check.
pub(crate) fn restart(context: &mut Context) {
    let cluster = context.with_down(&[]);
    let replicas: [&[i32]; 6] = [
        &[1, 2, 3],
        &[2, 3, 1],
        &[3, 1, 2],
        &[1, 3, 2],
        &[2, 1, 3],
        &[3, 2, 1],
    ];
    cluster.create_topic(TOPIC, &replicas, &[("min.insync.replicas", "2")]);
    let before = describe(cluster);
    assert_eq!(before.len(), replicas.len());

    let load = json!({ "topic": TOPIC, "pause_ms": 10 });
    cluster.admin("produce_start", load.clone());
    let wait_for_writes = || {
        let count = || {
            cluster
                .admin("produce_count", load.clone())
                .as_u64()
                .unwrap()
        };
        let start = count();
        cluster.wait("acknowledged writes", || count() > start + 20);
    };
    wait_for_writes();

    let mut roll = Command::new(klamm_harness::binary().canonicalize().unwrap())
        .args(["roll", "--restart", HOOK, "--plan", "roll.json"])
        .args(["--settle", "1s", "--wait", "5m"])
        .args(["--bootstrap-server", &cluster.broker(1)])
        .current_dir(cluster.dir())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let (mut restarted, mut output) = (Vec::new(), Vec::new());
    for line in BufReader::new(roll.stderr.take().unwrap()).lines() {
        let line = line.unwrap();
        if let Some(broker) = line.strip_prefix("restart ") {
            let id = broker.parse().unwrap();
            cluster.stop(id);
            wait_for_writes();
            cluster.restart(id);
            restarted.push(id);
            std::fs::write(cluster.dir().join(format!("restarted-{id}")), "").unwrap();
        }
        output.push(line);
    }
    assert!(roll.wait().unwrap().success(), "{}", output.join("\n"));
    assert_eq!(restarted, [1, 2, 3]);
    assert_eq!(describe(cluster), before);
    for weight in ["size", "rate --sample 1s"] {
        let ran = crate::klamm::klamm_on(cluster, &format!("balance --dry-run --weight {weight}"));
        assert_eq!(ran.status, 0, "{}", ran.shown());
    }

    // This call fails if any send has failed.
    let audit = cluster.admin("produce_stop", load);
    assert_eq!(
        [&audit["missing"], &audit["twice"], &audit["out_of_order"]],
        [0; 3],
        "{audit}"
    );
    topic_tool(cluster, "--delete");
    cluster.wait("the topic's deletion", || {
        cluster.all_partitions().iter().all(|p| p.topic != TOPIC)
    });
}

/// Each partition's leader and replicas, according to `kafka-topics.sh`.
fn describe(cluster: &Cluster) -> Vec<(String, String)> {
    let field = |line: &str, name| {
        Some(
            line.split('\t')
                .find_map(|field| field.strip_prefix(name))?
                .to_owned(),
        )
    };
    let output = topic_tool(cluster, "--describe");
    output
        .lines()
        .filter_map(|line| field(line, "Leader: ").zip(field(line, "Replicas: ")))
        .collect()
}

fn topic_tool(cluster: &Cluster, action: &str) -> String {
    let (status, output) = cluster.tool("TopicCommand", &[action, "--topic", TOPIC]);
    assert_eq!(status, 0, "{output}");
    output
}
