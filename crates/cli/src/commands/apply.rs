//! `klamm apply`: executes a saved plan.

use std::path::PathBuf;

use clap::{ArgGroup, Args};
use klamm_client::leadership::PlanRequest;

use crate::engines::leadership::{CommonArgs, EPILOGUE, Session};
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::output::Output;

/// Execute a saved plan.
///
/// Makes the changes that a command saved with --plan, typically during a dry run. Partitions whose
/// assignment has changed since are reported and left alone.
#[derive(Debug, Args)]
#[command(after_long_help = EPILOGUE)]
#[command(group(ArgGroup::new("source").required(true).args(["file", "plan"])))]
pub(crate) struct ApplyArgs {
    /// The file that was saved with --plan.
    file: Option<PathBuf>,

    /// The same as the FILE argument.
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,

    #[command(flatten)]
    common: CommonArgs,
}

pub(crate) fn run(args: &ApplyArgs, out: &Output) -> Result<Exit, Problem> {
    let path = args.file.as_ref().or(args.plan.as_ref());
    let path = path.expect("the parser requires one of them");
    Session::new(PlanRequest::Apply(path.clone()), &args.common, out)?.run()
}
