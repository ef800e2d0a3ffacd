use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::Args;
use jiff::tz::Offset;
use jiff::{Span, SpanRelativeTo, Timestamp, civil};

use super::replay::Change;
use crate::args::{ConnectionArgs, Format};
use crate::elect::PartitionSet;
use crate::errors::Problem;
use crate::number;
use crate::patterns::{TopicArg, any_matches};

/// Show past leader changes and their causes.
///
/// Replays the KRaft metadata log from a directory or from the active controller. Reading from a
/// controller requires its controller listener and CLUSTER_ACTION on the cluster.
#[derive(Clone, Debug, Args)]
#[command(
    mut_arg("bootstrap_server", |arg| arg.hide(true)),
    mut_arg("bootstrap_controller", |arg| {
        arg.help("Controllers to fetch the metadata log from").long_help(None)
    }),
    after_long_help = "\
Examples:
  Leadership that broker 3 gained or lost in the last two hours:
    klamm history --bootstrap-controller kafka-1:9093 --broker 3 --since 2h

  One topic, from a node's disk, with a timeline:
    klamm history --dir /var/lib/kafka --topic orders --html orders.html

Causes and output formats: docs/history.md"
)]
pub(crate) struct HistoryArgs {
    /// Read this metadata log directory, or its __cluster_metadata-0. The node may be running.
    #[arg(
        long,
        value_name = "DIR",
        conflicts_with = "ConnectionArgs",
        required_unless_present = "ConnectionArgs"
    )]
    pub(super) dir: Option<PathBuf>,

    /// Output format.
    #[arg(long, value_name = "FORMAT", default_value = "table")]
    pub(super) output: Format,

    /// Also write a timeline to this file, as a self-contained HTML page.
    #[arg(long, value_name = "FILE")]
    pub(super) html: Option<PathBuf>,

    #[command(flatten)]
    pub(super) filter: Filter,

    #[command(flatten)]
    pub(super) connection: ConnectionArgs,
}

/// Which leader changes to show.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Filters")]
pub(super) struct Filter {
    /// Only topics that match this name or glob pattern. May be repeated.
    #[arg(long = "topic", value_name = "TOPIC")]
    pub(super) topics: Vec<TopicArg>,

    /// Only these partition numbers or ranges, such as 0,2,5-7.
    #[arg(long = "partition", value_name = "N,...")]
    partitions: Vec<PartitionSet>,

    /// Only changes in which one of these brokers gained or lost leadership.
    #[arg(long = "broker", value_name = "ID,...", value_delimiter = ',')]
    #[arg(value_parser = number::between(0, i32::MAX))]
    brokers: Vec<i32>,

    /// Only changes at or after this time: 2026-03-01T14:30+01:00, 2026-03-01 (UTC), or 2h (ago).
    #[arg(long, value_name = "TIME")]
    #[arg(value_parser = |text: &str| parse_time(text, Timestamp::now()))]
    since: Option<Timestamp>,

    /// Only changes before this time.
    #[arg(long, value_name = "TIME")]
    #[arg(value_parser = |text: &str| parse_time(text, Timestamp::now()))]
    pub(super) until: Option<Timestamp>,

    /// Only the latest N matching changes.
    #[arg(long, value_name = "N", default_value = "10000")]
    pub(super) limit: NonZeroUsize,
}

impl Filter {
    pub(super) fn validate(&self) -> Result<(), Problem> {
        match (self.since, self.until) {
            (Some(since), Some(until)) if since >= until => {
                Err(Problem::misuse("--since must be earlier than --until")
                    .because(format!("--since is {since:.3} and --until is {until:.3}")))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn matches(&self, change: &Change) -> bool {
        any_matches(&self.topics, &change.topic)
            && self.matches_partition(change.partition)
            && (self.matches_leader(change.previous_leader) || self.matches_leader(change.leader))
            && self.since.is_none_or(|since| change.time >= since)
            && self.until.is_none_or(|until| change.time < until)
    }

    fn matches_partition(&self, index: i32) -> bool {
        self.partitions.is_empty() || self.partitions.iter().any(|set| set.contains(index))
    }

    pub(super) fn matches_leader(&self, leader: Option<i32>) -> bool {
        self.brokers.is_empty() || leader.is_some_and(|id| self.brokers.contains(&id))
    }
}

fn parse_time(text: &str, now: Timestamp) -> Result<Timestamp, &'static str> {
    let in_utc = || {
        // A civil time would parse with a zone name in brackets, and ignore it.
        let time: civil::DateTime = text.parse().ok().filter(|_| !text.contains('['))?;
        Offset::UTC.to_timestamp(time).ok()
    };
    let ago = || {
        let span: Span = text.parse().ok()?;
        let age = span.abs().to_duration(SpanRelativeTo::days_are_24_hours());
        now.checked_sub(age.ok()?).ok()
    };
    let time = text.parse().ok().or_else(in_utc).or_else(ago);
    time.ok_or("expected a time such as 2026-03-01T14:30Z, or an age such as 30m, 2h or 7d")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_absolute_or_relative() {
        let now = "2026-03-03T00:00Z".parse().unwrap();
        for text in ["2026-03-01", "2026-03-01T01:00+01:00", "2d", "48h ago"] {
            let time = parse_time(text, now).unwrap();
            assert_eq!(time.to_string(), "2026-03-01T00:00:00Z", "{text}");
        }
        for text in ["", "5", "2026-02-30", "2026-03-01T01:00[Europe/Vienna]"] {
            assert!(parse_time(text, now).is_err(), "{text}");
        }
    }
}
