//! Compares the replicas' logs before an automatic unclean or last-known-leader election.
//!
//! Handlers defer such an election if the controller can read two of the replicas, and the
//! partition stays leaderless. This module finds those partitions again, so that it needs no state
//! from the handlers or from a previous controller. It changes whom Kafka's rule elects, but never
//! whether it does.
//!
//! Only a bounded number of elections are pending at a time. The others queue in the metadata, and
//! their waits run meanwhile, so that a broker delays all of them only once.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata::{BrokerEpoch, Partition, Place};
use klamm_protocol::{BrokerId, EpochEnd, LeaderEpoch, PartitionEpoch};
use klamm_replica::LogPosition;

use super::links::Links;
use super::{LogComparison, ProbedReplica, ReplicaQuery, ReplicaReading};
use crate::{Change, Decision, ElectionKind, How, Now, View, WantedChange, Why};

/// How long an election waits for a broker that has registered and is recovering its logs.
const LOG_RECOVERY_TIMEOUT: Duration = Duration::from_secs(300);
/// How long logs are still read after that, which limits the delay that a slow broker causes.
const MAX_READING_TIME: Duration = Duration::from_secs(300);
/// The most elections that are pending at a time, and the most partitions that one step scans.
pub(super) const MAX_PENDING: usize = 10_000;
/// The most logs that one probe reads.
pub(super) const MAX_LOGS_PER_PROBE: usize = 2_000;

#[derive(Debug)]
pub(super) struct Recovery {
    timeout: Duration,
    /// Whether a scan of the leaderless partitions must start once the current one has finished.
    is_scan_due: bool,
    /// The last partition of the unfinished scan.
    cursor: Option<Place>,
    /// Since when scans have followed each other without a pause.
    scanning_since: Option<Now>,
    /// Whether those scans have found more elections than can be pending.
    has_overflowed: bool,
    pending: BTreeMap<Place, Pending>,
}

/// What one step has decided, and what it needs to read next.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) elections: Decision<Vec<LogComparison>>,
    pub(super) queries: BTreeMap<BrokerId, Vec<ProbedReplica>>,
}

/// What an election waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Wait {
    /// The response of a live replica.
    Reading,
    /// The return of a replica's broker.
    Broker,
}

#[derive(Debug)]
struct Pending {
    /// When the election began to wait, including its time in the queue.
    since: Now,
    /// When it left the queue.
    found_at: Now,
    /// The partition epoch in which `reports` were read. It changes with every leader epoch.
    partition_epoch: PartitionEpoch,
    reports: Vec<Report>,
    /// The replica that Kafka would have elected without the wait.
    first_choice: BrokerId,
    /// The first choice whenever it may be elected, and otherwise Kafka's current choice.
    default_leader: BrokerId,
    /// Whether Kafka would elect the default leader as the last known leader.
    is_last_known_leader: bool,
    /// The replicas that have returned an error or outdated metadata.
    failed: Vec<BrokerId>,
}

#[derive(Debug)]
struct Report {
    broker: BrokerId,
    broker_epoch: BrokerEpoch,
    position: LogPosition,
    /// The last epoch of the last known leader's log, and where it ends in this log.
    lookup: Option<(LeaderEpoch, Option<EpochEnd>)>,
}

impl Recovery {
    pub(super) fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            is_scan_due: false,
            cursor: None,
            scanning_since: None,
            has_overflowed: false,
            pending: BTreeMap::new(),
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
    pub(super) fn scan(&mut self) {
        self.is_scan_due = true;
    }

    /// Records a reading that is current for its partition and broker.
    pub(super) fn record(
        &mut self,
        (broker, broker_epoch): (BrokerId, BrokerEpoch),
        replica: &ProbedReplica,
        reading: ReplicaReading,
    ) {
        let Some(pending) = self.pending.get_mut(&replica.place) else {
            return;
        };
        pending.failed.retain(|id| *id != broker);
        let reports = &mut pending.reports;
        match (replica.query, reading) {
            (ReplicaQuery::Position, ReplicaReading::Position { position, .. }) => {
                reports.retain(|report| report.broker != broker);
                reports.push(Report {
                    broker,
                    broker_epoch,
                    position,
                    lookup: None,
                });
            }
            (ReplicaQuery::EpochEnd(epoch), ReplicaReading::EpochEnd(end)) => {
                if let Some(report) = reports.iter_mut().find(|it| it.broker == broker) {
                    report.lookup = Some((epoch, end));
                }
            }
            _ => {}
        }
    }

    /// Records that `broker` responded without a current reading of its replica.
    pub(super) fn record_failure(&mut self, broker: BrokerId, place: Place) {
        if let Some(pending) = self.pending.get_mut(&place)
            && !pending.failed.contains(&broker)
        {
            pending.failed.push(broker);
        }
    }

