//! Classifies the next step of a move by what it means for the partition's leadership. A replica
//! order outlives its command, because Kafka's rebalancer elects the first replica.

use crate::{Cluster, Move, Obstacle, Plan, Step};

/// What a change means for the leadership of its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It elects a follower, or makes one that could be elected the preferred leader.
    Promotes,
    /// It demotes a broker in favour of a follower that cannot be elected, for this reason. Such a
    /// follower cannot be compared with the leader either.
    LacksSuccessor(Obstacle),
    /// It makes the present leader the preferred one.
    PrefersLeader,
    /// It keeps the leader, and makes no replica preferred that could be elected.
    ReordersFollowers,
}

impl Plan {
    /// Returns the effect of the [next step](Self::step) of `change`, unless the move is done or
    /// blocked.
    pub fn effect(&self, change: &Move, cluster: &Cluster) -> Option<Effect> {
        let Step::Change { elect, .. } = self.step(change, cluster) else {
            return None;
        };
        if elect {
            return Some(Effect::Promotes);
        }

        let partition = self.locate(change, cluster).ok()?;
        let preferred = self.preferred(change, cluster);
        let needs_successor = !self.is_restore()
            && cluster
                .possible_leaders(partition)
                .any(|id| self.drains(id));
        if partition.preferred_leader() == Some(preferred) && !needs_successor {
            return Some(Effect::ReordersFollowers);
        }
        if partition.leader == Some(preferred) {
            return Some(Effect::PrefersLeader);
        }

        // This broker was preferred although it was down, so its return to that place adds no risk.
        let is_still_down = change.was_down && cluster.is_down(partition, preferred);
        if self.is_restore() && is_still_down && preferred == change.original[0] {
            return Some(Effect::ReordersFollowers);
        }

        let eligibility = self.require_electable(change, partition, cluster, preferred);
        Some(eligibility.map_or_else(Effect::LacksSuccessor, |()| Effect::Promotes))
    }
}
