use std::path::Path;
use std::time::Duration;

use klamm_client::leadership::{
    Election, Event, LeadershipError, Pacing, PlanFile, ViewOptions, observe, observe_with_elr,
    read_view,
};
use klamm_client::{Admin, TopicPartition, TopicSelection};
use klamm_plan::{Cluster, View};
use tokio::time::timeout;

use crate::connect::{Target, client_problem, read_problem};
use crate::engines::leadership::{
    Journal, Trials, note_backoff, note_untested, refusal_problem, show_paced_time, warn_about_lag,
    warn_about_preview,
};
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::exit::Exit;
use crate::ui::input;
use crate::ui::interrupt::{Interrupt, Interrupted};
use crate::ui::output::{self, Format, Output};
use crate::ui::progress::Progress;
use crate::ui::table::plural;
use crate::ui::unverified;

use super::advice::{election_problem, recorded_problem};
use super::args::{ElectArgs, ElectionType};
use super::better_replicas;
use super::deletions;
use super::file;
use super::plan::{resolve, warn_if_unmatched};
use super::render;
use super::report::{Report, dry_run, report};
use super::request::{Request, Scope};

/// The timeout for fetching the resulting leaders after a signal has interrupted the election.
const FINAL_METADATA_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs `klamm elect`.
pub(crate) fn run(args: &ElectArgs, out: &Output) -> Result<Exit, Problem> {
    // The target comes first, because a command in a usage error needs its connection flags.
    let target = Target::new(&args.connection, out);
    let mut request = Request::new(args)?;
    let target = target?;
    if target.is_controllers() {
        request.check_for_controllers()?;
    }
    if let Scope::File(path) = &request.scope {
        request.scope = Scope::Listed(read_list(path.as_deref())?);
    }
    crate::connect::block_on(elect(args, &request, &target, out))
}

fn read_list(path: Option<&Path>) -> Result<Vec<TopicPartition>, Problem> {
    let (name, bytes) = match path {
        Some(path) => (
            path.display().to_string(),
            input::file(path, file::MAX_BYTES),
        ),
        None => (
            "standard input".to_owned(),
            input::limited(std::io::stdin(), file::MAX_BYTES),
        ),
    };
    let text = bytes.and_then(input::json_text).map_err(|error| {
        Problem::misuse(format!("{name} cannot be read"))
            .because(error.to_string())
            .next("check what is given with --path-to-json-file")
    })?;
    file::parse(&name, &text)
}

/// Prints the predicted result of an unclean election and prompts the user for confirmation.
async fn confirm(
    request: &Request,
    forecast: Option<Report>,
    interrupt: &mut Interrupt,
    out: &Output,
) -> Result<(), Problem> {
    match forecast {
        Some(forecast) => out.talk(&render::preview(forecast, out.talk_look())),
        None => out.talk("No forecast is available: controllers do not serve topic metadata."),
    }
    if request.uses_null_list() {
        out.talk(
            "The election covers every partition that is leaderless when it runs, including \
                  those of topics that this user cannot describe.",
        );
    }
    match interrupt
        .race(out.confirm("Run the unclean election?"))
        .await
    {
        Ok(true) => Ok(()),
        Ok(false) => {
            Err(Problem::failure("nothing was elected").because("the election was not confirmed"))
        }
        Err(by) => {
            // End the prompt's line before the error is printed.
            out.talk("");
            Err(Problem::interrupted(by, "nothing was elected"))
        }
    }
}

