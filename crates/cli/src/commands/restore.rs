//! `klamm restore`: reverts a saved plan.

use clap::Args;

use crate::engines::leadership::{CommonArgs, EPILOGUE, Session, Source, StoredPlanArgs};
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::output::Output;

/// Undo a drain, transfer or balance.
///
/// Waits for the brokers to be in sync (up to 5m, unless --wait is given), then restores the replica
/// order and elects the preferred leaders. Partitions whose assignment has changed since are
/// reported and left alone.
///
/// An explicit --wait also covers the first connection, because the bootstrap server may be the
/// broker that is starting.
///
/// Warns if a broker of a drain still appears drained afterwards. With --strict, that is a failure
/// if the plan is empty.
#[derive(Debug, Args)]
#[command(after_long_help = EPILOGUE)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    plan: StoredPlanArgs,

    #[command(flatten)]
    common: CommonArgs,
}

pub(crate) fn run(args: &RestoreArgs, out: &Output) -> Result<Exit, Problem> {
    Session::new(Source::Reversed, args.plan.path(), &args.common, out)?.run_stored()
}
