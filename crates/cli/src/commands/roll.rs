//! `klamm roll`: restarts nodes in steps, with the user's restart command.

mod advice;
mod args;
mod changes;
mod intent;
mod lost_plan;
mod progress;
mod report;
mod shell;
mod status;
mod terminal;
mod warnings;

use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;
use klamm_client::Admin;
use klamm_client::leadership::{
    LeadershipError, Pacing, Poller, Roll, RollFile, RollPart, StopCause, ViewOptions, read_view,
};
use klamm_plan::{BrokerId, BrokerStatus, Expectation, PlanError, RollNode, RollState};

use advice::{Advisor, consequence, extent};
pub(crate) use args::RollArgs;
use progress::Progress;
use report::Report;
use shell::Shell;

use crate::connect::{Target, UNREACHABLE_ADVICE, block_on, broker_target, read_problem};
use crate::engines::leadership::{
    Trials, conclude, execution_problem, note_backoff, open_problem, save_problem,
    warn_about_preview,
};
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::output::{Format, Output, show};
use crate::ui::progress::reading;
use crate::ui::table::plural;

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
    let interrupted = |by| Problem::interrupted(by, UNCHANGED);
    let mut retries = Poller::new(args.startup_wait(file.as_ref()));
    let admin = interrupt.race(connect(target, &mut retries, out)).await;
    let admin = admin.map_err(interrupted)??;
    let resolved = args.resolve_racks(&admin, file.as_ref());
    let args = &interrupt.race(resolved).await.map_err(interrupted)??;
    let advisor = Advisor {
        args,
        admin: &admin,
    };
    let planned = interrupt
        .race(plan(&advisor, file.as_ref(), &mut retries, out))
        .await;
    let mut roll = planned.map_err(interrupted)??;
    Advisor::add_bootstrap_servers(target, roll.view());

    if let (Some(at_ms), Some(path)) = (roll.finished_at_ms(), &args.plan) {
        let report = Report::new(roll.current_plan(), &[], args.dry_run);
        show(&report.render(args.output, out.look()), out)?;
        return already_finished(path, at_ms, args.dry_run, out);
    }
    let has_broker = roll
        .nodes()
        .iter()
        .any(|it| it.is_broker && it.state != RollState::Finished);
    let prompts = !args.yes && out.can_ask();
    // The backoff takes a roll of its own to change, so this is advice for planning.
    if has_broker && args.options().pace && args.dry_run {
        note_backoff(Pacing::of(roll.view()), out);
    }
    let is_unreachable =
        |it: &RollNode| roll.view().status(it.id) == Some(BrokerStatus::Unreachable);
    if args.parallel.get() > 1 && roll.nodes().iter().any(is_unreachable) {
        out.warn("--parallel does not apply to brokers that klamm cannot connect to");
    }
    let steps = roll.forecast();
    let forecast = Report::new(roll.current_plan(), &steps, true);
    let preview = match args.dry_run || prompts {
        true => interrupt
            .race(roll.compare_leaders())
            .await
            .map_err(interrupted)?,
        false => Vec::new(),
    };
    let (false, Some(path), Some(mut file)) = (args.dry_run, &args.plan, file) else {
        intent::note_hidden_settings(args, &roll, out);
        warn_about_preview(&preview, out);
        return show(&forecast.render(args.output, out.look()), out).map(|()| Exit::Done);
    };
    let is_finished = |node: &&RollNode| node.state == RollState::Finished;
    if let finished @ 1.. = roll.nodes().iter().filter(is_finished).count()
        && args.part() == RollPart::Whole
    {
        let (path, nodes) = (path.display(), plural(finished, "node"));
        out.warn(&format!(
            "{path} records the restart of {nodes}, which is not repeated"
        ));
    }
    if !steps.is_empty() && !prompts && args.expect.is_empty() {
        out.warn(
            "without --expect, this roll will not stop a bad change of settings, even one that \
             deletes records; for a plain restart, add --expect none",
        );
    }
    if !steps.is_empty() && prompts {
        out.talk(forecast.render(Format::Table, out.talk_look()).trim_end());
        out.talk(&intent::describe(args, &roll));
        intent::note_hidden_settings(args, &roll, out);
        warn_about_preview(&preview, out);
        let confirmed = interrupt.race(out.confirm("Continue?")).await;
        if !confirmed.map_err(interrupted)? {
            return Err(Problem::failure(UNCHANGED).because("the roll was not confirmed"));
        }
    }

    let trials = Trials::new(out);
    let mut progress = Progress::new(args, &trials, out);
    let shell = Shell::new(args.parallel.get() == 1);
    let restart = |node: &_| {
        let command = args
            .restart
            .as_deref()
            .expect("a whole roll requires --restart");
        shell.restart(command, node)
    };
    let verify = |node: &_| shell.verify(args.verify.as_deref(), node);
    let result = async {
        loop {
            let notify = |event| progress.update(event);
            let result = roll.run_verified(&mut file, restart, verify, notify).await;
            if !confirm_change(&mut roll, out).await {
                break result;
            }
        }
    };
    let result = trials.race(&mut interrupt, result).await;
    drop(shell);
    let mut report = Report::new(roll.current_plan(), &progress.steps, false);
    report.differing = progress.differing;
    report.interrupted = result.is_err();
    report.completed = matches!(result, Ok(Ok(()))).then(|| args.part());
    let shown = show(&report.render(args.output, out.look()), out);
    if args.output != Format::Table
        && let Some(caveats) = report.caveats().strip_prefix("; ")
    {
        out.talk(&format!("roll: {caveats}"));
    }
    for name in roll.removed_listeners() {
        out.warn(&format!("this roll has removed listener {name}"));
    }
    // A pattern may cover more than the operator had in mind.
    if (args.expect.is_empty() || args.expect.iter().any(Expectation::is_pattern))
        && let Some(hazards) = changes::hazards(roll.current_plan())
    {
        out.warn(&hazards);
    }
    let what = "the roll is incomplete";
    let result = match result {
        Ok(Ok(())) => Ok(Exit::Done),
        Ok(Err(LeadershipError::Roll { node, cause }))
            if roll.stop_cause() == Some(&StopCause::LostPlan) =>
        {
            Err(lost_plan::problem(args, node, &cause))
        }
        Ok(Err(LeadershipError::Roll { node, cause })) => {
            let problem = interrupt.race(advisor.stopped(&roll, node, &cause)).await;
            Err(problem.unwrap_or_else(|by| Problem::interrupted(by, what).because(cause)))
        }
        Ok(Err(LeadershipError::Journal(error))) => Err(save_problem(path, &error)),
        Ok(Err(error)) => {
            let what = format!("{what}; {}", extent(&roll));
            let problem =
                execution_problem(&what, "remove the cause, and choose one command:", error);
            Err(problem.commands(advisor.continuations(&roll)))
        }
        Err(by) => {
            let problem = Problem::interrupted(by, format!("{what}; {}", extent(&roll)));
            Err(advisor.interrupted(problem, &roll))
        }
    };
    conclude(result, shown, out)
}

