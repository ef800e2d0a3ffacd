//! Drives the replica state machines.

use std::time::Duration;

use klamm_metadata::Place;
use klamm_protocol::records::RecordBatch;
use klamm_protocol::{BrokerId, ErrorCode, Offset};
use klamm_replica::testing::MemoryLog;
use klamm_replica::{Acks, Brokers, Output, Replica, RoleKind};

use crate::Milestone;
use crate::broker::{Broker, Waiting};
use crate::cluster::Cluster;
use crate::cluster::mail::Mail;
use crate::disk::Entry;
use crate::plan::Flaw;

/// The timeout of an acks=all produce request.
const PRODUCE_TIMEOUT: Duration = Duration::from_millis(1_500);

impl Cluster {
    /// Passes an input to a replica and executes its outputs. Returns `None` if the replica is not
    /// running, its log directory is offline, or the broker crashes meanwhile.
    pub(super) fn with_replica<T>(
        &mut self,
        id: BrokerId,
        place: Place,
        input: impl FnOnce(&mut MemoryLog, &mut Replica, Duration, &dyn Brokers) -> T,
    ) -> Option<T> {
        let now = self.now;
        let (hosted, brokers) = self.brokers.get_mut(&id)?.online(place)?;
        let running = hosted.running.as_mut()?;
        let done = input(&mut hosted.log, &mut running.replica, now, brokers);
        self.carry_out_all(id, place)?;
        Some(done)
    }

    fn carry_out_all(&mut self, id: BrokerId, place: Place) -> Option<()> {
        let may_crash = !self.healed && self.plan.crash_every.is_some();
        loop {
            let hosted = self.brokers.get_mut(&id)?.replicas.get_mut(&place)?;
            let running = hosted.running.as_mut()?;
            let Some(output) = hosted.log.carry_out(&mut running.replica) else {
                let known = running.replica.log();
                let is_same =
                    (known.end(), known.epochs()) == (hosted.log.end(), hosted.log.epochs());
                if !is_same {
                    let what =
                        format!("{id} has an incorrect view of the log of {place}: {known:?}");
                    self.fail_with(Err(what));
                }
                return Some(());
            };
            // A crash may come between any two outputs.
            if may_crash && self.rng.u16(..1_500) == 0 {
                self.crash(id);
                return None;
            }
            let done = self.wants(id, place, output);
            self.fail_with(done);
        }
    }

    /// Handles one output of a replica's state machine. If the output requests a log change, the
    /// caller must have applied that change already.
    fn wants(&mut self, id: BrokerId, place: Place, output: Output) -> Result<(), String> {
        if self.trace.is_some() {
            self.log(Some(id), &format!("{place}: {output:?}"));
        }
        let hosted = self
            .brokers
            .get_mut(&id)
            .and_then(|b| b.replicas.get_mut(&place));
        let Some((hosted, running)) = hosted.and_then(|hosted| {
            let running = hosted.running.as_mut()?;
            Some((&hosted.log, running))
        }) else {
            return Ok(());
        };
        let epoch = running.replica.leader_epoch();
        match output {
            Output::AlterPartition(proposal) => running.proposal = Some(proposal),
            Output::HighWatermark(to) => {
                if running.replica.role() == RoleKind::Leader {
                    let (isr, min_isr) =
                        (running.replica.isr(), running.settings.min_insync_replicas);
                    self.truth.leader_commits(place, epoch, isr, min_isr);
                }
                self.truth.data.committed(place, (id, epoch), hosted, to)?;
            }
            Output::Truncate(_) => {
                self.report.cuts += 1;
                let left = hosted.batches().len();
                self.truth.data.cut(place, (id, epoch), left)?;
                let broker = self.brokers.get_mut(&id);
                if let Some(hosted) = broker.and_then(|it| it.replicas.get_mut(&place)) {
                    hosted.start = hosted.start.min(hosted.log.end());
                }
            }
            Output::Acked(acked) => {
                let Some(Waiting { batch, end, .. }) = running.waiting.remove(&acked.waiter) else {
                    return Err(format!("{place}: {id} answers {:?} twice", acked.waiter));
                };
                match acked.result {
                    Ok(()) => self.acknowledge(id, place, &batch, end)?,
                    Err(error) => self.produce_answered(id, place, &batch, Err(error.into())),
                }
            }
            Output::BeginEpoch { .. } | Output::RebuildProducers => {}
            Output::Restart(_) | Output::DeleteBefore(_) => {
                return Err(format!("{place}: {id} deletes: {output:?}"));
            }
        }
        Ok(())
    }

