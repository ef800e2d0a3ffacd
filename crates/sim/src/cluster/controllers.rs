//! Drives the production controller runtime on each voter, and checks its outputs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use klamm_controller::runtime::testing::Fault;
use klamm_controller::runtime::{Basis, ConnectionId, Output, Runtime, SnapshotPolicy};
use klamm_controller::{ControllerConfig, Reason, register_controller};
use klamm_protocol::messages::controller_registration::ControllerRegistrationRequest;
use klamm_protocol::{BrokerId, Offset};

use super::Cluster;
use super::events::{Alarm, Event};
use crate::plan::{BrokerPlan, Flaw};
use crate::records::records_of;
use crate::requests::{Party, Request, Response};
use crate::{Milestone, RuntimeFault, controller};

/// The recovery timeout of [`RuntimeFault::AwaitEveryReplica`].
const LONG_WAIT: Duration = Duration::from_secs(300);

/// The simulator's state for one controller process.
#[derive(Debug, Default)]
pub(super) struct Controller {
    inbox: VecDeque<Inbound>,
    /// The end of a simulated backlog: requests stay queued until this time, while timers keep
    /// firing.
    backlog_until: Duration,
    decision: Option<SlowDecision>,
    closed: BTreeSet<ConnectionId>,
    /// The handled heartbeats of each broker id and epoch.
    heartbeats: BTreeMap<(i32, i64), Heartbeats>,
    /// This controller's applied metadata offset at the last standby check. That check compares a
    /// standby's metadata image with the committed log.
    pub(super) applied: Offset,
}

/// The latest series of a broker's heartbeats without a gap of over half a session. A registration
/// counts as one that asks to stay fenced.
#[derive(Clone, Copy, Debug)]
pub(super) struct Heartbeats {
    first: Duration,
    pub(super) last: Duration,
    /// Whether the last one asked to stay fenced.
    pub(super) wants_fence: bool,
}

#[derive(Debug)]
struct Inbound {
    from: Party,
    ticket: u64,
    request: Request,
    arrived: Duration,
}

/// A decision that is being computed while the controller keeps running.
#[derive(Debug)]
struct SlowDecision {
    inbound: Inbound,
    basis: Basis,
    ends: Duration,
    /// The requests that wait for their turn to be decided.
    waiting: VecDeque<Inbound>,
}

/// A response that the runtime holds until its records commit.
#[derive(Debug)]
pub(super) struct PendingResponse {
    inbound: Inbound,
    response: Response,
    /// The metadata log end offset before the request was handled.
    base: Offset,
}

impl Cluster {
    pub(super) fn broker_plan(&self) -> &BrokerPlan {
        let plan = self.plan.brokers.as_ref();
        plan.expect("a simulation with controllers has a broker plan")
    }

    fn controller(&mut self, id: BrokerId) -> &mut Controller {
        self.controllers
            .get_mut(&id)
            .expect("controller state is accessed only for voters")
    }

    pub(super) fn queued_since(&self, id: BrokerId) -> Option<Duration> {
        Some(self.controllers.get(&id)?.inbox.front()?.arrived)
    }

    /// Whether a controller has a request backlog or a slow decision, which delay its timers.
    pub(super) fn is_busy(&self, id: BrokerId) -> bool {
        self.queued_since(id).is_some() || self.controllers[&id].decision.is_some()
    }

    pub(super) fn heartbeats(
        &self,
        id: BrokerId,
        broker: BrokerId,
        epoch: i64,
    ) -> Option<Heartbeats> {
        let heartbeats = &self.controllers[&id].heartbeats;
        heartbeats.get(&(broker.0, epoch)).copied()
    }

    /// The period in which controller `id` last had regular heartbeats from a registered broker.
    pub(super) fn heartbeat_period(&mut self, id: BrokerId, broker: BrokerId) -> Range<Duration> {
        let registered = self.node(id).runtime().image().cluster().broker(broker);
        let epoch = registered.map_or(-1, |it| it.epoch.0);
        let heartbeats = self.heartbeats(id, broker, epoch);
        heartbeats.map(|it| it.first..it.last).unwrap_or_default()
    }

