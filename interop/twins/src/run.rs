//! Runs many histories against one pair of controllers.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

use crate::args::Args;
use crate::history::{self, Counts};
use crate::pair::Pair;
use crate::shrink;

/// The number of differences after which a run stops.
const MAX_DIFFERENCES: usize = 12;

/// The results of a set of histories.
#[derive(Default)]
pub(crate) struct Report {
    pub(crate) tally: Counts,
    pub(crate) passed: usize,
    /// The seeds of the histories that found a difference.
    pub(crate) different: Vec<u64>,
}

/// Runs histories sequentially on a cluster with the given feature levels.
pub(crate) fn run(levels: &'static [&'static str], seeds: &[u64], args: &Args) -> Report {
    let mut report = Report::default();
    let start = Instant::now();
    let mut pair = Pair::start(levels);
    println!(
        "twins: controllers with {levels:?} after {:.1?}",
        start.elapsed()
    );
    for seed in seeds {
        let mut steps = Vec::new();
        let history = || {
            pair.clean();
            let (count, tally) = (args.operations, &mut report.tally);
            history::random(&mut pair, *seed, count, &mut steps, tally)
        };
        // A controller failure aborts only the current history.
        let ended = catch_unwind(AssertUnwindSafe(history));
        match ended {
            Ok(None) => {
                report.passed += 1;
                continue;
            }
            Ok(Some(difference)) => {
                println!(
                    "\nseed {seed}, operation {}: {}\n  kind: {}",
                    difference.at, difference.text, difference.kind
                );
                if args.shrink {
                    shrink::shrink(&mut pair, &steps, &difference);
                }
            }
            Err(_) => {
                let at = steps.len().saturating_sub(1);
                println!("\nseed {seed}, operation {at}: a controller exited; see the log above");
                let shown = if args.shrink { steps.len() } else { 1 };
                steps
                    .iter()
                    .rev()
                    .take(shown)
                    .rev()
                    .for_each(|step| println!("  {step:?}"));
                pair = Pair::start(levels);
            }
        }
        report.different.push(*seed);
        if report.different.len() == MAX_DIFFERENCES {
            break;
        }
    }
    report
}
