//! The return of leaders to a broker that leads nothing, as after its restart, and therefore needs
//! a trial.

use super::cluster::{Cluster, PREFERRED};
use super::method::{Method, elect};
use super::setup::Setup;
use crate::process::{self, apache_tool, klamm_tool};
use crate::{Report, Result, Samples, Target, Unit};

/// How many times faster than Apache Kafka's tool klamm must be with nothing to elect.
const MIN_RATIO_WITHOUT_ELECTIONS: f64 = 5.0;

/// Elects all leaders with klamm, and fails unless the broker has passed a trial.
pub(super) fn require_trial(cluster: &Cluster) -> Result<()> {
    let mut command = klamm_tool("elect");
    command.extend(["--all", "--bootstrap-server"].map(str::to_owned));
    command.push(cluster.nodes.bootstrap());

    let admissions = &process::json_report(&command)?["admissions"];
    if admissions[0]["result"] != "passed" {
        return Err(format!("broker {PREFERRED} has passed no trial: {admissions}").into());
    }
    Ok(())
}

/// Times the commands on a cluster whose leaders have returned, and whose clients have stopped.
pub(super) fn measure_idle(
    cluster: &Cluster,
    setup: Setup,
    samples: usize,
    report: &mut Report,
) -> Result<()> {
    let [mut nothing_to_elect, mut idle]: [Samples; 2] = Default::default();
    let (klamm, apache) = (klamm_tool("elect"), apache_tool());
    for (is_klamm, tool) in [(true, &klamm), (false, &apache)].repeat(samples) {
        cluster.move_leaders_away()?;
        idle.add(is_klamm, elect(&cluster.nodes, tool, &[])?.milliseconds);
        cluster.wait_for_preferred_leaders()?;
        nothing_to_elect.add(is_klamm, elect(&cluster.nodes, tool, &[])?.milliseconds);
    }

    let target = Target::ratio(MIN_RATIO_WITHOUT_ELECTIONS);
    for (case, times, target) in [
        ("idle cluster", idle, Target::NONE),
        ("nothing to elect", nothing_to_elect, target),
    ] {
        let name = format!("{setup}, {case}, {}: time", Method::Paced);
        let mut row = times.row(name, Unit::Milliseconds, target);
        row.notes = format!("the peer is {}", Method::Apache);
        report.add(row.with_ratio_of_medians());
    }
    Ok(())
}
