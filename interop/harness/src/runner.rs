//! A test runner for suites whose tests share something expensive, such as a cluster.
//!
//! The standard runner cannot hold a shared fixture and drop it at the end, which a cluster
//! requires. Tests run sequentially, in the given order.

mod failures;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;
use std::time::Instant;

/// Whether `KLAMM_FULL=1` selects the full form of a suite instead of the short one.
pub fn is_full() -> bool {
    std::env::var("KLAMM_FULL").is_ok_and(|value| !value.is_empty() && value != "0")
}

/// A test's name, and its function, which receives the shared fixture.
#[derive(Debug)]
pub struct Test<C>(pub &'static str, pub fn(&mut C));

/// The number of lines of a failure message that the summary repeats.
const SUMMARY_LINES: usize = 5;

/// Prepares the shared fixture, runs the tests whose names contain a command-line argument (all
/// tests without arguments), and prints each result.
///
/// The run stops at the first failure unless `--keep-going` is given, because later tests would see
/// the state that it left behind. The failure message is repeated at the end, where the tail of a
/// long log shows it. If no test matches, the run fails without calling `prepare`.
pub fn run<C>(suite: &str, tests: &[Test<C>], prepare: impl FnOnce() -> C) -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if args.iter().any(|arg| arg == "--list") {
        for Test(name, _) in tests {
            println!("{name}: test");
        }
        return ExitCode::SUCCESS;
    }
    let filters: Vec<&String> = args.iter().filter(|arg| !arg.starts_with('-')).collect();
    let chosen: Vec<&Test<C>> = tests
        .iter()
        .filter(|Test(name, _)| {
            filters.is_empty() || filters.iter().any(|filter| name.contains(filter.as_str()))
        })
        .collect();
    if chosen.is_empty() {
        println!("{suite}: no test matches {filters:?}");
        return ExitCode::FAILURE;
    }
    let form = if is_full() { "full" } else { "short" };
    println!(
        "{suite}: {} of {} tests, {form} form",
        chosen.len(),
        tests.len()
    );
    let start = Instant::now();
    let mut shared = prepare();
    println!("{suite}: ready after {:.1?}", start.elapsed());
    let keep_going = args.iter().any(|arg| arg == "--keep-going");
    let mut passed = 0;
    let mut failed = Vec::new();
    failures::record();
    for Test(name, test) in &chosen {
        let begun = Instant::now();
        let ok = catch_unwind(AssertUnwindSafe(|| test(&mut shared))).is_ok();
        let outcome = if ok { "ok" } else { "FAILED" };
        println!("test {name} ... {outcome} ({:.1?})", begun.elapsed());
        let message = failures::take();
        if ok {
            passed += 1;
            continue;
        }
        failed.push((name, message.unwrap_or_default()));
        if !keep_going {
            break;
        }
    }
    drop(shared);
    println!(
        "{suite}: {passed} passed, {} failed, {} not run, {:.1?}",
        failed.len(),
        chosen.len() - passed - failed.len(),
        start.elapsed()
    );
    for (name, message) in &failed {
        let message: Vec<&str> = message.lines().take(SUMMARY_LINES).collect();
        println!("  failed: {name}: {}", message.join("\n    "));
    }
    if failed.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
