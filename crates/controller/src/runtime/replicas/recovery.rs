//! Compares the replicas' logs before an automatic unclean or last-known-leader election.
//!
//! Handlers defer such an election if the controller can read two of the replicas, and the
//! partition stays leaderless. This module finds those partitions again, so that it needs no state
//! from the handlers or from a previous controller. It changes whom Kafka's rule elects, but never
//! whether it does.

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
/// The most elections that are pending at a time, and the most partitions that one step scans.
const MAX_PENDING: usize = 10_000;
/// The most logs that one probe reads.
pub(super) const MAX_LOGS_PER_PROBE: usize = 2_000;

#[derive(Debug)]
pub(super) struct Recovery {
    timeout: Duration,
    /// Whether a scan of the leaderless partitions must start once the current one has finished.
    is_scan_due: bool,
    /// The last partition of the unfinished scan.
    cursor: Option<Place>,
    pending: BTreeMap<Place, Pending>,
}

/// What one step has decided, and what it needs to read next.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) elections: Decision<Vec<LogComparison>>,
    pub(super) queries: BTreeMap<BrokerId, Vec<ProbedReplica>>,
}

#[derive(Debug)]
struct Pending {
    since: Now,
    /// The partition epoch in which `reports` were read. It changes with every leader epoch.
    partition_epoch: PartitionEpoch,
    reports: Vec<Report>,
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
            pending: BTreeMap::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.pending.len()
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
        let Some(Pending { reports, .. }) = self.pending.get_mut(&replica.place) else {
            return;
        };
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

    /// Runs the elections that need not wait any longer.
    pub(super) fn step(&mut self, view: &View<'_>, links: &Links, now: Now) -> Step {
        self.continue_scan(view, now);
        let mut step = Step {
            elections: Decision::answer(Vec::new()),
            queries: BTreeMap::new(),
        };
        self.pending.retain(|place, pending| {
            let Some(election) = Election::find(view, *place) else {
                return false;
            };
            pending.discard_outdated(view, election.partition);
            let is_waiting = links.is_accessible(election.default_leader)
                && election.must_wait(pending, links, self.timeout, now);
            match is_waiting {
                true => election.add_queries(pending, links, &mut step.queries),
                false => election.run(pending, &mut step.elections),
            }
            is_waiting
        });
        step
    }

    fn continue_scan(&mut self, view: &View<'_>, now: Now) {
        if self.cursor.is_none() && !std::mem::take(&mut self.is_scan_due) {
            return;
        }
        let mut last = self.cursor.take();
        let leaderless = view.image().topics().leaderless_after(last);
        for (scanned, (place, partition)) in leaderless.enumerate() {
            if scanned == MAX_PENDING || self.pending.len() == MAX_PENDING {
                self.cursor = last;
                self.is_scan_due |= last.is_none();
                return;
            }
            last = Some(place);
            if Election::find(view, place).is_some() {
                self.pending.entry(place).or_insert_with(|| Pending {
                    since: now,
                    partition_epoch: partition.partition_epoch(),
                    reports: Vec::new(),
                });
            }
        }
    }
}

impl Pending {
    fn discard_outdated(&mut self, view: &View<'_>, partition: &Partition) {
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
}

/// An election that may lose records, and that Kafka's rules would run now.
struct Election<'a> {
    view: &'a View<'a>,
    place: Place,
    topic: &'a str,
    partition: &'a Partition,
    default_leader: BrokerId,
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
            default_leader: election.leader,
            is_last_known_leader: election.how == How::LastKnownLeader,
        })
    }

    fn replicas(&self) -> impl Iterator<Item = BrokerId> {
        self.partition.replicas().iter().copied()
    }

    /// What is still to be read from a live replica.
    fn next_query(&self, pending: &Pending, replica: BrokerId) -> Option<ReplicaQuery> {
        let Some(report) = pending.report(replica) else {
            return Some(ReplicaQuery::Position);
        };
        let epoch = self.last_known_log(pending)?.last_epoch?;
        let is_needed = report.position.last_epoch > Some(epoch)
            && report.lookup.is_none_or(|(known, _)| known != epoch);
        is_needed.then_some(ReplicaQuery::EpochEnd(epoch))
    }

    fn last_known_log(&self, pending: &Pending) -> Option<LogPosition> {
        let report = pending.report(self.default_leader)?;
        self.is_last_known_leader.then_some(report.position)
    }

    fn must_wait(&self, pending: &Pending, links: &Links, timeout: Duration, now: Now) -> bool {
        let since = pending.since;
        // If this election had to queue behind others, it has already waited for missing replicas.
        let changes = self.replicas().filter_map(|id| links.get(id));
        let last_change = changes.map(|link| link.changed_at).max();
        let missing_since = last_change.map_or(since, |at| at.min(since));
        let is_awaited = |id: BrokerId| {
            let Some(link) = links.get(id).filter(|link| link.is_accessible()) else {
                return false;
            };
            if self.view.is_live(self.partition, id) {
                let latest = since.after(LOG_RECOVERY_TIMEOUT);
                self.next_query(pending, id).is_some()
                    && now < link.changed_at.clamp(since, latest).after(timeout)
                    && !link.is_unanswered_for(timeout, now)
            } else if link.is_recovering(now) {
                now < missing_since.after(timeout.max(LOG_RECOVERY_TIMEOUT))
            } else {
                // A failed log directory does not return without a restart.
                !self.view.image().cluster().is_active(id) && now < missing_since.after(timeout)
            }
        };
        let mut others = self.replicas().filter(|id| *id != self.default_leader);
        // The default leader's log matters only if there is another one to compare it with.
        others.any(is_awaited)
            || is_awaited(self.default_leader)
                && (pending.reports.iter()).any(|it| it.broker != self.default_leader)
    }

    fn add_queries(
        &self,
        pending: &Pending,
        links: &Links,
        queries: &mut BTreeMap<BrokerId, Vec<ProbedReplica>>,
    ) {
        let is_readable =
            |id: &_| self.view.is_live(self.partition, *id) && links.is_accessible(*id);
        for id in self.replicas().filter(is_readable) {
            let queries = queries.entry(id).or_default();
            if let Some(query) = self.next_query(pending, id)
                && queries.len() < MAX_LOGS_PER_PROBE
            {
                queries.extend(ProbedReplica::new(self.view, self.place, query));
            }
        }
    }

    fn best_replica(&self, pending: &Pending) -> Option<BrokerId> {
        // Kafka's choice is overridden only by a log that is known to be better.
        pending.report(self.default_leader)?;
        let reports = self.replicas().filter_map(|id| pending.report(id));
        if !self.is_last_known_leader {
            return LogPosition::best(reports.map(|report| (report.broker, report.position)));
        }
        // After earlier unclean elections, a log with a higher epoch can be the worse one.
        let last_known = self.last_known_log(pending)?;
        let longer = reports.filter(|report| {
            let lookup = report
                .lookup
                .filter(|it| Some(it.0) == last_known.last_epoch);
            let epoch_end = lookup.and_then(|(_, end)| end);
            report.position.extends(last_known, epoch_end)
        });
        let longer = longer.map(|report| (report.broker, report.position));
        LogPosition::best(
            [(self.default_leader, last_known)]
                .into_iter()
                .chain(longer),
        )
    }

    fn run(&self, pending: &Pending, decision: &mut Decision<Vec<LogComparison>>) {
        let leader = self.best_replica(pending).unwrap_or(self.default_leader);
        let why = match self.is_last_known_leader {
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
                default_leader: self.default_leader,
                is_last_known_leader: self.is_last_known_leader,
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
