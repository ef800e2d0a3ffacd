//! `klamm restore`: reverts a saved plan.

use std::path::PathBuf;

use clap::Args;

use crate::engines::leadership::{CommonArgs, Session, Source, epilogue};
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::output::Output;

/// Undo a drain, transfer or balance.
///
/// Waits for the brokers to be in sync (up to 5m, unless --wait is given), then restores the replica
/// order and elects the preferred leaders. Partitions whose assignment has changed since are
/// reported and left alone.
#[derive(Debug, Args)]
#[command(after_long_help = epilogue("restore drain-1.json"))]
pub(crate) struct RestoreArgs {
    /// The file that was saved with --plan.
    file: PathBuf,

    #[command(flatten)]
    common: CommonArgs,
}

pub(crate) fn run(args: &RestoreArgs, out: &Output) -> Result<Exit, Problem> {
    Session::new(Source::Reversed, Some(&args.file), &args.common, out)?.run_stored()
}
