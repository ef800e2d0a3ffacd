//! Free sequences: three hosts run the commands that change replica lists, in an order that a seed
//! chooses, and sometimes two at once.
//!
//! | Module | Job |
//! | --- | --- |
//! | `script` | Draws a cluster, the commands and the disruptions from the seed |
//! | `player` | Starts and kills the commands, and disrupts the cluster |
//! | `commands` | Makes the library calls of each command |
//! | `model` | Records who has changed each partition, and which drains are open |
//! | `goals` | Checks that a successful command has reached its goal, or has printed what is missing |
//! | `promotions` | Checks that no command makes a drained or refused broker a preferred leader |
//! | `failure`, `known` | Classify the failed checks, and list those that await a fix |
//!
//! The checker of the other scenarios follows one operator, so it does not judge these runs.

mod commands;
mod failure;
mod goals;
mod known;
mod model;
mod player;
mod promotions;
mod script;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use fastrand::Rng;
use tokio::task::LocalSet;
use tokio::time::timeout;

pub(crate) use self::known::seeds_of_known_failures;
use self::model::SharedModel;
pub(crate) use self::model::Witness;
use self::player::Player;
use self::script::Script;
use crate::Report;
use crate::checker::{Check, Violation};
use crate::cluster::Cluster;
use crate::world::World;

/// Every command limits its waits, so only one that hangs can exceed this.
const TIME_LIMIT: Duration = Duration::from_secs(60 * 60);

/// Returns the arguments that replay the sequence of `seed`.
pub(crate) fn replay(seed: u64) -> String {
    format!("--sequence {seed}")
}

/// Runs the sequence of `seed`. A failed check does not end the run, because a known failure must
/// not hide a later one.
pub(crate) fn simulate(seed: u64) -> Report {
    let directory = crate::scratch_directory();
    let mut rng = Rng::with_seed(seed);
    let script = Script::random(&mut rng);
    // The client draws its jitter and its choice of servers from the thread's generator.
    fastrand::seed(rng.u64(..));

    let mut cluster = Cluster::boot(script.cluster.clone(), Vec::new(), rng);
    cluster.report.trace = script.describe();
    let model = SharedModel::new(&cluster);
    let world = World::new(cluster).with_scratch(directory.path());
    let has_ended = play(&script, &world, &model, directory.path());

    let mut cluster = world.cluster();
    let mut report = std::mem::take(&mut cluster.report);
    report.runs = 1;
    report.elapsed = cluster.now;
    report.digest.add_events(directory.path(), &report.trace);

    let mut violations = Vec::new();
    for failure in model.lock().take_failures() {
        match known::find(failure.kind) {
            Some(name) => _ = report.known_failures.entry(name).or_default().insert(seed),
            None => violations.push(failure.into_violation()),
        }
    }
    if !has_ended {
        violations.push(Violation {
            check: Check::Progress,
            at: cluster.now,
            detail: "the sequence has not ended".to_owned(),
        });
    }

    if let Some(first) = violations.into_iter().next() {
        report.violations.insert(replay(seed), first);
    }
    report
}

/// Returns whether the script has ended within the time limit.
fn play(script: &Script, world: &World, model: &SharedModel, directory: &Path) -> bool {
    let player = Rc::new(Player::new(world.clone(), model.clone(), directory));
    let run = async {
        tokio::select! {
            biased;
            never = world.run_observed(|cluster| model.lock().observe(cluster)) => never,
            () = Box::pin(player.play(&script.steps)) => {}
        }
    };

    let limited = async { timeout(TIME_LIMIT, run).await.is_ok() };
    LocalSet::new().block_on(&crate::paused_runtime(), limited)
}
