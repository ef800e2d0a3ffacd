//! Passes the active controller's inputs to the replica monitor, and writes its decisions.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata::Place;
use klamm_protocol::data::metadata::{BeginTransactionRecord, EndTransactionRecord};
use klamm_protocol::messages::broker_heartbeat::BrokerHeartbeatRequest;
use klamm_protocol::{BrokerId, Offset};

use super::brokers::ProbedBroker;
use super::sample::Offsets;
use super::stalls::Round;
use super::{
    MAX_ROUND_INTERVAL, ProbeFailure, ReplicaEvent, ReplicaMonitor, ReplicaProbe, ReplicaQuery,
    ReplicaReading, STEP_INTERVAL, round_interval,
};
use crate::runtime::batches::changes_fit_one_batch;
use crate::runtime::output::Outbox;
use crate::runtime::{Active, Output, WriteError};
use crate::{Now, Reason, View, fence};

/// The name of the metadata transaction that fences a hung broker. No other record can store the
/// reason for a fencing.
pub const HUNG_BROKER_TRANSACTION: &str = "klamm: fence hung broker";

/// The replica monitor, borrowed together with what its decisions need.
struct Monitoring<'a, T> {
    monitor: &'a mut ReplicaMonitor,
    view: View<'a>,
    outbox: &'a mut Outbox<T>,
    now: Now,
}

