//! Plans the recovery of an offline partition from its best surviving replica.
//!
//! An unclean election takes the first live replica of the assignment, whatever its log holds. A
//! recovery therefore moves the best replica to the front for the duration of the election.
//!
//! The last leader epoch counts before the length, because a former leader's longer log may hold
//! records that were never acknowledged. Among logs with the same end, the earliest start wins,
//! because the other replicas adopt the leader's. Among equal logs, Kafka's own choice wins.

mod journal;
mod unclean;

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, Offset};
use klamm_replica::{LogHistory, LogPosition};
use thiserror::Error;

pub use journal::{JournalEntry, RecoveryJournal};
pub use unclean::UncleanObstacle;

use crate::{Partition, Unverified, View, forecast_unclean};

/// The log of each live replica of a partition, or the reason why it could not be read.
pub type ReplicaLogs = BTreeMap<BrokerId, Result<SurvivingLog, UnreadLog>>;

/// The log of a running broker that could not be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreadLog {
    /// The kind of failure.
    pub cause: UnreadCause,
    /// The error.
    pub reason: String,
}

/// Why the log of a running broker could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum UnreadCause {
    /// The user lacks READ on the topic.
    Denied,
    /// A client quota delays the request.
    Throttled,
    /// The broker is cut off from the controllers, but still serves clients.
    Isolated,
    /// The broker is fenced. It accepts connections, but does not respond.
    Paused,
    /// The broker lacks this client's listener.
    Unlisted,
    /// The broker is faulty, or a request has failed.
    Failed,
}

/// The log of a live replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SurvivingLog {
    /// The log start offset.
    pub start: Offset,
    /// The log's end, and its epochs.
    pub history: LogHistory,
}

/// Options of [`plan_recovery`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RecoveryOptions {
    /// Elect this replica, even if another one has a better log, is starting or cannot be read.
    pub to: Option<BrokerId>,
    /// Stopped brokers to remove from every replica list that must be reordered, which lowers its
    /// replication factor. Kafka rejects a list with an unregistered broker.
    pub remove: BTreeSet<BrokerId>,
    /// The fenced brokers whose stop the operator has confirmed.
    pub stopped: BTreeSet<BrokerId>,
}

/// The replicas of a partition, and the election that would recover it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecoveryPlan {
    /// The replicas in assignment order.
    pub replicas: Vec<RecoveryReplica>,
    /// The replica that a plain unclean election would choose.
    pub kafka_choice: Option<BrokerId>,
    /// The election to run, or the reason to run none.
    pub election: Result<RecoveryElection, RecoveryObstacle>,
    /// The replica that should lead, whether or not an election can choose it.
    best: Result<BrokerId, RecoveryObstacle>,
}

/// A replica in a [`RecoveryPlan`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecoveryReplica {
    /// The replica's broker.
    pub broker: BrokerId,
    /// What is known of the replica.
    pub state: ReplicaState,
    /// The log start offset, if the replica is online.
    pub log_start: Option<Offset>,
    /// Whether the replica is in the ISR or, if that is empty, in the ELR. Such a replica has every
    /// committed record, and is elected cleanly once it is online.
    pub is_clean_candidate: bool,
    /// Whether the replica is the last known leader, and no replica is a clean candidate. It had
    /// every committed record, but may have lost the unflushed ones in a crash.
    pub is_last_known_leader: bool,
    /// The most offsets that another readable replica would truncate if this one were elected.
    /// `None` if the logs could not be compared.
    pub discards: Option<u64>,
    /// Why the read of the log has failed, if it has.
    pub unread_cause: Option<UnreadCause>,
    /// Set if the broker is fenced, but may still act as the leader after the planned election.
    pub unverified_stop: Option<Unverified>,
    /// Whether such a broker could also reach its min ISR, so that the election needs it in
    /// [`RecoveryOptions::stopped`].
    pub may_acknowledge: bool,
}

/// What is known of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReplicaState {
    /// The replica is online, and its log ends here.
    Online(LogPosition),
    /// The replica is online, but could not be read for this reason.
    Unreadable(String),
    /// The broker is live, but the replica's log directory has failed.
    LogDirOffline,
    /// The broker is stopped, fenced or unregistered.
    BrokerDown,
    /// The broker is fenced, but fetches the metadata log.
    BrokerStarting,
}

/// An unclean election with a known winner.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecoveryElection {
    /// The replica to elect.
    pub leader: BrokerId,
    /// The replica list to set first, unless the current one already selects the leader. It ranks
    /// all logs, so that the second best wins if the leader is fenced just before the election.
    pub order: Option<Vec<BrokerId>>,
}

