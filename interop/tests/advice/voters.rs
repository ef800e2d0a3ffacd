//! A voter that keeps up with the quorum leader, but receives no Vote request.

use klamm_harness::{Cluster, Program, Spec, binary, free_ports};

use crate::check;

/// Starts klamm's own nodes, because the diagnosis does not depend on the server.
pub(crate) fn broken_listener(_: &mut Cluster) {
    let program = || Program::Klamm(binary().to_owned());
    let stop_102 = ["--strict", "--stop", "102"];
    let nodes = Spec::separate(3, 1)
        .controllers(program())
        .broker(1, program())
        .start_nodes(|nodes| check(nodes, &stop_102)["ok"] == true);
    let restart_101_at = |address: &str| {
        nodes.stop(101);
        nodes.set_property(101, "listeners", &format!("CONTROLLER://{address}"));
        nodes.restart(101);
    };

    restart_101_at(&format!("127.0.0.1:{}", free_ports(1)[0]));
    nodes.wait("a doubt about voter 101", || {
        let report = check(&nodes, &stop_102);
        assert_ne!(report["ok"], true, "{report}");
        let unverified = report["unverified"].to_string();
        report["verdict"] == "unverified" && unverified.contains("controller 101 can vote")
    });
    // The quorum does not need that voter for a broker's stop, or for its own repair.
    for node in ["1", "101"] {
        nodes.wait("an approved stop", || {
            check(&nodes, &["--strict", "--stop", node])["ok"] == true
        });
    }

    restart_101_at(&nodes.controller(101));
    nodes.wait("the repair", || check(&nodes, &stop_102)["ok"] == true);
}
