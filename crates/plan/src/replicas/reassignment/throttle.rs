//! Lowers the throttle of a broker while its copies delay producers.
//!
//! `sample` chooses written partitions on each sender and receiver, and `delay` turns the probes of
//! each into the time that its producers wait. A sender takes the highest delay among its own and
//! its receivers' partitions. From that and its `speed`, `rate` decides the next value on the
//! `ladder`.
//!
//! A leader throttles every listed follower outside the ISR, and not only the new ones. So a sender
//! keeps its ceiling while an existing replica depends on its rate.

mod delay;
pub(super) mod ladder;
mod rate;
mod sample;
mod speed;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_protocol::BrokerId;

pub use self::delay::{CommitProbe, ProbeKind};
use self::rate::{Conditions, MAX_UNKNOWN_TIME, Rate};
use self::sample::Sample;
use self::speed::Speedometer;
use super::schedule::RunningCopy;
use crate::TemporaryConfig::LeaderRate;
use crate::{
    ConfigUpdates, ConfigValues, PartitionId, ReassignmentJournal, ReassignmentSchedule, View,
};

/// An older view cannot rule out that a replica has left the ISR.
const MAX_VIEW_AGE: Duration = Duration::from_secs(120);
/// How long the first measurement may take before the run reports that it has none.
const FIRST_MEASUREMENT_TIME: Duration = Duration::from_secs(5);

/// The leader rates of a paced run. Its times are those of the [`ReassignmentSchedule`].
#[derive(Clone, Debug)]
pub struct AdaptiveThrottle {
    ceiling: u64,
    senders: BTreeMap<BrokerId, Sender>,
    copies: BTreeMap<PartitionId, RunningCopy>,
    sample: Sample,
    /// The time of the latest view.
    observed_at: Option<Duration>,
    /// Since when there have been writes to measure, but no measurement.
    unmeasured_since: Option<Duration>,
    has_measured: bool,
}

/// A broker that sends its copies below the throttle.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Slowdown {
    /// The broker.
    pub broker: BrokerId,
    /// Its rate, in bytes per second.
    pub rate: u64,
    /// The partition whose producers were last delayed.
    pub delayed: PartitionId,
    /// The time that the broker's remaining copies take at this rate, if they gain on the writes.
    pub time_left: Option<Duration>,
}

#[derive(Clone, Debug)]
struct Sender {
    rate: Rate,
    /// Whether the run has set the broker's rate, and so may change it.
    is_owned: bool,
    /// The rate that the broker has, unless a change has failed.
    applied: Option<u64>,
    /// The brokers that have received its latest copies.
    receivers: BTreeSet<BrokerId>,
    speedometer: Speedometer,
    /// All but the delay, as of the latest view.
    conditions: Conditions,
    delayed: Option<PartitionId>,
}

impl AdaptiveThrottle {
    /// Creates the state of a run whose brokers send at most `ceiling` bytes per second.
    pub fn new(ceiling: u64) -> Self {
        Self {
            ceiling,
            senders: BTreeMap::new(),
            copies: BTreeMap::new(),
            sample: Sample::default(),
            observed_at: None,
            unmeasured_since: None,
            has_measured: false,
        }
    }

    /// Adopts the latest view of `schedule`, with the copies that are about to be requested.
    /// `lists` has those [lists](ReassignmentSchedule::lists_of_lagging_replicas) that are known.
    pub fn observe(&mut self, view: &View, schedule: &ReassignmentSchedule, lists: &ConfigUpdates) {
        let now = schedule.observed_at();
        let previous = self.observed_at.replace(now);
        let copies = schedule.running_copies(view);

        for copy in copies.values() {
            self.senders
                .entry(copy.sender)
                .or_insert_with(|| Sender::new(self.ceiling, now));
        }

        let mut watched = BTreeSet::new();
        let urgent = schedule.urgent_senders(view, lists);
        for (&id, sender) in &mut self.senders {
            let before = self.copies.iter().filter(|(_, copy)| copy.sender == id);
            sender
                .speedometer
                .record(previous.unwrap_or(now)..now, before, &copies);
            sender.adopt(copies.values().filter(|copy| copy.sender == id).collect());
            sender.conditions.needs_ceiling = urgent.contains(&id);

            if sender.conditions.is_sending || sender.rate.value() < self.ceiling {
                watched.insert(id);
                watched.extend(&sender.receivers);
            }
        }
        self.copies = copies;

        if schedule.has_complete_view() && !watched.is_empty() {
            self.sample.measure_growth(view, now);
        }
        self.sample.choose(view, &watched, &schedule.underway());
    }

