//! Two hosts drain their brokers at about the same time, for good or with the commands of the
//! systemd units.

use std::thread;
use std::time::Duration;

use klamm_harness::{Cluster, Shell};

use crate::{TOPIC, under_load, wait_for_original_leaders};

pub(crate) fn drains(cluster: &mut Cluster) {
    let cluster = &*cluster;
    under_load(cluster, || {
        // Each offset lets the second drain overwrite another request of the first.
        for offset_ms in [0, 100, 200, 300, 500] {
            let offset = Duration::from_millis(offset_ms);
            let hosts = [2, 3].map(|id| (id, Shell::new(cluster)));

            run_both(&hosts, offset, |id| {
                format!("klamm drain {id} --plan drain.json")
            });
            for partition in cluster.partitions(TOPIC) {
                let first = [partition.leader, partition.replicas[0]];
                assert!(!first.contains(&2) && !first.contains(&3), "{partition:?}");
            }

            run_both(&hosts, offset, |_| {
                "klamm restore --wait 1m --plan drain.json".to_owned()
            });
            wait_for_original_leaders(cluster);

            let lists = replica_lists(cluster);
            run_both(&hosts, offset, |id| {
                format!("klamm drain {id} --deadline 2m --plan drain.json")
            });
            assert_eq!(replica_lists(cluster), lists);
            for partition in cluster.partitions(TOPIC) {
                let preferred = partition.replicas[0];
                assert!(
                    preferred == 1 || partition.leader != preferred,
                    "{partition:?}"
                );
            }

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
