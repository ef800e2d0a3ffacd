//! `klamm quorum`: shows the controller quorum and changes its voters.

mod args;
mod change;
mod report;

use klamm_client::leadership::{Poller, confirm_quorum};
use klamm_client::{Admin, ClientError, ErrorCode, QuorumDescription};

pub(crate) use args::QuorumArgs;
use args::{ChangeArgs, CommonArgs, QuorumCommand};
use change::{Change, Refusal};
use report::{ChangeReport, StatusReport};

use crate::connect::{Target, client_problem};
use crate::ui::duration::Shown;
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::output::{Output, show};

const UNCHANGED: &str = "nothing was changed";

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
    let observed = async {
        let is_ok = |quorum: &_| StatusReport::new(quorum, &[]).ok;
        let (admin, quorum) = wait_until(args, out, is_ok).await?;
        Ok::<_, Problem>((admin.diverged_voters(&quorum).await, quorum))
    };
    let observed = Interrupt::new().race(observed).await;
    let (diverged, quorum) = observed
        .map_err(|by| Problem::interrupted(by, "the quorum is not known to be healthy"))??;
    let report = StatusReport::new(&quorum, &diverged);
    show(&report.render(args.output, out.look()), out)?;
    if !diverged.is_empty() {
        return Err(Problem::failure("the voters have different metadata")
            .because("their logs have diverged, and Raft does not repair that")
            .next("do not restart the controllers yet; see \"Voters have diverged\" in docs/nodes/quorum-recovery.md"));
    }
    Ok(if report.ok { Exit::Done } else { Exit::Failed })
}

async fn change_voters(change: &Change, args: &ChangeArgs, out: &Output) -> Result<Exit, Problem> {
    let mut interrupt = Interrupt::new();
    let prepared = interrupt.race(prepare(change, args, out)).await;
    let (admin, quorum) = prepared.map_err(|by| Problem::interrupted(by, UNCHANGED))??;
    let report = ChangeReport::new(change, &quorum, args.dry_run)?;
    if !args.dry_run {
        let applied = interrupt.race(change.apply(&admin, &quorum)).await;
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
) -> Result<(Admin, QuorumDescription), Problem> {
    let is_decided = |quorum: &_| {
        !change
            .check(quorum)
            .as_ref()
            .is_err_and(Refusal::is_transient)
    };
    let (admin, quorum) = wait_until(&args.common, out, is_decided).await?;
    if args.dry_run || args.yes || !out.can_ask() {
        return Ok((admin, quorum));
    }
    out.talk(&ChangeReport::new(change, &quorum, true)?.summary());
    if !out.confirm("Continue?").await {
        return Err(Problem::failure(UNCHANGED).because("the change was not confirmed"));
    }
    // A voter may have failed while the prompt was open.
    let quorum = observe(&admin).await?;
    Ok((admin, quorum))
}

/// Polls DescribeQuorum until `is_ready` returns true or `--wait` expires, and returns the last
/// result. Connection failures are retried too, because the bootstrap server may be restarting.
async fn wait_until(
    args: &CommonArgs,
    out: &Output,
    is_ready: impl Fn(&QuorumDescription) -> bool,
) -> Result<(Admin, QuorumDescription), Problem> {
    let target = Target::new(&args.connection, out)?;
    let mut poller = Poller::new(args.wait.unwrap_or_default());
    let mut unannounced = args.wait;
    loop {
        let result = match target.connect().await {
            Ok(admin) => observe(&admin).await.map(|quorum| (admin, quorum)),
            Err(problem) => Err(problem),
        };
        if result.as_ref().is_ok_and(|(_, quorum)| is_ready(quorum)) || !poller.tick().await {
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

async fn observe(admin: &Admin) -> Result<QuorumDescription, Problem> {
    let quorum = confirm_quorum(admin).await;
    quorum.map_err(|error| describe_problem(&error))
}

/// Explains a failed DescribeQuorum call. Only the leader can serve it, so a timeout after a
/// successful bootstrap usually means that the quorum has no leader.
fn describe_problem(error: &ClientError) -> Problem {
    let problem = client_problem("failed to describe the controller quorum", error);
    match error {
        ClientError::GaveUp { .. }
        | ClientError::Server {
            code:
                ErrorCode::NOT_LEADER_OR_FOLLOWER
                | ErrorCode::NOT_CONTROLLER
                | ErrorCode::REQUEST_TIMED_OUT,
            ..
        } => problem
            .because(format!(
                "no leader responded; the quorum has probably lost its majority\n{error}"
            ))
            .next(
                "check that a majority of the voters is running and connected; see \
                 docs/nodes/quorum-recovery.md",
            ),
        ClientError::Unsupported { .. } => problem.next(
            "a cluster in ZooKeeper mode has no controller quorum; check its ZooKeeper ensemble",
        ),
        _ => problem,
    }
}
