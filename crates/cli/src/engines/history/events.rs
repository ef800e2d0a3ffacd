//! Groups changes into events, such as the fencing of one broker.
//!
//! Changes of one kind form an event until a broker or the active controller changes state, another
//! kind of election begins, a partition changes a second time, or [`MAX_PAUSE_MS`] passes without a
//! change. Only an unfinished event keeps all of its partitions.
//!
//! | Row | Its nodes | Its partitions |
//! | --- | --- | --- |
//! | A cause | The broker that lost its role, or else the elected ones | The listed changes |
//! | `broker unfenced` | The broker that returned, unless it is new | Those that elected it |
//! | `unclean election` | The new leaders | Also those of a failover |
//! | `leaderless` | The last leader | Those that the preceding event left without one |
//! | `below min ISR` | The broker that left the ISR | Shown when the first falls below it |
//! | `min ISR restored` | The brokers that joined | Shown when the last reaches it |
//! | `controller change` | The new active controller | None |

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use klamm_plan::advice::is_internal_topic;

use super::cause::Cause;
use super::change::Change;
use super::filter::Filter;
use super::outages::millis_between;
use super::summary::ControllerChange;

const MAX_PAUSE_MS: i64 = 10_000;
const MAX_NAMES: usize = 3;

/// The offset and time of a record.
type Position = (i64, Timestamp);
/// What the changes of one event share: the kind, and for some kinds the broker.
type Key = (EventKind, Option<i32>);

#[derive(Debug, Default)]
pub(crate) struct Events {
    /// The latest events by offset, up to `--limit`.
    latest: BTreeMap<(i64, EventKind), Event>,
    pub(crate) omitted: usize,
}

#[derive(Debug)]
pub(crate) struct Event {
    /// The time of the first change, or of the last one for [`EventKind::MinIsrRestored`].
    pub(crate) time: Timestamp,
    pub(crate) kind: EventKind,
    /// The brokers that the event is about, or the new active controller.
    pub(crate) nodes: BTreeSet<i32>,
    pub(crate) partitions: usize,
    /// The partitions if they are few, and otherwise the first topics, application topics first.
    pub(crate) names: Vec<String>,
    /// The number of topics that `names` leaves out.
    pub(crate) other_topics: usize,
}

/// Causes sort before their effects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EventKind {
    ControllerChange { gap_ms: Option<i64> },
    Change(Cause),
    Leaderless,
    BelowMinIsr,
    MinIsrRestored,
}

/// Builds [`Events`].
pub(super) struct Grouper<'a> {
    filter: &'a Filter,
    open: BTreeMap<Key, OpenEvent>,
    events: Events,
}

struct OpenEvent {
    first: Position,
    last: Position,
    brokers: BTreeSet<i32>,
    /// Partition indexes by topic.
    partitions: BTreeMap<String, BTreeSet<i32>>,
}

impl Events {
    /// In log order.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &Event> {
        self.latest.values()
    }
}

impl EventKind {
    /// Whether each broker has an event of its own. One election can concern many brokers.
    fn is_per_broker(self) -> bool {
        match self {
            Self::Change(cause) => cause.is_broker_outage() || cause.is_isr_only(),
            Self::Leaderless | Self::BelowMinIsr => true,
            Self::ControllerChange { .. } | Self::MinIsrRestored => false,
        }
    }

    fn is_election(self) -> bool {
        matches!(self, Self::Change(cause) if !cause.is_isr_only())
    }
}

impl<'a> Grouper<'a> {
    pub(super) fn new(filter: &'a Filter) -> Self {
        Self {
            filter,
            open: BTreeMap::new(),
            events: Events::default(),
        }
    }

    pub(super) fn add_change(&mut self, change: &Change) {
        let position = (change.offset, change.time);
        let kind = EventKind::Change(change.cause);
        if !self.filter.shows(change) {
            // The loss of a broker is an event even if the broker was only a follower.
            if change.cause.is_broker_outage() && self.filter.matches_change(change, true) {
                self.add(kind, change.broker(), position, None);
            }
            return;
        }

        let partition = Some((change.topic.as_str(), change.partition));
        self.add(kind, change.broker(), position, partition);
        if change.unclean && change.cause != Cause::UncleanElection {
            let kind = EventKind::Change(Cause::UncleanElection);
            self.add(kind, change.leader, position, partition);
        }
        if change.is_leaderless() && change.is_leader_change() {
            self.add(EventKind::Leaderless, change.broker(), position, partition);
        }
    }

