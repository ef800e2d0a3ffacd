//! `klamm check`: reports by exit status whether the cluster is healthy, or whether nodes can stop.

use std::time::Duration;

use clap::Args;
use klamm_client::leadership::{Poller, read_cluster, read_min_isr, read_quorum};
use klamm_client::{Admin, BrokerId};
use klamm_plan::{Cluster, Finding, Quorum, check_health, check_stop};
use serde::Serialize;

use crate::connect::{ConnectionArgs, Target, broker_target, read_problem};
use crate::ui::duration::{self, Shown};
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::number::node_id;
use crate::ui::output::{Format, Output, show};
use crate::ui::table::{Align, Look, Style, Table, closing, plural, word};

/// Check that the cluster is healthy, or that nodes can be stopped.
///
/// A cluster is healthy if every partition has a leader, every replica is in sync, and every
/// controller keeps up with the quorum leader.
#[derive(Debug, Args)]
#[command(after_long_help = "\
Example:
  klamm check --stop 1 --wait 10m --bootstrap-server kafka-1:9092

Exit status:
  0         the check passed
  1         the check failed, or the cluster's state could not be read
  2         invalid arguments
  128+N     interrupted by signal N

Reference: docs/guides/moving-leadership.md")]
pub(crate) struct CheckArgs {
    /// Check instead that these brokers or controllers can stop together.
    ///
    /// Fails if one of their partitions would be offline or under min ISR, or if the controller
    /// quorum would lose its majority.
    #[arg(long, value_name = "NODE", num_args = 1.., value_delimiter = ',', value_parser = node_id)]
    stop: Vec<BrokerId>,

    /// Repeat the check until it passes, for up to this long: 30s, 10m.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    wait: Option<Duration>,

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
    if !report.quorum_checked {
        out.warn("the brokers do not support DescribeQuorum, so the controllers were not checked");
    }
    show(&report.render(args.output, out.look()), out)?;
    Ok(if report.ok { Exit::Done } else { Exit::Failed })
}

/// Repeats the check until it passes or `--wait` expires. An unreachable cluster is retried too,
/// because the bootstrap server may be the node that is restarting.
async fn poll(args: &CheckArgs, target: &Target, out: &Output) -> Result<Report, Problem> {
    let mut poller = Poller::new(args.wait.unwrap_or_default());
    let mut unannounced = args.wait;
    let mut admin = None;
    loop {
        let result = match read(target, &mut admin).await {
            Ok((cluster, quorum)) => Ok(Report::new(&cluster, quorum.as_ref(), &args.stop)?),
            Err(problem) => Err(problem),
        };
        if result.as_ref().is_ok_and(|report| report.ok) || !poller.tick().await {
            return result;
        }
        if let Some(wait) = unannounced.take() {
            match &result {
                Ok(report) => out.talk(&report.verdict()),
                Err(problem) => out.problem(problem),
            }
            out.talk(&format!(
                "waiting up to {} for the check to pass",
                Shown(wait)
            ));
        }
    }
}

async fn read(
    target: &Target,
    admin: &mut Option<Admin>,
) -> Result<(Cluster, Option<Quorum>), Problem> {
    let admin = match admin {
        Some(admin) => admin,
        None => admin.insert(target.connect().await?),
    };
    let quorum = read_quorum(admin).await.map_err(read_problem)?;
    let mut cluster = read_cluster(admin).await.map_err(read_problem)?;
    read_min_isr(admin, &mut cluster)
        .await
        .map_err(read_problem)?;
    Ok((cluster, quorum))
}

#[derive(Serialize)]
struct Report {
    ok: bool,
    stop: Vec<i32>,
    partitions_checked: usize,
    quorum_checked: bool,
    problems: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    kind: &'static str,
    topic: Option<String>,
    partition: Option<i32>,
    detail: String,
}

impl Report {
    fn new(cluster: &Cluster, quorum: Option<&Quorum>, stop: &[BrokerId]) -> Result<Self, Problem> {
        let findings = match stop {
            [] => check_health(cluster, quorum),
            nodes => check_stop(cluster, quorum, &nodes.iter().copied().collect())
                .map_err(plan_problem)?,
        };
        let row = |finding: Finding| {
            let (topic, partition) = finding
                .partition
                .map(|(topic, index)| (topic.to_string(), index))
                .unzip();
            Row {
                kind: finding.kind.name(),
                topic,
                partition,
                detail: finding.detail,
            }
        };
        Ok(Self {
            ok: findings.is_empty(),
            stop: stop.iter().map(|id| id.0).collect(),
            partitions_checked: cluster.partitions().count(),
            quorum_checked: quorum.is_some(),
            problems: findings.into_iter().map(row).collect(),
        })
    }

    fn render(&self, format: Format, look: Look) -> String {
        match format {
            Format::Json => crate::ui::escape::json_line(self),
            Format::Plain => self.problems.iter().map(Row::plain).collect(),
            Format::Table if self.ok => closing(&self.verdict(), Style::Good, look),
            Format::Table => {
                let heading = if self.stop.is_empty() {
                    "PROBLEM"
                } else {
                    "PROBLEM AFTER STOPPING"
                };
                let mut table = Table::new(&[("PARTITION", Align::Text), (heading, Align::Left)]);
                for row in &self.problems {
                    let name = row
                        .topic
                        .as_ref()
                        .zip(row.partition)
                        .map(|(topic, index)| format!("{topic}-{index}"));
                    table.row(vec![
                        name.as_deref().unwrap_or("-").into(),
                        (&row.detail).into(),
                    ]);
                }
                table.render(look) + "\n" + &closing(&self.verdict(), Style::Bad, look)
            }
        }
    }

    fn verdict(&self) -> String {
        let nodes: Vec<_> = self.stop.iter().map(i32::to_string).collect();
        let claim = if nodes.is_empty() {
            "healthy".to_owned()
        } else {
            format!("safe to stop {}", nodes.join(","))
        };
        if self.ok {
            format!(
                "{claim}: {} checked",
                plural(self.partitions_checked, "partition")
            )
        } else {
            format!("not {claim}: {}", plural(self.problems.len(), "problem"))
        }
    }
}

impl Row {
    fn plain(&self) -> String {
        let topic = word(self.topic.as_deref().unwrap_or("-"));
        let partition = self
            .partition
            .map_or("-".to_owned(), |index| index.to_string());
        format!(
            "kind={} topic={topic} partition={partition} detail={}\n",
            self.kind, self.detail
        )
    }
}