/// Why a recovery runs no election.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RecoveryObstacle {
    /// The partition is not offline.
    #[error("the partition has a leader")]
    HasLeader,
    /// Every replica is offline.
    #[error("no replica is online")]
    NoLiveReplica,
    /// A live replica could not be read, so the best log is unknown.
    #[error("the replica on broker {broker} cannot be read: {reason}")]
    Unreadable {
        /// The replica's broker.
        broker: BrokerId,
        /// The error.
        reason: String,
    },
    /// [`RecoveryOptions::to`] is not an online replica.
    #[error("broker {0} has no online replica")]
    NotALiveReplica(BrokerId),
    /// This replica is in the ISR or the ELR, or is the last known leader, and therefore wins.
    #[error("Kafka's rules elect broker {0} regardless of the replica order")]
    Overruled(BrokerId),
    /// A new order would replace the running reassignment.
    #[error("the replicas cannot be reordered during a reassignment")]
    Reassigning,
    /// The partition was deleted, its best replica is no longer the planned one, or its old leader
    /// is no longer known to have stopped.
    #[error("the partition has changed since the plan was made")]
    Changed,
    /// This broker may have the best log, and can be read once it is unfenced.
    #[error("broker {0} is starting, and may have the best log")]
    Starting(BrokerId),
    /// The read of the quorum keeps failing, so these fenced brokers are not known to be down.
    #[error("{} may be starting, and DescribeQuorum has failed", name_brokers(.0))]
    MayBeStarting(Vec<BrokerId>),
    /// This broker [may acknowledge](RecoveryReplica::may_acknowledge) writes.
    #[error("broker {0} may still acknowledge writes, which the election would discard")]
    UnverifiedStop(BrokerId),
    /// This clean candidate is online, so Kafka would have elected it unless it is shutting down.
    /// An unclean election would then skip it.
    #[error("broker {0} is in the ISR or ELR, but is shutting down or about to be elected")]
    ShuttingDown(BrokerId),
}

/// Chooses the new leader of an offline partition: the replica with the best log, as
/// [`LogPosition::best`] defines it. Among those, the earliest start wins, and then Kafka's choice.
///
/// `journal` is the partition's entry from an interrupted recovery, if any.
pub fn plan_recovery(
    view: &View,
    partition: &Partition,
    logs: &ReplicaLogs,
    options: &RecoveryOptions,
    journal: Option<&JournalEntry>,
) -> RecoveryPlan {
    let mut plan = RecoveryPlan {
        replicas: partition
            .replicas
            .iter()
            .map(|&broker| describe(view, partition, logs, options, broker))
            .collect(),
        kafka_choice: forecast_unclean(&view.cluster, partition).ok(),
        election: Err(RecoveryObstacle::HasLeader),
        best: Err(RecoveryObstacle::HasLeader),
    };
    if partition.is_offline() {
        plan.best = plan.find_best(view, partition, options.to);
        plan.election = plan.choose(view, partition, options, journal);
    }
    plan
}

fn describe(
    view: &View,
    partition: &Partition,
    logs: &ReplicaLogs,
    options: &RecoveryOptions,
    broker: BrokerId,
) -> RecoveryReplica {
    let clean_candidates = match &partition.elr {
        Some(elr) if partition.reported_isr.is_empty() => elr,
        _ => &partition.reported_isr,
    };
    let is_last_known_leader =
        clean_candidates.is_empty() && partition.last_known_elr.as_deref() == Some(&[broker]);

    let is_clean_candidate = clean_candidates.contains(&broker);

    // A proxy can accept the connections of a stopped leader, so the operator's word counts.
    let is_leader_unknown = clean_candidates.is_empty()
        && partition
            .last_known_elr
            .as_ref()
            .is_none_or(|last| last.len() != 1);
    let may_have_led = is_clean_candidate || is_last_known_leader || is_leader_unknown;
    let has_stopped = may_have_led && options.stopped.contains(&broker);
    let log = logs.get(&broker).filter(|log| {
        !(has_stopped && matches!(log, Err(unread) if unread.cause == UnreadCause::Paused))
    });

    let (mut log_start, mut discards) = (None, None);
    let state = match log {
        _ if view.starting.contains(&broker) => ReplicaState::BrokerStarting,
        // A mere pause of the broker with the best log must not make a worse log the leader.
        _ if view.just_fenced.contains(&broker) => ReplicaState::Unreadable(
            "the broker was fenced during this command, and may return".to_owned(),
        ),
        // This includes a live broker that the metadata does not list.
        Some(Err(unread)) => ReplicaState::Unreadable(unread.reason.clone()),
        _ if !view.cluster.brokers.contains_key(&broker) => ReplicaState::BrokerDown,
        _ if partition.offline.contains(&broker) => ReplicaState::LogDirOffline,
        None => ReplicaState::Unreadable("not read".to_owned()),
        Some(Ok(leader)) => {
            log_start = Some(leader.start);
            discards = most_discarded(logs, &leader.history);
            ReplicaState::Online(leader.history.position())
        }
    };

    let unread = log.and_then(|log| log.as_ref().err());

    RecoveryReplica {
        broker,
        state,
        log_start,
        is_clean_candidate,
        is_last_known_leader,
        discards,
        unread_cause: unread.map(|unread| unread.cause),
        unverified_stop: None,
        may_acknowledge: false,
    }
}