    /// Adds the start or end of a partition's time below the min ISR. `broker` has left or joined
    /// the ISR.
    pub(super) fn add_min_isr(
        &mut self,
        kind: EventKind,
        broker: Option<i32>,
        position: Position,
        partition: (&str, i32),
    ) {
        if self.shows_context(position.1) {
            self.add(kind, broker, position, Some(partition));
        }
    }

    /// Adds the return of a broker, which is an event even if no partition elects it.
    pub(super) fn add_return(&mut self, broker: i32, position: Position) {
        let (filter, cause) = (self.filter, Cause::BrokerUnfenced);
        if filter.matches_time(position.1)
            && filter.matches_leader(Some(broker))
            && filter.matches_cause(cause)
        {
            self.add(EventKind::Change(cause), Some(broker), position, None);
        }
    }

    pub(super) fn add_controller_change(&mut self, change: &ControllerChange) {
        self.close_all();
        if self.shows_context(change.time) {
            let gap_ms = change.gap_ms;
            let kind = EventKind::ControllerChange { gap_ms };
            let position = (change.offset, change.time);
            self.add(kind, Some(change.controller), position, None);
        }
    }

    pub(super) fn close_all(&mut self) {
        self.close_if(|_, _| true);
    }

    pub(super) fn finish(mut self) -> Events {
        self.close_all();
        self.events
    }

    /// Whether to list an event that is no leader or ISR change, and so has no cause to select.
    fn shows_context(&self, time: Timestamp) -> bool {
        let filter = self.filter;
        filter.matches_time(time) && !filter.selects_brokers() && !filter.selects_causes()
    }

    fn add(
        &mut self,
        kind: EventKind,
        broker: Option<i32>,
        position: Position,
        partition: Option<(&str, i32)>,
    ) {
        let key = (kind, broker.filter(|_| kind.is_per_broker()));
        let time = position.1;
        let continues = self.open.get(&key).is_some_and(|event| {
            let is_repeated = partition.is_some_and(|partition| event.contains(partition));
            !is_repeated && millis_between(event.last.1, time) <= MAX_PAUSE_MS
        });
        if !continues {
            // One operation can mix elections, such as clean and unclean ones, at the same time.
            self.close_if(|other, event| {
                *other == key || kind.is_election() && other.0.is_election() && event.last.1 < time
            });
        }

        let event = self.open.entry(key).or_insert_with(|| OpenEvent {
            first: position,
            last: position,
            brokers: BTreeSet::new(),
            partitions: BTreeMap::new(),
        });
        event.last = position;
        event.brokers.extend(broker);
        if let Some((topic, index)) = partition {
            let indexes = event.partitions.entry(topic.to_owned()).or_default();
            indexes.insert(index);
        }
    }

    fn close_if(&mut self, is_finished: impl Fn(&Key, &OpenEvent) -> bool) {
        let events = &mut self.events;
        self.open.retain(|key, event| {
            if !is_finished(key, event) {
                return true;
            }
            let (offset, event) = event.summarize(key.0);
            events.latest.insert((offset, event.kind), event);
            false
        });

        while events.latest.len() > self.filter.limit.get() {
            events.latest.pop_first();
            events.omitted += 1;
        }
    }
}

impl OpenEvent {
    fn contains(&self, (topic, index): (&str, i32)) -> bool {
        let indexes = self.partitions.get(topic);
        indexes.is_some_and(|indexes| indexes.contains(&index))
    }

    /// Returns the event's offset, and the event.
    fn summarize(&self, kind: EventKind) -> (i64, Event) {
        // An outage lasts until its last partition has recovered.
        let (offset, time) = match kind {
            EventKind::MinIsrRestored => self.last,
            _ => self.first,
        };

        let mut topics = Vec::from_iter(self.partitions.keys());
        topics.sort_by_key(|topic| is_internal_topic(topic));
        let partitions = self.partitions.values().map(BTreeSet::len).sum();
        let names = if partitions <= MAX_NAMES {
            let names = topics.iter().flat_map(|&topic| {
                let indexes = self.partitions[topic].iter();
                indexes.map(move |index| format!("{topic}-{index}"))
            });
            names.collect()
        } else {
            topics.iter().copied().take(MAX_NAMES).cloned().collect()
        };

        let event = Event {
            time,
            kind,
            nodes: self.brokers.clone(),
            partitions,
            names,
            other_topics: topics.len().saturating_sub(MAX_NAMES),
        };
        (offset, event)
    }
}
