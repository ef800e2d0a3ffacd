//! Raft configuration.

use std::time::Duration;

use klamm_protocol::{BrokerId, Uuid, VersionRange};

use crate::{Endpoint, Endpoints, ReplicaKey};

/// A node's identity, timeouts and fetch limits.
#[derive(Clone, Debug)]
pub struct Settings {
    /// `node.id`.
    pub id: BrokerId,
    /// The id of the directory that holds the metadata log.
    pub directory: Uuid,
    /// The cluster id from `meta.properties`.
    pub cluster_id: String,
    /// The first of `controller.listener.names`, used between controllers.
    pub listener: String,
    /// This node's controller listener endpoints.
    pub endpoints: Endpoints,
    /// The levels of `kraft.version` that this node supports.
    pub kraft_versions: VersionRange,
    /// `controller.quorum.bootstrap.servers`, or the static voters' addresses. Used to discover the
    /// leader.
    pub bootstrap: Vec<Endpoint>,
    /// `controller.quorum.election.timeout.ms`: how long to wait for an election.
    pub election_timeout: Duration,
    /// `controller.quorum.election.backoff.max.ms`: the longest wait after a lost election.
    pub election_backoff_max: Duration,
    /// `controller.quorum.fetch.timeout.ms`: the maximum time without a successful Fetch.
    pub fetch_timeout: Duration,
    /// `controller.quorum.request.timeout.ms`: how long to wait for a response.
    pub request_timeout: Duration,
    /// `controller.quorum.retry.backoff.ms`: the delay before retrying a failed request.
    pub retry_backoff: Duration,
    /// `controller.quorum.fetch.max.bytes`: the size limit per Fetch. A larger batch is still
    /// returned whole.
    pub fetch_max_bytes: u32,
    /// `controller.quorum.fetch.snapshot.max.bytes`: the size limit per FetchSnapshot.
    pub fetch_snapshot_max_bytes: u32,
    /// How long the leader may delay this node's Fetch when there is no data.
    pub fetch_max_wait: Duration,
    /// `controller.quorum.auto.join.enable`: whether this node adds itself to a dynamic quorum once
    /// it has caught up. It first removes a voter that has its node id but another directory id,
    /// once that voter has stopped fetching for the fetch timeout. The node joins only once, so
    /// that an operator can remove it again.
    pub auto_join: bool,
    /// The seed for timeout jitter. It must differ between nodes.
    pub seed: u64,
}

impl Settings {
    /// Creates the settings of a node with one listener, using Apache Kafka's default timeouts.
    pub fn new(id: BrokerId, directory: Uuid, listener: &str, endpoint: Endpoint) -> Self {
        Self {
            id,
            directory,
            cluster_id: String::new(),
            listener: listener.to_owned(),
            endpoints: Endpoints::one(listener, endpoint),
            kraft_versions: VersionRange::new(0, 1),
            bootstrap: Vec::new(),
            election_timeout: Duration::from_millis(1_000),
            election_backoff_max: Duration::from_millis(1_000),
            fetch_timeout: Duration::from_millis(2_000),
            request_timeout: Duration::from_millis(2_000),
            retry_backoff: Duration::from_millis(20),
            fetch_max_bytes: 1 << 20,
            fetch_snapshot_max_bytes: 1 << 20,
            fetch_max_wait: Duration::from_millis(500),
            auto_join: false,
            seed: 0,
        }
    }

    /// This node's replica key.
    pub fn replica(&self) -> ReplicaKey {
        ReplicaKey::new(self.id, self.directory)
    }
}
