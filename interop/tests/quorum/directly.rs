//! Apache Kafka's tools connected directly to the controller (KIP-919).

use klamm_harness::Cluster;

use crate::tools::tool;
use crate::{CONTROLLER, Context};

/// Runs every tool that supports this.
pub(crate) fn by_tools(context: &mut Context) {
    let name = context.topic("directly");
    let cluster = context.healthy_cluster();
    cluster.create_topic(&name, &[&[1, 2, 3]], &[]);
    let run_tool = |name: &str, args: &[&str]| directly(cluster, name, args);

    let status = run_tool("MetadataQuorumCommand", &["describe", "--status"]);
    let leader = status
        .lines()
        .find_map(|line| line.strip_prefix("LeaderId:"));
    assert_eq!(leader.unwrap().trim(), CONTROLLER.to_string(), "{status}");

    let levels = |output: String| -> Vec<String> {
        let lines = output.lines().filter_map(|line| line.split_once("Epoch:"));
        lines.map(|(levels, _)| levels.to_owned()).collect()
    };
    let of_brokers = levels(tool(cluster, "FeatureCommand", &["describe"]));
    assert!(!of_brokers.is_empty());
    assert_eq!(
        levels(run_tool("FeatureCommand", &["describe"])),
        of_brokers
    );

    let retention = "retention.ms=1234567";
    let set = ["--alter", "--add-config", retention];
    let of_topic = ["--entity-type", "topics", "--entity-name", &name];
    run_tool("ConfigCommand", &[&set[..], &of_topic].concat());
    cluster.wait("the config to reach the brokers", || {
        let describe = [&["--describe"], &of_topic[..]].concat();
        tool(cluster, "ConfigCommand", &describe).contains(retention)
    });
    let of_all = ["--describe", "--entity-type", "brokers", "--entity-default"];
    let by_broker = tool(cluster, "ConfigCommand", &of_all);
    assert!(by_broker.contains("min.insync.replicas"), "{by_broker}");
    assert_eq!(run_tool("ConfigCommand", &of_all), by_broker);

    let of_topic = ["--topic", &name];
    let allow = [
        "--add",
        "--allow-principal",
        "User:bob",
        "--operation",
        "Read",
    ];
    run_tool("AclCommand", &[&allow[..], &of_topic].concat());
    let list = [&["--list"], &of_topic[..]].concat();
    assert!(run_tool("AclCommand", &list).contains("User:bob"));
    cluster.wait("the ACL to reach the brokers", || {
        tool(cluster, "AclCommand", &list).contains("User:bob")
    });
    run_tool(
        "AclCommand",
        &[&["--remove", "--force"], &of_topic[..]].concat(),
    );
    assert!(!run_tool("AclCommand", &list).contains("User:bob"));

    let output = run_tool(crate::reassignments::TOOL, &["--list"]);
    assert!(
        output.contains("No partition reassignments found"),
        "{output}"
    );
    assert!(run_tool("ClusterTool", &["cluster-id"]).contains(cluster.id()));
    let output = run_tool("ClusterTool", &["list-endpoints"]);
    let endpoint = output
        .lines()
        .find(|line| line.trim_end().ends_with("controller"));
    assert!(
        endpoint.unwrap().starts_with(&CONTROLLER.to_string()),
        "{output}"
    );
}

/// Runs a tool with `--bootstrap-controller`. It must succeed.
fn directly(cluster: &Cluster, name: &str, args: &[&str]) -> String {
    let controllers = cluster.controllers();
    let at = ["--bootstrap-controller", &controllers];
    // This tool takes the flag after its subcommand; the others take it before.
    let args = match name {
        "ClusterTool" => [args, &at].concat(),
        _ => [&at, args].concat(),
    };
    let (status, output) = cluster.offline_tool(name, &args);
    assert_eq!(status, 0, "{name} {args:?}: {output}");
    output
}
