//! The leader election rules.

use klamm_metadata::{LeaderRecoveryState, Replicas};
use klamm_protocol::BrokerId;

#[cfg(test)]
mod tests;

/// The policy that determines which replicas may be elected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ElectionKind {
    /// The normal election. Keeps the current leader if possible, and otherwise elects an
    /// up-to-date replica.
    Online,
    /// Like `Online`, but tries the preferred replica first.
    Preferred,
    /// Like `Online`, but elects any live replica if no up-to-date replica is available. This may
    /// lose records.
    Unclean,
    /// Like `Online`, but never elects a replica that may have lost records. Used while an
    /// up-to-date replica may still return.
    CleanOnly,
}

/// The rule by which the leader was selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum How {
    /// The current leader was retained.
    Kept,
    /// The leader was elected from the ISR.
    InSync,
    /// The ISR is empty and the leader was elected from the ELR, so it has every committed record.
    Eligible,
    /// The last known leader was elected as the best remaining choice. Its unflushed records may be
    /// lost.
    LastKnownLeader,
    /// A live but out-of-sync replica was elected. Records may be lost.
    Unclean,
    /// No replica can be elected.
    Nobody,
}

impl How {
    /// Whether the election was unclean, meaning that the new leader may lack committed records.
    pub fn is_unclean(self) -> bool {
        matches!(self, Self::LastKnownLeader | Self::Unclean)
    }
}

/// The partition state on which a leader election is based. It already includes the change that
/// triggered the election, such as an ISR shrink.
#[derive(Clone, Copy, Debug)]
pub struct Candidates<'a> {
    /// The replicas in the order of the assignment: the preferred leader first.
    pub replicas: &'a [BrokerId],
    /// The in-sync replicas.
    pub isr: &'a [BrokerId],
    /// The eligible leader replicas.
    pub elr: &'a [BrokerId],
    /// The last known leader, if the partition is leaderless.
    pub last_known_elr: &'a [BrokerId],
    /// The current leader, or [`BrokerId::NONE`].
    pub leader: BrokerId,
    /// Whether the partition's leader is still recovering from an unclean election.
    pub recovery: LeaderRecoveryState,
    /// Whether the eligible leader replicas feature (KIP-966) is enabled.
    pub elr_enabled: bool,
}

/// The partition's state after an election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Election {
    /// The leader, or [`BrokerId::NONE`].
    pub leader: BrokerId,
    /// The in-sync replicas.
    pub isr: Replicas,
    /// The eligible leader replicas.
    pub elr: Replicas,
    /// The last known leader, if the partition is leaderless.
    pub last_known_elr: Replicas,
    /// Whether the partition's leader is still recovering from an unclean election.
    pub recovery: LeaderRecoveryState,
    /// The rule by which the leader was selected.
    pub how: How,
}

impl Candidates<'_> {
    /// Selects the leader. Every leader change goes through this function.
    ///
    /// `is_live` returns whether a replica's broker is registered, unfenced and not shutting down,
    /// and its log directory is online.
    pub fn elect(&self, kind: ElectionKind, is_live: impl Fn(BrokerId) -> bool) -> Election {
        let (leader, how) = self.pick(kind, is_live);
        let unclean = how.is_unclean();
        let alone = || Replicas::from(leader);
        Election {
            isr: match how {
                How::Eligible | How::LastKnownLeader | How::Unclean => alone(),
                How::Kept | How::InSync | How::Nobody => self.isr.iter().copied().collect(),
            },
            elr: match unclean {
                true => Replicas::NONE,
                false => self
                    .elr
                    .iter()
                    .copied()
                    .filter(|b| how == How::Kept || *b != leader)
                    .collect(),
            },
            last_known_elr: match leader.known() {
                Some(_) => Replicas::NONE,
                None if self.last_known_elr.is_empty() => self.leader.known().into_iter().collect(),
                None => self.last_known_elr.iter().copied().collect(),
            },
            recovery: if unclean {
                LeaderRecoveryState::Recovering
            } else {
                self.recovery
            },
            leader,
            how,
        }
    }

    fn pick(&self, kind: ElectionKind, is_live: impl Fn(BrokerId) -> bool) -> (BrokerId, How) {
        let is_valid = |broker: BrokerId| {
            let has_everything =
                self.isr.contains(&broker) || self.isr.is_empty() && self.elr.contains(&broker);
            has_everything && is_live(broker)
        };
        let preferred = self
            .replicas
            .first()
            .copied()
            .filter(|_| kind == ElectionKind::Preferred);
        let mut clean = preferred
            .into_iter()
            .chain(self.leader.known())
            .chain(self.replicas.iter().copied());
        if let Some(leader) = clean.find(|broker| is_valid(*broker)) {
            let how = match () {
                () if leader == self.leader => How::Kept,
                () if self.isr.contains(&leader) => How::InSync,
                () => How::Eligible,
            };
            return (leader, how);
        }
        if let [last] = *self.last_known_elr
            && self.elr_enabled
            && kind != ElectionKind::CleanOnly
            && self.isr.is_empty()
            && self.elr.is_empty()
            && is_live(last)
        {
            return (last, How::LastKnownLeader);
        }
        let mut any = self
            .replicas
            .iter()
            .copied()
            .filter(|_| kind == ElectionKind::Unclean);
        match any.find(|broker| is_live(*broker)) {
            Some(leader) => (leader, How::Unclean),
            None => (BrokerId::NONE, How::Nobody),
        }
    }
}
