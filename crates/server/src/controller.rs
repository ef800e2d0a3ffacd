//! Drives the controller [`Runtime`] with real time, sockets and files.
//!
//! One task, on its own thread, owns the runtime and the quorum, so no handler takes a lock.
//! Connections submit cheap work as closures through the bounded queues of a [`Handle`], and all
//! other requests through [`decisions`]. This module decides nothing: it passes inputs to the
//! runtime, and turns its outputs into I/O, log lines and metrics.

mod accounts;
mod active;
mod admin_log;
mod apis;
mod broker_connector;
mod decisions;
mod fatal;
mod handle;
mod node_info;
mod outputs;
mod probe;
mod region;
mod replica_events;
mod replica_probe;
mod status;

use std::sync::Arc;
use std::time::Duration;

use klamm_controller::MutationQuotas;
use klamm_controller::runtime::Runtime;
use klamm_metadata::{Features, Image};
use klamm_protocol::{BrokerId, ErrorCode, Offset, Uuid};
use klamm_raft::VoterSet;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep_until;

use crate::metrics::{LogLimiter, MetricsRecorder};
use crate::os::Clock;
use crate::quorum::shared::LocalLogPublisher;
use crate::quorum::{DiskEvent, Quorum, RaftResponse, Transport, snapshot_policy};
use crate::rpc::{Access, Client, Peer};
use crate::settings::DynamicConfigs;
use handle::{Inputs, Work};

pub(crate) use accounts::StartupUsers;
pub(crate) use active::{Active, CommitError};
pub(crate) use apis::ControllerService;
pub(crate) use broker_connector::{BrokerConnector, shared_with};
pub use fatal::Fatal;
pub(crate) use handle::{Handle, Shutdown, channels};
pub(crate) use klamm_controller::runtime::Pending;
pub(crate) use node_info::NodeInfo;
pub(crate) use probe::{Prober, perform as probe_listener};
pub(crate) use replica_probe::ReplicaProber;
pub(crate) use status::Readiness;

/// The most requests that the controller handles before it checks its timers again.
const MAX_BATCH: usize = 100;
/// The time after which a batch ends early. A broker failover is one request, however large.
const MAX_BATCH_TIME: Duration = Duration::from_millis(20);
/// The maximum number of broker ids in the rate limiter for rejected-registration warnings. The
/// limit is needed because a peer can send any number of different ids.
const MAX_REJECTED_BROKERS: usize = 1_000;

/// A callback that sends a response once its metadata records are committed. The argument is true
/// after the commit, and false if the controller lost leadership first.
pub(crate) struct Responder(Box<dyn FnOnce(bool) + Send>);

impl std::fmt::Debug for Responder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Responder")
    }
}

/// The controller of a node.
#[derive(Debug)]
pub(crate) struct Controller {
    clock: Clock,
    node: Arc<NodeInfo>,
    runtime: Runtime<Responder>,
    quorum: Quorum,
    transport: Transport,
    /// The voter set that was last logged.
    logged_voters: VoterSet,
    /// Whether this controller has caught up with the metadata log at least once since it started.
    has_caught_up: bool,
    dynamic_configs: DynamicConfigs,
    prober: Prober,
    replica_prober: ReplicaProber,
    /// Publishes the metadata log's committed offset to the broker of a combined node.
    local_log: Option<LocalLogPublisher>,
    metrics: MetricsRecorder,
    /// Rate-limits the warning about a rejected registration, because the broker retries several
    /// times a second.
    rejected_registrations: LogLimiter<BrokerId, (Uuid, ErrorCode)>,
    /// Shared with the decision in progress, if any.
    quotas: Arc<MutationQuotas>,
}

impl Controller {
    pub(crate) fn new(
        clock: Clock,
        node: Arc<NodeInfo>,
        quorum: Quorum,
        transport: Transport,
        (prober, replica_prober): (Prober, ReplicaProber),
        local_log: Option<LocalLogPublisher>,
        dynamic_configs: DynamicConfigs,
    ) -> Self {
        let snapshots = snapshot_policy(&node.settings.metadata_log);
        Self {
            clock,
            runtime: Runtime::new(node.runtime_config(), snapshots),
            quotas: Arc::new(MutationQuotas::new(node.settings.mutation_quota_window)),
            metrics: MetricsRecorder::new(clock.elapsed(), node.settings.heartbeat_deadline),
            node,
            quorum,
            transport,
            logged_voters: VoterSet::default(),
            has_caught_up: false,
            dynamic_configs,
            prober,
            replica_prober,
            local_log,
            rejected_registrations: LogLimiter::new(MAX_REJECTED_BROKERS),
        }
    }

