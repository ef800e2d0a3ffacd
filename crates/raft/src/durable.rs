//! Ensures that [`Raft`]'s state is written to disk before the messages that depend on it are sent.

use std::ops::Deref;

use bytes::Bytes;
use klamm_protocol::{BrokerId, LeaderEpoch, Offset};

use crate::{
    Answer, Append, AppendError, AppendId, ControlRecord, Diagnostic, ElectionState, Inbound,
    Incident, KRaftVersion, Leadership, Now, OffsetAndEpoch, Output, Raft, RequestId, Response,
    Send, SendError, SnapshotError, SnapshotPart, UpgradeError, VoterSet,
};

/// Control records with their offsets.
pub type ControlRecords = Vec<(Offset, ControlRecord)>;

/// The persistent state of a Raft node. Operations take effect in the order of the calls.
pub trait Storage {
    /// The error from a failed storage operation. After one, the node must stop, because its
    /// on-disk state is unknown.
    type Error;

    /// Writes `quorum-state` and returns when it is durable.
    fn persist(
        &mut self,
        state: ElectionState,
        version: KRaftVersion,
        voters: &VoterSet,
    ) -> Result<(), Self::Error>;

    /// Starts an append. The driver calls [`DurableRaft::flushed`] when it is durable.
    fn append(&mut self, append: Append, now: Now) -> Result<(), Self::Error>;

    /// Removes all records at or after `end`.
    fn truncate(&mut self, end: Offset) -> Result<(), Self::Error>;

    /// Writes a part of a fetched snapshot. Position 0 discards any incomplete snapshot.
    fn write_snapshot(&mut self, part: &SnapshotPart) -> Result<(), Self::Error>;

    /// Checks the snapshot that was fetched from `leader`, before it is installed. If it is
    /// invalid, discards it and returns false; the node then fetches a snapshot again.
    fn validate_snapshot(&mut self, _leader: Option<BrokerId>) -> Result<bool, Self::Error> {
        Ok(true)
    }

    /// Durably replaces the log with the fetched snapshot. Returns its size and control records.
    fn install_snapshot(
        &mut self,
        id: OffsetAndEpoch,
    ) -> Result<(u64, ControlRecords), Self::Error>;
}

/// An output that is safe to act on, because the writes that it depends on have succeeded.
#[derive(Debug)]
#[non_exhaustive]
pub enum Effect {
    /// Send a request, and pass the result to [`DurableRaft::handle_response`].
    Send(Send),
    /// Respond to a request.
    Respond(Answer),
    /// The records before this offset are committed.
    HighWatermark(Offset),
    /// The epoch or its leader has changed.
    Leadership(Leadership),
    /// A fetched snapshot has replaced the log.
    SnapshotInstalled(OffsetAndEpoch),
    /// A problem to log.
    Incident(Incident),
    /// A condition of the node's environment to log.
    Diagnostic(Diagnostic),
}

/// A wrapper around [`Raft`] that enforces write-before-send. It releases a message only after the
/// state that the message depends on is durable.
///
/// It dereferences only to `&Raft`, so [`DurableRaft::poll`] is the only source of messages.
#[derive(Debug)]
pub struct DurableRaft {
    raft: Raft,
    has_failed: bool,
    #[cfg(feature = "testing")]
    skips_persist: bool,
}

impl Deref for DurableRaft {
    type Target = Raft;

    fn deref(&self) -> &Raft {
        &self.raft
    }
}

impl DurableRaft {
    /// Wraps a node whose outputs have not been polled yet.
    pub fn new(raft: Raft) -> Self {
        Self {
            raft,
            has_failed: false,
            #[cfg(feature = "testing")]
            skips_persist: false,
        }
    }

    /// Performs pending writes and returns the next effect. Call it after every input until it
    /// returns `None`. After an error it never writes or returns an effect again.
    pub fn poll<S: Storage>(
        &mut self,
        storage: &mut S,
        now: Now,
    ) -> Result<Option<Effect>, S::Error> {
        // Diagnostics depend on no write, and must not wait for one that blocks.
        if !self.has_failed
            && let Some(diagnostic) = self.raft.poll_diagnostic()
        {
            return Ok(Some(Effect::Diagnostic(diagnostic)));
        }
        while !self.has_failed
            && let Some(output) = self.raft.poll_output()
        {
            let result = self.execute(output, storage, now);
            self.has_failed = result.is_err();
            if let Some(effect) = result? {
                return Ok(Some(effect));
            }
        }
        Ok(None)
    }

