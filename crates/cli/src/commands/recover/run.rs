use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use klamm_client::leadership::{
    Aftermath, ExecuteOptions, JournalFile, LeadershipError, Poller, Recovery, WaveOptions,
};
use klamm_client::{Admin, ConfigResource, DescribeConfigsOptions};
use klamm_plan::{BrokerStatus, PlanError, RecoveryOptions, UnreadCause, View};

use super::args::RecoverArgs;
use super::render;
use super::report::Report;
use crate::connect::{Target, block_on, broker_target, read_problem};
use crate::engines::leadership::{conclude, execution_problem, select};
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::output::{self, Format, Output};
use crate::ui::partitions::PartitionSet;
use crate::ui::pending::changing;
use crate::ui::progress::{Progress, reading};
use crate::ui::state::{default_journal, journal_problem};
use crate::ui::table::plural;
use crate::ui::unverified;

const UNCHANGED: &str = "nothing was changed";
const UNCLEAN_ENABLED: &str = "unclean.leader.election.enable";

/// Runs `klamm recover`.
pub(crate) fn run(args: &RecoverArgs, out: &Output) -> Result<Exit, Problem> {
    let target = broker_target(&args.connection, out)?;
    block_on(recover(args, &target, out))
}

async fn recover(args: &RecoverArgs, target: &Target, out: &Output) -> Result<Exit, Problem> {
    let mut interrupt = Interrupt::new();
    let interrupted = |by| Problem::interrupted(by, UNCHANGED);
    let admin = interrupt.race(target.connect()).await;
    let admin = admin.map_err(interrupted)??;
    let planned = interrupt.race(plan(args, &admin, out)).await;
    let (mut recovery, expected, journal) = planned.map_err(interrupted)??;

    let forecast = Report::new(args, &recovery, &expected, true);
    if args.execution.dry_run {
        unverified::warn(&expected.unverified, out);
        return show(&forecast, args, out).map(|()| Exit::Done);
    }
    if forecast.has_changes() && !args.execution.yes {
        unverified::warn(&expected.unverified, out);
        let confirmed = interrupt.race(confirm(&forecast, args, out)).await;
        confirmed.map_err(interrupted)??;
    }

    let mut waves = WaveOptions::default();
    let default_size = ExecuteOptions::default().batch_size;
    waves.batch_size = args.execution.batch_size.unwrap_or(default_size);
    waves.pause = args.execution.pause.unwrap_or_default();
    waves.strict = args.strict.strict;
    let mut progress = Progress::new(out);
    let result = recovery.run(waves, move |event| progress.update(event));
    let result = changing(&admin, out, interrupt.race(result)).await;

    // After an interruption, the forecast still says what the recovered partitions need.
    let aftermath = interrupt.race(recovery.aftermath(&expected)).await;
    let aftermath = aftermath.unwrap_or(expected);
    unverified::warn(&aftermath.unverified, out);
    let mut report = Report::new(args, &recovery, &aftermath, false);
    report.interrupted = result.is_err();
    let shown = show(&report, args, out);
    if report.unrestored() > 0 {
        let path = journal.display();
        out.talk(&format!("The original replica orders are in {path}."));
    }
    let what = "the recovery is incomplete";
    let repeat = "repeat this command to finish";
    let result = match result {
        Ok(Ok(())) if report.is_complete => Ok(Exit::Done),
        Ok(Ok(())) if recovery.unconfirmed_stops().is_empty() => Ok(Exit::Failed),
        Ok(Ok(())) => Err(advise_on_stops(
            Problem::failure(what),
            args,
            &recovery,
            out,
        )),
        Ok(Err(LeadershipError::Journal(error))) => {
            let what = format!("failed to save journal {}", journal.display());
            let next = "repeat this command with --journal and a writable path";
            Err(Problem::failure(what).because(error.to_string()).next(next))
        }
        Ok(Err(error)) => Err(execution_problem(what, repeat, error)),
        Err(by) => Err(Problem::interrupted(by, what).next(repeat)),
    };
    conclude(result, shown, out)
}

