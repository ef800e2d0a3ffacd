//! The KRaft APIs, which the controller passes to its Raft state machine.

use bytes::Bytes;
use klamm_protocol::messages::*;
use klamm_protocol::{BrokerId, ErrorCode};
use tokio::sync::oneshot;

use super::call::Call;
use super::error_counts::{CountErrors, respond};
use crate::controller::admin_log::AdminChanges;
use crate::controller::handle::Lane;
use crate::controller::region::Payload;
use crate::os::Descriptors;
use crate::quorum::RaftResponse;
use crate::rpc::{Authorization, RequestError, RequestResult, Response, Route, encode_around};

/// An API that Raft serves.
pub(super) trait RaftHandler: CountErrors {
    fn into_raft(self) -> klamm_raft::Request;

    /// Extracts this API's response from Raft's response enum; `None` if it belongs to another API.
    fn from_raft(response: klamm_raft::Response) -> Option<Self::Response>;

    /// Adds the fetched records to the response.
    fn put_records(_response: &mut Self::Response, _records: Bytes) {}

    /// The broker that sent the request, if the request names one.
    fn broker(&self) -> Option<BrokerId> {
        None
    }

    /// Describes the administrative change that the request makes if it succeeds.
    fn admin_change(&self) -> Option<String> {
        None
    }

    /// Whether the change of [`RaftHandler::admin_change`] was made.
    fn is_changed(_response: &Self::Response) -> bool {
        false
    }
}

/// Implements `RaftHandler` for each request type, given its variant name in `klamm_raft::Request`
/// and `klamm_raft::Response`. An optional block overrides the trait's default methods.
macro_rules! raft_handlers {
    ($($request:ty => $variant:ident $({ $($methods:tt)* })?,)*) => {$(
        impl RaftHandler for $request {
            fn into_raft(self) -> klamm_raft::Request {
                klamm_raft::Request::$variant(self)
            }

            fn from_raft(response: klamm_raft::Response) -> Option<Self::Response> {
                match response {
                    klamm_raft::Response::$variant(response) => Some(response),
                    _ => None,
                }
            }

            $($($methods)*)?
        }
    )*};
}

raft_handlers! {
    add_raft_voter::AddRaftVoterRequest => AddRaftVoter {
        fn admin_change(&self) -> Option<String> {
            Some(format!("added voter {} directory={}", self.voter_id, self.voter_directory_id))
        }

        fn is_changed(response: &Self::Response) -> bool {
            ErrorCode(response.error_code).is_ok()
        }
    },
    begin_quorum_epoch::BeginQuorumEpochRequest => BeginQuorumEpoch,
    describe_quorum::DescribeQuorumRequest => DescribeQuorum,
    end_quorum_epoch::EndQuorumEpochRequest => EndQuorumEpoch,
    remove_raft_voter::RemoveRaftVoterRequest => RemoveRaftVoter {
        fn admin_change(&self) -> Option<String> {
            Some(format!("removed voter {} directory={}", self.voter_id, self.voter_directory_id))
        }

        fn is_changed(response: &Self::Response) -> bool {
            ErrorCode(response.error_code).is_ok()
        }
    },
    update_raft_voter::UpdateRaftVoterRequest => UpdateRaftVoter,
    vote::VoteRequest => Vote,
    fetch::FetchRequest => Fetch {
        fn put_records(response: &mut Self::Response, records: Bytes) {
            let topic = response.responses.first_mut();
            if let Some(partition) = topic.and_then(|topic| topic.partitions.first_mut()) {
                partition.records = Some(records);
            }
        }

        fn broker(&self) -> Option<BrokerId> {
            let since_v15 = BrokerId(self.replica_state.replica_id).known();
            since_v15.or(BrokerId(self.replica_id).known())
        }
    },
    fetch_snapshot::FetchSnapshotRequest => FetchSnapshot {
        fn put_records(response: &mut Self::Response, records: Bytes) {
            let topic = response.topics.first_mut();
            if let Some(partition) = topic.and_then(|topic| topic.partitions.first_mut()) {
                partition.unaligned_records = records;
            }
        }

        fn broker(&self) -> Option<BrokerId> {
            BrokerId(self.replica_id).known()
        }
    },
}

pub(super) const fn raft<R: RaftHandler>(authorization: Authorization) -> Route<Call> {
    Route::new::<R>(authorization, |call, frame| {
        Box::pin(serve::<R>(call, frame))
    })
}

async fn serve<R: RaftHandler>(call: Call, frame: Bytes) -> RequestResult {
    let (header, request) = call.decode_small::<R>(&frame)?;
    let is_forwarded = call.is_forwarded();
    let changes = AdminChanges::new(&call.origin.client, request.admin_change());
    let (sender, receiver) = oneshot::channel();
    let submitted = call.submit(
        Lane::Raft,
        request,
        Err,
        |controller, request, call, reply| {
            if let Some(broker) = request.broker() {
                controller.broker_fetched(&call.origin.peer, broker);
            }
            let is_leader = controller.quorum().raft().is_leader();
            controller.submit_to_raft(
                &call.origin.listener,
                call.version,
                request.into_raft(),
                sender,
            );
            reply.send(Ok(Ok(is_leader)));
        },
    );
    let was_leader = match submitted.await? {
        Ok(was_leader) => was_leader,
        Err(denial) => return respond::<R>(&header, &denial),
    };
    let RaftResponse { response, records } = receiver.await.map_err(|_| RequestError::Close)?;
    if is_not_leader(&response) {
        // The next leader commits a voter set that this one has replicated to it.
        if let Some(changes) = changes.as_ref().filter(|_| was_leader) {
            changes.log(false);
        }
        if is_forwarded {
            // The broker retries at the new leader.
            return Err(RequestError::Envelope(ErrorCode::NOT_CONTROLLER));
        }
    }
    let mut response =
        R::from_raft(response).expect("a Raft response has the same API as its request");
    if let Some(changes) = changes.filter(|_| R::is_changed(&response)) {
        changes.log(true);
    }
    match Payload::open(records, &Descriptors::of_process().file_regions).await {
        Payload::Memory(records) => {
            R::put_records(&mut response, records);
            respond::<R>(&header, &response)
        }
        Payload::File(region) => {
            let gapped = encode_around::<R>(&header, &response, &[Some(region.len())])?;
            let encoded = Response::with_regions(gapped, vec![region]);
            Ok(Some(encoded.with_errors(R::error_counts(&response))))
        }
    }
}

/// Whether this is a NOT_LEADER_OR_FOLLOWER response to one of the Raft APIs that brokers forward:
/// AddRaftVoter, RemoveRaftVoter or DescribeQuorum.
fn is_not_leader(response: &klamm_raft::Response) -> bool {
    let not_leader = ErrorCode::NOT_LEADER_OR_FOLLOWER.0;
    match response {
        klamm_raft::Response::AddRaftVoter(response) => response.error_code == not_leader,
        klamm_raft::Response::RemoveRaftVoter(response) => response.error_code == not_leader,
        klamm_raft::Response::DescribeQuorum(response) => response
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .any(|partition| partition.error_code == not_leader),
        _ => false,
    }
}
