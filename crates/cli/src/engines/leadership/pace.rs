//! The `--pace` flag, and the advice that goes with it.

use clap::Args;
use klamm_client::BrokerId;

use super::ExecutionArgs;
use crate::ui::errors::Problem;
use crate::ui::output::Output;

/// The number of leader changes from which an unpaced election is likely to stall applications.
const MANY_LEADERS: usize = 20;

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct PaceArgs {
    /// Move leaders one at a time, so that applications stall less.
    ///
    /// A broker receives its next leadership once it serves the previous one, at about 10 per
    /// second. Partitions without a working leader do not wait. The command stops if a new leader
    /// fails. --wait and --timeout do not limit the total time.
    #[arg(long, conflicts_with = "pause", help_heading = "Execution")]
    pub(crate) pace: bool,
}

impl PaceArgs {
    /// Rejects `--pace` together with fixed waves.
    pub(crate) fn validate(self, execution: &ExecutionArgs) -> Result<Self, Problem> {
        if self.pace && execution.batch_size.is_some() {
            return Err(Problem::misuse("--pace cannot be used with --batch-size")
                .because("--pace waits for each new leader instead of electing fixed waves")
                .next("remove --batch-size"));
        }
        Ok(self)
    }

    /// Suggests `--pace` on a terminal, for a forecast that replaces this many working `leaders`.
    pub(crate) fn suggest(self, leaders: usize, out: &Output) {
        if !self.pace && leaders >= MANY_LEADERS && out.talks_to_terminal() {
            out.talk(&format!(
                "Moving {leaders} leaders can stall applications for seconds. Use --pace to move \
                 them one at a time."
            ));
        }
    }
}

/// The next step after a new leader failed. A new run could not tell a failed listener from a
/// firewall, and would elect the broker, so repeating at once is not safe.
pub(crate) fn not_serving_advice(broker: BrokerId) -> String {
    format!(
        "run 'klamm check', and repeat this command only when it shows broker {broker} as \
         responding"
    )
}
