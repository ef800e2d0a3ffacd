//! A broker that its guard has paused.

use std::time::{Duration, Instant};

use klamm_testkit::eventually_blocking;

use crate::faults::Fault;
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

fn pause(testbed: &mut Testbed, fault: Fault) {
    testbed.inject(fault, &[3]);
    testbed
        .cluster
        .wait("a paused and fenced broker", |cluster| {
            cluster.is_stopped(3) && !cluster.metadata.is_active(3)
        });
}
