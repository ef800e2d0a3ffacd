//! `klamm quorum`: shows the controller quorum and changes its voters.

mod args;
mod change;
mod observation;
mod report;

use std::time::Duration;

use klamm_client::leadership::Poller;
use klamm_client::{Admin, DescribeClusterOptions, SmallString};

pub(crate) use args::QuorumArgs;
use args::{ChangeArgs, CommonArgs, QuorumCommand};
use change::{Change, Refusal};
use observation::{Observation, REPAIR_VOTER};
use report::{ChangeReport, StatusReport};

use crate::connect::Target;
use crate::ui::duration::Shown;
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::output::{Output, show};

const UNCHANGED: &str = "nothing was changed";
/// The cluster id is only displayed, so it does not get the whole timeout.
const CLUSTER_ID_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn run(args: &QuorumArgs, out: &Output) -> Result<Exit, Problem> {
    crate::connect::block_on(async {
        match &args.command {
            QuorumCommand::Status(args) => status(args, out).await,
            QuorumCommand::Add { config, change } => {
                change_voters(&Change::add(config, out)?, change, out).await
            }
            &QuorumCommand::Remove {
                id,
                unregister,
                ref change,
            } => change_voters(&Change::Remove { id, unregister }, change, out).await,
        }
    })
}

async fn status(args: &CommonArgs, out: &Output) -> Result<Exit, Problem> {
    let read = async {
        let is_ok = |observed: &_| StatusReport::new(observed, &[], None).ok;
        let (admin, observed) = wait_until(args, out, None, is_ok).await?;
        let diverged = admin.diverged_voters(&observed.quorum).await;
        Ok::<_, Problem>((observed, diverged, cluster_id(&admin).await))
    };
    let read = Interrupt::new().race(read).await;
    let (observed, diverged, cluster_id) =
        read.map_err(|by| Problem::interrupted(by, "the quorum is not known to be healthy"))??;

    let report = StatusReport::new(&observed, &diverged, cluster_id);
    show(&report.render(args.output, out.look()), out)?;
    observed.warn_of_unverified(out, None);

    if !diverged.is_empty() {
        return Err(Problem::failure("the voters have different metadata")
            .because("their logs have diverged, and Raft does not repair that")
            .next("do not restart the controllers yet; see \"Voters have diverged\" in docs/nodes/quorum-recovery.md"));
    }

    let faults = observed.describe_faults(None);
    if !faults.is_empty() {
        return Err(
            Problem::failure("not all voters can take part in an election")
                .because(faults.join("\n"))
                .next(REPAIR_VOTER),
        );
    }
    Ok(if report.ok { Exit::Done } else { Exit::Failed })
}

/// Returns `None` if the id cannot be read. A controller requires ALTER on the cluster for that.
async fn cluster_id(admin: &Admin) -> Option<SmallString> {
    let options = DescribeClusterOptions {
        timeout: Some(CLUSTER_ID_TIMEOUT),
        ..Default::default()
    };
    let cluster = admin.describe_cluster(options).await.ok()?;
    cluster.cluster_id.filter(|id| !id.is_empty())
}

async fn change_voters(change: &Change, args: &ChangeArgs, out: &Output) -> Result<Exit, Problem> {
    let mut interrupt = Interrupt::new();
    let prepared = interrupt.race(prepare(change, args, out)).await;
    let (admin, observed) = prepared.map_err(|by| Problem::interrupted(by, UNCHANGED))??;
    let report = ChangeReport::new(change, &observed, args.dry_run)?;
    if !args.dry_run {
        let applied = interrupt.race(change.apply(&admin, &observed.quorum)).await;
        applied.map_err(|by| {
            Problem::interrupted(by, "the change may still take effect")
                .next("run 'klamm quorum status'")
        })??;
    }
    show(&report.render(args.common.output, out.look()), out)?;
    Ok(Exit::Done)
}

/// Waits for lagging controllers and prompts for confirmation. Returns the latest quorum state.
async fn prepare(
    change: &Change,
    args: &ChangeArgs,
    out: &Output,
) -> Result<(Admin, Observation), Problem> {
    let is_decided = |observed: &_| {
        !change
            .check(observed)
            .as_ref()
            .is_err_and(Refusal::is_transient)
    };
    let (admin, observed) = wait_until(&args.common, out, Some(change), is_decided).await?;

    let preview = ChangeReport::new(change, &observed, true)?;
    for fault in observed.describe_faults(change.removed()) {
        out.warn(&fault);
    }
    observed.warn_of_unverified(out, change.removed());
    if args.dry_run || args.yes || !out.can_ask() {
        return Ok((admin, observed));
    }

    out.talk(&preview.summary());
    if !out.confirm("Continue?").await {
        return Err(Problem::failure(UNCHANGED).because("the change was not confirmed"));
    }
    // A voter may have failed while the prompt was open.
    let observed = Observation::read(&admin, Some(change)).await?;
    Ok((admin, observed))
}

/// Polls the quorum until `is_ready` returns true or `--wait` expires, and returns the last result.
/// Connection failures are retried too, because the bootstrap server may be restarting.
async fn wait_until(
    args: &CommonArgs,
    out: &Output,
    change: Option<&Change>,
    is_ready: impl Fn(&Observation) -> bool,
) -> Result<(Admin, Observation), Problem> {
    let target = Target::new(&args.connection, out)?;
    let read = async || {
        let admin = target.connect().await?;
        let observed = Observation::read(&admin, change).await?;
        Ok::<_, Problem>((admin, observed))
    };

    let mut poller = Poller::new(args.wait.unwrap_or_default());
    let mut unannounced = args.wait;
    loop {
        let result = read().await;
        if result
            .as_ref()
            .is_ok_and(|(_, observed)| is_ready(observed))
            || !poller.tick().await
        {
            return result;
        }
        if let Some(wait) = unannounced.take() {
            if let Err(problem) = &result {
                out.problem(problem);
            }
            out.talk(&format!(
                "waiting up to {} for controllers to catch up",
                Shown(wait)
            ));
        }
    }
}