    pub(super) fn start_controller(&mut self, id: BrokerId) {
        if !self.controllers.contains_key(&id) {
            return;
        }
        let generation = self.nodes[&id].generation;
        let mut config = controller::config(self.broker_plan(), self.plan.seed, id, generation);
        config.min_rebalance_wave = self.plan.rebalance_wave();
        if self.plan.has_replica_probes() {
            config.stall_timeout = Some(self.plan.stall_timeout());
            config.unclean_recovery_timeout = Some(config.session_timeout);
            self.truth.asked.compares_logs = true;
        }
        if self.plan.has_default_timeouts() {
            config.unclean_elections_wait = self.fault == Some(RuntimeFault::DelayUncleanElection);
            if self.fault != Some(RuntimeFault::FenceForSilence) {
                config.silence_timeout = None;
                config.session_expiry_delay = config.session_timeout / 8;
            }
        }
        match self.fault {
            Some(RuntimeFault::FenceWithHeartbeatQueued) => config.fault = Some(Fault::IgnoreQueue),
            Some(RuntimeFault::FenceShortStall) => {
                config.stall_timeout = config.stall_timeout.map(|timeout| timeout / 2);
            }
            Some(RuntimeFault::AwaitEveryReplica) => {
                config.unclean_recovery_timeout = config.stall_timeout.and(Some(LONG_WAIT));
            }
            _ => {}
        }
        let interval = self.plan.snapshot_every;
        let snapshots = SnapshotPolicy::new(interval.map_or(u64::MAX, |_| 4_096), interval);
        self.node(id).runtime = Some(Box::new(Runtime::new(config, snapshots)));
        *self.controller(id) = Controller::default();
    }

    /// Queues a request on a controller. If the run simulates slow messages, the request can stay
    /// queued for longer than the broker session timeout.
    pub(super) fn receive_request(
        &mut self,
        id: BrokerId,
        from: Party,
        ticket: u64,
        request: Request,
    ) {
        let (arrived, generation) = (self.now, self.nodes[&id].generation);
        if !self.healed && self.plan.slow > 0 && self.rng.u16(..300) == 0 {
            self.log(Some(id), "has a request backlog");
            let until = arrived + self.up_to(self.broker_plan().session * 2);
            self.controller(id).backlog_until = until;
            self.queue.push(
                until,
                Event::Alarm(Alarm::Controller {
                    node: id,
                    generation,
                }),
            );
        }
        self.controller(id).inbox.push_back(Inbound {
            from,
            ticket,
            request,
            arrived,
        });
        self.serve_inbox(id, generation);
    }

    pub(super) fn serve_inbox(&mut self, id: BrokerId, generation: u64) {
        if self.is_up(id) && self.nodes[&id].generation == generation {
            self.end_slow_decision(id);
        }
        while self.is_up(id)
            && self.nodes[&id].generation == generation
            && (self.healed || self.controllers[&id].backlog_until <= self.now)
            && let Some(inbound) = self.controller(id).inbox.pop_front()
        {
            let is_queued = controller::is_queued(&inbound.request);
            if is_queued && let Some(decision) = &mut self.controller(id).decision {
                decision.waiting.push_back(inbound);
            } else if is_queued && self.is_next_decision_slow() {
                self.begin_slow_decision(id, generation, inbound);
            } else {
                let result = self.serve(id, inbound, None);
                self.fail_with(result);
            }
            self.drive(id);
        }
    }

    pub(super) fn slow_decision_ends(&self) -> impl Iterator<Item = Duration> {
        (self.controllers.values()).filter_map(|it| Some(it.decision.as_ref()?.ends))
    }

    /// Only even seeds have slow decisions.
    fn is_next_decision_slow(&mut self) -> bool {
        let is_enabled = self.plan.slow > 0 && self.plan.seed.is_multiple_of(2);
        is_enabled && !self.healed && self.rng.u8(..30) == 0
    }

