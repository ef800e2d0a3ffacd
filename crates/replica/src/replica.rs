//! The replica state machine and its role transitions.

use core::time::Duration;
use std::collections::VecDeque;

use klamm_metadata::{Partition, Replicas};
use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch, Offset, PartitionEpoch};

use crate::follower::Follower;
use crate::leader::Leader;
use crate::verification::Verifications;
use crate::{
    Brokers, CommittedIsr, LogState, Output, Producers, ProposalId, ReplicaError, Settings,
};

/// This broker's replica of a partition.
///
/// # Contract
///
/// Each mutating method is an input and may queue outputs. The caller must execute them in order
/// ([`Replica::poll_output`]) before the next input, holding the partition's lock throughout. Times
/// are monotonic durations since an arbitrary origin.
///
/// - In any role, [`Replica::update`] applies the partition's state from the metadata log.
/// - To produce, call [`Replica::admit`], write the batch, and call [`Replica::appended`], then
///   [`Replica::await_commit`] for acks=all. If the write fails, the state is unchanged and the
///   caller calls [`Replica::fail`].
/// - To serve fetches, call [`Replica::fetch`] for a new request, [`Replica::read`] to recheck a
///   delayed one, and [`Replica::asked_again`] for requests skipped because nothing changed.
/// - To maintain the ISR, call [`Replica::tick`] twice per `replica.lag.time.max.ms`, and
///   [`Replica::isr_answered`] with the controller's response.
/// - To follow, call [`Replica::next_fetch`] and [`Replica::fetched`], write the batches, and call
///   [`Replica::replicated`].
/// - A batch is never acknowledged before it is written. As in Kafka, replication does not wait for
///   fsync.
#[derive(Debug)]
pub struct Replica {
    broker: BrokerId,
    pub(crate) settings: Settings,
    pub(crate) log: LogState,
    pub(crate) producers: Producers,
    pub(crate) verifications: Verifications,
    pub(crate) role: Role,
    pub(crate) leader: Option<BrokerId>,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) partition_epoch: PartitionEpoch,
    pub(crate) outputs: VecDeque<Output>,
    /// The id of the latest ISR proposal. This counter is not reset on a role change. A late
    /// AlterPartition response therefore cannot match a proposal from a newer leader epoch.
    pub(crate) last_proposal: ProposalId,
}

#[derive(Debug)]
pub(crate) enum Role {
    Offline,
    Follower(Follower),
    Leader(Leader),
}

/// The replica's role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleKind {
    /// The replica's log directory has failed.
    Offline,
    /// The replica is a follower, and fetches from the leader if there is one.
    Follower,
    /// The replica is the leader.
    Leader,
}

impl Replica {
    /// Creates a replica from its recovered log, before its role is known. `producers` must cover
    /// the whole log.
    pub fn new(
        broker: BrokerId,
        log: LogState,
        mut producers: Producers,
        settings: Settings,
    ) -> Self {
        producers.high_watermark(log.high_watermark());
        Self {
            broker,
            settings,
            log,
            producers,
            verifications: Verifications::default(),
            role: Role::Follower(Follower::default()),
            leader: None,
            leader_epoch: LeaderEpoch(-1),
            partition_epoch: PartitionEpoch(-1),
            last_proposal: ProposalId(0),
            outputs: VecDeque::new(),
        }
    }

    /// Returns the next output to execute.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// The replica's role.
    pub fn role(&self) -> RoleKind {
        match self.role {
            Role::Offline => RoleKind::Offline,
            Role::Follower(_) => RoleKind::Follower,
            Role::Leader(_) => RoleKind::Leader,
        }
    }

    /// The leader, if there is one.
    pub fn leader(&self) -> Option<BrokerId> {
        self.leader
    }

    /// The leader epoch; -1 before anything is known of the partition.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// The partition epoch; -1 before anything is known of the partition.
    pub fn partition_epoch(&self) -> PartitionEpoch {
        self.partition_epoch
    }

    /// The log's start and end offsets, high watermark and leader epochs.
    pub fn log(&self) -> &LogState {
        &self.log
    }

    /// The producer state.
    pub fn producers(&self) -> &Producers {
        &self.producers
    }

    /// The committed ISR; empty unless this replica is the leader.
    pub fn isr(&self) -> &[BrokerId] {
        match &self.role {
            Role::Leader(leader) => leader.isr.committed(),
            _ => &[],
        }
    }

