//! Drains the broker that leads every partition, and restores it.

use std::path::Path;

use super::clients::Clients;
use super::cluster::{Cluster, PREFERRED, TOPIC};
use super::figures::Figure;
use super::roll::Phase;
use crate::events::now_ms;
use crate::{Result, process};

/// Runs both commands of `binary` with `flags`, and returns their durations. Each is a phase that
/// lasts until the clients have recovered.
pub(super) fn run(
    cluster: &Cluster,
    clients: &mut Clients,
    binary: &Path,
    flags: &[&str],
    phases: &mut Vec<(Phase, i64)>,
) -> Result<Vec<(Figure, f64)>> {
    let dir = tempfile::tempdir()?;
    let plan = dir.path().join("plan.json").display().to_string();
    let (broker, bootstrap) = (PREFERRED.to_string(), cluster.nodes.bootstrap());
    let common = [&["--yes", "--bootstrap-server", &bootstrap], flags].concat();
    let mut run = |phase, arguments: &[&str], leaders| -> Result<f64> {
        phases.push((phase, now_ms()));
        let tool = [binary.display().to_string()];
        let command = process::sample(&tool, &[arguments, &common].concat())?;
        cluster.wait_for_leader_count(|it| it == leaders)?;
        clients.recover()?;
        Ok(command.milliseconds)
    };
    let drain = ["drain", &broker, "--topic", TOPIC, "--plan", &plan];
    let drain = run(Phase::Drain, &drain, 0)?;
    let restore = run(
        Phase::Restore,
        &["restore", &plan],
        cluster.partitions.into(),
    )?;
    Ok(vec![
        (Figure::Time, drain + restore),
        (Figure::TimeIn(Phase::Drain), drain),
        (Figure::TimeIn(Phase::Restore), restore),
    ])
}
