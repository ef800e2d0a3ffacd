//! `klamm drill` on a cluster that loses a broker during the drill.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use klamm_harness::Cluster;
use serde_json::Value;

/// The drill reports the broker's failure, the leader changes and its return, and loses no records.
pub(crate) fn sees_a_failover(cluster: &Cluster, broker: i32) {
    let id = broker.unsigned_abs();
    let mut child = start(cluster);
    let mut stderr = BufReader::new(child.stderr.take().unwrap()).lines();
    let mut expect = |text: &str| {
        let mut before = Vec::new();
        for line in stderr.by_ref() {
            before.push(line.unwrap());
            if before.last().unwrap().contains(text) {
                return;
            }
        }
        panic!("{text:?} is not in {before:#?}");
    };
    expect("disrupt the cluster now");
    cluster.kill(id);
    expect(&format!("broker {id} is offline"));
    expect(&format!("from broker {id} to"));
    cluster.restart(id);
    expect(&format!("broker {id} is back"));
    expect("all replicas are in sync");
    let pid = child.id().to_string();
    assert!(
        Command::new("kill")
            .args(["-INT", &pid])
            .status()
            .unwrap()
            .success()
    );
    expect("reading the records back");
    let rest: Vec<String> = stderr.map(Result::unwrap).collect();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{}: {rest:#?}", output.status);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    for none in ["lost", "doubled", "out_of_order"] {
        assert_eq!(report[none], 0, "{report:#}");
    }
    assert!(report["acked"].as_u64() > Some(0), "{report:#}");
    assert!(report["partitions_hit"].as_u64() > Some(0), "{report:#}");
    assert!(
        report["unavailability_ms"]["max"].as_u64() > Some(0),
        "{report:#}"
    );
    // The drill deletes what it created.
    assert!(
        !rest.iter().any(|line| line.contains("may still exist")),
        "{rest:#?}"
    );
    cluster.wait_for_brokers(&[1, 2, 3]);
}

/// The drill exits on its own if the awaited event does not occur, or if this process dies.
fn start(cluster: &Cluster) -> Child {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "--"]);
    command.arg(klamm_harness::binary());
    command.args(["drill", "--bootstrap-server", &cluster.bootstrap()]);
    command.args(["--partitions", "6", "--rate", "200", "--duration", "5m"]);
    command.args(["--output", "json"]);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let child = command.spawn();
    child.unwrap_or_else(|error| panic!("{command:?}: {error}"))
}
