//! The drains of the incident guide that replace a leader which does not work. The `incidents` suite
//! has those that it takes from the advice of `check`.

use std::time::Duration;

use klamm_harness::{Cluster, Shell};

use crate::{under_load, wait_for_full_isrs};

const LIMIT: Duration = Duration::from_secs(15);

pub(crate) fn frozen(cluster: &mut Cluster) {
    drain_during(cluster, || cluster.pause(1), || cluster.resume(1));
}

pub(crate) fn hung_disk(cluster: &mut Cluster) {
    drain_during(cluster, || cluster.stall_disk(1), || cluster.resume_disk(1));
}

/// No follower can fetch from the leader, and its ISRs have not shrunk yet.
pub(crate) fn cut_off(cluster: &mut Cluster) {
    let links = [2, 3, 4].map(|follower| cluster.link(follower, 1));
    drain_during(
        cluster,
        || links.iter().for_each(|link| link.close()),
        || links.iter().for_each(|link| link.open()),
    );
}

/// Drains broker 1 as soon as its fault has begun, and restores it after the repair.
fn drain_during(cluster: &Cluster, fault: impl FnOnce(), repair: impl FnOnce()) {
    let shell = Shell::new(cluster);
    under_load(cluster, || {
        fault();
        let took = cluster.time_drain(1, || {
            shell.run("klamm drain 1", 0);
        });
        println!("the leaders moved after {took:.1?}");

        repair();
        assert!(took < LIMIT);
        wait_for_full_isrs(cluster);
        shell.run("klamm restore 1", 0);
    });
}
