//! Follower fetching and truncation.
//!
//! A follower detects divergence by the leader epoch of its last record. An empty log has no such
//! epoch, and after an unclean election the leader may hold new records below that log's start
//! offset. A follower that resumed there would join the ISR without them. It therefore *probes*
//! first: it fetches at offset 0, which cannot admit it to the ISR ahead of any committed record,
//! and restarts its log at the leader's log start offset.
//!
//! Unlike in Apache Kafka, a follower keeps its high watermark if a new leader reports a lower one.

use bytes::Bytes;
use klamm_protocol::data::clients::AbortedTxn;
use klamm_protocol::records::{Batch, Batches, RecordBatch};
use klamm_protocol::{BrokerId, EpochEnd, ErrorCode, LeaderEpoch, Offset};

use crate::replica::Role;
use crate::{FetchedError, Output, Replica};

/// Follower state.
#[derive(Debug, Default)]
pub(crate) struct Follower {
    phase: Phase,
    /// Whether the leader is known to have no records below this log's start offset, other than
    /// those that this replica deleted.
    is_start_verified: bool,
}

impl Follower {
    /// `is_electable` is whether the replica is in the ISR or the ELR. Such a replica has had every
    /// committed record, and must not give up its log end offset for a probe.
    pub(crate) fn new(is_electable: bool) -> Self {
        Self {
            phase: Phase::Fetching,
            is_start_verified: is_electable,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Fetching,
    /// The fetch offset is out of range. The leader's log start and end offsets must be requested.
    OutOfRange,
    /// The leader has a newer epoch. The follower waits for a metadata update.
    Fenced,
}

/// A follower's next Fetch request for a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fetch {
    /// The leader to fetch from.
    pub leader: BrokerId,
    /// The leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The fetch offset. This is the log end offset, or 0 while an empty log has yet to be compared
    /// with the leader's log start offset.
    pub offset: Offset,
    /// The leader epoch of the record before the fetch offset; `None` is -1 on the wire.
    pub last_fetched_epoch: Option<LeaderEpoch>,
    /// The follower's log start offset.
    pub log_start: Offset,
}

/// The leader's Fetch response for a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchAnswer {
    /// The partition's error.
    pub error: ErrorCode,
    /// The diverging epoch, if the logs diverge.
    pub diverging: Option<EpochEnd>,
    /// The leader's high watermark.
    pub high_watermark: Offset,
    /// The leader's log start offset.
    pub log_start: Offset,
    /// The encoded record batches; the last one may be cut off by the fetch size limit.
    pub records: Bytes,
}

/// The result of handling a Fetch response.
#[derive(Debug)]
pub enum Fetched {
    /// The response does not match the current request and was ignored.
    Stale,
    /// The response had no records. Its high watermark and log start offset were applied.
    NoRecords,
    /// Write these batches, then call [`Replica::replicated`].
    Append(Replication),
    /// The follower's log diverges from the leader's. The caller must execute the queued
    /// `Output::Truncate` or `Output::Restart` and then fetch again. Truncation below the high
    /// watermark loses committed records and indicates an unclean leader election.
    Cut {
        /// Whether committed records are truncated.
        below_high_watermark: bool,
    },
    /// The fetch offset is out of range. Request the leader's earliest and latest offsets, then
    /// call [`Replica::leader_offsets`].
    AskOffsets,
    /// The fetch failed with this error, or made no progress. Fetch again after a backoff.
    Retry(ErrorCode),
    /// The leader has a newer leader epoch. Fetch again after the next metadata update.
    AwaitMetadata,
}

/// Batches to append unchanged to a follower's log.
#[derive(Debug)]
#[must_use]
pub struct Replication {
    /// The encoded record batches, all complete and validated.
    pub bytes: Bytes,
    batches: Vec<RecordBatch>,
    high_watermark: Offset,
    log_start: Offset,
}

impl Replication {
    /// The batches in [`Replication::bytes`].
    pub fn batches(&self) -> &[RecordBatch] {
        &self.batches
    }
}

/// The leader's log start and end offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderOffsets {
    /// The earliest offset.
    pub start: Offset,
    /// The log end offset.
    pub end: Offset,
}

