//! The active controller: one task owns the image, the sessions and the quorum, so that no handler
//! needs a lock.

mod activation;
mod active;
mod fatal;
mod handle;
mod pace;
mod peer;
mod reading;
mod refusals;
mod rounds;
mod timers;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use klamm_controller::runtime::FailureDetector;
use klamm_metadata::{AuthorizerConfig, CLUSTER_NAME, Image, Operation, ResourceType};
use klamm_protocol::{BrokerId, Offset};
use klamm_raft::{Leadership, SendError};
use tokio::sync::oneshot;
use tokio::time::sleep_until;

pub(crate) use active::{Active, CommitError, Pending};
pub use fatal::Fatal;
pub(crate) use fatal::next_step;
pub(crate) use handle::{Handle, Stopped, channels};
pub(crate) use pace::Pace;
pub(crate) use peer::{ConnectionId, Peer};
pub(crate) use reading::Readiness;

use crate::client::{Client, allows};
use crate::clock::Clock;
use crate::metrics::Meters;
use crate::node::NodeInfo;
use crate::quorum::{DiskEvent, Loaded, Quorum, QuorumAnswer, QuorumEvent};
use crate::shared::Sharing;
use active::Lead;
use handle::{Inputs, Work};
use refusals::Refusals;
use rounds::{RoundSettings, Rounds};

/// How many requests are taken before the controller looks at its clock again.
const MAX_AT_ONCE: usize = 100;

/// An answer that is told whether what it waits for is committed.
pub(crate) struct Waiter(Box<dyn FnOnce(bool) + Send>);

impl std::fmt::Debug for Waiter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Waiter")
    }
}

/// The controller of a node.
#[derive(Debug)]
pub(crate) struct Controller {
    clock: Clock,
    node: Arc<NodeInfo>,
    quorum: Quorum,
    /// The broker of the same node, if it is one.
    sharing: Option<Sharing>,
    meters: Meters,
    lead: Option<Lead>,
    /// What is committed, while this node does not lead.
    standby: Image,
    /// Answers that wait for the high watermark, by offset.
    parked: VecDeque<(Offset, Waiter)>,
    failed: Option<Fatal>,
}

impl Controller {
    pub(crate) fn new(
        clock: Clock,
        node: Arc<NodeInfo>,
        quorum: Quorum,
        sharing: Option<Sharing>,
    ) -> Self {
        Self {
            clock,
            node,
            quorum,
            sharing,
            meters: Meters::new(clock.elapsed()),
            lead: None,
            standby: Image::new(),
            parked: VecDeque::new(),
            failed: None,
        }
    }

    /// Runs until it is told to stop, or cannot go on.
    pub(crate) async fn run(mut self, mut inputs: Inputs) -> Result<(), Fatal> {
        let mut batch = Vec::with_capacity(MAX_AT_ONCE);
        let mut handled_until = Duration::ZERO;
        loop {
            self.settle()?;
            let deadline = self.deadline().map(|at| self.clock.instant(at).into());
            let time_comes = async {
                match deadline {
                    Some(deadline) => sleep_until(deadline).await,
                    None => std::future::pending().await,
                }
            };
            let idle_since = self.clock.elapsed();
            tokio::select! {
                biased;
                _ = &mut inputs.stop => return Ok(()),
                Some(event) = inputs.disk.recv() => {
                    self.woke(idle_since);
                    self.disk_event(event)?;
                }
                Some(id) = inputs.closed.recv() => {
                    self.woke(idle_since);
                    if let Some(active) = self.active() {
                        active.lead.detector.connections.close(id, active.now.into());
                    }
                }
                count = inputs.work.recv_many(&mut batch, MAX_AT_ONCE) => {
                    if count == 0 {
                        // Nobody can reach it any more.
                        return Ok(());
                    }
                    let mut begun = self.woke(idle_since);
                    for Work { queued, run } in batch.drain(..) {
                        run(&mut self);
                        handled_until = queued;
                        // The disk begins with it while the next one is decided.
                        self.settle()?;
                        let now = self.clock.elapsed();
                        self.meters.worked(queued, begun, now);
                        begun = now;
                    }
                }
                () = time_comes => {
                    self.woke(idle_since);
                }
            }
            let now = self.clock.elapsed();
            if inputs.work.is_empty() && inputs.closed.is_empty() {
                handled_until = now;
            }
            self.tick(handled_until);
        }
    }

