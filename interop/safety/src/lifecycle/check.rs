//! The history of a run, and the invariants that each replica's log must satisfy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use thiserror::Error;
use tokio::time::Instant;

use super::plan::{Partition, RETENTION, Topic};

/// The records that a consumer read from each partition: the number of the record at each offset.
pub(super) type Logs = BTreeMap<Partition, BTreeMap<i64, usize>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Client {
    /// Idempotent by default.
    Java,
    /// Not idempotent by default, so its retries may duplicate and reorder records.
    Librdkafka,
}

impl Client {
    pub(super) const ALL: [Self; 2] = [Self::Java, Self::Librdkafka];
}

/// A record that was handed to a producer.
#[derive(Clone, Debug)]
pub(super) struct Sent {
    pub(super) client: Client,
    pub(super) partition: Partition,
    pub(super) at: Instant,
    /// When the send completed, and its offset (-1 if unknown) or error.
    pub(super) outcome: Option<(Instant, Result<i64, String>)>,
}

/// An operation that may remove acknowledged records from a partition.
#[derive(Clone, Copy, Debug)]
pub(super) enum EventKind {
    RecordsDeleted { below: i64 },
    Recreated { began: Instant },
    UncleanElection,
}

#[derive(Clone, Copy, Debug)]
struct Event {
    partition: Partition,
    kind: EventKind,
    completed: Instant,
}

#[derive(Clone, Debug, Default)]
pub(super) struct History {
    /// Indexed by the record's number.
    sent: Vec<Sent>,
    events: Vec<Event>,
}

#[derive(Clone, Debug, PartialEq, Error)]
#[error("{partition} on broker {broker}: record {number} {kind}")]
pub(super) struct Violation {
    broker: u32,
    partition: Partition,
    number: usize,
    kind: ViolationKind,
}

#[derive(Clone, Debug, PartialEq, Error)]
enum ViolationKind {
    #[error("was acknowledged at offset {0}, and is lost")]
    Lost(i64),
    #[error("is duplicated at offset {0}")]
    Duplicated(i64),
    #[error("is out of order at offset {0}")]
    Reordered(i64),
    #[error("at offset {0} belongs to another partition or to a deleted topic")]
    Foreign(i64),
    #[error("failed in the Java producer with {0}")]
    Failed(String),
}

impl Sent {
    /// Returns the time and offset of the acknowledgement.
    fn acknowledgement(&self) -> Option<(Instant, i64)> {
        let (at, offset) = self.outcome.as_ref()?;
        Some((*at, *offset.as_ref().ok()?))
    }
}

impl History {
    /// Adds a record, and returns its number.
    pub(super) fn push(&mut self, sent: Sent) -> usize {
        self.sent.push(sent);
        self.sent.len() - 1
    }

    pub(super) fn complete(&mut self, number: usize, outcome: Result<i64, String>) {
        self.sent[number].outcome = Some((Instant::now(), outcome));
    }

    /// Records an operation that has just completed.
    pub(super) fn record(&mut self, partition: Partition, kind: EventKind) {
        self.events.push(Event {
            partition,
            kind,
            completed: Instant::now(),
        });
    }

    /// Returns the offset after the acknowledged records that were sent to the current log.
    pub(super) fn acknowledged_end(&self, partition: Partition) -> i64 {
        let sent = self.sent.iter().filter(|sent| sent.partition == partition);
        sent.filter(|sent| !self.precedes_reset(sent))
            .filter_map(|sent| Some(sent.acknowledgement()?.1 + 1))
            .max()
            .unwrap_or(0)
    }

    /// Names a producer and a partition without an acknowledged record that was sent after `since`.
    pub(super) fn unacknowledged_since(&self, since: Instant) -> Option<String> {
        let recent = self.sent.iter().rev().take_while(|sent| sent.at >= since);
        let acknowledged: BTreeSet<_> = recent
            .filter(|sent| sent.acknowledgement().is_some())
            .map(|sent| (sent.client, sent.partition))
            .collect();
        let mut pairs = Partition::all().flat_map(|it| Client::ALL.map(|client| (client, it)));
        let (client, partition) = pairs.find(|pair| !acknowledged.contains(pair))?;
        Some(format!("{partition} acknowledges no {client:?} records"))
    }

    pub(super) fn counts(&self) -> Vec<(&'static str, usize)> {
        let acknowledged = self.sent.iter().filter_map(Sent::acknowledgement).count();
        let events = |is_counted: fn(&EventKind) -> bool| {
            let events = self.events.iter();
            events.filter(|event| is_counted(&event.kind)).count()
        };
        let trimmed = events(|kind| matches!(kind, EventKind::RecordsDeleted { .. }));
        let recreated = events(|kind| matches!(kind, EventKind::Recreated { .. }));
        let unclean = events(|kind| matches!(kind, EventKind::UncleanElection));
        let has_failed = |sent: &&Sent| matches!(sent.outcome, Some((_, Err(_))));
        vec![
            ("records sent", self.sent.len()),
            ("acknowledged", acknowledged),
            ("failed", self.sent.iter().filter(has_failed).count()),
            ("DeleteRecords", trimmed),
            ("partitions recreated", recreated),
            ("unclean elections", unclean),
        ]
    }

