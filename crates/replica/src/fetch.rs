//! Handling of Fetch, offset lookups and DeleteRecords.

use core::time::Duration;

use klamm_metadata::BrokerEpoch;
use klamm_protocol::{BrokerId, EpochEnd, LeaderEpoch, Offset};

use crate::progress::FollowerLog;
use crate::replica::Role;
use crate::{Brokers, Output, Replica, ReplicaError};

/// The sender of a Fetch request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    /// A follower.
    Replica {
        /// The broker id.
        id: BrokerId,
        /// The broker epoch; `None` if the request has none, as before Fetch version 15.
        epoch: Option<BrokerEpoch>,
    },
    /// A consumer.
    Consumer {
        /// The consumer's isolation level.
        isolation: Isolation,
        /// Whether the consumer may read from a follower (KIP-392).
        any_replica: bool,
    },
}

/// The consumer's isolation level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// `read_uncommitted`: the consumer reads up to the high watermark.
    ReadUncommitted,
    /// `read_committed`: the consumer reads up to the last stable offset.
    ReadCommitted,
}

/// The per-partition fields of a Fetch request. `None` represents -1 on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchPosition {
    /// The leader epoch that the reader knows.
    pub current_leader_epoch: Option<LeaderEpoch>,
    /// The fetch offset.
    pub offset: Offset,
    /// The leader epoch of the record before the fetch offset (version 12 and later).
    pub last_fetched_epoch: Option<LeaderEpoch>,
    /// The follower's log start offset.
    pub log_start: Offset,
}

/// The per-partition result of a Fetch request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchReply {
    /// The offset range to read, or the point where the logs diverge.
    pub found: Readable,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The last stable offset.
    pub last_stable: Offset,
    /// The log start offset.
    pub log_start: Offset,
}

/// The offset range to read, or the point where the logs diverge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readable {
    /// The records in `from..to`, which may be empty.
    Records {
        /// The first offset to read.
        from: Offset,
        /// The exclusive end offset.
        to: Offset,
    },
    /// The reader's log diverges at or before this point and must be truncated.
    Diverging(EpochEnd),
}

impl Replica {
    /// Handles a Fetch request and records the follower's progress.
    pub fn fetch(
        &mut self,
        position: &FetchPosition,
        reader: Reader,
        now: Duration,
        brokers: &dyn Brokers,
    ) -> Result<FetchReply, ReplicaError> {
        let reply = self.read(position, reader)?;
        if let (Reader::Replica { id, epoch }, Readable::Records { .. }) = (reader, reply.found) {
            self.note_fetch(position, id, epoch, now, brokers)?;
        }
        Ok(reply)
    }

    /// Returns the range that a reader may read, without recording progress.
    pub fn read(
        &self,
        position: &FetchPosition,
        reader: Reader,
    ) -> Result<FetchReply, ReplicaError> {
        let leader_only = !matches!(
            reader,
            Reader::Consumer {
                any_replica: true,
                ..
            }
        );
        self.check(position.current_leader_epoch, leader_only)?;
        if let (Role::Leader(leader), Reader::Replica { id, .. }) = (&self.role, reader)
            && !leader.followers.contains_key(&id)
        {
            // If the request has an epoch, this broker has not yet seen the new assignment.
            return Err(match position.current_leader_epoch {
                Some(epoch) => ReplicaError::UnknownReplica(epoch),
                None => ReplicaError::NotLeader,
            });
        }
        let to = match reader {
            Reader::Replica { .. } => self.log.end(),
            Reader::Consumer { isolation, .. } => self.readable_end(isolation),
        };
        let from = position.offset;
        let (start, end) = (self.log.start(), self.log.end());
        let out_of_range = ReplicaError::OffsetOutOfRange {
            asked: from,
            start,
            end,
        };
        let mut found = Readable::Records {
            from,
            to: to.max(from),
        };
        if let Some(epoch) = position.last_fetched_epoch {
            let known = self.log.end_of(epoch).ok_or(out_of_range)?;
            if known.epoch < epoch || known.end < from {
                found = Readable::Diverging(known);
            }
        }
        let is_diverging = matches!(found, Readable::Diverging(_));
        if from < start || from > end && !is_diverging {
            return Err(out_of_range);
        }
        Ok(FetchReply {
            found,
            high_watermark: self.log.high_watermark(),
            last_stable: self.last_stable(),
            log_start: start,
        })
    }

    fn note_fetch(
        &mut self,
        position: &FetchPosition,
        id: BrokerId,
        epoch: Option<BrokerEpoch>,
        now: Duration,
        brokers: &dyn Brokers,
    ) -> Result<(), ReplicaError> {
        let Role::Leader(leader) = &mut self.role else {
            return Err(ReplicaError::NotLeader);
        };
        let known = brokers.standing(id).map(|standing| standing.epoch);
        if epoch.is_some_and(|epoch| known.is_some_and(|known| known > epoch)) {
            return Err(ReplicaError::StaleBrokerEpoch);
        }
        let Some(progress) = leader.followers.get_mut(&id) else {
            return Err(ReplicaError::UnknownReplica(self.leader_epoch));
        };
        let follower = FollowerLog {
            start: position.log_start,
            end: position.offset,
            broker_epoch: epoch,
        };
        progress.fetched(follower, self.log.end(), now);
        if leader.is_joining(id, &self.log, brokers) {
            let isr = leader.isr.committed().clone();
            let epochs = (self.leader_epoch, self.partition_epoch);
            self.last_proposal.0 += 1;
            let proposal = leader.propose(self.last_proposal, &isr, Some(id), epochs.0, epochs.1);
            self.outputs.push_back(Output::AlterPartition(proposal));
        }
        self.advance(now, brokers);
        Ok(())
    }

