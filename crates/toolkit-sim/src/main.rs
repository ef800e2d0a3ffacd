//! Runs the simulation. See [`USAGE`].

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a development tool that prints its results"
)]

use std::ops::{ControlFlow, Range};
use std::process::ExitCode;

use klamm_toolkit_sim::{Campaign, Cases, Producers, Report, run};

const USAGE: &str = "\
usage: klamm-toolkit-sim [OPTION]

Without an option, runs the default seeds, the default sequences and sample 0 of the sweep, and
lists all failures. That run also fails if it excuses more violations than excuses.txt allows. With
UPDATE_EXPECT=1, it rewrites that file.

  --seed N                shows the run of one seed
  --seeds FIRST..END      runs these seeds
  --case NAME             shows a case of the sweep, such as drain/3/Kill-Undo, or a base's steps
  --cases PATTERN         runs the matching cases, such as 'roll*/*/Kill*'
  --sample N              runs the sample of the sweep that this seed draws
  --sequence N            shows the free sequence of one seed
  --sequences FIRST..END  runs the free sequences of these seeds
  --sequences default     runs those of the default run, which must show every known failure
  --producers FIRST..END  reports how often each kind of producers stops a good roll
  --fresh OPTION          lists all failures, but fails only for lost records or unusually many
  --excuses [OPTION]      also lists each excused violation; this flag must be the first";

const USUAL_COUNTS_PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/excuses.txt");

fn main() -> ExitCode {
    let args: Vec<_> = std::env::args().skip(1).collect();
    let (lists_excuses, args) = match args.as_slice() {
        [flag, option @ ..] if flag == "--excuses" => (true, option),
        option => (false, option),
    };
    let (is_fresh, args) = match args {
        [flag, option @ ..] if flag == "--fresh" && !option.is_empty() => (true, option),
        option => (false, option),
    };

    let Some(report) = simulate(args) else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    if report.runs() == 0 {
        eprintln!("no case has such a name; '--case BASE' lists the steps of a base");
        return ExitCode::from(2);
    }
    if lists_excuses {
        print_excuses(&report);
    }
    println!("{report}");

    let mut errors = if is_fresh {
        report.unusual_failures()
    } else if args.is_empty() {
        // Only the default run has known counts.
        check_excuses(&report)
    } else {
        Vec::new()
    };
    if args.is_empty() || args == ["--sequences", "default"] {
        errors.extend(report.vanished_failures());
    }
    for error in &errors {
        eprintln!("error: {error}");
    }

    if errors.is_empty() && (is_fresh || report.has_passed()) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Returns `None` if the arguments are invalid.
fn simulate(args: &[String]) -> Option<Report> {
    let mut campaign = Campaign::default();
    let [flag, value] = args else {
        return args.is_empty().then(run_default);
    };
    match flag.as_str() {
        "--seed" => {
            let report = run(value.parse().ok()?);
            print_trace(&report);
            return Some(report);
        }
        "--producers" => return Some(survey(parse_seeds(value)?)),
        "--seeds" => campaign.seeds = parse_seeds(value)?,
        "--sequence" => campaign.sequences = [value.parse().ok()?].into(),
        "--sequences" if value == "default" => campaign = Campaign::standard_sequences(),
        "--sequences" => campaign.sequences = parse_seeds(value)?.collect(),
        "--sample" => campaign.cases = Cases::Sample(value.parse().ok()?),
        "--case" | "--cases" => campaign.cases = Cases::Matching(value.clone()),
        _ => return None,
    }
    Some(campaign.run(|report| {
        match flag == "--case" || flag == "--sequence" {
            true => print_trace(report),
            false => print_violations(report),
        }
        ControlFlow::Continue(())
    }))
}

fn run_default() -> Report {
    Campaign::standard().run(|report| {
        print_violations(report);
        ControlFlow::Continue(())
    })
}

/// Compares the excuses of the default run with their usual counts, or records those counts.
fn check_excuses(report: &Report) -> Vec<String> {
    let mut errors = report.unexpected_losses();
    if std::env::var_os("UPDATE_EXPECT").is_none() {
        errors.extend(report.overused_excuses());
    } else if let Err(error) = std::fs::write(USUAL_COUNTS_PATH, report.excuse_counts()) {
        errors.push(format!("failed to write {USUAL_COUNTS_PATH}: {error}"));
    }
    errors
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

fn print_trace(report: &Report) {
    for line in &report.trace {
        println!("{line}");
    }
}

fn print_excuses(report: &Report) {
    let mut lines: Vec<_> = report.excused.iter().collect();
    lines.sort();
    for line in lines {
        println!("{line}");
    }
}

fn print_violations(report: &Report) {
    for failure in report.failures() {
        eprintln!("{failure}");
    }
}
