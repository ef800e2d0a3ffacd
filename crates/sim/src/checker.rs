mod answers;
mod data;
mod model;
mod rules;
mod truth;

use std::collections::BTreeMap;

use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch, Offset};
use klamm_raft::{ElectionState, Incident, Leadership, ReplicaKey, Request, Response, VoterSet};

pub(crate) use self::answers::Answers;
pub(crate) use self::model::{State, place};
pub(crate) use self::truth::Truth;
use crate::disk::{Disk, Entry};

/// Checks Raft's safety invariants. The checker sees only each node's disk and Raft outputs, and
/// never inspects Raft's internal state.
#[derive(Debug, Default)]
pub(crate) struct Checker {
    leaders: BTreeMap<LeaderEpoch, BrokerId>,
    elections: BTreeMap<BrokerId, ElectionState>,
    /// All batches that any node has reported as committed.
    committed: Vec<Entry>,
    /// The number of batches that were committed by the end of each epoch.
    committed_by: BTreeMap<LeaderEpoch, usize>,
    /// The number of committed batches already verified for each node.
    seen: BTreeMap<BrokerId, usize>,
    /// The voter set that was in effect when the latest batch was committed. The VotersRecord that
    /// defines this set may itself still be uncommitted.
    voters: VoterSet,
    /// The node that lost its disk, if any.
    emptied: Option<BrokerId>,
}

impl Checker {
    /// Checks that each epoch has one leader, which has all records that earlier epochs committed.
    /// Delayed votes can elect a leader after a later epoch has committed more.
    pub(crate) fn leadership(
        &mut self,
        node: BrokerId,
        leadership: Leadership,
        disk: &Disk,
    ) -> Result<(), String> {
        if leadership.start.is_none() {
            return Ok(());
        }
        let epoch = leadership.epoch;
        let first = *self.leaders.entry(epoch).or_insert(node);
        if first != node {
            return Err(format!("{first} and {node} both lead epoch {epoch}"));
        }
        let mut has = disk.entries(0, disk.end());
        let earlier = self.committed_by.range(..epoch).map(|(_, count)| *count);
        match self.committed[..earlier.max().unwrap_or(0)]
            .iter()
            .find(|entry| has.next() != Some(**entry))
        {
            None => Ok(()),
            Some(missing) => Err(format!(
                "{node} leads epoch {epoch} without the committed {missing:?}"
            )),
        }
    }

    /// Whether a later epoch than `epoch` has committed records.
    pub(crate) fn is_superseded(&self, epoch: LeaderEpoch) -> bool {
        self.committed.last().is_some_and(|last| last.epoch > epoch)
    }

    /// Checks a node's persisted election state: the epoch never decreases, and the node votes at
    /// most once per epoch.
    pub(crate) fn persisted(&mut self, node: BrokerId, now: ElectionState) -> Result<(), String> {
        let Some(before) = self.elections.insert(node, now) else {
            return Ok(());
        };
        let is_second = |was: bool| was && now.epoch == before.epoch;
        if now.epoch < before.epoch {
            Err(format!("{node} goes back from {before:?} to {now:?}"))
        } else if is_second(before.voted.is_some())
            && now.voted != before.voted
            && (now.voted.is_some() || now.leader.is_none())
        {
            Err(format!("{node} votes twice: {before:?}, then {now:?}"))
        } else if is_second(before.leader.is_some()) && now.leader != before.leader {
            Err(format!("{node} changes the leader of an epoch: {now:?}"))
        } else {
            Ok(())
        }
    }

    /// Checks that a vote is persisted before it is granted.
    pub(crate) fn answered(
        node: BrokerId,
        request: &Request,
        response: &Response,
        disk: &Disk,
    ) -> Result<(), String> {
        let (Request::Vote(request), Response::Vote(response)) = (request, response) else {
            return Ok(());
        };
        let asked = request
            .topics
            .first()
            .and_then(|topic| topic.partitions.first());
        let given = response
            .topics
            .first()
            .and_then(|topic| topic.partitions.first());
        let (Some(asked), Some(given)) = (asked, given) else {
            return Ok(());
        };
        let is_written = disk.election().is_some_and(|state| {
            let voted = state.voted.map(|key| key.id);
            state.epoch.0 == asked.replica_epoch && voted == Some(BrokerId(asked.replica_id))
        });
        match given.vote_granted && !asked.pre_vote && !is_written {
            true => Err(format!("{node} grants a vote that it has not persisted")),
            false => Ok(()),
        }
    }

