//! Voters that run, but cannot vote.

use klamm_harness::{Cluster, Nodes, Program, Spec, binary, free_ports};

use crate::{check, klamm};

/// A voter keeps up with the quorum leader, but receives no Vote request.
///
/// Starts klamm's own nodes, because the diagnosis does not depend on the server.
pub(crate) fn broken_listener(_: &mut Cluster) {
    let program = || Program::Klamm(binary().to_owned());
    let stop_102 = ["--stop", "102"];
    let nodes = Spec::separate(3, 1)
        .controllers(program())
        .broker(1, program())
        .start_nodes(|nodes| check(nodes, &stop_102)["verdict"] == "safe");
    let restart_101_at = |address: &str| {
        nodes.stop(101);
        nodes.set_property(101, "listeners", &format!("CONTROLLER://{address}"));
        nodes.restart(101);
    };

    restart_101_at(&format!("127.0.0.1:{}", free_ports(1)[0]));
    nodes.wait("the fault of voter 101", || {
        let report = check(&nodes, &stop_102);
        assert_ne!(report["ok"], true, "{report}");
        report["causes"][0]["cause"] == "voter_unreachable" && report["causes"][0]["node"] == 101
    });
    // The quorum does not need that voter for a broker's stop, or for its own repair.
    for node in ["1", "101"] {
        nodes.wait("an approved stop", || {
            check(&nodes, &["--strict", "--stop", node])["ok"] == true
        });
    }

    restart_101_at(&nodes.controller(101));
    nodes.wait("the repair", || {
        check(&nodes, &stop_102)["verdict"] == "safe"
    });
}

/// A combined node of a dynamic quorum returns from a disk replacement only as an observer.
pub(crate) fn replaced_disk(_: &mut Cluster) {
    let is_healthy = |nodes: &Nodes| check(nodes, &["--strict"])["ok"] == true;
    let nodes = Spec::combined(3).dynamic_quorum().start();
    nodes.wait("a healthy cluster", || is_healthy(&nodes));
    nodes.stop(3);
    nodes.restart_with_empty_disk(3);
    let mut commands = Vec::<String>::new();
    nodes.wait("the quorum commands", || {
        let report = check(&nodes, &[]);
        let printed = report["causes"][0]["commands"].clone();
        commands = serde_json::from_value(printed).unwrap_or_default();
        let cause = &report["causes"][0];
        let is_named = cause["cause"] == "voter_lagging" && cause["node"] == 3;
        is_named && report["brokers"][2]["state"] == "responding" && commands.len() == 2
    });
    for command in commands {
        let config = nodes.config_file(3);
        let command = command.replace("NODE_PROPERTIES_FILE", config.to_str().unwrap());
        let args = Vec::from_iter(command.split(' ').skip(1));
        let output = klamm(&nodes, &args).output().unwrap();
        assert!(output.status.success(), "{command}: {output:?}");
    }
    nodes.wait("a full quorum", || is_healthy(&nodes));

    // The quorum now needs the vote of node 3 for every change.
    nodes.kill(1);
    let args = [
        "--create",
        "--topic",
        "orders",
        "--replica-assignment",
        "2:3",
    ];
    nodes.wait("a new topic", || {
        nodes.tool("TopicCommand", &args);
        let partitions = nodes.partitions_now("orders");
        partitions.iter().any(|partition| partition.leader == 2)
    });
}
