//! Two hosts drain their brokers at about the same time, for good or with the commands of the
//! systemd units.

use std::thread;
use std::time::Duration;

use klamm_harness::{Cluster, Shell};

use crate::rebalancer::set_interval;
use crate::{TOPIC, under_load, wait_for_original_leaders};

const DRAINED: [i32; 2] = [2, 3];
/// Each offset lets the second drain overwrite another request of the first.
const OFFSETS_MS: [u64; 5] = [0, 100, 200, 300, 500];

pub(crate) fn drains(cluster: &mut Cluster) {
    let cluster = &*cluster;
    drain_and_restore(cluster, "--plan drain.json", |_| {
        for partition in cluster.partitions(TOPIC) {
            let first = [partition.leader, partition.replicas[0]];
            assert!(!first.contains(&2) && !first.contains(&3), "{partition:?}");
        }
    });
}

pub(crate) fn deadlines(cluster: &mut Cluster) {
    let cluster = &*cluster;
    let rebalance_every = |seconds| {
        set_interval(cluster, seconds);
        Shell::new(cluster).run("klamm check --wait 2m", 0);
    };

    // These drains keep the replica orders, so the rebalancer would undo them.
    rebalance_every("3600");
    drain_and_restore(cluster, "--deadline 2m --plan drain.json", |lists| {
        assert_eq!(replica_lists(cluster), lists);
        for partition in cluster.partitions(TOPIC) {
            let preferred = partition.replicas[0];
            let has_moved = partition.leader != preferred;
            assert_eq!(has_moved, DRAINED.contains(&preferred), "{partition:?}");
        }
    });
    rebalance_every("3");
}

/// Drains both brokers with these `flags` at each offset, and restores them. In between, `verify`
/// receives the replica lists from before the drains.
fn drain_and_restore(cluster: &Cluster, flags: &str, verify: impl Fn(Vec<Vec<i32>>)) {
    under_load(cluster, || {
        for offset in OFFSETS_MS.map(Duration::from_millis) {
            let hosts = DRAINED.map(|id| (id, Shell::new(cluster)));
            let lists = replica_lists(cluster);

            run_both(&hosts, offset, |id| format!("klamm drain {id} {flags}"));
            verify(lists);

            run_both(&hosts, offset, |_| {
                "klamm restore --wait 1m --plan drain.json".to_owned()
            });
            wait_for_original_leaders(cluster);
        }
    });
}

fn replica_lists(cluster: &Cluster) -> Vec<Vec<i32>> {
    let partitions = cluster.partitions(TOPIC).into_iter();
    partitions.map(|partition| partition.replicas).collect()
}

/// Runs each host's command. The second begins `offset` after the first.
fn run_both(hosts: &[(i32, Shell); 2], offset: Duration, line: impl Fn(i32) -> String) {
    thread::scope(|scope| {
        for (id, shell) in hosts {
            let line = line(*id);
            scope.spawn(move || shell.run(&line, 0));
            thread::sleep(offset);
        }
    });
}
