//! The recent history of nodes and leaders, which the page draws.

use std::collections::{BTreeMap, VecDeque};

use serde::Serialize;

const MAX_EVENTS: usize = 200;
/// How many changes are kept for one node or partition.
const MAX_CHANGES: usize = 32;

/// All times are milliseconds since the control port began to serve.
#[derive(Debug, Default, Serialize)]
pub(super) struct Timeline {
    pub(super) now_ms: u64,
    events: VecDeque<Event>,
    /// Each node's status.
    pub(super) nodes: BTreeMap<i32, Lane<&'static str>>,
    /// Each partition's leader, by topic.
    pub(super) topics: BTreeMap<String, Vec<Lane<Option<i32>>>>,
}

#[derive(Debug, Serialize)]
struct Event {
    at_ms: u64,
    text: String,
    /// Whether a client requested this, rather than the cluster reacting.
    is_request: bool,
}

/// The latest values of one node or partition, each with the time at which it began.
#[derive(Debug, Default, Serialize)]
pub(super) struct Lane<T>(VecDeque<(u64, T)>);

impl Timeline {
    pub(super) fn add_event(&mut self, text: String, is_request: bool) {
        let event = Event {
            at_ms: self.now_ms,
            text,
            is_request,
        };
        push_bounded(&mut self.events, event, MAX_EVENTS);
    }
}

impl<T: PartialEq> Lane<T> {
    pub(super) fn set(&mut self, at_ms: u64, value: T) {
        if self.0.back().is_none_or(|(_, last)| *last != value) {
            push_bounded(&mut self.0, (at_ms, value), MAX_CHANGES);
        }
    }
}

fn push_bounded<T>(queue: &mut VecDeque<T>, value: T, limit: usize) {
    if queue.len() == limit {
        queue.pop_front();
    }
    queue.push_back(value);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_timeline_drops_the_oldest_state_changes_at_its_size_limit() {
        let mut lane = Lane::default();
        for at_ms in 0..1000 {
            lane.set(at_ms, at_ms / 10);
        }
        assert_eq!(lane.0.len(), MAX_CHANGES);
        assert_eq!(lane.0.back(), Some(&(990, 99)));
    }
}
