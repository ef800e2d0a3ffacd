//! The three faults, once each, on other kinds of cluster.

use klamm_harness::Wire;

use crate::admin::{Admin, BROKER};
use crate::cluster::address;
use crate::failover::{FAULT_LIMIT, assert_handled, once};
use crate::faults::Fault::{FrozenFileSystem, Kill, Sigstop};
use crate::testbed::{Mode, Testbed};

pub(crate) fn three_faults(testbed: &mut Testbed) {
    for fault in [Sigstop, FrozenFileSystem, Kill] {
        once(testbed, fault);
    }
}

/// klamm's controller fences a broker that has exited by itself, possibly before the guard does.
pub(crate) fn klamm_controller(testbed: &mut Testbed) {
    once(testbed, Sigstop);
    once(testbed, FrozenFileSystem);
    let outcome = testbed.trial(Mode::Guarded, |testbed| {
        testbed.inject(Kill, &[3]);
        assert_eq!(testbed.wait_for_failover(FAULT_LIMIT), []);
    });
    outcome.assert_records_are_safe();
}

/// The cordoned directory hangs. It has partitions, but not the metadata log.
pub(crate) fn cordoned_directory(testbed: &mut Testbed) {
    let cluster = &mut testbed.cluster;
    let dir = cluster.disk(3).path().to_str().unwrap();
    let mut admin = Admin(Wire::connect(&address(3)));
    admin.configure(BROKER, "3", "cordoned.log.dirs", dir);
    let before = cluster.wait("the cordon", |cluster| {
        let broker = cluster.metadata.broker(3).unwrap();
        let is_cordoned = broker.cordoned_log_dirs.iter().flatten().count() == 1;
        is_cordoned.then(|| (broker.log_dirs.clone(), broker.cordoned_log_dirs.clone()))
    });
    for fault in [Sigstop, FrozenFileSystem, Kill] {
        let outcome = testbed.trial(Mode::Guarded, |testbed| {
            testbed.inject(fault, &[3]);
            let lagging = testbed.wait_for_failover(FAULT_LIMIT);
            assert!(lagging.iter().all(|client| client.is_consumer));
            let broker = testbed.cluster.metadata.refresh().broker(3).unwrap();
            assert_eq!(broker.log_dirs, before.0);
            assert_eq!(broker.cordoned_log_dirs, before.1);
        });
        assert_handled(&outcome, fault);
    }
}
