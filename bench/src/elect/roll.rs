//! Restarts all brokers, with `klamm roll` or with a script.

use std::cmp::Ordering;
use std::time::Duration;
use std::{fs, thread};

use klamm_harness::Nodes;

use super::clients::Clients;
use super::cluster::{BROKERS, Cluster};
use crate::Result;
use crate::events::now_ms;
use crate::process::{self, Sample, klamm_tool};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The script's pause after each broker, which equals the default of `roll --settle`.
const SCRIPT_PAUSE: Duration = Duration::from_secs(10);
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
    /// A `klamm drain` outside a roll.
    Drain,
    /// The `klamm restore` of that drain.
    Restore,
}

/// Restarts all brokers as an operator's script would. Each stays down for `delay`.
pub(super) fn run_script(cluster: &Cluster, delay: Duration) -> Result<()> {
    for id in cluster.nodes.broker_ids() {
        cluster.nodes.stop(id);
        thread::sleep(delay);
        cluster.nodes.restart(id);
        cluster.wait_for_full_isrs()?;
        cluster.elect_all()?;
        thread::sleep(SCRIPT_PAUSE);
    }
    Ok(())
}

/// Restarts all brokers with `klamm roll`.
pub(super) fn run(nodes: &Nodes, flags: &[&str]) -> Result<Sample> {
    supervise(nodes, flags, |requested| {
        if let Some(id) = requested {
            nodes.stop(id);
            nodes.restart(id);
        }
        Ok(())
    })
}

/// Like [`run`], but appends each phase with its start time to `phases`, because a starting JVM
/// competes for the cores. One broker must lead every partition.
pub(super) fn run_in_phases(
    cluster: &Cluster,
    clients: &mut Clients,
    flags: &[&str],
    phases: &mut Vec<(Phase, i64)>,
) -> Result<Sample> {
    let nodes = &cluster.nodes;
    let mut begin = |phase, time| {
        if phases.last().is_none_or(|last| last.0 != phase) {
            phases.push((phase, time));
        }
    };
    let mut observer = BROKERS[0];
    let (mut polled, mut leaders) = (now_ms(), cluster.leader_count(observer)?);
    supervise(nodes, &[&["--settle=3s"], flags].concat(), |requested| {
        let (now, count) = (now_ms(), cluster.leader_count(observer)?);
        match count.cmp(&leaders) {
            Ordering::Less => begin(Phase::Stop, polled - METADATA_DELAY_MS),
            Ordering::Greater => begin(Phase::Return, polled - METADATA_DELAY_MS),
            Ordering::Equal => {}
        }
        (polled, leaders) = (now, count);
        if let Some(id) = requested {
            begin(Phase::Stop, now_ms());
            nodes.stop(id);
            // Keeps the stall of the stop apart from that of the start.
            begin(Phase::Start, clients.recover()?);
            observer = id % BROKERS.len() as u32 + 1;
            (polled, leaders) = (now_ms(), cluster.leader_count(observer)?);
            nodes.restart(id);
        }
        Ok(())
    })
}

/// Runs `klamm roll`, and calls `poll` regularly with the broker that it must restart, if any.
///
/// The brokers are children of this process, so the restart command only creates a file that
/// requests the restart.
pub(super) fn supervise(
    nodes: &Nodes,
    flags: &[&str],
    mut poll: impl FnMut(Option<u32>) -> Result<()>,
) -> Result<Sample> {
    let dir = tempfile::tempdir()?;
    let (bootstrap, path) = (nodes.bootstrap(), dir.path().display());
    let plan = format!("--plan={path}/plan.json");
    let restart = format!("--restart=touch '{path}'/$KLAMM_NODE_ID");
    let mut arguments = vec![
        "--bootstrap-server",
        &bootstrap,
        &plan,
        &restart,
        "--wait=3m",
    ];
    arguments.extend(flags);
    let is_requested = |id: &u32| fs::remove_file(dir.path().join(id.to_string())).is_ok();
    thread::scope(|scope| {
        let roll = scope.spawn(|| process::sample(&klamm_tool("roll"), &arguments));
        while !roll.is_finished() {
            thread::sleep(POLL_INTERVAL);
            poll(nodes.broker_ids().into_iter().find(is_requested))?;
        }
        roll.join().or(Err("the roll's thread panicked"))?
    })
}
