//! Produce response handling, retries and batch expiry.

use std::collections::HashMap;

use klamm_net::{NetError, ServerAddress};
use klamm_protocol::messages::produce::{PartitionProduceResponse, ProduceResponse};
use klamm_protocol::{BrokerId, ErrorCode, Offset, SmallString, Uuid};
use tokio::time::Instant;

use super::batch::Batch;
use super::sender::{Produced, is_final};
use super::state::State;
use super::{ProduceError, Shared};
use crate::leaders::{Leaders, Leadership};
use crate::retry::Backoff;
use crate::{ClientError, TopicPartition};

/// Handles the result of a Produce request: completes each batch or requeues it for retry.
pub(super) fn handle_response(shared: &Shared, produced: Produced, backoff: &Backoff) {
    let mut state = shared.state();
    match produced.outcome {
        Ok(answer) => {
            let mut responses = by_partition(&state.leaders, answer.response, shared);
            for (partition, batch) in produced.batches {
                let handler = PartitionHandler {
                    shared,
                    partition,
                    leader: produced.leader,
                    server: &answer.server,
                    backoff,
                };
                match responses.remove(&handler.partition) {
                    Some(response) => handler.handle(&mut state, batch, response),
                    None => handler.handle_missing(&mut state, batch),
                }
            }
        }
        Err(error) => {
            let may_be_written = matches!(&error, ClientError::Net(NetError { sent: true, .. }));
            for (partition, mut batch) in produced.batches {
                state.leaders.invalidate(&partition.topic);
                state.avoid(&partition.topic);
                let cause = ProduceError::Client(error.clone());
                if is_final(&error) {
                    fail(shared, &mut state, &partition, batch, &cause);
                    continue;
                }
                batch.may_be_written |= may_be_written;
                batch.last = Some(Box::new(cause));
                state.again(&partition, batch);
            }
        }
    }
}

/// Indexes a response by partition, resolving topic ids to names.
fn by_partition(
    leaders: &Leaders,
    response: ProduceResponse,
    shared: &Shared,
) -> HashMap<TopicPartition, PartitionProduceResponse> {
    let nodes = response.node_endpoints.iter();
    let nodes = nodes.map(|node| (node.node_id, node.host.as_str(), node.port));
    shared.client.learned_nodes(nodes);
    let mut responses = HashMap::new();
    for topic in response.responses {
        let named = (topic.topic_id != Uuid::ZERO).then(|| leaders.named(topic.topic_id));
        let Some(name) = named.unwrap_or(Some(&topic.name)).cloned() else {
            continue;
        };
        for partition in topic.partition_responses {
            let key = TopicPartition::new(name.clone(), partition.index);
            responses.insert(key, partition);
        }
    }
    responses
}

/// The context for handling one partition of a Produce response.
struct PartitionHandler<'a> {
    shared: &'a Shared,
    partition: TopicPartition,
    leader: BrokerId,
    server: &'a ServerAddress,
    backoff: &'a Backoff,
}

