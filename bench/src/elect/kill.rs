//! The cost of a short backoff: followers retry a dead leader, and log each failure, until the
//! controller fences it.

use std::thread::sleep;
use std::time::{Duration, Instant};

use super::cluster::{BROKERS, PREFERRED};
use super::logs::{Logs, bytes_at_default_level};
use super::testbed::Testbed;
use crate::{Report, Result, Samples, Target, Unit, usage};

const STEADY_STATE: Duration = Duration::from_secs(4);

/// Kills the broker that leads all partitions, and leaves it dead.
pub(super) fn measure(testbed: &mut Testbed, report: &mut Report) -> Result<()> {
    let steady_state = || {
        sleep(STEADY_STATE);
        Ok(())
    };
    observe(testbed, "before the kill", report, steady_state)?;
    testbed.cluster.nodes.kill(PREFERRED);
    observe(testbed, "until the fencing", report, || {
        testbed.cluster.wait_for_leader_count(|it| it == 0)
    })?;
    testbed.clients.recover()?;
    observe(testbed, "after the fencing", report, steady_state)
}

/// Adds the CPU use and log volume of the two other brokers together, while `wait` runs.
fn observe(
    testbed: &Testbed,
    period: &str,
    report: &mut Report,
    wait: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let nodes = &testbed.cluster.nodes;
    let cpu_time = || -> Result<Duration> {
        let others = BROKERS.into_iter().filter(|&id| id != PREFERRED);
        let processes = others.filter_map(|id| nodes.process_id(id));
        processes.map(usage::cpu_time).sum()
    };
    let (logs, start, cpu_before) = (Logs::from_now(nodes)?, Instant::now(), cpu_time()?);
    wait()?;
    let seconds = start.elapsed().as_secs_f64();
    let cpu = (cpu_time()? - cpu_before).as_secs_f64();
    let kib = bytes_at_default_level(&logs.read()?.concat()) as f64 / 1024.0;
    for (what, total, unit) in [
        ("CPU use of both followers", 100.0 * cpu, Unit::Percent),
        ("KiB of broker logs per second", kib, Unit::Count),
    ] {
        let name = format!("{}, {period}: {what}", testbed.setup);
        let mut row = Samples::of_klamm(total / seconds).row(name, unit, Target::NONE);
        row.notes = format!("over {seconds:.1} s");
        report.add(row);
    }
    Ok(())
}
