//! `klamm roll`: restarts nodes in steps, with the user's restart command.
//!
//! [`planning`] reads the cluster, [`preview`] shows the steps, and [`execute`] runs them.

mod advice;
mod args;
mod changes;
mod execute;
mod lost_plan;
mod planning;
mod preview;
mod progress;
mod report;
mod shell;
mod status;
mod terminal;
mod variables;
mod waiver;
mod warnings;

use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;
use klamm_client::leadership::{Poller, RollFile};

use advice::Advisor;
pub(crate) use args::RollArgs;
use report::Report;

use crate::connect::{Target, add_fallback_server, block_on, broker_target};
use crate::engines::leadership::open_problem;
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::output::{Output, show};
use crate::ui::saved_drains;

const UNCHANGED: &str = "no node was restarted";

/// For this long after a roll has finished, the same command may be a retry, and so succeeds.
const RETRY_WINDOW: Duration = Duration::from_secs(60 * 60);

pub(crate) fn run(args: &RollArgs, out: &Output) -> Result<Exit, Problem> {
    if args.status
        && let Some(path) = &args.plan
    {
        return status::run(path, args.output, out);
    }

    let target = broker_target(&args.connection, out)?;
    let open = |path: &Path| RollFile::open(path).map_err(|error| open_problem(path, &error));
    let file = args.plan.as_deref().map(open).transpose()?;
    block_on(roll(args, &target, file, out))
}

async fn roll(
    args: &RollArgs,
    target: &Target,
    file: Option<RollFile>,
    out: &Output,
) -> Result<Exit, Problem> {
    let mut interrupt = Interrupt::new();
    let mut retries = Poller::new(args.startup_wait(file.as_ref()));
    let connected =
        target.connect_with_retries(&mut retries, "waiting for the restarted node", out);
    let admin = &interrupt.run(UNCHANGED, connected).await?;

    let resolved = args.resolve_racks(admin, file.as_ref());
    let args = &interrupt.run(UNCHANGED, resolved).await?;
    let advisor = Advisor { args, admin };

    let planned = planning::plan(&advisor, file.as_ref(), &mut retries, out);
    let mut roll = interrupt.run(UNCHANGED, planned).await?;
    warnings::print(args, &roll, out);
    let stored = file.as_ref().and_then(RollFile::plan);
    warnings::print_needless_copies(args, stored, &roll.view().cluster, out);

    // Any broker may be down when a printed command is pasted.
    for &id in roll.view().brokers.keys() {
        add_fallback_server(roll.view(), &[id].into());
    }

    if let (Some(at_ms), Some(path)) = (roll.finished_at_ms(), &args.plan) {
        let report = Report::new(roll.current_plan(), &[], args.dry_run);
        show(&report.render(args.output, out.look()), out)?;
        return already_finished(path, at_ms, args.dry_run, out);
    }

    if args.dry_run {
        let shown = preview::show_dry_run(args, &roll, out);
        interrupt.run(UNCHANGED, shown).await?;
        return Ok(Exit::Done);
    }

    let (path, file) = args
        .plan
        .as_deref()
        .zip(file)
        .expect("only a dry run lacks --plan");
    warnings::print_earlier_restarts(args, &roll, path, out);
    let confirmed = preview::confirm(args, &roll, out);
    interrupt.run(UNCHANGED, confirmed).await?;

    roll.confirm_copies()
        .map_err(|error| saved_drains::compaction_problem(&error))?;
    execute::run(&advisor, &mut roll, path, file, &mut interrupt, out).await
}

/// Reports a plan that an earlier run has finished. A scheduled roll must not pass unnoticed.
fn already_finished(path: &Path, at_ms: u64, dry_run: bool, out: &Output) -> Result<Exit, Problem> {
    let at = Timestamp::from_second((at_ms / 1000).cast_signed()).unwrap_or(Timestamp::MAX);
    let text = format!(
        "{UNCHANGED}: {} records a finished roll from {at}; to start a new roll, delete that file \
         or choose another --plan",
        path.display()
    );

    if !dry_run && Timestamp::now().duration_since(at).unsigned_abs() > RETRY_WINDOW {
        return Err(Problem::misuse(text));
    }
    out.warn(&text);
    Ok(Exit::Done)
}
