//! Remembers why each controller could not be used, for start-up diagnostics.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use klamm_net::ServerAddress;
use klamm_protocol::ErrorCode;
use klamm_raft::Response;

/// The maximum number of controller addresses to track; more than any quorum has.
const MAX_ADDRESSES: usize = 32;

/// The last error of each controller address. Clones share their state.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastErrors(Arc<Mutex<BTreeMap<ServerAddress, String>>>);

impl LastErrors {
    /// The controllers whose last request failed, with the errors.
    pub(crate) fn all(&self) -> Vec<(ServerAddress, String)> {
        let all = self.lock();
        let all = all.iter();
        all.map(|(server, error)| (server.clone(), error.clone()))
            .collect()
    }

    /// Records "no response yet" for a controller that is being connected to, unless an earlier
    /// error is already recorded.
    pub(super) fn connecting(&self, server: &ServerAddress) {
        if !self.lock().contains_key(server) {
            self.record(server, Some("no response yet".to_owned()));
        }
    }

    /// Records the error of the latest request to `server`. `None` means success and clears the
    /// previous error.
    pub(super) fn record(&self, server: &ServerAddress, error: Option<String>) {
        let mut all = self.lock();
        match error {
            None => {
                all.remove(server);
            }
            Some(error) => {
                if all.len() >= MAX_ADDRESSES && !all.contains_key(server) {
                    // Addresses can change, so the map must be bounded.
                    all.pop_first();
                }
                all.insert(server.clone(), error);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ServerAddress, String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Describes the error in a Fetch response. Returns `None` for other APIs, for success, and for a
/// redirect to a known leader.
pub(super) fn response_error(response: &Response) -> Option<String> {
    let Response::Fetch(response) = response else {
        return None;
    };
    let partitions = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions);
    let mut codes = partitions.map(|partition| ErrorCode(partition.error_code));
    let code = match ErrorCode(response.error_code) {
        ErrorCode::NONE => codes.find(|code| !code.is_ok())?,
        code => code,
    };
    let partitions = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions);
    let mut leaders = partitions.map(|partition| partition.current_leader.leader_id);
    Some(match code {
        ErrorCode::INCONSISTENT_CLUSTER_ID => {
            "its cluster id differs from the one in this node's meta.properties".to_owned()
        }
        ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::FENCED_LEADER_EPOCH => {
            // The next request goes to the leader.
            if leaders.any(|leader| leader >= 0) {
                return None;
            }
            "reachable, but it knows no active controller".to_owned()
        }
        code => format!("responded with {code}; check that it is a controller listener"),
    })
}

#[cfg(test)]
mod tests {
    use klamm_protocol::messages::fetch::{
        FetchResponse, FetchableTopicResponse, LeaderIdAndEpoch, PartitionData,
    };

    use super::*;

    fn response(code: ErrorCode, leader: i32) -> Response {
        let partition = PartitionData {
            error_code: code.0,
            current_leader: LeaderIdAndEpoch {
                leader_id: leader,
                ..LeaderIdAndEpoch::default()
            },
            ..PartitionData::default()
        };
        Response::Fetch(FetchResponse {
            responses: vec![FetchableTopicResponse {
                partitions: vec![partition],
                ..FetchableTopicResponse::default()
            }],
            ..FetchResponse::default()
        })
    }

    #[test]
    fn raft_fetch_error_responses_are_converted_to_readable_messages() {
        assert_eq!(response_error(&response(ErrorCode::NONE, 1)), None);
        let not_leader = ErrorCode::NOT_LEADER_OR_FOLLOWER;
        assert_eq!(response_error(&response(not_leader, 2)), None);
        let message = response_error(&response(not_leader, -1)).unwrap();
        assert_eq!(message, "reachable, but it knows no active controller");
        let message = response_error(&response(ErrorCode::UNKNOWN_TOPIC_ID, -1)).unwrap();
        assert!(
            message.starts_with("responded with UNKNOWN_TOPIC_ID"),
            "the message must name the error code: {message}"
        );
    }

    #[test]
    fn raft_client_tracks_the_last_error_per_controller_for_a_bounded_number_of_controllers() {
        let last_errors = LastErrors::default();
        let server = |port| ServerAddress::new("a", port);
        for port in 1..=100 {
            last_errors.connecting(&server(port));
            last_errors.record(&server(port), Some("gone".into()));
        }
        assert_eq!(last_errors.all().len(), MAX_ADDRESSES);
        for port in 1..100 {
            last_errors.record(&server(port), None);
        }
        last_errors.record(&server(100), Some("refused".into()));
        last_errors.connecting(&server(100));
        assert_eq!(last_errors.all(), [(server(100), "refused".to_owned())]);
    }
}