/// Prompts for a change that has stopped the roll, but may be intended. Returns whether it is.
async fn confirm_change(roll: &mut Roll<'_>, out: &Output) -> bool {
    match roll.stop_cause().cloned() {
        Some(StopCause::ListenerRemoved(name)) => {
            out.warn(&format!(
                "the restart has removed listener {name}, so its clients cannot connect"
            ));
            roll.allow_removal(name);
            out.confirm("Continue without this listener?").await
        }
        Some(StopCause::Hazard(change)) => {
            out.warn(&format!("the restart has changed {change}"));
            consequence(&change).inspect(|it| out.warn(it));
            roll.allow_change(change);
            out.confirm("Continue with this change on every node?")
                .await
        }
        _ => false,
    }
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

async fn connect(target: &Target, retries: &mut Poller, out: &Output) -> Result<Admin, Problem> {
    let mut is_announced = false;
    loop {
        match target.connect().await {
            Err(problem) if retries.tick().await => {
                if !std::mem::replace(&mut is_announced, true) {
                    out.problem(&problem);
                    out.talk("waiting for the restarted node");
                }
            }
            result => return result,
        }
    }
}

async fn plan<'a>(
    advisor: &Advisor<'a>,
    file: Option<&RollFile>,
    retries: &mut Poller,
    out: &Output,
) -> Result<Roll<'a>, Problem> {
    let (args, stored) = (advisor.args, file.and_then(RollFile::plan));
    let mut options = args.options();
    options.confirm_hazards = !args.yes && out.can_ask();
    options.keep_listeners = options.confirm_hazards && !options.strict;
    let planned = loop {
        let roll = Roll::plan(
            advisor.admin,
            options.clone(),
            |it| args.is_checked(it),
            stored,
        );
        let planned = reading(advisor.admin, out, roll).await;
        if matches!(planned, Ok(_) | Err(LeadershipError::Plan(_))) || !retries.tick().await {
            break planned;
        }
    };
    let roll = match planned {
        Ok(roll) => roll,
        Err(LeadershipError::Plan(ref error @ PlanError::CannotStop { id, ref cause, .. })) => {
            let remedy = advisor.infeasible(id, cause).await;
            let problem = Problem::failure(UNCHANGED).because(error.to_string());
            return Err(problem.next(remedy.advice).commands(remedy.commands));
        }
        Err(LeadershipError::Plan(error @ PlanError::NotRestarted(_))) => {
            let next = "pass the stopped roll's file to --plan, or remove the node from --again";
            return Err(Problem::misuse(error.to_string()).next(next));
        }
        Err(LeadershipError::Plan(error @ PlanError::Unfinished(id))) => {
            let problem = plan_problem(error).next("restart no other node until it has finished:");
            return Err(problem.commands(advisor.finish_first(stored, id)));
        }
        Err(LeadershipError::Plan(error @ PlanError::NotPrepared(id))) => {
            let state = stored.and_then(|it| Some(it.node(id)?.state));
            let next = match state {
                Some(RollState::Finished) => {
                    "it has passed its checks; only for another restart, run:"
                }
                _ => "check the path of the plan, or run this and then restart the node:",
            };
            let problem = Problem::misuse(error.to_string()).next(next);
            return Err(problem.commands(vec![args.command_for_part(RollPart::Before(id))]));
        }
        Err(LeadershipError::Plan(error @ PlanError::FinishedRoll(_))) => {
            let next = "after a revert, delete the file, because its nodes lack the change";
            return Err(plan_problem(error).next(next));
        }
        Err(LeadershipError::Plan(PlanError::Expectation(error))) => {
            return Err(Problem::misuse(format!("invalid --expect: {error}")));
        }
        Err(LeadershipError::Plan(error @ PlanError::Incomparable(id, _))) => {
            let next = incomparable_advice(advisor.admin, id).await;
            return Err(plan_problem(error).next(next));
        }
        Err(LeadershipError::Plan(error @ PlanError::Undeclared(_))) => {
            let next = "repeat the --expect flags, or pass --expect none for a revert";
            return Err(Problem::misuse(error.to_string()).next(next));
        }
        Err(LeadershipError::Plan(error @ PlanError::FinishedWithout(id, _))) => {
            let mut next =
                format!("correct node {id} and add it to --again, or declare its change");
            if stored.is_some_and(|it| it.finished_at_ms().is_some()) {
                next = "the plan file records a finished roll; to start a new one, delete that \
                        file or choose another --plan"
                    .to_owned();
            }
            return Err(plan_problem(error).next(next));
        }
        Err(LeadershipError::Plan(error)) => return Err(plan_problem(error)),
        Err(error @ LeadershipError::Unreadable { .. }) if !args.again.is_empty() => {
            let next = "without a controller quorum, klamm restarts no node; start or repair the \
                        controllers yourself, then repeat this command";
            return Err(read_problem(error).next(next));
        }
        Err(error) => return Err(read_problem(error)),
    };
    warnings::print(args, &roll, out);
    Ok(roll)
}

/// Returns the next step for a node whose settings `--expect` needs, but that could not be read.
async fn incomparable_advice(admin: &Admin, node: BrokerId) -> &'static str {
    let view = read_view(admin, ViewOptions::METADATA).await;
    if view.is_ok_and(|view| view.status(node) == Some(BrokerStatus::Unreachable)) {
        return UNREACHABLE_ADVICE;
    }

    "klamm needs DESCRIBE_CONFIGS on the cluster, and must reach a dedicated controller with the \
     same security settings; otherwise, roll that node separately, without --expect"
}
