//! Clients that write and read records.

use std::collections::{BTreeMap, VecDeque};

use klamm_metadata::Place;
use klamm_protocol::records::{BatchBuilder, BatchHeader, BatchOptions, NewRecord, RecordBatch};
use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch};
use klamm_replica::Acks;

use super::Cluster;
use super::events::Event;
use super::mail::Mail;

/// The maximum number of batches that a producer has in flight, counted from its oldest
/// unacknowledged batch. The value must not exceed five, because a leader deduplicates only a
/// producer's last five batches.
const IN_FLIGHT: u64 = 4;

/// The producers, one for each partition.
#[derive(Debug, Default)]
pub(super) struct Producers {
    by_place: BTreeMap<Place, Producer>,
    /// How many producer ids have been assigned.
    ids: i64,
    records: u64,
}

/// An idempotent producer that retries unacknowledged batches.
#[derive(Debug)]
struct Producer {
    id: i64,
    next_sequence: i32,
    batches: u64,
    /// Unacknowledged batches, oldest first, each with its index among this producer's batches.
    sent: VecDeque<(u64, RecordBatch)>,
    /// The latest leader epoch in which one of this producer's batches was acknowledged.
    epoch: LeaderEpoch,
    /// The partition's count of possible data losses when this producer was created. If that count
    /// has since grown, the leader may have lost this producer's sequence numbers.
    losses: u32,
    /// Whether a leader acknowledged a batch after an unclean election had replaced it.
    has_stale_ack: bool,
}

impl Producer {
    fn new(id: i64, losses: u32) -> Self {
        Self {
            id,
            next_sequence: 0,
            batches: 0,
            sent: VecDeque::new(),
            epoch: LeaderEpoch(-1),
            losses,
            has_stale_ack: false,
        }
    }

    /// Whether the producer may have another batch in flight. The first batch must be acknowledged
    /// before more are sent. A leader accepts any sequence number from an unknown producer, so it
    /// would not notice if the second batch arrived first.
    fn may_send_more(&self) -> bool {
        let is_known = self.epoch.0 >= 0;
        let first = self.sent.front();
        is_known && first.is_none_or(|(number, _)| self.batches - number < IN_FLIGHT)
    }
}

impl Cluster {
    /// Produces a batch to a random partition. The producer looks up the leader in a random
    /// broker's metadata.
    pub(super) fn producer_writes(&mut self) {
        if self.healed {
            return;
        }
        let wait = self.up_to(self.broker_plan().produce_every * 2);
        self.queue.push(self.now + wait, Event::Produce);
        let Some((place, leader, _)) = self.any_led() else {
            return;
        };
        let count = self.rng.usize(1..=3);
        if self.rng.u8(..5) == 0 {
            // A fire-and-forget write.
            let batch = self.batch(BatchOptions::default(), count);
            return self.produce(leader, place, batch, Acks::Leader);
        }
        let sends_more = self.rng.bool();
        let losses = self.truth.data.losses(place);
        let Producers { by_place, ids, .. } = &mut self.producers;
        let producer = by_place.entry(place).or_insert_with(|| {
            *ids += 1;
            Producer::new(*ids, losses)
        });
        if producer.sent.is_empty() || sends_more && producer.may_send_more() {
            let options = BatchOptions {
                producer_id: producer.id,
                producer_epoch: 0,
                base_sequence: producer.next_sequence,
                ..BatchOptions::default()
            };
            let batch = self.batch(options, count);
            if let Some(producer) = self.producers.by_place.get_mut(&place) {
                producer.next_sequence += count as i32;
                producer.sent.push_back((producer.batches, batch));
                producer.batches += 1;
            }
        }
        let sent = self.producers.by_place.get(&place);
        let sent = sent.map(|producer| producer.sent.clone());
        for (_, batch) in sent.into_iter().flatten() {
            self.produce(leader, place, batch, Acks::All);
        }
    }

    fn batch(&mut self, options: BatchOptions, count: usize) -> RecordBatch {
        let mut builder = BatchBuilder::new(options);
        for _ in 0..count {
            self.producers.records += 1;
            let value = self.producers.records.to_be_bytes();
            let record = NewRecord {
                value: Some(&value),
                ..NewRecord::default()
            };
            builder
                .append(&record)
                .expect("a short record fits in a batch");
        }
        builder.finish().expect("the batch has at least one record")
    }

    fn produce(&mut self, to: BrokerId, place: Place, batch: RecordBatch, acks: Acks) {
        let mail = Mail::Produce {
            to,
            place,
            batch,
            acks,
        };
        self.post_as_client(to, mail);
    }

    /// Handles a produce response.
    pub(super) fn handle_produce_response(
        &mut self,
        place: Place,
        header: &BatchHeader,
        epoch: LeaderEpoch,
        result: Result<(), ErrorCode>,
    ) {
        let losses = self.truth.data.losses(place);
        let Some(producer) = self.producers.by_place.get_mut(&place) else {
            return;
        };
        if producer.id != header.producer_id {
            return;
        }
        let is_it = |batch: &RecordBatch| batch.header().base_sequence == header.base_sequence;
        match result {
            // After an unclean election, a stale leader still accepts records, which are lost.
            Ok(()) if epoch < producer.epoch => {}
            Ok(()) => {
                producer.sent.retain(|(_, batch)| !is_it(batch));
                producer.epoch = producer.epoch.max(epoch);
                producer.has_stale_ack |= self.truth.data.is_superseded(place, epoch);
            }
            Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER) => {
                let first = producer.sent.front();
                let is_next = first.is_some_and(|(_, batch)| is_it(batch));
                // Other batches are waiting for their predecessor, or went to a stale leader.
                if !is_next || epoch < producer.epoch {
                    return;
                }
                if losses == producer.losses && !producer.has_stale_ack {
                    let what = format!(
                        "{place}: the leader of epoch {epoch} rejected the next batch: {producer:?}"
                    );
                    return self.fail_with(Err(what));
                }
                self.producers.by_place.remove(&place);
            }
            Err(_) => {}
        }
    }

    /// Reads committed records from a random partition. The consumer looks up the leader in a
    /// random broker's metadata.
    pub(super) fn consumer_reads(&mut self) {
        if self.healed {
            return;
        }
        let wait = self.up_to(self.broker_plan().produce_every * 2);
        self.queue.push(self.now + wait, Event::Read);
        if let Some((place, to, epoch)) = self.any_led() {
            self.post_as_client(to, Mail::Read { to, place, epoch });
        }
    }

    /// Picks a partition and its leader from a random broker's metadata.
    fn any_led(&mut self) -> Option<(Place, BrokerId, LeaderEpoch)> {
        let brokers: Vec<BrokerId> = self.brokers.keys().copied().collect();
        let any = brokers[self.rng.usize(..brokers.len())];
        let topics = self.brokers[&any].image().topics();
        let led = topics.iter().flat_map(|topic| {
            let id = topic.id();
            topic.partitions().filter_map(move |(index, partition)| {
                let leader = partition.leader().known()?;
                let place = Place { topic: id, index };
                Some((place, leader, partition.leader_epoch()))
            })
        });
        let led: Vec<_> = led.collect();
        let some = self.rng.usize(..led.len().max(1));
        led.get(some).copied()
    }
}
