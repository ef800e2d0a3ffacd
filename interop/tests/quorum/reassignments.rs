//! Partition reassignments with Apache Kafka's tool.

use klamm_harness::Cluster;
use klamm_harness::java::json;

use crate::Context;
use crate::tools::tool_in_time;

pub(crate) const TOOL: &str = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand";
/// Enough records to make a reassignment outlast any test.
const RECORD_BYTES: u32 = 10_000;
const RECORDS: u64 = 500;

/// Generates, executes and verifies a reassignment.
pub(crate) fn executed(context: &mut Context) {
    let name = context.topic("reassignments");
    let cluster = context.healthy_cluster();
    cluster.create_topic(&name, &[&[1, 2], &[2, 1], &[1, 2]], &[]);
    let topics = json!({ "version": 1, "topics": [{ "topic": name }] });
    let topics = file(cluster, &topics.to_string());
    let of_topics = [
        "--topics-to-move-json-file",
        &topics,
        "--broker-list",
        "2,3",
    ];
    let generated = tool_in_time(cluster, TOOL, &[&["--generate"], &of_topics[..]].concat());
    let proposed = generated.lines().rfind(|line| line.starts_with('{'));
    let plan = file(cluster, proposed.unwrap());
    let of_plan = ["--reassignment-json-file", &plan];
    let output = tool_in_time(cluster, TOOL, &[&["--execute"], &of_plan[..]].concat());
    assert!(output.contains("Successfully started"), "{output}");
    cluster.wait("the reassignment to complete", || {
        let output = tool_in_time(cluster, TOOL, &[&["--verify"], &of_plan[..]].concat());
        (0..3).all(|index| output.contains(&format!("{name}-{index} is completed")))
    });
    let on_both = |ids: &[i32]| ids.len() == 2 && ids.contains(&2) && ids.contains(&3);
    cluster.wait_for_topic(&name, "its new replicas", |partitions| {
        let mut all = partitions.iter();
        partitions.len() == 3 && all.all(|p| on_both(&p.replicas) && on_both(&p.isr))
    });
}

/// Cancelling a slow reassignment restores the previous state and keeps every record. The replicas
/// keep the reassignment's order, in which the two original ones are ordered as before.
pub(crate) fn cancelled(context: &mut Context) {
    let name = context.topic("reassignments");
    let cluster = context.healthy_cluster();
    cluster.create_topic(&name, &[&[1, 2]], &[]);
    cluster.admin(
        "produce_start",
        json!({ "topic": name, "bytes": RECORD_BYTES }),
    );
    let topic = json!({ "topic": name });
    cluster.wait("records", || {
        cluster.admin("produce_count", topic.clone()).as_u64() > Some(RECORDS)
    });
    let partition = json!({ "topic": name, "partition": 0, "replicas": [1, 3] });
    let plan = json!({ "version": 1, "partitions": [partition] });
    let plan = file(cluster, &plan.to_string());
    let of_plan = ["--reassignment-json-file", &plan];
    let execute = ["--execute", "--throttle", "1000"];
    let output = tool_in_time(cluster, TOOL, &[&execute[..], &of_plan[..]].concat());
    assert!(output.contains("Successfully started"), "{output}");
    let listed = tool_in_time(cluster, TOOL, &["--list"]);
    assert!(listed.contains(&format!("{name}-0")), "{listed}");
    let output = tool_in_time(cluster, TOOL, &[&["--verify"], &of_plan[..]].concat());
    assert!(output.contains("still in progress"), "{output}");
    let output = tool_in_time(cluster, TOOL, &[&["--cancel"], &of_plan[..]].concat());
    assert!(output.contains("Successfully cancelled"), "{output}");
    cluster.wait_for_topic(&name, "its original replicas", |partitions| {
        partitions[0].replicas == [1, 2] && partitions[0].isr.len() == 2
    });
    let listed = tool_in_time(cluster, TOOL, &["--list"]);
    assert!(!listed.contains(&name), "{listed}");
    context.assert_nothing_lost(&name);
}

/// Writes `text` to a new file on every call.
pub(crate) fn file(cluster: &Cluster, text: &str) -> String {
    let count = std::fs::read_dir(cluster.dir()).unwrap().count();
    let path = cluster.dir().join(format!("reassignment-{count}.json"));
    std::fs::write(&path, text).unwrap();
    path.display().to_string()
}