    /// Runs until shutdown or a fatal error.
    pub(crate) async fn run(mut self, mut inputs: Inputs) -> Result<(), Fatal> {
        self.drain_outputs()?;
        // Only a sole voter is active this early, and it needs only its disk to commit. Wait for
        // that, so that the first ApiVersions response has the finalized features.
        while self.runtime.is_activating()
            && let Some(event) = inputs.disk.recv().await
        {
            self.handle_disk_event(event)?;
        }

        tokio::spawn(inputs.decisions.run());
        // All work that entered each queue before these times has been handled.
        let (mut raft_until, mut work_until) = (Duration::ZERO, Duration::ZERO);
        // Set during a graceful shutdown, while this node waits for its successor.
        let mut exit_at = None;
        while exit_at.is_none_or(|at| self.clock.elapsed() < at && !self.has_successor()) {
            let deadline = self.runtime.deadline(self.quorum.raft());
            let deadline = deadline.into_iter().chain(exit_at).min();
            let deadline = deadline.map(|at| self.clock.instant(at).into());
            let timer = async {
                match deadline {
                    Some(deadline) => sleep_until(deadline).await,
                    None => std::future::pending().await,
                }
            };
            let idle_since = self.clock.elapsed();
            let (mut closed, mut work, mut raft) = (None, None, None);
            tokio::select! {
                biased;
                shutdown = &mut inputs.stop, if exit_at.is_none() => {
                    if shutdown != Ok(Shutdown::Graceful) || !self.resign() {
                        return Ok(());
                    }
                    // Stepping down can replay the log, and no request is sent meanwhile.
                    self.drain_outputs()?;
                    // The successor may need this node's vote. Exit before it would campaign again.
                    let timeout = self.node.settings.node.quorum.election_timeout / 2;
                    exit_at = Some(self.clock.elapsed() + timeout);
                }
                Some(event) = inputs.disk.recv() => {
                    self.record_idle_time(idle_since);
                    self.handle_disk_event(event)?;
                }
                Some(outcome) = inputs.responses.recv() => {
                    self.record_idle_time(idle_since);
                    self.quorum.handle_response(outcome, self.clock.now().into());
                    self.drain_outputs()?;
                }
                Some(id) = inputs.closed.recv() => {
                    self.record_idle_time(idle_since);
                    closed = Some(id);
                }
                received = inputs.work.recv() => {
                    if received.is_none() {
                        // Every handle has been dropped.
                        return Ok(());
                    }
                    self.record_idle_time(idle_since);
                    work = received;
                }
                Some(received) = inputs.raft.recv() => {
                    self.record_idle_time(idle_since);
                    raft = Some(received);
                }
                () = timer => self.record_idle_time(idle_since),
            }
            // Every queue has a turn, whichever input ended the wait, so that none starves.
            while let Some(id) = closed.take().or_else(|| inputs.closed.try_recv().ok()) {
                if let Some(mut active) = self.active() {
                    active.runtime.connection_closed(id);
                }
                self.drain_outputs()?;
            }
            if let Some(first) = work.or_else(|| inputs.work.try_recv().ok()) {
                work_until = self.run_batch(first, &mut inputs.work)?;
            }
            if let Some(first) = raft.or_else(|| inputs.raft.try_recv().ok()) {
                raft_until = self.run_batch(first, &mut inputs.raft)?;
            }
            let now = self.clock.now();
            if inputs.raft.is_empty() {
                raft_until = now.elapsed;
            }
            if inputs.work.is_empty() && inputs.closed.is_empty() {
                work_until = now.elapsed;
            }
            let handled_until = raft_until.min(work_until);
            self.runtime
                .tick(&mut self.quorum.raft, now.into(), Some(handled_until));
            self.drain_outputs()?;
        }
        Ok(())
    }

    /// Runs `first` and a batch of the work that follows it. Returns when the last was queued.
    fn run_batch(
        &mut self,
        first: Work,
        queue: &mut mpsc::Receiver<Work>,
    ) -> Result<Duration, Fatal> {
        let (mut started, mut last_queued) = (self.clock.elapsed(), first.queued);
        let end = started + MAX_BATCH_TIME;
        let batch = std::iter::once(first).chain(std::iter::from_fn(|| queue.try_recv().ok()));
        for Work {
            queued,
            is_event,
            run,
        } in batch.take(MAX_BATCH)
        {
            run(self);
            // The disk writes these records while the next request is decided.
            self.drain_outputs()?;
            let now = self.clock.elapsed();
            if is_event {
                self.metrics.record_event(queued, started, now);
            }
            (last_queued, started) = (queued, now);
            if now >= end {
                break;
            }
        }
        Ok(last_queued)
    }

