//! The data APIs, which delegate to the replicas.

use klamm_protocol::messages::alter_replica_log_dirs::AlterReplicaLogDirsRequest;
use klamm_protocol::messages::delete_records::DeleteRecordsRequest;
use klamm_protocol::messages::describe_log_dirs::DescribeLogDirsRequest;
use klamm_protocol::messages::fetch::FetchRequest;
use klamm_protocol::messages::list_offsets::ListOffsetsRequest;
use klamm_protocol::messages::offset_for_leader_epoch::OffsetForLeaderEpochRequest;
use klamm_protocol::messages::produce::ProduceRequest;

use super::call::{Call, Handler, Outcome};
use super::record_access::PerTopic;
use crate::broker::replicas::Produced;
use crate::rpc::{Authorization, RequestError, Route, decode, respond};

/// Builds the route that handles Produce requests. With `acks=0`, it sends no response.
pub(super) const fn produce(authorization: Authorization) -> Route<Call> {
    Route::new::<ProduceRequest>(authorization, |call: Call, frame| {
        Box::pin(async move {
            let (header, mut request) = decode::<ProduceRequest>(&frame)?;
            // The records can be freed as soon as they are appended.
            drop(frame);
            let denied = request.remove_denied(&call.access());
            let (listener, replicas) = (&call.origin.listener, &call.broker.replicas);
            let verified = call
                .broker
                .transactions
                .verify_produce(&request, call.version)
                .await;
            match replicas
                .produce_verified(request, verified, call.version, listener)
                .await
            {
                Produced::Response(mut response) => {
                    response.responses.extend(denied);
                    respond::<ProduceRequest>(&header, &response)
                }
                Produced::NoResponse if denied.is_empty() => Ok(None),
                Produced::NoResponse | Produced::Close => Err(RequestError::Close),
            }
        })
    })
}

/// Builds the route that handles Fetch requests. A response may refer to byte ranges of log segment
/// files instead of holding the records in memory.
pub(super) const fn fetch(authorization: Authorization) -> Route<Call> {
    Route::new::<FetchRequest>(authorization, |call: Call, frame| {
        Box::pin(async move {
            let (header, request) = decode::<FetchRequest>(&frame)?;
            drop(frame);
            let listener = &call.origin.listener;
            let replicas = &call.broker.replicas;
            let fetched = replicas.fetch_as(call.access(), request, call.version, listener);
            fetched.await.encode(&header).map(Some)
        })
    })
}

impl Handler for ListOffsetsRequest {
    async fn handle(mut self, call: Call) -> Outcome<Self> {
        let denied = self.remove_denied(&call.access());
        let mut response = call.broker.replicas.list_offsets(self, call.version).await;
        response.topics.extend(denied);
        Ok(response)
    }
}

impl Handler for OffsetForLeaderEpochRequest {
    async fn handle(mut self, call: Call) -> Outcome<Self> {
        let denied = self.remove_denied(&call.access());
        let mut response = call.broker.replicas.offset_for_leader_epoch(self).await;
        response.topics.extend(denied);
        Ok(response)
    }
}

impl Handler for DeleteRecordsRequest {
    async fn handle(mut self, call: Call) -> Outcome<Self> {
        let denied = self.remove_denied(&call.access());
        let mut response = call.broker.replicas.delete_records(self).await;
        response.topics.extend(denied);
        Ok(response)
    }
}

impl Handler for DescribeLogDirsRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        Ok(call.broker.replicas.describe_log_dirs(self).await)
    }
}

impl Handler for AlterReplicaLogDirsRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        Ok(call.broker.replicas.alter_replica_log_dirs(self).await)
    }
}
