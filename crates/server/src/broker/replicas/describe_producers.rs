//! Handles DescribeProducers.

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::describe_producers::ProducerState;
use klamm_protocol::records::NO_SEQUENCE;
use klamm_replica::{Producer, ProducerId};

use super::Replicas;

impl Replicas {
    /// Returns the producers that a local replica knows, whether it is the leader or a follower.
    pub(crate) fn active_producers(
        &self,
        topic: &str,
        index: i32,
    ) -> Result<Vec<ProducerState>, ErrorCode> {
        let context = self.0.context();
        let hosted = self.0.find_by_name(&context.image, topic, index)?;
        self.0.with(&hosted, &context, |state| {
            Ok(state.replica.producers().iter().map(describe).collect())
        })
    }
}

fn describe((id, producer): (ProducerId, &Producer)) -> ProducerState {
    ProducerState {
        producer_id: id.0,
        producer_epoch: producer.epoch.into(),
        last_sequence: producer
            .batches()
            .last()
            .map_or(NO_SEQUENCE, |batch| batch.last_sequence),
        last_timestamp: producer.last_timestamp,
        coordinator_epoch: producer.coordinator_epoch,
        current_txn_start_offset: producer.transaction_start.map_or(-1, |start| start.0),
        ..ProducerState::default()
    }
}
