use std::num::NonZeroUsize;
use std::time::Duration;

use clap::Args;
use klamm_client::leadership::PlanOptions;

use super::PaceArgs;
use crate::connect::ConnectionArgs;
use crate::ui::output::Format;
use crate::ui::overrides::OverrideArgs;
use crate::ui::unverified::StrictArgs;
use crate::ui::{command, duration};

/// The end of a plan command's long help.
pub(crate) const EPILOGUE: &str = "\
Exit status:
  0         a final read shows the command's goal, or this was a dry run
  1         the goal was not reached, or the cluster got worse
  2         invalid arguments or an unreadable plan file
  128+N     interrupted by signal N; run the command again to finish

Reference: docs/reference/plan-commands.md";

#[derive(Debug, Args)]
#[command(mut_arg("bootstrap_controller", |arg| arg.hide(true)))]
pub(crate) struct CommonArgs {
    #[command(flatten)]
    pub(crate) execution: ExecutionArgs,

    #[command(flatten)]
    pub(super) pace: PaceArgs,

    #[command(flatten)]
    pub(crate) strict: StrictArgs,

    #[command(flatten)]
    pub(crate) overrides: OverrideArgs,

    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
}

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Execution")]
pub(crate) struct ExecutionArgs {
    /// Show what would change, without changing the cluster.
    #[arg(long)]
    pub(crate) dry_run: bool,

    /// Change this many partitions per wave. Without --pace, this replaces the pacing.
    #[arg(long, value_name = "COUNT", value_parser = batch_size)]
    pub(crate) batch_size: Option<NonZeroUsize>,

    /// Pause between waves: 500ms, 10s, 1m.
    #[arg(long, value_name = "DURATION", requires = "batch_size", value_parser = duration::parse)]
    pub(crate) pause: Option<Duration>,

    /// First wait up to this long for the new leaders to be in sync. A dry run does not wait.
    ///
    /// This also limits the later wait for a new leader that lags, has a bad address or cannot be
    /// read, which is otherwise 30s.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    pub(crate) wait: Option<Duration>,

    /// Do not prompt for confirmation. There is no prompt without a terminal.
    #[arg(long, short)]
    pub(crate) yes: bool,

    /// Output format.
    #[arg(long, value_name = "FORMAT", default_value = "table")]
    pub(crate) output: Format,
}

impl CommonArgs {
    pub(super) fn options(&self) -> PlanOptions {
        let execution = &self.execution;
        let mut options = PlanOptions::default();
        options.dry_run = execution.dry_run;
        options.wait = execution.wait;
        options.batch_size = execution.batch_size.unwrap_or(options.batch_size);
        options.pause = execution.pause.unwrap_or_default();
        options.pace = self.pace.is_paced(execution);
        options.strict = self.strict.strict;
        options.overrides = self.overrides.overrides();
        options
    }
}

impl ExecutionArgs {
    /// Builds a command for planned work, with the limits of this run.
    pub(crate) fn planned_command(&self, args: String) -> String {
        command::planned_within(args, self.batch_size, self.pause, self.wait)
    }
}

fn batch_size(text: &str) -> Result<NonZeroUsize, &'static str> {
    text.parse()
        .map_err(|_| "must be a whole number of at least 1")
}