    fn begin_slow_decision(&mut self, node: BrokerId, generation: u64, inbound: Inbound) {
        self.log(Some(node), "begins a slow decision");
        let ends = self.now + self.up_to(self.broker_plan().session);
        let basis = self.node(node).runtime().begin_decision();
        self.controller(node).decision = Some(SlowDecision {
            inbound,
            basis,
            ends,
            waiting: VecDeque::new(),
        });
        let alarm = Alarm::Controller { node, generation };
        self.queue.push(ends, Event::Alarm(alarm));
    }

    /// Writes the slow decision if it is due. If it is outdated, its request is queued again.
    fn end_slow_decision(&mut self, id: BrokerId) {
        let now = self.now;
        let Some(mut decision) = self.controller(id).decision.take_if(|it| it.ends <= now) else {
            return;
        };
        let revision = decision.basis.revision();
        if self.node(id).runtime().end_decision(revision) {
            let result = self.serve(id, decision.inbound, Some(&decision.basis));
            self.fail_with(result);
        } else {
            self.log(Some(id), "discards an outdated decision");
            decision.waiting.push_back(decision.inbound);
        }
        let inbox = &mut self.controller(id).inbox;
        decision.waiting.append(inbox);
        *inbox = decision.waiting;
        self.drive(id);
    }

    fn serve(
        &mut self,
        id: BrokerId,
        mut inbound: Inbound,
        basis: Option<&Basis>,
    ) -> Result<(), String> {
        let connection = match inbound.from {
            Party::Broker {
                id: broker,
                connection,
                ..
            } => self.open_connection(id, broker, connection),
            Party::Client => None,
        };
        let (now, flaw) = (self.clock(), self.broker_plan().flaw);
        let Some(mut active) = self.nodes.get_mut(&id).and_then(|node| node.active(now)) else {
            self.reply_to(id, inbound.from, inbound.ticket, Response::NotController);
            return Ok(());
        };
        let (epoch, base) = (active.raft().epoch(), active.raft().log().end());
        match &mut inbound.request {
            Request::Register(request) if flaw == Some(Flaw::TrustsEveryStop) => {
                let known = active.image().cluster().broker(BrokerId(request.broker_id));
                request.previous_broker_epoch = known.map_or(-1, |known| known.epoch.0);
            }
            Request::Elect(request) if request.election_type == 1 => {
                self.truth.asked.unclean.insert((epoch, base));
            }
            _ => {}
        }
        let config = ControllerConfig::new(id);
        let (copy, request) = (basis.and_then(|it| it.view(&config)), &inbound.request);
        let pending = controller::handle(&mut active, copy, request, connection, &mut self.rng)
            .map_err(|error| format!("{id} failed to handle a request: {error}"))?;
        let heard = match (&inbound.request, &pending.response) {
            (Request::Heartbeat(it), _) => Some(((it.broker_id, it.broker_epoch), it.want_fence)),
            (Request::Register(it), Response::Register(response)) => {
                self.count_registration(id, BrokerId(it.broker_id), response);
                Some(((it.broker_id, response.broker_epoch), true))
            }
            _ => None,
        };
        if let Some((key, wants_fence)) = heard {
            let (last, max_gap) = (now.elapsed, self.broker_plan().session / 2);
            let known = &mut self.controller(id).heartbeats;
            let series = known.get(&key).filter(|it| last <= it.last + max_gap);
            let heartbeats = Heartbeats {
                first: series.map_or(last, |it| it.first),
                last,
                wants_fence,
            };
            known.insert(key, heartbeats);
        }
        let token = Box::new(PendingResponse {
            inbound,
            response: pending.response,
            base,
        });
        self.node(id).runtime().respond_after(pending.at, token);
        Ok(())
    }

