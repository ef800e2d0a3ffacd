//! Runs `klamm roll`, and divides it into phases, because a starting JVM competes for the cores.

use std::cmp::Ordering;
use std::time::Duration;
use std::{fs, thread};

use super::clients::Clients;
use super::cluster::{BROKERS, Cluster};
use crate::Result;
use crate::events::now_ms;
use crate::process::{self, Sample, klamm_tool};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a leader change may take to appear in the metadata. A phase is backdated by this.
const METADATA_DELAY_MS: i64 = 1_000;

/// A phase lasts until the next one begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// Begins with the drain, or else with the shutdown.
    Stop,
    /// Begins with the new process.
    Start,
    /// Begins with the first election of the restarted broker.
    Return,
}

/// Restarts all brokers, and appends each phase with its start time to `phases`.
///
/// The brokers are children of this process, so the restart command only creates a file that
/// requests the restart.
pub(super) fn run(
    cluster: &Cluster,
    clients: &mut Clients,
    flags: &[&str],
    phases: &mut Vec<(Phase, i64)>,
) -> Result<Sample> {
    let (dir, nodes) = (tempfile::tempdir()?, &cluster.nodes);
    let (bootstrap, path) = (nodes.bootstrap(), dir.path().display());
    let plan = format!("--plan={path}/plan.json");
    let restart = format!("--restart=touch '{path}'/$KLAMM_NODE_ID");
    let mut arguments = vec!["--bootstrap-server", &bootstrap, &plan, &restart];
    arguments.extend(["--settle=3s", "--wait=3m"].iter().chain(flags));
    let mut begin = |phase, time| {
        if phases.last().is_none_or(|last| last.0 != phase) {
            phases.push((phase, time));
        }
    };
    let mut observer = BROKERS[0];
    let (mut polled, mut leaders) = (now_ms(), cluster.leader_count(observer)?);
    thread::scope(|scope| {
        let roll = scope.spawn(|| process::sample(&klamm_tool("roll"), &arguments));
        while !roll.is_finished() {
            thread::sleep(POLL_INTERVAL);
            let (now, count) = (now_ms(), cluster.leader_count(observer)?);
            match count.cmp(&leaders) {
                Ordering::Less => begin(Phase::Stop, polled - METADATA_DELAY_MS),
                Ordering::Greater => begin(Phase::Return, polled - METADATA_DELAY_MS),
                Ordering::Equal => {}
            }
            (polled, leaders) = (now, count);
            let is_requested = |id: &u32| fs::remove_file(dir.path().join(id.to_string())).is_ok();
            if let Some(id) = BROKERS.into_iter().find(is_requested) {
                begin(Phase::Stop, now_ms());
                nodes.stop(id);
                // Keeps the stall of the stop apart from that of the start.
                begin(Phase::Start, clients.recover()?);
                observer = id % BROKERS.len() as u32 + 1;
                (polled, leaders) = (now_ms(), cluster.leader_count(observer)?);
                nodes.restart(id);
            }
        }
        roll.join().or(Err("the roll's thread panicked"))?
    })
}
