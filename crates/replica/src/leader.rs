//! Leader state: ISR membership, the high watermark and delayed acknowledgements.
//!
//! A proposed ISR counts until its AlterPartition response arrives. Apache Kafka forgets the
//! proposal when the metadata log repeats the ISR of an earlier response, although it may still be
//! applied.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use klamm_metadata::Replicas;
use klamm_protocol::{BrokerId, LeaderEpoch, Offset, PartitionEpoch};

use crate::isr::Isr;
use crate::progress::Progress;
use crate::{
    Acked, Brokers, IsrMember, LogState, Output, ProduceError, ProposalId, ProposedIsr, Settings,
    WaiterId,
};

/// The state that a replica keeps while it is the partition leader.
#[derive(Debug)]
pub(crate) struct Leader {
    /// The start offset of the leader epoch.
    pub(crate) epoch_start: Offset,
    pub(crate) followers: BTreeMap<BrokerId, Progress>,
    pub(crate) isr: Isr,
    pub(crate) waiting: Waiting,
}

impl Leader {
    pub(crate) fn new(epoch_start: Offset) -> Self {
        Self {
            epoch_start,
            followers: BTreeMap::new(),
            isr: Isr::new(Replicas::NONE),
            waiting: Waiting::default(),
        }
    }

    /// Updates the set of followers.
    pub(crate) fn set_followers(&mut self, others: &[BrokerId]) {
        self.followers.retain(|id, _| others.contains(id));
        for id in others {
            self.followers.entry(*id).or_default();
        }
    }

    /// Starts a leader epoch. `is_new` is false if this replica also led the preceding epoch.
    pub(crate) fn begin(&mut self, start: Offset, is_new: bool, now: Duration) {
        self.epoch_start = start;
        for (id, progress) in &mut self.followers {
            let in_sync = self.isr.committed().contains(id);
            progress.reset(now, start, is_new, in_sync);
        }
    }

    /// Applies an ISR that the controller has committed. A follower removed from the ISR no longer
    /// counts as caught up until it fetches again. Otherwise the high watermark would keep waiting
    /// for a follower whose broker is alive but whose log directory has failed.
    pub(crate) fn commit(&mut self, isr: Replicas) {
        for (id, progress) in &mut self.followers {
            if self.isr.committed().contains(id) && !isr.contains(id) {
                progress.left();
            }
        }
        self.isr = Isr::new(isr);
    }

    /// `min.insync.replicas`, capped at the replication factor.
    pub(crate) fn min_isr(&self, settings: &Settings) -> usize {
        settings.min_insync_replicas.min(self.followers.len() + 1)
    }

    /// Checks that the ISR is still large enough to acknowledge an appended batch.
    pub(crate) fn check_after_append(&self, settings: &Settings) -> Result<(), ProduceError> {
        if self.isr.maximal_len() < self.min_isr(settings) {
            return Err(ProduceError::NotEnoughReplicasAfterAppend);
        }
        Ok(())
    }

    /// Computes the offset that the high watermark may advance to. Returns `None` while the ISR is
    /// smaller than `min.insync.replicas`, whatever `acks` the producers use (KIP-966). Nothing is
    /// committed during that time. A replica that leaves the ISR then still has all committed
    /// records, so it remains eligible for election.
    pub(crate) fn committed_to(
        &self,
        log: &LogState,
        settings: &Settings,
        now: Duration,
        brokers: &dyn Brokers,
    ) -> Option<Offset> {
        if self.isr.committed().len() < self.min_isr(settings) {
            return None;
        }
        let mut to = log.end();
        for (id, progress) in &self.followers {
            // An ISR member that has not fetched yet blocks the high watermark.
            let end = progress.log.map_or(Offset(-1), |log| log.end);
            // Wait for a follower that is about to join, or it might never reach the high
            // watermark.
            if end < to
                && (self.isr.is_maximal_member(*id)
                    || progress.is_caught_up(log.end(), now, settings.lag_time_max)
                        && may_join(*id, progress, brokers))
            {
                to = end;
            }
        }
        Some(to)
    }

