//! Runs the production toolkit, with its client and codec, against a model of an Apache Kafka
//! cluster. The clock is paused and the network is in memory, so a seed reproduces a run exactly.
//!
//! | Module | Job |
//! | --- | --- |
//! | `scenario`, `fault`, `traffic` | Derive a cluster, a command and its faults from the seed |
//! | `cluster` | Models processes, the quorum and replication, around the production controller |
//! | `network`, `apis` | Connect the toolkit to the model, and serve its requests |
//! | `operator` | Runs, kills and repeats the commands |
//! | `checker` | Judges every stop, election and result by the model's state |
//! | `survey` | Measures how often intermittent producers stop a good roll |

mod apis;
mod checker;
mod cluster;
mod fault;
mod network;
mod operator;
mod report;
mod scenario;
mod survey;
#[cfg(test)]
mod tests;
mod traffic;
mod world;

use std::num::NonZeroUsize;
use std::ops::Range;
use std::sync::{Mutex, mpsc};
use std::thread;

use fastrand::Rng;

pub use crate::checker::Violation;
use crate::cluster::Cluster;
use crate::operator::Operator;
pub use crate::report::Report;
use crate::scenario::Scenario;
pub use crate::survey::{Producers, Survey};
use crate::world::World;

/// Runs one seed. Its thread is named after the seed, so that a panic can be replayed too.
pub fn run(seed: u64) -> Report {
    let thread = thread::Builder::new().name(format!("seed {seed}"));
    let thread = thread
        .spawn(move || simulate(seed, |rng| Scenario::random(seed, rng)))
        .expect("a thread can be started");
    thread.join().expect("the run does not panic")
}

/// Runs a range of seeds on all cores, and returns the sum of their reports. `observe` receives
/// each report as soon as its run ends.
pub fn run_all(seeds: Range<u64>, mut observe: impl FnMut(&Report)) -> Report {
    let (seeds, (sender, reports)) = (Mutex::new(seeds), mpsc::channel());
    let next_seed = || seeds.lock().ok()?.next();
    let workers = thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let mut total = Report::default();
    thread::scope(|scope| {
        for sender in std::iter::repeat_n(sender, workers) {
            scope.spawn(move || {
                std::iter::from_fn(next_seed).try_for_each(|seed| sender.send(run(seed)).ok())
            });
        }
        for report in reports {
            observe(&report);
            total.add(report);
        }
    });
    total
}

fn simulate(seed: u64, scenario: impl FnOnce(&mut Rng) -> Scenario) -> Report {
    // The toolkit fsyncs its plans, which costs nothing in a memory file system.
    let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
    let directory = directory.expect("a temporary directory can be created");
    let mut rng = Rng::with_seed(seed);
    let scenario = scenario(&mut rng);
    // The client draws its jitter and its choice of servers from the thread's generator.
    fastrand::seed(rng.u64(..));
    let mut cluster = Cluster::boot(scenario.cluster.clone(), scenario.faults.clone(), rng);
    cluster.triggered.clone_from(&scenario.triggered);
    cluster.report.trace = vec![format!("{scenario:?}")];
    let world = World::new(cluster);
    let operator = Operator::new(world.clone(), scenario, directory.path().join("plan.json"));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build();
    runtime
        .expect("a runtime without I/O can be built")
        .block_on(async {
            tokio::select! {
                biased;
                () = world.run() => {}
                () = Box::pin(operator.run()) => {}
            }
        });
    world.check(|checker, cluster| {
        let mut report = std::mem::take(&mut cluster.report);
        (report.runs, report.elapsed) = (1, cluster.now);
        report
            .violations
            .extend(checker.violation.take().map(|it| (seed, it)));
        report
    })
}
