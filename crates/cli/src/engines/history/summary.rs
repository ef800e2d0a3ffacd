//! Totals over the selected partitions and time range.
//!
//! `--broker`, `--cause` and `--limit` do not apply: a narrow listing must not hide an outage.
//! `--limit` only shortens the lists of single outages.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use jiff::Timestamp;
use klamm_metadata::{Configs, Partition, Topic};
use serde::Serialize;

use super::cause::Cause;
use super::change::Change;
use super::filter::Filter;
use super::min_isr::MinIsr;
use super::outages::{Observation, OutageTracker, Outages, applications_first};

const MAX_CONTROLLER_CHANGES: usize = 100;

#[derive(Debug, Serialize)]
pub(crate) struct Summary {
    pub(crate) unclean_elections: usize,
    pub(crate) unclean_election_topics: Vec<String>,
    pub(crate) leaderless: Outages,
    /// Covers the topics whose min ISR is known. `None` if only other topics can have been below.
    pub(crate) below_min_isr: Option<Outages>,
    /// The topics that had an incomplete ISR while the log did not have their min ISR.
    pub(crate) unknown_min_isr_topics: Vec<String>,
    /// The time in which those topics had at most one replica in sync.
    pub(crate) single_replica: Outages,
    /// The brokers that lost a role without a controlled shutdown. The log does not show how much
    /// earlier they failed.
    pub(crate) failed_brokers: BTreeSet<i32>,
    pub(crate) controller_changes: ControllerChanges,
    /// The broker with the most departures comes first.
    pub(crate) isr_departures: Vec<IsrDepartures>,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct ControllerChanges {
    pub(crate) count: usize,
    /// In log order.
    pub(crate) latest: VecDeque<ControllerChange>,
}

/// An election of the active controller, other than the cluster's first.
#[derive(Debug, Serialize)]
pub(crate) struct ControllerChange {
    pub(crate) time: Timestamp,
    pub(crate) offset: i64,
    pub(crate) controller: i32,
    pub(crate) epoch: i32,
    /// The time since the preceding record, if that was read.
    pub(crate) gap_ms: Option<i64>,
}

/// How often a broker left the ISR of a partition, other than by a reassignment.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct IsrDepartures {
    pub(crate) broker: i32,
    pub(crate) count: usize,
    /// The departures while the broker was active, which indicate a slow follower.
    pub(crate) shrinks: usize,
}

/// Builds a [`Summary`].
pub(super) struct Summarizer<'a> {
    filter: &'a Filter,
    unclean_elections: usize,
    unclean_election_topics: BTreeSet<String>,
    leaderless: OutageTracker<'a>,
    below_min_isr: OutageTracker<'a>,
    unknown_min_isr: OutageTracker<'a>,
    single_replica: OutageTracker<'a>,
    failed_brokers: BTreeSet<i32>,
    controller_changes: ControllerChanges,
    departures: BTreeMap<i32, IsrDepartures>,
}

impl<'a> Summarizer<'a> {
    pub(super) fn new(filter: &'a Filter) -> Self {
        Self {
            filter,
            unclean_elections: 0,
            unclean_election_topics: BTreeSet::new(),
            leaderless: OutageTracker::new(filter),
            below_min_isr: OutageTracker::new(filter),
            unknown_min_isr: OutageTracker::new(filter),
            single_replica: OutageTracker::new(filter),
            failed_brokers: BTreeSet::new(),
            controller_changes: ControllerChanges::default(),
            departures: BTreeMap::new(),
        }
    }

    /// Notes the state of a selected partition before the first record, which has this `time`.
    pub(super) fn start(
        &mut self,
        configs: &Configs,
        topic: &Topic,
        index: i32,
        state: &Partition,
        time: Timestamp,
    ) {
        let observation = Observation::new(topic, index, state, time);
        let is_leaderless = state.leader().known().is_none();
        self.leaderless.set(observation, is_leaderless);
        self.set_min_isr(observation, MinIsr::of(configs, topic.name(), state));
    }

    /// Counts a change of a selected partition. Changes must be added in log order.
    pub(super) fn add(&mut self, change: &Change) {
        let observation = Observation::after(change);
        self.leaderless.set(observation, change.is_leaderless());
        if change.cause == Cause::Deleted {
            self.set_min_isr(observation, MinIsr::Met);
        }
        if !self.filter.matches_time(change.time) {
            return;
        }

        if change.unclean {
            self.unclean_elections += 1;
            self.unclean_election_topics.insert(change.topic.clone());
        }
        if change.cause.is_broker_outage() && change.cause != Cause::ControlledShutdown {
            self.failed_brokers.extend(change.broker());
        }
        if change.cause != Cause::Reassignment {
            for &broker in &change.isr_removed {
                let departures = self.departures.entry(broker).or_default();
                departures.broker = broker;
                departures.count += 1;
                departures.shrinks += usize::from(change.cause == Cause::IsrShrink);
            }
        }
    }

    /// Returns whether the partition's time below the min ISR starts or ends.
    pub(super) fn set_min_isr(&mut self, observation: Observation<'_>, status: MinIsr) -> bool {
        let is_unknown = matches!(status, MinIsr::Unknown { .. });
        let is_single = status == MinIsr::Unknown { is_single: true };

        self.unknown_min_isr.set(observation, is_unknown);
        self.single_replica.set(observation, is_single);
        self.below_min_isr.set(observation, status == MinIsr::Below)
    }

    pub(super) fn add_controller_change(&mut self, change: ControllerChange) {
        if !self.filter.matches_time(change.time) {
            return;
        }
        let changes = &mut self.controller_changes;
        changes.count += 1;
        if changes.latest.len() == MAX_CONTROLLER_CHANGES {
            changes.latest.pop_front();
        }
        changes.latest.push_back(change);
    }

    /// `end` is the end of the time range.
    pub(super) fn finish(self, end: Timestamp) -> Summary {
        let below_min_isr = self.below_min_isr.finish(end);
        let unknown_min_isr_topics = self.unknown_min_isr.finish(end).topics;
        let is_known = below_min_isr.periods > 0 || unknown_min_isr_topics.is_empty();

        let mut isr_departures = Vec::from_iter(self.departures.into_values());
        isr_departures.sort_by_key(|departures| Reverse(departures.count));
        Summary {
            unclean_elections: self.unclean_elections,
            unclean_election_topics: applications_first(self.unclean_election_topics),
            leaderless: self.leaderless.finish(end),
            below_min_isr: is_known.then_some(below_min_isr),
            unknown_min_isr_topics,
            single_replica: self.single_replica.finish(end),
            failed_brokers: self.failed_brokers,
            controller_changes: self.controller_changes,
            isr_departures,
        }
    }
}
