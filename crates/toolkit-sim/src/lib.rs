//! Runs the production toolkit, with its client and codec, against a model of an Apache Kafka
//! cluster. The clock is paused and the network is in memory, so a seed reproduces a run exactly.
//!
//! | Module | Job |
//! | --- | --- |
//! | `scenario`, `fault`, `traffic` | Derive a cluster, a command and its faults from the seed |
//! | `sweep`, `steps` | Disrupt a few base scenarios at each of their steps |
//! | `sequences` | Runs free sequences of commands on three hosts, with its own model and checks |
//! | `campaign` | Selects the runs, and spreads them over the cores |
//! | `cluster` | Models processes, the quorum and replication, around the production controller |
//! | `network`, `apis` | Connect the toolkit to the model, and serve its requests |
//! | `operator` | Runs, kills and repeats the commands |
//! | `checker` | Judges every stop, election and result by the model's state |
//! | `digest` | Hashes the requests, the saved files and the events |
//! | `excuses` | Bounds how often the default run may excuse a violation |
//! | `fresh` | Decides whether the failures of fresh seeds show a regression |
//! | `survey` | Measures how often intermittent producers stop a good roll |

mod apis;
mod campaign;
mod checker;
mod cluster;
mod digest;
mod excuses;
mod fault;
mod fresh;
mod network;
mod operator;
mod report;
mod scenario;
mod sequences;
mod steps;
mod survey;
mod sweep;
#[cfg(test)]
mod tests;
mod traffic;
mod units;
mod world;

use std::ops::Range;

use fastrand::Rng;

pub use crate::campaign::{Campaign, Cases, run};
use crate::cluster::Cluster;
use crate::operator::Operator;
pub use crate::report::Report;
use crate::scenario::Scenario;
use crate::steps::Step;
pub use crate::survey::{Producers, Survey};
use crate::world::World;

/// The seeds of the default run.
pub const DEFAULT_SEEDS: Range<u64> = 0..400;

/// The seeds of the default run's free sequences.
pub const DEFAULT_SEQUENCES: Range<u64> = 0..400;

fn simulate(seed: u64, scenario: impl FnOnce(&mut Rng) -> Scenario) -> Report {
    let directory = scratch_directory();
    let mut rng = Rng::with_seed(seed);
    let scenario = scenario(&mut rng);
    // The client draws its jitter and its choice of servers from the thread's generator.
    fastrand::seed(rng.u64(..));
    let mut cluster = Cluster::boot(scenario.cluster.clone(), scenario.faults.clone(), rng);
    cluster.triggered.clone_from(&scenario.triggered);
    cluster.report.trace = vec![format!("{scenario:?}")];
    let is_listing = scenario.fatal_step == Some(usize::MAX);
    let world = World::new(cluster).with_scratch(directory.path());
    let operator = Operator::new(world.clone(), scenario, directory.path().join("plan.json"));
    paused_runtime().block_on(async {
        tokio::select! {
            biased;
            () = world.run() => {}
            () = Box::pin(operator.run()) => {}
        }
    });
    world.check(|checker, cluster| {
        let mut report = std::mem::take(&mut cluster.report);
        (report.runs, report.elapsed) = (1, cluster.now);
        // The first line describes the scenario, and changes whenever its type gets a new field.
        report
            .digest
            .add_events(directory.path(), &report.trace[1..]);
        if let Some(violation) = checker.take_violation() {
            report
                .violations
                .insert(format!("--seed {seed}"), violation);
        }
        report.steps = std::mem::take(&mut world.steps().taken);
        if is_listing {
            let steps = report.steps.iter().enumerate();
            let lines = steps.map(|(index, Step { kind, at, node, .. })| {
                format!("step {index}: {kind:?} at {at:?}, node {node:?}")
            });
            report.trace.extend(lines);
        }
        report
    })
}

/// The toolkit fsyncs its plans, which costs nothing in a memory file system.
fn scratch_directory() -> tempfile::TempDir {
    let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
    directory.expect("a temporary directory can be created")
}

fn paused_runtime() -> tokio::runtime::Runtime {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build();
    runtime.expect("a runtime without I/O can be built")
}