    /// Checks that committed records never change and are durable on a majority of voters.
    pub(crate) fn committed<'a>(
        &mut self,
        node: BrokerId,
        offset: Offset,
        disk: &Disk,
        voters: &VoterSet,
        disks: impl Fn(ReplicaKey) -> Option<&'a Disk>,
    ) -> Result<(), String> {
        // Skip verified batches: only truncation changes them, and it is checked separately.
        let seen = self.seen.get(&node).copied().unwrap_or(0);
        let entries: Vec<Entry> = disk.entries(seen, offset).collect();
        if entries.last().is_none_or(|last| last.end != offset) {
            return Err(format!(
                "node {node} reported commit offset {offset} twice, or has no batch that ends there"
            ));
        }
        let known = self.committed.get(seen..).unwrap_or_default();
        let differs = |(ours, theirs): &(&Entry, &Entry)| ours != theirs;
        if let Some((is, was)) = entries.iter().zip(known).find(differs) {
            return Err(format!("{node} commits {is:?} where {was:?} was committed"));
        }
        let news = entries.get(known.len()..).unwrap_or_default();
        self.seen.insert(node, seen + entries.len());
        let Some(last) = news.last() else {
            return Ok(());
        };
        let first = self.committed.len();
        let has_all = |key| {
            disks(key).is_some_and(|disk| {
                let has = disk.entries(first, offset);
                disk.flushed() >= offset && has.eq(news.iter().copied())
            })
        };
        let count = voters.iter().filter(|voter| has_all(voter.key)).count();
        if count < voters.len() / 2 + 1 {
            return Err(format!(
                "{node} commits {offset} with {count} of {} voters",
                voters.len()
            ));
        }
        self.committed.extend_from_slice(news);
        // A leader commits only up to a batch of its own epoch.
        self.committed_by.insert(last.epoch, self.committed.len());
        if self.voters != *voters {
            self.voters = voters.clone();
        }
        Ok(())
    }

    /// Checks that the snapshot that a node has installed is a prefix of the committed log.
    pub(crate) fn installed(&self, node: BrokerId, disk: &Disk) -> Result<(), String> {
        let count = disk.entries(0, disk.end()).count();
        match self.committed.get(..count) {
            Some(committed) if disk.entries(0, disk.end()).eq(committed.iter().copied()) => Ok(()),
            _ => Err(format!(
                "{node} installs a snapshot with uncommitted records"
            )),
        }
    }

    /// Checks that a majority of voters still has all committed records after `node` truncated its
    /// log. A minority may lack some records, because a voter can truncate records that the other
    /// voters have meanwhile committed. That voter fetches the records again later.
    pub(crate) fn kept<'a>(
        &self,
        node: BrokerId,
        disks: impl Fn(ReplicaKey) -> Option<&'a Disk>,
    ) -> Result<(), String> {
        let voters = &self.voters;
        let has_all = |key| {
            disks(key).is_some_and(|disk| {
                let has = disk.entries(0, self.end());
                has.eq(self.committed.iter().copied())
            })
        };
        let count = voters.iter().filter(|voter| has_all(voter.key)).count();
        match count > voters.len() / 2 || self.committed.is_empty() {
            true => Ok(()),
            false => Err(format!(
                "after node {node} truncated, only {count} of {} voters have the committed log",
                voters.len()
            )),
        }
    }

    /// Fails if Raft reports a protocol violation that correct peers never cause.
    pub(crate) fn incident(&self, node: BrokerId, incident: &Incident) -> Result<(), String> {
        match incident {
            Incident::QuorumLost { .. } => Ok(()),
            // The other nodes take an emptied node for the voter or leader that it was.
            Incident::UnexpectedError {
                node,
                error: ErrorCode::INVALID_VOTER_KEY,
                ..
            }
            | Incident::InconsistentLeader {
                said: Some(node), ..
            } if self.emptied == Some(*node) => Ok(()),
            incident => Err(format!("{node}: {incident}")),
        }
    }

    /// Forgets which committed batches were verified for a restarted node, which must learn the
    /// high watermark again.
    pub(crate) fn restarted(&mut self, node: BrokerId) {
        self.seen.remove(&node);
    }

    /// Forgets the votes of a node that lost its disk. The node rejoins the quorum as a new
    /// replica.
    pub(crate) fn emptied(&mut self, node: BrokerId) {
        self.elections.remove(&node);
        self.emptied = Some(node);
    }

    /// The highest committed offset that any node has reported.
    pub(crate) fn end(&self) -> Offset {
        self.committed.last().map_or(Offset(0), |last| last.end)
    }
}
