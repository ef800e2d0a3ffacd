//! The counters and timers of a controller.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_controller::{How, LeaderChange, Reason};
use klamm_protocol::Offset;

use super::window::{Idle, Summary, Window};

/// The controller's counters and timers. Its task owns them, so they need no synchronization.
#[derive(Debug)]
pub(crate) struct MetricsRecorder {
    /// How long requests wait in the controller's queue.
    queue_time: Window,
    /// How long the controller takes to handle a request and dispatch the resulting I/O.
    processing_time: Window,
    /// The time from appending metadata records until they are committed.
    commit_latency: Window,
    /// The time from becoming a candidate until a leader is known.
    election_latency: Window,
    candidate_since: Option<Duration>,
    /// How long a broker heartbeat may wait in the queue before it counts as late.
    heartbeat_deadline: Duration,
    pub(crate) late_heartbeats: u64,
    idle: Idle,
    /// The number of partition leader changes, by reason.
    leader_changes: BTreeMap<&'static str, u64>,
    pub(crate) unclean_elections: u64,
    pub(crate) eligible_elections: u64,
    pub(crate) hung_fencings: u64,
    pub(crate) new_active_controllers: u64,
    pub(crate) metadata_errors: u64,
    /// The end offset and time of the append whose commit latency is being measured.
    uncommitted: Option<(Offset, Duration)>,
    last_append_ms: i64,
    snapshot_bytes: u64,
    /// When the last snapshot was written, or the node started.
    snapshot_at: Duration,
}

impl MetricsRecorder {
    pub(crate) fn new(now: Duration, heartbeat_deadline: Duration) -> Self {
        Self {
            queue_time: Window::new(now),
            processing_time: Window::new(now),
            commit_latency: Window::new(now),
            election_latency: Window::new(now),
            candidate_since: None,
            heartbeat_deadline,
            late_heartbeats: 0,
            idle: Idle::new(now),
            leader_changes: Reason::ALL.map(|reason| (reason.name(), 0)).into(),
            unclean_elections: 0,
            eligible_elections: 0,
            hung_fencings: 0,
            new_active_controllers: 0,
            metadata_errors: 0,
            uncommitted: None,
            last_append_ms: 0,
            snapshot_bytes: 0,
            snapshot_at: now,
        }
    }

    /// Records that the controller was idle from `since` until `now`.
    pub(crate) fn record_idle(&mut self, since: Duration, now: Duration) {
        self.idle.waited(now.saturating_sub(since), now);
    }

    /// Records the queue time and processing time of one request.
    pub(crate) fn record_event(&mut self, queued: Duration, started: Duration, now: Duration) {
        self.queue_time.record(started.saturating_sub(queued), now);
        self.processing_time
            .record(now.saturating_sub(started), now);
    }

    /// Records how long a broker heartbeat waited for the controller.
    pub(crate) fn record_heartbeat(&mut self, waited: Duration) {
        self.late_heartbeats += u64::from(waited > self.heartbeat_deadline);
    }

    pub(crate) fn became_candidate(&mut self, now: Duration) {
        self.candidate_since = Some(now);
    }

    /// Records that the quorum has a new leader.
    pub(crate) fn quorum_leader_elected(&mut self, now: Duration) {
        self.new_active_controllers += 1;
        if let Some(since) = self.candidate_since.take() {
            self.election_latency.record(now.saturating_sub(since), now);
        }
    }

    pub(crate) fn leader_changed(&mut self, change: &LeaderChange) {
        *self.leader_changes.entry(change.why.name()).or_default() += 1;
        if change.from != change.to {
            self.unclean_elections += u64::from(change.how.is_unclean());
            self.eligible_elections += u64::from(change.how == How::Eligible);
        }
    }

    /// Updates the metrics after metadata records were appended up to `end`.
    pub(crate) fn appended(&mut self, end: Offset, now: crate::os::Now) {
        self.uncommitted.get_or_insert((end, now.elapsed));
        self.last_append_ms = now.timestamp_ms;
    }

    /// Records a commit latency sample if the new high watermark, `offset`, has reached the end of
    /// the append being timed. Only one append is timed at once.
    pub(crate) fn committed(&mut self, offset: Offset, now: Duration) {
        if let Some((end, since)) = self.uncommitted
            && end <= offset
        {
            self.uncommitted = None;
            self.commit_latency.record(now.saturating_sub(since), now);
        }
    }

    /// Abandons the commit latency sample after a quorum leadership change, because the sampled
    /// records may never commit.
    pub(crate) fn stepped_down(&mut self) {
        self.uncommitted = None;
    }

    pub(crate) fn record_snapshot(&mut self, bytes: u64, now: Duration) {
        self.snapshot_bytes = bytes;
        self.snapshot_at = now;
    }

    pub(crate) fn leader_changes(&self) -> Vec<(&'static str, u64)> {
        self.leader_changes
            .iter()
            .map(|(why, count)| (*why, *count))
            .collect()
    }

    /// Returns the statistics of queue time, processing time, commit latency and election latency.
    pub(crate) fn summaries(&mut self, now: Duration) -> [Summary; 4] {
        [
            self.queue_time.summary(now),
            self.processing_time.summary(now),
            self.commit_latency.summary(now),
            self.election_latency.summary(now),
        ]
    }

    pub(crate) fn idle_ratio(&self, now: Duration) -> f64 {
        self.idle.ratio(now)
    }

    pub(crate) fn last_append_ms(&self) -> i64 {
        self.last_append_ms
    }

    /// The size and age of the last snapshot.
    pub(crate) fn snapshot(&self, now: Duration) -> (u64, Duration) {
        (self.snapshot_bytes, now.saturating_sub(self.snapshot_at))
    }
}