    /// Resigns if this node is the leader and another voter can take over. Returns whether it did.
    fn resign(&mut self) -> bool {
        let raft = &mut self.quorum.raft;
        let can_resign = raft.is_leader() && raft.voters().len() > 1;
        if can_resign {
            let epoch = raft.epoch();
            tracing::info!(epoch = epoch.0, "resigning as metadata quorum leader");
            raft.resign(epoch, self.clock.now().into());
        }
        can_resign
    }

    fn has_successor(&self) -> bool {
        let leader = self.quorum.raft().leader();
        leader.is_some_and(|leader| leader != self.node.settings.node.id)
    }

    /// Records the time since `since` as idle time in the metrics.
    fn record_idle_time(&mut self, since: Duration) {
        self.metrics.record_idle(since, self.clock.elapsed());
    }

    fn handle_disk_event(&mut self, event: DiskEvent) -> Result<(), Fatal> {
        let now = self.clock.now();
        if let DiskEvent::SnapshotWritten { len, .. } = &event {
            self.metrics.record_snapshot(*len, now.elapsed);
        }
        self.metrics.metadata_errors += u64::from(event.is_metadata_error());
        if self.quorum.needs_snapshot(&event) {
            self.runtime.request_snapshot(now.into());
        }
        if event.finishes_snapshot() {
            self.runtime.snapshot_finished();
        }
        self.quorum.handle_disk_event(event, now.into())?;
        self.drain_outputs()
    }

    /// The active controller; `None` on a standby.
    pub(crate) fn active(&mut self) -> Option<Active<'_>> {
        let now = self.clock.now();
        Some(Active {
            runtime: self.runtime.active(&mut self.quorum.raft, now.into())?,
            metrics: &mut self.metrics,
            rejected_registrations: &mut self.rejected_registrations,
            now,
            by: None,
        })
    }

    /// The current metadata. On the active controller it includes uncommitted records.
    pub(crate) fn image(&self) -> &Image {
        self.runtime.image()
    }

    /// The offset after the last record in [`Controller::image`].
    pub(crate) fn end(&self) -> Offset {
        self.runtime.end(self.quorum.raft())
    }

    /// Returns the committed feature levels and the finalized features epoch. The epoch is the last
    /// committed metadata offset, or -1 if there is none.
    pub(crate) fn committed_features(&self) -> (&Features, Offset) {
        let end = self.quorum.raft().high_watermark().unwrap_or(Offset(0));
        (self.runtime.committed_features(), Offset(end.0 - 1))
    }

    pub(crate) fn node(&self) -> &NodeInfo {
        &self.node
    }

    pub(crate) fn quorum(&self) -> &Quorum {
        &self.quorum
    }

    /// Records that `broker` sent a Fetch or FetchSnapshot request on the connection `peer`. The
    /// active controller can then detect when that broker disconnects.
    pub(crate) fn broker_fetched(&mut self, peer: &Peer, broker: BrokerId) {
        if let Some(connection) = peer.id_if_open()
            && let Some(mut active) = self.active()
        {
            active.runtime.broker_fetched(connection, broker);
        }
    }

    /// Whether the metadata is recent enough to authorize requests.
    pub(crate) fn has_all_acls(&self) -> bool {
        self.has_caught_up || self.runtime.is_active()
    }

    /// The client's permissions under the current ACLs.
    pub(crate) fn access<'a>(&'a self, client: &'a Client) -> Access<'a, &'a Image> {
        Access::new(self.node.authorizer.as_ref(), client, || self.image())
    }

    /// Calls `respond(true)` when the high watermark reaches `at`, or `respond(false)` if this
    /// controller loses leadership first.
    pub(crate) fn respond_after(
        &mut self,
        at: Offset,
        respond: impl FnOnce(bool) + Send + 'static,
    ) {
        self.runtime.respond_after(at, Responder(Box::new(respond)));
    }

    /// Passes a request to Raft.
    pub(crate) fn submit_to_raft(
        &mut self,
        listener: &str,
        version: i16,
        request: klamm_raft::Request,
        respond: oneshot::Sender<RaftResponse>,
    ) {
        let now = self.clock.now().into();
        self.quorum
            .handle_request(listener, version, request, respond, now);
    }
}
