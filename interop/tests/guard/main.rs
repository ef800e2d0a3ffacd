//! `klamm guard` beside Apache Kafka's brokers, under real faults of their processes and disks.
//! docs/development/guard-trials.md has the method.

#![allow(clippy::unwrap_used, reason = "a test panics where it fails")]
#![allow(clippy::print_stdout, reason = "the tests report their figures")]

mod admin;
mod clients;
mod cluster;
mod disk;
mod failover;
mod faults;
mod guards;
mod logs;
mod no_harm;
mod outcome;
mod paused;
mod sandbox;
mod testbed;

use std::process::ExitCode;

use faults::Fault::{FrozenFileSystem, HungDevice, Kill, Sigstop};
use klamm_harness::{Test, is_full};
use testbed::Testbed;

macro_rules! test {
    ($name:literal, $function:path $(, $argument:expr)?) => {
        Test($name, |testbed| $function(testbed.reset() $(, $argument)?))
    };
}

/// The short form runs only the first tests.
const SHORT: usize = 3;
#[rustfmt::skip]
const TESTS: &[Test<Testbed>] = &[
    test!("failover::sigstop", failover::once, Sigstop),
    test!("failover::frozen_file_system", failover::once, FrozenFileSystem),
    test!("failover::kill", failover::once, Kill),
    test!("failover::hung_device", failover::once, HungDevice),
    test!("no_harm::one_disk_never_recovers_min_isr_1", no_harm::one_disk_never_recovers, 1),
    test!("no_harm::two_disks_hang", no_harm::two_brokers, FrozenFileSystem),
    test!("paused::resumes_when_the_guard_is_killed", paused::resumes_when_the_guard_is_killed),
];

fn main() -> ExitCode {
    let tests = if is_full() { TESTS } else { &TESTS[..SHORT] };
    sandbox::isolated(|| klamm_harness::run("guard", tests, Testbed::start))
}
