//! Recovers replicas whose epoch is later than the leader's.
//!
//! Removed voters without pre-vote can raise their epoch past the quorum's, and a broker that
//! contacts one of them adopts that epoch. An epoch never decreases, so the leader would reject the
//! broker's Fetch requests forever. The leader therefore moves to a later epoch. That is safe: a
//! Vote request from that epoch would have the same effect.

use klamm_protocol::LeaderEpoch;

use super::Raft;
use crate::Diagnostic;
use crate::log_shape::Position;
use crate::role::{Fetch, Role};
use crate::time::Now;

/// How far the leader moves past the replica's epoch. The removed voters may still be holding
/// elections, and must not overtake the quorum again at once.
const MARGIN: i32 = 1_000;

/// The latest epoch that the leader moves to. A corrupt epoch must not use up all epochs.
const MAX_EPOCH: i32 = i32::MAX / 2;

impl Raft {
    /// Handles a Fetch from a later epoch, which has already been rejected.
    pub(super) fn fetched_from_future_epoch(&mut self, fetch: &Fetch, now: Now) {
        let (Role::Leader(leader), Some(replica)) = (&mut self.role, fetch.replica.id.known())
        else {
            return;
        };
        // Usually the replica is right, and this leader has been replaced. Such a leader resigns
        // within two check-quorum periods.
        let delay = self.settings.fetch_timeout.saturating_mul(3);
        let until = now.after(delay);
        // A locked-out replica keeps fetching, so a pause restarts the wait.
        let period = leader.skip_epoch_during.take();
        let period = period.filter(|period| !now.is_past(period.end));
        let skip_at = period.map_or(until, |period| period.start);
        leader.skip_epoch_during = Some(skip_at..until);
        // A skip admits every replica, so one with later records must prevent it for all of them.
        leader.is_superseded |= fetch.tip.epoch > self.epoch;
        if !now.is_past(skip_at) {
            return;
        }
        let may_skip = !leader.is_superseded;
        self.diagnose(Diagnostic::FetchFromFutureEpoch {
            replica,
            replica_epoch: fetch.epoch,
            epoch: self.epoch,
        });
        // Records that the leader lacks may be the last copy of lost metadata. The replica would
        // truncate them if it could fetch.
        let is_prefix = !matches!(self.log.locate(fetch.tip), Position::Diverging(_));
        let epoch = LeaderEpoch(fetch.epoch.0.saturating_add(MARGIN));
        if may_skip && is_prefix && epoch.0 <= MAX_EPOCH && !self.is_flush_overdue() {
            self.diagnose(Diagnostic::EpochSkipped { replica, epoch });
            self.become_unattached(epoch, None, now);
            // No voter has a longer log, so this node need not wait for its election timeout.
            self.become_prospective(now);
        }
    }
}
