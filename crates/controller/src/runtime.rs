//! The controller runtime: the state machine that both the server and the simulator drive.
//!
//! [`Runtime`] handles standby replay, activation, pending responses, failure detection, periodic
//! tasks and the snapshot policy. Its driver supplies the time, the network and a
//! [`MetadataStorage`], and repeats three steps:
//!
//! 1. Call [`Runtime::poll`] until it returns `None`, and act on each [`Output`]. This must follow
//!    every input, a tick included.
//! 2. Wait for an input or for [`Runtime::deadline`]. Raft messages and disk completions go to the
//!    [`DurableRaft`]. Other requests are decided through [`Runtime::active`], and their responses
//!    go to [`Runtime::respond_after`].
//! 3. Call [`Runtime::tick`].
//!
//! A decision that may be slow is computed elsewhere, from the [`Basis`] that
//! [`Runtime::begin_decision`] returns. Meanwhile the driver keeps repeating these steps.
//!
//! # Images
//!
//! A standby applies committed records incrementally. On activation it also applies the uncommitted
//! end of its log. The active controller applies records as it appends them, so that each decision
//! sees the previous ones. Whatever depends on them (responses, including those to reads, leader
//! change reports and snapshots) waits for the high watermark.
//!
//! A controller that steps down must discard its uncommitted records. It therefore keeps a
//! copy-on-write checkpoint of a recent committed image, and resumes replay from there. A sole
//! voter keeps no checkpoint, because no other controller can replace it.

mod activation;
mod active;
mod basis;
mod batches;
mod checkpoints;
mod config;
mod connections;
mod detector;
mod leaderless;
mod output;
mod periodic;
mod probes;
mod rebalance;
mod registration;
mod replay;
mod replica_monitor;
mod snapshot;
mod successors;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

use std::time::Duration;

use klamm_metadata::{Broker, Features, Image};
use klamm_protocol::Offset;
use klamm_raft::{DurableRaft, Now, Raft};
use thiserror::Error;

pub use active::{Active, Pending, WriteError};
pub use basis::{Basis, Revision};
pub use config::Config;
pub use connections::ConnectionId;
pub use detector::Evidence;
pub use output::{LeaderChanges, Output};
pub use probes::{Probe, ProbeOutcome};
pub use replay::MetadataStorage;
pub use replica_monitor::{
    BrokerHealth, HUNG_BROKER_TRANSACTION, LogComparison, Obstacle, ProbeFailure, ProbedReplica,
    Readmission, ReplicaEvent, ReplicaProbe, ReplicaQuery, ReplicaReading,
};
pub use snapshot::{Snapshot, SnapshotPolicy};

use active::ActiveState;
use checkpoints::Checkpoints;
use output::{Deferred, Outbox};
use probes::Probes;
use replay::Replay;

/// The minimum duration of a controller stall (a period in which it did not run) that is reported.
const REPORTED_STALL: Duration = Duration::from_secs(1);

/// A failure after which the controller must stop.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum Error<E> {
    /// Reading or writing the metadata storage failed.
    #[error(transparent)]
    Storage(#[from] E),
    /// The metadata log is empty, and there are no bootstrap records to initialise it with.
    #[error("the metadata log is empty and there are no bootstrap records")]
    NoBootstrap,
    /// The latest snapshot and the log after it have no `metadata.version`. Bootstrapping would
    /// replace an existing cluster's metadata.
    #[error(
        "the metadata snapshot at offset {0} has no metadata.version; follow \"Replacing a disk\" \
         in docs/nodes/quorum-recovery.md"
    )]
    NoMetadataVersion(Offset),
    /// The records that a controller appends on becoming active could not be written.
    #[error(transparent)]
    Activation(WriteError),
}

/// The state machine of one controller, active or standby. `T` is a token that the caller chooses
/// to identify a response that is waiting for a commit.
#[derive(Debug)]
pub struct Runtime<T> {
    config: Config,
    /// The committed metadata of a standby. It is empty on the active controller.
    committed: Replay,
    active: Option<ActiveState>,
    /// The earliest time at which a standby may send ControllerRegistration again.
    register_at: Duration,
    snapshots: SnapshotPolicy,
    outbox: Outbox<T>,
    probes: Probes,
}

