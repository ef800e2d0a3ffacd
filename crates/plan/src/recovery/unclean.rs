//! Decides whether a plain unclean election, which keeps the replica order, is proven to choose the
//! replica that a recovery would.

use std::collections::BTreeSet;

use klamm_protocol::BrokerId;
use thiserror::Error;

use super::{RecoveryObstacle, RecoveryPlan, RecoveryReplica, UnreadCause};

/// Why an unclean election is not requested. `winner` is the replica that the controller would elect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum UncleanObstacle {
    /// The election would truncate the better log of a live replica.
    #[error("broker {better} has a better log than broker {winner}")]
    BetterLog {
        /// The controller's choice.
        winner: BrokerId,
        /// The replica with the best log.
        better: BrokerId,
    },
    /// The election would discard the writes that the old leader may still acknowledge.
    #[error("broker {fenced} is fenced, but still serves clients")]
    StillServing {
        /// The controller's choice.
        winner: BrokerId,
        /// The broker that is cut off from the controllers, but not from the clients.
        fenced: BrokerId,
    },
    /// This fenced broker may still be the leader, and acknowledge writes that the election would
    /// discard.
    #[error("broker {0} is fenced, but may still acknowledge writes")]
    UnverifiedStop(BrokerId),
    /// The election would truncate the log of a broker that is starting.
    #[error("broker {starting} is starting, and may have the best log")]
    Starting {
        /// The controller's choice.
        winner: BrokerId,
        /// The broker whose log cannot be read yet.
        starting: BrokerId,
    },
    /// The read of the quorum has failed, so a fenced broker is not known to be down.
    #[error("broker {fenced} may be starting, and DescribeQuorum has failed")]
    MayBeStarting {
        /// The controller's choice.
        winner: BrokerId,
        /// The broker that may have the best log.
        fenced: BrokerId,
    },
    /// A running broker's log is unknown.
    #[error("failed to read the log on broker {unread}, which may be the best one")]
    UnreadLog {
        /// The controller's choice.
        winner: BrokerId,
        /// The broker that has failed the read.
        unread: BrokerId,
    },
    /// The user may not read the logs.
    #[error("the logs were not compared, because this user lacks READ on the topic")]
    DeniedRead {
        /// The controller's choice.
        winner: BrokerId,
    },
    /// Not even the replicas are known.
    #[error("the logs were not compared, because the partition's metadata is not available")]
    UnknownReplicas,
    /// The partition is not offline yet, but this leader is dead or hung.
    #[error("its leader, broker {0}, does not work, but is not fenced")]
    FaultyLeader(BrokerId),
    /// See [`RecoveryObstacle::ShuttingDown`].
    #[error("{}", RecoveryObstacle::ShuttingDown(*.0))]
    ShuttingDown(BrokerId),
    /// The comparison was outdated before the request.
    #[error("a replica's broker has started or stopped while the logs were compared")]
    ReplicasChanged,
}

impl UncleanObstacle {
    /// Returns a stable identifier for use in reports, such as `better_log`.
    pub fn name(self) -> &'static str {
        match self {
            Self::BetterLog { .. } => "better_log",
            Self::StillServing { .. } => "still_serving",
            Self::UnverifiedStop(_) => "unverified_stop",
            Self::Starting { .. } | Self::MayBeStarting { .. } => "broker_starting",
            Self::UnreadLog { .. } | Self::DeniedRead { .. } => "unread_log",
            Self::UnknownReplicas => "unknown_replicas",
            Self::FaultyLeader(_) => "faulty_broker",
            Self::ShuttingDown(_) => "shutting_down",
            Self::ReplicasChanged => "replicas_changed",
        }
    }
}

impl RecoveryPlan {
    /// Returns the winner of an unclean election in the present order, or `None` if no replica is
    /// live. A `forced` winner may ignore the other logs, but not an old leader that
    /// [may acknowledge](RecoveryReplica::may_acknowledge) writes unseen.
    pub fn prove_present_order(
        &self,
        forced: &BTreeSet<BrokerId>,
    ) -> Result<Option<BrokerId>, UncleanObstacle> {
        // Unlike the forecast, the controller can elect a broker that lacks this client's listener.
        let unlisted = self.find_unread(UnreadCause::Unlisted);
        let Some(winner) = self.kafka_choice.or(unlisted) else {
            return Ok(None);
        };

        let is_unconfirmed = |replica: &&RecoveryReplica| {
            replica.may_acknowledge && replica.unread_cause != Some(UnreadCause::Isolated)
        };
        if let Some(leader) = self.replicas.iter().find(is_unconfirmed) {
            return Err(UncleanObstacle::UnverifiedStop(leader.broker));
        }
        if forced.contains(&winner) {
            return Ok(Some(winner));
        }
        if let Some(fenced) = self.find_unread(UnreadCause::Isolated) {
            return Err(UncleanObstacle::StillServing { winner, fenced });
        }

        // No replica order changes such an election, so a recovery could not do better.
        let is_overruled = matches!(self.election, Err(RecoveryObstacle::Overruled(_)));
        let is_denied = |broker| {
            self.replica(broker)
                .is_some_and(|replica| replica.unread_cause == Some(UnreadCause::Denied))
        };
        match self.best {
            Ok(best) if best == winner || is_overruled => Ok(Some(winner)),
            Ok(better) => Err(UncleanObstacle::BetterLog { winner, better }),
            Err(RecoveryObstacle::Starting(starting)) => {
                Err(UncleanObstacle::Starting { winner, starting })
            }
            Err(RecoveryObstacle::Unreadable { broker, .. }) if is_denied(broker) => {
                Err(UncleanObstacle::DeniedRead { winner })
            }
            Err(RecoveryObstacle::Unreadable { broker: unread, .. }) => {
                Err(UncleanObstacle::UnreadLog { winner, unread })
            }
            Err(RecoveryObstacle::ShuttingDown(id)) => Err(UncleanObstacle::ShuttingDown(id)),
            Err(_) => Err(UncleanObstacle::ReplicasChanged),
        }
    }

    fn find_unread(&self, cause: UnreadCause) -> Option<BrokerId> {
        self.replicas
            .iter()
            .find(|replica| replica.unread_cause == Some(cause))
            .map(|replica| replica.broker)
    }
}
