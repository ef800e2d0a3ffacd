//! Differential test: sends the same random requests to Apache Kafka's controller and klamm's.
//!
//! Brokers are scripted and exist only in requests. Every response and every metadata record is
//! compared, after replacing the ids and epochs that each side assigns with symbolic names.
//!
//! `--histories N --operations M` sets the size of a run. `--seed N` reruns one history and shrinks
//! it.

#![allow(clippy::print_stdout, reason = "it reports what it compared")]

mod acls;
mod args;
mod connection;
mod history;
mod kind;
mod known;
mod log;
mod names;
mod operations;
mod pair;
mod run;
mod shrink;
mod side;

use std::process::ExitCode;
use std::thread;
use std::time::Instant;

use args::Args;
use run::Report;

/// The feature levels that clusters are formatted with, in turn. Other features have their
/// defaults.
const LEVELS: [&[&str]; 2] = [&[], &["eligible.leader.replicas.version=0"]];
/// A run of this many operations reaches every known difference except the rare ones.
const ALL_ROWS: usize = 40_000;

fn main() -> ExitCode {
    let args = match Args::parse(std::env::args().skip(1)) {
        Ok(args) => args,
        Err(error) => {
            println!("{error}");
            return ExitCode::from(2);
        }
    };
    let start = Instant::now();
    let report = all(&args);
    let Report {
        tally,
        passed,
        different,
    } = &report;
    for (api, (sent, changed)) in &tally.apis {
        println!("  {api}: {sent} times, {changed} with records");
    }
    println!("  errors: {:?}", tally.errors);
    let mut is_met = true;
    for row in known::ROWS {
        let times = tally.known.get(row).copied().unwrap_or_default();
        println!("  {times} times: {row}");
        is_met &= times > 0 || known::RARE.contains(&row);
    }
    println!(
        "twins: {passed} passed, {} failed, {} operations, {} records, {:.1?}",
        different.len(),
        tally.operations,
        tally.records,
        start.elapsed()
    );
    if !different.is_empty() {
        println!("twins: again with --seed, one of {different:?}");
        return ExitCode::FAILURE;
    }
    if tally.operations >= ALL_ROWS && !is_met {
        println!("twins: a row of the table of differences was never met, and is to go");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Runs the histories, with one thread for each entry of `LEVELS`.
fn all(args: &Args) -> Report {
    let mut all = Report::default();
    thread::scope(|scope| {
        let runs = LEVELS.into_iter().enumerate().map(|(number, levels)| {
            let is_its = |seed: &u64| seed % LEVELS.len() as u64 == number as u64;
            let seeds: Vec<u64> = args.seeds().filter(is_its).collect();
            (!seeds.is_empty()).then(|| scope.spawn(move || run::run(levels, &seeds, args)))
        });
        for run in runs.collect::<Vec<_>>().into_iter().flatten() {
            let report = run.join().expect("a history that panics is caught");
            all.tally.add(&report.tally);
            all.passed += report.passed;
            all.different.extend(report.different);
        }
    });
    all
}