/// Does everything that only reads. Also returns the journal's path.
async fn plan<'a>(
    args: &RecoverArgs,
    admin: &'a Admin,
    out: &Output,
) -> Result<(Recovery<'a>, Aftermath, PathBuf), Problem> {
    let wait = if args.execution.dry_run {
        Duration::ZERO
    } else {
        args.execution.wait.unwrap_or_default()
    };
    let started = Instant::now();
    let view = read_after_failover(args, admin, wait, out).await?;
    // This is no error, because a command that has removed the last replica may be repeated.
    let known = view.cluster.broker_ids();
    for (flag, ids) in [
        ("--remove-replica", &args.remove_replica),
        ("--force-broker", &args.force_broker),
    ] {
        for id in ids.iter().filter(|id| !known.contains(id)) {
            out.warn(&format!(
                "{flag} {id} has no effect: the broker hosts no replica"
            ));
        }
    }
    let path = match &args.journal {
        Some(path) => path.clone(),
        None => default_journal("recover", &view.cluster.id)?,
    };
    let journal =
        JournalFile::open(&path).map_err(|error| journal_problem("recover", &path, &error))?;
    let stored = journal.journal();
    let unselected = stored
        .entries
        .keys()
        .filter(|id| !args.selects(&id.0, id.1) && stored.entry(&view.cluster, id).is_some());
    if let count @ 1.. = unselected.count() {
        out.warn(&format!(
            "an interrupted recovery has reordered {} outside this selection; run 'klamm recover' \
             without --topic to finish it",
            plural(count, "partition")
        ));
    }

    let mut options = RecoveryOptions::default();
    options.to = args.to;
    options.remove.extend(&args.remove_replica);
    options.stopped.extend(&args.force_broker);
    let selects = |topic: &str, partition| args.selects(topic, partition);
    let recovery = Recovery::plan(admin, view, selects, options, journal).await;
    let mut recovery = recovery.map_err(read_problem)?;
    warn_of_automatic_elections(admin, &recovery, out).await;
    let mut progress = Progress::new(out).with_goal("return");
    let wait = wait.saturating_sub(started.elapsed());
    let waited = recovery.wait(wait, move |event| progress.update(event));
    waited.await.map_err(read_problem)?;
    warn_of_blind_spots(args, recovery.view(), out);
    let verified = args.strict.enforce(&recovery.view().unverified, out);
    verified.map_err(|problem| advise_on_stops(problem, args, &recovery, out))?;
    let expected = recovery.forecast_aftermath().await;
    Ok((recovery, expected, path))
}

/// Adds the way past a refusal for a host that has lost power, whose stop cannot be verified.
fn advise_on_stops(
    problem: Problem,
    args: &RecoverArgs,
    recovery: &Recovery<'_>,
    out: &Output,
) -> Problem {
    let mut replicas = recovery
        .partitions()
        .values()
        .flat_map(|it| &it.plan.replicas);
    if let Some(serving) = replicas
        .find(|it| it.unread_cause == Some(UnreadCause::Isolated) && it.unverified_stop.is_some())
    {
        let id = serving.broker;
        return problem.next(format!(
            "reconnect broker {id} to the controllers, or stop it and repeat this command"
        ));
    }
    let stops = &recovery.view().unverified;
    let stops = recovery
        .unverified_stops()
        .into_iter()
        .filter(|it| stops.contains(it));
    let brokers = stops.filter_map(|it| Some(format!("broker {}", it.broker?)));
    let brokers = Vec::from_iter(brokers).join(" or ");
    if brokers.is_empty() {
        return problem;
    }
    problem
        .because(format!(
            "{brokers} may be running behind a network partition, and acknowledging writes that \
             the election would discard"
        ))
        .next(
            "reconnect it to the controllers if you can. Otherwise make sure that its process has \
             stopped or its host is off. This command accepts every warning above:",
        )
        .commands(vec![
            args.accepting_command(&recovery.unconfirmed_stops(), out.can_ask()),
        ])
}

/// Reads the view once no selected partition has a silent leader, or after `wait`. Only when such a
/// broker is fenced does the metadata show whether its partitions are offline.
async fn read_after_failover(
    args: &RecoverArgs,
    admin: &Admin,
    wait: Duration,
    out: &Output,
) -> Result<View, Problem> {
    let (mut poller, mut announced) = (Poller::new(wait), None);
    loop {
        let view = reading(admin, out, Recovery::read_view(admin))
            .await
            .map_err(read_problem)?;
        check_arguments(args, &view)?;
        let selected = view.cluster.partitions();
        let selected = selected.filter(|(name, _, it)| args.selects(name, it.index));
        let silent = (selected.filter_map(|(_, _, partition)| partition.leader))
            .find(|&id| view.status(id) == Some(BrokerStatus::Silent));
        match silent {
            Some(id) if poller.tick().await => {
                if announced.replace(id) != Some(id) {
                    out.talk(&format!("waiting for the controller to fence broker {id}"));
                }
            }
            _ => return Ok(view),
        }
    }
}

