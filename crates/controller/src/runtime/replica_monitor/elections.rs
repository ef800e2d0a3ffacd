//! Runs the automatic unclean and last-known-leader elections that wait for a comparison of logs.
//!
//! Handlers defer such an election if the controller can read two of the replicas, and the
//! partition stays leaderless. This module finds those partitions again, so that it needs no state
//! from the handlers or from a previous controller. It changes which replica Kafka's rule elects,
//! but never whether it elects one.
//!
//! Only a bounded number of elections are pending at a time. The others queue in the metadata, and
//! their waits run meanwhile, so that a missing broker delays all of them only once.

mod comparison;
mod election;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_metadata::{Partition, Place, Topics};
use klamm_protocol::{BrokerId, LeaderEpoch};

use super::brokers::ProbedBrokers;
use super::{LogComparison, ProbedReplica};
use crate::{Decision, Now, View};
pub(super) use comparison::Comparison;
use election::{Election, Wait};

/// The most elections that are pending at a time, and the most partitions that one step scans.
pub(super) const MAX_PENDING: usize = 10_000;
/// The most logs that one probe reads.
pub(super) const MAX_LOGS_PER_PROBE: usize = 2_000;

/// How long elections wait for missing replicas.
#[derive(Clone, Copy, Debug)]
pub(super) struct WaitPolicy {
    /// `klamm.unclean.recovery.timeout.ms`.
    pub(super) timeout: Duration,
    /// Whether topics with unclean elections enabled wait too.
    pub(super) includes_unclean: bool,
}

#[derive(Debug)]
pub(super) struct DeferredElections {
    policy: WaitPolicy,
    activated_at: Now,
    /// The partitions that were leaderless at the activation, sorted, with their leader epochs.
    inherited: Vec<(Place, LeaderEpoch)>,
    /// Whether a scan of the leaderless partitions must start once the current one has finished.
    is_scan_due: bool,
    /// The last partition of the unfinished scan.
    cursor: Option<Place>,
    /// Since when a scan has been due or running, without a pause.
    scanning_since: Option<Now>,
    /// Whether those scans have found more elections than can be pending.
    has_overflowed: bool,
    pending: BTreeMap<Place, Comparison>,
    /// The brokers that elections have waited for, since the last time that none was waiting.
    awaited: BTreeSet<BrokerId>,
}

/// What one step has decided, and what it needs to read next.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) elections: Decision<Vec<LogComparison>>,
    pub(super) queries: BTreeMap<BrokerId, Vec<ProbedReplica>>,
    /// The brokers that elections have begun to wait for.
    pub(super) awaited: Vec<BrokerId>,
}

impl DeferredElections {
    /// Creates the elections of a controller that became active `now`, with these `topics`.
    pub(super) fn new(policy: WaitPolicy, topics: &Topics, now: Now) -> Self {
        let leaderless = topics.leaderless();
        let inherited = leaderless.map(|(place, partition)| (place, partition.leader_epoch()));
        let inherited = Vec::from_iter(inherited);
        debug_assert!(inherited.is_sorted());
        Self {
            policy,
            activated_at: now,
            inherited,
            is_scan_due: false,
            cursor: None,
            scanning_since: None,
            has_overflowed: false,
            pending: BTreeMap::new(),
            awaited: BTreeSet::new(),
        }
    }

    /// The number of waiting elections, up to [`MAX_PENDING`].
    pub(super) fn len(&self) -> usize {
        match self.has_overflowed {
            true => MAX_PENDING,
            false => self.pending.len(),
        }
    }

    /// Schedules a search for the elections that handlers have deferred.
    pub(super) fn scan(&mut self, now: Now) {
        self.is_scan_due = true;
        self.scanning_since.get_or_insert(now);
    }

    /// The comparison of a partition whose election is pending.
    pub(super) fn comparison(&mut self, place: Place) -> Option<&mut Comparison> {
        self.pending.get_mut(&place)
    }

