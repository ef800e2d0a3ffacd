//! Raft requests and responses.

use klamm_protocol::messages::add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse};
use klamm_protocol::messages::begin_quorum_epoch::{
    BeginQuorumEpochRequest, BeginQuorumEpochResponse,
};
use klamm_protocol::messages::describe_quorum::{DescribeQuorumRequest, DescribeQuorumResponse};
use klamm_protocol::messages::end_quorum_epoch::{EndQuorumEpochRequest, EndQuorumEpochResponse};
use klamm_protocol::messages::fetch::{FetchRequest, FetchResponse};
use klamm_protocol::messages::fetch_snapshot::{FetchSnapshotRequest, FetchSnapshotResponse};
use klamm_protocol::messages::remove_raft_voter::{
    RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};
use klamm_protocol::messages::update_raft_voter::{
    UpdateRaftVoterRequest, UpdateRaftVoterResponse,
};
use klamm_protocol::messages::vote::{VoteRequest, VoteResponse};
use klamm_protocol::{ApiKey, Request as _, Uuid};

/// The topic that holds the metadata log.
pub const METADATA_TOPIC: &str = "__cluster_metadata";

/// The metadata topic's id, the same in every cluster.
pub const METADATA_TOPIC_ID: Uuid = {
    let mut bytes = [0; 16];
    bytes[15] = 1;
    Uuid::from_bytes(bytes)
};

/// A request that KRaft handles or sends.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// A candidate requests a vote or pre-vote.
    Vote(VoteRequest),
    /// A leader announces its election to a voter.
    BeginQuorumEpoch(BeginQuorumEpochRequest),
    /// A leader resigns.
    EndQuorumEpoch(EndQuorumEpochRequest),
    /// A replica fetches records from its log end offset.
    Fetch(FetchRequest),
    /// A replica fetches a snapshot chunk.
    FetchSnapshot(FetchSnapshotRequest),
    /// A client requests the quorum's status.
    DescribeQuorum(DescribeQuorumRequest),
    /// A client requests the addition of a voter.
    AddRaftVoter(AddRaftVoterRequest),
    /// A client requests the removal of a voter.
    RemoveRaftVoter(RemoveRaftVoterRequest),
    /// A voter reports its endpoints and supported `kraft.version` range.
    UpdateRaftVoter(UpdateRaftVoterRequest),
}

impl Request {
    /// The API of the request.
    pub fn api_key(&self) -> ApiKey {
        match self {
            Self::Vote(_) => VoteRequest::KEY,
            Self::BeginQuorumEpoch(_) => BeginQuorumEpochRequest::KEY,
            Self::EndQuorumEpoch(_) => EndQuorumEpochRequest::KEY,
            Self::Fetch(_) => FetchRequest::KEY,
            Self::FetchSnapshot(_) => FetchSnapshotRequest::KEY,
            Self::DescribeQuorum(_) => DescribeQuorumRequest::KEY,
            Self::AddRaftVoter(_) => AddRaftVoterRequest::KEY,
            Self::RemoveRaftVoter(_) => RemoveRaftVoterRequest::KEY,
            Self::UpdateRaftVoter(_) => UpdateRaftVoterRequest::KEY,
        }
    }
}

/// A KRaft response. Each variant corresponds to the [`Request`] variant with the same name.
#[derive(Clone, Debug, PartialEq)]
pub enum Response {
    /// A Vote response.
    Vote(VoteResponse),
    /// A BeginQuorumEpoch response.
    BeginQuorumEpoch(BeginQuorumEpochResponse),
    /// An EndQuorumEpoch response.
    EndQuorumEpoch(EndQuorumEpochResponse),
    /// A Fetch response.
    Fetch(FetchResponse),
    /// A FetchSnapshot response.
    FetchSnapshot(FetchSnapshotResponse),
    /// A DescribeQuorum response.
    DescribeQuorum(DescribeQuorumResponse),
    /// An AddRaftVoter response.
    AddRaftVoter(AddRaftVoterResponse),
    /// A RemoveRaftVoter response.
    RemoveRaftVoter(RemoveRaftVoterResponse),
    /// An UpdateRaftVoter response.
    UpdateRaftVoter(UpdateRaftVoterResponse),
}

/// An inbound request and the context needed to respond to it.
#[derive(Clone, Debug)]
pub struct Inbound {
    /// A caller-assigned id, returned with the response.
    pub id: AnswerId,
    /// The listener that received the request. It selects the endpoints in the response.
    pub listener: String,
    /// The API version of the request and its response.
    pub version: i16,
    /// The request.
    pub request: Request,
}

/// A caller-assigned id that correlates an inbound request with its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AnswerId(pub u64);

/// The id that the state machine assigns to an outbound request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// Why an outbound request received no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendError {
    /// The node is unreachable, or the connection was closed.
    Unreachable,
    /// The node supports no API version that can encode the request.
    UnsupportedVersion,
}
