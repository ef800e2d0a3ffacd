//! Rebuilds publicly reported kinds of incident on Apache Kafka. Each test asserts the cause that
//! `klamm check` names, follows its printed steps in order, and asserts the cure as applications see
//! it. Maintenance must raise no alarm.

#![allow(clippy::unwrap_used, reason = "it is a test")]

mod access;
mod brokers;
mod clients;
mod coordinators;
mod crashes;
mod maintenance;
mod operator;
mod post_mortem;
mod redundancy;
mod replication;
mod site;
mod steps;

use std::process::ExitCode;

use klamm_harness::Test;

use site::{Kafka, Site};

macro_rules! tests {
    ($($kafka:ident: $($test:path),+;)+) => {
        [$($(Test(
            concat!(stringify!($kafka), "::", stringify!($test)),
            |site| Site::run(site, Kafka::$kafka, $test),
        )),+),+]
    };
}

fn main() -> ExitCode {
    let tests = tests![
        V4_4: replication::busy_leader_is_cut_off,
            replication::quiet_leader_is_cut_off,
            replication::leader_is_firewalled,
            replication::one_link_is_cut,
            replication::restarted_broker_reaches_no_leader,
            replication::leader_has_a_corrupt_record,
            replication::alter_partition_is_stuck,
            replication::throttle_is_left_behind,
            coordinators::load_fails,
            coordinators::transaction_hangs,
            brokers::client_connections_are_closed,
            brokers::connection_limit_is_reached,
            brokers::controller_is_unreachable,
            brokers::log_directory_fails,
            brokers::process_is_frozen,
            redundancy::min_isr_needs_every_replica,
            redundancy::only_offsets_replica_dies,
            redundancy::reassignment_target_is_dead,
            crashes::log_recovery_is_slow,
            crashes::power_loss_cuts_the_last_leaders_log,
            maintenance::roll,
            maintenance::throttled_copy,
            maintenance::empty_disk,
            maintenance::slow_coordinator_load;
        Combined: crashes::quorum_is_lost,
            crashes::disk_fills_up,
            access::certificate_has_expired,
            access::first_acl_stops_replication;
        V3_9: replication::leader_without_elr_is_cut_off,
            maintenance::roll,
            maintenance::throttled_copy,
            maintenance::empty_disk,
            maintenance::slow_coordinator_load;
    ];
    let post_mortems: [Test<Option<Site>>; 2] = [
        Test("post_mortem::one_screen_has_each_event_in_order", |site| {
            *site = None;
            post_mortem::one_screen_has_each_event_in_order();
        }),
        Test(
            "post_mortem::live_read_works_after_a_controller_restart",
            |_| {
                post_mortem::live_read_works_after_a_controller_restart();
            },
        ),
    ];
    let tests = Vec::from_iter(tests.into_iter().chain(post_mortems));
    klamm_harness::run("incidents", &tests, || None)
}