    /// Runs the elections that need not wait any longer.
    pub(super) fn step(&mut self, view: &View<'_>, brokers: &ProbedBrokers, now: Now) -> Step {
        if view.image().topics().leaderless_count() == 0 {
            self.inherited = Vec::new();
        }
        self.continue_scan(view, brokers, now);
        let is_full = self.pending.len() == MAX_PENDING;
        self.has_overflowed |= is_full;
        let (mut elections, mut awaited) = (Decision::answer(Vec::new()), Vec::new());
        self.pending.retain(|place, comparison| {
            let Some(election) = Election::find(view, brokers, *place) else {
                // An election that an early fencing interrupts keeps its first choice.
                let is_interrupted =
                    |it: &Partition| it.leader() == BrokerId::NONE && view.awaits(it);
                let partition = view.image().topics().partition(*place);
                return !is_full && partition.is_some_and(is_interrupted);
            };
            comparison.update(&election);
            match election.wait(comparison, self.policy, now) {
                None => {
                    election.run(comparison, &mut elections, now);
                    false
                }
                Some(Wait::Broker(id)) => {
                    awaited.extend(self.awaited.insert(id).then_some(id));
                    // It returns to the queue, where it cannot delay elections that are ready.
                    self.is_scan_due |= is_full;
                    !is_full
                }
                Some(Wait::Reading) => true,
            }
        });
        if self.cursor.is_none() && !self.is_scan_due {
            (self.scanning_since, self.has_overflowed) = (None, false);
        }
        if self.len() == 0 {
            self.awaited.clear();
        }
        Step {
            elections,
            queries: self.queries(view, brokers, now),
            awaited,
        }
    }

    fn continue_scan(&mut self, view: &View<'_>, brokers: &ProbedBrokers, now: Now) {
        if self.cursor.is_none() && !std::mem::take(&mut self.is_scan_due) {
            return;
        }
        let scanning_since = self.scanning_since.unwrap_or(now);
        let mut last = self.cursor.take();
        let leaderless = view.image().topics().leaderless_after(last);
        for (scanned, (place, partition)) in leaderless.enumerate() {
            if scanned == MAX_PENDING || self.pending.len() == MAX_PENDING {
                self.cursor = last;
                self.is_scan_due |= last.is_none();
                return;
            }
            last = Some(place);
            let Some(election) = Election::find(view, brokers, place) else {
                continue;
            };
            let key = (place, partition.leader_epoch());
            let is_inherited = self.inherited.binary_search(&key).is_ok();
            let (choice, live_since) = election.first_choice(match is_inherited {
                true => self.activated_at,
                false => scanning_since,
            });
            self.pending.entry(place).or_insert_with(|| {
                let mut comparison = Comparison::new(choice, live_since.max(scanning_since), now);
                comparison.is_choice_assumed = is_inherited && live_since == self.activated_at;
                comparison
            });
        }
    }

    /// What to read from the brokers that have no outstanding probe. Retries come last, so that
    /// logs that keep failing cannot crowd out the others.
    fn queries(
        &self,
        view: &View<'_>,
        brokers: &ProbedBrokers,
        now: Now,
    ) -> BTreeMap<BrokerId, Vec<ProbedReplica>> {
        let mut wanted: BTreeMap<BrokerId, [Vec<_>; 2]> = BTreeMap::new();
        for (place, comparison) in &self.pending {
            let Some(partition) = view.image().topics().partition(*place) else {
                continue;
            };
            for &id in partition.replicas().iter() {
                let probed = brokers.get(id);
                if probed.is_some_and(|it| it.is_accessible() && it.is_ready(now))
                    && view.is_live(partition, id)
                    && let Some(query) = comparison.next_query(id)
                {
                    let is_retry = comparison.has_failed(id);
                    wanted.entry(id).or_default()[usize::from(is_retry)].push((*place, query));
                }
            }
        }
        let batch = |queries: [Vec<_>; 2]| {
            let queries = queries.into_iter().flatten().take(MAX_LOGS_PER_PROBE);
            queries.filter_map(|(place, query)| ProbedReplica::new(view, place, query))
        };
        let batches = wanted.into_iter().map(|(id, it)| (id, batch(it).collect()));
        batches.collect()
    }
}
