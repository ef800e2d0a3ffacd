//! Faults in which an action could make things worse. Each runs with and without guards.

use crate::faults::Fault::{self, FrozenFileSystem};
use crate::testbed::{Mode, Testbed};

/// How much later a partition may accept writes again because of the guards.
const TOLERANCE_MS: i64 = 5_000;
/// Stands for "never". A leader removes a hung follower from the ISR within 45 s.
const NEVER: u64 = 60;

pub(crate) fn one_disk_never_recovers(testbed: &mut Testbed, min_isr: u32) {
    testbed.set_min_isr(min_isr);
    compare(testbed, |testbed| {
        testbed.inject(FrozenFileSystem, &[1, 2, 3]);
        testbed.repair_at(8, &[1, 2]);
        testbed.repair_at(NEVER, &[3]);
    });
}

pub(crate) fn two_brokers(testbed: &mut Testbed, fault: Fault) {
    compare(testbed, |testbed| {
        testbed.inject(fault, &[2, 3]);
        testbed.repair_at(7, &[2]);
        testbed.repair_at(16, &[3]);
    });
}

fn compare(testbed: &mut Testbed, script: impl Fn(&mut Testbed)) {
    let with = testbed.trial(Mode::Guarded, &script);
    let without = testbed.trial(Mode::Unguarded, &script);
    let delays = with.outages.iter();
    let delays = delays.map(|(partition, outage)| (outage - without.outages[partition], partition));
    let (delay, partition) = delays.max().unwrap();
    println!("  the guards added at most {delay} ms to an outage, on {partition:?}");
    assert!(with.unclean_elections <= without.unclean_elections);
    assert!(with.lost <= without.lost);
    assert_eq!(with.duplicated, 0);
    assert!(delay <= TOLERANCE_MS, "writes resumed {delay} ms later");
}
