//! The invariants of groups, as debug assertions. They hold whatever clients send, and from any
//! replayed state. Replay itself is not checked, because compaction removes intermediate states.

use std::collections::BTreeSet;

use crate::assignor::Partitions;
use crate::classic::ClassicGroup;
use crate::classic::State::{self, CompletingRebalance, Empty, PreparingRebalance, Stable};
use crate::consumer::{Assignment, Member};

impl ClassicGroup {
    /// Checks a change to the state `next`.
    pub(crate) fn assert_transition(&self, next: State) {
        debug_assert!(
            matches!(
                (self.state, next),
                (_, PreparingRebalance { .. })
                    // Without an initial delay, the first member's join phase ends at once.
                    | (Empty | PreparingRebalance { .. }, CompletingRebalance)
                    | (PreparingRebalance { .. }, Empty)
                    | (CompletingRebalance, Stable)
            ),
            "a generation has a join phase and then a sync phase: {:?}, then {next:?}",
            self.state
        );
        debug_assert!(
            !matches!(next, CompletingRebalance | Stable)
                || self.members.contains_key(&self.leader),
            "a new generation's leader is a member: {self:?}"
        );
    }

    /// Checks the state after an event.
    pub(crate) fn assert_invariants(&self) {
        let is_joining = matches!(self.state, PreparingRebalance { .. });
        debug_assert!(
            is_joining || self.members.is_empty() == (self.state == Empty),
            "outside the join phase, only an Empty group has no members: {self:?}"
        );
        debug_assert!(
            is_joining || self.members.values().all(|it| it.awaiting_join.is_none()),
            "JoinGroup waits only in the join phase: {self:?}"
        );
        debug_assert!(
            self.state == CompletingRebalance
                || self.members.values().all(|it| it.awaiting_sync.is_none()),
            "SyncGroup waits only in the sync phase: {self:?}"
        );
    }
}

impl Member {
    /// Checks a change of the current assignment. `owned` has the partitions of all members.
    pub(crate) fn assert_transition(&self, next: &Assignment, owned: &Partitions) {
        let last = &self.current;
        let is_new = |it: &_| !last.assigned.contains_key(it) && !last.revoking.contains_key(it);
        debug_assert!(
            (next.owned().filter(|it| is_new(it)))
                .all(|it| self.target.contains(it) && !owned.contains(it)),
            "a member acquires only target partitions without an owner: {self:?}, then {next:?}"
        );
        debug_assert!(
            next.revoking.is_empty() || next.epoch == last.epoch,
            "a member keeps its epoch until it has revoked partitions: {last:?}, then {next:?}"
        );
    }
}

/// Checks the target assignments that an assignor has computed.
pub(crate) fn assert_targets(targets: &[Partitions]) {
    let mut assigned = BTreeSet::new();
    debug_assert!(
        targets.iter().flatten().all(|it| assigned.insert(it)),
        "a partition is in at most one target assignment: {targets:?}"
    );
}
