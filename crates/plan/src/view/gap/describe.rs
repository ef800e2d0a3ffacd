//! Describes the records that a broker lacks: their partitions, their number and their age.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_protocol::BrokerId;

use super::{Gap, UnjudgedCause, UnjudgedReplica};
use crate::{PartitionId, Unverified};

/// The number of partitions that a description names.
const MAX_NAMED: usize = 5;

impl Gap {
    /// Describes the `gaps` of one broker, what its election would do, and when they end.
    pub fn describe(gaps: &[Self]) -> String {
        let Some(Self { broker, .. }) = gaps.first() else {
            return String::new();
        };

        let ends: Option<Vec<_>> = gaps.iter().map(|gap| gap.ends_in).collect();
        let end = match ends.and_then(|ends| ends.into_iter().max()) {
            Some(time) => format!("the last of them expire within {}", Self::approximate(time)),
            None => "not all of them expire by time".to_owned(),
        };
        format!(
            "broker {broker} has deleted records of {} of its partitions ({}): it lacks {}, which \
             its retention covers; as their leader, it would delete them on the other replicas \
             too; {end}",
            gaps.len(),
            Self::names(gaps),
            records(gaps),
        )
    }

    /// Formats an age or an end in one unit, such as `3 days`.
    pub fn approximate(time: Duration) -> String {
        let minutes = (time.as_secs() + 30) / 60;
        match (minutes + 30) / 60 {
            0..2 => quantity(minutes.max(1), "minute"),
            hours @ 2..48 => quantity(hours, "hour"),
            hours => quantity((hours + 12) / 24, "day"),
        }
    }

    /// Counts the missing offsets, which include transaction markers and compacted records.
    pub fn records(&self) -> u64 {
        self.offsets.end.abs_diff(self.offsets.start)
    }

    /// Returns the partition as `topic-index`, which is also the name of its directory.
    pub fn name(&self) -> String {
        name(&self.partition)
    }

    /// Names the first partitions of `gaps`, and counts the others.
    pub fn names(gaps: &[Self]) -> String {
        names(gaps.iter().map(|gap| &gap.partition))
    }
}

impl UnjudgedReplica {
    /// Describes what is unknown about these `replicas` of `broker`.
    pub fn describe(broker: BrokerId, replicas: &[Self]) -> Unverified {
        let partitions = names(replicas.iter().map(|replica| &replica.partition));
        let subject = format!("that broker {broker} has all retained records of {partitions}");

        let causes: BTreeSet<_> = replicas.iter().map(|replica| replica.cause).collect();
        let doubts: Vec<_> = causes.into_iter().map(UnjudgedCause::doubt).collect();
        let reason = format!(
            "it has deleted records that the leader still has, and klamm cannot tell {}",
            doubts.join(", or ")
        );
        Unverified::new(Some(broker), subject, reason)
    }

    /// Returns the partition as `topic-index`, which is also the name of its directory.
    pub fn name(&self) -> String {
        name(&self.partition)
    }
}

impl UnjudgedCause {
    /// Returns the name of this cause in machine-readable output.
    pub fn name(self) -> &'static str {
        match self {
            Self::NoTimestamps => "no_timestamps",
            Self::SizeLimit => "size_limit",
        }
    }

    fn doubt(self) -> &'static str {
        match self {
            Self::NoTimestamps => "whether they had expired, because they have no timestamps",
            Self::SizeLimit => "whether the log had reached retention.bytes at that time",
        }
    }
}

fn name((topic, index): &PartitionId) -> String {
    format!("{topic}-{index}")
}

fn names<'a>(mut partitions: impl Iterator<Item = &'a PartitionId>) -> String {
    let named: Vec<_> = partitions.by_ref().take(MAX_NAMED).map(name).collect();
    match partitions.count() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

fn records(gaps: &[Gap]) -> String {
    let count = gaps.iter().map(Gap::records).fold(0, u64::saturating_add);
    let records = quantity(count, "record");

    match gaps.iter().map(|gap| gap.age).max().unwrap_or_default() {
        Duration::ZERO => format!("{records}, of unknown age"),
        oldest => format!("{records}, up to {} old", Gap::approximate(oldest)),
    }
}

fn quantity(count: u64, noun: &str) -> String {
    let suffix = if count == 1 { "" } else { "s" };
    format!("{count} {noun}{suffix}")
}
