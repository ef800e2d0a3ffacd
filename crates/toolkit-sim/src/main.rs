//! Runs the simulation: `--seed N` shows one run, and `--seeds A..B` checks many.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a development tool that prints its results"
)]

use std::process::ExitCode;

use klamm_toolkit_sim::{Report, run, run_all};

fn main() -> ExitCode {
    let Some(report) = simulate(&Vec::from_iter(std::env::args().skip(1))) else {
        eprintln!("usage: klamm-toolkit-sim --seed N | --seeds FIRST..END");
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
        [flag, range] if flag == "--seeds" => {
            let (first, end) = range.split_once("..")?;
            let seeds = first.parse().ok()?..end.parse().ok()?;
            (!seeds.is_empty()).then(|| run_all(seeds, print_violations))
        }
        _ => None,
    }
}

fn print_violations(report: &Report) {
    for (seed, violation) in &report.violations {
        eprintln!("seed {seed}: {violation}");
    }
}
