//! Applies request timeouts on the controller. A request times out if its metadata records are not
//! committed in time. Those records may still be committed later.
//!
//! A request without a timeout waits until the leader resigns for lack of a majority, and then
//! fails. In a single-voter quorum requests never time out, because a commit waits only for the
//! local disk.

use std::future::pending;
use std::time::Duration;

use bytes::Bytes;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::*;

use super::call::{Call, with_frame};
use super::queued::{self, Handler};
use crate::controller::Handle;
use crate::rpc::{Authorization, RequestResult, Route, decode};

const MESSAGE: &str = "the controller is busy, or a majority of controllers did not respond; the \
                       request may still take effect";

/// A request that has a timeout field.
pub(super) trait Timed: Handler {
    fn timeout_ms(&self) -> i32;
}

macro_rules! timed {
    ($($request:ty,)*) => {$(
        impl Timed for $request {
            fn timeout_ms(&self) -> i32 {
                self.timeout_ms
            }
        }
    )*};
}

timed! {
    alter_partition_reassignments::AlterPartitionReassignmentsRequest,
    create_partitions::CreatePartitionsRequest,
    create_topics::CreateTopicsRequest,
    delete_topics::DeleteTopicsRequest,
    elect_leaders::ElectLeadersRequest,
    list_partition_reassignments::ListPartitionReassignmentsRequest,
    update_features::UpdateFeaturesRequest,
}

pub(super) const fn timed<R: Timed>(authorization: Authorization) -> Route<Call> {
    Route::new::<R>(authorization, |call, frame| {
        Box::pin(serve::<R>(call, frame))
    })
}

async fn serve<R: Timed>(call: Call, frame: Bytes) -> RequestResult {
    let timeout_ms = |frame: &Bytes| Ok(decode::<R>(frame)?.1.timeout_ms());
    let timeout_ms = with_frame(frame.clone(), timeout_ms).await?;
    tokio::select! {
        biased;
        result = queued::serve::<R>(call.clone(), frame.clone()) => return result,
        () = expired(call.controller.clone(), timeout_ms) => {}
    }
    let (error, text) = (ErrorCode::REQUEST_TIMED_OUT, MESSAGE.to_owned());
    queued::fail::<R>(call, frame, error, Some(text)).await
}

/// Completes when a request's `timeout_ms` has elapsed. Never completes if `timeout_ms` is not
/// positive or the quorum has only one voter.
async fn expired(controller: Handle, timeout_ms: i32) {
    if let Ok(millis @ 1..) = u64::try_from(timeout_ms) {
        tokio::time::sleep(Duration::from_millis(millis)).await;
        let voters = controller.query(|controller| controller.quorum().raft().voters().len());
        if voters.await.is_ok_and(|voters| voters > 1) {
            return;
        }
    }
    pending().await
}
