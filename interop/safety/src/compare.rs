//! The compare scenario: the same faults under klamm's controller and under Apache Kafka's.
//!
//! Two clusters with default timeouts run side by side, so that the machine's load affects both.
//! Timing still differs between them, so a schedule in which klamm does worse is repeated, and the
//! majority of three runs decides. Timing never excuses a lost `acks=all` record.
//!
//! Each cluster has one controller and three brokers. A Java producer with `acks=1` and one with
//! `acks=all` write four records a second to each of six partitions, with three replicas and min
//! ISR 2.
//!
//! A schedule has one fault, three of a kind, or faults of two nodes. A broker is killed, stopped,
//! paused or cut off from the controller, its disk stalls, or the controller restarts. A fault
//! lasts 3 to 6 s or 12 to 17 s.
//!
//! klamm is *worse* if a producer loses more records, has more failed sends, or is unwritable for
//! over 2 s longer.
//!
//! Two differences are reported, but do not fail: the cost of the second or third trade that the
//! controller's log shows, and lost `acks=1` records when faults overlap or begin within one
//! session. docs/nodes/failure-detection.md lists the trades.
//!
//! `--seed N --cases 1` runs schedule N alone, and lists its lost records.
//!
//! `--faults kill:1:0-14000,stop:2:500-12000` gives each fault's kind, node and period in
//! milliseconds. The kinds for brokers 1 to 3 are `kill`, `stop`, `pause`, `cut` and `diskstall`;
//! node 101 has only `controllerrestart`. At the end of a `stop`, the broker is killed if it still
//! runs, and restarted. A node's fault must not overlap a kill, or another fault of its kind.
//! `--nodes apache --faults kill:1:0-14000,pause:2:500-14500` shows the fourth trade.
//!
//! `bash .ci/full compare` runs 30 schedules on klamm's brokers and 5 on Apache Kafka's, and prints
//! each side's sums over their first runs. A graceful stop, or a pause beyond the session timeout,
//! loses a varying number of `acks=1` records under either controller. Repeat such a schedule with
//! `--times` before you treat a difference as noise.

mod cluster;
mod producers;
mod schedule;
mod verdict;

use std::time::Duration;

use klamm_harness::Program;
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep, sleep_until};

use crate::report::{Report, catch};
use crate::testbed::crash;
use crate::toolkit::Options;
use cluster::Cluster;
use producers::PERIOD;
pub(crate) use schedule::Schedule;
use verdict::{MAJORITY, Run, failures};

/// The time after the last fault in which its late effects appear: a heartbeat interval and more.
const SETTLE: Duration = Duration::from_secs(3);

/// Runs the `custom` schedules, or else those of the seed, on one pair of clusters.
pub(crate) fn run(seed: u64, options: &Options, custom: &[Schedule], is_verbose: bool) -> Report {
    let schedules = match custom {
        [] => Schedule::of_seed(seed, options.cases).collect(),
        _ => custom.to_vec(),
    };
    let began = Instant::now();
    let runtime = Runtime::new().expect("threads can be started");
    let klamm = Program::Klamm(klamm_harness::binary().to_owned());
    // Nodes exit with the thread that starts them, so the schedules run on this one.
    let mut clusters =
        [klamm, Program::Apache].map(|controller| Cluster::start(controller, options, &runtime));

    let (mut report, mut log) = (Report::new(seed), String::new());
    let executed = catch(|| {
        for schedule in schedules {
            let runs = runtime.block_on(repeat(&schedule, &clusters, is_verbose));
            let lines = runs.iter().map(|run| format!("  {run}\n"));
            let text = format!("{schedule}\n{}", String::from_iter(lines));
            print!("{text}");
            log += &text;
            report.add_case(schedule.category(), &verdict::counts(&runs));
            if let Some(violation) = verdict::violation(&runs) {
                report.violations.push(format!("{violation} in {schedule}"));
            }
        }
    });
    report.violations.extend(executed.err());
    let crashes = clusters.iter().filter_map(|cluster| crash(&cluster.nodes));
    report.violations.extend(crashes);
    report.took = began.elapsed();
    let [klamm, apache] = &mut clusters;
    report.conclude(&mut apache.nodes, &log);
    if let Some(dir) = &report.dir {
        println!(
            "seed {seed}: the files of Apache Kafka's side are kept in {}",
            dir.display()
        );
    }
    report.conclude(&mut klamm.nodes, &log);
    report
}

/// Runs a schedule once, or until a majority of the runs agree if klamm is worse in the first.
async fn repeat(schedule: &Schedule, clusters: &[Cluster; 2], is_verbose: bool) -> Vec<Run> {
    let mut runs = Vec::new();
    loop {
        runs.push(execute(schedule, clusters, is_verbose).await);
        let failures = failures(&runs);
        if failures == 0 || failures.max(runs.len() - failures) >= MAJORITY {
            return runs;
        }
    }
}

async fn execute(schedule: &Schedule, clusters: &[Cluster; 2], is_verbose: bool) -> Run {
    let [klamm, apache] = clusters;
    tokio::join!(klamm.until_calm(), apache.until_calm());
    let (began, log_start) = (Instant::now(), klamm.controller_log().len());
    for (at, action) in schedule.steps() {
        sleep_until(began + at).await;
        if is_verbose {
            println!("{:7.3} s: {action:?}", began.elapsed().as_secs_f64());
        }
        clusters.iter().for_each(|cluster| cluster.act(action));
    }
    sleep(SETTLE).await;
    tokio::join!(klamm.until_recovered(), apache.until_recovered());
    // The elections that follow can lose `acks=1` records too, but none that is this old.
    let period = began..Instant::now();
    sleep(PERIOD).await;
    let outcomes = tokio::join!(
        klamm.audit(&period, is_verbose),
        apache.audit(&period, is_verbose)
    );
    let log = &klamm.controller_log()[log_start..];
    Run::new(outcomes.into(), schedule, log)
}
