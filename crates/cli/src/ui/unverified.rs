//! The `--strict` flag, and the lines that name what a command could not verify.

use std::collections::BTreeSet;

use clap::Args;
use klamm_plan::Unverified;

use crate::ui::errors::Problem;
use crate::ui::output::Output;
use crate::ui::table::abridged;

/// What a command does about missing evidence.
#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct StrictArgs {
    /// Fail at any "not verified" warning.
    ///
    /// By default, evidence that a permission, a firewall or a broker's version rules out only
    /// causes that warning. A note, such as one about idle partitions, never fails a command.
    #[arg(long)]
    pub(crate) strict: bool,
}

impl StrictArgs {
    /// Prints a warning for each item, and then fails if there is one and `--strict` is set.
    pub(crate) fn enforce(self, unverified: &[Unverified], out: &Output) -> Result<(), Problem> {
        warn(unverified, out);
        if !self.strict || unverified.is_empty() {
            return Ok(());
        }
        Err(strict_problem(unverified))
    }
}

/// Explains that `--strict` has stopped a command, after the warnings about these items.
pub(crate) fn strict_problem(unverified: &[Unverified]) -> Problem {
    const MAX_REASONS: usize = 2;

    // No new leader has been compared yet, so the risk of a lenient run is unknown.
    let reasons: BTreeSet<_> = unverified.iter().map(|item| &item.reason).collect();
    Problem::failure("the cluster's state was not fully verified")
        .because(abridged(reasons, MAX_REASONS))
        .next("remove the causes above, and repeat this command")
}

/// Prints a "not verified" warning for each item.
pub(crate) fn warn(unverified: &[Unverified], out: &Output) {
    for item in unverified {
        out.warn(&format!("not verified: {item}"));
    }
}

/// Prints a "not verified" note for each item. `--strict` accepts these.
pub(crate) fn note(unverified: &[Unverified], out: &Output) {
    for item in unverified {
        out.note(&format!("not verified: {item}"));
    }
}

/// Like [`warn`], but only for the first few items, because one firewall hides every broker.
pub(crate) fn warn_briefly(unverified: &[Unverified], out: &Output) {
    const MAX_ITEMS: usize = 6;

    let (shown, omitted) = unverified.split_at(unverified.len().min(MAX_ITEMS));
    warn(shown, out);
    if let more @ 1.. = omitted.len() {
        out.warn(&format!(
            "not verified: {more} more; --output json lists all"
        ));
    }
}