impl Replica {
    /// Returns the next fetch, or `None` if this replica is the leader or cannot currently fetch.
    pub fn next_fetch(&self) -> Option<Fetch> {
        let fetching = matches!(&self.role, Role::Follower(it) if it.phase == Phase::Fetching);
        let leader = self.leader.filter(|_| fetching)?;
        Some(Fetch {
            leader,
            leader_epoch: self.leader_epoch,
            offset: match self.is_probing() {
                true => Offset(0),
                false => self.log.end(),
            },
            last_fetched_epoch: self.log.last_epoch(),
            log_start: self.log.start(),
        })
    }

    /// Whether the follower must learn the leader's log start offset before it replicates.
    fn is_probing(&self) -> bool {
        matches!(&self.role, Role::Follower(it) if !it.is_start_verified)
            && self.log.start() > Offset(0)
            && self.log.start() == self.log.end()
            && self.log.last_epoch().is_none()
    }

    /// Handles the response to [`Replica::next_fetch`]. An error means that the records are
    /// invalid: nothing is applied, and the caller retries after a backoff.
    pub fn fetched(&mut self, asked: &Fetch, answer: FetchAnswer) -> Result<Fetched, FetchedError> {
        // Local retention may have moved the log start offset. The response must still be applied,
        // because a fetch session does not repeat its high watermark.
        let expected = Fetch {
            log_start: self.log.start(),
            ..*asked
        };
        if self.next_fetch() != Some(expected) {
            return Ok(Fetched::Stale);
        }
        match (answer.error, answer.diverging) {
            (ErrorCode::NONE, None) if self.is_probing() => {
                self.restart(asked.offset);
                Ok(Fetched::Cut {
                    below_high_watermark: false,
                })
            }
            (ErrorCode::NONE, None) => self.take_records(asked, answer),
            (ErrorCode::NONE, Some(diverging)) => Ok(self.cut(diverging)),
            (ErrorCode::OFFSET_OUT_OF_RANGE, _) => {
                self.set_phase(Phase::OutOfRange);
                Ok(Fetched::AskOffsets)
            }
            (ErrorCode::FENCED_LEADER_EPOCH, _) => {
                self.set_phase(Phase::Fenced);
                Ok(Fetched::AwaitMetadata)
            }
            (error, _) => Ok(Fetched::Retry(error)),
        }
    }

    fn set_phase(&mut self, phase: Phase) {
        if let Role::Follower(follower) = &mut self.role {
            follower.phase = phase;
        }
    }

    pub(crate) fn set_start_verified(&mut self, is_verified: bool) {
        if let Role::Follower(follower) = &mut self.role {
            follower.is_start_verified = is_verified;
        }
    }

    fn cut(&mut self, diverging: EpochEnd) -> Fetched {
        let before = (self.log.end(), self.log.last_epoch());
        let high_watermark = self.log.high_watermark();
        let to = self.log.truncation_offset(diverging);
        self.truncate(to);
        if before == (self.log.end(), self.log.last_epoch()) {
            // Nothing was truncated, so an immediate retry would get the same response.
            return Fetched::Retry(ErrorCode::NONE);
        }
        Fetched::Cut {
            below_high_watermark: to < high_watermark,
        }
    }