    /// Whether to propose adding a follower to the ISR. The follower must have reached both the
    /// high watermark and the start offset of this leader epoch. The high watermark alone is not
    /// enough, because the previous leader may have committed records beyond it.
    pub(crate) fn is_joining(&self, id: BrokerId, log: &LogState, brokers: &dyn Brokers) -> bool {
        let Some(progress) = self.followers.get(&id) else {
            return false;
        };
        let is_in_sync = progress
            .log
            .is_some_and(|it| it.end >= log.high_watermark() && it.end >= self.epoch_start);
        !self.isr.is_pending()
            && !self.isr.committed().contains(&id)
            && is_in_sync
            && may_join(id, progress, brokers)
    }

    /// The ISR members that have lagged for too long. Empty while a proposal is pending.
    pub(crate) fn lagging(
        &self,
        log: &LogState,
        settings: &Settings,
        now: Duration,
    ) -> Vec<BrokerId> {
        if self.isr.is_pending() {
            return Vec::new();
        }
        let lag_max = settings.lag_time_max;
        let followers = self.followers.iter();
        followers
            .filter(|(id, _)| self.isr.committed().contains(id))
            .filter(|(_, progress)| !progress.is_caught_up(log.end(), now, lag_max))
            .map(|(id, _)| *id)
            .collect()
    }

    pub(crate) fn propose(
        &mut self,
        id: ProposalId,
        isr: &[BrokerId],
        joins: Option<BrokerId>,
        leader_epoch: LeaderEpoch,
        partition_epoch: PartitionEpoch,
    ) -> ProposedIsr {
        let member = |broker: &BrokerId| IsrMember {
            broker: *broker,
            epoch: self.broker_epoch(*broker),
        };
        let proposal = ProposedIsr {
            id,
            attempt: 0,
            leader_epoch,
            partition_epoch,
            isr: isr.iter().chain(joins.as_ref()).map(member).collect(),
        };
        self.isr.propose(proposal.clone(), joins);
        proposal
    }

    fn broker_epoch(&self, id: BrokerId) -> Option<klamm_metadata::BrokerEpoch> {
        self.followers.get(&id)?.log?.broker_epoch
    }
}

/// Whether a follower's broker registration makes it eligible for the ISR (KIP-841, KIP-903).
fn may_join(id: BrokerId, progress: &Progress, brokers: &dyn Brokers) -> bool {
    let (Some(log), Some(standing)) = (progress.log, brokers.standing(id)) else {
        return false;
    };
    !standing.is_shutting_down && log.broker_epoch.is_none_or(|epoch| epoch == standing.epoch)
}

/// Produce requests with acks=all that are waiting for the high watermark.
#[derive(Debug, Default)]
pub(crate) struct Waiting {
    /// The waiting requests, ordered by the offset that the high watermark must reach for each.
    by_end: BTreeSet<(Offset, WaiterId)>,
    last: u64,
}

impl Waiting {
    pub(crate) fn add(&mut self, end: Offset) -> WaiterId {
        self.last += 1;
        let waiter = WaiterId(self.last);
        self.by_end.insert((end, waiter));
        waiter
    }

    pub(crate) fn remove(&mut self, waiter: WaiterId) -> bool {
        let before = self.by_end.len();
        self.by_end.retain(|(_, id)| *id != waiter);
        self.by_end.len() != before
    }

    pub(crate) fn answer(
        &mut self,
        high_watermark: Offset,
        result: Result<(), ProduceError>,
        outputs: &mut VecDeque<Output>,
    ) {
        while let Some((_, waiter)) = self
            .by_end
            .first()
            .filter(|(end, _)| *end <= high_watermark)
        {
            let waiter = *waiter;
            self.by_end.pop_first();
            outputs.push_back(Output::Acked(Acked { waiter, result }));
        }
    }

    pub(crate) fn refuse(&mut self, error: ProduceError, outputs: &mut VecDeque<Output>) {
        self.answer(Offset(i64::MAX), Err(error), outputs);
    }
}
