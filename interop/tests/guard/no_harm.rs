//! Faults in which an action could make things worse. Each runs with and without guards.

use std::thread::sleep;
use std::time::Duration;

use crate::faults::Fault::{self, FrozenFileSystem, Kill, Sigstop};
use crate::guards::{PAUSE, RESET, TIMEOUT};
use crate::outcome::length;
use crate::testbed::{Mode, Testbed};

/// How much later a partition may accept writes again because of the guards.
const TOLERANCE_MS: i64 = 5_000;
/// Stands for "never". A leader removes a hung follower from the ISR within 45 s.
const NEVER: Duration = Duration::from_secs(60);

pub(crate) fn all_disks_stall(testbed: &mut Testbed, fault: Fault, min_isr: u32) {
    testbed.set_min_isr(min_isr);
    compare(testbed, |testbed| {
        testbed.inject(fault, &[1, 2, 3]);
        testbed.repair_at(8, &[1]);
        testbed.repair_at(14, &[3]);
        testbed.repair_at(20, &[2]);
    });
}

pub(crate) fn one_disk_never_recovers(testbed: &mut Testbed, fault: Fault, min_isr: u32) {
    testbed.set_min_isr(min_isr);
    compare(testbed, |testbed| {
        testbed.inject(fault, &[1, 2, 3]);
        testbed.repair_at(8, &[1, 2]);
        testbed.wait_for_failover(NEVER);
    });
}

pub(crate) fn two_brokers(testbed: &mut Testbed, fault: Fault) {
    compare(testbed, |testbed| {
        testbed.inject(fault, &[2, 3]);
        testbed.repair_at(7, &[2]);
        testbed.repair_at(16, &[3]);
    });
}

pub(crate) fn another_broker_is_down(testbed: &mut Testbed) {
    testbed.cluster.node(2).kill();
    let cluster = &mut testbed.cluster;
    cluster.wait("the fencing", |cluster| !cluster.metadata.is_active(2));
    for fault in [Sigstop, FrozenFileSystem] {
        compare(testbed, |testbed| {
            testbed.inject(fault, &[3]);
            testbed.repair_at(12, &[3]);
        });
    }
}

/// A pause that Apache Kafka would sit out becomes a failover.
pub(crate) fn pause_just_over_the_timeout(testbed: &mut Testbed, seconds: u64) {
    compare(testbed, |testbed| {
        testbed.inject(Sigstop, &[3]);
        testbed.repair_at(seconds, &[3]);
    });
}

pub(crate) fn frozen_broker_restarts_within_the_timeout(testbed: &mut Testbed) {
    compare(testbed, |testbed| {
        testbed.inject(Sigstop, &[3]);
        sleep(TIMEOUT - Duration::from_millis(500));
        testbed.inject(Kill, &[3]);
    });
}

/// The guard learns of the exit only when the next incarnation is serving.
pub(crate) fn broker_restarts_before_a_late_guard_acts(testbed: &mut Testbed) {
    let outcome = testbed.trial(Mode::Guarded, |testbed| {
        let epoch = testbed.cluster.metadata.broker(3).unwrap().epoch;
        testbed.guards.process(3).signal("STOP");
        testbed.inject(Kill, &[3]);
        testbed.repair(3);
        let cluster = &mut testbed.cluster;
        cluster.wait("a new epoch", |it| {
            it.metadata.broker(3).unwrap().epoch != epoch
        });
        cluster.wait_until_in_sync();
        let fencings = cluster.metadata.fencings;
        testbed.guards.process(3).signal("CONT");
        testbed.guards.arm(cluster);
        sleep(2 * TIMEOUT);
        assert_eq!(cluster.metadata.refresh().fencings, fencings);
    });
    let actions = outcome.actions();
    assert!(!actions.contains(&RESET) && !actions.contains(&PAUSE));
    outcome.assert_records_are_safe();
}

fn compare(testbed: &mut Testbed, script: impl Fn(&mut Testbed)) {
    let with = testbed.trial(Mode::Guarded, &script);
    let without = testbed.trial(Mode::Unguarded, &script);
    let delays = with.outages.iter();
    let delays = delays.map(|(key, it)| (length(it) - length(&without.outages[key]), key));
    let (delay, partition) = delays.max().unwrap();
    println!("  the guards added at most {delay} ms to an outage, on {partition:?}");
    assert!(with.unclean_elections <= without.unclean_elections);
    assert!(with.lost <= without.lost);
    assert_eq!(with.duplicated, 0);
    assert!(
        delay <= TOLERANCE_MS,
        "writes resumed {delay} ms later with guards than without"
    );
}