    fn take_records(
        &mut self,
        asked: &Fetch,
        answer: FetchAnswer,
    ) -> Result<Fetched, FetchedError> {
        let mut batches = Vec::new();
        let mut len = 0;
        let mut walk = Batches::new(answer.records.clone());
        let mut end = self.log.end();
        let mut epoch = self.log.last_epoch().unwrap_or(LeaderEpoch(-1));
        while let Some(batch) = walk.next().transpose()? {
            let Batch::V2(batch) = batch else {
                return Err(FetchedError::Format(batch.magic()));
            };
            let header = batch.header();
            // Batches from a newer leader epoch must wait for a fetch in that epoch.
            if header.partition_leader_epoch > asked.leader_epoch {
                break;
            }
            batch.verify_crc()?;
            let (base, last) = (header.base_offset, header.last_offset());
            // The leader's log start offset may be inside a batch. An empty log accepts that batch.
            let contains_start = batches.is_empty() && self.log.start() == end && last >= end;
            if last < base || last.0 == i64::MAX || base < end && !contains_start {
                return Err(FetchedError::Gap { base, last, end });
            }
            if header.partition_leader_epoch < epoch {
                return Err(FetchedError::Epoch {
                    base,
                    epoch: header.partition_leader_epoch,
                    before: epoch,
                });
            }
            epoch = header.partition_leader_epoch;
            end = Offset(last.0 + 1);
            len = walk.position();
            batches.push(batch);
        }
        let replication = Replication {
            bytes: answer.records.slice(..len),
            batches,
            high_watermark: answer.high_watermark,
            log_start: answer.log_start,
        };
        let Some(first) = replication.batches.first() else {
            self.follow_leader(&replication);
            return Ok(Fetched::NoRecords);
        };
        let base = first.header().base_offset;
        if base < self.log.end() {
            self.restart(base);
        }
        Ok(Fetched::Append(replication))
    }

    /// Reports that the caller has written the fetched batches to the log. No other mutating method
    /// may be called between [`Replica::fetched`] and this one.
    ///
    /// Collects the aborted transactions of these batches in `aborted`. If a transaction marker
    /// cannot be decoded, the other batches are still applied and an error is returned.
    pub fn replicated(
        &mut self,
        replication: &Replication,
        aborted: &mut Vec<AbortedTxn>,
    ) -> Result<(), FetchedError> {
        let mut result = Ok(());
        for batch in &replication.batches {
            let header = batch.header();
            let end = Offset(header.last_offset().0 + 1);
            self.log
                .append(header.partition_leader_epoch, header.base_offset, end);
            match self.producers.apply(batch) {
                Ok(transaction) => aborted.extend(transaction),
                Err(error) => result = Err(error.into()),
            }
        }
        self.follow_leader(replication);
        result
    }

    /// Applies the leader's high watermark and log start offset.
    fn follow_leader(&mut self, replication: &Replication) {
        if self.log.raise_high_watermark(replication.high_watermark) {
            let high_watermark = self.log.high_watermark();
            self.producers.high_watermark(high_watermark);
            self.outputs
                .push_back(Output::HighWatermark(high_watermark));
        }
        let start = replication.log_start.min(self.log.high_watermark());
        if self.log.delete_before(start) {
            self.producers.log_start(start);
            self.outputs.push_back(Output::DeleteBefore(start));
        }
    }

    /// Handles the leader's log start and end offsets, which the caller requested after an
    /// out-of-range fetch ([`Fetched::AskOffsets`]). If [`Replica::next_fetch`] is unchanged
    /// afterwards, as after an error, the caller must back off before it retries.
    pub fn leader_offsets(&mut self, asked: &Fetch, leader: Result<LeaderOffsets, ErrorCode>) {
        let is_open = matches!(&self.role, Role::Follower(it) if it.phase == Phase::OutOfRange);
        if !is_open || asked.leader_epoch != self.leader_epoch {
            return;
        }
        let leader = match leader {
            Ok(leader) if (Offset(0)..=leader.end).contains(&leader.start) => leader,
            Err(ErrorCode::FENCED_LEADER_EPOCH) => return self.set_phase(Phase::Fenced),
            Ok(_) | Err(_) => return self.set_phase(Phase::Fetching),
        };
        self.set_phase(Phase::Fetching);
        let is_disjoint = leader.start > self.log.end() || leader.end < self.log.start();
        let last = self.log.epochs().last();
        if let Some(last) = last.filter(|last| last.epoch > self.leader_epoch) {
            // That epoch never existed: the field, which the CRC does not cover, is corrupt.
            self.truncate(last.start);
        } else if is_disjoint || self.is_probing() {
            self.set_start_verified(true);
            if leader.start != self.log.start() {
                self.restart(leader.start);
            }
        } else if leader.end < self.log.end() {
            self.truncate(leader.end);
        }
    }

    pub(crate) fn restart(&mut self, at: Offset) {
        self.log.restart(at);
        self.producers = crate::Producers::new(at);
        self.outputs.push_back(Output::Restart(at));
    }
}

#[cfg(test)]
mod tests;