    /// Takes over the rates in `journal`, after a round has applied these `updates`.
    pub fn adopt_rates(&mut self, journal: &ReassignmentJournal, updates: &ConfigUpdates) {
        let recorded: BTreeSet<_> = journal.configs().collect();
        for (id, sender) in &mut self.senders {
            let config = LeaderRate(id.0);
            sender.is_owned = recorded.contains(&config);
            if !sender.is_owned {
                sender.disown(self.ceiling, self.observed_at.unwrap_or_default());
            } else if updates.contains_key(&config) {
                sender.applied = Some(self.ceiling);
            }
        }
    }

    /// Replaces the rates that this run has lowered with the ceiling, so that a round neither
    /// overwrites them nor takes them for another tool's reset.
    pub fn conceal_rates(&self, current: &mut ConfigValues) {
        for (id, _) in self.senders.iter().filter(|(_, sender)| sender.is_owned) {
            if let Some(value) = current.get_mut(&LeaderRate(id.0))
                && value.parse().is_ok_and(|rate| self.may_replace(rate))
            {
                *value = self.ceiling.to_string();
            }
        }
    }

    /// Whether a broker's rate is one that this run sets. Any other belongs to an operator.
    pub fn may_replace(&self, rate: u64) -> bool {
        ladder::contains(self.ceiling, rate)
    }

    /// Returns the partitions to probe on each leader.
    pub fn probes(&self) -> BTreeMap<BrokerId, BTreeMap<PartitionId, ProbeKind>> {
        let mut probes: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        for (id, member) in &self.sample.members {
            if member.may_probe {
                let kinds = probes.entry(member.leader).or_default();
                kinds.insert(id.clone(), member.meter.kind);
            }
        }
        probes
    }

    /// Records a probe of a partition on `leader`, or its failure.
    pub fn record_probe(&mut self, leader: BrokerId, id: &PartitionId, probe: Option<CommitProbe>) {
        let member = self.sample.members.get_mut(id);
        let Some(member) = member.filter(|member| member.leader == leader) else {
            return;
        };
        match probe {
            Some(probe) => member.meter.record(probe),
            None => member.meter.record_failure(),
        }
    }

    /// Decides the rates, and returns those that the brokers do not have yet.
    pub fn next_changes(&mut self, now: Duration) -> BTreeMap<BrokerId, u64> {
        let is_outdated = self.observed_at.is_none_or(|at| now > at + MAX_VIEW_AGE);
        self.note_measurements(now);

        let mut changes = BTreeMap::new();
        for (&id, sender) in &mut self.senders {
            if !sender.is_owned {
                continue;
            }

            let brokers = sender.receivers.iter().copied().chain([id]);
            let delays = brokers.flat_map(|broker| self.sample.delays(broker, now));
            sender.update(now, &delays.collect(), is_outdated);
            if sender.applied != Some(sender.rate.value()) {
                changes.insert(id, sender.rate.value());
            }
        }
        changes
    }

    /// Records the `rate` that a broker has accepted, or `None` if the result is unknown.
    pub fn record_change(&mut self, broker: BrokerId, rate: Option<u64>) {
        if let Some(sender) = self.senders.get_mut(&broker) {
            sender.applied = rate;
        }
    }

    /// Records that a broker no longer has a rate of this run.
    pub fn record_foreign_rate(&mut self, broker: BrokerId, now: Duration) {
        if let Some(sender) = self.senders.get_mut(&broker) {
            sender.disown(self.ceiling, now);
        }
    }

    /// Returns the rates that are below the ceiling.
    pub fn lowered_rates(&self) -> BTreeMap<BrokerId, u64> {
        let senders = self.senders.iter();
        let rates =
            senders.map(|(&id, sender)| (id, sender.applied.unwrap_or(sender.rate.value())));
        rates.filter(|&(_, rate)| rate < self.ceiling).collect()
    }

