//! The AllocateProducerIds handler.
//!
//! Kafka continues after the last block in the metadata log. If that log has lost its end, as after
//! the restore of a backup, a new producer then gets the id of an earlier one. A partition leader
//! takes its batch for a retry, and acknowledges it without appending it.
//!
//! A controller cannot detect such a loss, so each one that inherits a log skips ahead to an id that
//! it derives from the wall clock.

use klamm_metadata::Image;
use klamm_protocol::data::metadata::ProducerIdsRecord;
use klamm_protocol::messages::allocate_producer_ids::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse,
};
use klamm_protocol::{BrokerId, ErrorCode};

use crate::{Decision, View};

#[cfg(test)]
mod tests;

/// The number of producer ids that one AllocateProducerIds request allocates.
const BLOCK_LEN: i32 = 1000;

/// Allocates the next block of producer ids to a broker. Blocks are never reused.
pub fn allocate_producer_ids(
    view: &View<'_>,
    request: &AllocateProducerIdsRequest,
) -> Decision<AllocateProducerIdsResponse> {
    let refuse = |error: ErrorCode| {
        Decision::answer(AllocateProducerIdsResponse {
            error_code: error.0,
            ..Default::default()
        })
    };
    let broker = view.image().cluster().broker(BrokerId(request.broker_id));
    if broker.is_none_or(|broker| broker.epoch.0 != request.broker_epoch) {
        return refuse(ErrorCode::STALE_BROKER_EPOCH);
    }
    let producer_id_start = view.next_producer_id();
    let Some(next_producer_id) = producer_id_start.checked_add(BLOCK_LEN.into()) else {
        return refuse(ErrorCode::UNKNOWN_SERVER_ERROR);
    };
    let mut decision = Decision::answer(AllocateProducerIdsResponse {
        producer_id_start,
        producer_id_len: BLOCK_LEN,
        ..Default::default()
    });
    let record = ProducerIdsRecord {
        broker_id: request.broker_id,
        broker_epoch: request.broker_epoch,
        next_producer_id,
        ..Default::default()
    };
    decision.records.push(record.into());
    decision
}

/// Returns the lowest producer id for a controller that becomes active with `image` at this time.
/// Its predecessors have stayed below it, unless they allocated over one block per millisecond.
pub(crate) fn min_producer_id(image: &Image, timestamp_ms: i64) -> i64 {
    let is_new_cluster = image.features().metadata_version().is_none();
    if is_new_cluster {
        return 0;
    }

    timestamp_ms.saturating_mul(BLOCK_LEN.into())
}
