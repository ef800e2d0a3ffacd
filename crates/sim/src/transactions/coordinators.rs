//! Drives the production coordinator runtime on a modelled log.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_coordinator::{
    Context, Coordinator, Marker, Output, PartitionWriter, Record, RequestId, Runtime, replay,
};
use klamm_metadata::Image;
use klamm_protocol::data::transaction_coordinator::{TransactionLogKey, TransactionLogValue};
use klamm_protocol::records::{Batch, RecordBatch};
use klamm_protocol::{ErrorCode, LeaderEpoch, Offset};
use klamm_transaction::{Config, Effect, Reply, Request, TransactionCoordinator};

use super::{Caller, Fault, Message, TRANSACTIONAL_IDS, World};

const COMMIT_TIMEOUT: Duration = Duration::from_millis(100);

/// A running transaction coordinator. Each failover or reload from the log creates a new instance.
pub(super) struct Instance {
    id: u64,
    epoch: i32,
    runtime: Runtime<TransactionCoordinator>,
    log: Log,
    waiting: BTreeMap<RequestId, (Caller, Request)>,
}

/// A log in which each batch takes one offset.
struct Log {
    batches: Vec<Batch>,
    is_failing: bool,
}

impl PartitionWriter for Log {
    fn append(&mut self, batch: RecordBatch) -> Result<Offset, ErrorCode> {
        if self.is_failing {
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        self.batches.push(Batch::V2(batch));
        Ok(Offset(self.batches.len() as i64))
    }

    fn append_marker(&mut self, _: Marker) -> Result<Offset, ErrorCode> {
        Err(ErrorCode::INVALID_REQUEST)
    }
}

impl World {
    pub(super) fn load_coordinator(&mut self, batches: Vec<Batch>, epoch: i32) {
        let mut config = Config::default();
        config.timeout_check_interval = Duration::from_millis(100);
        let mut coordinator = TransactionCoordinator::new(config, LeaderEpoch(epoch));
        for (producer_id, id) in (0..).zip(TRANSACTIONAL_IDS) {
            let record = nearly_exhausted(id, producer_id);
            coordinator
                .replay(Offset(0), &record, None)
                .expect("the record is valid");
        }
        for batch in &batches {
            replay(&mut coordinator, batch).expect("the coordinator wrote the batch");
        }
        let end = Offset(batches.len() as i64);
        let mut log = Log {
            batches,
            is_failing: false,
        };
        let context = context(self.now, &self.image);
        let runtime = Runtime::activate(coordinator, end, COMMIT_TIMEOUT, &context, &mut log);
        let instance = Instance {
            id: self.random.u64(..),
            epoch,
            runtime,
            log,
            waiting: BTreeMap::new(),
        };
        self.coordinators.insert(0, instance);
    }

    pub(super) fn fail_over_coordinator(&mut self) {
        if self.coordinators.len() > 1 {
            self.unload(1);
        }
        let Instance { log, epoch, .. } = &self.coordinators[0];
        let kept = self.random.usize(self.committed..=log.batches.len());
        self.statistics.truncated += (log.batches.len() - kept) as u64;
        self.load_coordinator(log.batches[..kept].to_vec(), epoch + 1);
    }

    /// Advances the transaction state log's high watermark, and runs every coordinator's timers.
    pub(super) fn run_coordinators(&mut self) {
        let end = self.coordinators[0].log.batches.len();
        if !self.strikes(2) {
            self.committed = self.random.usize(self.committed..=end);
        }
        let ignored = self.fault == Some(Fault::IgnoreHighWatermark);
        let high_watermark = if ignored { end } else { self.committed };
        self.coordinators[0]
            .runtime
            .set_high_watermark(Offset(high_watermark as i64));
        for position in 0..self.coordinators.len() {
            let Instance { runtime, log, .. } = &mut self.coordinators[position];
            if runtime.deadline().is_some_and(|due| due <= self.now) {
                runtime.tick(&context(self.now, &self.image), log);
            }
            self.drain(position);
        }
    }