async fn elect(
    args: &ElectArgs,
    request: &Request,
    target: &Target,
    out: &Output,
) -> Result<Exit, Problem> {
    let format = args.execution.output;
    let risks_data = request.election == ElectionType::Unclean && !request.dry_run;
    if risks_data {
        out.warn(
            "an unclean election may lose records permanently: the new leader may lack \
             acknowledged records, and the other replicas truncate their logs to match it. Only \
             leaderless partitions are affected.",
        );
    }
    // As with Apache Kafka's tool, scripts are not prompted.
    let prompts = risks_data && !args.execution.yes && out.can_ask();
    let mut interrupt = Interrupt::new();
    let interrupted = |by| Problem::interrupted(by, "nothing was elected");
    let admin = interrupt
        .race(target.connect())
        .await
        .map_err(interrupted)??;
    let mut election = Election::new(&admin, request.election.into());
    let before = if target.is_controllers() {
        None
    } else {
        let observed = observe_before(&admin, &election, request, request.dry_run || prompts, out);
        Some(interrupt.race(observed).await.map_err(interrupted)??)
    };
    let planned = resolve(request, before.as_ref())?;
    if let Some(before) = &before {
        warn_if_unmatched(request, before, out);
    }
    if let Some(path) = &request.plan_file {
        let saved = interrupt.race(save_plan(&admin, request, &planned, path));
        election = election.with_plan_file(saved.await.map_err(interrupted)??);
    }
    if let Some(before) = &before
        && request.election == ElectionType::Unclean
        && (request.dry_run || prompts)
    {
        let warned = better_replicas::warn(&admin, before, &planned, out);
        interrupt.race(warned).await.map_err(interrupted)?;
    }
    if let (true, Some(before)) = (request.dry_run, &before) {
        let shown = show_dry_run(&admin, &election, args, request, &planned, before, out);
        interrupt.race(shown).await.map_err(interrupted)??;
        return Ok(Exit::Done);
    }
    if prompts {
        let forecast = before
            .as_ref()
            .map(|before| dry_run(request, &planned, before, None, &[]));
        confirm(request, forecast, &mut interrupt, out).await?;
    }
    if request.election == ElectionType::Preferred
        && !request.strict
        && !args.execution.yes
        && out.can_ask()
    {
        let confirmed = deletions::confirm(&election, request, &planned, before.as_ref(), out);
        interrupt.race(confirmed).await.map_err(interrupted)??;
    }
    let trials = Trials::new(out);
    let executed = execute(
        &mut election,
        request,
        &planned,
        before.as_ref(),
        &trials,
        out,
    );
    let (problem, signal) = match trials.race(&mut interrupt, executed).await {
        Ok(Ok(()) | Err(LeadershipError::NotAdmitted(_))) => (None, None),
        Ok(Err(
            error @ (LeadershipError::Degraded(_)
            | LeadershipError::Unverified(_)
            | LeadershipError::NotServing { .. }
            | LeadershipError::Stalled { .. }),
        )) if !election.has_pending() => (
            Some(election_problem(
                &error,
                "the final health check did not pass",
            )),
            None,
        ),
        Ok(Err(error)) if election.has_results() => (
            Some(election_problem(&error, "the election ended early")),
            None,
        ),
        Ok(Err(error)) => return Err(election_problem(&error, "no leader was elected")),
        Err(by) if election.has_results() => (None, Some(by)),
        // A read of the cluster precedes the first request.
        Err(by)
            if (request.stop_if_degraded || request.checks_leaders()) && !planned.is_empty() =>
        {
            return Err(interrupted(by));
        }
        Err(by) => {
            return Err(Problem::interrupted(
                by,
                "the election request got no response: leaders may have changed",
            ));
        }
    };
    let topics = request.scope.topics();
    let after = match &before {
        None => None,
        Some(_) if signal.is_some() => observe_after_signal(target, &topics).await,
        Some(before) => {
            let observed = interrupt.race(observe_after(&mut election, request, before, out));
            observed.await.ok().flatten()
        }
    };
    let after = after.map(|cluster| request.scope.narrow(cluster));
    let latest = after.as_ref().or(before.as_ref());
    let refusals = latest.map_or_else(Vec::new, |cluster| refusals(&election, request, cluster));
    let admissions = election.admissions().to_vec();
    let mut report = Report {
        admissions: admissions.iter().map(Into::into).collect(),
        ..report(
            request,
            election.finish(),
            before.as_ref(),
            after.as_ref(),
            signal.is_some(),
        )
    };
    if request.pace {
        report.add_caveats(&admissions);
    }
    let shown = show(&report, format, out);
    if let Some(problem) = &problem {
        out.problem(problem);
    }
    refusals.iter().for_each(|it| out.problem(it));
    shown?;
    let is_complete = report.counts().failed == 0 && refusals.is_empty();
    Ok(match signal {
        Some(Interrupted(signal)) => Exit::Interrupted(signal),
        None if problem.is_some() || !is_complete => Exit::Failed,
        None => Exit::Done,
    })
}

