//! Raft's local invariants, as debug assertions. They hold whatever peers send, so a failure is a
//! bug in this crate. The simulator checks the invariants that span several nodes.

use super::Raft;
use crate::ElectionState;
use crate::role::Role;

impl Raft {
    /// Checks a change from the persisted election state to `next`.
    pub(super) fn assert_transition(&self, next: ElectionState) {
        let last = self.persisted;
        debug_assert!(
            next.epoch >= last.epoch,
            "the epoch never decreases: {last:?}, then {next:?}"
        );
        debug_assert!(
            next == last || !self.is_disk_stalled(),
            "a stalled node keeps its election state: {last:?}, then {next:?}"
        );
        if next.epoch > last.epoch {
            return;
        }
        debug_assert!(
            last.leader.is_none() || next.leader == last.leader,
            "an epoch has one leader: {last:?}, then {next:?}"
        );
        let voted = |state: ElectionState| state.voted.map(|key| key.id);
        // A leader's state omits its vote for itself.
        let has_won = next.leader == Some(self.settings.id);
        debug_assert!(
            last.voted.is_none() || voted(next) == voted(last) || has_won,
            "a node votes once per epoch: {last:?}, then {next:?}"
        );
    }

    /// Checks the state after an input.
    pub(super) fn assert_invariants(&self) {
        let log = &self.log;
        debug_assert!(
            log.start() <= log.end() && log.flushed() <= log.end(),
            "the start offset and the flushed offset are within the log: {log:?}"
        );
        debug_assert!(
            self.high_watermark <= Some(log.end()),
            "the high watermark {:?} is within the log: {log:?}",
            self.high_watermark
        );
        debug_assert!(
            log.last_epoch() <= self.epoch,
            "the log has no records from after epoch {}: {log:?}",
            self.epoch
        );
        debug_assert_eq!(
            (self.persisted.epoch, self.persisted.leader),
            (self.epoch, self.leader()),
            "the epoch and its leader are persisted"
        );
        if let Role::Leader(leader) = &self.role {
            debug_assert!(
                log.last_epoch() == self.epoch && leader.epoch_start < log.end(),
                "a leader's log ends with records of its epoch {}: {log:?}",
                self.epoch
            );
            debug_assert!(
                leader.high_watermark.is_none_or(|offset| {
                    offset > leader.epoch_start && Some(offset) == self.high_watermark
                }),
                "a leader's high watermark {:?} covers a record of its epoch and never falls \
                 behind the known one, {:?}",
                leader.high_watermark,
                self.high_watermark
            );
        }
    }
}
