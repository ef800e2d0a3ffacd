//! `klamm guard` beside Apache Kafka's brokers, under real faults of their processes and disks.
//! docs/development/benchmarks.md has the outages.
//!
//! One controller and three brokers of Apache Kafka 4.4.0 run with default settings, in private
//! namespaces. Their JVMs have only the C1 compiler, and skip bytecode verification. The guards are
//! unprivileged, with their unit's capabilities. Each log directory is ext4, or in some cases XFS,
//! on a loop device, whose image is on a second one. `fsfreeze` on the first freezes the file
//! system, and on the second hangs its device.
//!
//! Default clients send one record a second to each of six partitions, with three replicas and min
//! ISR 2. A fault begins just before a send, and lasts at most 70 s. The brokers must then rejoin
//! every ISR, and the acknowledged records are compared with the leaders' logs.
//!
//! # Pass criteria
//!
//! No case may lose an `acks=all` record, or duplicate an idempotent write. A freeze is SIGSTOP or a
//! JVM safepoint, and a hang is a frozen file system or a hung device. The limits for a send apply
//! to the Java and librdkafka producers.
//!
//! - `failover`: as the median of five runs, the longest send takes at most 7 s after a freeze or a
//!   hang. After `kill -9`, it takes at most a third of the time without a guard. No election is
//!   unclean, and no `acks=1` record that was sent during the fault is lost.
//! - `combined_outage`: on three combined nodes, a standby controller's fault delays a send, or a
//!   new topic, by at most 7 s. The active controller's hang has no limit.
//! - `loaded`: the guard also acts while a producer writes 2 MB/s to 1,000 partitions.
//! - `coverage`: every fault that is reported as covered fails over. That holds on ext4 and XFS, on
//!   combined nodes, in container namespaces, as root, with the guard's binary on the hung disk, and
//!   after a new log directory or CA.
//! - `no_action`: no guard acts during saturated CPU and disk, a full request queue, a slow disk,
//!   short pauses, a rolling restart, a long log recovery or a lost controller majority.
//! - `no_harm`: when several brokers fail, or one restarts early, the guards cause no unclean
//!   election and add at most 5 s to an outage.
//! - `paused`: a paused broker runs again within a second of its guard's death, and can be stopped.
//! - `deployment`: the guard works on Kafka 3.9, a secured cluster, a cordoned directory and klamm's
//!   controller.
//! - `idle_cost`: with 10,000 partitions, an idle guard uses less than 1% of a core and 50 MB.
//! - `many_clients`: with 200 producers, the reconnections overflow a frozen broker's accept queue.
//!   librdkafka's producers may take 7 s. Java's spin while they retry, and share the cores with the
//!   brokers, so they may take half of their time without a guard. Every client also has a
//!   connection to a healthy broker.

#![allow(clippy::unwrap_used, reason = "a test panics where it fails")]
#![allow(clippy::print_stdout, reason = "the tests report their figures")]

mod admin;
mod clients;
mod cluster;
mod coverage;
mod deployments;
mod disk;
mod failover;
mod faults;
mod guards;
mod idle;
mod loaded;
mod logs;
mod lost_host;
mod no_action;
mod no_harm;
mod outcome;
mod paused;
mod sandbox;
mod testbed;
mod variant;

use std::process::ExitCode;

use clients::Library;
use coverage::{Host, added_directory, evicted_binary, rotated_certificate, two_replica_topic};
use faults::Fault::{FrozenFileSystem, HungDevice, Kill, Safepoint, Sigstop};
use guards::Placement::{InContainer, OnDisk, RootUnit, Sidecar};
use klamm_harness::{Test, is_full};
use no_harm::{all_disks_stall, one_disk_never_recovers as one_stays};
use testbed::{Fixture, Mode};
use variant::Variant::{self, Combined, CombinedTwoDirectories, Container, Root, Secured, Xfs};

/// A test of a variant of the cluster, by default the default one.
macro_rules! test {
    ($name:literal, $variant:ident: $function:path $(, $argument:expr)*) => {
        Test($name, |fixture| $function(fixture.cluster(Variant::$variant) $(, $argument)*))
    };
    ($name:literal, $function:path $(, $argument:expr)*) => {
        test!($name, Default: $function $(, $argument)*)
    };
}

/// A row of the coverage table, with its differences from a plain host.
macro_rules! host {
    ($name:literal $(, $field:ident: $value:expr)*) => {
        Test(concat!("coverage::", $name), |fixture| {
            coverage::check(fixture, &Host { $($field: $value,)* ..Host::PLAIN })
        })
    };
}

