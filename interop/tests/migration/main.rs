//! Follows docs/nodes/quorum-migration.md: replaces three Apache Kafka controllers with klamm and
//! rolls back, under load on three Apache Kafka brokers and with mutual TLS on the controller
//! listener.

#![allow(clippy::unwrap_used, reason = "a test panics where it fails")]
#![allow(clippy::print_stdout, reason = "the test reports its steps")]

mod deployment;
mod workload;

use std::process::ExitCode;

use deployment::{Deployment, QuorumKind, Tool};
use klamm_harness::{Program, Test};
use workload::Workload;

fn migrate_and_roll_back(kind: QuorumKind) {
    let deployment = Deployment::start(kind);
    let workload = Workload::start(&deployment.cluster);
    let klamm = Program::Klamm(klamm_harness::binary().to_owned());

    // In each direction, the new implementation's followers and tool work with the old one's leader.
    for (program, tool) in [(klamm, Tool::Klamm), (Program::Apache, Tool::Apache)] {
        let (leader, followers) = deployment.wait_until_healthy();
        for &follower in &followers {
            deployment.replace(follower, &program);
            workload.wait_for_progress();
        }
        deployment.replace_disk(followers[0], leader, tool);
        if kind == QuorumKind::Static && tool == Tool::Apache {
            deployment.upgrade_kraft_version();
        }
        workload.wait_for_progress();
        assert_eq!(
            deployment.leader(tool),
            leader,
            "the quorum leader should not change while followers are replaced"
        );

        deployment.replace(leader, &program);
        workload.wait_for_progress();
    }
    workload.verify();
}

fn main() -> ExitCode {
    let mut tests = vec![Test("dynamic_quorum_migrates_and_rolls_back", |()| {
        migrate_and_roll_back(QuorumKind::Dynamic)
    })];
    if klamm_harness::is_full() {
        tests.push(Test("static_quorum_migrates_and_rolls_back", |()| {
            migrate_and_roll_back(QuorumKind::Static)
        }));
    }
    klamm_harness::run("migration", &tests, || ())
}
