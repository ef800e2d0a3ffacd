//! The outage, and the stall at the broker's return, with 1,000 partitions and 2 MB/s.

use std::thread::sleep;
use std::time::Duration;

use crate::admin::TOPIC;
use crate::clients::{Client, Clients, Delivery, Library, now};
use crate::failover::assert_handled;
use crate::faults::Fault::{FrozenFileSystem, Kill, Sigstop};
use crate::testbed::{ASSIGNMENT, Fixture, JAVA, Mode, Testbed};
use crate::variant::Variant;

const BULK: Client = Client::producer(Library::Java, "bulk").with("bulk");
/// The time in which the producer writes to every partition once.
const ROUND: Duration = Duration::from_secs(20);

pub(crate) fn measure(fixture: &mut Fixture, mode: Mode) {
    let testbed = &mut fixture.exclusive(Variant::Default);
    testbed.set_load(&[JAVA]);
    let assignment = Vec::from_iter(ASSIGNMENT.into_iter().cycle().take(1_000));
    let mut admin = testbed.cluster.admin();
    admin.create_topic(BULK.topic, &assignment);
    let bulk = Clients::start(&testbed.cluster, &[BULK]);
    sleep(ROUND);
    admin.configure(TOPIC, BULK.topic, "min.insync.replicas", "2");
    for fault in [Sigstop, FrozenFileSystem, Kill] {
        let mut repaired_at = 0;
        let outcome = testbed.trial(mode, |testbed| {
            let is_calm = (0..20).any(|_| longest_send(testbed, &bulk, now()) < 1_000);
            assert!(is_calm, "the machine cannot sustain the load");
            testbed.inject(fault, &[3]);
            // Without a guard, the fault must outlast the producer's request timeout.
            let is_short = mode == Mode::Guarded || fault == Kill;
            testbed.repair_at(if is_short { 20 } else { 40 }, &[3]);
            repaired_at = now();
        });
        let [outage, stall] = [repaired_at, now()].map(|it| longest_send(testbed, &bulk, it));
        println!("  {fault:?}, {mode:?}: {outage} ms in the fault, {stall} ms at the return");
        if mode == Mode::Guarded {
            assert_handled(&outcome, fault);
        }
        outcome.assert_records_are_safe();
    }
}

/// The longest of the sends that began between the previous call's `mark` and this one.
fn longest_send(testbed: &mut Testbed, bulk: &Clients, mark: i64) -> i64 {
    testbed
        .cluster
        .wait("the bulk producer", |_| bulk.lagging(mark).is_empty());
    let sends = bulk.take(mark).into_values().flatten();
    let times = sends.map(|(sent, delivery)| match delivery {
        Delivery::Succeeded(time) => time - sent,
        other => panic!("a send is {other:?}"),
    });
    times.max().unwrap_or_default()
}