fn check_arguments(args: &RecoverArgs, view: &View) -> Result<(), Problem> {
    let cluster = &view.cluster;
    let selected = select(cluster, &args.topic)?;
    if let Some(PartitionSet::Numbers(numbers)) = &args.partition {
        let existing: BTreeSet<_> = selected.partitions().map(|(_, _, it)| it.index).collect();
        if let Some(missing) = numbers.iter().find(|number| !existing.contains(number)) {
            return Err(
                Problem::failure(format!("no selected topic has a partition {missing}"))
                    .next("list partitions with 'klamm leaders --partitions'"),
            );
        }
    }
    let known = cluster.broker_ids();
    if let Some(id) = args.to.filter(|id| !known.contains(id)) {
        let live = cluster.brokers.keys().copied().collect();
        return Err(plan_problem(PlanError::UnknownNode { id, live }));
    }
    let mut removed = args.remove_replica.iter();
    match removed.find(|id| cluster.brokers.contains_key(id)) {
        Some(id) => Err(Problem::failure(format!("broker {id} is live"))
            .next("pass only stopped brokers to --remove-replica")),
        None => Ok(()),
    }
}

/// Warns of the topics for which the controller does not wait for a recovery. Without
/// DESCRIBE_CONFIGS there is no warning; the recovery still verifies each winner.
async fn warn_of_automatic_elections(admin: &Admin, recovery: &Recovery<'_>, out: &Output) {
    let topics = BTreeSet::from_iter(recovery.partitions().keys().map(|id| id.0.clone()));
    let topics: Vec<_> = topics.into_iter().map(ConfigResource::topic).collect();
    if topics.is_empty() {
        return;
    }
    let options = DescribeConfigsOptions {
        keys: Some(vec![UNCLEAN_ENABLED.into()]),
        ..Default::default()
    };
    let described = admin.describe_configs(&topics, &options).await;
    let enabled = described
        .into_iter()
        .flatten()
        .filter_map(|(topic, configs)| {
            let value = configs.ok()?.remove(UNCLEAN_ENABLED)?.value?;
            value
                .eq_ignore_ascii_case("true")
                .then(|| topic.name.to_string())
        });
    let enabled: Vec<_> = enabled.collect();
    if !enabled.is_empty() {
        out.warn(&format!(
            "{UNCLEAN_ENABLED} is true for {}: the controller may elect a replica by itself, \
             and Apache Kafka's does not compare logs. Set it to false before starting more brokers",
            render::abridged(enabled)
        ));
    }
}

/// Warns of partitions that may be unavailable although they are not listed as offline.
fn warn_of_blind_spots(args: &RecoverArgs, view: &View, out: &Output) {
    for (id, broker) in view.faulty_brokers() {
        let partitions = view.cluster.partitions();
        let led = partitions.filter(|(name, _, partition)| {
            partition.leader == Some(id) && args.selects(name, partition.index)
        });
        if let count @ 1.. = led.count() {
            out.warn(&format!(
                "broker {id} is {}, but still leads {}, which this command does not change; run \
                 'klamm check'",
                broker.status.name(),
                plural(count, "partition")
            ));
        }
    }
    let mut hidden = view.brokers.values().flat_map(|broker| &broker.hidden);
    if hidden.any(|(name, partition)| args.selects(name, *partition)) {
        out.warn("topics that this user may not describe are not covered");
    }
}

async fn confirm(forecast: &Report, args: &RecoverArgs, out: &Output) -> Result<(), Problem> {
    if !out.can_ask() {
        show(forecast, args, out)?;
        return Err(Problem::failure(UNCHANGED)
            .because("a recovery can lose records, and there is no terminal to confirm it")
            .next("repeat this command with --yes"));
    }
    out.talk(&render::preview(forecast, out.talk_look()));
    if out.confirm("Continue?").await {
        return Ok(());
    }
    Err(Problem::failure(UNCHANGED).because("the recovery was not confirmed"))
}

/// Prints the report. For machine-readable formats, the notes and totals go to standard error.
fn show(report: &Report, args: &RecoverArgs, out: &Output) -> Result<(), Problem> {
    let format = args.execution.output;
    let shown = output::show(&render::results(report, format, out.look()), out);
    if format != Format::Table || shown.is_err() {
        out.talk(render::summary(report, out.talk_look()).trim_end());
    }
    shown
}
