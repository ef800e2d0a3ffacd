//! Detects a stalled disk, and limits its effect on the quorum.
//!
//! Followers can commit without the leader's disk, so no other timer notices that it has stalled.
//! Such a leader resigns if the other voters can replace it. Otherwise it stays, because an
//! election would need its vote, which it cannot persist.
//!
//! A stalled node never changes its election state: the write would block the caller, which could
//! then report nothing. The node starts no election, refuses election requests and ignores later
//! epochs. To its peers that is the same as lost messages, so it cannot affect Raft's safety.

use std::time::Duration;

use klamm_protocol::messages::begin_quorum_epoch::BeginQuorumEpochResponse;
use klamm_protocol::messages::end_quorum_epoch::EndQuorumEpochResponse;
use klamm_protocol::messages::vote::VoteResponse;
use klamm_protocol::{ErrorCode, Offset};

use super::Raft;
use crate::role::Role;
use crate::time::Now;
use crate::{Diagnostic, Request, Response};

/// The disk is stalled after this many checks without a flush, half a fetch timeout apart. Checks
/// are counted instead of time, so that a pause of the whole process is not blamed on the disk.
const STALL_CHECKS: u32 = 3;

/// The wait for the next flush. It exists while the log has unflushed records.
#[derive(Clone, Copy, Debug)]
pub(super) struct FlushWait {
    since: Now,
    /// The flushed offset when the wait began.
    flushed: Offset,
    failed_checks: u32,
    check_at: Duration,
}

impl Raft {
    /// Whether appends have waited for one and a half fetch timeouts without any flush. The stall
    /// ends with the next flush.
    pub fn is_disk_stalled(&self) -> bool {
        self.flush_wait
            .is_some_and(|wait| wait.failed_checks >= STALL_CHECKS)
    }

    /// The start of the wait for a flush, if it has already failed a check.
    pub(super) fn flush_overdue_since(&self) -> Option<Now> {
        let wait = self.flush_wait.filter(|wait| wait.failed_checks > 0)?;
        Some(wait.since)
    }

    pub(super) fn is_flush_overdue(&self) -> bool {
        self.flush_overdue_since().is_some()
    }

    /// The time of the next check for a flush.
    pub(super) fn flush_deadline(&self) -> Option<Duration> {
        let wait = self.flush_wait.filter(|_| !self.is_disk_stalled())?;
        Some(wait.check_at)
    }

    /// Starts, checks or ends the wait for a flush.
    pub(super) fn check_flush(&mut self, now: Now) {
        let (flushed, was_stalled) = (self.log.flushed(), self.is_disk_stalled());
        let is_flushed = self.log.is_flushed();
        let waited = |wait: &FlushWait| now.elapsed.saturating_sub(wait.since.elapsed);
        let is_over = |wait: &mut FlushWait| is_flushed || wait.flushed != flushed;
        if let Some(wait) = self.flush_wait.take_if(is_over)
            && was_stalled
        {
            let waited = waited(&wait);
            self.diagnose(Diagnostic::DiskRecovered { waited });
        }
        if is_flushed {
            return;
        }
        let check_at = now.after(self.settings.fetch_timeout / 2);
        let wait = self.flush_wait.get_or_insert(FlushWait {
            since: now,
            flushed,
            failed_checks: 0,
            check_at,
        });
        if wait.failed_checks >= STALL_CHECKS || !now.is_past(wait.check_at) {
            return;
        }
        wait.failed_checks += 1;
        wait.check_at = check_at;
        if let Role::Follower(role) = &mut self.role {
            // A follower does not fetch before its flush, so the leader is not to blame.
            role.fetch_until = now.after(self.settings.fetch_timeout);
        }
        if wait.failed_checks == STALL_CHECKS {
            let waited = waited(wait);
            self.diagnose(Diagnostic::DiskStalled { waited });
            if self.is_suspended() {
                // The response to a pre-vote could make this node a candidate.
                self.peers.reset();
            }
        }
    }

    /// Whether this node sends no requests and runs no election timers until an overdue flush
    /// completes: it could not persist its candidacy any sooner. A resigned leader is not
    /// suspended, because it must still send EndQuorumEpoch.
    pub(super) fn is_suspended(&self) -> bool {
        self.is_flush_overdue() && !matches!(self.role, Role::Leader(_) | Role::Resigned(_))
    }

    /// Whether this node is a stalled leader that the other voters can replace. A majority must be
    /// fetching, and have flushed records that this node has not. Disks that are all equally slow
    /// therefore cause no resignation.
    pub(super) fn should_resign_for_stall(&self, now: Now) -> bool {
        let (Role::Leader(leader), true) = (&self.role, self.is_disk_stalled()) else {
            return false;
        };
        let ahead = leader.voters.values().filter(|voter| {
            voter.end > Some(self.log.flushed())
                && voter.was_caught_up_within(self.settings.fetch_timeout, now)
        });
        ahead.count() > leader.voters.len() / 2
    }

    /// The error response to `request`, if it is an election request and the disk is stalled. Peers
    /// treat the error like that of a node that is shutting down, and retry.
    pub(super) fn refusal_while_stalled(&self, request: &Request) -> Option<Response> {
        let error_code = ErrorCode::BROKER_NOT_AVAILABLE.0;
        match request {
            _ if !self.is_disk_stalled() => None,
            Request::Vote(_) => Some(Response::Vote(VoteResponse {
                error_code,
                ..Default::default()
            })),
            Request::BeginQuorumEpoch(_) => {
                Some(Response::BeginQuorumEpoch(BeginQuorumEpochResponse {
                    error_code,
                    ..Default::default()
                }))
            }
            Request::EndQuorumEpoch(_) => Some(Response::EndQuorumEpoch(EndQuorumEpochResponse {
                error_code,
                ..Default::default()
            })),
            _ => None,
        }
    }
}
