//! The drains of the incident guide that replace a leader which does not work. The `incidents` suite
//! has those that it takes from the advice of `check`.

use std::thread;
use std::time::{Duration, Instant};

use klamm_harness::{Cluster, Shell, Wire, full_metadata_request};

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
        let took = thread::scope(|scope| {
            let started = Instant::now();
            scope.spawn(|| shell.run("klamm drain 1", 0));
            cluster.wait("the new leaders", || !is_leader(cluster, 1));
            started.elapsed()
        });
        println!("the leaders moved after {took:.1?}");

        repair();
        assert!(took < LIMIT);
        wait_for_full_isrs(cluster);
        shell.run("klamm restore 1", 0);
    });
}

/// Reads the metadata of broker 2, because the Admin client could wait for the faulty broker.
fn is_leader(cluster: &Cluster, broker: i32) -> bool {
    let metadata = Wire::connect(&cluster.broker(2)).call(12, &full_metadata_request());
    let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.any(|partition| partition.leader_id == broker)
}
