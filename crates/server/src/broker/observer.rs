//! The metadata source of a broker-only node: a Raft observer with its own copy of the log.

use std::time::Duration;

use klamm_controller::runtime::{Snapshot, SnapshotPolicy};
use klamm_protocol::Offset;
use klamm_raft::Effect;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::sleep_until;

use super::feed::Feed;
use super::follower::Follower;
use crate::os::Clock;
use crate::quorum::shared::{ActiveController, set};
use crate::quorum::{DiskEvent, Loaded, Outcome, Quorum, StoreError, Transport, snapshot_policy};
use crate::settings::MetadataLogSettings;

/// Follows the metadata quorum.
#[derive(Debug)]
pub(crate) struct Observer {
    clock: Clock,
    settings: MetadataLogSettings,
    quorum: Quorum,
    transport: Transport,
    follower: Follower,
    snapshots: SnapshotPolicy,
    active: watch::Sender<Option<ActiveController>>,
    feed: Feed,
}

/// The channels that the observer receives on.
#[derive(Debug)]
pub(crate) struct Inputs {
    pub(crate) disk: mpsc::UnboundedReceiver<DiskEvent>,
    pub(crate) outcomes: mpsc::UnboundedReceiver<Outcome>,
    pub(crate) stop: oneshot::Receiver<()>,
}

/// The channels that the observer publishes to.
#[derive(Debug)]
pub(crate) struct Outputs {
    pub(crate) active: watch::Sender<Option<ActiveController>>,
    pub(crate) feed: Feed,
}

impl Observer {
    pub(crate) fn new(
        clock: Clock,
        settings: MetadataLogSettings,
        quorum: Quorum,
        transport: Transport,
        outputs: Outputs,
    ) -> Result<Self, StoreError> {
        let mut observer = Self {
            snapshots: snapshot_policy(&settings),
            clock,
            settings,
            quorum,
            transport,
            follower: Follower::default(),
            active: outputs.active,
            feed: outputs.feed,
        };
        // Only the snapshot is known to be committed until the leader sends its high watermark.
        let committed = observer.quorum.raft().high_watermark();
        observer.reload(committed.unwrap_or_default())?;
        Ok(observer)
    }

    /// Runs until stopped or until a storage error occurs.
    pub(crate) async fn run(mut self, mut inputs: Inputs) -> Result<(), StoreError> {
        loop {
            self.drain_outputs()?;
            let deadline = self.deadline().map(|at| self.clock.instant(at).into());
            let time_comes = async {
                match deadline {
                    Some(deadline) => sleep_until(deadline).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                _ = &mut inputs.stop => return Ok(()),
                Some(event) = inputs.disk.recv() => self.disk_event(event)?,
                Some(Outcome { id, response, .. }) = inputs.outcomes.recv() => {
                    self.quorum.raft.handle_response(id, response, self.clock.now().into());
                }
                () = time_comes => {}
            }
            self.quorum.raft.tick(self.clock.now().into());
        }
    }

    fn disk_event(&mut self, event: DiskEvent) -> Result<(), StoreError> {
        if event.finishes_snapshot() {
            self.snapshots.finished();
        }
        self.quorum
            .handle_disk_event(event, self.clock.now().into())
    }

    /// Processes Raft outputs until none remain.
    fn drain_outputs(&mut self) -> Result<(), StoreError> {
        let now = self.clock.now().into();
        while let Some(effect) = self.quorum.raft.poll(&mut self.quorum.storage, now)? {
            match self.quorum.dispatch(effect, now) {
                Some(Effect::HighWatermark(offset)) => self.committed(offset)?,
                Some(Effect::SnapshotInstalled(id)) => self.reload(id.offset)?,
                Some(Effect::Send(send)) => self.transport.send(send),
                _ => {}
            }
        }
        self.publish();
        self.make_snapshot();
        Ok(())
    }

    /// Reloads the image from the snapshot and log, up to `end`.
    fn reload(&mut self, end: Offset) -> Result<(), StoreError> {
        let Loaded { loader, log_bytes } = self.quorum.store().load(end)?;
        self.snapshots = snapshot_policy(&self.settings);
        self.snapshots.add_bytes(log_bytes, self.clock.elapsed());
        self.follower = Follower::new(loader, end);
        Ok(())
    }

    fn committed(&mut self, offset: Offset) -> Result<(), StoreError> {
        self.transport.prefetch(self.quorum.raft().voters());
        let follower = &mut self.follower;
        let mut bytes = 0;
        let store = self.quorum.store();
        self.quorum
            .storage
            .visit(follower.end(), offset, &mut |batch| {
                bytes += batch.bytes().len();
                follower.take(batch).map_err(store.replay_error())
            })?;
        self.snapshots.add_bytes(bytes as u64, self.clock.elapsed());
        Ok(())
    }

    /// Publishes the active controller and any new metadata.
    fn publish(&mut self) {
        let raft = self.quorum.raft();
        set(&self.active, ActiveController::of(raft));
        let kraft_version = raft.kraft_version().0;
        self.follower.publish(kraft_version, &self.feed);
    }

    fn make_snapshot(&mut self) {
        let now = self.clock.now();
        if self.may_make_snapshot() && self.snapshots.start_if_due(now.elapsed) {
            let snapshot = Snapshot::at_log_end(self.follower.loader().image(), self.quorum.raft());
            self.quorum
                .storage
                .start_snapshot(snapshot, &self.settings, now.timestamp_ms);
        }
    }

    /// Whether the observer may write a metadata snapshot now. The whole log must be committed and
    /// replayed, the cluster must be bootstrapped, and no metadata transaction may be open.
    fn may_make_snapshot(&self) -> bool {
        let loader = self.follower.loader();
        loader.image().features().metadata_version().is_some()
            && !loader.in_transaction()
            && self.follower.end() == self.quorum.raft().log().end()
    }

    fn deadline(&self) -> Option<Duration> {
        let snapshot = self
            .snapshots
            .deadline()
            .filter(|_| self.may_make_snapshot());
        self.quorum
            .raft
            .deadline()
            .into_iter()
            .chain(snapshot)
            .min()
    }
}