    pub(super) fn call_coordinator(&mut self, caller: Caller, request: Request) {
        // A caller with stale metadata reaches the deposed coordinator.
        let position = usize::from(self.coordinators.len() > 1 && self.strikes(25));
        self.submit(position, Some(caller), request);
    }

    /// Submits `request`, which reports the result of writing markers, to the coordinator with id
    /// `instance`. Does nothing if that coordinator has been unloaded.
    pub(super) fn report(&mut self, instance: Option<u64>, request: Request) {
        if let Some(position) = self
            .coordinators
            .iter()
            .position(|it| Some(it.id) == instance)
        {
            self.submit(position, None, request);
        }
    }

    fn submit(&mut self, position: usize, caller: Option<Caller>, request: Request) {
        let (id, is_failing) = (RequestId(self.random.u64(..)), self.strikes(100));
        let Instance {
            runtime,
            log,
            waiting,
            ..
        } = &mut self.coordinators[position];
        waiting.extend(caller.map(|caller| (id, (caller, request.clone()))));
        log.is_failing = is_failing;
        runtime.handle(id, request, &context(self.now, &self.image), log);
        log.is_failing = false;
        self.drain(position);
    }

    fn drain(&mut self, position: usize) {
        while let Some(output) = self.coordinators[position].runtime.poll_output() {
            match output {
                Output::Response(id, result) => self.respond(position, id, result),
                Output::Failed(id, error) => self.respond(position, id, Err(error)),
                Output::Effect(Effect::WriteMarkers(request)) => {
                    self.send(Message::Markers(
                        Some(self.coordinators[position].id),
                        request,
                    ));
                }
                Output::Effect(Effect::TimedOut(_)) => self.statistics.timeouts += 1,
                Output::Reload(_) => return self.reload(position),
                Output::MarkerCommitted(_) => unreachable!("the coordinator's log gets no markers"),
            }
        }
    }

    fn respond(&mut self, position: usize, id: RequestId, result: Result<Reply, ErrorCode>) {
        let Some((caller, mut request)) = self.coordinators[position].waiting.remove(&id) else {
            return;
        };
        if let (
            Ok(Reply::NeedsProducerId),
            Request::Transaction {
                new_producer_id, ..
            },
        ) = (&result, &mut request)
        {
            self.statistics.overflows += 1;
            *new_producer_id = Some(1_000 + self.statistics.overflows as i64);
            return self.send(Message::ToCoordinator(caller, request));
        }
        self.send(Message::Response(caller, result));
    }

    fn reload(&mut self, position: usize) {
        let Instance { id, log, epoch, .. } = self.unload(position);
        if position == 0 {
            if self.fault != Some(Fault::IgnoreMarkersInFlight) {
                self.finish_markers(id);
            }
            self.load_coordinator(log.batches, epoch);
        }
    }

    /// Delivers the markers that a coordinator has in flight, which a broker waits for before it
    /// reloads that coordinator.
    fn finish_markers(&mut self, instance: u64) {
        for (arrival, message) in std::mem::take(&mut self.network) {
            match message {
                Message::Markers(Some(sender), _) if sender == instance => self.deliver(message),
                _ => _ = self.network.insert(arrival, message),
            }
        }
    }

    fn unload(&mut self, position: usize) -> Instance {
        let instance = self.coordinators.remove(position);
        for (caller, _) in instance.waiting.values() {
            self.send(Message::Response(*caller, Err(ErrorCode::NOT_COORDINATOR)));
        }
        instance
    }
}

/// Builds the `__transaction_state` record of an idle transactional id whose producer epoch is
/// about to overflow.
fn nearly_exhausted(id: &str, producer_id: i64) -> Record {
    let key = TransactionLogKey {
        transactional_id: id.into(),
    };
    let value = TransactionLogValue {
        producer_id,
        producer_epoch: i16::MAX - 6,
        ..Default::default()
    };
    Record::new(0, &key, 0, &value).expect("the record is valid")
}

fn context(now: Duration, image: &Image) -> Context<'_> {
    Context::new(now, now.as_millis() as i64, image)
}