    /// Returns the brokers that may not have the ceiling.
    pub fn changed_brokers(&self) -> BTreeSet<BrokerId> {
        let senders = self.senders.iter();
        let changed = senders.filter(|(_, sender)| sender.applied != Some(self.ceiling));
        changed.map(|(&id, _)| id).collect()
    }

    /// Describes the lowered rates of the brokers that have copies left.
    pub fn slowdowns(&self, view: &View, schedule: &ReassignmentSchedule) -> Vec<Slowdown> {
        let rates = self.lowered_rates();
        if rates.is_empty() {
            return Vec::new();
        }

        let unsent = schedule.unsent_bytes(view);
        let slowdowns = rates.into_iter().filter_map(|(broker, rate)| {
            let sender = &self.senders[&broker];
            let gain = rate.saturating_sub(sender.conditions.traffic);
            let seconds = unsent.get(&broker)?.checked_div(gain);
            Some(Slowdown {
                broker,
                rate,
                delayed: sender.delayed.clone()?,
                time_left: seconds.map(Duration::from_secs),
            })
        });
        slowdowns.collect()
    }

    /// Whether producers may be writing, but no delay has been measured for a while, so that the
    /// brokers keep the ceiling.
    pub fn lacks_measurements(&self, now: Duration) -> bool {
        let patience = if self.has_measured {
            MAX_UNKNOWN_TIME
        } else {
            FIRST_MEASUREMENT_TIME
        };
        let is_overdue = |since| now >= since + patience;
        self.unmeasured_since.is_some_and(is_overdue)
            && self.senders.values().any(|sender| sender.is_owned)
    }

    fn note_measurements(&mut self, now: Duration) {
        let mut members = self.sample.members.values();
        let has_written_copy = self.copies.values().any(|copy| copy.traffic > 0);
        let has_writes = members.len() > 0 || has_written_copy || self.sample.has_blind_spot;
        let is_measured = members.any(|member| member.meter.delay(now).is_some());

        let since = self.unmeasured_since.unwrap_or(now);
        self.unmeasured_since = (has_writes && !is_measured).then_some(since);
        self.has_measured |= is_measured;
    }
}

impl Sender {
    fn new(ceiling: u64, now: Duration) -> Self {
        Self {
            rate: Rate::new(ceiling, now),
            is_owned: false,
            applied: Some(ceiling),
            receivers: BTreeSet::new(),
            speedometer: Speedometer::default(),
            conditions: Conditions::default(),
            delayed: None,
        }
    }

    fn disown(&mut self, ceiling: u64, now: Duration) {
        self.rate = Rate::new(ceiling, now);
        self.is_owned = false;
        self.applied = Some(ceiling);
    }

    fn adopt(&mut self, copies: Vec<&RunningCopy>) {
        if !copies.is_empty() {
            let receivers = copies.iter().flat_map(|copy| &copy.receivers);
            self.receivers = receivers.copied().collect();
        }

        let has_sizes = copies.iter().all(|copy| copy.remaining.is_some());
        let traffic = copies.iter().map(|copy| copy.traffic);
        self.conditions = Conditions {
            speed: has_sizes.then(|| self.speedometer.speed()),
            traffic: traffic.fold(0, u64::saturating_add),
            is_sending: copies.iter().any(|copy| !copy.is_stuck),
            ..Conditions::default()
        };
    }

    fn update(
        &mut self,
        now: Duration,
        delays: &BTreeMap<&PartitionId, Option<Duration>>,
        is_view_outdated: bool,
    ) {
        let worst = delays.iter().max_by_key(|&(_, delay)| delay);
        let mut conditions = self.conditions;
        conditions.needs_ceiling |= is_view_outdated;
        // Without a written partition, there is no producer to delay.
        conditions.delay = worst.map_or(Some(Duration::ZERO), |(_, &delay)| delay);

        // The others cannot show that the delayed partition has recovered.
        let delayed = self.delayed.as_ref().and_then(|id| delays.get(id));
        if delayed == Some(&None) {
            conditions.delay = conditions.delay.filter(|&delay| self.rate.is_late(delay));
        }

        self.rate.update(now, conditions);
        if let Some((&id, &Some(delay))) = worst
            && self.rate.is_late(delay)
        {
            self.delayed = Some(id.clone());
        }
    }
}