/// Returns an error for each broker that was not admitted as a leader.
fn refusals(election: &Election<'_>, request: &Request, cluster: &Cluster) -> Vec<Problem> {
    let refused = election.admissions().iter().filter(|it| !it.is_admitted());
    let problems = refused.map(|it| match (&request.plan_file, election.plan()) {
        (Some(path), Some(plan)) => recorded_problem(it, cluster, plan, path),
        _ => refusal_problem(it, cluster),
    });
    problems.collect()
}

async fn show_dry_run(
    admin: &Admin,
    election: &Election<'_>,
    args: &ElectArgs,
    request: &Request,
    planned: &[TopicPartition],
    before: &Cluster,
    out: &Output,
) -> Result<(), Problem> {
    let view = match request.checks_leaders() && !planned.is_empty() {
        true => Some(election.read_view().await.map_err(read_problem)?),
        false => None,
    };
    let admissions = match request.election {
        ElectionType::Preferred => {
            // An unchecked election knows no more than the metadata.
            let view = view.clone().unwrap_or_else(|| View::new(before.clone()));
            election
                .compare_leaders(&view, planned, &request.wave_options())
                .await
        }
        ElectionType::Unclean => Vec::new(),
    };
    let forecast = dry_run(request, planned, before, view.as_ref(), &admissions);
    show(&forecast, args.execution.output, out)?;
    warn_about_preview(&admissions, out);
    args.pace.suggest(forecast.replaced_leaders(), out);
    if let Some(view) = &view {
        unverified::warn(&view.unverified, out);
        if request.pace && forecast.replaced_leaders() > 0 {
            note_backoff(Pacing::of(view), out);
            show_paced_time(admin, view, before, &forecast.apply_to(before), out).await;
        }
    }
    if !request.pace
        && let Some(size) = request.batch_size
        && let waves @ 2.. = planned.len().div_ceil(size.get())
    {
        out.talk(&format!("It would take {waves} waves."));
    }
    Ok(())
}

async fn execute(
    election: &mut Election<'_>,
    request: &Request,
    planned: &[TopicPartition],
    before: Option<&Cluster>,
    trials: &Trials<'_>,
    out: &Output,
) -> Result<(), LeadershipError> {
    if request.uses_null_list() {
        return election.run_all(planned).await;
    }
    let mut waves = request.wave_options();
    if request.stop_if_degraded {
        waves.baseline = before.cloned();
    }
    let (mut progress, mut has_noted) = (Progress::new(out), false);
    let notify = move |event| {
        if let Event::Paced { pacing, .. } = event
            && !std::mem::replace(&mut has_noted, true)
        {
            // This erases the line of a wait.
            progress = Progress::new(out);
            note_backoff(pacing, out);
        }
        trials.show(event, &mut progress);
    };
    let result = election.run(planned, waves, notify).await;
    unverified::warn(election.unverified(), out);
    warn_about_lag(election.lagging_leaders(), out);
    note_untested(election.admissions(), out);
    result
}

