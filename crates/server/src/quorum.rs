//! Drives Raft with real files, for a controller or for a broker's metadata observer.
//!
//! A writer thread appends to the log and fsyncs whenever its queue is empty. The latest records
//! stay in memory and serve followers that are caught up; other followers are served from the
//! files, off the Raft thread. Snapshots are written on a separate thread from a copy of the image.
//! An error on the log stops the node, because the contents of the disk are then unknown.

mod disk;
mod identity;
mod last_errors;
mod replay;
mod retention;
pub(crate) mod shared;
mod snapshots;
mod storage;
mod store;
mod tail;
mod transport;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use klamm_log::SnapshotId;
use klamm_raft::{
    Answer, AnswerId, Diagnostic, DurableRaft, Effect, Inbound, Incident, Now, Raft, Read, Request,
    Response, Settings, Start,
};
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::oneshot;

use crate::metrics::LogLimiter;
use storage::LogStorage;
use store::offset_and_epoch;

pub(crate) use disk::{DiskEvent, Durability};
pub(crate) use identity::{check_identity, voters};
pub(crate) use last_errors::LastErrors;
pub use replay::ReplayError;
pub(crate) use replay::records;
pub(crate) use snapshots::snapshot_policy;
pub use store::StoreError;
pub(crate) use store::{Loaded, Opened, Store, snapshot_id};
pub(crate) use transport::{Outcome, Transport};

/// The maximum number of distinct Raft error messages that the log rate limiter tracks. The limit
/// is needed because peers influence the text of these messages.
const MAX_INCIDENTS: usize = 100;

/// The response to a Raft request.
#[derive(Debug)]
pub(crate) struct RaftResponse {
    /// The response without its records.
    pub(crate) response: Response,
    pub(crate) records: Records,
}

/// The records of a Fetch or FetchSnapshot response.
#[derive(Debug)]
pub(crate) enum Records {
    Memory(Bytes),
    /// The records must still be read from the log or snapshot files, which may block.
    Files(Arc<Store>, Read),
}

/// This node's replica of the metadata log.
#[derive(Debug)]
pub(crate) struct Quorum {
    pub(crate) raft: DurableRaft,
    pub(crate) storage: LogStorage,
    responders: BTreeMap<AnswerId, oneshot::Sender<RaftResponse>>,
    last_request_id: u64,
    incidents: LogLimiter<String, ()>,
}

impl Quorum {
    /// Creates the Raft state machine and starts the log writer thread. The caller must pass every
    /// event that is sent on `events` to [`Quorum::handle_disk_event`].
    pub(crate) fn start(
        settings: Settings,
        start: Start,
        store: Arc<Store>,
        durability: Durability,
        events: UnboundedSender<DiskEvent>,
        now: Now,
    ) -> io::Result<Self> {
        Ok(Self {
            raft: DurableRaft::new(Raft::new(settings, start, now)),
            storage: LogStorage::start(store, durability, events)?,
            responders: BTreeMap::new(),
            last_request_id: 0,
            incidents: LogLimiter::new(MAX_INCIDENTS),
        })
    }

    pub(crate) fn raft(&self) -> &Raft {
        &self.raft
    }

    pub(crate) fn store(&self) -> &Arc<Store> {
        &self.storage.store
    }

    pub(crate) fn handle_request(
        &mut self,
        listener: &str,
        version: i16,
        request: Request,
        respond: oneshot::Sender<RaftResponse>,
        now: Now,
    ) {
        self.last_request_id += 1;
        let id = AnswerId(self.last_request_id);
        self.responders.insert(id, respond);
        let inbound = Inbound {
            id,
            listener: listener.to_owned(),
            version,
            request,
        };
        self.raft.handle_request(inbound, now);
    }

    /// Passes the result of a request to Raft. A failed request is logged only if the failure
    /// persists. Brief failures are normal, because controllers start and restart at different
    /// times.
    pub(crate) fn handle_response(&mut self, outcome: Outcome, now: Now) {
        if let Some(error) = outcome.failure
            && let Some(attempts @ 1..) = self.incidents.admit(error.clone(), (), now.elapsed)
        {
            tracing::warn!(error, attempts, "cannot reach another controller");
        }
        self.raft.handle_response(outcome.id, outcome.response, now);
    }

    /// Whether the event shows that this node needs a new snapshot to restart or to serve others.
    pub(crate) fn needs_snapshot(&self, event: &DiskEvent) -> bool {
        let latest = self.raft.log().latest_snapshot();
        matches!(event, DiskEvent::SnapshotDamaged(id, _) if latest == Some(offset_and_epoch(*id)))
    }

