//! Runs the simulation: `--seed N` shows one run, and `--seeds A..B` checks many.
//! `--producers A..B` reports how often each kind of producers stops a good roll.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a development tool that prints its results"
)]

use std::ops::Range;
use std::process::ExitCode;

use klamm_toolkit_sim::{Producers, Report, run, run_all};

fn main() -> ExitCode {
    let Some(report) = simulate(&Vec::from_iter(std::env::args().skip(1))) else {
        eprintln!(
            "usage: klamm-toolkit-sim --seed N | --seeds FIRST..END | --producers FIRST..END"
        );
        return ExitCode::from(2);
    };
    for line in &report.trace {
        println!("{line}");
    }
    println!("{report}");
    match report.violations.is_empty() {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    }
}

/// Returns `None` if the arguments are invalid.
fn simulate(args: &[String]) -> Option<Report> {
    match args {
        [flag, seed] if flag == "--seed" => Some(run(seed.parse().ok()?)),
        [flag, range] if flag == "--seeds" => Some(run_all(parse_seeds(range)?, print_violations)),
        [flag, range] if flag == "--producers" => Some(survey(parse_seeds(range)?)),
        _ => None,
    }
}

fn parse_seeds(range: &str) -> Option<Range<u64>> {
    let (first, end) = range.split_once("..")?;
    let seeds = first.parse().ok()?..end.parse().ok()?;
    (!seeds.is_empty()).then_some(seeds)
}

fn survey(seeds: Range<u64>) -> Report {
    let mut total = Report::default();
    for producers in Producers::ALL {
        let survey = producers.survey(seeds.clone());
        println!("{survey}");
        print_violations(&survey.report);
        total.add(survey.report);
    }
    total
}

fn print_violations(report: &Report) {
    for (seed, violation) in &report.violations {
        eprintln!("seed {seed}: {violation}");
    }
}
