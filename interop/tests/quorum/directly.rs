//! Apache Kafka's tools connected directly to the controller (KIP-919).

use klamm_harness::Cluster;

use crate::tools::tool;
use crate::{CONTROLLER, Context};

/// Runs every tool that supports this.
pub(crate) fn by_tools(context: &mut Context) {
    let name = context.topic("directly");
    let cluster = context.whole();
    cluster.create_topic(&name, &[&[1, 2, 3]], &[]);
    let ask = |name: &str, args: &[&str]| directly(cluster, name, args);

    let status = ask("MetadataQuorumCommand", &["describe", "--status"]);
    let leader = status
        .lines()
        .find_map(|line| line.strip_prefix("LeaderId:"));
    assert_eq!(leader.unwrap().trim(), CONTROLLER.to_string(), "{status}");

    let levels = |said: String| -> Vec<String> {
        let lines = said.lines().filter_map(|line| line.split_once("Epoch:"));
        lines.map(|(levels, _)| levels.to_owned()).collect()
    };
    let of_brokers = levels(tool(cluster, "FeatureCommand", &["describe"]));
    assert!(!of_brokers.is_empty());
    assert_eq!(levels(ask("FeatureCommand", &["describe"])), of_brokers);

    let retention = "retention.ms=1234567";
    let set = ["--alter", "--add-config", retention];
    let of_topic = ["--entity-type", "topics", "--entity-name", &name];
    ask("ConfigCommand", &[&set[..], &of_topic].concat());
    cluster.wait("the config to reach the brokers", || {
        let describe = [&["--describe"], &of_topic[..]].concat();
        tool(cluster, "ConfigCommand", &describe).contains(retention)
    });
    let of_all = ["--describe", "--entity-type", "brokers", "--entity-default"];
    let by_broker = tool(cluster, "ConfigCommand", &of_all);
    assert!(by_broker.contains("min.insync.replicas"), "{by_broker}");
    assert_eq!(ask("ConfigCommand", &of_all), by_broker);

    let of_topic = ["--topic", &name];
    let allow = [
        "--add",
        "--allow-principal",
        "User:bob",
        "--operation",
        "Read",
    ];
    ask("AclCommand", &[&allow[..], &of_topic].concat());
    let list = [&["--list"], &of_topic[..]].concat();
    assert!(ask("AclCommand", &list).contains("User:bob"));
    cluster.wait("the ACL to reach the brokers", || {
        tool(cluster, "AclCommand", &list).contains("User:bob")
    });
    ask(
        "AclCommand",
        &[&["--remove", "--force"], &of_topic[..]].concat(),
    );
    assert!(!ask("AclCommand", &list).contains("User:bob"));

    let said = ask(crate::reassignments::TOOL, &["--list"]);
    assert!(said.contains("No partition reassignments found"), "{said}");
    assert!(ask("ClusterTool", &["cluster-id"]).contains(cluster.id()));
    let said = ask("ClusterTool", &["list-endpoints"]);
    let endpoint = said
        .lines()
        .find(|line| line.trim_end().ends_with("controller"));
    assert!(
        endpoint.unwrap().starts_with(&CONTROLLER.to_string()),
        "{said}"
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
    let (status, said) = cluster.offline_tool(name, &args);
    assert_eq!(status, 0, "{name} {args:?}: {said}");
    said
}