/// Returns the most offsets that a readable replica would truncate to follow `leader`, or `None` if
/// a log cannot be compared with it.
fn most_discarded(logs: &ReplicaLogs, leader: &LogHistory) -> Option<u64> {
    let mut most = 0;
    for log in logs.values().flatten() {
        most = most.max(log.history.discarded_by(leader).ok()?);
    }
    Some(most)
}

impl RecoveryPlan {
    /// Looks up a replica.
    pub fn replica(&self, broker: BrokerId) -> Option<&RecoveryReplica> {
        self.replicas
            .iter()
            .find(|replica| replica.broker == broker)
    }

    /// Returns the readable replicas from the best log to the worst.
    pub fn ranking(&self) -> Vec<BrokerId> {
        // Among logs with the same end, the first one wins.
        let mut replicas: Vec<_> = self.replicas.iter().collect();
        replicas
            .sort_by_key(|replica| (replica.log_start, Some(replica.broker) != self.kafka_choice));

        let mut logs: Vec<_> = replicas
            .into_iter()
            .filter_map(|replica| Some((replica.broker, replica.state.position()?)))
            .collect();

        let mut ranking = Vec::new();
        while let Some(best) = LogPosition::best(logs.iter().copied()) {
            logs.retain(|&(broker, _)| broker != best);
            ranking.push(best);
        }
        ranking
    }

    fn choose(
        &self,
        view: &View,
        partition: &Partition,
        options: &RecoveryOptions,
        journal: Option<&JournalEntry>,
    ) -> Result<RecoveryElection, RecoveryObstacle> {
        let leader = self.best.clone()?;
        self.require_none_starting(view, options)?;
        let ranking = self.ranking();

        // No new order is possible during a reassignment, so `to` accepts the present one.
        let accepts_order = partition.reassigning && options.to.is_some();
        let wins_in_present_order =
            self.kafka_choice == Some(leader) && !self.has_earlier_rival(leader, accepts_order);
        // After an interrupted run, the metadata may not show the current order yet.
        if wins_in_present_order && journal.is_none() {
            return Ok(RecoveryElection {
                leader,
                order: None,
            });
        }

        let mut reordered = partition.clone();
        reordered.replicas.sort_by_key(|&id| {
            let rank = ranking.iter().position(|&ranked| ranked == id);
            (id != leader, rank.unwrap_or(usize::MAX))
        });
        if let Ok(winner) = forecast_unclean(&view.cluster, &reordered)
            && winner != leader
        {
            return Err(RecoveryObstacle::Overruled(winner));
        }
        // With a journal entry, the reassignment is an interrupted recovery's own removal.
        if partition.reassigning && journal.is_none() {
            return Err(RecoveryObstacle::Reassigning);
        }

        let mut order = reordered.replicas;
        order.retain(|&id| {
            let is_removed = options.remove.contains(&id)
                || journal.is_some_and(|entry| !entry.original.contains(&id));
            // A broker that has returned since an interrupted removal may have the best log.
            let is_down = self
                .replica(id)
                .is_some_and(|replica| replica.state == ReplicaState::BrokerDown);
            !(is_removed && is_down)
        });
        Ok(RecoveryElection {
            leader,
            order: Some(order),
        })
    }