    /// Handles a produce request on broker `id`. With `acks=all`, the response is delayed until the
    /// batch is committed.
    pub(in crate::cluster) fn produced(
        &mut self,
        id: BrokerId,
        place: Place,
        batch: RecordBatch,
        acks: Acks,
    ) {
        let sent = batch.clone();
        let written = self.with_replica(id, place, |log, replica, now, brokers| {
            log.produce(replica, sent, acks, now, brokers)
        });
        let end = match written {
            None => return,
            Some(Err(error)) => return self.produce_answered(id, place, &batch, Err(error.into())),
            Some(Ok(end)) => end,
        };
        self.sometimes_flush(id, place);
        if acks != Acks::All {
            return self.produce_answered(id, place, &batch, Ok(()));
        }
        let early = self.broker_plan().flaw == Some(Flaw::AcknowledgesEarly);
        let waits = self.with_replica(id, place, |_, replica, _, _| match early {
            true => Ok(None),
            false => replica.await_commit(end),
        });
        match waits {
            None => {}
            Some(Err(error)) => self.produce_answered(id, place, &batch, Err(error.into())),
            Some(Ok(None)) => {
                let done = self.acknowledge(id, place, &batch, end);
                self.fail_with(done);
            }
            Some(Ok(Some(waiter))) => {
                let until = self.now + PRODUCE_TIMEOUT;
                let waiting = Waiting { batch, end, until };
                let hosted = self
                    .brokers
                    .get_mut(&id)
                    .and_then(|b| b.replicas.get_mut(&place));
                if let Some(running) = hosted.and_then(|hosted| hosted.running.as_mut()) {
                    running.waiting.insert(waiter, waiting);
                }
            }
        }
    }

    /// Drops the timed-out `acks=all` produce requests on broker `id`.
    pub(super) fn stop_waiting(&mut self, id: BrokerId) {
        let now = self.now;
        let Some(broker) = self.brokers.get_mut(&id) else {
            return;
        };
        for hosted in broker.replicas.values_mut() {
            let Some(running) = &mut hosted.running else {
                continue;
            };
            let replica = &mut running.replica;
            running
                .waiting
                .retain(|waiter, waiting| waiting.until > now || !replica.stop_waiting(*waiter));
        }
    }

    pub(super) fn sometimes_flush(&mut self, id: BrokerId, place: Place) {
        let flushes = self.rng.u8(..4) == 0;
        let hosted = self
            .brokers
            .get_mut(&id)
            .and_then(|b| b.replicas.get_mut(&place));
        if let Some(hosted) = hosted.filter(|_| flushes) {
            hosted.log.flush();
        }
    }

    /// Checks that an `acks=all` batch is on enough replicas, and sends the successful response.
    fn acknowledge(
        &mut self,
        id: BrokerId,
        place: Place,
        sent: &RecordBatch,
        end: Offset,
    ) -> Result<(), String> {
        let hosted = self.brokers[&id].replicas.get(&place);
        let Some((log, running)) =
            hosted.and_then(|hosted| Some((&hosted.log, hosted.running.as_ref()?)))
        else {
            return Ok(());
        };
        let epoch = running.replica.leader_epoch();
        // A retry is acknowledged as the original batch.
        let batch = log.batch_before(end);
        let Some(batch) = batch.filter(|batch| batch.header().crc == sent.header().crc) else {
            return Err(format!(
                "{place}: broker {id} acknowledged a batch ending at {end} that is not in its log"
            ));
        };
        let (base, entry) = (batch.header().base_offset, Entry::of(batch));
        // A removed replica, for example of a deleted topic, still counts as a copy.
        let has = |log: &MemoryLog| log.batch_before(end).map(Entry::of) == Some(entry);
        let hosts = |broker: &Broker| broker.replicas.get(&place).map(|it| has(&it.log));
        let had = |broker: &Broker| {
            broker
                .deleted
                .iter()
                .any(|(at, log)| *at == place && has(log))
        };
        let brokers = || self.brokers.values();
        let copies = brokers()
            .filter(|it| hosts(it) == Some(true) || had(it))
            .count();
        let is_recreated = brokers().any(|it| hosts(it) == Some(false) && had(it));
        let replicas = self.brokers[&id].image().topics().partition(place);
        let replicas = replicas.map_or(usize::MAX, |partition| partition.replicas().len());
        let min_isr = running.settings.min_insync_replicas.min(replicas);
        if self.trace.is_some() {
            let what = format!("acknowledges {place}, {base} in {epoch}: {copies} copies");
            self.log(Some(id), &what);
        }
        if is_recreated {
            self.reach(Milestone::RecreatedReplicaCounted);
        }
        // A disk may have lost its copy since the leader heard of it.
        let copies = match self.report.lost {
            0 => copies,
            _ => copies.max(min_isr),
        };
        self.truth.leads(place, epoch, id)?;
        let data = &mut self.truth.data;
        data.acknowledges(place, epoch, (base, entry), (copies, min_isr))?;
        self.produce_answered(id, place, sent, Ok(()));
        Ok(())
    }

    /// Sends a produce response.
    fn produce_answered(
        &mut self,
        id: BrokerId,
        place: Place,
        sent: &RecordBatch,
        result: Result<(), ErrorCode>,
    ) {
        let hosted = self.brokers[&id].replicas.get(&place);
        let running = hosted.and_then(|hosted| hosted.running.as_ref());
        let Some(epoch) = running.map(|running| running.replica.leader_epoch()) else {
            return;
        };
        let header = *sent.header();
        if result == Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER) {
            // Earlier batches may be acknowledged while this response is in flight.
            return self.handle_produce_response(place, &header, epoch, result);
        }
        self.post_to_client(
            id,
            Mail::Produced {
                place,
                header,
                epoch,
                result,
            },
        );
    }
}