impl<T> Active<'_, T> {
    /// Reports the result of an [`Output::ReplicaProbe`].
    pub fn replica_probe_finished(
        &mut self,
        probe: &ReplicaProbe,
        result: Result<BTreeMap<Place, ReplicaReading>, ProbeFailure>,
    ) {
        if let Some(mut monitoring) = self.monitoring() {
            monitoring.finish_probe(probe, result);
        }
        self.update_comparable();
    }

    /// Borrows the monitor, after it has followed the changes of broker registrations.
    fn monitoring(&mut self) -> Option<Monitoring<'_, T>> {
        let state = &mut *self.state;
        let monitor = state.replicas.as_mut()?;
        let view = View::new(&state.image, &self.config.controller)?;
        let now = monitor.clock(Now(self.now.elapsed));
        if monitor.brokers.update(state.image.cluster(), now) {
            monitor.resume_elections(now);
            monitor.holds.update(&view, &monitor.brokers, now);
        }
        Some(Monitoring {
            monitor,
            view: view.awaiting(&state.detector.early_fenced),
            outbox: self.outbox,
            now,
        })
    }

    fn update_comparable(&mut self) {
        let state = &mut *self.state;
        let Some(monitor) = &mut state.replicas else {
            return;
        };
        let comparable = monitor.comparable();
        if comparable != state.comparable {
            // Elections may have been deferred for a broker that is not accessible any more.
            let now = monitor.clock(Now(self.now.elapsed));
            if let Some(elections) = &mut monitor.elections
                && state.comparable.len() >= 2
                && !comparable.is_superset(&state.comparable)
            {
                elections.scan(now);
            }
            state.comparable = comparable;
            state.changes += 1;
        }
    }

    /// Looks for deferred unclean elections at the next tick.
    pub(in crate::runtime) fn resume_elections(&mut self) {
        if let Some(monitor) = &mut self.state.replicas {
            monitor.resume_elections(monitor.clock(Now(self.now.elapsed)));
        }
    }

    /// Records the registration of a broker, which now loads its logs.
    pub(in crate::runtime) fn monitor_registration(&mut self, id: BrokerId) {
        if let Some(Monitoring { monitor, now, .. }) = self.monitoring() {
            monitor.brokers.heard(id, true, now);
        }
    }

    /// Records a heartbeat with a valid broker epoch. Returns whether the broker must stay fenced.
    pub(in crate::runtime) fn monitor_heartbeat(
        &mut self,
        request: &BrokerHeartbeatRequest,
    ) -> bool {
        let is_held = self
            .monitoring()
            .is_some_and(|mut it| it.heartbeat(request));
        if is_held {
            self.await_broker(BrokerId(request.broker_id));
        }
        is_held
    }

    /// Defers the unclean elections that a held broker could prevent by being readmitted.
    fn await_broker(&mut self, id: BrokerId) {
        let until = self.now().after(self.config.session_timeout);
        self.state.detector.early_fenced.add(id, until);
    }

    /// Runs the timers of the replica monitor.
    pub(in crate::runtime) fn monitor_replicas(&mut self) -> Result<(), WriteError> {
        let is_suspended = self.state.detector.is_suspended(self.now());
        let monitoring = self.monitoring();
        let Some(mut monitoring) = monitoring.filter(|it| it.monitor.next_step <= it.now) else {
            return Ok(());
        };
        let now = monitoring.now;
        monitoring.monitor.last_step = now;
        monitoring.monitor.next_step = now.after(STEP_INTERVAL);
        let is_round_due = monitoring.monitor.next_round <= now;
        let round = monitoring.monitor.stall_timeout.filter(|_| is_round_due);
        let hung = round.and_then(|timeout| monitoring.begin_round(timeout, is_suspended));

        let Monitoring {
            monitor,
            view,
            outbox,
            ..
        } = monitoring;
        // The elections would not see the fencing, so they wait for the next step.
        let deferred = monitor.elections.as_mut().filter(|_| hung.is_none());
        let step = deferred.map(|deferred| deferred.step(&view, &monitor.brokers, now));
        for &id in step.iter().flat_map(|step| &step.awaited) {
            outbox.push(Output::Replicas(ReplicaEvent::Awaited(id)));
        }
        let (elections, queries) = step.map(|step| (step.elections, step.queries)).unzip();
        for probe in monitor.probes(&view, queries.unwrap_or_default(), round.is_some(), now) {
            outbox.push(Output::ReplicaProbe(Box::new(probe)));
        }
        if let Some(elections) = elections {
            for comparison in self.write(elections, None)?.response {
                let event = ReplicaEvent::LogsCompared(Box::new(comparison));
                self.outbox.push(Output::Replicas(event));
            }
        }
        if let Some((id, stalled)) = hung {
            self.fence_hung(id, &stalled)?;
        }
        self.update_comparable();
        Ok(())
    }

    fn fence_hung(&mut self, id: BrokerId, stalled: &[Place]) -> Result<(), WriteError> {
        let view = self.view()?;
        let Some(broker) = view.image().cluster().broker(id) else {
            return Ok(());
        };
        // The broker is alive, as it may be after a lost connection: only clean elections run.
        let mut decision = fence(&view, broker, Reason::BrokerHung);
        // A failover could abort a transaction that spans batches, and an Apache Kafka broker that
        // is catching up may apply the aborted records.
        let fits =
            changes_fit_one_batch(decision.records.len() + 2, self.config.atomic_batch_bytes);
        if fits && view.metadata_version().allows_transactions() {
            decision.atomic = true;
            let begin = BeginTransactionRecord {
                name: Some(HUNG_BROKER_TRANSACTION.into()),
                ..Default::default()
            };
            decision.records.insert(0, begin.into());
            let end = EndTransactionRecord::default();
            decision.records.push(end.into());
        }
        let evidence = stalled.iter().filter_map(|place| {
            let topic = view.image().topics().by_id(place.topic)?;
            Some((topic.name().to_owned(), place.index.0))
        });
        let event = ReplicaEvent::HungFenced(id, evidence.collect());
        let end = self.write(decision, None)?.at;
        self.await_broker(id);
        if let Some(Monitoring {
            monitor, view, now, ..
        }) = self.monitoring()
            && let Some(broker) = view.image().cluster().broker(id)
        {
            monitor.holds.add(broker, stalled, Offset(end.0 - 1), now);
        }
        self.outbox.push(Output::Replicas(event));
        Ok(())
    }
}

