//! Nodes that exit or lose power, and their return.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use klamm_harness::poll;

use crate::clients::{PARTITIONS, plain};
use crate::site::{CONTROLLER, ORDERS, Site};

const LEDGER: &str = "ledger";
const RECORDS: usize = 100;
/// The end of the last leader's log, which never reached its disk.
const UNFLUSHED_BYTES: usize = 4096;

pub(crate) fn quorum_is_lost(site: &Site) {
    site.kill(2);
    site.kill(3);
    assert_eq!(site.clients.unwritable(), PARTITIONS);

    let mut steps = site.diagnose(&["broker_silent 2", "broker_silent 3", "no_quorum"]);
    steps.take(
        "Start the controllers that are down, on their own directories. They may include \
         nodes 2 and 3",
    );
    for id in [2, 3] {
        steps.assert_reported(&site.controller(id));
        site.restart(id);
    }
    site.assert_healthy();
}

pub(crate) fn disk_fills_up(site: &Site) {
    site.clients.fill(ORDERS, 2);
    site.volume().fill(85);
    let risk = site.expect_risk("disk_nearly_full", "delete files outside the log directory");
    assert!(
        risk.contains("of broker 3") && risk.contains("largest topic, orders"),
        "{risk}"
    );
    site.volume().free();
    site.wait_for_end_of_risk("disk_nearly_full");

    fill_until_exit(site);
    site.wait_for_state(3, "down");
    site.assert_serving();
    let mut steps = site.diagnose(&["broker_down 3", "voter_lagging 3"]);
    steps.take("Start broker 3, unless it is stopped for an ongoing repair");
    steps.take("If a start fails, read the log, and check free disk space");
    site.restart(3);
    fill_until_exit(site);

    assert_eq!(site.log_contains("No space left on device"), Some(3));
    site.volume().free();
    site.restart(3);
    site.assert_healthy();
}

/// Also takes the space that node 3 frees, as another process on its host would.
fn fill_until_exit(site: &Site) {
    let has_exited = || {
        site.volume().fill(100);
        site.unexpected_exit().is_some()
    };
    let poll = poll(Duration::from_secs(300)).every(Duration::from_secs(1));
    site.clients
        .writing(|| poll.until_blocking("an exit", has_exited))
        .unwrap();

    // This only collects the exit status.
    site.kill(3);
}

pub(crate) fn log_recovery_is_slow(site: &Site) {
    site.kill(1);
    site.stall_disk(1);
    site.restart(1);
    site.wait_for_state(1, "starting");
    site.assert_serving();

    let mut steps = site.diagnose(&["broker_starting 1"]);
    site.resume_disk(1);
    steps.run("Wait for broker 1 to catch up", "check --wait 2m");
    steps.skip("Let a log recovery finish");
    site.assert_healthy();
}

/// If broker 3 started first, Kafka would elect it, and the others would truncate their logs.
pub(crate) fn power_loss_cuts_the_last_leaders_log(site: &Site) {
    site.create_topic(LEDGER, &[&[3, 1, 2]], &[]);
    for number in 0..RECORDS {
        site.clients
            .append(LEDGER, &plain(record(number).as_bytes()));
    }

    site.kill(1);
    site.kill(2);
    site.wait_for_topic(LEDGER, "an ISR of one", |all| all[0].isr == [3]);
    site.wait_for_brokers(&[3]);
    site.kill_all();
    let segment = ledger_segment(site, 3);
    let mut log = fs::read(&segment).unwrap();
    log.truncate(log.len() - UNFLUSHED_BYTES);
    fs::write(&segment, &log).unwrap();
    let flushed = count_records(&log);
    assert!(flushed < RECORDS);

    for id in [CONTROLLER, 1, 2] {
        site.restart(id);
    }
    site.wait_for_brokers(&[1, 2]);
    site.wait_for_state(3, "down");
    assert_eq!(site.clients.unwritable(), PARTITIONS);

    let mut steps = site.diagnose(&["broker_down 3"]);
    steps.confirm(
        "If broker 3 lost power or has a damaged disk, do not start or restart it",
        "recover",
    );
    steps.take("Start broker 3.");
    site.restart(3);
    site.assert_healthy();

    // The damaged broker must have copied the lost records, and serve them.
    site.elect(LEDGER, &[&[3, 1, 2]]);
    let mut kept = 0;
    site.wait("a response from the leader", || {
        kept = count_records(&site.clients.read(LEDGER));
        kept > 0
    });
    println!("broker 3 had flushed {flushed} of {RECORDS} records, and consumers read {kept}");
    assert_eq!(kept, RECORDS);
    site.delete_topic(LEDGER);
}

fn ledger_segment(site: &Site, id: u32) -> PathBuf {
    site.data_dirs(id)
        .iter()
        .map(|dir| dir.join(format!("{LEDGER}-0/{:020}.log", 0)))
        .find(|path| path.exists())
        .unwrap()
}

fn record(number: usize) -> String {
    format!("record {number:03}")
}

/// Counts the distinct records in `log`, so that a retried write cannot hide a lost one.
fn count_records(log: &[u8]) -> usize {
    let text = String::from_utf8_lossy(log);
    (0..RECORDS)
        .filter(|&number| text.contains(&record(number)))
        .count()
}
