//! `klamm check --ready`: reports in one line whether a broker is back in its ISRs.

use klamm_client::leadership::{Readiness, ReadinessCheck};
use klamm_client::{BrokerId, ClientError, TopicPartition};
use serde::Serialize;

use super::{CheckArgs, Format};
use crate::connect::{Target, block_on, read_problem};
use crate::ui::duration::Shown;
use crate::ui::errors::Problem;
use crate::ui::escape::{json_line, printable, word};
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::output::{Output, show};
use crate::ui::patterns::none_matches;

pub(super) fn run(args: &CheckArgs, node: BrokerId, out: &Output) -> Result<Exit, Problem> {
    let render: fn(&Report) -> String = match args.output {
        Format::Table => |report| format!("{}\n", printable(&report.detail)),
        Format::Json => |report| json_line(report),
        Format::Plain => Report::plain,
        Format::Prometheus => {
            let problem = Problem::misuse("--output prometheus cannot be used with --ready");
            return Err(problem.next("use --output json"));
        }
    };

    let target = Target::new(&args.connection, out)?;
    if target.is_controllers() {
        return Err(controller_listener_problem());
    }

    let readiness = block_on(async {
        let result = Interrupt::new().race(check(args, node, &target, out)).await;
        result.map_err(|by| Problem::interrupted(by, "the check has not passed"))?
    })?;
    if let Readiness::NotBroker { is_confirmed, .. } = readiness {
        return Err(controller_problem(node, is_confirmed));
    }

    let report = Report::new(node, &readiness);
    show(&render(&report), out)?;
    Ok(if report.ok { Exit::Done } else { Exit::Failed })
}

async fn check(
    args: &CheckArgs,
    node: BrokerId,
    target: &Target,
    out: &Output,
) -> Result<Readiness, Problem> {
    let wait = args.wait.unwrap_or_default();
    let mut check =
        ReadinessCheck::new(node, wait).with_topics(|name| none_matches(&args.exclude_topic, name));

    // A start passes through several states. Each is shown once, as the reason for the wait.
    let mut shown_state = None;
    let mut announce = |state: &'static str, reason: &str| {
        if shown_state.replace(state) != Some(state) {
            let reason = reason.split_whitespace().collect::<Vec<_>>().join(" ");
            let line = format!("waiting up to {}: {reason}", Shown(wait));
            out.talk(&printable(&line));
        }
    };

    let admin = check
        .connect(target.client(), |error| {
            announce("disconnected", &error.to_string());
        })
        .await
        .map_err(|error| connect_problem(&error))?;

    let result = check.run(&admin, |result| match result {
        Ok(readiness) => {
            let report = Report::new(node, &readiness);
            announce(report.state, &report.detail);
        }
        Err(error) => announce("unreadable", &error.to_string()),
    });
    result.await.map_err(read_problem)
}

#[derive(Serialize)]
struct Report {
    ok: bool,
    node: i32,
    state: &'static str,
    /// The number of partitions that fail the check. The next three fields describe the first.
    count: usize,
    topic: Option<String>,
    partition: Option<i32>,
    leader: Option<i32>,
    detail: String,
}

impl Report {
    fn new(node: BrokerId, readiness: &Readiness) -> Self {
        let unready = |state, reason: &str| Self {
            ok: false,
            node: node.0,
            state,
            count: 0,
            topic: None,
            partition: None,
            leader: None,
            detail: format!("broker {node} is not ready: {reason}"),
        };

        match readiness {
            Readiness::Ready => Self {
                ok: true,
                detail: format!("broker {node} is ready"),
                ..unready("ready", "")
            },
            Readiness::Unlisted => unready(
                "unlisted",
                "it is fenced, has not registered, or lacks this listener",
            ),
            Readiness::NotBroker { .. } => unready(
                "not_broker",
                "it is a controller, and has not registered as a broker",
            ),
            Readiness::VoterLagging => unready(
                "voter_lagging",
                "it is a voter, and has not caught up with the quorum leader",
            ),
            Readiness::StaleMetadata => {
                unready("stale", "it has not caught up with the metadata log")
            }
            Readiness::UnknownToController => unready(
                "unknown_to_controller",
                "the active controller does not know it; do not restart it, and run 'klamm check'",
            ),
            Readiness::OutOfSync {
                partition,
                leader,
                count,
                ..
            } => {
                let shown = leader.map_or("unknown".to_owned(), |id| id.to_string());
                let others = and_others(*count);
                let reason =
                    format!("it is not in the ISR of {partition} (leader {shown}){others}");
                Self {
                    leader: leader.map(|id| id.0),
                    ..unready("out_of_sync", &reason).with_partitions(partition, *count)
                }
            }
            Readiness::HiddenPartitions {
                partition, count, ..
            } => {
                let reason = format!(
                    "it hosts {partition}{}, which this user may not describe; grant DESCRIBE on \
                     all topics",
                    and_others(*count)
                );
                unready("hidden_partitions", &reason).with_partitions(partition, *count)
            }
            other => unready("unknown", &format!("{other:?}")),
        }
    }

    fn with_partitions(self, first: &TopicPartition, count: usize) -> Self {
        Self {
            count,
            topic: Some(first.topic.to_string()),
            partition: Some(first.partition.0),
            ..self
        }
    }

    fn plain(&self) -> String {
        let number = |value: Option<i32>| value.map_or("-".to_owned(), |value| value.to_string());

        format!(
            "node={} state={} count={} topic={} partition={} leader={}\n",
            self.node,
            self.state,
            self.count,
            word(self.topic.as_deref().unwrap_or("-")),
            number(self.partition),
            number(self.leader),
        )
    }
}

/// Continues a sentence that has named the first of `count` partitions.
fn and_others(count: usize) -> String {
    match count {
        0 | 1 => String::new(),
        2 => " and 1 other partition".to_owned(),
        _ => format!(" and {} other partitions", count - 1),
    }
}

fn connect_problem(error: &ClientError) -> Problem {
    if error.is_from_controller_listener() {
        return controller_listener_problem();
    }
    crate::connect::connect_problem(error)
}

fn controller_listener_problem() -> Problem {
    Problem::misuse("--ready cannot use a controller's listener")
        .because("it tests a broker's ISRs, and controllers do not serve topic metadata")
        .next(
            "use --bootstrap-server with a broker's listener; for a dedicated controller, use \
             'klamm quorum status --bootstrap-controller HOST:PORT'",
        )
}

fn controller_problem(node: BrokerId, is_confirmed: bool) -> Problem {
    let what = if is_confirmed {
        format!("node {node} is a dedicated controller")
    } else {
        format!("node {node} appears to be a dedicated controller")
    };

    Problem::misuse(what)
        .because("--ready tests a broker's ISRs, and this voter is not registered as a broker")
        .next("use 'klamm quorum status' to see whether it has caught up")
}
