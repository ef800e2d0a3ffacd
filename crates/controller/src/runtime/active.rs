//! The active controller: writes, broker lifecycle requests and timers.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::Duration;

use klamm_metadata::{ApplyError, BrokerEpoch, Features, Image, Record};
use klamm_protocol::data::metadata::NoOpRecord;
use klamm_protocol::messages::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use klamm_protocol::messages::broker_registration::BrokerRegistrationRequest;
use klamm_protocol::records::BuildError;
use klamm_protocol::{BrokerId, EncodeError, ErrorCode, LeaderEpoch, Offset};
use klamm_raft::{AppendError, DurableRaft, KRaftVersion, Raft, UpgradeError};
use thiserror::Error;

use super::batches::{Target, batches, is_transaction_marker};
use super::checkpoints::Checkpoints;
use super::detector::FailureDetector;
use super::leaderless::{LeaderlessScan, MAX_RETRIED};
use super::output::{Deferred, Outbox};
use super::periodic::{Schedule, Task};
use super::probes::Probes;
use super::rebalance::Rebalancer;
use super::replica_monitor::ReplicaMonitor;
use super::successors::Successors;
use super::{
    Config, ConnectionId, LeaderChanges, Output, SnapshotPolicy, activation, high_watermark,
};
use crate::allocate_producer_ids::min_producer_id;
use crate::delegation_tokens::remove_expired_tokens;
use crate::heartbeat::heartbeat_retaining;
use crate::{
    Decision, EarlierRun, MAX_ELECTIONS_PER_ROUND, Now, Reason, Registration, RegistrationError,
    View, elect_uncleanly, fence, unregister,
};

/// A tick fences no further broker once it has written this many records, so that Raft runs
/// between the failovers of a whole rack.
const MAX_FENCING_RECORDS: i64 = 10_000;