    fn execute<S: Storage>(
        &mut self,
        output: Output,
        storage: &mut S,
        now: Now,
    ) -> Result<Option<Effect>, S::Error> {
        match output {
            #[cfg(feature = "testing")]
            Output::Persist(_) if self.skips_persist => {}
            Output::Persist(state) => {
                storage.persist(state, self.kraft_version(), self.voters())?
            }
            Output::Append(append) => storage.append(append, now)?,
            Output::Truncate(end) => storage.truncate(end)?,
            Output::WriteSnapshot(part) => storage.write_snapshot(&part)?,
            Output::InstallSnapshot(_) if !storage.validate_snapshot(self.leader())? => {
                self.raft.snapshot_rejected(now);
            }
            Output::InstallSnapshot(id) => {
                let (len, control) = storage.install_snapshot(id)?;
                self.raft.snapshot_installed(id, len, &control, now);
                return Ok(Some(Effect::SnapshotInstalled(id)));
            }
            Output::Send(send) => return Ok(Some(Effect::Send(send))),
            Output::Answer(answer) => return Ok(Some(Effect::Respond(answer))),
            Output::HighWatermark(offset) => return Ok(Some(Effect::HighWatermark(offset))),
            Output::Leadership(leadership) => return Ok(Some(Effect::Leadership(leadership))),
            Output::Incident(incident) => return Ok(Some(Effect::Incident(incident))),
        }
        Ok(None)
    }

    /// Handles an inbound request. See [`Raft::handle_request`].
    pub fn handle_request(&mut self, inbound: Inbound, now: Now) {
        self.raft.handle_request(inbound, now);
    }

    /// Handles the response to an outbound request, or its failure. See [`Raft::handle_response`].
    pub fn handle_response(
        &mut self,
        id: RequestId,
        result: Result<Response, SendError>,
        now: Now,
    ) {
        self.raft.handle_response(id, result, now);
    }

    /// Marks an append and all earlier ones as durable. See [`Raft::flushed`].
    pub fn flushed(&mut self, append: AppendId, now: Now) {
        self.raft.flushed(append, now);
    }

    /// Processes expired timers. See [`Raft::tick`].
    pub fn tick(&mut self, now: Now) {
        self.raft.tick(now);
    }

    /// Resigns if this node is the leader of `epoch`. See [`Raft::resign`].
    pub fn resign(&mut self, epoch: LeaderEpoch, now: Now) {
        self.raft.resign(epoch, now);
    }

    /// Appends record batches as the leader of `epoch`. See [`Raft::append`].
    pub fn append(
        &mut self,
        epoch: LeaderEpoch,
        batches: Bytes,
        now: Now,
    ) -> Result<Offset, AppendError> {
        self.raft.append(epoch, batches, now)
    }

    /// Upgrades `kraft.version` as the leader of `epoch`. See [`Raft::upgrade`].
    pub fn upgrade(
        &mut self,
        epoch: LeaderEpoch,
        version: KRaftVersion,
        now: Now,
    ) -> Result<Offset, UpgradeError> {
        self.raft.upgrade(epoch, version, now)
    }

    /// Registers a durable snapshot that the caller created. See [`Raft::snapshot_made`].
    pub fn snapshot_made(&mut self, id: OffsetAndEpoch, len: u64) -> Result<(), SnapshotError> {
        self.raft.snapshot_made(id, len)
    }

    /// Advances the log start offset to the end of snapshot `id`. See [`Raft::trim`].
    pub fn trim(&mut self, id: OffsetAndEpoch) -> Result<(), SnapshotError> {
        self.raft.trim(id)
    }

    /// Injects a bug for the simulator to catch: `quorum-state` is no longer written.
    #[cfg(feature = "testing")]
    pub fn skip_persist(&mut self) {
        self.skips_persist = true;
    }
}