    /// The last stable offset: the limit for `read_committed` consumers.
    pub fn last_stable(&self) -> Offset {
        let high_watermark = self.log.high_watermark();
        let unstable = self.producers.first_unstable();
        unstable.map_or(high_watermark, |first| {
            first.max(self.log.start()).min(high_watermark)
        })
    }

    /// Updates the settings. They take effect at the next input or tick.
    pub fn set_settings(&mut self, settings: Settings) {
        self.settings = settings;
    }

    /// Installs the producer state rebuilt for [`Output::RebuildProducers`].
    pub fn set_producers(&mut self, producers: Producers) {
        self.producers = producers;
        self.producers.high_watermark(self.log.high_watermark());
    }

    /// Removes idle producers; see [`Producers::expire`].
    pub fn expire_producers(&mut self, now_ms: i64, expiration_ms: i64) {
        self.producers.expire(now_ms, expiration_ms);
        self.verifications.expire(now_ms, expiration_ms);
    }

    /// Applies the partition's state from the metadata log. Returns false if the state was ignored,
    /// because it is stale or the replica is offline. The state is stale if an AlterPartition
    /// response has already delivered a newer one.
    pub fn update(&mut self, partition: &Partition, now: Duration, brokers: &dyn Brokers) -> bool {
        let is_stale = partition.partition_epoch() < self.partition_epoch
            || partition.leader_epoch() < self.leader_epoch;
        if is_stale || matches!(self.role, Role::Offline) {
            return false;
        }
        let previous_epoch = self.leader_epoch;
        // An AlterPartition response already delivered this ISR. Keep any proposal made since then
        // pending.
        let is_known_isr = partition.partition_epoch() == self.partition_epoch;
        self.leader = partition.leader().known();
        self.leader_epoch = partition.leader_epoch();
        self.partition_epoch = partition.partition_epoch();
        if self.leader == Some(self.broker) {
            self.lead(partition, previous_epoch, is_known_isr, now);
            self.advance(now, brokers);
        } else {
            self.follow(partition, self.leader_epoch > previous_epoch);
        }
        true
    }

    fn lead(
        &mut self,
        partition: &Partition,
        previous_epoch: LeaderEpoch,
        is_known_isr: bool,
        now: Duration,
    ) {
        let others = partition.replicas().filtered(|id| id != self.broker);
        let start = self.log.end();
        let is_new = !matches!(self.role, Role::Leader(_));
        if is_new {
            self.role = Role::Leader(Leader::new(start));
        }
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        leader.set_followers(&others);
        if is_new || !is_known_isr {
            leader.commit(partition.isr().clone());
        }
        if is_new || self.leader_epoch > previous_epoch {
            // Metadata updates can be merged. Another broker may have led in a skipped epoch, and
            // the followers may have truncated their logs to match it.
            let has_skipped = self.leader_epoch.0 > previous_epoch.0.saturating_add(1);
            leader.begin(start, is_new || has_skipped, now);
            let epoch = self.leader_epoch;
            if self.log.begin_epoch(epoch) {
                self.outputs.push_back(Output::BeginEpoch { epoch, start });
            }
        }
    }

    fn follow(&mut self, partition: &Partition, is_new_epoch: bool) {
        self.refuse_waiters(ReplicaError::NotLeader);
        self.verifications.clear();
        if is_new_epoch || !matches!(self.role, Role::Follower(_)) {
            let is_electable =
                partition.isr().contains(&self.broker) || partition.elr().contains(&self.broker);
            self.role = Role::Follower(Follower::new(is_electable));
        }
        // Without leader epochs divergence is undetectable, so keep only committed records.
        if is_new_epoch && self.log.last_epoch().is_none() {
            self.truncate(self.log.high_watermark());
        }
    }

    /// Takes the replica offline after a log directory or write failure.
    pub fn fail(&mut self) {
        self.refuse_waiters(ReplicaError::Offline);
        self.role = Role::Offline;
        self.leader = None;
    }

    fn refuse_waiters(&mut self, error: ReplicaError) {
        if let Role::Leader(leader) = &mut self.role {
            leader.waiting.refuse(error.into(), &mut self.outputs);
        }
    }

    /// Truncates the in-memory state and queues the truncation of the log. If `end` is below the
    /// log start offset, the log restarts there.
    pub(crate) fn truncate(&mut self, end: Offset) {
        if end < self.log.start() {
            self.set_start_verified(false);
            return self.restart(end);
        }
        self.log.truncate(end);
        self.outputs.push_back(Output::Truncate(self.log.end()));
        if self.producers.end() > self.log.end() {
            self.outputs.push_back(Output::RebuildProducers);
        }
    }

