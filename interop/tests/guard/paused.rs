//! A broker that its guard has paused.

use std::thread::sleep;
use std::time::{Duration, Instant};

use klamm_testkit::eventually_blocking;

use crate::failover::FAULT_LIMIT;
use crate::faults::Fault;
use crate::guards::TIMEOUT;
use crate::testbed::{Mode, Testbed};

pub(crate) fn resumes_when_the_guard_is_killed(testbed: &mut Testbed) {
    for fault in [Fault::FrozenFileSystem, Fault::HungDevice] {
        let mut delay = Duration::MAX;
        let outcome = testbed.trial(Mode::Guarded, |testbed| {
            pause(testbed, fault);
            let start = Instant::now();
            let _guard = testbed.guards.kill(3);
            eventually_blocking("the broker to run", || !testbed.cluster.is_stopped(3));
            delay = start.elapsed();
            println!("    the broker ran again after {delay:.1?}");
        });
        outcome.assert_records_are_safe();
        assert!(delay <= Duration::from_secs(1));
    }
}

/// No process can exit while it waits for a disk, so the shutdown completes only after the thaw.
pub(crate) fn stops_on_sigterm(testbed: &mut Testbed) {
    let outcome = testbed.trial(Mode::Guarded, |testbed| {
        pause(testbed, Fault::FrozenFileSystem);
        let cluster = &mut testbed.cluster;
        cluster.node(3).signal("TERM");
        cluster.wait("the broker to run", |cluster| !cluster.is_stopped(3));
        sleep(3 * TIMEOUT);
        assert!(!cluster.is_stopped(3), "the broker was paused again");
        testbed.repair(3);
        let cluster = &mut testbed.cluster;
        cluster.wait("the exit", |cluster| cluster.node(3).exit_status());
        // The broker's log is no evidence, because Log4j shuts down at the same time.
        let marker = cluster.disk(3).path().join(".kafka_cleanshutdown");
        let is_clean = marker.exists();
        testbed.inject(Fault::Kill, &[3]);
        assert!(is_clean, "the shutdown was not clean");
    });
    outcome.assert_records_are_safe();
}

pub(crate) fn stops_on_sigkill(testbed: &mut Testbed) {
    let outcome = testbed.trial(Mode::Guarded, |testbed| {
        pause(testbed, Fault::FrozenFileSystem);
        testbed.cluster.node(3).signal("KILL");
        // The threads that wait for the disk keep the sockets open, so the clients need the resets.
        assert_eq!(testbed.wait_for_failover(FAULT_LIMIT), []);
        testbed.repair(3);
        let cluster = &mut testbed.cluster;
        cluster.wait("the exit", |cluster| cluster.node(3).exit_status());
        testbed.inject(Fault::Kill, &[3]);
    });
    outcome.assert_records_are_safe();
}

pub(crate) fn guard_logs_to_the_hung_disk(testbed: &mut Testbed) {
    let cluster = &mut testbed.cluster;
    testbed.guards.stop(cluster, 3);
    testbed.guards.start(cluster, 3, cluster.disk(3).path());
    let outcome = testbed.trial(Mode::Guarded, |testbed| {
        pause(testbed, Fault::FrozenFileSystem);
        let lagging = testbed.wait_for_failover(FAULT_LIMIT);
        assert!(lagging.iter().all(|client| client.is_consumer));
    });
    testbed.guards.stop(&mut testbed.cluster, 3);
    outcome.assert_records_are_safe();
}

fn pause(testbed: &mut Testbed, fault: Fault) {
    testbed.inject(fault, &[3]);
    testbed
        .cluster
        .wait("a paused and fenced broker", |cluster| {
            cluster.is_stopped(3) && !cluster.metadata.is_active(3)
        });
}