/// The short form runs only the first tests.
const SHORT: usize = 3;
#[rustfmt::skip]
const TESTS: &[Test<Fixture>] = &[
    test!("failover::sigstop", failover::check, Sigstop),
    test!("failover::frozen_file_system", failover::check, FrozenFileSystem),
    test!("failover::kill", failover::check, Kill),
    test!("failover::hung_device", failover::check, HungDevice),
    test!("failover::safepoint", failover::check, Safepoint),
    test!("no_harm::all_file_systems_freeze::min_isr_2", all_disks_stall, FrozenFileSystem, 2),
    test!("no_harm::all_file_systems_freeze::min_isr_1", all_disks_stall, FrozenFileSystem, 1),
    test!("no_harm::all_devices_hang::min_isr_2", all_disks_stall, HungDevice, 2),
    test!("no_harm::all_devices_hang::min_isr_1", all_disks_stall, HungDevice, 1),
    test!("no_harm::one_file_system_stays_frozen::min_isr_2", one_stays, FrozenFileSystem, 2),
    test!("no_harm::one_file_system_stays_frozen::min_isr_1", one_stays, FrozenFileSystem, 1),
    test!("no_harm::one_device_stays_hung::min_isr_2", one_stays, HungDevice, 2),
    test!("no_harm::one_device_stays_hung::min_isr_1", one_stays, HungDevice, 1),
    test!("no_harm::two_disks_hang", no_harm::two_brokers, FrozenFileSystem),
    test!("no_harm::two_brokers_freeze", no_harm::two_brokers, Sigstop),
    test!("no_harm::pause_of_4_s", no_harm::pause_just_over_the_timeout, 4),
    test!("no_harm::pause_of_5_s", no_harm::pause_just_over_the_timeout, 5),
    test!("no_harm::another_broker_is_down", no_harm::another_broker_is_down),
    test!("no_harm::early_restart", no_harm::frozen_broker_restarts_within_the_timeout),
    test!("no_harm::late_guard", no_harm::broker_restarts_before_a_late_guard_acts),
    test!("paused::resumes_when_the_guard_is_killed", paused::resumes_when_the_guard_is_killed),
    test!("paused::stops_on_sigterm", paused::stops_on_sigterm),
    test!("paused::stops_on_sigkill", paused::stops_on_sigkill),
    test!("paused::guard_logs_to_the_hung_disk", paused::guard_logs_to_the_hung_disk),
    test!("no_action::short_pauses", no_action::short_pauses),
    test!("no_action::slow_disk", no_action::slow_disk),
    test!("no_action::full_request_queue", no_action::full_request_queue),
    test!("no_action::lost_controller_majority", no_action::lost_controller_majority),
    test!("no_action::long_log_recovery", no_action::long_log_recovery),
    test!("no_action::rolling_restart", no_action::rolling_restart),
    test!("no_action::saturation", no_action::saturation),
    test!("lost_host", lost_host::client_settings),
    test!("many_clients::librdkafka", failover::many_clients, Library::Librdkafka),
    test!("many_clients::java", failover::many_clients, Library::Java),
    test!("deployment::kafka_3_9", Kafka39: deployments::three_faults),
    test!("deployment::secured", Secured: deployments::three_faults),
    test!("deployment::cordoned_directory", TwoDirectories: deployments::cordoned_directory),
    test!("deployment::klamm_controller", KlammController: deployments::klamm_controller),
    test!("no_action::slow_xfs_disk", Xfs: no_action::slow_disk),
    test!("no_action::slow_combined_node", Combined: no_action::slow_disk),
    test!("no_harm::combined::all_devices_hang", Combined: all_disks_stall, HungDevice, 2),
    test!("no_harm::combined::one_stays_hung", Combined: one_stays, HungDevice, 2),
    host!("ext4", prepare: two_replica_topic),
    host!("single_xfs_disk", variant: Xfs, placement: OnDisk, prepare: evicted_binary),
    host!("standby_controller", variant: Combined, prepare: two_replica_topic),
    host!("active_controller", variant: Combined, prepare: two_replica_topic, is_active: true),
    host!("working_controller", variant: CombinedTwoDirectories, is_active: true),
    host!("root_adds_a_directory", variant: Root, placement: RootUnit, prepare: added_directory),
    host!("pod_with_a_new_ca", variant: Secured, placement: Sidecar, prepare: rotated_certificate),
    host!("pid_1", variant: Container, placement: InContainer, uncovered: &[Kill, HungDevice]),
    host!("host_pid_namespace", variant: Container, placement: Sidecar),
    Test("combined_outage::standby", |fixture| coverage::combined_outage(fixture, false)),
    Test("combined_outage::active", |fixture| coverage::combined_outage(fixture, true)),
    Test("loaded::guarded", |fixture| loaded::measure(fixture, Mode::Guarded)),
    Test("loaded::unguarded", |fixture| loaded::measure(fixture, Mode::Unguarded)),
    Test("idle_cost", |fixture| {
        *fixture = Fixture::default();
        idle::cost();
    }),
];

fn main() -> ExitCode {
    let tests = if is_full() { TESTS } else { &TESTS[..SHORT] };
    sandbox::isolated(|| klamm_harness::run("guard", tests, Fixture::default))
}