    /// Notes that there is something to do again, and says since when.
    fn woke(&mut self, idle_since: Duration) -> Duration {
        let now = self.clock.elapsed();
        self.meters.waited(idle_since, now);
        now
    }

    /// Carries out what the quorum wants done, until there is nothing left.
    fn settle(&mut self) -> Result<(), Fatal> {
        if let Some(fatal) = self.failed.take() {
            return Err(fatal);
        }
        loop {
            let now = self.clock.now();
            if self.lead.as_ref().is_some_and(|lead| lead.is_broken) {
                self.reload()?;
            }
            self.quorum.carry_out(now.into())?;
            match self.quorum.poll_event() {
                Some(QuorumEvent::Leadership(leadership)) => self.lead_or_follow(leadership)?,
                Some(QuorumEvent::Committed(offset)) => self.committed(offset)?,
                // A quorum of one has nobody to ask, and nobody to fetch snapshots from.
                Some(QuorumEvent::Send(send)) => {
                    let unreachable = Err(SendError::Unreachable);
                    self.quorum.answered(send.id, unreachable, now.into());
                }
                Some(QuorumEvent::Replaced(_)) => {
                    unreachable!("a quorum of one has nobody to fetch snapshots from")
                }
                None => break,
            }
        }
        if let Some(sharing) = &self.sharing {
            sharing.tell(self.quorum.raft());
        }
        Ok(())
    }

    fn disk_event(&mut self, event: DiskEvent) -> Result<(), Fatal> {
        let is_about_snapshot = matches!(
            event,
            DiskEvent::SnapshotMade { .. } | DiskEvent::SnapshotFailed(_)
        );
        if let DiskEvent::SnapshotMade { len, .. } = &event {
            self.meters.made_snapshot(*len, self.clock.elapsed());
        }
        if is_about_snapshot && let Some(lead) = &mut self.lead {
            lead.pace.ended();
        }
        Ok(self.quorum.disk_event(event, self.clock.now().into())?)
    }

    fn lead_or_follow(&mut self, leadership: Leadership) -> Result<(), Fatal> {
        tracing::info!(
            epoch = leadership.epoch.0,
            leader = leadership.leader.map_or(-1, |id| id.0),
            "metadata quorum"
        );
        self.meters.new_active_controllers += u64::from(leadership.leader.is_some());
        if self.lead.take().is_some() {
            self.meters.stopped_leading();
            for (_, Waiter(tell)) in self.parked.drain(..) {
                tell(false);
            }
        }
        match leadership.start {
            Some(_) => self.activate(leadership),
            None => self.stand_by(),
        }
    }

    fn stand_by(&mut self) -> Result<(), Fatal> {
        if let Some(committed) = self.quorum.raft().high_watermark() {
            self.quorum.settle_disk()?;
            self.standby = self.quorum.store().load(committed)?.loader.into_image();
        }
        Ok(())
    }

    /// Takes over as the active controller.
    fn activate(&mut self, leadership: Leadership) -> Result<(), Fatal> {
        self.quorum.settle_disk()?;
        let end = self.quorum.raft().log().end();
        let Loaded { loader, log_bytes } = self.quorum.store().load(end)?;
        let in_transaction = loader.in_transaction();
        let image = loader.into_image();
        let now = self.clock.now();
        let is_new = image.features().metadata_version().is_none();
        self.standby = Image::new();
        self.lead = Some(Lead {
            epoch: leadership.epoch,
            detector: FailureDetector::new(
                self.node.settings.broker_session_timeout,
                self.node.settings.connection_loss_grace,
                self.node.own_broker(),
                image.cluster(),
                Offset(end.0 - 1),
                now.into(),
            ),
            pace: Pace::new(&self.node.settings.metadata_log, log_bytes, now.elapsed),
            rounds: Rounds::new(RoundSettings::of(&self.node.settings), now.elapsed),
            refusals: Refusals::default(),
            image,
            is_broken: false,
            begun_at: None,
        });
        let mut records = Vec::new();
        if in_transaction {
            records.push(activation::abort_transaction());
        }
        if is_new {
            let bootstrap = self.quorum.store().bootstrap()?;
            if bootstrap.is_empty() {
                return Err(Fatal::NoBootstrap);
            }
            let min_isr = self.node.settings.controller.min_insync_replicas;
            records.extend(activation::first_records(bootstrap, min_isr));
        }
        let Some(mut active) = self.active() else {
            return Ok(());
        };
        let begun = active
            .append(&records, true)
            .and_then(|_| active.stay_registered());
        match begun {
            Ok(end) => {
                active.lead.begun_at = Some(end);
                Ok(())
            }
            Err(error) => Err(Fatal::Activation(error.to_string())),
        }
    }

