//! Describes the records that a broker lacks: their partitions, their number and their age.

use std::collections::BTreeSet;

use klamm_plan::Gap;

use super::partitions_with_gaps;
use crate::leadership::read::retention::LogReport;
use crate::{BrokerId, TopicPartition};

/// The number of partitions that a description names.
const MAX_NAMED: usize = 5;

/// Describes gaps that are evidence against `broker`.
pub(super) fn deleted(broker: BrokerId, report: &LogReport) -> String {
    format!(
        "broker {broker} has deleted records of {} of its partitions ({}): it lacks {}, which its \
         retention covers; as their leader, it would delete them on the other replicas too{}",
        report.gaps.len(),
        names(&partitions_with_gaps(report)),
        records(&report.gaps),
        assumption(report),
    )
}

/// Describes gaps that do not refuse `broker`, if it has any.
pub(super) fn tolerated(broker: BrokerId, report: &LogReport) -> Option<String> {
    if report.gaps.is_empty() {
        return None;
    }

    let excuse = if report.wide_gaps().next().is_some() {
        "this alone is no refusal, because the present leader is faulty"
    } else if report.gaps.iter().any(|gap| gap.is_wide) {
        "they may have expired"
    } else {
        "this alone is no refusal, because a raised retention also leaves such a narrow gap"
    };
    Some(format!(
        "electing broker {broker} deletes {}, that it lacks in {}; {excuse}{}",
        records(&report.gaps),
        names(&partitions_with_gaps(report)),
        assumption(report),
    ))
}

/// Explains why a wide `gap` under assumed limits leaves its broker unverified.
pub(super) fn unproven(gap: &Gap) -> String {
    let (topic, index) = &gap.partition;
    format!(
        "it lacks records of {topic}-{index} that its default retention covers, and klamm has not \
         read whether the topic sets its own"
    )
}

/// Lists all incomplete `replicas` of a broker that is not about to lead them.
pub(super) fn followed(broker: BrokerId, replicas: &BTreeSet<TopicPartition>) -> String {
    let names: Vec<_> = replicas.iter().map(ToString::to_string).collect();
    format!(
        "it is not to lead them now, but a failover can elect it; incomplete on broker {broker}: {}",
        names.join(" ")
    )
}

pub(super) fn compacted(broker: BrokerId, replicas: &BTreeSet<TopicPartition>) -> String {
    format!(
        "under another cleanup policy, broker {broker} may have compacted {} of its partitions \
         ({}); as their leader, it would not serve the removed records",
        replicas.len(),
        names(replicas),
    )
}

fn assumption(report: &LogReport) -> &'static str {
    if report.gaps.iter().any(|gap| report.is_assumed(gap)) {
        "; klamm has not read whether the topics set their own retention"
    } else {
        ""
    }
}

fn names(partitions: &BTreeSet<TopicPartition>) -> String {
    let named: Vec<_> = partitions
        .iter()
        .take(MAX_NAMED)
        .map(ToString::to_string)
        .collect();
    match partitions.len() - named.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

fn records(gaps: &[Gap]) -> String {
    let lengths = gaps
        .iter()
        .map(|gap| gap.offsets.end.abs_diff(gap.offsets.start));
    let count = lengths.fold(0, u64::saturating_add);

    let oldest = gaps.iter().map(|gap| gap.age).max().unwrap_or_default();
    if oldest.is_zero() {
        return format!("{}, of unknown age", quantity(count, "record"));
    }

    let minutes = oldest.as_secs() / 60;
    let age = match minutes / 60 {
        0..2 => quantity(minutes.max(1), "minute"),
        hours @ 2..48 => quantity(hours, "hour"),
        hours => quantity(hours / 24, "day"),
    };
    format!("{}, up to {age} old", quantity(count, "record"))
}

fn quantity(count: u64, noun: &str) -> String {
    let suffix = if count == 1 { "" } else { "s" };
    format!("{count} {noun}{suffix}")
}
