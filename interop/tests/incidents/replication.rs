//! Followers that stay out of sync. The operator arrives after the ISRs have shrunk.

use klamm_protocol::ApiKey;

use crate::clients::plain;
use crate::site::{BROKERS, CLIENTS, CONTROLLER, LISTS, ORDERS, Site};

const SEARCH_LINK: &str = "Search the log of broker 3 for ReplicaFetcher errors with leaderId=1";

pub(crate) fn busy_leader_is_cut_off(site: &Site) {
    site.cut_off(&[2, 3]);
    site.clients.writing(|| stop_the_leader(site));
}

/// All logs are equal, so only the ISRs show the fault.
pub(crate) fn quiet_leader_is_cut_off(site: &Site) {
    site.elect(ORDERS, &[&[2, 3, 1], LISTS[1], LISTS[2], &[3, 2, 1]]);
    site.assert_serving();
    site.link(2, 1).close();
    site.link(3, 1).close();
    site.elect(ORDERS, &LISTS);
    site.wait_for_isrs(1);
    stop_the_leader(site);
}

/// klamm cannot connect to the leader either, so only the followers show the fault.
pub(crate) fn leader_is_firewalled(site: &Site) {
    site.cut_off(&[2, 3]);
    site.link(CLIENTS, 1).close();

    assert_eq!(site.check("--stop 3")["verdict"], "unsafe");
    stop_the_leader(site);
}

fn stop_the_leader(site: &Site) {
    assert_eq!(site.clients.unwritable(), [0, 3]);
    site.diagnose(&["broker_hung 1"])
        .take("Stop broker 1 gracefully");
    assert_eq!(site.check("--stop 2")["verdict"], "unsafe");
    site.stop(1);
    site.assert_serving();
}

/// A stop would take the partitions offline.
pub(crate) fn leader_without_elr_is_cut_off(site: &Site) {
    site.cut_off(&[2, 3]);
    let mut steps = site.diagnose(&["broker_hung 1"]);
    steps.take("Repair the inter-broker listener, advertised.listeners, credentials");
    steps.skip("unavailable until it returns");
    site.link(2, 1).open();
    site.link(3, 1).open();
    site.assert_healthy();
}

pub(crate) fn one_link_is_cut(site: &Site) {
    site.cut_off(&[3]);
    site.clients.writing(|| {
        site.diagnose(&["replication_stalled 3 from 1"])
            .take(SEARCH_LINK);
        assert!(
            site.log_contains("[ReplicaFetcher replicaId=3, leaderId=1")
                .is_some()
        );
        site.link(3, 1).open();
        site.assert_healthy();
    });
}

pub(crate) fn restarted_broker_reaches_no_leader(site: &Site) {
    site.stop(3);
    site.link(3, 1).close();
    site.link(3, 2).close();
    site.restart(3);
    site.wait_for_brokers(&BROKERS);
    site.clients.writing(|| {
        let mut steps = site.diagnose(&["broker_hung 3"]);
        steps.assert_reported("no records from 2 leaders");
        steps.take(
            "Search the log of broker 3 for ReplicaFetcher errors. Repair what they show: the \
             network to the leaders' inter-broker listeners",
        );
        site.link(3, 1).open();
        site.link(3, 2).open();
        site.assert_healthy();
    });
}

pub(crate) fn leader_has_a_corrupt_record(site: &Site) {
    site.cut_off(&[3]);
    site.clients.append(ORDERS, &plain(b"intact"));
    site.overwrite(1, ORDERS, b"intact", b"broken");
    site.link(3, 1).open();
    site.wait_for_topic(ORDERS, "the intact partition", |all| all[3].isr.len() == 3);
    site.clients.writing(|| {
        let mut steps = site.diagnose(&["replication_stalled 3 from 1"]);
        steps.take(SEARCH_LINK);
        steps.run(
            "corrupt record",
            "transfer --topic orders --partition 0 --to 2",
        );
        site.assert_healthy();
    });
    site.overwrite(1, ORDERS, b"broken", b"intact");
}

pub(crate) fn alter_partition_is_stuck(site: &Site) {
    site.cut_off(&[3]);
    site.link(1, CONTROLLER).stall_api(ApiKey::ALTER_PARTITION);
    site.link(3, 1).open();
    site.clients.writing(|| {
        let mut steps = site.diagnose(&["isr_stuck 1"]);
        steps.drain("Move leadership off broker 1", 1);
        site.assert_healthy();
        steps.take("AlterPartition");
    });
}

pub(crate) fn throttle_is_left_behind(site: &Site) {
    site.cut_off(&[3]);
    site.throttle(ORDERS, 1_000);
    site.clients.fill(ORDERS, 20);
    site.link(3, 1).open();
    let mut steps = site.diagnose(&["throttled 3"]);
    steps.wait_in_vain("Wait for broker 3 to catch up");
    steps.take("raise leader.replication.throttled.rate");
    site.throttle(ORDERS, 1_000_000_000);
    site.assert_healthy();

    // Beside a later test's uneven topic, an idle throttle would mean an unfinished reassignment.
    site.list_throttled(ORDERS, "");
    site.set_throttle_rates(None);
}
