//! Brokers register with the controller and follow the quorum.

use crate::klamm::klamm;
use crate::{CONTROLLER, Context};

/// Apache Kafka's client and `klamm leaders` see three brokers.
pub(crate) fn in_service(context: &mut Context) {
    let cluster = context.healthy_cluster();
    let output = klamm(&["leaders", "--bootstrap-server", &cluster.bootstrap()]);
    for id in [1, 2, 3] {
        assert!(output.contains(&cluster.broker(id)), "{output}");
    }
}

/// Apache's tool sees one voter, which is the leader, and three observers without lag.
pub(crate) fn quorum(context: &mut Context) {
    let cluster = context.healthy_cluster();
    let describe = |what: &str| {
        let (status, output) = cluster.tool("MetadataQuorumCommand", &["describe", what]);
        assert_eq!(status, 0, "{output}");
        output
    };
    let status = describe("--status");
    assert!(
        field_value(&status, "ClusterId").contains(cluster.id()),
        "{status}"
    );
    assert_eq!(
        field_value(&status, "LeaderId"),
        CONTROLLER.to_string(),
        "{status}"
    );
    let voters = field_value(&status, "CurrentVoters");
    assert!(
        voters.contains(&format!("\"id\": {CONTROLLER}")),
        "{status}"
    );
    assert!(voters.contains("directoryId"), "{status}");
    let observers = field_value(&status, "CurrentObservers");
    for id in [1, 2, 3] {
        assert!(observers.contains(&format!("\"id\": {id}")), "{status}");
    }
    cluster.wait("observers without lag", || {
        let rows = describe("--replication");
        let rows: Vec<Vec<&str>> = rows
            .lines()
            .skip(1)
            .map(|row| row.split_whitespace().collect())
            .filter(|row: &Vec<&str>| row.len() > 5)
            .collect();
        // NodeId, DirectoryId, LogEndOffset, Lag, ..., Status
        rows.len() == 4 && rows.iter().all(|row| row[3] == "0")
    });
}

/// The value after a name and a colon.
fn field_value(text: &str, name: &str) -> String {
    let line = text.lines().find(|line| line.starts_with(name));
    let value = line.and_then(|line| line.split_once(':'));
    let (_, value) = value.unwrap_or_else(|| panic!("no {name} in {text}"));
    value.trim().to_owned()
}