    /// Runs the elections that need not wait any longer.
    pub(super) fn step(&mut self, view: &View<'_>, links: &Links, now: Now) -> Step {
        self.continue_scan(view, links, now);
        let is_full = self.pending.len() == MAX_PENDING;
        self.has_overflowed |= is_full;
        let mut elections = Decision::answer(Vec::new());
        self.pending.retain(|place, pending| {
            let Some(election) = Election::find(view, *place) else {
                // An election that an early fencing interrupts keeps its first choice.
                let is_interrupted =
                    |it: &Partition| it.leader() == BrokerId::NONE && view.awaits(it);
                let partition = view.image().topics().partition(*place);
                return !is_full && partition.is_some_and(is_interrupted);
            };
            pending.update(&election);
            match election.wait(pending, links, self.timeout, now) {
                None => {
                    election.run(pending, &mut elections);
                    false
                }
                // It returns to the queue, where it cannot delay elections that are ready.
                Some(Wait::Broker) if is_full => {
                    self.is_scan_due = true;
                    false
                }
                Some(_) => true,
            }
        });
        if self.cursor.is_none() && !self.is_scan_due {
            (self.scanning_since, self.has_overflowed) = (None, false);
        }
        let queries = self.queries(view, links, now);
        Step { elections, queries }
    }

    fn continue_scan(&mut self, view: &View<'_>, links: &Links, now: Now) {
        if self.cursor.is_none() && !std::mem::take(&mut self.is_scan_due) {
            return;
        }
        let scanning_since = *self.scanning_since.get_or_insert(now);
        let mut last = self.cursor.take();
        let leaderless = view.image().topics().leaderless_after(last);
        for (scanned, (place, partition)) in leaderless.enumerate() {
            if scanned == MAX_PENDING || self.pending.len() == MAX_PENDING {
                self.cursor = last;
                self.is_scan_due |= last.is_none();
                return;
            }
            last = Some(place);
            if let Some(election) = Election::find(view, place) {
                // The election was not possible before its default leader was unfenced.
                let leader = links.get(election.leader);
                self.pending.entry(place).or_insert_with(|| Pending {
                    since: leader.map_or(now, |link| link.changed_at.max(scanning_since)),
                    found_at: now,
                    partition_epoch: partition.partition_epoch(),
                    reports: Vec::new(),
                    first_choice: election.leader,
                    default_leader: election.leader,
                    is_last_known_leader: election.is_last_known_leader,
                    failed: Vec::new(),
                });
            }
        }
    }

