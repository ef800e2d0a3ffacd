//! `klamm history` on the log of a scripted failover.

use expect_test::expect;

use crate::Context;
use crate::klamm::klamm;
use crate::phantoms::Phantoms;
use crate::wire::{PREFERRED, UNCLEAN, elect};

pub(crate) fn matches_the_script(context: &mut Context) {
    let mut brokers = Phantoms::start(&context.program, 5);
    let election = |kind| elect(kind, Some(&[("orders", &[0])]));
    brokers.create("orders", 1, &[1, 2, 3, 4, 5]);
    brokers.reassign("orders", 1, &[2, 3, 4, 5, 1]);
    brokers.wire.call(2, &election(PREFERRED));
    brokers.reassign("orders", 1, &[3, 4, 5]);
    brokers.set_fenced(3, true);
    brokers.replace(4);
    brokers.set_fenced(5, true);
    brokers.set_fenced(5, false);
    brokers.set_fenced(5, true);
    brokers.wire.call(2, &election(UNCLEAN));

    // A later epoch and a snapshot must not hide the earlier records.
    let cluster = &brokers.cluster;
    let snapshots = || cluster.metadata_files("checkpoint").len();
    let before = snapshots();
    cluster.kill(101);
    cluster.set_property(101, "metadata.log.max.record.bytes.between.snapshots", "1");
    cluster.restart(101);
    cluster.wait("a snapshot", || snapshots() > before);

    let expected = expect![[r#"
        previous_leader=none leader=1 cause=created
        previous_leader=1 leader=2 cause=preferred_election
        previous_leader=2 leader=3 cause=reassignment
        previous_leader=3 leader=4 cause=broker_fenced
        previous_leader=4 leader=5 cause=broker_unregistered
        previous_leader=5 leader=none cause=broker_fenced
        previous_leader=none leader=5 cause=broker_unfenced
        previous_leader=5 leader=none cause=broker_fenced
        previous_leader=none leader=4 cause=unclean_election"#]];
    for source in [
        format!("--dir {}", cluster.data_dir(101).display()),
        format!("--bootstrap-controller {}", cluster.controller(101)),
    ] {
        expected.assert_eq(&changes(&source));
    }
}

/// The leaders and the cause of each change.
fn changes(source: &str) -> String {
    let run = klamm(&format!("history --output plain {source}"));
    assert_eq!(run.status, 0, "{}", run.stderr);
    let is_shown = |field: &&str| field.contains("leader=") || field.starts_with("cause=");
    let lines = run
        .stdout
        .lines()
        .filter(|line| line.starts_with("change "));
    let lines = lines.map(|line| Vec::from_iter(line.split(' ').filter(is_shown)).join(" "));
    Vec::from_iter(lines).join("\n")
}
