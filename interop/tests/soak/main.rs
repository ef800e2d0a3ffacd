//! The soak test: random faults under load, followed by a rollback to Apache Kafka's controllers.
//!
//! Three klamm controllers and three Apache Kafka brokers run with mutual TLS, each in its own
//! network namespace, on links with 5 ms of delay and 0.5% loss. Each round kills, stops, freezes
//! or partitions a broker, a controller or both, or hangs a disk. Finally, Apache Kafka replaces
//! the controllers one at a time. The test needs root.
//!
//! ```text
//! $ bash .ci/full install soak                                # 60 minutes of faults
//! $ KLAMM_SOAK_MINUTES=3 KLAMM_SEED=17 bash .ci/full soak
//! ```
//!
//! No acknowledged `acks=all` record or metadata change may be lost, and the cluster must recover
//! after each round. Each controller must stay within 64 MiB of memory, 128 file descriptors and
//! 512 KiB of disk.

#![allow(clippy::unwrap_used, reason = "a test panics where it fails")]
#![allow(clippy::print_stdout, reason = "the test reports its steps")]

mod deployment;
mod faults;
mod network;
mod resources;
mod rollback;
mod ticker;
mod workload;

use std::env::{self, VarError};
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use deployment::Deployment;
use klamm_harness::Test;
use resources::Samples;
use ticker::Ticker;
use workload::Workload;

fn soak(seed: u64, duration: Duration) {
    let deployment = Deployment::start();
    let cluster = &deployment.cluster;
    deployment.log(&format!("seed {seed}, faults for {duration:?}"));
    deployment.log(&deployment.network.measure());
    let samples = thread::scope(|scope| {
        let workload = Workload::start(scope, cluster);
        let sampler = Ticker::start(scope, resources::INTERVAL, Samples::default(), |samples| {
            samples.take(cluster);
        });
        faults::run(&deployment, &workload, seed, duration);
        let samples = sampler.stop();
        print!("{samples}");
        deployment.log(&deployment.network.measure());
        rollback::run(&deployment, &workload);
        deployment.log(&workload.verify());
        samples
    });
    deployment.assert_no_crash();
    samples.assert_bounded(duration);
}

fn parameter(name: &str, default: u64) -> u64 {
    match env::var(name) {
        Err(VarError::NotPresent) => default,
        value => {
            let number = value.as_ref().ok().and_then(|value| value.parse().ok());
            number.unwrap_or_else(|| panic!("{name} must be a whole number, not {value:?}"))
        }
    }
}

fn main() -> ExitCode {
    let seed = parameter("KLAMM_SEED", 1);
    let duration = Duration::from_secs(parameter("KLAMM_SOAK_MINUTES", 60).saturating_mul(60));
    assert!(!duration.is_zero(), "KLAMM_SOAK_MINUTES must be at least 1");
    let test = Test("faults_and_rollback", |&mut (seed, duration)| {
        soak(seed, duration);
    });
    network::isolated(|| klamm_harness::run("soak", &[test], || (seed, duration)))
}