    fn open_connection(&self, id: BrokerId, broker: BrokerId, number: u64) -> Option<ConnectionId> {
        let connection = connection_id(broker, number);
        (!self.controllers.get(&id)?.closed.contains(&connection)).then_some(connection)
    }

    pub(super) fn broker_fetched(&mut self, id: BrokerId, broker: BrokerId, number: u64) {
        let now = self.clock();
        if let Some(connection) = self.open_connection(id, broker, number)
            && let Some(mut active) = self.node(id).active(now)
        {
            active.broker_fetched(connection, broker);
        }
    }

    pub(super) fn connection_closed(&mut self, id: BrokerId, broker: BrokerId, number: u64) {
        let (connection, now) = (connection_id(broker, number), self.clock());
        self.controller(id).closed.insert(connection);
        if let Some(mut active) = self.node(id).active(now) {
            active.connection_closed(connection);
            self.drive(id);
        }
    }

    pub(super) fn handle_output(
        &mut self,
        id: BrokerId,
        output: Output<Box<PendingResponse>>,
    ) -> Result<(), String> {
        match output {
            Output::Raft(effect) => self.handle_effect(id, effect)?,
            Output::Respond(pending) => self.respond(id, *pending)?,
            Output::NotController(pending) => {
                let Inbound { from, ticket, .. } = pending.inbound;
                self.reply_to(id, from, ticket, Response::NotController);
            }
            Output::Register(leader, request) => {
                self.transmit(id, leader.id, Event::Register(leader.id, request));
            }
            Output::Snapshot(snapshot) => {
                if snapshot.id.offset == self.truth.end
                    && !snapshot.image.records().eq(self.truth.image().snapshot())
                {
                    return Err(format!("the snapshot of {id} differs from the log"));
                }
                self.write_snapshot(id, snapshot.id.offset)?;
                self.node(id).runtime().snapshot_finished();
            }
            Output::LeadersChanged(changes) => {
                self.check_wave(&changes)?;
                self.count_successions(&changes);
                for (_, change) in changes.iter() {
                    let mut history = self
                        .truth
                        .model
                        .history
                        .get(&change.place)
                        .into_iter()
                        .flatten();
                    if !history.any(|(_, state)| {
                        (state.leader, state.leader_epoch) == (change.to.0, change.epoch.0)
                    }) {
                        return Err(format!("{id} reports the uncommitted {change:?}"));
                    }
                }
            }
            Output::Fencing(broker, why) => self.check_fencing(id, broker, why)?,
            Output::EarlyFencingSuspended => self.log(Some(id), "suspends early fencing"),
            Output::LeadershipRetained(_) => {
                self.log(Some(id), "retains leadership in a controlled shutdown")
            }
            Output::Probe(probe) => self.start_probe(id, &probe),
            Output::ReplicaProbe(probe) => self.start_replica_probe(id, probe),
            Output::Replicas(event) => self.check_replica_event(id, &event)?,
            Output::FailureDetected(broker, evidence) => {
                self.check_evidence(id, broker, evidence)?
            }
            Output::Appended(_)
            | Output::ListenerValidated(_)
            | Output::ListenersUnreachable(_) => {}
            output => return Err(format!("{id}: unexpected {output:?}")),
        }
        Ok(())
    }

    pub(super) fn register_standby(
        &mut self,
        id: BrokerId,
        request: &ControllerRegistrationRequest,
    ) {
        let now = self.clock();
        if let Some(mut active) = self.node(id).active(now) {
            let decision = active
                .view()
                .map(|view| register_controller(&view, request));
            let result = decision.and_then(|decision| active.write(decision, None));
            self.fail_with(result.map(drop).map_err(|error| format!("{id}: {error}")));
            self.drive(id);
        }
    }

