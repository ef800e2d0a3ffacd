//! Runs klamm clusters under load and random faults, and checks that nothing is lost, that
//! klamm's controller does no worse than Apache Kafka's, and that the toolkit's answers are right.
//!
//! Controllers and brokers run as separate processes.
//! interop/README.md lists the scenarios, and [`args`] the options.

#![allow(clippy::print_stdout, reason = "it reports what it did and found")]
#![expect(clippy::result_large_err, reason = "an error ends a seed")]

mod args;
mod changes;
mod check;
mod compare;
mod disk;
mod lifecycle;
mod load;
mod plan;
mod poller;
mod reader;
mod record;
mod report;
mod run;
mod testbed;
mod timeouts;
mod toolkit;
mod transactions;

use std::panic::resume_unwind;
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Instant;

use args::{Args, Scenario};
use report::{Report, catch, table, totals};
use tokio::task::JoinError;

/// The number of a run's violations that are printed. Its directory has all of them.
const SHOWN_VIOLATIONS: usize = 10;

fn main() -> ExitCode {
    let args = match Args::parse(std::env::args().skip(1)) {
        Ok(args) => args,
        Err(error) => {
            println!("{error}");
            return ExitCode::from(2);
        }
    };
    // Build the binary, unless one is given, before timing starts.
    klamm_harness::binary();
    let start = Instant::now();
    let reports = all(&args);
    let failed: Vec<u64> = reports
        .iter()
        .filter(|report| !report.violations.is_empty())
        .map(|report| report.seed)
        .collect();
    print!("{}", table(&reports));
    println!(
        "safety: {} passed, {} failed, {}, {:.1?}",
        reports.len() - failed.len(),
        failed.len(),
        totals(&reports),
        start.elapsed()
    );
    if failed.is_empty() {
        return ExitCode::SUCCESS;
    }
    println!("safety: failed seeds: {failed:?}; repeat one with --seed");
    ExitCode::FAILURE
}

/// Runs all seeds, with limited concurrency.
fn all(args: &Args) -> Vec<Report> {
    let next = AtomicUsize::new(0);
    let work = || {
        let mut reports = Vec::new();
        while let Some(seed) = args.seeds.get(next.fetch_add(1, Ordering::Relaxed)) {
            let report = run_seed(args, *seed);
            print(&report);
            reports.push(report);
        }
        reports
    };
    thread::scope(|scope| {
        let jobs: Vec<_> = (0..args.jobs).map(|_| scope.spawn(work)).collect();
        let reports = jobs.into_iter().flat_map(|job| match job.join() {
            Ok(reports) => reports,
            Err(panic) => resume_unwind(panic),
        });
        reports.collect()
    })
}

/// Runs one seed. A panic fails only that seed.
fn run_seed(args: &Args, seed: u64) -> Report {
    let run = || match args.scenario {
        Scenario::Faults => run::run(seed, args.is_verbose),
        Scenario::Lifecycle => lifecycle::run(seed, args.is_verbose),
        Scenario::Compare => compare::run(seed, &args.toolkit, &args.schedules, args.is_verbose),
        Scenario::Stop => toolkit::stop::run(seed, &args.toolkit, args.is_verbose),
        Scenario::Recover => toolkit::recover::run(seed, &args.toolkit, args.is_verbose),
    };
    catch(run).unwrap_or_else(|panic| Report {
        violations: vec![panic],
        ..Report::new(seed)
    })
}

fn print(report: &Report) {
    println!("{report}");
    for violation in report.violations.iter().take(SHOWN_VIOLATIONS) {
        println!("  {violation}");
    }
    if report.violations.len() > SHOWN_VIOLATIONS {
        println!("  and {} more", report.violations.len() - SHOWN_VIOLATIONS);
    }
    if let Some(dir) = &report.dir {
        println!("  its files are kept in {}", dir.display());
    }
}

/// Returns the result of a task that is never aborted.
fn joined<T>(ended: Result<T, JoinError>) -> T {
    ended.unwrap_or_else(|error| resume_unwind(error.into_panic()))
}