impl<T> Runtime<T> {
    /// Creates a standby controller. The first call to `poll` loads its metadata from storage.
    pub fn new(config: Config, snapshots: SnapshotPolicy) -> Self {
        Self {
            config,
            committed: Replay::default(),
            active: None,
            register_at: Duration::ZERO,
            snapshots,
            outbox: Outbox::new(),
            probes: Probes::default(),
        }
    }

    /// Performs pending storage operations, replays committed records, and activates or steps down
    /// if the Raft leader changed. Returns the next output, or `None` if there is nothing to do.
    pub fn poll<S: MetadataStorage>(
        &mut self,
        raft: &mut DurableRaft,
        storage: &mut S,
        now: Now,
    ) -> Result<Option<Output<T>>, Error<S::Error>> {
        loop {
            // Raft goes first, so that the storage has every record before the replay reads it.
            if let Some(effect) = raft.poll(storage, now)? {
                return Ok(Some(Output::Raft(effect)));
            }
            if let Some(state) = self.active.take_if(|state| !state.is_current(raft)) {
                self.step_down(state);
            }
            match &mut self.active {
                Some(state) if state.is_poisoned => {
                    let mut replay = state.checkpoints.committed.clone();
                    replay.advance(raft.log().end(), raft, storage)?;
                    state.image = replay.loader.into_image();
                    state.is_poisoned = false;
                    self.outbox.push(Output::ImageRebuilt);
                }
                Some(state) => state.committed_end = high_watermark(raft),
                None => {
                    let bytes = self
                        .committed
                        .advance(high_watermark(raft), raft, storage)?;
                    self.snapshots.add_bytes(bytes, now.elapsed);
                    if raft.is_leader() {
                        self.activate(raft, storage, now)?;
                        continue;
                    }
                    self.register_standby(raft, now);
                }
            }
            self.capture_image(raft, now);
            self.release(raft);
            return Ok(self.outbox.pop());
        }
    }

    fn activate<S: MetadataStorage>(
        &mut self,
        raft: &mut DurableRaft,
        storage: &mut S,
        now: Now,
    ) -> Result<(), Error<S::Error>> {
        let committed_features = self.committed_features().clone();
        let mut replay = std::mem::take(&mut self.committed);
        let checkpoint = needs_checkpoints(raft).then(|| replay.clone());
        let bytes = replay.advance(raft.log().end(), raft, storage)?;
        self.snapshots.add_bytes(bytes, now.elapsed);
        let records =
            activation::records(&replay.loader, snapshot_end(raft), &self.config, storage)?;
        let image = replay.loader.into_image();
        self.outbox
            .defer(replay.end, Deferred::Features(image.features().clone()));
        self.active = Some(ActiveState::new(
            image,
            committed_features,
            Checkpoints::new(checkpoint.unwrap_or_default()),
            &self.config,
            raft,
            now,
        ));
        let mut active = self.active(raft, now).expect("this node is the leader");
        active.write_activation(&records).map_err(Error::Activation)
    }

    fn step_down(&mut self, state: ActiveState) {
        let is_committed = state.end <= state.committed_end && !state.is_poisoned;
        #[cfg(feature = "testing")]
        let is_committed =
            is_committed || matches!(self.config.fault, Some(testing::Fault::KeepUncommitted));
        self.committed = match is_committed {
            true => Replay::new(state.image, state.committed_end),
            false => state.checkpoints.committed,
        };
        for (end, deferred) in self.outbox.take_deferred() {
            match deferred {
                Deferred::Response(token) => self.outbox.push(Output::NotController(token)),
                Deferred::Snapshot(_) => self.snapshots.finished(),
                Deferred::LeaderChanges(changes) => {
                    self.outbox
                        .defer(end, Deferred::InDoubt(state.epoch, changes));
                }
                Deferred::InDoubt(..) => self.outbox.defer(end, deferred),
                Deferred::Features(_) => {}
            }
        }
    }

    /// Copies the metadata image if an on-disk snapshot or an in-memory checkpoint is due. The copy
    /// is used only once its records are committed.
    fn capture_image(&mut self, raft: &Raft, now: Now) {
        let end = self.end(raft);
        let is_snapshot_due = self.can_snapshot(raft) && self.snapshots.start_if_due(now.elapsed);
        if let Some(state) = &mut self.active
            && needs_checkpoints(raft)
        {
            // A snapshot allows the log after an older checkpoint to be deleted.
            state
                .checkpoints
                .capture(&state.image, end, is_snapshot_due);
            state.checkpoints.commit(state.committed_end);
        }
        if is_snapshot_due {
            let snapshot = Snapshot::at(end, self.image(), raft);
            self.outbox
                .defer(end, Deferred::Snapshot(Box::new(snapshot)));
        }
    }