    fn respond(&mut self, id: BrokerId, pending: PendingResponse) -> Result<(), String> {
        let PendingResponse {
            inbound,
            response,
            base,
        } = pending;
        let request = &inbound.request;
        self.report.answers += 1;
        if self.trace.is_some() && !matches!(request, Request::Heartbeat(_)) {
            let line = format!("responds {response:?} to {request:?}");
            self.log(Some(id), &abbreviate(&line));
        }
        self.answers
            .check_response(request, &response, base, &self.truth.model)?;
        if let (Request::Heartbeat(request), Response::Heartbeat(response)) = (request, &response)
            && response.should_shut_down
            && let Some(broker) = self.truth.model.brokers.get(&request.broker_id)
            && (broker.epoch, broker.fenced) == (request.broker_epoch, false)
        {
            self.reach(Milestone::OutdatedShutdownResponse);
        }
        self.reply_to(id, inbound.from, inbound.ticket, response);
        Ok(())
    }

    /// Checks that controller `id` was right to fence `broker`. Fails if the controller expired the
    /// broker's session while a timely heartbeat was still in its request queue.
    pub(super) fn check_fencing(
        &mut self,
        id: BrokerId,
        broker: BrokerId,
        why: Reason,
    ) -> Result<(), String> {
        self.report.fenced += 1;
        let session = self.broker_plan().session;
        let registered = self.node(id).runtime().image().cluster().broker(broker);
        let epoch = registered.ok_or("fenced an unregistered broker")?.epoch.0;
        if why == Reason::ConnectionLost {
            let uncertain = &mut self.truth.asked.uncertain;
            uncertain.insert(broker.0, (epoch, self.now + session));
            return Ok(());
        }
        let heartbeats = self.heartbeats(id, broker, epoch);
        if heartbeats.is_some_and(|it| self.now < it.last + session) {
            return Err(format!("{id} fences {broker} before its session expires"));
        }
        let (controller, key) = (self.controller(id), (broker.0, epoch));
        for inbound in &controller.inbox {
            if let Request::Heartbeat(request) = &inbound.request
                && (request.broker_id, request.broker_epoch) == key
                && let Some(previous) = controller.heartbeats.get(&key)
                && inbound.arrived <= previous.last + session
            {
                return Err(format!("{id} fences {broker} with its heartbeat queued"));
            }
        }
        Ok(())
    }

    /// Checks that a standby controller's metadata image matches the committed log.
    pub(super) fn check_standby(&mut self, id: BrokerId) -> Result<(), String> {
        let node = &self.nodes[&id];
        if let (Some(runtime), Some(raft)) = (&node.runtime, &node.raft)
            && !runtime.is_active()
            && let Some(committed) = raft.high_watermark()
            && committed != self.controllers[&id].applied
        {
            self.truth.holds(id, runtime.image(), committed)?;
            self.controller(id).applied = committed;
        }
        Ok(())
    }

    /// Traces the metadata records that a controller has appended.
    pub(super) fn trace_records(
        &mut self,
        id: BrokerId,
        range: Range<Offset>,
    ) -> Result<(), String> {
        if self.trace.is_some() && self.controllers.contains_key(&id) {
            let batches = self.nodes[&id].disk.between(range.start, range.end);
            let records = batches.map(records_of).collect::<Result<Vec<_>, _>>()?;
            self.log(Some(id), &abbreviate(&format!("{records:?}")));
        }
        Ok(())
    }
}

fn connection_id(broker: BrokerId, number: u64) -> ConnectionId {
    ConnectionId((broker.0 as u64) << 32 | number)
}

/// Removes fields with default values from a trace line.
fn abbreviate(text: &str) -> String {
    [
        ", unknown_tagged_fields: TaggedFields(None)",
        ", throttle_time_ms: 0",
        ", error_message: None",
        ", leader: -2",
        ", leader_recovery_state: -1",
        ", cordoned_log_dirs: None",
        "isr: None, ",
        ", replicas: None",
        ", removing_replicas: None",
        ", adding_replicas: None",
        ", directories: None",
        ", eligible_leader_replicas: None",
        ", last_known_elr: None",
    ]
    .iter()
    .fold(text.to_owned(), |text, default| text.replace(default, ""))
}
