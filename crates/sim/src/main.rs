//! Runs the simulation: `--seed N` shows one run, `--seeds A..B` checks many.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a development tool that prints its results"
)]

use std::collections::BTreeMap;
use std::process::ExitCode;

use klamm_sim::{Coverage, Plan, Report, run_with_coverage, trace};

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    match args.as_slice() {
        ["--controller", rest @ ..] => of(Plan::controller, rest),
        rest => of(Plan::new, rest),
    }
}

/// Runs the seeds that `args` selects, using `plan` to derive each run's parameters.
fn of(plan: fn(u64) -> Plan, args: &[&str]) -> ExitCode {
    match args {
        ["--seed", seed] => match seed.parse() {
            Ok(seed) => show(plan(seed)),
            Err(_) => usage(),
        },
        ["--seeds", range] => {
            let ends = range
                .split_once("..")
                .and_then(|(first, end)| Some((first.parse().ok()?, end.parse().ok()?)));
            match ends {
                Some((first, end)) => check(plan, first, end),
                None => usage(),
            }
        }
        _ => usage(),
    }
}

fn usage() -> ExitCode {
    eprintln!("usage: klamm-sim [--controller] --seed N | --seeds FIRST..END");
    ExitCode::from(2)
}

fn show(plan: Plan) -> ExitCode {
    println!("{plan:#?}");
    let (result, lines) = trace(plan);
    for line in lines {
        println!("{line}");
    }
    match result {
        Ok(report) => {
            println!("{report:#?}");
            ExitCode::SUCCESS
        }
        Err(failure) => {
            println!("{failure}");
            ExitCode::FAILURE
        }
    }
}

fn check(plan: fn(u64) -> Plan, first: u64, end: u64) -> ExitCode {
    let (mut total, mut coverage) = (Report::default(), Coverage::new());
    let mut first_seeds = BTreeMap::new();
    for seed in first..end {
        match run_with_coverage(plan(seed), &mut coverage) {
            Ok(report) => total.add(report),
            Err(failure) => {
                println!("{failure}");
                return ExitCode::FAILURE;
            }
        }
        for milestone in coverage.keys() {
            first_seeds.entry(*milestone).or_insert(seed);
        }
    }
    println!("{} runs passed: {total:#?}", end.saturating_sub(first));
    for (milestone, count) in coverage {
        let seed = first_seeds[&milestone];
        println!("{milestone:?}: {count}, first in seed {seed}");
    }
    ExitCode::SUCCESS
}