    fn can_snapshot(&self, raft: &Raft) -> bool {
        // A snapshot without `metadata.version` is invalid. This also rules out offset 0, where a
        // controller is after it steps down before its first commit.
        self.image().features().metadata_version().is_some()
            && snapshot_end(raft) < self.end(raft)
            && (self.is_active() || !self.committed.loader.in_transaction())
    }

    fn release(&mut self, raft: &Raft) {
        while let Some((end, deferred)) = self.outbox.pop_deferred(high_watermark(raft)) {
            match deferred {
                Deferred::Response(token) => self.outbox.push(Output::Respond(token)),
                Deferred::LeaderChanges(changes) => {
                    self.outbox.push(Output::LeadersChanged(changes))
                }
                Deferred::InDoubt(epoch, changes) => {
                    if raft.log().epoch_before(end) == Some(epoch) {
                        self.outbox.push(Output::LeadersChanged(changes));
                    }
                }
                Deferred::Snapshot(snapshot) => self.outbox.push(Output::Snapshot(snapshot)),
                Deferred::Features(features) => {
                    if let Some(state) = &mut self.active {
                        state.committed_features = features;
                    }
                }
            }
        }
    }

    /// Borrows the active controller to handle one request or event. Returns `None` on a standby,
    /// and after a failed write until `poll` has rebuilt the image.
    pub fn active<'a>(&'a mut self, raft: &'a mut DurableRaft, now: Now) -> Option<Active<'a, T>> {
        let state = self
            .active
            .as_mut()
            .filter(|state| state.is_current(raft) && !state.is_poisoned)?;
        let stall = state
            .detector
            .discount_stall(state.image.cluster(), crate::Now(now.elapsed));
        state.successors.discount_stall(stall);
        if let Some(replicas) = &mut state.replicas {
            replicas.discount_stall(stall);
        }
        if stall >= REPORTED_STALL {
            self.outbox.push(Output::Stalled(stall));
        }
        Some(Active {
            state,
            config: &self.config,
            snapshots: &mut self.snapshots,
            outbox: &mut self.outbox,
            probes: &mut self.probes,
            raft,
            now,
        })
    }

    /// Defers a response until the high watermark reaches `at`. `token` identifies the response.
    /// `poll` returns the token exactly once: in [`Output::Respond`] after the commit, or in
    /// [`Output::NotController`] if this controller steps down first.
    pub fn respond_after(&mut self, at: Offset, token: T) {
        #[cfg(feature = "testing")]
        if matches!(self.config.fault, Some(testing::Fault::RespondBeforeCommit)) {
            return self.outbox.push(Output::Respond(token));
        }
        self.outbox.defer(at, Deferred::Response(token));
    }

    /// Runs the timers of Raft and of the active controller.
    ///
    /// If the caller has unhandled requests in its queue, `queued_since` must be no later than the
    /// arrival time of the oldest one. Broker timeouts are then checked against that time instead
    /// of `now`, so that a broker is not fenced while its heartbeat waits in the queue.
    pub fn tick(&mut self, raft: &mut DurableRaft, now: Now, queued_since: Option<Duration>) {
        #[cfg(feature = "testing")]
        let queued_since = queued_since
            .filter(|_| !matches!(self.config.fault, Some(testing::Fault::IgnoreQueue)));
        raft.tick(now);
        if self.config.probes {
            self.validate_listeners(raft, now);
        }
        if let Some(mut active) = self.active(raft, now)
            && let Err(error) = active.tick(crate::Now(queued_since.unwrap_or(now.elapsed)))
        {
            self.outbox.push(Output::TaskFailed(error));
        }
    }

    fn validate_listeners(&mut self, raft: &Raft, now: Now) {
        let active = self.active.as_ref();
        let image = active.map_or(self.committed.loader.image(), |state| &state.image);
        // The address in an outdated registration may belong to another process by now.
        let should_probe = |broker: &Broker| {
            self.config.local_broker != Some(broker.id)
                && match active {
                    Some(state) => state.detector.is_connected(broker),
                    None => raft.leader().is_some() && raft.high_watermark().is_some(),
                }
        };
        let now = crate::Now(now.elapsed);
        self.probes
            .validate(image.cluster(), should_probe, &mut self.outbox, now);
    }

