//! Assigns producer ids from blocks that the controller allocates.

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::allocate_producer_ids::AllocateProducerIdsRequest;
use tokio::sync::{Mutex, oneshot};

use super::{ControllerRequest, Replicas, Shared};

/// The producer ids that this broker can still hand out. They come from the latest block that the
/// controller allocated to this broker.
#[derive(Debug, Default)]
pub(super) struct ProducerIds(Mutex<Block>);

#[derive(Debug, Default)]
struct Block {
    next: i64,
    left: i32,
}

impl Replicas {
    /// Returns a producer id that is unique in the cluster.
    pub(crate) async fn next_producer_id(&self) -> Result<i64, ErrorCode> {
        let mut block = self.0.producer_ids.0.lock().await;
        if block.left == 0 {
            *block = self.0.allocate().await?;
        }
        let id = block.next;
        block.next += 1;
        block.left -= 1;
        Ok(id)
    }
}

impl Shared {
    async fn allocate(&self) -> Result<Block, ErrorCode> {
        let request = AllocateProducerIdsRequest {
            broker_id: self.broker.0,
            broker_epoch: self.broker_epoch().0,
            ..AllocateProducerIdsRequest::default()
        };
        let (answer, answered) = oneshot::channel();
        let controller_request = ControllerRequest::AllocateProducerIds(request, answer);
        // Producers retry on this error.
        let later = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
        let sent = self.controller_requests.send(controller_request).await;
        sent.map_err(|_| later)?;
        let response = answered.await.map_err(|_| later)?;
        match ErrorCode(response.error_code) {
            ErrorCode::NONE if response.producer_id_len > 0 => Ok(Block {
                next: response.producer_id_start,
                left: response.producer_id_len,
            }),
            error => {
                tracing::warn!(%error, "failed to allocate producer ids");
                Err(later)
            }
        }
    }
}