    /// Makes the image again from the log.
    fn reload(&mut self) -> Result<(), Fatal> {
        self.quorum.carry_out(self.clock.now().into())?;
        self.quorum.settle_disk()?;
        let end = self.quorum.raft().log().end();
        let image = self.quorum.store().load(end)?.loader.into_image();
        if let Some(lead) = &mut self.lead {
            lead.image = image;
            lead.is_broken = false;
        }
        Ok(())
    }

    fn committed(&mut self, offset: Offset) -> Result<(), Fatal> {
        self.meters.committed(offset, self.clock.elapsed());
        let ready = self.parked.partition_point(|(at, _)| *at <= offset);
        for (_, Waiter(tell)) in self.parked.drain(..ready) {
            tell(true);
        }
        if self.lead.is_none() {
            self.stand_by()?;
        }
        Ok(())
    }

    /// The active controller; `None` while this node is not it.
    pub(crate) fn active(&mut self) -> Option<Active<'_>> {
        let now = self.clock.now();
        let lead = self.lead.as_mut()?;
        lead.detector
            .discount_stall(lead.image.cluster(), now.into());
        Some(Active {
            lead,
            quorum: &mut self.quorum,
            meters: &mut self.meters,
            node: &self.node,
            now,
            by: None,
        })
    }

    /// The cluster as this node knows it.
    pub(crate) fn image(&self) -> &Image {
        self.lead.as_ref().map_or(&self.standby, |lead| &lead.image)
    }

    /// The end of what [`Controller::image`] has.
    pub(crate) fn end(&self) -> Offset {
        match self.lead {
            Some(_) => self.quorum.raft().log().end(),
            None => self.quorum.raft().high_watermark().unwrap_or_default(),
        }
    }

    pub(crate) fn node(&self) -> &NodeInfo {
        &self.node
    }

    pub(crate) fn quorum(&self) -> &Quorum {
        &self.quorum
    }

    /// Attributes a connection to the broker that sent a Fetch request on it.
    pub(crate) fn broker_fetched(&mut self, peer: &Peer, broker: BrokerId) {
        if let Some(mut active) = self.active() {
            active.identify(peer, broker, None);
        }
    }

    /// Whether a client may do something to the cluster.
    pub(crate) fn allows_on_cluster(&self, client: &Client, operation: Operation) -> bool {
        let authorizer: Option<&AuthorizerConfig> = self.node.settings.authorizer.as_ref();
        let kind = ResourceType::Cluster;
        allows(
            self.image(),
            authorizer,
            client,
            operation,
            kind,
            CLUSTER_NAME,
        )
    }

    /// Tells `waiter` when everything before an offset is committed, or cannot be any more.
    pub(crate) fn park(&mut self, at: Offset, waiter: impl FnOnce(bool) + Send + 'static) {
        let committed = self.quorum.raft().high_watermark();
        if committed.is_some_and(|committed| at <= committed) {
            return waiter(true);
        }
        let after = self.parked.partition_point(|(parked, _)| *parked <= at);
        let waiter = Waiter(Box::new(waiter));
        self.parked.insert(after, (at, waiter));
    }

    /// Hands a request to KRaft.
    pub(crate) fn ask_quorum(
        &mut self,
        listener: &str,
        version: i16,
        request: klamm_raft::Request,
        answer: oneshot::Sender<QuorumAnswer>,
    ) {
        let now = self.clock.now().into();
        self.quorum.request(listener, version, request, answer, now);
    }

    fn deadline(&self) -> Option<Duration> {
        let of_quorum = self.quorum.deadline();
        of_quorum.into_iter().chain(self.own_deadline()).min()
    }
}