/// Fetches the metadata from before the election. With `--wait`, polls until the preferred replicas
/// are in sync. The eligible leader replicas are slower to fetch, and matter only for a `forecast`
/// of a partition with an empty ISR.
async fn observe_before(
    admin: &Admin,
    election: &Election<'_>,
    request: &Request,
    forecast: bool,
    out: &Output,
) -> Result<Cluster, Problem> {
    let problem = |error| client_problem("failed to fetch metadata", &error);
    let (options, mut progress) = (request.wave_options(), Progress::new(out));
    let selected = election.select(request, &options, move |event| progress.update(event));
    let selected = selected.await.map_err(problem)?;
    // A strict run tests these brokers again, and reports them itself.
    if !request.strict || request.dry_run {
        unverified::warn(&selected.unverified, out);
    }
    let cluster = request.scope.narrow(selected.cluster);
    if forecast && (cluster.partitions()).any(|(.., it)| it.reported_isr.is_empty()) {
        let with_elr = observe_with_elr(admin, &request.scope.topics()).await;
        return Ok(request.scope.narrow(with_elr.map_err(problem)?));
    }
    Ok(cluster)
}

async fn observe_after(
    election: &mut Election<'_>,
    request: &Request,
    before: &Cluster,
    out: &Output,
) -> Option<Cluster> {
    let what = "failed to fetch metadata after the election";
    let warn = |error| out.problem(&client_problem(what, &error));
    let (after, deleted) = (election.conclude(request, before).await)
        .map_err(warn)
        .ok()?;
    if let Some(first) = deleted.first() {
        let count = plural(deleted.len(), "deleted topic");
        out.note(&format!("the result omits {count}, such as {first}"));
    }
    Some(after)
}

/// Fetches metadata on a new connection. Responses are ordered, so the old one is blocked behind
/// the cancelled election.
async fn observe_after_signal(target: &Target, topics: &TopicSelection) -> Option<Cluster> {
    let observed = async { observe(&target.connect().await.ok()?, topics).await.ok() };
    timeout(FINAL_METADATA_TIMEOUT, observed).await.ok()?
}

/// Saves the election as a plan file for `klamm apply`. The election's progress is not recorded in
/// the file: an election does not reorder replicas, so `klamm restore` has nothing to undo.
///
/// A paced election keeps a drain in the file instead, and elects the other brokers.
async fn save_plan(
    admin: &Admin,
    request: &Request,
    planned: &[TopicPartition],
    path: &Path,
) -> Result<PlanFile, Problem> {
    let mut journal = Journal::open(path)?;
    let view = read_view(admin, ViewOptions::METADATA).await;
    let cluster = view.map_err(read_problem)?.for_moves().cluster;
    let drain = journal.stored().filter(|it| !it.drained().is_empty());
    if request.pace
        && !request.dry_run
        && let Some(drain) = drain
    {
        drain.verify_cluster(&cluster).map_err(plan_problem)?;
        return Ok(journal.into_file());
    }
    // A topic may have been deleted since it was selected.
    let existing = planned
        .iter()
        .filter(|it| cluster.topics.contains_key(&it.topic) || request.scope.has_name(&it.topic));
    let mut plan = klamm_plan::elect(&cluster, existing.map(|tp| (&*tp.topic, tp.partition.0)))
        .map_err(plan_problem)?;
    journal.admit(&mut plan, &cluster)?;
    journal.save(&plan)?;
    Ok(journal.into_file())
}

/// Prints the report. For machine-readable formats, advice and the summary go to standard error.
fn show(report: &Report, format: Format, out: &Output) -> Result<(), Problem> {
    let shown = output::show(&render::results(report, format, out.look()), out);
    // If standard output fails, the summary must still reach the user.
    if format != Format::Table || shown.is_err() {
        let look = out.talk_look();
        let advice = render::failures(report, look);
        out.talk(format!("{advice}{}", render::summary(report, look)).trim_end());
    }
    if report.visible_only && report.checks_leaders {
        out.talk("A paced or strict election covers only the topics that this user may describe.");
    } else if report.visible_only && report.has_exclusions {
        out.talk("With --exclude-topic, only the topics that this user may describe are covered.");
    } else if report.visible_only {
        out.talk("Waves and dry runs cover only the topics that this user may describe.");
    }
    if report.brokers.is_none() && format == Format::Table {
        out.talk("Controllers serve no metadata: leaders before and after are not known.");
    }
    shown
}