    /// Reports the outcome of a liveness probe of a broker's listener, which the runtime requested
    /// with [`Output::Probe`].
    pub fn probe_finished(
        &mut self,
        raft: &mut DurableRaft,
        probe: &Probe,
        outcome: ProbeOutcome,
        now: Now,
    ) {
        let at = crate::Now(now.elapsed);
        self.probes.finished(probe, outcome, &mut self.outbox, at);
        if let Some(active) = self.active(raft, now) {
            active.state.detector.probe_finished(probe, outcome, at);
        }
    }

    /// The latest time at which to call [`Runtime::tick`], on the same clock as [`Now::elapsed`].
    ///
    /// The deadline can still be in the past right after a tick. This happens while older requests
    /// are queued: a broker timeout fires only after the caller has handled them.
    pub fn deadline(&self, raft: &Raft) -> Option<Duration> {
        let active = self.active.as_ref().and_then(ActiveState::deadline);
        let snapshot = self
            .snapshots
            .deadline()
            .filter(|_| self.can_snapshot(raft));
        let validation = self.probes.deadline().map(|at| at.0);
        [raft.deadline(), active, snapshot, validation]
            .into_iter()
            .flatten()
            .min()
    }

    /// Reports that the caller has finished writing the snapshot from an [`Output::Snapshot`],
    /// whether or not the write succeeded.
    pub fn snapshot_finished(&mut self) {
        self.snapshots.finished();
    }

    /// Makes a snapshot due, because the latest one is damaged. It is taken as soon as the log has
    /// a newer record.
    pub fn request_snapshot(&mut self, now: Now) {
        self.snapshots.make_due(now.elapsed);
    }

    /// Whether this node is the active controller.
    pub fn is_active(&self) -> bool {
        self.active.is_some()
    }

    /// Whether this node is active, but its activation records are not committed yet.
    pub fn is_activating(&self) -> bool {
        self.active
            .as_ref()
            .is_some_and(|state| state.committed_end < state.activation_end)
    }

    /// The current metadata. On the active controller it includes uncommitted records.
    pub fn image(&self) -> &Image {
        self.active
            .as_ref()
            .map_or(self.committed.loader.image(), |state| &state.image)
    }

    /// The offset after the last record in [`Runtime::image`].
    pub fn end(&self, raft: &Raft) -> Offset {
        if self.is_active() {
            raft.log().end()
        } else {
            self.committed.end
        }
    }

    /// The finalized features as of the high watermark. The ApiVersions handler must use them so
    /// that it can respond without waiting for a commit. Waiting could deadlock, because voters
    /// must exchange ApiVersions before they can commit anything.
    pub fn committed_features(&self) -> &Features {
        self.active
            .as_ref()
            .map_or(self.image().features(), |state| &state.committed_features)
    }

    /// The number of responses that are waiting for the high watermark.
    pub fn pending_responses(&self) -> usize {
        self.outbox.pending_responses()
    }

    /// The time since the broker's last heartbeat; `None` on a standby or without a session.
    pub fn heartbeat_age(&self, broker: &Broker, now: Now) -> Option<Duration> {
        let sessions = &self.active.as_ref()?.detector.sessions;
        sessions.unheard_for(broker, crate::Now(now.elapsed))
    }

    /// What replica probes have shown about a broker; `None` on a standby or without such probes.
    pub fn broker_health(&self, broker: &Broker) -> Option<BrokerHealth> {
        Some(self.active.as_ref()?.replicas.as_ref()?.health(broker.id))
    }

    /// The number of unclean elections that wait for a comparison of logs.
    pub fn pending_unclean_elections(&self) -> usize {
        let replicas = self.active.as_ref().and_then(|it| it.replicas.as_ref());
        replicas.map_or(0, replica_monitor::ReplicaMonitor::pending_elections)
    }
}

fn high_watermark(raft: &Raft) -> Offset {
    raft.high_watermark().unwrap_or(Offset(0))
}

/// The end offset of the latest snapshot, or 0 if there is at most the bootstrap snapshot.
fn snapshot_end(raft: &Raft) -> Offset {
    raft.log()
        .latest_snapshot()
        .map_or(Offset(0), |id| id.offset)
}

fn needs_checkpoints(raft: &Raft) -> bool {
    raft.voters().len() > 1
}
