//! `klamm check`: reports by exit status whether the cluster is healthy, or whether nodes can stop.

mod causes;
mod report;
mod risks;
mod steps;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::Args;
use klamm_client::leadership::{
    LeadershipError, Poller, ViewOptions, ViewPoller, compare_followers, read_view,
    unreachable_voters,
};
use klamm_client::{Admin, BrokerId};
use klamm_plan::{Controllers, Unverified, View};

use report::Report;

use crate::connect::{ConnectionArgs, Target, broker_target, read_problem};
use crate::engines::leadership::require_matches;
use crate::ui::duration::{self, Shown};
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::number::node_id;
use crate::ui::output::{Format, Output, show};
use crate::ui::patterns::{TopicArg, any_matches, none_matches};
use crate::ui::progress::reading;
use crate::ui::unverified::{self, StrictArgs};

/// The pause between the checks of a cluster that is settling.
const SETTLE_INTERVAL: Duration = Duration::from_secs(1);

/// Check that the cluster is healthy, or that nodes can be stopped.
///
/// A cluster is healthy if every partition has a leader, every replica is in sync, every broker
/// responds and replicates, and every controller keeps up with the quorum leader. Problems are
/// grouped by cause, each with the next step. Risks, such as a slow follower or a topic that would
/// block a roll, are listed too, but do not fail the check.
#[derive(Debug, Args)]
#[command(after_long_help = "\
Example:
  klamm check --stop 1 --wait 10m --bootstrap-server kafka-1:9092

Exit status:
  0         the check passed
  1         the check failed, or the cluster's state could not be read
  2         invalid arguments
  128+N     interrupted by signal N

Reference: docs/reference/klamm-check.md")]
pub(crate) struct CheckArgs {
    /// Check instead that these brokers or controllers can stop together.
    ///
    /// Fails if one of their partitions would be offline, under min ISR or left to a broker that
    /// does not work, or if the controller quorum would have no majority.
    #[arg(long, value_name = "NODE", num_args = 1.., value_delimiter = ',', value_parser = node_id)]
    stop: Vec<BrokerId>,

    /// Check only topics that match this name or pattern (* and ?); may be repeated.
    ///
    /// The topics must exist, even with --wait. A dead broker without a replica of them does not
    /// fail the check. Not with --stop, because a stop affects all topics.
    #[arg(long, value_name = "PATTERN", conflicts_with = "stop")]
    topic: Vec<TopicArg>,

    /// Ignore topics that match this name or pattern (* and ?); may be repeated.
    #[arg(long, value_name = "PATTERN")]
    exclude_topic: Vec<TopicArg>,

    #[command(flatten)]
    evidence: StrictArgs,

