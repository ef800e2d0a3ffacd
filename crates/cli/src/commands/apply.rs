//! `klamm apply`: executes a saved plan.

use clap::Args;

use crate::engines::leadership::{CommonArgs, EPILOGUE, Session, Source, StoredPlanArgs};
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::output::Output;

/// Execute a saved plan.
///
/// Makes the changes that a command saved with --plan, typically during a dry run. Partitions whose
/// assignment has changed since are reported and left alone.
#[derive(Debug, Args)]
#[command(after_long_help = EPILOGUE)]
pub(crate) struct ApplyArgs {
    #[command(flatten)]
    plan: StoredPlanArgs,

    #[command(flatten)]
    common: CommonArgs,
}

pub(crate) fn run(args: &ApplyArgs, out: &Output) -> Result<Exit, Problem> {
    Session::new(Source::Stored, args.plan.path(), &args.common, out)?.run_stored()
}