    pub(super) fn longest_send(&self) -> Duration {
        let took = |sent: &Sent| Some(sent.acknowledgement()?.0 - sent.at);
        self.sent.iter().filter_map(took).max().unwrap_or_default()
    }

    /// Returns the operations on a record's partition that completed after it was sent.
    fn events_after(&self, sent: &Sent) -> impl Iterator<Item = &Event> {
        let events = self.events.iter();
        events.filter(|event| event.partition == sent.partition && event.completed >= sent.at)
    }

    /// Whether the partition lost its producer state and offsets after the record was sent.
    fn precedes_reset(&self, sent: &Sent) -> bool {
        self.events_after(sent)
            .any(|event| !matches!(event.kind, EventKind::RecordsDeleted { .. }))
    }

    /// Whether an acknowledged record may be missing from a log that was read until `now`.
    fn may_be_missing(&self, sent: &Sent, (at, offset): (Instant, i64), now: Instant) -> bool {
        let is_expired = sent.partition.topic == Topic::Expiring && sent.at + RETENTION < now;
        is_expired
            || self.events_after(sent).any(|event| match event.kind {
                EventKind::RecordsDeleted { below } => offset < below,
                EventKind::Recreated { .. } => true,
                EventKind::UncleanElection => at <= event.completed,
            })
    }

    /// Whether every possible leader had the producer's state when a record was sent. A leader
    /// without it accepts any sequence number, so a later batch can overtake the record, which then
    /// fails. Apache Kafka does the same.
    fn follows_acknowledgement(&self, sent: &Sent) -> bool {
        let is_same_log = |other: &&Sent| {
            let mut events = self.events_after(other);
            (other.client, other.partition) == (sent.client, sent.partition)
                && !events.any(|event| event.completed < sent.at)
        };
        let earlier = self.sent.iter().filter(is_same_log);
        earlier
            .filter_map(Sent::acknowledgement)
            .any(|(at, _)| at < sent.at)
    }

    fn was_written_to_deleted_topic(&self, sent: &Sent) -> bool {
        let acknowledged_before = |time| sent.acknowledgement().is_some_and(|(at, _)| at < time);
        self.events_after(sent).any(
            |event| matches!(event.kind, EventKind::Recreated { began } if acknowledged_before(began)),
        )
    }
}

/// Checks the logs that a consumer has just read from `broker`. They must include the offsets of
/// all records that were acknowledged before `began`.
pub(super) fn violations(
    history: &History,
    broker: u32,
    logs: &Logs,
    began: Instant,
) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (&partition, log) in logs {
        let stored = check_stored(history, partition, log);
        let found = stored
            .into_iter()
            .chain(check_sent(history, partition, log, began));
        violations.extend(found.map(|(number, kind)| Violation {
            broker,
            partition,
            number,
            kind,
        }));
    }
    violations
}

/// Each stored record belongs to this log, and the Java producer's are unique and in order.
fn check_stored(
    history: &History,
    partition: Partition,
    log: &BTreeMap<i64, usize>,
) -> Vec<(usize, ViolationKind)> {
    let mut found = Vec::new();
    let mut seen = BTreeSet::new();
    for (&offset, &number) in log {
        let sent = history.sent.get(number).filter(|sent| {
            sent.partition == partition && !history.was_written_to_deleted_topic(sent)
        });
        let Some(sent) = sent else {
            found.push((number, ViolationKind::Foreign(offset)));
            continue;
        };
        if sent.client != Client::Java || history.precedes_reset(sent) {
            continue;
        }
        if !seen.insert(number) {
            found.push((number, ViolationKind::Duplicated(offset)));
        } else if seen.last() != Some(&number) {
            found.push((number, ViolationKind::Reordered(offset)));
        }
    }
    found
}

/// Each acknowledged record is at its offset, and no send of the Java producer has failed.
fn check_sent(
    history: &History,
    partition: Partition,
    log: &BTreeMap<i64, usize>,
    began: Instant,
) -> Vec<(usize, ViolationKind)> {
    let now = Instant::now();
    let is_stored = |number, offset| match offset {
        ..0 => log.values().any(|other| *other == number),
        _ => log.get(&offset) == Some(&number),
    };
    let check = |number, sent: &Sent| match sent.outcome.clone()? {
        (at, Ok(offset)) => {
            let is_required = at < began && !history.may_be_missing(sent, (at, offset), now);
            (is_required && !is_stored(number, offset)).then_some(ViolationKind::Lost(offset))
        }
        (_, Err(error)) => (sent.client == Client::Java
            && !history.precedes_reset(sent)
            && history.follows_acknowledgement(sent))
        .then_some(ViolationKind::Failed(error)),
    };
    let sent = history.sent.iter().enumerate();
    sent.filter(|(_, sent)| sent.partition == partition)
        .filter_map(|(number, sent)| Some((number, check(number, sent)?)))
        .collect()
}

#[cfg(test)]
mod tests;
