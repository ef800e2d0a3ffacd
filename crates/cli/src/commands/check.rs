//! `klamm check`: reports by exit status whether the cluster is healthy, whether nodes can stop,
//! whether a broker is ready, or whether replicas lack records.

mod causes;
mod effects;
mod gaps;
#[cfg(test)]
mod incidents;
mod metrics;
mod ready;
mod report;
mod risks;
mod sections;
mod steps;
mod successors;

use std::time::Duration;

use clap::{Args, ValueEnum};
use klamm_client::BrokerId;
use klamm_client::leadership::{Check, CheckEvent, CheckOptions, CheckOutcome, LeadershipError};

use report::Report;

use crate::connect::{
    ConnectionArgs, Target, add_fallback_server, broker_target, connect_problem, read_problem,
};
use crate::engines::leadership::require_matches;
use crate::engines::reassignment::{UnfinishedRun, default_journal};
use crate::ui::duration::{self, Shown};
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::escape::json_line;
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::number::node_id;
use crate::ui::output::{Output, show};
use crate::ui::overrides::OverrideArgs;
use crate::ui::patterns::{TopicArg, any_matches, none_matches};
use crate::ui::progress::Progress;
use crate::ui::saved_drains;
use crate::ui::unverified::{self, StrictArgs};

/// Check that the cluster is healthy, or that nodes can be stopped.
///
/// A cluster is healthy if every partition has a leader, every replica is in sync, every broker
/// responds and replicates, every group coordinator serves its groups, and every controller keeps
/// up with the quorum leader and accepts connections. Problems are grouped by cause, and numbered
/// steps follow. Risks, such as a slow follower or a topic that would block a roll, are listed too,
/// but do not fail the check. Only a broker's shorter retention fails --strict.
#[derive(Debug, Args)]
#[command(mut_group("OverrideArgs", |group| {
    let others = ["ready", "gaps", "topic", "no_topic_configs"];
    group.requires("stop").conflicts_with_all(others)
}))]
#[command(after_long_help = "\
Exit status:
  0         the check passed
  1         the check failed, or the cluster's state could not be read
  2         invalid arguments, or --ready for a dedicated controller
  128+N     interrupted by signal N

Reference: docs/reference/klamm-check.md")]
pub(crate) struct CheckArgs {
    /// Check instead that these brokers or controllers can stop together.
    ///
    /// Fails if one of their partitions would be offline, under min ISR or left to a broker that
    /// does not work, or if the controller quorum would have no majority. It also fails if a broker
    /// that takes over would delete or reject records, lags, or has a broken listener.
    #[arg(long, value_name = "NODE", num_args = 1.., value_delimiter = ',', value_parser = node_id)]
    stop: Vec<BrokerId>,

    /// Check instead that this broker is back in its ISRs, as a startup probe.
    ///
    /// Passes once the broker is unfenced and in the ISR of each of its partitions that has a
    /// leader. A voter must also have caught up with the quorum. Other brokers may be down. Missing
    /// evidence always fails it. See docs/reference/klamm-check-ready.md.
    #[arg(long, value_name = "NODE", value_parser = node_id)]
    #[arg(conflicts_with_all = ["stop", "topic", "no_topic_configs", "settle"])]
    ready: Option<BrokerId>,

    /// List instead the replicas that lack records, on these brokers or on all.
    ///
    /// Such a replica has deleted records that its retention covers, and its election would delete
    /// them on all replicas. Fails if there are any, or if a replica cannot be compared. A
    /// replica that klamm cannot judge is only listed. See docs/guides/refused-broker.md.
    #[arg(long, value_name = "BROKER", num_args = 0.., value_delimiter = ',', value_parser = node_id)]
    #[arg(conflicts_with_all = ["stop", "ready", "no_topic_configs", "wait", "settle"])]
    gaps: Option<Vec<BrokerId>>,

    /// Check only topics that match this name or pattern (* and ?); may be repeated.
    ///
    /// The topics must exist, even with --wait. A dead broker without a replica of them does not
    /// fail the check. Not with --stop, because a stop affects all topics.
    #[arg(long, short, value_name = "PATTERN", conflicts_with = "stop")]
    topic: Vec<TopicArg>,

    /// Ignore topics that match this name or pattern (* and ?); may be repeated.
    #[arg(long, value_name = "PATTERN")]
    exclude_topic: Vec<TopicArg>,

    /// Assume the brokers' default min ISR instead of reading each topic's.
    ///
    /// While ZooKeeper is down, each request for a topic's configuration blocks one of a broker's
    /// request handlers. In ZooKeeper mode, this is therefore the default, except with --strict or
    /// --stop. Not with --stop, whose verdict depends on each topic's own min ISR.
    #[arg(long, conflicts_with = "stop")]
    no_topic_configs: bool,

    #[command(flatten)]
    evidence: StrictArgs,

    #[command(flatten)]
    overrides: OverrideArgs,

    /// Repeat the check until it passes, for up to this long: 30s, 10m.
    ///
    /// Without --stop or --ready, this also waits for running reassignments.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    wait: Option<Duration>,

    /// After a failure, require the check to pass for this long, so that a flapping ISR fails it.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    #[arg(requires = "wait", default_value = "10s")]
    settle: Duration,

    /// Output format.
    #[arg(long, value_name = "FORMAT", default_value = "table")]
    output: Format,

    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Aligned columns.
    #[value(alias = "text")]
    Table,
    /// One JSON object.
    Json,
    /// Lines of key=value fields, for grep and awk.
    Plain,
    /// Metrics for the node exporter's textfile collector; not with --stop, --ready or --gaps.
    Prometheus,
}