    /// Records that a follower repeated its last Fetch at time `at`, for lag tracking. Call this
    /// for a Fetch that skipped [`Replica::fetch`] because neither the request nor the replica had
    /// changed.
    ///
    /// The call can wait until just before the next append. Until then the follower is at the log
    /// end offset, so it cannot count as lagging.
    pub fn asked_again(&mut self, follower: BrokerId, at: Duration) {
        let end = self.log.end();
        if let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.followers.get_mut(&follower)
        {
            progress.asked_again(end, at);
        }
    }

    /// Chooses the follower to which the leader redirects a consumer (KIP-392): the most caught-up
    /// in-sync follower that contains `offset` and satisfies `is_near`. Returns `None` if there is
    /// no such follower, or if the leader itself satisfies `is_near`.
    pub fn preferred_read_replica(
        &self,
        offset: Offset,
        is_near: impl Fn(BrokerId) -> bool,
    ) -> Option<BrokerId> {
        let Role::Leader(leader) = &self.role else {
            return None;
        };
        if self.leader.is_some_and(&is_near) {
            return None;
        }
        let candidates = leader.followers.iter().filter_map(|(id, progress)| {
            let log = progress.log?;
            let is_eligible = leader.isr.committed().contains(id)
                && (log.start..=log.end).contains(&offset)
                && is_near(*id);
            is_eligible.then_some((log.end, progress.caught_up_at, *id))
        });
        candidates.max().map(|(.., id)| id)
    }

    /// Validates the current leader epoch of a request that a follower may serve too.
    pub fn check_leader_epoch(&self, epoch: Option<LeaderEpoch>) -> Result<(), ReplicaError> {
        self.check(epoch, false)
    }

    /// The offset after the last record that a consumer may read.
    pub fn readable_end(&self, isolation: Isolation) -> Offset {
        match isolation {
            Isolation::ReadUncommitted => self.log.high_watermark(),
            Isolation::ReadCommitted => self.last_stable(),
        }
    }

    /// Returns the end offset of a leader epoch, for OffsetForLeaderEpoch. `None` (-1 and -1 on the
    /// wire) means that the epoch is unknown.
    pub fn end_of_epoch(
        &self,
        epoch: LeaderEpoch,
        current_leader_epoch: Option<LeaderEpoch>,
    ) -> Result<Option<EpochEnd>, ReplicaError> {
        self.check(current_leader_epoch, true)?;
        Ok(self.log.end_of(epoch))
    }

    /// Returns the latest offset for a ListOffsets request. `isolation` is `None` for a follower. A
    /// new leader rejects consumers until the high watermark reaches the start of its epoch. This
    /// ensures that consumers never see the latest offset decrease.
    pub fn latest_offset(
        &self,
        isolation: Option<Isolation>,
        current_leader_epoch: Option<LeaderEpoch>,
    ) -> Result<Offset, ReplicaError> {
        self.check(current_leader_epoch, true)?;
        match (&self.role, isolation) {
            (Role::Leader(leader), Some(_)) if leader.epoch_start > self.log.high_watermark() => {
                Err(ReplicaError::OffsetNotAvailable(self.leader_epoch))
            }
            (_, Some(isolation)) => Ok(self.readable_end(isolation)),
            (_, None) => Ok(self.log.end()),
        }
    }

    /// Deletes committed records before an offset, for DeleteRecords. `None` means the high
    /// watermark. The request is complete when [`Replica::low_watermark`] reaches the offset.
    pub fn delete_records(&mut self, before: Option<Offset>) -> Result<Offset, ReplicaError> {
        self.check(None, true)?;
        let (start, end) = (self.log.start(), self.log.high_watermark());
        let to = before.unwrap_or(end);
        if to > end || to < Offset(0) {
            return Err(ReplicaError::OffsetOutOfRange {
                asked: to,
                start,
                end,
            });
        }
        if self.log.delete_before(to) {
            self.producers.log_start(to);
            self.outputs.push_back(Output::DeleteBefore(to));
        }
        Ok(to)
    }

    /// The lowest log start offset among the replicas on unfenced brokers.
    pub fn low_watermark(&self, brokers: &dyn Brokers) -> Result<Offset, ReplicaError> {
        let Role::Leader(leader) = &self.role else {
            return Err(ReplicaError::NotLeader);
        };
        let followers = leader.followers.iter();
        let starts = followers
            .filter(|(id, _)| brokers.standing(**id).is_some())
            .map(|(_, progress)| progress.log.map_or(Offset(-1), |log| log.start));
        Ok(starts.fold(self.log.start(), Offset::min))
    }
}