    /// What to read from the brokers that have no outstanding probe. Retries come last, so that
    /// logs that keep failing cannot crowd out the others.
    fn queries(
        &self,
        view: &View<'_>,
        links: &Links,
        now: Now,
    ) -> BTreeMap<BrokerId, Vec<ProbedReplica>> {
        let mut wanted: BTreeMap<BrokerId, [Vec<_>; 2]> = BTreeMap::new();
        for (place, pending) in &self.pending {
            let Some(partition) = view.image().topics().partition(*place) else {
                continue;
            };
            for &id in partition.replicas().iter() {
                let link = links.get(id);
                if link.is_some_and(|link| link.is_accessible() && link.is_ready(now))
                    && view.is_live(partition, id)
                    && let Some(query) = pending.next_query(id)
                {
                    let is_retry = pending.failed.contains(&id);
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

impl Pending {
    /// Follows the metadata, and discards the reports that it has outdated.
    fn update(&mut self, election: &Election<'_>) {
        let (view, partition) = (election.view, election.partition);
        let is_electable =
            election.kind == ElectionKind::Unclean && view.is_live(partition, self.first_choice);
        self.default_leader = match is_electable {
            true => self.first_choice,
            false => election.leader,
        };
        self.is_last_known_leader =
            election.is_last_known_leader && election.leader == self.default_leader;
        let epoch = partition.partition_epoch();
        let is_same_epoch = std::mem::replace(&mut self.partition_epoch, epoch) == epoch;
        self.reports.retain(|report| {
            let broker = view.image().cluster().broker(report.broker);
            is_same_epoch
                && broker.is_some_and(|broker| broker.epoch == report.broker_epoch)
                && view.is_live(partition, report.broker)
        });
    }

    fn report(&self, broker: BrokerId) -> Option<&Report> {
        self.reports.iter().find(|report| report.broker == broker)
    }

    fn last_known_log(&self) -> Option<LogPosition> {
        let report = self.report(self.default_leader)?;
        self.is_last_known_leader.then_some(report.position)
    }

    /// What is still to be read from a live replica.
    fn next_query(&self, replica: BrokerId) -> Option<ReplicaQuery> {
        let Some(report) = self.report(replica) else {
            return Some(ReplicaQuery::Position);
        };
        let epoch = self.last_known_log()?.last_epoch?;
        let is_needed = report.position.last_epoch > Some(epoch)
            && report.lookup.is_none_or(|(known, _)| known != epoch);
        is_needed.then_some(ReplicaQuery::EpochEnd(epoch))
    }
}

/// An election that may lose records, and that Kafka's rules would run now.
struct Election<'a> {
    view: &'a View<'a>,
    place: Place,
    topic: &'a str,
    partition: &'a Partition,
    kind: ElectionKind,
    leader: BrokerId,
    is_last_known_leader: bool,
}

impl<'a> Election<'a> {
    fn find(view: &'a View<'a>, place: Place) -> Option<Self> {
        let topic = view.image().topics().by_id(place.topic)?;
        let partition = topic.partition(place.index)?;
        if partition.leader().known().is_some() || view.awaits(partition) {
            return None;
        }
        let kind = view.permitted(topic);
        let election = elect(view, place, kind, |id| view.is_live(partition, id))?.election;
        election.how.is_unclean().then(|| Self {
            view,
            place,
            topic: topic.name(),
            partition,
            kind,
            leader: election.leader,
            is_last_known_leader: election.how == How::LastKnownLeader,
        })
    }

    fn replicas(&self) -> impl Iterator<Item = BrokerId> {
        self.partition.replicas().iter().copied()
    }

    /// What the election waits for; `None` if it must run now.
    fn wait(&self, pending: &Pending, links: &Links, timeout: Duration, now: Now) -> Option<Wait> {
        let default_leader = pending.default_leader;
        if !links.is_accessible(default_leader) {
            return None;
        }
        let (since, latest) = (pending.since, pending.since.after(LOG_RECOVERY_TIMEOUT));
        // Replicas that were missing before the election became possible have had their time.
        let changes = self.replicas().filter_map(|id| links.get(id));
        let last_change = changes.map(|link| link.changed_at).max();
        let missing_since = last_change.map_or(since, |at| at.min(since));
        let wait_for = |id: BrokerId| {
            let link = links.get(id).filter(|link| link.is_accessible())?;
            if self.view.is_live(self.partition, id) {
                let mut began = link.changed_at.clamp(since, latest);
                // A log that queues behind other elections still gets one attempt.
                if !pending.failed.contains(&id) {
                    let queued_until = pending.found_at.max(link.responded_at.unwrap_or(began));
                    began = queued_until.clamp(began, latest.after(MAX_READING_TIME));
                }
                let is_awaited = pending.next_query(id).is_some()
                    && now < began.after(timeout)
                    && !link.is_unanswered_for(timeout, now);
                return is_awaited.then_some(Wait::Reading);
            }
            let is_awaited = if link.is_recovering(now) {
                now < missing_since.after(timeout.max(LOG_RECOVERY_TIMEOUT))
            } else {
                // A failed log directory does not return without a restart.
                !self.view.image().cluster().is_active(id) && now < missing_since.after(timeout)
            };
            is_awaited.then_some(Wait::Broker)
        };
        let others = self.replicas().filter(|id| *id != default_leader);
        // The default leader's log matters only if there is another one to compare it with.
        let has_rival = (pending.reports.iter()).any(|it| it.broker != default_leader);
        let default_leader = has_rival.then_some(default_leader);
        others.chain(default_leader).filter_map(wait_for).max()
    }

    fn best_replica(&self, pending: &Pending) -> Option<BrokerId> {
        // Kafka's choice is overridden only by a log that is known to be better.
        let default = pending.report(pending.default_leader)?;
        let reports = self.replicas().filter_map(|id| pending.report(id));
        if !pending.is_last_known_leader {
            return LogPosition::best(reports.map(|report| (report.broker, report.position)));
        }
        // After earlier unclean elections, a log with a higher epoch can be the worse one.
        let last_known = default.position;
        let longer = reports.filter(|report| {
            let lookup = report
                .lookup
                .filter(|it| Some(it.0) == last_known.last_epoch);
            let epoch_end = lookup.and_then(|(_, end)| end);
            report.position.extends(last_known, epoch_end)
        });
        let longer = longer.map(|report| (report.broker, report.position));
        LogPosition::best([(default.broker, last_known)].into_iter().chain(longer))
    }

    fn run(&self, pending: &Pending, decision: &mut Decision<Vec<LogComparison>>) {
        let default_leader = pending.default_leader;
        let leader = self.best_replica(pending).unwrap_or(default_leader);
        let why = match pending.is_last_known_leader {
            true => Why::Unfenced,
            false => Why::UncleanAllowed,
        };
        let change = elect(self.view, self.place, ElectionKind::Unclean, |id| {
            id == leader
        });
        let Some(change) = change else {
            return;
        };
        decision.change(self.place, self.partition, change, why);
        let log = |id| (id, pending.report(id).map(|report| report.position));
        if !pending.reports.is_empty() {
            decision.response.push(LogComparison {
                place: self.place,
                topic: self.topic.to_owned(),
                logs: self.replicas().map(log).collect(),
                default_leader,
                is_last_known_leader: pending.is_last_known_leader,
                leader,
            });
        }
    }
}

fn elect(
    view: &View<'_>,
    place: Place,
    kind: ElectionKind,
    is_candidate: impl Fn(BrokerId) -> bool,
) -> Option<Change> {
    let topic = view.image().topics().by_id(place.topic)?;
    let wanted = WantedChange::new(
        place,
        topic.partition(place.index)?,
        view.rules(topic, kind),
    );
    wanted.build(is_candidate, |broker| view.default_dir(broker))
}