    /// Reports the actual log end offset after an [`Output::Truncate`] that removed more than
    /// requested. This happens when the requested offset is inside a batch.
    pub fn truncated(&mut self, end: Offset) {
        if end < self.log.end() {
            self.truncate(end);
        }
    }

    /// Reports that retention advanced the log start offset.
    pub fn log_start_moved(&mut self, to: Offset) {
        if self.log.delete_before(to) {
            self.producers.log_start(to);
        }
    }

    /// Validates a request's current leader epoch and the replica's role.
    pub(crate) fn check(
        &self,
        asked: Option<LeaderEpoch>,
        leader_only: bool,
    ) -> Result<(), ReplicaError> {
        if matches!(self.role, Role::Offline) {
            return Err(ReplicaError::Offline);
        }
        let current = self.leader_epoch;
        match asked {
            Some(asked) if asked < current => {
                Err(ReplicaError::FencedLeaderEpoch { asked, current })
            }
            Some(asked) if asked > current => {
                Err(ReplicaError::UnknownLeaderEpoch { asked, current })
            }
            _ if leader_only && !matches!(self.role, Role::Leader(_)) => {
                Err(ReplicaError::NotLeader)
            }
            _ => Ok(()),
        }
    }

    /// Runs the leader's periodic lag check, and proposes removing lagging followers from the ISR.
    /// Also recomputes the high watermark. A follower that is about to join the ISR holds the high
    /// watermark back, but no longer does once it lags.
    pub fn tick(&mut self, now: Duration, brokers: &dyn Brokers) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let lagging = leader.lagging(&self.log, &self.settings, now);
        if !lagging.is_empty() {
            let isr = leader.isr.committed();
            let isr: Replicas = isr.filtered(|id| !lagging.contains(&id));
            self.last_proposal.0 += 1;
            let proposal = leader.propose(
                self.last_proposal,
                &isr,
                None,
                self.leader_epoch,
                self.partition_epoch,
            );
            self.outputs.push_back(Output::AlterPartition(proposal));
        }
        self.advance(now, brokers);
    }

    /// Handles the response to an ISR proposal, or the failure of the request.
    pub fn isr_answered(
        &mut self,
        id: ProposalId,
        answer: Result<CommittedIsr, ErrorCode>,
        now: Duration,
        brokers: &dyn Brokers,
    ) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        // The metadata update may have arrived before the response.
        let Some(proposal) = leader.isr.pending(id) else {
            return;
        };
        match answer {
            Ok(committed)
                if committed.leader_epoch == self.leader_epoch
                    && committed.partition_epoch >= self.partition_epoch =>
            {
                self.partition_epoch = committed.partition_epoch;
                leader.commit(committed.isr);
                self.advance(now, brokers);
            }
            Ok(_) => {}
            // The controller rejected the proposal, and the committed state is still current.
            Err(ErrorCode::OPERATION_NOT_ATTEMPTED | ErrorCode::INELIGIBLE_REPLICA) => {
                leader.isr.withdraw();
            }
            // Wait for the metadata update. Until then the proposal may or may not have been
            // applied, so the maximal ISR stays in effect.
            Err(
                ErrorCode::FENCED_LEADER_EPOCH
                | ErrorCode::INVALID_UPDATE_VERSION
                | ErrorCode::INVALID_REQUEST
                | ErrorCode::NEW_LEADER_ELECTED
                | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                | ErrorCode::UNKNOWN_TOPIC_ID,
            ) => {}
            Err(_) => {
                proposal.attempt = proposal.attempt.saturating_add(1);
                let again = Output::AlterPartition(proposal.clone());
                self.outputs.push_back(again);
            }
        }
    }

    /// Advances the leader's high watermark and completes the requests waiting for it.
    pub(crate) fn advance(&mut self, now: Duration, brokers: &dyn Brokers) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(to) = leader.committed_to(&self.log, &self.settings, now, brokers) else {
            return;
        };
        if self.log.raise_high_watermark(to) {
            let high_watermark = self.log.high_watermark();
            self.producers.high_watermark(high_watermark);
            self.outputs
                .push_back(Output::HighWatermark(high_watermark));
            let result = leader.check_after_append(&self.settings);
            leader
                .waiting
                .answer(high_watermark, result, &mut self.outputs);
        }
    }
}

#[cfg(test)]
mod tests;
