//! Runs Apache Kafka's tools, which must succeed.

use klamm_harness::Cluster;

/// Runs a tool of `org.apache.kafka.tools` and returns its output.
pub(crate) fn tool(cluster: &Cluster, name: &str, args: &[&str]) -> String {
    let (status, printed) = cluster.tool(name, args);
    assert_eq!(status, 0, "{name} {args:?}: {printed}");
    printed
}

/// Retries a tool until it succeeds: it picks any broker, and one with stale metadata rejects a
/// valid request.
pub(crate) fn tool_in_time(cluster: &Cluster, name: &str, args: &[&str]) -> String {
    let mut printed = String::new();
    cluster.wait(&format!("{name} {args:?} to succeed"), || {
        let (status, output) = cluster.tool(name, args);
        printed = output;
        status == 0
    });
    printed
}