pub(crate) fn run(args: &CheckArgs, out: &Output) -> Result<Exit, Problem> {
    if let Some(node) = args.ready {
        return ready::run(args, node, out);
    }
    if let Some(brokers) = &args.gaps {
        return gaps::run(args, brokers, out);
    }

    if args.output == Format::Prometheus && !args.stop.is_empty() {
        return Err(
            Problem::misuse("--output prometheus cannot be used with --stop")
                .because("alerts would fire for problems that exist only after the stop")
                .next("use --output json"),
        );
    }
    let target = broker_target(&args.connection, out)?;
    let result = crate::connect::block_on(async {
        let result = Interrupt::new().race(check(args, &target, out)).await;
        result.map_err(|by| Problem::interrupted(by, "the check has not passed"))
    })?;
    if result.is_err() && args.output == Format::Prometheus {
        show(&metrics::render(None, &target.servers()), out)?;
    }
    let report = result?;
    for warning in &report.warnings {
        out.warn(warning);
    }
    match args.output {
        Format::Table => unverified::warn_briefly(&report.unverified, out),
        _ => unverified::warn(&report.unverified, out),
    }
    unverified::note(&report.notes, out);
    let text = match args.output {
        Format::Table => report.table(out.look()),
        Format::Json => json_line(&report),
        Format::Plain => report.plain(),
        Format::Prometheus => metrics::render(Some(&report), &target.servers()),
    };
    show(&text, out)?;
    Ok(if report.ok { Exit::Done } else { Exit::Failed })
}

async fn check(args: &CheckArgs, target: &Target, out: &Output) -> Result<Report, Problem> {
    let mut check = Check::new(args.options())
        .with_topics(|name| {
            any_matches(&args.topic, name) && none_matches(&args.exclude_topic, name)
        })
        .giving_up_if(|outcome| require_matches(outcome.unfiltered(), &args.topic).is_err());

    // Only the first failure is shown, as the reason for the wait.
    let mut unannounced = args.wait.map(Shown);
    let announce = |wait| out.talk(&format!("waiting up to {wait} for the check to pass"));
    let admin = check.connect(target.client(), |error| {
        if let Some(wait) = unannounced.take() {
            out.problem(&connect_problem(error));
            announce(wait);
        }
    });
    let admin = admin.await.map_err(|error| connect_problem(&error))?;

    let mut progress = Progress::new(out);
    let outcome = check.run(&admin, |event| {
        if let CheckEvent::Progress(event) = event {
            return progress.update(event);
        }
        // This erases the progress line of the read that has ended.
        progress = Progress::new(out);
        let Some(wait) = unannounced.take() else {
            return;
        };
        match event {
            CheckEvent::Failed(outcome) => out.talk(&report(args, outcome).summary()),
            CheckEvent::Unreadable(error) => out.problem(&read_problem(error)),
            _ => {}
        }
        announce(wait);
    });
    let outcome = outcome.await.map_err(|error| match error {
        LeadershipError::Plan(error) => plan_problem(error),
        error => read_problem(error),
    })?;
    require_matches(outcome.unfiltered(), &args.topic)?;
    Ok(report(args, &outcome))
}

impl CheckArgs {
    fn options(&self) -> CheckOptions {
        let mut options = CheckOptions::default();
        options.stop.extend(&self.stop);
        options.drain_files = saved_drains::files();
        options.strict = self.evidence.strict;
        options.overrides = self.overrides.overrides();
        options.wait = self.wait;
        options.settle = self.settle;
        options.topic_configs = !self.no_topic_configs;
        // Metrics are collected on a schedule.
        options.zookeeper_topic_configs = self.output != Format::Prometheus;
        options
    }
}

fn report(args: &CheckArgs, outcome: &CheckOutcome) -> Report {
    let view = outcome.unfiltered();

    // The advice may be to stop a faulty broker.
    let faulty = view.faulty_brokers().map(|(id, _)| id);
    add_fallback_server(view, &faulty.collect());

    // Only a health check lists risks.
    let reassignment = match default_journal(&view.cluster.id) {
        Ok(path) if args.stop.is_empty() => UnfinishedRun::read(&path, &view.cluster),
        _ => Ok(None),
    };
    let unfinished = reassignment.as_ref().ok().and_then(Option::as_ref);

    let mut report = Report::new(outcome, &args.stop, unfinished);
    report.steps =
        std::mem::take(&mut report.steps).or_else(successors::alternative(outcome, args));
    report.risks.add_short_retentions(outcome);
    report.warnings.extend(reassignment.err());
    report.warnings.extend(successors::warnings(outcome));
    report.risks.caveat += &successors::caveat(outcome);

    for pattern in &args.exclude_topic {
        if !view.topic_names().any(|name| pattern.matches(name)) {
            (report.warnings).push(format!("--exclude-topic {pattern} matches no topic"));
        }
    }
    if view.assumes_default_min_isr {
        let mut warning =
            "topic configurations were not read, so the brokers' default min ISR is assumed"
                .to_owned();
        if !args.no_topic_configs && args.output != Format::Prometheus {
            warning += "; while ZooKeeper works, --strict can read them";
        }
        report.warnings.push(warning);
    } else if view.uses_zookeeper && args.stop.is_empty() {
        let warning = "if this check is scheduled, add --no-topic-configs: while ZooKeeper is down, \
                       each strict run without it blocks request handlers on the brokers";
        report.warnings.push(warning.to_owned());
    }
    report
}