    /// Repeat the check until it passes, for up to this long: 30s, 10m.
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

pub(crate) fn run(args: &CheckArgs, out: &Output) -> Result<Exit, Problem> {
    let target = broker_target(&args.connection, out)?;
    let report = crate::connect::block_on(async {
        let result = Interrupt::new().race(poll(args, &target, out)).await;
        result.map_err(|by| Problem::interrupted(by, "the check has not passed"))?
    })?;
    for warning in &report.warnings {
        out.warn(warning);
    }
    unverified::warn(&report.unverified, out);
    show(&report.render(args.output, out.look()), out)?;
    Ok(if report.ok { Exit::Done } else { Exit::Failed })
}

/// Repeats the check until it passes or `--wait` expires. An unreachable cluster is retried too,
/// because the bootstrap server may be the node that is restarting. A check that passes when the
/// wait expires still gets its time to settle. The result always comes from a view of the whole
/// cluster.
async fn poll(args: &CheckArgs, target: &Target, out: &Output) -> Result<Report, Problem> {
    let mut poller = Poller::new(args.wait.unwrap_or_default());
    let mut unannounced = args.wait;
    let mut admin = None;
    // When the check began to pass, and for how long it must.
    let (mut passing_since, mut settle) = (None, Duration::ZERO);
    let mut views = ViewPoller::new(ViewOptions::HEALTH);
    loop {
        let result = match read(args, target, &mut admin, &mut views, out).await {
            Ok((admin, view)) => Ok(assess(args, admin, view, views.is_partial()).await?),
            Err(problem) => Err(problem),
        };
        let is_over = if result.as_ref().is_ok_and(|report| report.ok) {
            let passed_for = passing_since.get_or_insert_with(Instant::now).elapsed();
            if passed_for < settle {
                let pause = SETTLE_INTERVAL.max(views.pause());
                tokio::time::sleep(pause.min(settle - passed_for)).await;
                continue;
            }
            true
        } else {
            (passing_since, settle) = (None, args.settle);
            poller.postpone(views.pause());
            !poller.tick().await
        };
        if is_over && views.is_partial() {
            views.reset();
            continue;
        } else if is_over {
            return result;
        }
        if let Some(wait) = unannounced.take() {
            match &result {
                Ok(report) => out.talk(&report.summary()),
                Err(problem) => out.problem(problem),
            }
            out.talk(&format!(
                "waiting up to {} for the check to pass",
                Shown(wait)
            ));
        }
    }
}

async fn read<'a>(
    args: &CheckArgs,
    target: &Target,
    admin: &'a mut Option<Admin>,
    views: &mut ViewPoller,
    out: &Output,
) -> Result<(&'a Admin, View), Problem> {
    let admin = match admin {
        Some(admin) => admin,
        None => admin.insert(target.connect().await?),
    };
    let view = async {
        if args.wait.is_none() && args.stop.is_empty() {
            // This saves the poller's copy of the view.
            return read_view(admin, ViewOptions::HEALTH).await;
        }
        poll_view(admin, views, &args.stop.iter().copied().collect()).await
    };
    let view = reading(admin, out, view).await.map_err(read_problem)?;
    Ok((admin, view))
}

/// Polls the view. If a voter is to `stop`, adds the voters that may be unable to vote.
async fn poll_view(
    admin: &Admin,
    views: &mut ViewPoller,
    stop: &BTreeSet<BrokerId>,
) -> Result<View, LeadershipError> {
    let mut view = views.poll(admin, stop).await?.clone();
    if !matches!(&view.controllers, Controllers::Quorum(it) if !it.voters.is_disjoint(stop)) {
        return Ok(view);
    }
    let started = Instant::now();
    let voters = unreachable_voters(admin, stop, |_| true).await;
    // The verdict must not rest on a view from before a probe that waited for a firewall.
    if !views.is_partial() && started.elapsed() > SETTLE_INTERVAL {
        views.reset();
        view.clone_from(views.poll(admin, stop).await?);
    }
    // These concern the whole quorum, even if the stop needs no replica on those nodes.
    let general = |it: Unverified| Unverified::new(None, it.subject, it.reason);
    view.unverified.extend(voters.into_iter().map(general));
    Ok(view)
}

async fn assess(
    args: &CheckArgs,
    admin: &Admin,
    mut view: View,
    is_partial: bool,
) -> Result<Report, Problem> {
    // Excluding a topic must not make a stopped broker, which hosts only that topic, unknown.
    let stop: BTreeSet<_> = args.stop.iter().copied().collect();
    view.require_nodes(&stop).map_err(plan_problem)?;
    require_matches(&view, &args.topic)?;
    let names: BTreeSet<_> = view.topic_names().cloned().collect();
    let is_unmatched = |pattern: &&TopicArg| !names.iter().any(|name| pattern.matches(name));
    let unmatched = args.exclude_topic.iter().filter(is_unmatched);
    let warnings = unmatched.map(|pattern| format!("--exclude-topic {pattern} matches no topic"));
    let unfiltered =
        (!args.topic.is_empty() || !args.exclude_topic.is_empty()).then(|| view.clone());
    view.retain_topics(|name| {
        any_matches(&args.topic, name) && none_matches(&args.exclude_topic, name)
    });
    let assessment = if stop.is_empty() {
        if !is_partial {
            compare_followers(admin, &mut view).await;
        }
        view.check_health()
    } else {
        view.check_stop(&stop)
    };
    let (unfiltered, strict) = (unfiltered.as_ref().unwrap_or(&view), args.evidence.strict);
    let mut report = Report::new(&view, unfiltered, assessment, &args.stop, strict);
    report.warnings.extend(warnings);
    Ok(report)
}