    pub(crate) fn handle_disk_event(
        &mut self,
        event: DiskEvent,
        now: Now,
    ) -> Result<(), StoreError> {
        match event {
            DiskEvent::Flushed(id) => {
                self.storage.tail.written(id);
                self.raft.flushed(id, now);
            }
            DiskEvent::SnapshotWritten { id, len, trim_to } => {
                let (end, epoch) = (id.end.0, id.epoch.0);
                tracing::info!(end, epoch, bytes = len, "wrote metadata snapshot");
                if let Err(error) = self.raft.snapshot_made(offset_and_epoch(id), len) {
                    tracing::error!(%error, "ignoring metadata snapshot");
                } else if let Some(id) = trim_to {
                    self.trim(id);
                }
            }
            DiskEvent::SnapshotFailed(error) => {
                tracing::error!(%error, "failed to write a metadata snapshot");
            }
            DiskEvent::SnapshotDamaged(id, defect) => {
                let file = self.store().path().join(id.file_name());
                tracing::error!(
                    file = %file.display(), %defect,
                    "damaged metadata snapshot; check the disk. A newer snapshot replaces it"
                );
            }
            DiskEvent::Expired(id) => self.trim(id),
            DiskEvent::RetentionFailed(error) => {
                tracing::error!(%error, "failed to check metadata retention");
            }
            DiskEvent::Failed => return Err(self.storage.disk.failure()),
        }
        Ok(())
    }

    fn trim(&mut self, id: SnapshotId) {
        match self.raft.trim(offset_and_epoch(id)) {
            Ok(()) => self.storage.disk.trim(id),
            Err(error) => tracing::error!(%error, "failed to trim the metadata log"),
        }
    }

    /// Handles a Raft output: sends a response, or logs an error or a leader change. Leader changes
    /// and all unhandled outputs are returned for the caller to act on.
    pub(crate) fn dispatch(&mut self, effect: Effect, now: Now) -> Option<Effect> {
        match effect {
            Effect::Respond(response) => self.respond(response),
            Effect::Incident(incident) => self.log_incident(&incident, now),
            Effect::Diagnostic(diagnostic) => self.log_diagnostic(&diagnostic, now),
            Effect::Leadership(leadership) => {
                let event = match (leadership.start, leadership.leader) {
                    (Some(_), _) => "became the metadata quorum leader",
                    (None, Some(_)) => "following the metadata quorum leader",
                    (None, None) => "metadata quorum leader is unknown",
                };
                let leader = leadership.leader.map_or(-1, |id| id.0);
                tracing::info!(epoch = leadership.epoch.0, leader, "{event}");
                return Some(effect);
            }
            effect => return Some(effect),
        }
        None
    }

    fn log_incident(&mut self, incident: &Incident, now: Now) {
        let Some(suppressed) = self.incidents.admit(incident.to_string(), (), now.elapsed) else {
            return;
        };
        let untold = (suppressed > 0).then_some(suppressed);
        match *incident {
            Incident::CommittedRecordsDiverge { .. } => {
                tracing::error!(%incident, untold, "metadata quorum error");
            }
            Incident::UnexpectedError { node, .. } | Incident::Malformed { node } => {
                let server = self
                    .raft
                    .bootstrap_server(node)
                    .map(tracing::field::display);
                tracing::warn!(server, %incident, untold, "metadata quorum error");
            }
            _ => tracing::warn!(%incident, untold, "metadata quorum error"),
        }
    }

    fn log_diagnostic(&mut self, diagnostic: &Diagnostic, now: Now) {
        let dir = self.storage.store.path().display();
        match diagnostic {
            Diagnostic::DiskStalled { .. } => tracing::error!(%dir, "{diagnostic}"),
            Diagnostic::DiskRecovered { .. } => tracing::info!(%dir, "{diagnostic}"),
            _ => {
                let admitted = self
                    .incidents
                    .admit(diagnostic.to_string(), (), now.elapsed);
                if admitted.is_some() {
                    tracing::warn!("{diagnostic}");
                }
            }
        }
    }

    fn respond(&mut self, Answer { id, response, read }: Answer) {
        if let Some(responder) = self.responders.remove(&id) {
            let records = match read {
                Some(read) => self.storage.locate(read),
                None => Records::Memory(Bytes::new()),
            };
            // The connection may have closed.
            let _ = responder.send(RaftResponse { response, records });
        }
    }
}