impl<T> Monitoring<'_, T> {
    fn report(&mut self, events: impl IntoIterator<Item = ReplicaEvent>) {
        for event in events {
            self.outbox.push(Output::Replicas(event));
        }
    }

    /// Evaluates the last round's readings. Returns a broker to fence, and its stalled replicas.
    fn begin_round(
        &mut self,
        timeout: Duration,
        is_suspended: bool,
    ) -> Option<(BrokerId, Vec<Place>)> {
        let (monitor, view, now) = (&mut *self.monitor, &self.view, self.now);
        monitor.next_round = now.after(round_interval(timeout));
        monitor.holds.update(view, &monitor.brokers, now);
        let pinned = monitor.holds.partitions();
        monitor.sample.refresh(view, &pinned, now);
        let round = Round {
            view,
            sample: &monitor.sample,
            brokers: &monitor.brokers,
            holds: &monitor.holds,
            is_suspended,
            timeout,
            now,
        };
        let mut events = Vec::new();
        let fenced = monitor.stalls.evaluate(&round, &mut events);
        self.report(events);
        fenced
    }

    /// Returns whether the broker must stay fenced.
    fn heartbeat(&mut self, request: &BrokerHeartbeatRequest) -> bool {
        let (id, now) = (BrokerId(request.broker_id), self.now);
        let ReplicaMonitor { brokers, holds, .. } = &mut *self.monitor;
        brokers.heard(id, request.want_fence && !request.want_shut_down, now);
        if request.want_fence {
            holds.drop_inherited(id);
        }
        if request.want_fence || request.want_shut_down {
            return false;
        }
        let was_stalled = holds.is_stalled(id);
        let offset = Offset(request.current_metadata_offset);
        let reason = holds.release(&self.view, brokers, id, offset, now);
        let is_held = holds.contains(id);
        let reason = reason.filter(|_| was_stalled);
        self.report(reason.map(|reason| ReplicaEvent::Readmitted(id, reason)));
        is_held
    }

    fn finish_probe(
        &mut self,
        probe: &ReplicaProbe,
        result: Result<BTreeMap<Place, ReplicaReading>, ProbeFailure>,
    ) {
        if !self.monitor.brokers.is_outstanding(probe) {
            return;
        }
        let (id, failure) = (probe.broker.id, result.as_ref().err());
        let event = self.monitor.brokers.finish(probe, failure, self.now);
        self.report(event);
        match result {
            Ok(readings) => self.record(probe, &readings),
            Err(ProbeFailure::TimedOut) => {}
            Err(_) => self.monitor.holds.drop_inherited(id),
        }
    }

    fn record(&mut self, probe: &ReplicaProbe, readings: &BTreeMap<Place, ReplicaReading>) {
        let (monitor, id, now) = (&mut *self.monitor, probe.broker.id, self.now);
        let (mut reached, mut behind) = (Vec::new(), Vec::new());
        let (mut written, mut has_read_log) = (Vec::new(), false);
        for replica in &probe.replicas {
            let place = replica.place;
            if replica.query == ReplicaQuery::LeaderOffsets {
                monitor.sample.count_read(place);
            }
            let partition = self.view.image().topics().partition(place);
            let found = partition.zip(readings.get(&place));
            let elections = monitor.elections.as_mut();
            let elections = elections.filter(|_| replica.query.is_for_election());
            let comparison = elections.and_then(|it| it.comparison(place));
            let Some((partition, &reading)) = found.filter(|it| replica.is_current(it.0, it.1))
            else {
                if let Some(comparison) = comparison {
                    comparison.record_failure(id);
                }
                continue;
            };
            if let Some(comparison) = comparison {
                comparison.record(&probe.broker, replica.query, reading);
                has_read_log = true;
            }
            let ReplicaReading::Offsets {
                end,
                high_watermark,
                ..
            } = reading
            else {
                continue;
            };
            let offsets = Offsets {
                place,
                broker: id,
                end,
                high_watermark,
                sent: probe.sent,
            };
            if let Some((target, sampled)) = replica.target.zip(monitor.sample.get(place)) {
                // A hung leader may have served its last records to only some of its followers.
                let leader = monitor.brokers.get(partition.leader());
                let is_serving = |it: &ProbedBroker| !it.is_unanswered_for(MAX_ROUND_INTERVAL, now);
                if end < target && leader.is_some_and(is_serving) {
                    let stalls = &mut monitor.stalls;
                    stalls.check_lag(&monitor.sample, partition, offsets, now);
                }
                if sampled.end(id).is_some_and(|previous| previous < end) {
                    written.extend(partition.directory(id));
                }
                if end >= target {
                    reached.push(place);
                } else if !partition.adding().contains(&id) {
                    behind.push(place);
                }
            }
            monitor.sample.record(partition, offsets, now);
        }
        // A step examines every pending election, so one step serves all outstanding probes.
        if has_read_log && monitor.brokers.is_idle() {
            monitor.next_step = now;
        }
        if probe.replicas.iter().any(|it| it.target.is_some()) {
            monitor.holds.compared(id, &reached, &behind, now);
            monitor.holds.written(&self.view, id, &written);
        }
    }
}