impl PartitionHandler<'_> {
    fn handle(&self, state: &mut State, mut batch: Batch, response: PartitionProduceResponse) {
        let code = ErrorCode(response.error_code);
        match code {
            // A duplicate means that an earlier attempt succeeded but its response was lost.
            ErrorCode::NONE | ErrorCode::DUPLICATE_SEQUENCE_NUMBER => {
                let offset = (response.base_offset >= 0).then_some(Offset(response.base_offset));
                let append_time =
                    (response.log_append_time_ms >= 0).then_some(response.log_append_time_ms);
                state.queue(&self.partition).acknowledged(batch.ordinal);
                self.shared.release(state, &batch);
                batch.acknowledge(&self.partition, offset, append_time);
            }
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER | ErrorCode::UNKNOWN_PRODUCER_ID
                if self.shared.options.idempotence =>
            {
                let queue = state.queue(&self.partition);
                // If earlier batches are outstanding, retrying in order closes the gap. Otherwise
                // the leader expects sequence numbers that will never be sent.
                if queue.is_lowest(batch.ordinal) {
                    queue.confirm_gap();
                }
                self.again(state, batch, response);
            }
            ErrorCode::MESSAGE_TOO_LARGE if batch.records() > 1 => {
                let flush_id = batch.flush_id;
                state.split(flush_id);
                state.queue(&self.partition).halve(batch);
                state.waiting.insert(self.partition.clone());
            }
            code if code.is_retriable() => {
                batch.may_be_written |= !is_before_the_write(code);
                let moved = Leadership::from_hint(
                    response.current_leader.leader_id,
                    response.current_leader.leader_epoch,
                );
                if code.is_invalid_metadata() && !state.leaders.moved(&self.partition, moved) {
                    state.leaders.invalidate(&self.partition.topic);
                }
                // A leader that is partitioned from the cluster cannot replicate, and does not learn
                // that it was replaced. Only the other brokers know the new leader.
                if code == ErrorCode::REQUEST_TIMED_OUT {
                    state.leaders.invalidate(&self.partition.topic);
                    state.timed_out_leader = Some(self.leader);
                }
                self.again(state, batch, response);
            }
            _ => {
                let error = self.refused(&response);
                fail(self.shared, state, &self.partition, batch, &error);
            }
        }
    }

    fn again(&self, state: &mut State, mut batch: Batch, response: PartitionProduceResponse) {
        batch.last = Some(Box::new(self.refused(&response)));
        // Retry without backoff if the response names the new leader (KIP-951).
        let is_led = state.leaders.of(&self.partition).epoch.map(|epoch| epoch.0)
            == Some(response.current_leader.leader_epoch);
        batch.not_before = (!is_led).then(|| Instant::now() + self.backoff.after(batch.attempts));
        state.again(&self.partition, batch);
    }

    fn refused(&self, response: &PartitionProduceResponse) -> ProduceError {
        ProduceError::Refused {
            partition: self.partition.clone(),
            server: self.server.clone(),
            code: ErrorCode(response.error_code),
            message: response.error_message.clone(),
        }
    }

    fn handle_missing(&self, state: &mut State, mut batch: Batch) {
        batch.may_be_written = true;
        let response = PartitionProduceResponse {
            error_code: ErrorCode::UNKNOWN_SERVER_ERROR.0,
            error_message: Some(SmallString::from_static("missing from the response")),
            ..Default::default()
        };
        self.again(state, batch, response);
    }
}

/// Whether this error guarantees that the batch was not appended. With other errors the leader may
/// have appended it and then timed out or lost leadership.
fn is_before_the_write(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NOT_ENOUGH_REPLICAS | ErrorCode::CORRUPT_MESSAGE
    )
}

/// Fails the batches that have exceeded `delivery.timeout.ms`.
pub(super) fn expire(shared: &Shared, state: &mut State, now: Instant) {
    let after = shared.options.delivery_timeout;
    let Some(before) = now.checked_sub(after) else {
        return;
    };
    let mut expired = Vec::new();
    for partition in &state.waiting {
        if let Some(queue) = state.queues.get_mut(partition) {
            let batches = queue.expired(before).into_iter();
            expired.extend(batches.map(|batch| (partition.clone(), batch)));
        }
    }
    let any = !expired.is_empty();
    for (partition, mut batch) in expired {
        let error = ProduceError::Expired {
            partition,
            after,
            attempts: batch.attempts,
            last: batch.last.take(),
            outcome_unknown: batch.may_be_written,
        };
        shared.release(state, &batch);
        batch.fail(&error);
    }
    if any {
        shared.changed.notify_waiters();
    }
}

/// Permanently fails a batch that has been removed from its queue.
pub(super) fn fail(
    shared: &Shared,
    state: &mut State,
    partition: &TopicPartition,
    batch: Batch,
    error: &ProduceError,
) {
    let queue = state.queue(partition);
    queue.answered(batch.ordinal);
    queue.lost();
    shared.release(state, &batch);
    batch.fail(error);
    shared.changed.notify_waiters();
}

/// Fails all queued batches.
pub(super) fn fail_all(shared: &Shared, state: &mut State, error: &ProduceError) {
    for partition in std::mem::take(&mut state.waiting) {
        let batches: Vec<_> = state.queue(&partition).drain().collect();
        for batch in batches {
            shared.release(state, &batch);
            batch.fail(error);
        }
    }
    shared.changed.notify_waiters();
}

impl Shared {
    /// Releases a batch's buffer space and marks it complete.
    fn release(&self, state: &mut State, batch: &Batch) {
        self.room.add_permits(batch.buffered);
        state.ended(batch.flush_id);
    }
}