/// The reason why a handler's records could not be appended to the metadata log.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum WriteError {
    /// A record cannot be encoded in the current `metadata.version`.
    #[error("failed to encode a metadata record: {0}")]
    Encode(#[from] EncodeError),
    /// A batch cannot be built.
    #[error("failed to build a metadata batch: {0}")]
    Build(#[from] BuildError),
    /// An atomic write of this many records does not fit in one batch, and the `metadata.version`
    /// does not support metadata transactions.
    #[error("writing {0} records atomically requires metadata.version 3.6-IV1 or later")]
    NoTransactions(usize),
    /// A record could not be applied to the metadata image. This indicates a bug in the request
    /// handler that generated the record.
    #[error("failed to apply a metadata record: {0}")]
    Apply(#[from] ApplyError),
    /// Raft rejected the append.
    #[error(transparent)]
    Append(#[from] AppendError),
    /// The bootstrap records did not set a `metadata.version`.
    #[error("the metadata log has no metadata.version")]
    NoMetadataVersion,
}

impl From<&WriteError> for ErrorCode {
    fn from(error: &WriteError) -> Self {
        match error {
            WriteError::Append(AppendError::NotLeader(_)) | WriteError::NoMetadataVersion => {
                Self::NOT_CONTROLLER
            }
            WriteError::NoTransactions(_) => Self::POLICY_VIOLATION,
            _ => Self::UNKNOWN_SERVER_ERROR,
        }
    }
}

/// A response that must not be sent before the records it depends on are committed.
#[derive(Debug)]
#[must_use = "pass the response to Runtime::respond_after"]
#[non_exhaustive]
pub struct Pending<R> {
    /// The response.
    pub response: R,
    /// The offset that the high watermark must reach before the response is sent.
    pub at: Offset,
}

impl<R> Pending<R> {
    /// Converts the response, keeping the offset that it waits for.
    pub fn map<S>(self, convert: impl FnOnce(R) -> S) -> Pending<S> {
        Pending {
            response: convert(self.response),
            at: self.at,
        }
    }
}

/// The state that exists only while this node is the active controller.
#[derive(Debug)]
pub(super) struct ActiveState {
    pub(super) epoch: LeaderEpoch,
    /// The metadata image with every appended record applied, including uncommitted ones.
    pub(super) image: Image,
    pub(super) end: Offset,
    /// Whether a failed write may have left records in the image that are not in the log. If so,
    /// the image must be rebuilt before the next request is handled.
    pub(super) is_poisoned: bool,
    /// The last high watermark that this node saw while it was the quorum leader. On stepping down,
    /// it shows which of this node's records are known to be committed. Raft's current high
    /// watermark cannot show that, because it may already cover the new leader's records.
    pub(super) committed_end: Offset,
    pub(super) committed_features: Features,
    pub(super) activation_end: Offset,
    pub(super) checkpoints: Checkpoints,
    pub(super) detector: FailureDetector,
    /// `None` if replica probes are disabled.
    pub(super) replicas: Option<ReplicaMonitor>,
    /// The brokers whose logs are compared before an unclean election.
    pub(super) comparable: BTreeSet<BrokerId>,
    pub(super) min_producer_id: i64,
    /// Counts the changes of the state that request handlers read.
    pub(super) changes: u64,
    /// Whether the driver is computing a decision. Periodic tasks wait for it, because their writes
    /// would invalidate it.
    pub(super) is_deciding: bool,
    pub(super) successors: Successors,
    schedule: Schedule,
    rebalancer: Rebalancer,
    leaderless: LeaderlessScan,
}

impl ActiveState {
    pub(super) fn new(
        image: Image,
        committed_features: Features,
        checkpoints: Checkpoints,
        config: &Config,
        raft: &Raft,
        now: klamm_raft::Now,
    ) -> Self {
        let min_producer_id = min_producer_id(&image, now.timestamp_ms);
        let (end, now) = (raft.log().end(), Now(now.elapsed));
        let replicas = ReplicaMonitor::new(config, &image, raft.epoch(), now);
        Self {
            epoch: raft.epoch(),
            comparable: replicas
                .iter()
                .flat_map(ReplicaMonitor::comparable)
                .collect(),
            replicas,
            min_producer_id,
            successors: Successors::new(config),
            rebalancer: Rebalancer::new(config.min_rebalance_wave),
            leaderless: LeaderlessScan::default(),
            detector: FailureDetector::new(config, image.cluster(), Offset(end.0 - 1), now),
            schedule: Schedule::new(config, now),
            image,
            end,
            is_poisoned: false,
            committed_end: high_watermark(raft),
            committed_features,
            activation_end: end,
            checkpoints,
            changes: 0,
            is_deciding: false,
        }
    }

    pub(super) fn is_current(&self, raft: &Raft) -> bool {
        raft.is_leader() && raft.epoch() == self.epoch
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        if self.leaderless.is_due() {
            return Some(Duration::ZERO);
        }
        let task = self.next_task().map(|(_, due)| due);
        let detector = self.detector.deadline(self.image.cluster());
        task.into_iter().chain(detector).min().map(|at| at.0)
    }

    fn view<'a>(&'a self, config: &'a Config) -> Result<View<'a>, WriteError> {
        let view = View::new(&self.image, &config.controller);
        let view = view.ok_or(WriteError::NoMetadataVersion)?;
        Ok(view
            .awaiting(&self.detector.early_fenced)
            .comparing(&self.comparable)
            .with_min_producer_id(self.min_producer_id))
    }

    fn rebalance(&mut self, config: &Config, now: Now) -> Result<Decision<bool>, WriteError> {
        let mut rebalancer = std::mem::take(&mut self.rebalancer);
        let health = |id| Some(self.replicas.as_ref()?.health(id));
        let is_suspect = |id| health(id).is_some_and(|it| it.is_slow || it.is_hung);
        let decision = rebalancer.wave(&self.view(config)?, is_suspect, now);
        self.rebalancer = rebalancer;
        Ok(decision)
    }

    fn retry_elections(&mut self, config: &Config) -> Result<Option<Decision<()>>, WriteError> {
        let mut scan = std::mem::take(&mut self.leaderless);
        let decision = scan.step(&self.view(config)?);
        self.leaderless = scan;
        Ok(decision)
    }

    fn next_task(&self) -> Option<(Task, Now)> {
        self.schedule.next().filter(|_| !self.is_deciding)
    }
}

/// A handle to the active controller, borrowed to handle one request, event or timer tick.
///
/// Several methods share two parameters. `principal` is the request's sender, and is included in
/// [`LeaderChanges`] reports. `connection` is the connection that the request arrived on, or `None`
/// if that connection has already closed.
#[derive(Debug)]
pub struct Active<'a, T> {
    pub(super) state: &'a mut ActiveState,
    pub(super) config: &'a Config,
    pub(super) snapshots: &'a mut SnapshotPolicy,
    pub(super) outbox: &'a mut Outbox<T>,
    pub(super) probes: &'a mut Probes,
    pub(super) raft: &'a mut DurableRaft,
    pub(super) now: klamm_raft::Now,
}

impl<T> Active<'_, T> {
    /// The metadata, including uncommitted records.
    pub fn image(&self) -> &Image {
        &self.state.image
    }

    /// The read-only metadata and configuration that request handlers take.
    pub fn view(&self) -> Result<View<'_>, WriteError> {
        self.state.view(self.config)
    }

    /// The time at which the current request or event is handled.
    pub fn now(&self) -> Now {
        Now(self.now.elapsed)
    }

    /// This node's Raft state in the metadata quorum.
    pub fn raft(&self) -> &Raft {
        self.raft
    }

    /// Wraps the response to a read-only request, so that it is not sent until the metadata that it
    /// reflects is committed.
    pub fn read<R>(&self, response: R) -> Pending<R> {
        let at = self.raft.log().end();
        Pending { response, at }
    }

    /// Appends a decision's records and applies them to the image.
    pub fn write<R>(
        &mut self,
        decision: Decision<R>,
        principal: Option<&str>,
    ) -> Result<Pending<R>, WriteError> {
        #[cfg(feature = "testing")]
        let mut decision = decision;
        #[cfg(feature = "testing")]
        if let Some(super::testing::Fault::RewriteRecords(rewrite)) = self.config.fault {
            rewrite(self.image(), &mut decision.records);
        }
        self.append(&decision.records, decision.atomic)?;
        if decision
            .leader_changes
            .iter()
            .any(|it| it.to == BrokerId::NONE)
        {
            self.resume_elections();
        }
        if !decision.leader_changes.is_empty() {
            let now = self.now();
            self.state.successors.record(&decision.leader_changes, now);
            let changes = LeaderChanges::new(decision.leader_changes, self.image(), principal);
            self.outbox
                .defer(self.state.end, Deferred::LeaderChanges(changes));
        }
        Ok(self.read(decision.response))
    }

    fn append(&mut self, records: &[Record], atomic: bool) -> Result<(), WriteError> {
        if records.is_empty() {
            return Ok(());
        }
        let now = self.now();
        let state = &mut *self.state;
        let target = Target {
            base: self.raft.log().end(),
            epoch: state.epoch,
            version: state.image.features().metadata_version(),
            timestamp_ms: self.now.timestamp_ms,
            batch_bytes: self.config.batch_bytes,
            atomic_batch_bytes: self.config.atomic_batch_bytes,
        };
        let batches = batches(records, atomic, target)?;
        let bytes = batches.len();

        state.changes += 1;
        let partitions = state.image.topics().partition_count();
        state.checkpoints.prepare_write(records, bytes, partitions);
        // Apply first: a record that the image rejects must never reach the log.
        let was_poisoned = std::mem::replace(&mut state.is_poisoned, true);
        let mut changes_features = false;
        for record in records.iter().filter(|r| !is_transaction_marker(r)) {
            state.image.apply(record)?;
            changes_features |= matches!(record, Record::FeatureLevel(_));
        }
        state.end = self.raft.append(state.epoch, batches, self.now)?;
        state.is_poisoned = was_poisoned;

        if changes_features {
            let features = state.image.features().clone();
            self.outbox.defer(state.end, Deferred::Features(features));
        }
        state.schedule.reschedule(Task::NoOp, false, now);
        self.snapshots.add_bytes(bytes as u64, now.0);
        self.outbox.push(Output::Appended(state.end));
        Ok(())
    }

    /// Upgrades `kraft.version`, which Raft stores in a control record.
    pub fn upgrade_kraft_version(
        &mut self,
        level: i16,
        validate_only: bool,
    ) -> Result<(), UpgradeError> {
        let (epoch, version) = (self.state.epoch, KRaftVersion(level));
        match validate_only {
            true => self.raft.check_upgrade(epoch, version),
            false => self.raft.upgrade(epoch, version, self.now).map(drop),
        }
    }

    /// Handles BrokerRegistration.
    pub fn register_broker(
        &mut self,
        request: &BrokerRegistrationRequest,
        version: i16,
        connection: Option<ConnectionId>,
        principal: Option<&str>,
    ) -> Result<Pending<Result<BrokerEpoch, RegistrationError>>, WriteError> {
        let (id, now) = (BrokerId(request.broker_id), self.now());
        self.state.detector.record_request(id, now);
        let detector = &self.state.detector;
        let known = self.image().cluster().broker(id);
        let is_deferred = known.is_some_and(|known| {
            known.incarnation != request.incarnation_id
                && detector.defers_registration(self.image(), known, now)
        });
        let registration = Registration {
            request,
            version,
            cluster_id: &self.config.cluster_id,
            next_offset: self.raft.log().end(),
            earlier: known.map_or(EarlierRun::Gone, |it| detector.incarnation(it)),
        };
        let pending = match registration.decide(&self.view()?, &detector.sessions, now) {
            Ok(_) if is_deferred => return Ok(self.read(Err(RegistrationError::Duplicate(id)))),
            Ok(decision) => self.write(decision, principal)?,
            Err(error) => return Ok(self.read(Err(error))),
        };
        let epoch = BrokerEpoch(pending.response.response.broker_epoch);
        let detector = &mut self.state.detector;
        // The registration is the decision's last record.
        let offset = Offset(pending.at.0 - 1);
        detector.sessions.registered(id, epoch, offset, now);
        if let Some(until) = pending.response.awaited_until {
            detector.early_fenced.add(id, until);
        }
        if let Some(connection) = connection {
            detector.contact(connection, id, Some(epoch), now);
        }
        self.monitor_registration(id);
        Ok(pending.map(|_| Ok(epoch)))
    }

    /// Handles BrokerHeartbeat.
    pub fn heartbeat(
        &mut self,
        request: &BrokerHeartbeatRequest,
        connection: Option<ConnectionId>,
        principal: Option<&str>,
    ) -> Result<Pending<BrokerHeartbeatResponse>, WriteError> {
        let (id, now) = (BrokerId(request.broker_id), self.now());
        let epoch = BrokerEpoch(request.broker_epoch);
        let mut request = Cow::Borrowed(request);
        let mut retained = BTreeSet::new();
        if let Some(broker) = self.state.image.cluster().broker(id)
            && broker.epoch == epoch
        {
            let detector = &mut self.state.detector;
            let offset = Offset(request.current_metadata_offset);
            detector.sessions.heard(broker, offset, now);
            if let Some(connection) = connection {
                detector.contact(connection, id, Some(epoch), now);
            }
            if request.want_shut_down && !request.want_fence {
                retained = self.state.successors.retained_by(&self.state.image, id);
                if broker.is_active() && !retained.is_empty() {
                    self.outbox.push(Output::LeadershipRetained(id));
                }
            }
            if self.monitor_heartbeat(&request) {
                request.to_mut().want_fence = true;
            }
        }
        let is_fenced = |image: &Image| image.cluster().broker(id).is_some_and(|it| it.fenced);
        let defers_elections =
            is_fenced(self.image()) && self.image().topics().leaderless_count() > MAX_RETRIED;
        let view = self.view()?.retrying_elections(!defers_elections);
        let sessions = &self.state.detector.sessions;
        let decision = heartbeat_retaining(&view, sessions, &request, &retained);
        let pending = self.write(decision, principal)?;
        if defers_elections && !is_fenced(self.image()) {
            self.state.leaderless.request(Reason::Unfenced);
        }
        if pending.response.handing_over {
            self.record_shutdown_offset(id);
        }
        Ok(pending.map(|reply| reply.response))
    }

    /// Handles UnregisterBroker.
    pub fn unregister_broker(
        &mut self,
        id: BrokerId,
        principal: Option<&str>,
    ) -> Result<Pending<Result<(), ErrorCode>>, WriteError> {
        let pending = match unregister(&self.view()?, id) {
            Ok(decision) => self.write(decision, principal)?,
            Err(error) => return Ok(self.read(Err(error))),
        };
        self.state.detector.sessions.unregistered(id);
        Ok(pending.map(Ok))
    }

    /// Reports that a broker has sent a Fetch request on a connection that is still open. The
    /// failure detector then counts the connection as one of that broker's.
    pub fn broker_fetched(&mut self, connection: ConnectionId, broker: BrokerId) {
        let now = self.now();
        self.state.detector.contact(connection, broker, None, now);
    }

    /// Reports that a connection has closed. If it was a broker's last connection, the failure
    /// detector suspects that the broker has failed.
    pub fn connection_closed(&mut self, connection: ConnectionId) {
        let now = self.now();
        let suspect = self.state.detector.connection_closed(connection, now);
        let suspect = suspect.and_then(|id| self.image().cluster().broker(id));
        if suspect.is_some_and(|it| !it.fenced) {
            // A new record completes the other brokers' pending fetches. Their next ones prove
            // that they can take over.
            self.state.schedule.reschedule(Task::NoOp, true, now);
        }
    }

    pub(super) fn write_activation(&mut self, records: &[Record]) -> Result<(), WriteError> {
        self.append(records, true)?;
        self.register_self()?;
        self.state.activation_end = self.state.end;
        // The previous controller may have committed an unfencing without all of its elections.
        // Without early fencing it defers them only in a large cluster, and others keep the timing
        // of Kafka's unclean elections.
        let topics = self.image().topics();
        let may_be_deferred = self.config.fences_early() || topics.partition_count() > MAX_RETRIED;
        if may_be_deferred && topics.leaderless_count() > 0 {
            self.state.leaderless.request(Reason::Unfenced);
        }
        self.resume_elections();
        Ok(())
    }

    /// Registers this controller unless it is registered, so that clients can find it (KIP-919).
    fn register_self(&mut self) -> Result<(), WriteError> {
        let record = activation::registration(self.image(), &self.config.registration);
        self.append(record.as_slice(), false)
    }

    pub(super) fn tick(&mut self, handled_until: Now) -> Result<(), WriteError> {
        self.fence_failed_brokers(handled_until)?;
        self.release_successors()?;
        if let Some(elections) = self.state.retry_elections(self.config)? {
            let _ = self.write(elections, None)?;
        }
        self.monitor_replicas()?;
        self.register_self()?;
        // One task per tick, so that requests are served between the rounds of a long rebalance.
        let now = self.now();
        if let Some((task, due)) = self.state.next_task()
            && due <= now
        {
            let result = self.run_task(task);
            let has_more = matches!(result, Ok(true));
            self.state.schedule.reschedule(task, has_more, now);
            result?;
        }
        Ok(())
    }

    fn fence_failed_brokers(&mut self, handled_until: Now) -> Result<(), WriteError> {
        let now = self.now();
        let cluster = self.state.image.cluster();
        self.state
            .detector
            .probe_suspects(cluster, self.probes, self.outbox, handled_until, now);
        let limit = Offset(self.state.end.0 + MAX_FENCING_RECORDS);
        while self.state.end < limit
            && let Some((id, evidence)) = self
                .state
                .detector
                .next_failed(&self.state.image, handled_until)
            && let Some(broker) = self.image().cluster().broker(id)
        {
            let why = evidence.map_or(Reason::SessionTimedOut, |_| Reason::ConnectionLost);
            let _ = self.write(fence(&self.view()?, broker, why), None)?;
            if let Some(evidence) = evidence {
                self.state.detector.fenced_early(id, now);
                self.outbox.push(Output::FailureDetected(id, evidence));
            }
            self.outbox.push(Output::Fencing(id, why));
        }
        // Run the unclean elections that were waiting for an early-fenced broker.
        let early_fenced = &mut self.state.detector.early_fenced;
        if early_fenced.end_sessions(self.state.image.cluster(), handled_until) {
            self.state.changes += 1;
            self.resume_elections();
            self.state.leaderless.request(Reason::SessionTimedOut);
        }
        Ok(())
    }

    /// Runs a periodic task once, and returns whether the task has work left.
    fn run_task(&mut self, task: Task) -> Result<bool, WriteError> {
        let now = self.now();
        let decision = match task {
            Task::PreferredElection => self.state.rebalance(self.config, now)?,
            Task::UncleanElection => {
                self.resume_elections();
                elect_uncleanly(&self.view()?, MAX_ELECTIONS_PER_ROUND)
            }
            Task::ExpireTokens => remove_expired_tokens(&self.view()?, self.now.timestamp_ms),
            Task::NoOp => Decision {
                records: vec![NoOpRecord::default().into()],
                ..Decision::answer(false)
            },
        };
        Ok(self.write(decision, None)?.response)
    }
}
