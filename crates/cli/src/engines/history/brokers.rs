//! Tracks when each broker was fenced, and when it returned.

use std::collections::{BTreeMap, VecDeque};

use jiff::Timestamp;
use klamm_metadata::Cluster;
use klamm_protocol::BrokerId;

use super::cause::{BrokerEvent, Cause};
use super::filter::Filter;

/// A period in which a broker was fenced, within the time range.
#[derive(Debug)]
pub(crate) struct BrokerOutage {
    pub(crate) broker: i32,
    pub(crate) cause: Cause,
    pub(crate) start_time: Timestamp,
    pub(crate) end_time: Timestamp,
}

#[derive(Clone, Copy)]
enum State {
    Unfenced,
    Fenced { cause: Cause, since: Timestamp },
}

pub(super) struct BrokerTracker<'a> {
    filter: &'a Filter,
    /// Lacks a new broker until it is first unfenced, which is no return.
    states: BTreeMap<i32, State>,
    /// The latest finished outages, up to `--limit`.
    outages: VecDeque<BrokerOutage>,
}

impl<'a> BrokerTracker<'a> {
    pub(super) fn new(filter: &'a Filter) -> Self {
        Self {
            filter,
            states: BTreeMap::new(),
            outages: VecDeque::new(),
        }
    }

    /// Notes the registrations before the first record, which was written at `time`.
    pub(super) fn start(&mut self, cluster: &Cluster, time: Timestamp) {
        for broker in cluster.brokers() {
            let event = BrokerEvent {
                broker: broker.id.0,
                cause: Cause::BrokerFenced,
            };
            self.states.insert(event.broker, State::Unfenced);
            self.update(cluster, event, time);
        }
    }

    /// Notes a broker's record, which `cluster` includes. Returns whether the broker has returned.
    pub(super) fn update(
        &mut self,
        cluster: &Cluster,
        event: BrokerEvent,
        time: Timestamp,
    ) -> bool {
        let id = event.broker;
        let Some(broker) = cluster.broker(BrokerId(id)) else {
            let state = self.states.remove(&id);
            self.close(id, state, time);
            return false;
        };

        if !broker.fenced {
            let state = self.states.insert(id, State::Unfenced);
            self.close(id, state, time);
            return matches!(state, Some(State::Fenced { .. }));
        }

        if let Some(state @ State::Unfenced) = self.states.get_mut(&id) {
            let cause = match broker.in_controlled_shutdown {
                true => Cause::ControlledShutdown,
                false => event.cause,
            };
            *state = State::Fenced { cause, since: time };
        }
        false
    }

    /// Ends the remaining outages at `end`, the end of the time range.
    pub(super) fn finish(mut self, end: Timestamp) -> Vec<BrokerOutage> {
        for (id, state) in std::mem::take(&mut self.states) {
            self.close(id, Some(state), end);
        }
        self.outages.into()
    }

    fn close(&mut self, broker: i32, state: Option<State>, end: Timestamp) {
        let Some(State::Fenced { cause, since }) = state else {
            return;
        };
        let start_time = since.max(self.filter.since.unwrap_or(Timestamp::MIN));
        let end_time = end.min(self.filter.until.unwrap_or(Timestamp::MAX));
        if end_time < start_time || !self.filter.matches_leader(Some(broker)) {
            return;
        }

        if self.outages.len() == self.filter.limit.get() {
            self.outages.pop_front();
        }
        self.outages.push_back(BrokerOutage {
            broker,
            cause,
            start_time,
            end_time,
        });
    }
}
