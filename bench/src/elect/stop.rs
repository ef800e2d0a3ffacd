//! Stops the broker that leads every partition, with or without the command of its drain hook.

use super::cluster::{Cluster, PREFERRED};
use super::figures::Figure;
use crate::Result;
use crate::events::now_ms;
use crate::process::{self, klamm_tool};

/// Returns the time until the broker has exited.
pub(super) fn run(cluster: &Cluster, has_hook: bool) -> Result<Vec<(Figure, f64)>> {
    let start = now_ms();
    if has_hook {
        let dir = tempfile::tempdir()?;
        let plan = format!("--plan={}/plan.json", dir.path().display());
        let server = format!("--bootstrap-server={}", cluster.nodes.bootstrap());
        let arguments = [&PREFERRED.to_string(), "--deadline=2m", &plan, &server];
        process::sample(&klamm_tool("drain"), &arguments)?;
    }

    cluster.nodes.stop(PREFERRED);
    Ok(vec![(Figure::Time, (now_ms() - start) as f64)])
}

/// Starts the broker, and returns its leaders.
pub(super) fn undo(cluster: &Cluster) -> Result<()> {
    cluster.nodes.restart(PREFERRED);
    cluster.wait_for_full_isrs()?;
    cluster.elect_all()?;
    cluster.wait_for_preferred_leaders()
}
