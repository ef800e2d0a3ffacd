use std::num::NonZeroUsize;

use clap::Args;
use jiff::tz::Offset;
use jiff::{Timestamp, civil};

use super::cause::Cause;
use super::change::Change;
use crate::ui::duration;
use crate::ui::errors::Problem;
use crate::ui::number;
use crate::ui::partitions::PartitionSet;
use crate::ui::patterns::{TopicArg, any_matches};

/// Which changes to show.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Filters")]
pub(crate) struct Filter {
    /// Only topics that match this name or glob pattern. May be repeated.
    #[arg(long = "topic", short, value_name = "TOPIC")]
    pub(crate) topics: Vec<TopicArg>,

    /// Only these partition numbers or ranges, such as 0,2,5-7.
    #[arg(long = "partition", value_name = "N,...")]
    partitions: Vec<PartitionSet>,

    /// Only changes in which one of these brokers gained or lost leadership, or, with --isr,
    /// joined or left the ISR.
    #[arg(long = "broker", value_name = "ID,...", value_delimiter = ',')]
    #[arg(value_parser = number::between(0, i32::MAX))]
    brokers: Vec<i32>,

    /// Only changes with one of these causes. unclean_election selects every unclean election.
    #[arg(long = "cause", value_name = "CAUSE,...", value_delimiter = ',')]
    causes: Vec<Cause>,

    /// Also show ISR changes. Implied by --cause isr_shrink and --cause isr_expand.
    #[arg(long)]
    isr: bool,

    /// Only changes at or after this time: 2026-03-01T14:30+01:00, 2026-03-01 (UTC), or 2h (ago).
    #[arg(long, value_name = "TIME")]
    #[arg(value_parser = |text: &str| parse_time(text, Timestamp::now()))]
    pub(crate) since: Option<Timestamp>,

    /// Only changes before this time.
    #[arg(long, value_name = "TIME")]
    #[arg(value_parser = |text: &str| parse_time(text, Timestamp::now()))]
    pub(crate) until: Option<Timestamp>,

    /// Only the latest N matching changes, events on a terminal, and outages of each kind.
    #[arg(long, value_name = "N", default_value = "10000")]
    pub(crate) limit: NonZeroUsize,
}

impl Filter {
    pub(crate) fn validate(&self) -> Result<(), Problem> {
        match (self.since, self.until) {
            (Some(since), Some(until)) if since >= until => {
                Err(Problem::misuse("--since must be earlier than --until")
                    .because(format!("--since is {since:.3} and --until is {until:.3}")))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn shows_isr(&self) -> bool {
        self.isr || self.causes.iter().any(|cause| cause.is_isr_only())
    }

    pub(crate) fn selects_brokers(&self) -> bool {
        !self.brokers.is_empty()
    }

    pub(crate) fn selects_causes(&self) -> bool {
        !self.causes.is_empty()
    }

    pub(crate) fn selects_partitions(&self) -> bool {
        !self.partitions.is_empty()
    }

    pub(crate) fn selects_only_unclean(&self) -> bool {
        self.causes == [Cause::UncleanElection]
    }

    /// Whether to list a change of a selected partition.
    pub(super) fn shows(&self, change: &Change) -> bool {
        self.matches_change(change, self.shows_isr())
    }

    pub(super) fn matches_change(&self, change: &Change, includes_isr: bool) -> bool {
        let leaders = [change.previous_leader, change.leader];
        let mut members = change.isr_added.iter().chain(&change.isr_removed);
        let is_relevant = (change.is_leader_change()
            && leaders.iter().any(|&id| self.matches_leader(id)))
            || (includes_isr && members.any(|&id| self.matches_leader(Some(id))));
        let has_cause = self.matches_cause(change.cause)
            || (change.unclean && self.causes.contains(&Cause::UncleanElection));
        is_relevant && has_cause && self.matches_time(change.time)
    }

    pub(super) fn matches_cause(&self, cause: Cause) -> bool {
        self.causes.is_empty() || self.causes.contains(&cause)
    }

    pub(super) fn matches_partition(&self, topic: &str, index: i32) -> bool {
        any_matches(&self.topics, topic)
            && (self.partitions.is_empty() || self.partitions.iter().any(|set| set.contains(index)))
    }

    pub(super) fn matches_time(&self, time: Timestamp) -> bool {
        self.since.is_none_or(|since| time >= since) && self.until.is_none_or(|until| time < until)
    }

    pub(crate) fn matches_leader(&self, leader: Option<i32>) -> bool {
        self.brokers.is_empty() || leader.is_some_and(|id| self.brokers.contains(&id))
    }
}

fn parse_time(text: &str, now: Timestamp) -> Result<Timestamp, &'static str> {
    let in_utc = || {
        // A civil time would parse with a zone name in brackets, and ignore it.
        if text.contains('[') {
            return None;
        }
        let time: civil::DateTime = text.parse().ok()?;
        Offset::UTC.to_timestamp(time).ok()
    };
    if let Some(time) = text.parse().ok().or_else(in_utc) {
        return Ok(time);
    }

    if text.contains(':') {
        return Err("expected a date and a time, such as 2026-03-01T14:30Z; an age has no colon");
    }
    let time = duration::signed(text).and_then(|age| now.checked_sub(age.abs()).ok());
    time.ok_or("expected a time such as 2026-03-01T14:30Z, or an age such as 30m, 2h or 7d")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absolute_and_relative_times_are_parsed() {
        let now = "2026-03-03T00:00Z".parse().unwrap();
        for text in ["2026-03-01", "2026-03-01T01:00+01:00", "2d", "48h ago"] {
            let time = parse_time(text, now).unwrap();
            assert_eq!(
                time.to_string(),
                "2026-03-01T00:00:00Z",
                "time {text} was parsed incorrectly"
            );
        }
        let times_of_day = [
            "11:30",
            "11:30:00",
            "11:30:00.250",
            "11:30:00Z",
            "1d 11:30:00",
        ];
        let others = ["", "5", "2026-02-30", "2026-03-01T01:00[Europe/Vienna]"];
        for text in times_of_day.into_iter().chain(others) {
            assert!(
                parse_time(text, now).is_err(),
                "time {text} must be rejected"
            );
        }
    }
}
