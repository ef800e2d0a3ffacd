//! The logs that have been read for one election, and the choice between them.
//!
//! Kafka's choice is overridden only by a log that has all of its records, and more. A higher
//! leader epoch alone is not enough: after an earlier unclean election, that can be the worse log.
//!
//! After a controller failover during the wait, Kafka's choice is unknown unless it is the last known
//! leader. A log that was read then beats one that was not.

use klamm_metadata::{Broker, BrokerEpoch};
use klamm_protocol::{BrokerId, EpochEnd, LeaderEpoch, PartitionEpoch};
use klamm_replica::LogPosition;

use super::election::Election;
use crate::runtime::{ReplicaQuery, ReplicaReading};
use crate::{ElectionKind, Now};

#[derive(Debug)]
pub(in crate::runtime::replica_monitor) struct Comparison {
    /// When the election began to wait, including its time in the queue.
    pub(super) since: Now,
    /// When it left the queue.
    pub(super) found_at: Now,
    /// The replica that Kafka would have elected without the wait.
    first_choice: BrokerId,
    /// Whether the wait began under a previous controller, whose first choice is unknown.
    pub(super) is_choice_assumed: bool,
    /// The first choice whenever it may be elected, and otherwise Kafka's current choice.
    pub(super) default_leader: BrokerId,
    /// Whether Kafka would elect the default leader as the last known leader.
    pub(super) is_last_known_leader: bool,
    /// The partition epoch in which `reports` were read. It changes with every leader epoch.
    partition_epoch: PartitionEpoch,
    reports: Vec<Report>,
    /// The replicas that have returned an error or outdated metadata.
    failed: Vec<BrokerId>,
}

#[derive(Debug)]
struct Report {
    broker: BrokerId,
    broker_epoch: BrokerEpoch,
    position: LogPosition,
    /// The last epoch of the default leader's log, and where it ends in this log.
    lookup: Option<(LeaderEpoch, Option<EpochEnd>)>,
}

impl Report {
    /// Whether this log has all records of the `other`, and more.
    fn improves_on(&self, other: LogPosition) -> bool {
        let lookup = self.lookup.filter(|it| Some(it.0) == other.last_epoch);
        let epoch_end = lookup.and_then(|(_, end)| end);
        self.position.end > other.end && self.position.extends(other, epoch_end)
    }
}

impl Comparison {
    pub(super) fn new(first_choice: BrokerId, since: Now, found_at: Now) -> Self {
        Self {
            since,
            found_at,
            first_choice,
            is_choice_assumed: false,
            default_leader: first_choice,
            is_last_known_leader: false,
            partition_epoch: PartitionEpoch::default(),
            reports: Vec::new(),
            failed: Vec::new(),
        }
    }

    /// Records a reading that is current for its partition and broker.
    pub(in crate::runtime::replica_monitor) fn record(
        &mut self,
        broker: &Broker,
        query: ReplicaQuery,
        reading: ReplicaReading,
    ) {
        self.failed.retain(|id| *id != broker.id);
        match (query, reading) {
            (ReplicaQuery::Position, ReplicaReading::Position { position, .. }) => {
                self.reports.retain(|report| report.broker != broker.id);
                self.reports.push(Report {
                    broker: broker.id,
                    broker_epoch: broker.epoch,
                    position,
                    lookup: None,
                });
            }
            (ReplicaQuery::EpochEnd(epoch), ReplicaReading::EpochEnd(end)) => {
                if let Some(report) = self.reports.iter_mut().find(|it| it.broker == broker.id) {
                    report.lookup = Some((epoch, end));
                }
            }
            _ => {}
        }
    }

    /// Records that `broker` responded without a current reading of its replica.
    pub(in crate::runtime::replica_monitor) fn record_failure(&mut self, broker: BrokerId) {
        if !self.has_failed(broker) {
            self.failed.push(broker);
        }
    }

    pub(super) fn has_failed(&self, broker: BrokerId) -> bool {
        self.failed.contains(&broker)
    }

    /// Follows the metadata, and discards the reports that it has outdated.
    pub(super) fn update(&mut self, election: &Election<'_>) {
        let is_electable =
            election.kind == ElectionKind::Unclean && election.is_live(self.first_choice);
        self.default_leader = match is_electable {
            true => self.first_choice,
            false => election.leader,
        };
        self.is_last_known_leader =
            election.is_last_known_leader && election.leader == self.default_leader;
        let epoch = election.partition.partition_epoch();
        let is_same_epoch = std::mem::replace(&mut self.partition_epoch, epoch) == epoch;
        self.reports.retain(|report| {
            let broker = election.view.image().cluster().broker(report.broker);
            is_same_epoch
                && broker.is_some_and(|broker| broker.epoch == report.broker_epoch)
                && election.is_live(report.broker)
        });
    }

    fn report(&self, broker: BrokerId) -> Option<&Report> {
        self.reports.iter().find(|report| report.broker == broker)
    }

    pub(super) fn position(&self, broker: BrokerId) -> Option<LogPosition> {
        self.report(broker).map(|report| report.position)
    }

    /// What is still to be read from a live replica.
    pub(super) fn next_query(&self, replica: BrokerId) -> Option<ReplicaQuery> {
        let Some(report) = self.report(replica) else {
            return Some(ReplicaQuery::Position);
        };
        let default = self.position(self.default_leader)?;
        let epoch = default.last_epoch?;
        let is_needed = report.position.end > default.end
            && report.position.last_epoch > Some(epoch)
            && report.lookup.is_none_or(|(known, _)| known != epoch);
        is_needed.then_some(ReplicaQuery::EpochEnd(epoch))
    }

    /// Whether another log can win although the default leader's has not been read. A previous
    /// controller may have chosen that other replica, so the default leader has no claim.
    pub(super) fn prefers_read_logs(&self) -> bool {
        self.is_choice_assumed && !self.is_last_known_leader
    }

    /// The replica to elect. `replicas` are in assignment order, which decides between equal logs.
    pub(super) fn choose(&self, replicas: impl Iterator<Item = BrokerId>) -> BrokerId {
        let default = self.position(self.default_leader);
        let is_better = |report: &&Report| {
            report.position.last_epoch.is_some()
                && default.map_or(self.prefers_read_logs(), |it| report.improves_on(it))
        };
        let better = replicas.filter_map(|id| self.report(id)).filter(is_better);
        let best = LogPosition::best(better.map(|report| (report.broker, report.position)));
        best.unwrap_or(self.default_leader)
    }
}