    /// Returns the replica with the best log, or the operator's choice `to`.
    fn find_best(
        &self,
        view: &View,
        partition: &Partition,
        to: Option<BrokerId>,
    ) -> Result<BrokerId, RecoveryObstacle> {
        if to.is_none()
            && let Some(winner) = self.kafka_choice.and_then(|id| self.replica(id))
            && winner.is_clean_candidate
        {
            return Err(RecoveryObstacle::ShuttingDown(winner.broker));
        }

        let running: Vec<_> = self
            .replicas
            .iter()
            .filter(|replica| {
                !matches!(
                    replica.state,
                    ReplicaState::BrokerDown | ReplicaState::LogDirOffline
                )
            })
            .collect();

        // A log needs no read if there is nothing to compare it with, or the operator has chosen it.
        let needs_no_read = |replica: &&&RecoveryReplica| match to {
            Some(to) if to != replica.broker => false,
            _ if running.len() == 1 => true,
            _ => to.is_some() && replica.unread_cause == Some(UnreadCause::Denied),
        };
        if let Some(replica) = running.iter().find(needs_no_read)
            && view.cluster.is_online(partition, replica.broker)
            && view.is_usable(replica.broker)
        {
            return Ok(replica.broker);
        }

        self.require_readable(to)?;
        let ranking = self.ranking();
        match to {
            Some(to) if ranking.contains(&to) => Ok(to),
            Some(to) => Err(RecoveryObstacle::NotALiveReplica(to)),
            None => ranking
                .first()
                .copied()
                .ok_or(RecoveryObstacle::NoLiveReplica),
        }
    }

    /// Fails if a running broker's log is unknown, because it may be the best one. If the operator
    /// has chosen the replica `to`, only that one counts.
    fn require_readable(&self, to: Option<BrokerId>) -> Result<(), RecoveryObstacle> {
        for replica in &self.replicas {
            let broker = replica.broker;
            if to.is_some_and(|to| to != broker) {
                continue;
            }

            match &replica.state {
                ReplicaState::Unreadable(reason) => {
                    let reason = reason.clone();
                    return Err(RecoveryObstacle::Unreadable { broker, reason });
                }
                ReplicaState::BrokerStarting => return Err(RecoveryObstacle::Starting(broker)),
                _ => {}
            }
        }
        Ok(())
    }

    /// Fails if a broker that appears down may be starting, and so may have the best log. The
    /// operator can choose a replica instead, or confirm that the broker has stopped.
    fn require_none_starting(
        &self,
        view: &View,
        options: &RecoveryOptions,
    ) -> Result<(), RecoveryObstacle> {
        if !view.may_miss_starting || options.to.is_some() {
            return Ok(());
        }

        let unconfirmed: Vec<_> = self
            .replicas
            .iter()
            .filter(|replica| replica.state == ReplicaState::BrokerDown)
            .map(|replica| replica.broker)
            .filter(|broker| !options.stopped.contains(broker))
            .collect();
        if unconfirmed.is_empty() {
            Ok(())
        } else {
            Err(RecoveryObstacle::MayBeStarting(unconfirmed))
        }
    }

    /// Whether a replica could win instead of `leader`, because it comes earlier in the assignment.
    fn has_earlier_rival(&self, leader: BrokerId, accepts_order: bool) -> bool {
        let mut earlier = self
            .replicas
            .iter()
            .take_while(|replica| replica.broker != leader);
        earlier.any(|replica| {
            // Unlike the controller, the forecast omits a broker that lacks the client's listener.
            if matches!(replica.state, ReplicaState::Unreadable(_)) {
                return true;
            }

            // These win in any order.
            if replica.is_clean_candidate || replica.is_last_known_leader {
                return false;
            }

            // A replica that returns just before the election would win, whatever its log holds.
            !accepts_order
        })
    }
}

impl ReplicaState {
    /// Where the log ends, if it was read.
    pub fn position(&self) -> Option<LogPosition> {
        match self {
            Self::Online(position) => Some(*position),
            _ => None,
        }
    }

    /// Returns a stable identifier for use in reports, such as `broker_down`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Online(_) => "online",
            Self::Unreadable(_) => "unreadable",
            Self::LogDirOffline => "log_dir_offline",
            Self::BrokerDown => "broker_down",
            Self::BrokerStarting => "broker_starting",
        }
    }
}

impl RecoveryObstacle {
    /// Returns a stable identifier for use in reports, such as `no_live_replica`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::HasLeader => "has_leader",
            Self::NoLiveReplica => "no_live_replica",
            Self::Unreadable { .. } => "unreadable_replica",
            Self::NotALiveReplica(_) => "not_a_live_replica",
            Self::Overruled(_) => "overruled",
            Self::Reassigning => "reassigning",
            Self::Changed => "changed",
            Self::Starting(_) | Self::MayBeStarting(_) => "broker_starting",
            Self::UnverifiedStop(_) => "unverified_stop",
            Self::ShuttingDown(_) => "shutting_down",
        }
    }
}

fn name_brokers(ids: &[BrokerId]) -> String {
    let noun = if ids.len() == 1 { "broker" } else { "brokers" };
    let ids: Vec<_> = ids.iter().map(ToString::to_string).collect();
    format!("{noun} {}", ids.join(","))
}
