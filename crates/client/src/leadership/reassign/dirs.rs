//! Starts and cancels the moves between log directories, and announces those of new replicas.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{ConfigValues, DirMove, PartitionId, ReplicaId, TemporaryConfig, View};

use super::{CancelResult, ReassignError, Reassigner, alter_dirs, configs};
use crate::leadership::topic_partition;
use crate::{BrokerId, ClientError, ErrorCode};

type Lists = BTreeMap<PartitionId, Vec<BrokerId>>;

impl Reassigner<'_> {
    /// Cancels moves between log directories, whichever tool has started them.
    ///
    /// Kafka refuses that for a cordoned source, so the call lifts that cordon meanwhile.
    pub async fn cancel_dir_moves(
        &mut self,
        moves: &[DirMove],
    ) -> Result<BTreeMap<ReplicaId, CancelResult>, ReassignError> {
        if moves.is_empty() {
            return Ok(BTreeMap::new());
        }

        // A failed change may still have taken effect, so the cordons are restored in any case.
        let lifted = self.lift_cordons(moves).await;
        let results = alter_dirs::cancel(self.admin, &self.view, moves).await;
        let is_cordon = |config: &TemporaryConfig| matches!(config, TemporaryConfig::Cordon(_));
        let restored = self.restore_selected(is_cordon).await;

        self.record_cancellations(&results).await;
        lifted.and(restored).map(|()| results)
    }

    /// Cancels this run's moves between log directories, and restores their configs. Call this
    /// after dropping the future of [`Self::run`], because a move that is not watched can fill a
    /// disk.
    pub async fn stop_dir_moves(&mut self) -> Result<(), ReassignError> {
        let moves = self.schedule.active_dir_moves(&self.view);
        let is_for_moves = |config: &TemporaryConfig| {
            matches!(
                config,
                TemporaryConfig::DirRate(_) | TemporaryConfig::Cordon(_)
            )
        };
        if moves.is_empty() && !self.file.journal().configs().any(is_for_moves) {
            return Ok(());
        }

        self.require_cancelled(&moves).await?;
        for dir_move in &moves {
            self.schedule.requeue_dir_move(&dir_move.replica());
        }

        self.read().await?;
        let mut journal = self.file.journal().clone();
        self.schedule.update_journal(&self.view, &mut journal);
        self.save(journal)?;
        self.restore_selected(is_for_moves).await
    }

    /// Cancels `moves`, and fails if one of them may still be running.
    pub(super) async fn require_cancelled(
        &mut self,
        moves: &[DirMove],
    ) -> Result<(), ReassignError> {
        for ((partition, broker), result) in self.cancel_dir_moves(moves).await? {
            if let Some(cause) = result.unended_move() {
                return Err(ReassignError::DirMove(
                    topic_partition(&partition),
                    broker,
                    cause,
                ));
            }
        }
        Ok(())
    }

    /// Requests `moves`, and gives up those that a broker rejects. The next view shows the effect
    /// of a request that has failed.
    pub(super) async fn request_dir_moves(&mut self, moves: &[DirMove]) -> Result<(), ClientError> {
        let destinations = moves
            .iter()
            .map(|dir_move| (dir_move.replica(), dir_move.destination.clone()))
            .collect();

        let mut outcome = Ok(());
        for (broker, response) in alter_dirs::alter(self.admin, &self.view, &destinations).await {
            let codes = match response {
                Ok(codes) => codes,
                Err(ClientError::Unsupported { .. }) => {
                    let replicas = destinations.keys().filter(|(_, id)| *id == broker);
                    let code = ErrorCode::UNSUPPORTED_VERSION;
                    replicas.map(|replica| (replica.clone(), code)).collect()
                }
                Err(error) => {
                    outcome = Err(error);
                    continue;
                }
            };

            for (replica, code) in codes {
                if let Some(cause) = rejection(broker, code) {
                    self.schedule.reject_dir_move(&replica, cause);
                }
            }
        }
        outcome
    }

    /// Announces the directories of the new replicas in `lists`, and removes the lists whose
    /// announcements a broker has not accepted.
    pub(super) async fn announce(&mut self, lists: &mut Lists) -> Result<(), ClientError> {
        let dirs = self.schedule.announcements(lists);
        let mut accepted = BTreeSet::new();

        for (broker, response) in alter_dirs::alter(self.admin, &self.view, &dirs).await {
            match response {
                Ok(codes) if codes.values().copied().all(is_accepted) => {
                    accepted.insert(broker);
                }
                Ok(_) | Err(ClientError::Unsupported { .. }) => {
                    self.schedule.reject_announcements(broker);
                }
                Err(error) => return Err(error),
            }
        }

        for (partition, broker) in dirs.keys() {
            if !accepted.contains(broker) {
                lists.remove(partition);
            }
        }
        Ok(())
    }

    async fn lift_cordons(&mut self, moves: &[DirMove]) -> Result<(), ReassignError> {
        let lift = remaining_cordons(&self.view, moves);
        if lift.is_empty() {
            return Ok(());
        }

        let names: Vec<_> = lift.keys().cloned().collect();
        let current = configs::read(self.admin, &self.view, &names).await?;
        let mut journal = self.file.journal().clone();
        let updates = journal.record_cordons(&self.view.cluster, &lift, &current);

        // The original values must be durable before they are overwritten.
        self.save(journal)?;
        let timeout = configs::api_timeout(self.admin);
        configs::write(self.admin, &self.view, &updates, timeout).await
    }
}

/// Whether the broker has started a move, or has recorded the directory of a replica that it lacks.
fn is_accepted(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NONE | ErrorCode::REPLICA_NOT_AVAILABLE | ErrorCode::NOT_LEADER_OR_FOLLOWER
    )
}

/// Explains the response to a move, unless the move has started or is worth another request.
fn rejection(broker: BrokerId, code: ErrorCode) -> Option<String> {
    match code {
        _ if is_accepted(code) => None,
        // Apache Kafka returns the former for a cordoned directory, which is never requested.
        ErrorCode::INVALID_REPLICA_ASSIGNMENT | ErrorCode::UNSUPPORTED_VERSION => Some(format!(
            "broker {broker} does not support moves between log directories"
        )),
        _ => Some(format!("broker {broker} has rejected the move with {code}")),
    }
}

/// Returns the cordons that leave out the sources of `moves`, for the brokers that need a change.
fn remaining_cordons(view: &View, moves: &[DirMove]) -> ConfigValues {
    let brokers: BTreeSet<_> = moves.iter().map(|dir_move| dir_move.broker).collect();

    let mut cordons = ConfigValues::new();
    for broker in brokers {
        let is_source = |path: &&str| {
            let mut own = moves.iter().filter(|dir_move| dir_move.broker == broker);
            own.any(|dir_move| dir_move.source.as_deref() == Some(path))
        };
        let (sources, others): (Vec<_>, Vec<_>) = view
            .reported_dirs(broker)
            .iter()
            .filter(|dir| dir.is_cordoned)
            .map(|dir| dir.path.as_str())
            .partition(is_source);

        if !sources.is_empty() && view.is_configurable(broker) {
            cordons.insert(TemporaryConfig::Cordon(broker.0), others.join(","));
        }
    }
    cordons
}
