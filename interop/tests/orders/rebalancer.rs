//! A broker restarts with a short retention, and `klamm elect --all` refuses it.

use std::fs;

use klamm_harness::java::json;
use klamm_harness::{Cluster, Shell, printed};

use crate::{TOPIC, under_load, wait_for_full_isrs, wait_for_records};

const INTERVAL: &str = "leader.imbalance.check.interval.seconds";
const CONTROLLER: u32 = 101;
/// A topic that nothing but the rebalancer elects.
const WITNESS: &str = "witness";

pub(crate) fn refusal(cluster: &mut Cluster) {
    let cluster = &*cluster;
    let shell = Shell::new(cluster);
    cluster.create_topic(WITNESS, &[&[3, 4]], &[]);

    under_load(cluster, || {
        // The election must precede the rebalancer's next round.
        set_interval(cluster, "3600");
        restart_with(cluster, "1000", || {});
        cluster.wait("the deletion", || {
            let segments = cluster.segments(1, TOPIC, 0).unwrap();
            !segments[0].ends_with(format!("{:020}.log", 0))
        });
        let refusal = shell.run("klamm elect --all", 1);

        let reorder = json!({ "topic": WITNESS, "partition": 0, "replicas": [4, 3] });
        cluster.admin("reassign", reorder);
        set_interval(cluster, "3");
        cluster.wait_for_topic(WITNESS, "the rebalancer", |all| all[0].leader == 4);
        wait_for_records(cluster);
        assert!(cluster.partitions(TOPIC).iter().all(|it| it.leader != 1));

        repair(cluster, &shell, &refusal);
    });
    cluster.admin("delete_topics", json!({ "topics": [WITNESS] }));
}

/// Takes the steps that `refusal` has printed.
fn repair(cluster: &Cluster, shell: &Shell, refusal: &str) {
    const WEEK_MS: &str = "604800000";
    restart_with(cluster, WEEK_MS, || {});

    let list = printed(refusal, "klamm check --gaps ");
    let listed = shell.run(&format!("{list} --output plain"), 1);
    shell.run(printed(refusal, "klamm check --stop "), 0);

    let log_dir = cluster.data_dir(1);
    restart_with(cluster, WEEK_MS, || {
        for entry in fs::read_dir(&log_dir).unwrap() {
            let path = entry.unwrap().path();
            if listed.contains(&format!("directory={}\n", path.display())) {
                fs::remove_dir_all(path).unwrap();
            }
        }
    });

    shell.run(list, 0);
    shell.run(printed(refusal, "klamm restore "), 0);
    shell.run("klamm elect --all", 0);
}

/// Restarts broker 1 with this retention and segment age, and waits until it is in sync.
fn restart_with(cluster: &Cluster, retention_ms: &str, while_stopped: impl FnOnce()) {
    cluster.stop(1);
    while_stopped();
    cluster.set_property(1, "log.retention.ms", retention_ms);
    cluster.set_property(1, "log.roll.ms", retention_ms);
    cluster.restart(1);
    wait_for_full_isrs(cluster);
}

/// The interval is a static property of the controller.
pub(crate) fn set_interval(cluster: &Cluster, seconds: &str) {
    cluster.stop(CONTROLLER);
    cluster.set_property(CONTROLLER, INTERVAL, seconds);
    cluster.restart(CONTROLLER);
    cluster.active_controller();
}
